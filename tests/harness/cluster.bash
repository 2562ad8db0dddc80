# shellcheck shell=bash
# Real nodes, with a directory, loopback addresses and variables of their own. Load it with `source`.
# shellcheck source=tests/harness/commands.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/commands.bash"

# Node N has the address $NETWORK.N, so that tests can run side by side.
readonly NETWORK=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
# By number: the process of each node.
pids=()

# Builds the program, unless KEVA_BIN names one. It needs scripts/tools.bash.
find_program() {
    if [[ -z ${KEVA_BIN:-} ]]; then
        need cc certificates rust
        # With --examples, the dependencies get the same features as for the tests, and are not compiled again.
        env -C "$ROOT" cargo build --locked --bin keva --examples
        KEVA_BIN=$CARGO_TARGET_DIR/debug/keva
    fi
}

# The script goes on in the new directory SCRATCH, which is kept only if it fails. Its jobs end with it.
enter_scratch() {
    KEVA_BIN=$(realpath -e -- "${KEVA_BIN:?must name the program}")
    SCRATCH=$(mktemp -d)
    trap clean_up EXIT
    enter_home "$SCRATCH"
}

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

keva() { "$KEVA_BIN" "$@"; }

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
    for node in "${!pids[@]}"; do wait_until curl -sSf --max-time 5 "http://$NETWORK.$node:8380/readyz"; done
}

# start_nodes COUNT [SETTING...]: each setting is a line of keva.toml.
start_nodes() {
    local node
    printf '%s\n' "${@:2}" >keva.toml
    for node in $(seq "$1"); do
        printf '%s\n' '[[node]]' "identity = 'host$node'" "address = '$NETWORK.$node'" 'keva_port = 8370' \
            'user_port = 8380' >>keva.toml
    done
    for node in $(seq "$1"); do start_node "$node"; done
    wait_for_nodes
    # With only an access file, a command would also try the default address of this machine.
    KEVA_ENDPOINT=$(seq --separator , --format "$NETWORK.%g:8380" "$1")
    export KEVA_ENDPOINT
}

# start_secured_nodes SETTING...: three nodes with a secret. Creates root.access.
start_secured_nodes() {
    keva secret keva.secret >>commands.log 2>&1
    start_nodes 3 "secret_file = 'keva.secret'" "$@"
    keva access add root --secret-file keva.secret >>commands.log 2>&1
}
