#!/usr/bin/env bash
# Caddy loads its configuration from a key, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

serves() { [[ $(curl -sSf --max-time 5 "http://$NETWORK.2:8080/") == "$1" ]]; }

start_cluster
run_excerpt caddy-configuration "$OWN_ADDRESSES" >>commands.log 2>&1
excerpt caddy-loader | sed -E "$OWN_ADDRESSES" >loader.json
caddy run --config loader.json >caddy.log 2>&1 &
wait_until serves hello
echo 'caddy: serves what the key says'
