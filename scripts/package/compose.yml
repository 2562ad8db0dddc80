# Three nodes on one host, to try Keva out or to develop with it: podman-compose up -d, or docker compose up -d. Load the
# image first, and keep compose.toml beside this file. The data stay in the volumes. With podman, the nodes need aardvark-dns to
# find one another by name.
# From this host they are localhost:8380, localhost:8381 and localhost:8382. From other services in this file they are
# host1:8380, host2:8380 and host3:8380. They require no token: see compose.toml.
x-node: &node
  image: keva:0.10.0
  environment: {KEVA_CONFIG_FILE: /compose.toml}
  restart: unless-stopped
  # Healthy means that reads and writes work. Other services can wait for that, with "condition: service_healthy".
  # The image has no shell, so old versions of podman-compose, such as 1.0.3, call a working node unhealthy.
  healthcheck:
    test: [CMD, /keva, status]
    interval: 10s
    timeout: 10s
    start_period: 1m

services:
  host1:
    <<: *node
    hostname: host1
    ports: ["127.0.0.1:8380:8380"]
    volumes: ["host1:/data", "./compose.toml:/compose.toml:ro"]
  host2:
    <<: *node
    hostname: host2
    ports: ["127.0.0.1:8381:8380"]
    volumes: ["host2:/data", "./compose.toml:/compose.toml:ro"]
  host3:
    <<: *node
    hostname: host3
    ports: ["127.0.0.1:8382:8380"]
    volumes: ["host3:/data", "./compose.toml:/compose.toml:ro"]

volumes:
  host1:
  host2:
  host3:
