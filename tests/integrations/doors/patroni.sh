#!/usr/bin/env bash
# Unmodified Patroni and PostgreSQL on three hosts with Keva, set up as `keva help patroni` says. A client writes while the
# faults below take turns. No acknowledged row may be lost, and there may never be two primaries.
# Usage: KEVA_BIN=PROGRAM tests/integrations/doors/patroni.sh [--minutes N] [SCENARIO...]
# A scenario is one of FAULTS below, or own_certificate. Without any, all of them run, and the faults repeat for 15 minutes.
# Each fault happens at least once, and takes about a minute.
# Needs root, and Debian's patroni, python3-etcd, python3-idna, postgresql, iproute2, procps, openssl and curl.
set -eEuo pipefail

readonly FAULTS=(kill_primary kill_host kill_keva_leader unplug_primary freeze_keva_leader fill_keva_disk replace_keva
    restore_backup replace_credentials)

usage_error() {
    echo "usage: KEVA_BIN=PROGRAM $0 [--minutes N] [SCENARIO...]; the scenarios: ${FAULTS[*]} own_certificate" >&2
    exit 2
}

# Sets `cases`, and exports what they need to know.
parse_arguments() {
    local minutes='' scenario
    if [[ ${1:-} == --minutes ]]; then
        [[ ${2:-} =~ ^(0|[1-9][0-9]*)$ ]] || usage_error
        minutes=$2
        shift 2
    fi
    if (($# == 0)); then
        minutes=${minutes:-15}
        set -- "${FAULTS[@]}" own_certificate
    fi

    export MINUTES=${minutes:-0} CHOSEN_FAULTS=''
    cases=()
    for scenario in "$@"; do
        if [[ $scenario == own_certificate ]]; then
            cases=(own_certificate)
        elif [[ " ${FAULTS[*]} " == *" $scenario "* ]]; then
            CHOSEN_FAULTS+=" $scenario"
        else
            usage_error
        fi
    done
    if [[ -n $CHOSEN_FAULTS ]]; then cases+=(patroni); fi
}

if [[ ${1:-} != --inside ]]; then
    parse_arguments "$@"
    # A case shows its progress and its figures here.
    exec 3>&1
    set -- "${cases[@]}"
fi
# Two databases at a time would distort the figures.
CASES_AT_ONCE=1
CASE_SECONDS_MAX=$((MINUTES * 60 + 1500))
HERE=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")")
# shellcheck source=tests/system/hosts/lib.bash
source "$HERE/../../system/hosts/lib.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
# Debian's Python has the packages.
PATH=/usr/sbin:/usr/bin:/sbin:/bin

readonly HOSTS=(host1 host2 host3) LIST=host1,host2,host3
# Longer than loop_wait + retry_timeout, after which a primary without Keva steps down.
readonly LONGER_THAN_THE_RETRIES=16
readonly AS_POSTGRES=(setpriv --reuid postgres --regid postgres --clear-groups env -C / HOME=/var/lib/postgresql LANG=C.UTF-8)
readonly KEVA_PORT=8370 USER_PORT=8380 POSTGRES_PORT=5432
# What each node starts with, besides --join.
keva_options=(--secret-file keva.secret)
# The name of Patroni's token.
token=patroni

keva() { on client SSL_CERT_FILE=ca.pem "$KEVA_BIN" "$@" --endpoint "${LIST//,/:8380,}:8380" --access-file root.access; }
# ask HOST PATH [CURL_OPTION...]
ask() { on client curl -fsS -K root.access --cacert ca.pem "https://$1:$USER_PORT$2" "${@:3}"; }
sql() { on "$1" "${AS_POSTGRES[@]}" psql -XAtq -v ON_ERROR_STOP=1 "${@:2}"; }
has_role() { on client curl -fs -m 2 -o /dev/null "http://$1:8008/$2"; }
with_role() {
    local host
    for host in "${HOSTS[@]}"; do has_role "$host" "$1" && echo "$host" && return; done
    return 1
}
keva_leader() { keva status | grep -E 'leader +voter' | grep -o -m 1 'host[123]' | sed -n 1p; }
timeline() { tail -n 1 client/acknowledged | cut -d ' ' -f 5; }
wrote_after() { tail -n 1 client/acknowledged | awk -v time="$1" '$2 > time { found = 1 } END { exit !found }'; }

start_keva() { start_on "$1" "$KEVA_BIN" --join $LIST "${keva_options[@]}"; }
start_patroni() { { on "$1" "${AS_POSTGRES[@]}" patroni /etc/patroni/config.yml || true; } >>"$1/patroni.log" 2>&1 & }

# Kills Patroni and PostgreSQL. It repeats, because they may be starting a process.
kill_database() {
    local pids
    while pids=$(pgrep --ns "${holders[$1]}" --nslist net --uid postgres); do
        xargs kill -KILL <<<"$pids" 2>/dev/null || true
    done
}

# signal_patroni SIGNAL HOST
signal_patroni() {
    local pid
    pid=$(pgrep --ns "${holders[$2]}" --nslist net --oldest --exact patroni)
    kill -s "$1" "$pid"
}

# The host of the Keva node that this host's Patroni uses.
keva_node_of() {
    sed -n "s/.*Selected new etcd server https:..\(host\|$NETWORK.\)\([123]\):.*/host\2/p" "$1/patroni.log" | tail -n 1
}

# firewall add|delete FROM TO PORT: adds or deletes a rule that stops the packets from one host to a port of another.
firewall() {
    on "$2" ip rule "$1" to "$NETWORK.${3#host}" ipproto tcp dport "$4" prohibit
}

is_healthy() {
    local primary
    keva status --strict && primary=$(with_role primary) && with_role synchronous && with_role asynchronous &&
        [[ $(sql "$primary" -c "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == 2 ]]
}

make_hosts() {
    local number
    make_host client 4
    "$KEVA_BIN" secret client/keva.secret
    for number in 1 2 3; do
        make_host "host$number" "$number"
        cp client/keva.secret "host$number"
    done
    for number in 1 2 3; do echo "$NETWORK.$number host$number"; done | tee -a {host?,client}/etc/hosts
}

# The certificate has the names of the hosts, and not their addresses.
make_certificate() {
    local new_key=(-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2) host
    on client openssl req "${new_key[@]}" -subj /CN=authority -keyout ca.key -out ca.pem
    on client openssl req "${new_key[@]}" -subj /CN=keva -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:host1,DNS:host2,DNS:host3
    printf '%s\n' "secret_file = 'keva.secret'" '[access]' "certificate_file = 'node.pem'" "key_file = 'node.key'" \
        >client/keva.toml
    for host in "${HOSTS[@]}"; do cp client/{keva.toml,node.key,node.pem} "$host"; done
}

set_up_keva() {
    local host
    on client "$KEVA_BIN" token "${keva_options[@]}" root root.access
    for host in "${HOSTS[@]}"; do start_keva "$host"; done
    wait_until keva status --strict
    keva access add "$token" --write service/
}

# write_configuration HOST ACCESS_FILE
write_configuration() {
    cp client/{"$2",ca.pem,patroni.seed} "$1"
    on "$1" "$HERE/../../../scripts/patroni.sh" $LIST "$2" ca.pem patroni.seed
}

configure_patroni() {
    local host directory
    openssl rand -hex 32 >client/patroni.seed
    for host in "${HOSTS[@]}"; do
        for directory in etc/patroni var/lib/postgresql run/postgresql dev/shm; do
            install -d -o postgres "$host/$directory"
            on "$host" mount --bind --mkdir "$PWD/$host/$directory" "/$directory"
        done
        write_configuration "$host" "$token.access"
        ln -s "../$host" client
    done
}

set_up_database() {
    local host
    for host in "${HOSTS[@]}"; do start_patroni "$host"; done
    wait_until is_healthy
    on host1 patronictl -c /etc/patroni/config.yml list >&3
    sql "$(with_role primary)" -c "CREATE USER app PASSWORD 'test'" -c 'CREATE DATABASE app OWNER app' \
        -c '\c app' -c 'SET ROLE app' -c 'CREATE TABLE numbers (number int PRIMARY KEY)'
    [[ $(on client curl -s -o /dev/null -w '%{http_code}' -X POST http://host1:8008/reload) == 401 ]]
    [[ $(on client psql -w -h host1 -U postgres -c '' 2>&1 || true) == *'no password supplied'* ]]
}

# happened HOST: records the current fault, and waits for a write that began after it.
happened() {
    local time=$EPOCHREALTIME
    echo "$fault $1 $time" >>client/faults
    printf '%(%T)T %s %s\n' -1 "$fault" "$1" >&3
    wait_until wrote_after "$time"
}

failed_waits() { cat host?/patroni.log | grep -c 'ERROR: watch' || true; }

kill_primary() {
    local before
    before=$(failed_waits)
    kill_database "$primary"
    happened "$primary"
    # The standbys' waits have timed out meanwhile. Patroni takes that as an error, unless the response's head has arrived.
    [[ $(failed_waits) == "$before" ]]
    start_patroni "$primary"
}

# The worst case: the host has Keva's leader, too.
kill_host() {
    wait_until ask "$primary" "/v1/cluster/leader?to=$primary" -X POST
    unplug "$primary"
    kill -KILL "$(<"$primary/pid")"
    kill_database "$primary"
    happened "$primary"
    plug "$primary"
    start_keva "$primary"
    start_patroni "$primary"
}

# Only this fault leaves the old primary running: it must step down before another one begins.
unplug_primary() {
    unplug "$primary"
    happened "$primary"
    plug "$primary"
}

# keeps_primary TIMELINE: the primary of that timeline still takes writes after Patroni's retries would have ended.
keeps_primary() {
    sleep $LONGER_THAN_THE_RETRIES
    wait_until wrote_after "$EPOCHREALTIME"
    has_all_rows "$(with_role primary)"
    [[ $(timeline) == "$1" ]]
}

# lose_keva_leader SIGNAL: the database must keep its primary.
lose_keva_leader() {
    local leader before
    leader=$(keva_leader)
    before=$(timeline)
    kill -s "$1" "$(<"$leader/pid")"
    happened "$leader"
    keeps_primary "$before"
    if [[ $1 == STOP ]]; then kill -CONT "$(<"$leader/pid")"; else start_keva "$leader"; fi
}
kill_keva_leader() { lose_keva_leader KILL; }
# A frozen node closes no connections, so the others need a full election timeout.
freeze_keva_leader() { lose_keva_leader STOP; }

# Adds to the log, without adding to the data, and tells whether the node on this host has run out of space.
has_full_disk() {
    printf '%0200000d' 0 | keva put ballast
    keva delete ballast
    ask "$1" /v1/cluster | grep -E '"disk_full": ?true'
}

has_no_leader_key() {
    local keys
    keys=$(keva keys service/postgres/) && [[ $keys != */leader* ]]
}

# The standby that must take over uses the node whose disk is full.
fill_keva_disk() {
    local standby host
    standby=$(with_role synchronous)
    stop_on "$standby"
    on "$standby" sh -ec 'mv keva-data moved; mount --mkdir -t tmpfs -o size=64m small keva-data; mv moved/* keva-data'
    start_keva "$standby"
    wait_until keva status --strict
    on "$standby" sh -c 'cat /dev/zero >keva-data/other-files || true'
    wait_until has_full_disk "$standby"

    # While there is no primary, Patroni changes its node after each wait. These rules decide where it ends up.
    for host in "${HOSTS[@]}"; do
        if [[ $host != "$standby" ]]; then firewall add "$standby" "$host" $USER_PORT; fi
    done
    kill_database "$primary"
    wait_until has_no_leader_key
    for host in "${HOSTS[@]}"; do
        if [[ $host != "$standby" ]]; then firewall delete "$standby" "$host" $USER_PORT; fi
    done
    happened "$standby"

    stop_on "$standby"
    on "$standby" sh -ec 'rm keva-data/other-files; mv keva-data/* moved; umount keva-data; mv -T moved keva-data'
    start_keva "$standby"
    start_patroni "$primary"
}

# separate_keva add|delete HOST: the node on this host and the other nodes cannot reach each other. Clients reach all.
separate_keva() {
    local host
    for host in "${HOSTS[@]}"; do
        if [[ $host != "$2" ]]; then
            firewall "$1" "$2" "$host" $KEVA_PORT
            firewall "$1" "$host" "$2" $KEVA_PORT
        fi
    done
}

# The node that the primary uses gets a new disk, so it does not know Patroni's token. The primary must stay, and when it
# is killed later, a standby must take over.
replace_keva() {
    local node before
    before=$(timeline)
    # Otherwise Patroni would move to another node while this one is down.
    signal_patroni STOP "$primary"
    node=$(keva_node_of "$primary")
    stop_on "$node"
    rm -r "$node/keva-data"
    separate_keva add "$node"
    start_keva "$node"
    wait_until on "$node" curl -fsS "http://localhost:$USER_PORT/livez"
    signal_patroni CONT "$primary"
    keeps_primary "$before"

    kill_database "$primary"
    happened "$node"
    separate_keva delete "$node"
    start_patroni "$primary"
}

# An operator gets one key back from a backup. The primary of that time is a standby now, and lacks the newest rows.
restore_backup() {
    local successor before
    keva put app/config precious
    keva backup saved.backup
    keva delete app/config
    fault=kill_primary kill_primary
    wait_until is_healthy
    has_role "$primary" asynchronous

    successor=$(with_role primary)
    firewall add "$primary" "$successor" $POSTGRES_PORT
    wait_until wrote_after "$EPOCHREALTIME"
    before=$(timeline)
    keva restore --merge saved.backup
    happened "$primary"
    keeps_primary "$before"
    [[ $(keva get app/config) == precious ]]

    firewall delete "$primary" "$successor" $POSTGRES_PORT
    rm client/saved.backup
}

restart_keva_with_secret() {
    local host
    for host in "${HOSTS[@]}"; do
        cp client/keva.secret "$host"
        stop_on "$host"
        start_keva "$host"
        wait_until ask "$host" /readyz
        wait_until keva status --strict
    done
}

reloads_of() { grep -c 'Reloading PostgreSQL configuration' "$1/patroni.log" || true; }
has_reloaded() { (($(reloads_of "$1") > $2)); }

# The secret and Patroni's token change in the order that the help gives. The primary must stay.
replace_credentials() {
    local before old_token=$token host reloads
    before=$(timeline)
    on client "$KEVA_BIN" secret --rotate keva.secret
    restart_keva_with_secret
    keva access add root --secret-file keva.secret
    on client "$KEVA_BIN" ca --secret-file keva.secret >client/ca.pem
    token=patroni$SECONDS
    keva access add "$token" --write service/

    for host in "${HOSTS[@]}"; do
        reloads=$(reloads_of "$host")
        write_configuration "$host" "$token.access"
        signal_patroni HUP "$host"
        wait_until has_reloaded "$host" "$reloads"
    done

    keva access remove "$old_token"
    sed -i '$d' client/keva.secret
    restart_keva_with_secret
    happened "$primary"
    keeps_primary "$before"
}

has_all_rows() {
    local acknowledged lost
    acknowledged=$(cut -d ' ' -f 1 client/acknowledged | sort)
    lost=$(comm -23 - <(sql "$1" -d app -c 'TABLE numbers' | sort) <<<"$acknowledged" | wc -l)
    echo "$1 lacks $lost of $(wc -l <<<"$acknowledged") acknowledged rows"
    ((lost == 0))
}

# write_during MINUTES FAULT...
write_during() {
    local end=$((SECONDS + $1 * 60)) faults=("${@:2}") turn fault primary host
    start_on client env PGPASSWORD=test python3 "$HERE/patroni.py" run
    wait_until wrote_after 0
    for ((turn = 0; SECONDS < end || turn < ${#faults[@]}; turn++)); do
        fault=${faults[turn % ${#faults[@]}]}
        primary=$(with_role primary)
        "$fault"
        wait_until is_healthy
        wait_until wrote_after "$EPOCHREALTIME"
    done
    stop_on client

    on client python3 "$HERE/patroni.py" report >&3
    for host in "${HOSTS[@]}"; do
        wait_until has_all_rows "$host"
        has_all_rows "$host" >&3
    done
}

case_patroni() {
    make_hosts
    on client "$KEVA_BIN" ca --secret-file keva.secret >client/ca.pem
    set_up_keva
    configure_patroni
    # Configurations from earlier releases lack this line. Their Patroni takes the list of nodes from Keva.
    sed -i /use_proxies/d host3/etc/patroni/config.yml
    set_up_database
    # shellcheck disable=SC2086 # names without spaces
    write_during "$MINUTES" $CHOSEN_FAULTS
}

case_own_certificate() {
    keva_options=(--config-file keva.toml)
    make_hosts
    make_certificate
    set_up_keva
    configure_patroni
    set_up_database
    write_during 0 kill_host
}

run_cases "$@"
