# Three nodes on one host that share a secret, and whose clients need tokens: see "Compose with a secret" in keva help containers.
# Load the image first. Then, beside this file:
#
#   keva secret keva.secret
#   chmod 640 keva.secret && sudo chgrp 65532 keva.secret
#   docker compose -f compose.secret.yml up -d
#
# From this host the nodes are localhost:8380, localhost:8381 and localhost:8382. From other services in this file they are
# host1:8380, host2:8380 and host3:8380, with https://. The data stay in the volumes.
x-node: &node
  image: keva:0.10.0
  environment:
    KEVA_JOIN: host1,host2,host3
    KEVA_SECRET_FILE: /run/secrets/keva.secret
  secrets: [keva.secret]
  read_only: true
  restart: unless-stopped
  # This command needs a working cluster, and no other credentials than the secret.
  healthcheck:
    test: [CMD, /keva, access, list]
    interval: 10s
    timeout: 10s
    start_period: 1m

services:
  host1:
    <<: *node
    hostname: host1
    ports: ["127.0.0.1:8380:8380"]
    volumes: ["host1:/data"]
  host2:
    <<: *node
    hostname: host2
    ports: ["127.0.0.1:8381:8380"]
    volumes: ["host2:/data"]
  host3:
    <<: *node
    hostname: host3
    ports: ["127.0.0.1:8382:8380"]
    volumes: ["host3:/data"]

secrets:
  keva.secret:
    file: ./keva.secret

volumes:
  host1:
  host2:
  host3:
