#!/usr/bin/env bash
# Bare hosts become one cluster by the same line on each, without a configuration file. `scripts/check.sh hosts` runs this.
# Usage: KEVA_BIN=PROGRAM tests/system/hosts/founding.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/system/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH

readonly THREE=host1,host2,host3 FIVE=host1,host2,host3,host4,host5
# Longer than the pause before a founding. What must not happen has no condition to wait for.
readonly LONGER_THAN_THE_PAUSE=25

# hosts COUNT [HOSTNAME]: host1, host2 and so on, each with the secret and with all names in /etc/hosts.
hosts() {
    local number
    keva secret keva.secret
    keva token --secret-file keva.secret root root.access
    for number in $(seq "$1"); do echo "$NETWORK.$number host$number"; done >names
    for number in $(seq "$1"); do
        make_host "host$number" "$number" "${2:-}"
        cp keva.secret root.access "host$number"
        cat names >>"host$number/etc/hosts"
    done
}

# start LIST NUMBER...
start() {
    local number
    for number in "${@:2}"; do
        start_on "host$number" keva --join "$1" --secret-file keva.secret
        wait_until page "$number"
    done
}

stop() {
    local number
    for number in "$@"; do stop_on "host$number"; done
}

ask() { on "host$1" keva "${@:2}" --access-file root.access; }
page() { on "host$1" curl -fsS -K root.access https://localhost:8380/v1/cluster; }
cluster_of() { page "$1" | grep -E -o '"cluster": ?"[^"]+"'; }
has_no_cluster() { status_says "$1" 'this node has no cluster yet'; }
has_voters() { ask "$1" status --strict >"host$1/status" && [[ $(grep -c -E '(leader|follower) +voter' "host$1/status") == "$2" ]]; }
status_says() { { ask "$1" status 2>&1 || true; } | tee "host$1/status" | grep -E -- "$2" || ! cat "host$1/status"; }

# says NUMBER PATTERN: both the log and `keva status` of the host.
says() {
    wait_until grep -E -- "$2" "host$1/log"
    wait_until status_says "$@"
}

# The hosts are the voters of one healthy cluster, and each reads what the first has written.
one_cluster() {
    local number cluster value=$RANDOM
    for number in "$@"; do wait_until has_voters "$number" $#; done
    ask "$1" put greeting "$value"
    cluster=$(cluster_of "$1")
    for number in "$@"; do
        [[ $(cluster_of "$number") == "$cluster" ]]
        [[ $(ask "$number" get greeting) == "$value" ]]
    done
}

no_cluster() {
    local number
    sleep "$LONGER_THAN_THE_PAUSE"
    for number in "$@"; do has_no_cluster "$number"; done
}

# A timeout only shows that this machine is busy.
no_warnings() { ! grep -E 'WARN|ERROR|is down' <(grep -v 'in time' host*/log); }

in_order() {
    hosts 3
    start $THREE "$@"
    one_cluster 1 2 3
    no_warnings
}
case_order_123() { in_order 1 2 3; }
case_order_132() { in_order 1 3 2; }
case_order_213() { in_order 2 1 3; }
case_order_231() { in_order 2 3 1; }
case_order_312() { in_order 3 1 2; }
case_order_321() { in_order 3 2 1; }

case_a_minute_late() {
    hosts 3
    unplug host1
    start $THREE 2 3
    says 2 'waiting for host1:8370'
    sleep 60
    has_no_cluster 2
    has_no_cluster 3
    plug host1
    start $THREE 1
    one_cluster 1 2 3
}

case_name_server_last() {
    local number
    hosts 3
    for number in 1 2 3; do echo '127.0.0.1 localhost' >"host$number/etc/hosts"; done
    start $THREE 1 2 3
    no_cluster 1 2 3
    says 1 'waiting for host1:8370, host2:8370, host3:8370'
    make_host dns 53
    cp names dns
    start_on dns dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --addn-hosts="$PWD/dns/names"
    one_cluster 1 2 3
}

# Debian resolves the name of the host itself to 127.0.1.1.
case_debian_hosts_file() {
    local number
    hosts 3
    for number in 1 2 3; do
        { echo '127.0.0.1 localhost' && sed "s/.* host$number/127.0.1.1 host$number/" names; } >"host$number/etc/hosts"
    done
    start $THREE 1 2 3
    one_cluster 1 2 3
    no_warnings
    # The others must have stored addresses at which they reach each other.
    stop 1
    wait_until ask 2 put greeting 'without host1'
    page 3 >members
    [[ $(<members) != *127.0.1.1* ]]
}

case_restart_of_all() {
    local cluster
    hosts 3
    start $THREE 1 2 3
    one_cluster 1 2 3
    ask 1 put old kept
    cluster=$(cluster_of 1)
    stop_on host1 KILL
    stop 2 3
    start $THREE 3 2 1
    one_cluster 1 2 3
    [[ $(cluster_of 1) == "$cluster" && $(ask 2 get old) == kept ]]
}

# host3 was a member of another cluster, whose other hosts are gone.
other_cluster() {
    hosts 5
    start host3,host4,host5 3 4 5
    one_cluster 3 4 5
    ask 3 put theirs kept
    wait_until ask 3 get theirs
    stop 3 4 5
}

has_their_data() {
    [[ $(on "host$1" curl -fsS -K root.access 'https://localhost:8380/v1/storage/key/theirs?consistency=stale') == kept ]]
}

case_other_data_before() {
    other_cluster
    start $THREE 1 2 3
    says 1 'cannot join the cluster.*empty its working directory'
    no_cluster 1 2
    wait_until has_their_data 3
    stop 3
    rm -r host3/keva-data
    start $THREE 3
    one_cluster 1 2 3
}

case_other_data_after() {
    other_cluster
    mv host3/keva-data theirs
    start $THREE 1 2 3
    one_cluster 1 2 3
    stop 3
    rm -r host3/keva-data
    mv theirs host3/keva-data
    start $THREE 3
    says 3 'different clusters'
    says 1 'different clusters'
    ask 1 put greeting 'without host3'
    wait_until has_their_data 3
    cluster_of 1 >our-cluster
    cluster_of 3 >their-cluster
    [[ $(<our-cluster) != "$(<their-cluster)" ]]
}

two_of_five() {
    local cluster
    hosts 5
    start $FIVE 1 2 3 4 5
    one_cluster 1 2 3 4 5
    ask 1 put old kept
    cluster=$(cluster_of 1)
    stop_on host4 KILL
    stop_on host5 KILL
    rm -r host[45]/keva-data
    start "$1" 4 5
    one_cluster 4 5 1 2 3
    [[ $(cluster_of 4) == "$cluster" && $(ask 5 get old) == kept ]]
}
case_two_of_five() { two_of_five $FIVE; }
case_two_of_five_own_list() { two_of_five host4,host5; }

case_equal_host_names() {
    local number
    hosts 3 raspberrypi
    start $THREE 1 2 3
    for number in 1 2 3; do says "$number" 'is called raspberrypi too.*--node-identity'; done
    for number in 2 3; do
        stop "$number"
        start_on "host$number" keva --join $THREE --secret-file keva.secret --node-identity "pi$number"
    done
    one_cluster 1 2 3
}

case_different_lists() {
    hosts 4
    start $THREE 1 2
    start $THREE,host4 3
    says 1 'host3 has another --join list'
    says 3 'host[12] has another --join list'
    no_cluster 1 2 3
    stop 3
    start host3,HOST2,host1:8370 3
    one_cluster 1 2 3
}

# One name has the addresses of all hosts, and each host finds its own address first.
case_one_name_for_all() {
    local number
    hosts 4
    start $THREE 1 2 3
    one_cluster 1 2 3
    for number in 4 1 2 3; do echo "$NETWORK.$number keva"; done >>host4/etc/hosts
    start keva 4
    wait_until ask 4 put greeting joined
    stop 4
    wait_until ask 4 get greeting --endpoint keva
}

case_firewall_during_founding() {
    local number
    hosts 3
    for number in 1 2; do on "host$number" ip rule add to "$NETWORK.3" ipproto tcp dport 8370 prohibit; done
    start $THREE 1 2 3
    wait_until status_says 1 'cannot reach host3; the first leader needs the votes'
    for number in 1 2; do on "host$number" ip rule delete to "$NETWORK.3" ipproto tcp dport 8370 prohibit; done
    one_cluster 1 2 3
}

# Each search for the missing host looks all names up again.
case_a_host_that_is_down_is_logged_once() {
    local lines
    hosts 3
    start $THREE 1 2 3
    one_cluster 1 2 3
    lines=$(wc -l <host1/log)
    stop 3
    wait_until grep 'cannot reach host3 at' host1/log
    sleep "$LONGER_THAN_THE_PAUSE"
    tail -n "+$((lines + 1))" host1/log >since
    (($(grep -c 'cannot reach host3 at' since) == 1))
    [[ $(<since) != *'resolves to'* ]]
}

run_cases "$@"
