#!/usr/bin/env bash
# Clients keep working with their first access file, while the hosts of the cluster change. `scripts/check.sh hosts` runs this.
# Usage: KEVA_BIN=PROGRAM tests/system/hosts/following.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/system/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH

# hosts PREFIX: three hosts for nodes, which call themselves PREFIX1 and so on, and one for the application.
hosts() {
    local number
    keva secret keva.secret
    keva token --secret-file keva.secret root root.access
    for number in 1 2 3; do
        make_host "host$number" "$number" "$1$number"
        cp keva.secret root.access "host$number"
    done
    make_host app 9
    set_names 1 2 3
}

# set_names NUMBER NUMBER NUMBER: the addresses of host1 to host3, as all hosts know them.
set_names() {
    local host
    for host in host1 host2 host3 app; do
        printf '%s\n' '127.0.0.1 localhost' "$NETWORK.$1 host1" "$NETWORK.$2 host2" "$NETWORK.$3 host3" >"$host/etc/hosts"
    done
}

# Each of these hosts gets an address that is higher by 20. Its node keeps running.
renumber() {
    local number
    for number in "$@"; do
        on "host$number" sh -ec "ip address flush dev eth0; ip address add $NETWORK.2$number/24 dev eth0"
    done
}

join() { start_on "host$1" keva --join host1,host2,host3 --secret-file keva.secret; }
ask() { on "host$1" keva "${@:2}" --access-file root.access --endpoint localhost; }
has_three_voters() { [[ $(ask 1 status | grep -c -E '(leader|follower) +voter') == 3 ]]; }
knows_its_new_address() { on "host$1" curl -fsS -K root.access https://localhost:8380/v1/cluster | grep -F "\"$NETWORK.2$1\""; }

# client CACHE WORD...: keva on the application's host.
client() { on app env XDG_CACHE_HOME="$1" KEVA_ACCESS_FILE=app.access keva "${@:2}"; }

make_access_file() {
    ask 1 access add app --write app/
    cp host1/app.access app
    ask 1 put app/value first
}

# Starts a lock and a watch, which have no cache, and a job like one of cron.
start_clients() {
    { client /dev/null lock app/lock -- sh -c 'until [ -e finished ]; do sleep 1; done' && touch released; } &
    client /dev/null watch app/value --since 0 >events &
    while sleep 1; do
        if client "$PWD/cache" get app/value >/dev/null; then echo >>reads; else touch failed; fi
    done &
    wait_until ask 1 get app/lock
    wait_until test -e reads
}

has_reads() { (($(wc -l <reads) >= $1)); }

# clients_work VALUE READS: the watch gets a change, and the job runs that many times. The lock is renewed every 5 s.
clients_work() {
    wait_until ask 2 put app/value "$1"
    wait_until grep "$1" events
    wait_until has_reads $(($(wc -l <reads) + $2))
    [[ ! -e failed ]]
    ask 2 get app/lock
}

grow_and_remove_the_first() {
    hosts "$1"
    printf '%s\n' "secret_file = 'keva.secret'" '[[node]]' "identity = '${1}1'" "address = '$NETWORK.1'" \
        'keva_port = 8370' 'user_port = 8380' >host1/keva.toml
    on host1 keva init --node-identity "${1}1"
    start_on host1 keva --config-file keva.toml --node-identity "${1}1"
    wait_until ask 1 status
    make_access_file
    grep -x "# keva-nodes: $NETWORK.1:8380" app/app.access
    start_clients

    join 2
    join 3
    wait_until has_three_voters
    clients_work grown 12
    ask 2 remove "${1}1"
    unplug host1
    clients_work removed 22
}

# The lock has outlasted its time to live since the last change, and ends as usual.
finish() {
    clients_work renumbered 32
    touch app/finished
    wait_until test -e released
    cmp host1/app.access app/app.access
}

case_all_move_at_once() {
    grow_and_remove_the_first host
    set_names 1 22 23
    renumber 2 3
    finish
}

# After a restart, a node dials the addresses in its log, and has just searched by the names.
case_restarted_nodes_move() {
    grow_and_remove_the_first host
    stop_on host2
    stop_on host3
    join 2
    join 3
    clients_work restarted 1
    set_names 1 22 23
    renumber 2 3
    finish
}

# Only a lookup tells which node has which name.
case_nodes_with_other_names() {
    grow_and_remove_the_first box
    set_names 1 22 3
    renumber 2
    clients_work moved 12
    set_names 1 22 23
    renumber 3
    finish
}

case_the_file_has_the_names() {
    local number
    hosts host
    join 1
    join 2
    join 3
    wait_until has_three_voters
    make_access_file
    grep -x "# keva-names: $NETWORK.1:8380=host1,$NETWORK.2:8380=host2,$NETWORK.3:8380=host3" app/app.access

    : >app/etc/hosts
    client /dev/null get app/value
    set_names 21 22 23
    renumber 1 2 3
    wait_until has_three_voters
    client /dev/null get app/value
    for number in 1 2 3; do wait_until knows_its_new_address "$number"; done
}

run_cases "$@"
