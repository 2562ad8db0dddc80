#!/usr/bin/env bash
# Follows "Run in production" of README.md on bare hosts. `scripts/check.sh hosts` runs this.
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

# hosts NAME_OF_HOST1: three hosts for nodes, and the host "app". Each resolves its own name as Debian does.
hosts() {
    local host other number=0
    for host in host1 host2 host3 app; do
        number=$((number + 1))
        make_host "$host" "$number" "${host/host1/$1}"
        printf '%s\n' "127.0.1.1 ${host/host1/$1}" >>"$host/etc/hosts"
        for other in 1 2 3; do
            if [[ host$other != "${host/host1/$1}" ]]; then echo "$NETWORK.$other host$other" >>"$host/etc/hosts"; fi
        done
    done
}

# type_on HOST COMMANDS: the host's crontab is the file "crontab" in its home.
type_on() {
    # shellcheck disable=SC2016
    on "$1" bash -ec 'HOME=$PWD; export HOME
        crontab() { if [[ $1 == - ]]; then cat >new && mv new crontab; else cat crontab 2>/dev/null || true; fi; }
        eval "$0"' "$2"
}

# Prints what cron would mail.
run_crontab() { on "$1" sh -c "$(cut -d ' ' -f 6- "$1/crontab")" 2>&1 || true; }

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
    cp host1/{web,monitor}.access app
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

case_from_one_node_to_a_restore() {
    local commands
    hosts host1
    start_first_node host1
    serve_application
    grow
    serve_application

    commands=$(excerpt first-backup)
    type_on host1 "$commands"
    [[ -z $(run_crontab host1) && -e $(echo host1/backups/keva-000002-*) ]]
    ask rm app/colour --forget
    commands=$(excerpt first-restore)
    type_on host1 "$commands"
    [[ $(type_on app 'keva get app/colour --access-file web.access') == blue ]]

    commands=$(excerpt mail-crontab)
    type_on app "$commands"
    [[ -z $(run_crontab app) ]]
    monitor_gets host2 200

    # A client's cache of the members may be gone.
    rm -r app/.cache
    stop_on host1 KILL
    wait_until monitor_gets host2 503
    monitor_gets host3 503
    [[ $(run_crontab app) == *'host1 is down'* ]]
    [[ $(type_on app 'keva get app/colour --access-file web.access') == blue ]]
    ! grep -E 'WARN|ERROR' host1/log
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

case_a_trial_node_is_secured() {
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
