# shellcheck shell=bash
# Runs cases with bare hosts. Load it with `source`. It needs root and iproute2.
#
# A test defines a function case_NAME for each case, and ends with `run_cases "$@"`. Each case has its own network, mounts
# and processes. The kernel removes them when the case ends, even if it is killed.
# shellcheck source=tests/harness/network.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../harness/network.bash"

readonly CASE_SECONDS_MAX=${CASE_SECONDS_MAX:-600}
# Cases that run side by side. They mostly wait.
readonly CASES_AT_ONCE=${CASES_AT_ONCE:-6}
# Their conditions start several programs each.
poll_seconds=1

# Runs the named cases, or all. Each works in a directory of its own, which is kept only if a case fails or KEEP is set.
run_cases() {
    if [[ ${1:-} == --inside ]]; then
        enter_home "$2"
        trap 'echo "failed in ${FUNCNAME[*]}: $BASH_COMMAND" >&2' ERR
        make_network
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
