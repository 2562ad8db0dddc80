# shellcheck shell=bash
# A cluster with a secret on loopback, for tests of the tools in a help page. Load it with `source`.
#
# KEVA_BIN names the program. The test runs in a new directory, which is kept only if the test fails.
set -Eeuo pipefail
unset CDPATH
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../excerpts.bash"

KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
SCRATCH=$(mktemp -d)
# Node N has the address $NETWORK.N, so that tests can run side by side.
readonly SCRATCH NETWORK=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
# For `sed -E`: gives the hosts of the help the addresses of this cluster.
# shellcheck disable=SC2034 # the tests use it
readonly OWN_ADDRESSES="s/host([123]):/$NETWORK.\\1:/g"
# Seconds for one condition or command.
readonly PATIENCE=120
# By number: the process of each node.
pids=()

clean_up() {
    local code=$? pid children
    trap - ERR
    for pid in $(jobs -pr); do
        children=$(pgrep -P "$pid" || true)
        crash "$pid" || true
        # shellcheck disable=SC2086 # process IDs
        kill -KILL $children 2>/dev/null || true
    done
    if ((code == 0)); then rm -rf -- "$SCRATCH"; else echo "the files and logs are in $SCRATCH" >&2; fi
}
trap clean_up EXIT
trap 'echo "${0##*/}: failed in line $LINENO (${FUNCNAME[*]:-main}): $BASH_COMMAND" >&2' ERR
cd -- "$SCRATCH"
# The user's settings must not reach the programs.
# shellcheck disable=SC2046 # names of variables
unset $(compgen -e | grep -i -E '^(TF_|KEVA_[^B])|_proxy$')
export HOME=$SCRATCH XDG_CONFIG_HOME=$SCRATCH XDG_DATA_HOME=$SCRATCH

keva() { "$KEVA_BIN" "$@"; }

# For commands that another program starts: puts keva into the directory bin, and that first in PATH.
install_keva() {
    mkdir bin
    ln -s "$KEVA_BIN" bin/keva
    PATH=$SCRATCH/bin:$PATH
}

# add_token NAME OPTION...: creates NAME.access.
add_token() { keva access add "$@" --access-file root.access >>commands.log 2>&1; }

# fails COMMAND...: unlike `!`, this ends the test if the command succeeds. The output is in the file failed.log.
fails() { ! "$@" >failed.log 2>&1; }

# Repeats a command until it succeeds.
wait_until() {
    local deadline=$((SECONDS + PATIENCE))
    until "$@" >waited.log 2>&1; do
        if ((SECONDS > deadline)); then
            echo "waited in vain for: $*" | cat - waited.log >&2
            return 1
        fi
        sleep 0.1
    done
}

start_node() {
    "$KEVA_BIN" --config-file "$SCRATCH/keva.toml" --node-identity "host$1" --working-directory "$SCRATCH/host$1" \
        >>"$SCRATCH/host$1.log" 2>&1 &
    pids[$1]=$!
}

# Ends a process that this shell has started, as a crash does.
crash() {
    { kill -KILL "$1" && ! wait "$1"; } 2>/dev/null
}

crash_node() { crash "${pids[$1]}"; }

wait_for_nodes() {
    local node
    for node in 1 2 3; do wait_until curl -sSf --max-time 5 "http://$NETWORK.$node:8380/readyz"; done
}

start_cluster() {
    local node
    # With an [anonymous] table, even clients on this host need a token.
    printf '%s\n' "cluster = 'tools'" "secret_file = 'keva.secret'" '[anonymous]' >keva.toml
    for node in 1 2 3; do
        printf '%s\n' '[[node]]' "identity = 'host$node'" "address = '$NETWORK.$node'" 'keva_port = 8370' \
            'user_port = 8380' 'wait_time = 1' >>keva.toml
    done
    keva secret keva.secret >>commands.log 2>&1
    for node in 1 2 3; do start_node "$node"; done
    wait_for_nodes
    keva access add root --secret-file keva.secret --endpoint "$NETWORK.1:8380" >>commands.log 2>&1
}
