#!/usr/bin/env bash
# Makes the picture of the console that README.md shows: see --help.
# Needs Rust, Chromium, and the right to create namespaces.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/screenshot.sh [FILE]

Starts three nodes and four services in a network namespace, and saves a picture of the console
as FILE [default: .github/services.png].

Environment:
  KEVA_BIN   the program to run, instead of building one
TEXT
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    usage
    exit
elif (($# > 1)) || [[ ${1:-} == -* ]]; then
    echo 'screenshot.sh: it takes one file, and no options; see scripts/screenshot.sh --help' >&2
    exit 2
fi

# shellcheck source=tests/harness/cluster.bash
source "$ROOT/tests/harness/cluster.bash"
picture=$(realpath -m -- "${1:-$ROOT/.github/services.png}")
need chromium curl ip
find_program
# The floating address must not appear in a real network.
if [[ -z ${SCREENSHOT_IS_ISOLATED:-} ]]; then
    SCREENSHOT_IS_ISOLATED=1 KEVA_BIN=$KEVA_BIN exec unshare --map-root-user --net "$BASH" "$0" "$picture"
fi
ip link set lo up
enter_scratch

# on HOST ARGUMENT...: replaces the shell by keva, with a host name of its own.
on() {
    # shellcheck disable=SC2016 # for the inner shell
    exec unshare --uts sh -ec 'hostname "$0"; exec "$@"' "$1" "$KEVA_BIN" "${@:2}"
}

# shows SERVICE PATTERN
shows() { [[ $(keva services "$1") =~ $2 ]]; }

# start_service SERVICE HOST STATE ARGUMENT...: returns when the host is in that state.
start_service() {
    on "$2" lock "$1/lock" --service "$1" "${@:4}" &
    wait_until shows "$1" "$2 +$3"
}

run_services() {
    local address=(--address 192.0.2.100) host first
    ip link add lan type veth peer name switch
    ip address add 192.0.2.11/24 dev lan
    ip link set lan up
    ip link set switch up
    start_service address host1 active "${address[@]}"
    start_service address host2 ready "${address[@]}"

    start_service worker host1 active -- sleep infinity
    first=$!
    start_service worker host2 ready -- sleep infinity
    kill "$first"
    wait "$first" || true
    wait_until shows worker 'host2 +active'
    start_service worker host1 ready -- sleep infinity
    start_service worker host3 sick -- ./missing

    keva put _services/backup/nightly 26h
    for host in host1 host2; do (on "$host" once report --every 1d --service report -- sleep 4); done
    keva services --strict address backup report --wait 1m
}

# The browser logs in with a token only if its page needs one, which it does with a [[token]] table.
start_secured_nodes '[[token]]' "name = 'unused'" "sha256 = '$(printf '%064d' 0)'" "read = ['']"
export KEVA_ACCESS_FILE=$SCRATCH/root.access
run_services >>commands.log 2>&1
token=$(keva access show root.access --token)
# Virtual time stands still during a request. It ends before the page refreshes itself.
timeout --verbose "$PATIENCE" chromium --headless --no-sandbox --disable-gpu --hide-scrollbars --user-data-dir=profile --window-size=1200,550 \
    --virtual-time-budget=400 --screenshot="$picture" "http://root:$token@$NETWORK.1:8380/#/services" >chromium.log 2>&1
echo "$picture"
