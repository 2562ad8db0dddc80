#!/usr/bin/env bash
# Follows "keva help cluster", and the guides that it names, on bare hosts. `scripts/check.sh hosts` runs this.
# Usage: KEVA_BIN=PROGRAM tests/system/hosts/first_hour.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/system/hosts/production.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/production.bash"

# Longer than the pause before a founding. What must not happen has no condition to wait for.
readonly LONGER_THAN_THE_PAUSE=20

monitor_gets() { [[ $(on app curl -s -o /dev/null -w '%{http_code}' "http://$1:8380/readyz?strict") == "$2" ]]; }

# start_first_node ADDRESS: sets first_line, the command that runs the node.
start_first_node() {
    local commands
    commands=$(excerpt first-node)
    commands=${commands//host1/$1}
    first_line=$(tail -n 1 <<<"$commands")
    type_on host1 "$(head -n -1 <<<"$commands")"
    start_on host1 sh -c "exec $first_line"
}

grow() {
    local host line
    line=$(excerpt more-nodes)
    for host in host2 host3; do
        cp host1/keva.secret "$host"
        start_on "$host" sh -c "exec $line"
    done
    wait_until has_three_voters
}

has_backups() { [[ $(find monitor/backups -name '*.backup' | wc -l) == "$1" ]]; }
application_reads() { [[ $(type_on app 'keva get app/colour --access-file web.access') == "$1" ]]; }

destroy_host1() {
    stop_on host1 KILL
    remove_host host1
    rm -r host1
}

case_from_one_node_to_a_restore() {
    local line
    hosts host1
    start_first_node host1
    serve_application
    grow
    serve_application
    monitor_and_back_up
    [[ -z $(run_crontab monitor) && -z $(run_crontab host1) ]]
    has_backups 2
    monitor_gets host2 200
    [[ $(on monitor keva put app/colour red --access-file backup.access --detailed-exit-codes || echo $?) == 116 ]]
    ask rm app/colour --forget
    # The refused write is the only warning.
    [[ $(grep -cE 'WARN|ERROR' host1/log) == 1 ]]
    grep -q 'WARN .* refused PUT "/v1/storage/key/app/colour" by the token "backup"' host1/log

    # A client's cache of the members may be gone.
    rm -r {app,monitor}/.cache
    destroy_host1
    wait_until monitor_gets host2 503
    monitor_gets host3 503
    on host2 keva access add root --secret-file keva.secret
    cp host2/root.access monitor
    line=$(excerpt restore-keys)
    line=${line/greeting/app/colour}
    [[ $(type_on monitor "KEVA_ACCESS_FILE=root.access ${line#$ }") == 1 ]]
    application_reads blue

    [[ $(run_crontab monitor) == *'host1 is down'* ]]
    has_backups 3
}

# "Restore after the loss of all hosts" of the help. The secret comes from the password manager.
case_the_only_node_is_destroyed() {
    hosts host1
    start_first_node host1
    serve_application
    monitor_and_back_up
    cp host1/keva.secret .
    destroy_host1
    [[ -n $(run_crontab monitor) ]]
    has_backups 1

    make_host host1 1
    cp -r keva.secret monitor/backups host1
    on host1 keva restore --working-directory keva-data backups
    start_on host1 sh -c "exec $first_line"
    application_reads blue
    run_crontab monitor
    has_backups 2
}

# Shortens the limit of the last ping, in place of a day without backups.
let_a_day_pass() {
    [[ $(ask get _services/backup/nightly) == '26h 0' ]]
    ask put _services/backup/nightly 1s
    wait_until services_show 'backup +late'
}

case_the_backups_stop() {
    hosts host1
    start_first_node host1
    serve_application
    monitor_and_back_up
    [[ -z $(run_crontab host1) ]]
    let_a_day_pass
    [[ $(run_crontab host1) == *'backup: no ping'* ]]

    # A backup that fails is told by both hosts.
    mv monitor/backups monitor/unmounted
    [[ $(run_crontab monitor) == *backups*'backup: exit code'* && $(run_crontab host1) == *'backup: exit code'* ]]
    mv monitor/unmounted monitor/backups
    [[ $(run_crontab monitor) =~ backup\ +ok ]]
    [[ -z $(run_crontab monitor) && -z $(run_crontab host1) ]]
}

case_the_address_floats() {
    local line first second third
    three_nodes
    float_address
    first=$(holder)
    line=$(excerpt failover-token)
    type_on host1 "$line"
    cp host1/failover.access monitor
    line=$(excerpt failover-mail)
    printf '%s\n' '#!/bin/sh' 'cat >>mailbox' | install /dev/stdin monitor/mail
    start_on monitor env PATH="$PWD/monitor:$PATH" sh -c "exec $line"
    wait_until grep "$first" monitor/mailbox

    rm "$first/www/index.html"
    wait_until has_moved_from "$first"
    [[ $(on "$first" ip address) != *192.0.2.100* ]]
    second=$(holder)
    wait_until services_show "$first +sick +[0-9]+s ago: --check failed"
    wait_until services_show "$second +active"
    wait_until grep "$second" monitor/mailbox

    unplug "$second"
    wait_until has_moved_from "$second"

    third=$(holder)
    wait_until grep "$third" monitor/mailbox
    : >monitor/mailbox
    rm "$third/www/index.html"
    wait_until grep -F '"keys":[]' monitor/mailbox
}

case_a_host_is_retired() {
    local check line
    three_nodes
    float_address
    check=$(excerpt reboot-check)
    type_on host1 "$check"

    stop_on host2
    [[ $(type_on host1 "${check//5m/10s}" 2>&1 || echo refused) == *'host2 is gone'*refused ]]
    line=$(excerpt retire-host)
    type_on host1 "${line/worker/address} --access-file root.access"
    type_on host1 "$check"
    services_show 'address +ok +yes'
}

# A stub stands for nginx, and prints the error that the manual shows.
case_a_rollout_stops_a_typo() {
    local host pull sample printed
    three_nodes
    pull=$(excerpt rollout-pull)
    sample=$(excerpt stopped-typo)
    sed -n 's/^    //p' <<<"$sample" >error
    mkdir bin
    printf '%s\n' '#!/bin/sh' 'if grep -q lisen conf.d/site.conf; then cat ../error >&2; exit 1; fi' | install /dev/stdin bin/nginx
    printf '%s\n' '#!/bin/sh' 'cat conf.d/site.conf >>loaded' | install /dev/stdin bin/reload-nginx
    PATH=$PWD/bin:$PATH
    ask put nginx/site.conf 'server { listen 80; }'
    for host in host1 host2 host3; do
        start_on "$host" env KEVA_ACCESS_FILE=root.access sh -c "exec $pull"
    done
    ask rollout nginx/ --hosts 3

    mkdir app/conf.d
    echo 'server { lisen 80; }' >app/conf.d/site.conf
    cp host1/root.access app
    printed=$(type_on app "export KEVA_ACCESS_FILE=root.access; $(sed -n 's/^\$ //p' <<<"$sample")" 2>&1 || true)
    echo "$printed"
    # Any host may be the first. The lines of the push have a revision.
    [[ $(sed '1,2d; s/host[123]/host/g' <<<"$printed") == "$(sed '1,3d; s/host[123]/host/g' <<<"$sample")" ]]
    [[ $(cat host[123]/{loaded,conf.d/site.conf}) != *lisen* ]]
}

case_the_first_node_loses_its_disk() {
    hosts host1
    start_first_node host1
    serve_application
    grow

    stop_on host1 KILL
    rm -r host1/keva-data
    unplug host1
    start_on host1 sh -c "exec $first_line"
    sleep "$LONGER_THAN_THE_PAUSE"
    [[ $(on host1 curl -s -K root.access https://localhost:8380/v1/cluster) == *'this node has no cluster yet'* ]]
    plug host1
    wait_until has_three_voters
    [[ $(ask get app/colour --endpoint localhost) == blue ]]
}

# No other host can resolve the node's own name.
case_a_host_that_is_known_by_its_address() {
    hosts raspberrypi
    start_first_node "$NETWORK.1"
    serve_application
    [[ $(on app keva access show web.access --nodes) == "$NETWORK.1:8380" ]]
    grow
}

case_a_node_that_was_started_before_keva_init() {
    hosts host1
    on host1 keva secret keva.secret
    start_on host1 keva --join host1 --secret-file keva.secret
    wait_until grep 'run keva init --node-identity host1 once' host1/log
    [[ $(on host1 keva access add root --secret-file keva.secret --timeout 2s 2>&1 || true) == *'run keva init --node-identity host1 once'* ]]
    [[ $(on host1 keva init 2>&1 || true) == *'stop it first'* ]]
    stop_on host1
    on host1 keva init
    start_on host1 keva --join host1 --secret-file keva.secret
    serve_application
}

case_a_test_node_is_secured() {
    hosts raspberrypi
    on host1 keva secret keva.secret
    start_on host1 keva
    on host1 keva put trial kept
    [[ $(on host1 keva access add root --secret-file keva.secret 2>&1 || true) == *'a node without a secret'* ]]
    stop_on host1

    start_on host1 keva --join host1 --secret-file keva.secret
    serve_application
    [[ $(ask get trial) == kept ]]
    grow
}

run_cases "$@"
