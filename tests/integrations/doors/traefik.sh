#!/usr/bin/env bash
# Traefik routes to a service while that runs, as src/help/integrations.md says.
# The page avoids Traefik's HTTP provider: if Traefik starts while that node is down, every request gets a 404.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

start_blog() {
    KEVA_ACCESS_FILE=blog.access sh -c "$(excerpt traefik-service | sed 's/keva hold/exec &/')" >>blog.log 2>&1 &
    holder=$!
}

start_pull() {
    KEVA_ACCESS_FILE=traefik.access sh -c "umask 022; exec $(excerpt traefik-pull | sed 's|/etc/traefik/keva|routes|')" >>pull.log 2>&1 &
    puller=$!
}

stop() {
    kill -TERM "$1"
    wait "$1" || true
}

has_status() {
    [[ $(curl -s --max-time 1 -o /dev/null -w '%{http_code}' -H 'Host: blog.example.org' "http://$NETWORK.9:8000/") == "$1" ]]
}

install_keva
printf '#!/bin/sh\nexec busybox httpd -f -p %s:8080\n' "$NETWORK.11" >blog
chmod +x blog
echo hello >index.html
excerpt traefik-route | sed "s/192.0.2.11/$NETWORK.11/" >blog.yml
start_cluster
add_token blog --write traefik/
add_token traefik --read traefik/

mkdir -m 755 routes
as_daemon traefik --global.checkNewVersion=false --entryPoints.web.address="$NETWORK.9:8000" \
    --providers.providersThrottleDuration=100ms --providers.file.directory="$SCRATCH/routes" >traefik.log 2>&1 &
wait_until has_status 404

# Each round begins with an empty directory, and with a new pull.
for _ in 1 2 3; do
    start_pull
    start_blog
    wait_until has_status 200
    stop "$holder"
    wait_until has_status 404
    stop "$puller"
done
echo 'Traefik: follows a service through its restarts'
