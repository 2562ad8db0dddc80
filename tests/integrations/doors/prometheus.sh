#!/usr/bin/env bash
# Prometheus takes its targets from a key, as src/help/integrations.md says, and follows changes of the key.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

# Whether a page of Prometheus matches a pattern.
shows() { [[ $(curl -sSf --max-time 5 "http://$NETWORK.1:9090/$1") =~ $2 ]]; }

start_cluster
run_excerpt prometheus-targets "$OWN_ADDRESSES" >>commands.log 2>&1
excerpt prometheus-settings | sed -E "$OWN_ADDRESSES; s/interval: .*/interval: 200ms/" >prometheus.yml
prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address "$NETWORK.1:9090" >prometheus.log 2>&1 &
wait_until shows api/v1/targets "\"instance\":\"$NETWORK.2:9100\",\"job\":\"hosts\",\"room\":\"cellar\""

keva delete prometheus/targets >>commands.log
wait_until shows metrics 'prometheus_sd_http_failures_total [1-9]'
shows api/v1/targets '"room":"cellar"'

curl -sSf -K root.access "https://$NETWORK.1:8380/v1/storage/key/prometheus/targets" -H 'Content-Type: application/json' \
    -d '[]' >>commands.log
wait_until shows api/v1/targets '"activeTargets":\[\]'
echo 'prometheus: finds its targets, keeps them without the key, and follows a change'
