#!/usr/bin/env bash
# Unmodified Patroni and PostgreSQL on three hosts with Keva, set up as `keva help patroni` says. A client writes while the
# faults below take turns. No acknowledged row may be lost, and there may never be two primaries.
# Usage: KEVA_BIN=PROGRAM tests/doors/patroni.sh [--minutes N]
# The default is 15 minutes. Each fault happens at least once, which takes about 4 minutes.
# Needs root, and Debian's patroni, python3-etcd, python3-idna, postgresql, iproute2, procps, openssl and curl.
set -eEuo pipefail
if [[ ${1:-} != --inside ]]; then
    if [[ ! $* =~ ^(--minutes\ (0|[1-9][0-9]*))?$ ]]; then
        echo "usage: KEVA_BIN=PROGRAM $0 [--minutes N]" >&2
        exit 2
    fi
    export MINUTES=${2:-15}
    # The case shows its progress and its figures here.
    exec 3>&1
    set --
fi
CASE_SECONDS_MAX=$((MINUTES * 60 + 900))
HERE=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")")
# shellcheck source=tests/hosts/lib.bash
source "$HERE/../hosts/lib.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
# Debian's Python has the packages.
PATH=/usr/sbin:/usr/bin:/sbin:/bin

readonly HOSTS=(host1 host2 host3) LIST=host1,host2,host3
readonly FAULTS=(kill_primary kill_host kill_keva_leader unplug_primary freeze_keva_leader)
# Longer than loop_wait + retry_timeout, after which a primary without Keva steps down.
readonly LONGER_THAN_THE_RETRIES=16
readonly AS_POSTGRES=(setpriv --reuid postgres --regid postgres --clear-groups env -C / HOME=/var/lib/postgresql LANG=C.UTF-8)

keva() { on client "$KEVA_BIN" "$@" --endpoint host1:8380,host2:8380,host3:8380 --access-file root.access; }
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

start_keva() { start_on "$1" "$KEVA_BIN" --join $LIST --secret-file keva.secret; }
start_patroni() { { on "$1" "${AS_POSTGRES[@]}" patroni /etc/patroni/config.yml || true; } >>"$1/patroni.log" 2>&1 & }

# Kills Patroni and PostgreSQL. It repeats, because they may be starting a process.
kill_database() {
    local pids
    while pids=$(pgrep --ns "${holders[$1]}" --nslist net --uid postgres); do
        xargs kill -KILL <<<"$pids" 2>/dev/null || true
    done
}

is_healthy() {
    local primary
    keva status --strict && primary=$(with_role primary) && with_role synchronous && with_role asynchronous &&
        [[ $(sql "$primary" -c "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == 2 ]]
}

set_up_keva() {
    local number
    make_host client 4
    "$KEVA_BIN" secret keva.secret
    "$KEVA_BIN" token --secret-file keva.secret root client/root.access
    for number in 1 2 3; do make_host "host$number" "$number"; done
    for number in 1 2 3; do echo "$NETWORK.$number host$number"; done | tee -a {host?,client}/etc/hosts
    for number in 1 2 3; do
        cp keva.secret "host$number"
        start_keva "host$number"
    done
    wait_until keva status --strict
    keva access add patroni --write service/
    "$KEVA_BIN" ca --secret-file keva.secret >client/ca.pem
}

set_up_patroni() {
    local host directory
    openssl rand -hex 32 >client/patroni.seed
    for host in "${HOSTS[@]}"; do
        for directory in etc/patroni var/lib/postgresql run/postgresql dev/shm; do
            install -d -o postgres "$host/$directory"
            on "$host" mount --bind --mkdir "$PWD/$host/$directory" "/$directory"
        done
        cp client/{patroni.access,ca.pem,patroni.seed} "$host"
        on "$host" "$HERE/../../scripts/patroni.sh" $LIST patroni.access ca.pem patroni.seed
        start_patroni "$host"
        ln -s "../$host" client
    done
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
    wait_until on client curl -fsS -K root.access -X POST "https://$primary:8380/v1/cluster/leader?to=$primary"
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

# lose_keva_leader SIGNAL: the database must keep its primary.
lose_keva_leader() {
    local leader before
    leader=$(keva_leader)
    before=$(timeline)
    kill -s "$1" "$(<"$leader/pid")"
    happened "$leader"
    sleep $LONGER_THAN_THE_RETRIES
    wait_until wrote_after "$EPOCHREALTIME"
    [[ $(timeline) == "$before" ]]
    if [[ $1 == STOP ]]; then kill -CONT "$(<"$leader/pid")"; else start_keva "$leader"; fi
}
kill_keva_leader() { lose_keva_leader KILL; }
# A frozen node closes no connections, so the others need a full election timeout.
freeze_keva_leader() { lose_keva_leader STOP; }

has_all_rows() {
    local lost
    lost=$(comm -23 <(cut -d ' ' -f 1 client/acknowledged | sort) <(sql "$1" -d app -c 'TABLE numbers' | sort) | wc -l)
    echo "$1 lacks $lost of $(wc -l <client/acknowledged) acknowledged rows"
    ((lost == 0))
}

case_patroni() {
    local turn end fault primary host
    set_up_keva
    set_up_patroni
    start_on client env PGPASSWORD=test python3 "$HERE/patroni.py" run
    wait_until wrote_after 0
    for ((turn = 0, end = SECONDS + MINUTES * 60; SECONDS < end || turn < ${#FAULTS[@]}; turn++)); do
        fault=${FAULTS[turn % ${#FAULTS[@]}]}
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

run_cases "$@"
