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

# shellcheck source=tests/harness/cluster.bash
source "$ROOT/tests/harness/cluster.bash"
picture=$(realpath -m -- "${1:-$ROOT/.github/console.png}")
need chromium curl
find_program
enter_scratch

# put TOKEN KEY VALUE [OPTIONS]
put() { keva put "shop/$2" "${@:3}" --access-file "$1.access"; }

write_keys() {
    local name
    for name in deploy web; do keva access add "$name" --write shop/ --secret-file keva.secret; done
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

# The browser logs in with a token only if its page needs one, which it does with a [[token]] table.
start_secured_nodes '[[token]]' "name = 'unused'" "sha256 = '$(printf '%064d' 0)'" "read = ['']"
write_keys >/dev/null
token=$(keva access show root.access --token)
# Virtual time stands still during a request. It ends before the page begins to wait for a change.
timeout --verbose "$PATIENCE" chromium --headless --no-sandbox --disable-gpu --hide-scrollbars --user-data-dir=profile --window-size=1200,530 \
    --virtual-time-budget=400 --screenshot="$picture" "http://root:$token@$NETWORK.1:8380/#/keys?prefix=shop/" >chromium.log 2>&1
echo "$picture"
