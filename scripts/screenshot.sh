#!/usr/bin/env bash
# Makes the picture of the console that README.md shows: see --help.
# Needs Rust and Chromium.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/screenshot.sh [FILE]

Starts three nodes on this machine, writes some keys with three tokens, and saves a picture of the console
as FILE [default: .github/console.png].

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

picture=$(realpath -m -- "${1:-$ROOT/.github/console.png}")
need chromium
if [[ -z ${KEVA_BIN:-} ]]; then
    need rust cc
    (cd -- "$ROOT" && cargo build --locked --quiet)
    KEVA_BIN=$CARGO_TARGET_DIR/debug/keva
fi
KEVA_BIN=$(realpath -- "$KEVA_BIN")

readonly NETWORK=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
scratch=$(mktemp -d)
clean_up() {
    local running
    mapfile -t running < <(jobs -p)
    kill "${running[@]}" 2>/dev/null || true
    wait
    rm -rf -- "$scratch"
}
trap clean_up EXIT
cd -- "$scratch"
unset KEVA_ACCESS_FILE
export KEVA_ENDPOINT=$NETWORK.1:8380

start_cluster() {
    local node
    # The browser logs in with a token only if its page needs one, which it does with a [[token]] table.
    printf '%s\n' "secret_file = 'keva.secret'" '[[token]]' "name = 'unused'" "sha256 = '$(printf '%064d' 0)'" \
        "read = ['']" >keva.toml
    for node in 1 2 3; do
        printf '%s\n' '[[node]]' "identity = 'host$node'" "address = '$NETWORK.$node'" 'keva_port = 8370' \
            'user_port = 8380' >>keva.toml
    done

    "$KEVA_BIN" secret keva.secret
    for node in 1 2 3; do
        "$KEVA_BIN" --config-file keva.toml --node-identity "host$node" --working-directory "host$node" 2>"host$node.log" &
    done
    "$KEVA_BIN" access add root --secret-file keva.secret --timeout 1m
}

# put TOKEN KEY VALUE [OPTIONS]
put() { "$KEVA_BIN" put "shop/$2" "${@:3}" --access-file "$1.access"; }

write_keys() {
    local name
    for name in deploy web; do "$KEVA_BIN" access add "$name" --write shop/ --secret-file keva.secret; done
    put deploy db/url postgres://db1/shop
    put deploy db/pool 20
    for name in 1 2 3; do put web "servers/host$name" "192.0.2.1$name:8080" --ttl 1m; done
    put deploy features.json '{"checkout": true, "search": false, "cart_items": 50}'
    put deploy release 2.14.0
    put web leader host2 --ttl 90s
    put web orders --add 1287
    put root log-level debug
    put root banner 'Maintenance on Saturday, 06:00 UTC' --ttl 3d
}

start_cluster >/dev/null
write_keys >/dev/null
token=$("$KEVA_BIN" access show root.access --token)
# Virtual time stands still during a request. It ends before the page begins to wait for a change.
chromium --headless --no-sandbox --disable-gpu --hide-scrollbars --user-data-dir=profile --window-size=1200,530 \
    --virtual-time-budget=400 --screenshot="$picture" "http://root:$token@$KEVA_ENDPOINT/#/keys?prefix=shop/" >chromium.log 2>&1
echo "$picture"
