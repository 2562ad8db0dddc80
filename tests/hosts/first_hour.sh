#!/usr/bin/env bash
# Follows README.md, above all "Run in production", and the guides that it names, on bare hosts. `scripts/check.sh hosts` runs this.
# Usage: KEVA_BIN=PROGRAM tests/hosts/first_hour.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../excerpts.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH

# Longer than the pause before a founding. What must not happen has no condition to wait for.
readonly LONGER_THAN_THE_PAUSE=20

# hosts NAME_OF_HOST1: three hosts for nodes, and the hosts "app" and "monitor". Each resolves its own name as Debian does.
hosts() {
    local host other number=0
    for host in host1 host2 host3 app monitor; do
        number=$((number + 1))
        make_host "$host" "$number" "${host/host1/$1}"
        printf '%s\n' "127.0.1.1 ${host/host1/$1}" >>"$host/etc/hosts"
        for other in 1 2 3; do
            if [[ host$other != "${host/host1/$1}" ]]; then echo "$NETWORK.$other host$other" >>"$host/etc/hosts"; fi
        done
    done
}

# type_on HOST COMMANDS
type_on() { on "$1" bash -ec "$2"; }

# add_to_crontab HOST: takes the lines from standard input, and shortens their wait.
add_to_crontab() { sed "s:/usr/bin/keva:$KEVA_BIN:g; s/--wait 4m/--wait 10s/" >>"$1/crontab"; }

# run_crontab HOST: runs each line once, and prints what cron would mail. Cron's PATH does not lead to the program.
run_crontab() {
    on "$1" env PATH=/usr/bin:/bin sh -c "$(sed -E 's/^([0-9*][^ ]* ){5}//; s/^[A-Z_]+=[^ ]*$/export &/' "$1/crontab")" 2>&1 || true
}

ask() { on host1 keva "$@" --access-file root.access; }
has_three_voters() { [[ $(ask status --strict | grep -c -E '(leader|follower) +voter') == 3 ]]; }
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

serve_application() {
    local commands
    commands=$(excerpt first-tokens)
    type_on host1 "$commands"
    cp host1/web.access app
    commands=$(excerpt first-client)
    [[ $(type_on app "$commands") == blue ]]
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

monitor_and_back_up() {
    local commands
    commands=$(excerpt monitor-token)
    type_on host1 "$commands"
    commands=$(excerpt backup-token)
    type_on host1 "$commands --access-file root.access"
    cp host1/{monitor,backup}.access monitor
    mkdir monitor/backups
    excerpt backup-crontab | add_to_crontab monitor
    excerpt monitor-crontab | add_to_crontab monitor
    excerpt backup-check-line | add_to_crontab host1
    [[ -z $(run_crontab monitor) ]]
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
    [[ $(<host1/log) != *@(WARN|ERROR)* ]]

    # A client's cache of the members may be gone.
    rm -r {app,monitor}/.cache
    destroy_host1
    wait_until monitor_gets host2 503
    monitor_gets host3 503
    on host2 keva access add root --secret-file keva.secret
    cp host2/root.access monitor
    line=$(excerpt restore-keys)
    line=${line/greeting/app/}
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

# services_show PATTERN
services_show() {
    local line
    line=$(excerpt first-services)
    [[ $(type_on host1 "$line") =~ $1 ]]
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
    [[ $(run_crontab monitor) == *backups*'backup: no ping'* && $(run_crontab host1) == *'backup: no ping'* ]]
    mv monitor/unmounted monitor/backups
    [[ -z $(run_crontab monitor) && -z $(run_crontab host1) ]]
}

# These hosts have neither SSH nor systemd. tests/installed.sh starts the service.
three_nodes() {
    local host commands
    hosts host1
    commands=$(excerpt first-secret)
    # shellcheck disable=SC2016
    type_on host1 'scp() { cp "$1" "$2" "../${3%:}"; }; '"$commands"
    commands=$(excerpt more-nodes)
    for host in host1 host2 host3; do start_on "$host" sh -c "exec $commands"; done
    serve_application
    for host in host2 host3; do cp host1/{root,address}.access "$host"; done
}

# Prints the name of the host that answers at the floating address.
holder() { on app curl -sf --max-time 1 192.0.2.100/name; }
has_moved_from() { [[ $(holder) == @(host1|host2|host3) && $(holder) != "$1" ]]; }

float_address() {
    local line host
    line=$(excerpt floating-address)
    for host in host1 host2 host3; do
        mkdir "$host/www"
        echo "$host" | tee "$host/www/name" >"$host/www/index.html"
        start_on "$host" busybox httpd -f -h www
        start_on "$host" sh -c "exec $line"
    done
    wait_until holder
    for host in host1 host2 host3; do wait_until services_show "$host +(active|ready)"; done
}

case_the_address_floats() {
    local line first second
    three_nodes
    float_address
    first=$(holder)
    line=$(excerpt failover-mail)
    printf '%s\n' '#!/bin/sh' 'cat >>mailbox' | install /dev/stdin monitor/mail
    start_on monitor env KEVA_ACCESS_FILE=../host1/address.access PATH="$PWD/monitor:$PATH" sh -c "exec $line"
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

# A stub stands for nginx, and prints the error that README shows.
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
        start_on "$host" env KEVA_ACCESS_FILE=root.access sh -c "exec ${pull/\/etc\/nginx\//}"
    done
    ask rollout nginx/ --hosts 3

    printed=$(type_on host1 "export KEVA_ACCESS_FILE=root.access; $(sed -n 's/^\$ //p' <<<"$sample")" 2>&1 || true)
    echo "$printed"
    # Any host may be the first.
    [[ ${printed//host[123]/host} == "$(sed '1d; s/host[123]/host/g' <<<"$sample")" ]]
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
    wait_until grep 'run keva init once' host1/log
    [[ $(on host1 keva access add root --secret-file keva.secret --timeout 2s 2>&1 || true) == *'run keva init once'* ]]
    [[ $(on host1 keva init 2>&1 || true) == *'stop it first'* ]]
    stop_on host1
    on host1 keva init
    start_on host1 keva --join host1 --secret-file keva.secret
    serve_application
}

case_a_test_node_is_secured() {
    hosts raspberrypi
    on host1 keva secret keva.secret
    start_on host1 keva --secret-file keva.secret
    on host1 keva put trial kept
    grep 'the secret is not used' host1/log
    [[ $(on host1 keva access add root --secret-file keva.secret 2>&1 || true) == *'neither --join nor'* ]]
    stop_on host1

    start_on host1 keva --join host1 --secret-file keva.secret
    serve_application
    [[ $(ask get trial) == kept ]]
    grow
}

run_cases "$@"
