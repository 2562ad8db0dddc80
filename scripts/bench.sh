#!/usr/bin/env bash
# Measures a cluster of three nodes on this machine: see --help.
# Needs Rust, Linux's /proc, and ss (iproute2) to count the messages between nodes.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/bench.sh [OPTIONS]

Builds the release program, starts clusters of three nodes on this machine, and prints a report: requests
per second and their cost, latency compared with the disk's, idle cost, the pause that clients see when the
leader fails, and sizes. Takes about five minutes. Nodes and clients share the machine's processors, so run
nothing else meanwhile.

Options:
  --only PARTS         some of: throughput,latency,idle,failover,size [default: these],
                       growth,keys,rejoin,amplification,listing,watchers,services
                       services needs the right to create a user namespace, and takes --wear-seconds.
                       busy runs only if named: writes and reads at 1, 16 and 64 connections, while other
                       programs use the processors or the disk (--neighbors). It compares Keva with etcd,
                       unless you name other stores. Takes 120 times --seconds for each store, Keva
                       included, and a minute more
                       These run only if named, with or without --beside. All but the last need the right
                       to create a network namespace, in which they drop packets:
                         silent-leader    the pause of a write when the leader loses power or freezes;
                                          also of etcd or the other Keva. Takes 15 s times --rounds
                         silent-endpoint  the delay of commands and watches whose first endpoint is
                                          silent. Takes 7 s times --rounds
                         silent-locks     commands under keva lock --ttl 3s that a silent leader stops.
                                          Takes as long
                         steadiness       elections under each of --conditions. Takes --steady-seconds,
                                          and as long again for the condition busy
                         background       traffic and disk writes without clients, and with one keva
                                          lock; also of the other Keva. Takes --wear-seconds
  --beside STORES      instead of the report: compare Keva with etcd, redis or both, in alternating runs.
                       --only then chooses among these parts [default: all that the stores allow]:
                         throughput  writes and reads. Takes 14 times --seconds for each store, Keva
                                     included
                         encrypted   with etcd: the same with TLS for clients and encryption between
                                     the nodes. Keva's clients send a stored token. Takes as long
                         busy        only if named: see above
                         memory      with redis: the memory of --keys keys, written in order, at random,
                                     and with a TTL. Takes ten minutes or more
                         slow-disk   with etcd, and only if named: writes and reads while each sync
                                     takes 500 ms. Needs strace, and the right to attach it. Takes 14
                                     times --seconds
                         slow-link   with etcd: restoring and listing many keys at a follower, with a
                                     round trip of 30 ms between the nodes. Takes a few minutes
                         hand-overs  with etcd: 20 and 200 contenders for one lock. Fails if Keva
                                     grants it out of order. Takes 12 times --seconds
                         renewals    with etcd: the time of a renewal and of a read, for Keva also with
                                     syncs of 800 ms. Takes half a minute
                         wear        with etcd: bytes that each node writes in a day for one held lock,
                                     and for three idle Patronis. Takes --wear-seconds
                       On Debian and Ubuntu, missing stores are installed. Their packages also start
                       services, which are not used here: sudo systemctl disable --now etcd redis-server
  --beside-keva FILE   compare the throughput with that of another Keva program, in the same way. With
                       --only encrypted, both use TLS, a secret and a stored token
  --clients            instead of the report: the clients for Python and Node.js. Reads beside http.client
                       and etcd3gw, bursts of calls, and silent hosts. Needs etcd and PyPI, and takes about
                       three minutes. Of the other options, it takes only --no-install
  --commands           instead of the report: one table with the cost of each command of keva, and of each
                       call of the clients, beside etcdctl, rsync or another baseline. Needs strace, and
                       takes about five minutes. It takes --other-keys, --factor, --rounds, --directory and
                       --no-install. --only chooses rows by their first words, as in 'pull,node list'
  --counts             instead of the report: the instructions and function calls of the nodes for one request
                       of each kind. They hardly depend on other load. Needs valgrind, and takes three
                       minutes. It takes --directory [default: /dev/shm], --no-install, and the next two.
                       --only chooses rows, as in get64,put64
  --functions          for --counts: also list the functions with the most instructions. They have names
                       only in a program that is built with CARGO_PROFILE_RELEASE_STRIP=false
  --check              for --counts: fail if a count is 5 % above the one that is recorded
  --no-install         when programs are missing, print the command that installs them instead of running it
  --seconds N          seconds per measurement under load [default: 10]
  --idle-seconds N     seconds per measurement without requests [default: 60]
  --wear-seconds N     for wear and services: the time measured, rounded down to a multiple of 610. Keva logs
                       one renewal of a key in that time, so less gives no figure for a day. For
                       background, it is not rounded [default: 610]
  --steady-seconds N   for steadiness: how long each condition lasts [default: 600]
  --conditions LIST    for steadiness, some of these [default: all]:
                         syncs   each sync takes 800 ms
                         delay   a round trip between nodes takes 200 to 400 ms
                         loss    10 % of the packets between nodes are lost
                         rate    values have 1 MiB, and the nodes share 20 Mbit/s
                         stalls  the leader stalls for 1 s every 10 s
                         busy    four busy threads for each core; runs alone, after the others
  --neighbors LIST     for --only busy, some of these [default: all]:
                         none        an idle host
                         same-group  two busy loops in the scheduling group of the nodes
                         own-groups  two busy loops, each in a group of its own; needs Linux's autogroup
                         large-file  a program writes 1 GiB to the same disk, again and again
  --holders N          for silent-locks: how many commands run at a time [default: 60]
  --connections N      client connections for the throughput [default: 64]
  --value-bytes N      length of the values in bytes [default: 256]
  --overwrites N       for growth: how many overwrites [default: 1000000]
  --overwritten-keys N for growth: how many keys [default: 1000]
  --keys N             for keys, memory, rejoin, amplification and listing: how many keys
                       [default: 1000000]
  --key-value-bytes N  for the same, but amplification: length of their values in bytes [default: 100]
  --slow-link-keys N   for slow-link: how many keys [default: 100000]
  --watchers N         for watchers: clients that watch keys that never change [default: 5000]. Each
                       needs an open file here and in the node: see ulimit -Hn
  --followers N        for watchers: clients that each receive every write [default: 1000]
  --rounds N           for failover and the silent parts: how often a node fails in each way [default: 20].
                       For --commands: a time is the least of this many runs [default: 3]
  --other-keys N       for --commands: how many keys the large store has [default: 100000]
  --factor N           for --commands: the large input is N times the small one [default and most: 100]
  --directory DIR      the nodes' data goes into a new directory in DIR, so this chooses the disk that
                       is measured [default: target/tmp]
  -h, --help           print this

Environment:
  KEVA_BIN             the program to measure, instead of the one that is built

Examples:
  scripts/bench.sh --beside etcd,redis --only throughput --seconds 2
  scripts/bench.sh --beside etcd --only encrypted,slow-link
  scripts/bench.sh --beside etcd --only hand-overs,renewals
  scripts/bench.sh --beside etcd --only silent-leader --rounds 5
  scripts/bench.sh --commands --only 'import,history --diff' --other-keys 300000
  scripts/bench.sh --only busy --seconds 1
  scripts/bench.sh --only throughput,latency --seconds 5
  scripts/bench.sh --only failover --directory /mnt/sdcard
TEXT
}

usage_error() {
    printf 'bench.sh: %s; see scripts/bench.sh --help\n' "$1" >&2
    exit 2
}

check_options "$@"
arguments=() programs=(rust cc) reports=() is_busy='' is_beside=''
while (($# > 0)); do
    case $1 in
    --beside)
        [[ ${2:-} =~ ^(etcd|redis|etcd,redis|redis,etcd)$ ]] || usage_error "$1 takes etcd, redis or etcd,redis"
        if [[ $2 == *etcd* ]]; then programs+=(etcd); fi
        if [[ $2 == *redis* ]]; then programs+=(redis-server); fi
        arguments+=("$1" "$2")
        is_beside=1
        shift
        ;;
    --beside-keva)
        [[ -f ${2:-} && -x $2 ]] || usage_error "$1 takes the path of a keva program"
        is_beside=1
        arguments+=("$1" "$(realpath -- "$2")")
        shift
        ;;
    --only)
        if [[ ${2:-} =~ silent-|steadiness ]]; then programs+=(ip nft); fi
        if [[ ,${2:-}, == *,busy,* ]]; then is_busy=1; fi
        arguments+=("$1")
        ;;
    --clients) reports+=(clients) programs+=(etcd node openssl python3) ;;
    --commands)
        reports+=(commands) programs+=(etcd node python3 rsync strace)
        has etcdctl || programs+=(etcd-client)
        ;;
    --counts) reports+=(counts) programs+=(python3 valgrind) ;;
    --no-install) install= ;;
    --directory)
        (($# > 1)) || usage_error "$1 takes a value"
        [[ -d $2 ]] || usage_error "there is no directory $2"
        arguments+=("$1" "$(realpath -- "$2")")
        shift
        ;;
    *) arguments+=("$1") ;;
    esac
    shift
done

if ((${#reports[@]} > 1)); then usage_error "--${reports[0]} does not take --${reports[1]}"; fi
report=${reports[0]:-}
if [[ $report == clients ]] && ((${#arguments[@]} > 0)); then usage_error "--clients does not take ${arguments[0]}"; fi
if [[ -n $is_busy && -z $is_beside ]]; then programs+=(etcd); fi
if [[ -f ${KEVA_BIN:-} ]]; then KEVA_BIN=$(realpath -- "$KEVA_BIN"); fi
# nft and tc are there, and on Debian only root has it in PATH.
PATH=$PATH:/usr/sbin
need "${programs[@]}"
cd -- "$ROOT"
if [[ -n $report && -z ${KEVA_BIN:-} ]]; then
    cargo build --locked --quiet --release --bin keva
    export KEVA_BIN=$CARGO_TARGET_DIR/release/keva
fi
if [[ $report == commands || $report == counts ]]; then
    PYTHONPATH=$ROOT/tests:$ROOT/tests/bench exec python3 -B -m "$report" "${arguments[@]}"
fi
if [[ $report == clients ]]; then
    tools=$CARGO_TARGET_DIR/bench-clients
    install_python_tools tests/bench/clients/requirements.txt "$tools"
    PYTHONPATH=$ROOT/src/packages/python:$ROOT/tests:$ROOT/tests/integrations/packages exec "$tools/bin/python" -B tests/bench/clients/measure_clients.py
fi
exec cargo bench --locked --quiet --bench load -- "${arguments[@]}"
