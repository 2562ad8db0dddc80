#!/usr/bin/env bash
# Kills, pauses and cuts off nodes of a cluster on this machine while clients use it: see --help.
# Needs Rust, setsid (util-linux) and Linux's /proc.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH

usage() {
    cat <<'TEXT'
Usage: scripts/chaos.sh [OPTIONS]

Builds the release program and runs rounds of faults against a cluster of real processes on this machine.
Clients read, write and compare-and-set on all nodes, some of them with Patroni's requests. Others lock and
write a state as Terraform does, or wait in line for a lock and for slots, and hold them by renewals.
Meanwhile nodes are killed, paused and stopped, and their links fail, as a seed decides. At the end of each
round the faults stop, and these checks run:
  - every node is ready within 30 seconds
  - every acknowledged write was applied exactly once
  - the history of the clients is linearizable
  - Terraform's lock never had two holders, only the holder could write, and no state was lost
  - a renewed key lasted for its TTL, and the lock and the slots never had too many holders
  - the revisions of grants rose, and a client that got 412 neither waited nor held afterwards
  - each client of a line gets its turn after the faults
Prints a line per round, and the sums at the end.

Exit code: 0 if all checks pass, 1 if one fails (the cluster's files are then kept), 2 for
wrong usage. Ctrl-C ends the run after the current round, with all checks.

Options:
  --nodes 3|5          how many nodes [default: 3]
  --minutes M          no round begins later than this, such as 10 or 0.5 [default: 1]
  --seed S             a whole number; the same one draws the same faults [default: from the clock]
  --faults LIST        the kinds to draw from, separated by commas [default: all of them]:
                         kill       kill -9 of one node, a minority, a majority or all
                         pause      SIGSTOP and SIGCONT after 0.1 to 10 times the wait time
                         terminate  SIGTERM and a restart
                         delay      a node's links deliver late
                         oneway     what a node sends, or is sent, does not arrive
                         split      the nodes fall into two groups
                         stall      a node's links deliver in small pieces
                         isolate    a node reaches no other node
                         break      a node's connections break
  --wait-time MS       the nodes' wait_time in milliseconds, 50 to 60000. With 'unset', the nodes have
                       the default settings, and faults last as long as with 500 [default: 500]
  --directory DIR      the nodes' data goes into a new directory in DIR [default: target/tmp]
  -h, --help           print this

Environment:
  KEVA_BIN             the program to run, instead of building one. With a release that has no lines,
                       no client waits in line

Examples:
  scripts/chaos.sh --minutes 10
  scripts/chaos.sh --minutes 10 --wait-time unset
  scripts/chaos.sh --nodes 5 --minutes 60 --seed 7 --faults kill,pause
TEXT
}

usage_error() {
    printf 'chaos.sh: %s; see scripts/chaos.sh --help\n' "$1" >&2
    exit 2
}

nodes=3
minutes=1
seed=$(date +%s)
faults=
wait_time=500
parent=
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --nodes | --minutes | --seed | --faults | --wait-time | --directory)
        (($# > 1)) || usage_error "$1 takes a value"
        case $1 in
        --nodes) nodes=$2 ;;
        --minutes) minutes=$2 ;;
        --seed) seed=$2 ;;
        --faults) faults=$2 ;;
        --wait-time) wait_time=$2 ;;
        --directory)
            [[ -d $2 ]] || usage_error "there is no directory $2"
            parent=$(realpath -- "$2")
            ;;
        esac
        shift
        ;;
    *) usage_error "there is no option $1" ;;
    esac
    shift
done
[[ $nodes =~ ^[35]$ ]] || usage_error "--nodes takes 3 or 5, not '$nodes'"
[[ $minutes =~ ^[0-9]{1,6}(\.[0-9]{1,3})?$ ]] || usage_error "--minutes takes a number such as 10 or 0.5, not '$minutes'"
[[ $seed =~ ^[0-9]{1,18}$ ]] || usage_error "--seed takes a whole number, not '$seed'"
if [[ $wait_time != unset ]]; then
    if [[ ! $wait_time =~ ^[1-9][0-9]{1,4}$ ]] || ((wait_time < 50 || wait_time > 60000)); then
        usage_error "--wait-time takes 50 to 60000 milliseconds or 'unset', not '$wait_time'"
    fi
fi
kind='(kill|pause|terminate|delay|oneway|split|stall|isolate|break)'
[[ -z $faults || $faults =~ ^$kind(,$kind)*$ ]] || usage_error "there is a fault in '$faults' that does not exist"
command -v cargo >/dev/null || {
    printf 'chaos.sh: cargo is missing; install Rust\n' >&2
    exit 2
}
if [[ -n ${KEVA_BIN:-} ]]; then
    [[ -f $KEVA_BIN && -x $KEVA_BIN ]] || usage_error "KEVA_BIN=$KEVA_BIN is no program"
    KEVA_BIN=$(realpath -- "$KEVA_BIN")
fi

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
target=${CARGO_TARGET_DIR:-target}
if [[ -z ${KEVA_BIN:-} ]]; then
    cargo build --release --locked --bin keva
    KEVA_BIN=$(realpath -- "$target/release/keva")
fi
export KEVA_BIN
# The test program is run directly, not through cargo, so that it can be told to stop.
messages=$(cargo test --locked --test chaos --no-run --message-format=json)
[[ $messages =~ \"executable\":\"([^\"]*/chaos-[^\"/]*)\" ]] || {
    printf 'chaos.sh: cargo does not name the test program\n' >&2
    exit 1
}
harness=${BASH_REMATCH[1]}
mkdir -p -- "$target/tmp"
directory=$(mktemp -d -- "${parent:-$(realpath -- "$target/tmp")}/chaos-XXXXXX")
harness_pid=

# The test program stops its nodes, unless it was killed. Kill only nodes whose data is in this run's directory.
clean_up() {
    local process
    if [[ -n $harness_pid ]]; then kill -KILL "$harness_pid" 2>/dev/null || true; fi
    for process in /proc/[0-9]*; do
        if [[ $process/exe -ef $KEVA_BIN ]] && tr '\0' '\n' 2>/dev/null <"$process/cmdline" |
            grep -qF -- "$directory/"; then
            kill -KILL "${process#/proc/}" 2>/dev/null || true
        fi
    done
    # After a failure the directory is not empty, and stays.
    rmdir -- "$directory" 2>/dev/null || printf 'chaos.sh: files are left in %s\n' "$directory" >&2
}
trap clean_up EXIT

# In a session of its own, so that Ctrl-C reaches this script and not the nodes.
CHAOS_NODES=$nodes CHAOS_MINUTES=$minutes CHAOS_SEED=$seed CHAOS_FAULTS=$faults CHAOS_WAIT_TIME_MS=$wait_time \
    CHAOS_DIRECTORY=$directory KEEP_TEST_CLUSTERS=1 \
    setsid "$harness" --ignored --exact long_chaos_loses_and_doubles_nothing --nocapture &
harness_pid=$!
trap 'printf "chaos.sh: stopping after this round\n" >&2; kill -TERM "$harness_pid" 2>/dev/null || true' INT TERM
status=0
# A signal ends the wait before the test program has ended.
while kill -0 "$harness_pid" 2>/dev/null; do
    status=0
    wait "$harness_pid" || status=$?
done
harness_pid=
((status == 0)) || exit 1
