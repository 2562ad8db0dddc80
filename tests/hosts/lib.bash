# shellcheck shell=bash
# Bare hosts on a private network, made of namespaces. Load it with `source`. It needs root and iproute2.
#
# A test defines a function case_NAME for each case, and ends with `run_cases "$@"`. Each case has its own network, mounts
# and processes. The kernel removes them when the case ends, even if it is killed.

# Seconds for one condition, and for a whole case.
readonly PATIENCE=120 CASE_SECONDS_MAX=${CASE_SECONDS_MAX:-600}
# Cases that run side by side. They mostly wait.
readonly CASES_AT_ONCE=${CASES_AT_ONCE:-6}
# Host N has the address $NETWORK.N. The name server of all hosts is host 53, if a case makes one.
readonly NETWORK=192.0.2
# By host: the process that holds its namespaces.
declare -A holders=()

# Runs the named cases, or all. Each works in a directory of its own, which is kept only if a case fails or KEEP is set.
run_cases() {
    if [[ ${1:-} == --inside ]]; then
        cd -- "$2" || exit
        trap 'echo "failed in ${FUNCNAME[*]}: $BASH_COMMAND" >&2' ERR
        ip link add lan up type bridge
        "case_$3"
        exit
    fi
    local names=("$@") name scratch code=0
    (($# > 0)) || mapfile -t names < <(compgen -A function case_ | sed s/^case_//)
    scratch=$(mktemp -d)
    # shellcheck disable=SC2064 # the variable is local
    trap "kill \$(jobs -p) 2>/dev/null || true; wait; rm -rf -- '$scratch'" EXIT
    for name in "${names[@]}"; do
        while (($(jobs -pr | wc -l) >= CASES_AT_ONCE)); do wait -n || true; done
        run_case "$scratch/$name" "$name" &
    done
    wait
    for name in "${names[@]}"; do [[ -e $scratch/$name/passed ]] || code=1; done
    if ((code != 0)) || [[ -n ${KEEP:-} ]]; then
        trap - EXIT
        echo "the files and logs of the hosts are in $scratch"
    fi
    return "$code"
}

run_case() {
    local started=$SECONDS result=FAILED
    mkdir -- "$1"
    if setpriv --pdeathsig KILL timeout --foreground --signal KILL "$CASE_SECONDS_MAX" setpriv --pdeathsig KILL \
        unshare --kill-child --pid --mount-proc --net --ipc "$0" --inside "$1" "$2" >"$1/output" 2>&1 & wait "$!"; then
        result=ok
        touch -- "$1/passed"
    fi
    printf '%-28s %-6s %3d s\n' "$2" "$result" "$((SECONDS - started))"
    [[ $result == ok ]] || tail -n 20 -- "$1/output" | sed 's/^/    /'
}

# make_host HOST NUMBER [HOSTNAME]: its home is the directory HOST. Write to HOST/etc/hosts in place to change its /etc/hosts.
make_host() {
    local host=$1 holder
    mkdir -p -- "$host/etc"
    echo '127.0.0.1 localhost' >"$host/etc/hosts"
    echo "nameserver $NETWORK.53" >"$host/etc/resolv.conf"
    printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >"$host/etc/nsswitch.conf"
    # shellcheck disable=SC2016
    read -r holder < <(exec unshare --net --uts --mount sh -ec '
        cd -- "$1"
        hostname "$2"
        for file in etc/*; do mount --bind "$file" "/$file"; done
        echo $$
        exec sleep infinity' - "$host" "${3:-$host}")
    holders[$host]=$holder
    ip link add "$host" up master lan type veth peer name eth0 netns "$holder"
    on "$host" sh -ec "ip link set lo up; ip address add $NETWORK.$2/24 dev eth0; ip link set eth0 up"
}

# remove_host HOST: removes its address and its mounts. Its home stays, and make_host may use it again.
remove_host() {
    ip link delete "$1"
    kill "${holders[$1]}"
}

# on HOST COMMAND...: runs the command in the host's home, without the caller's variables.
on() {
    nsenter --target "${holders[$1]}" --net --uts --mount --wd env -i PATH="$PATH" "${@:2}"
}

# start_on HOST COMMAND...: runs the command in the background, with its output in HOST/log.
start_on() {
    # Its exit code is no failure of the case.
    # shellcheck disable=SC2016
    { on "$1" sh -c 'echo $$ >pid; exec "$@" >>log 2>&1' - "${@:2}" || true; } 2>/dev/null &
}

# stop_on HOST [SIGNAL]: ends what start_on has started last.
stop_on() {
    local pid
    pid=$(<"$1/pid")
    kill -s "${2:-TERM}" "$pid"
    wait_until test ! -e "/proc/$pid"
}

# Connects or disconnects the cable of a host.
plug() { ip link set "$1" master lan; }
unplug() { ip link set "$1" nomaster; }

# Repeats a command until it succeeds.
wait_until() {
    local deadline=$((SECONDS + PATIENCE)) output
    until output=$("$@" 2>&1); do
        if ((SECONDS > deadline)); then
            printf 'waited in vain for: %s\n%s\n' "$*" "$output"
            return 1
        fi
        sleep 1
    done
}
