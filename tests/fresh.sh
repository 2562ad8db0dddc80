#!/usr/bin/env bash
# Does what README.md says on its first screen, as a newcomer whose Debian has Rust and nothing else.
# `scripts/check.sh fresh` makes one, with a clone of the repository in /srv/keva, and runs this there as root.
# Arguments: the newcomer's name, and the commands, which check.sh takes from README.md.
set -eEuo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/excerpts.bash"

# This script adds a user who needs no password for sudo. In the throwaway Debian, the script is process 1.
if (($$ != 1)); then
    echo 'fresh.sh: this changes the whole system; run "scripts/check.sh fresh", which gives it a throwaway one' >&2
    exit 2
fi

user=$1
shift
address=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))

newcomer() {
    runuser -u "$user" -- "$@" </dev/null
}

timings=()

# Shows a command and how long it took, at once and again at the end.
try() {
    local TIMEFORMAT="-- $user: $*: %0R s, with %0U s of a processor" started=$SECONDS
    printf '\n-- %s: %s\n' "$user" "$*"
    time newcomer "$@"
    timings+=("$(printf '%4d s  %s' "$((SECONDS - started))" "$*")")
}

# Without permission to install, or without a terminal for the password, a script names the one command that installs all.
refuses() {
    local output code=0
    output=$(newcomer "$@" 2>&1) || code=$?
    if [[ $code != 2 || $output != *'apt-get install curl gcc '* ]]; then
        printf 'fresh.sh: code %s, and no command that installs what is missing:\n%s\n' "$code" "$output" >&2
        exit 1
    fi
}

# README's session with curl. Its ports are fixed, so it gets a network of its own. A reader waits until the nodes are ready.
use_the_store() {
    local nodes session script printed
    nodes=$(excerpt store-nodes)
    session=$(excerpt store-session)
    script="$nodes
        for port in 8380 8381; do until curl -sf localhost:\$port/readyz >/dev/null; do sleep 0.1; done; done
        $(sed -n 's/^\$ \(.*\)/\1; echo/p' <<<"$session")
        kill %1 %2; wait"
    printed=$(timeout 120 unshare --net sh -ec 'ip link set lo up; exec "$@"' - runuser -u "$user" -- bash -c "$script")
    diff <(grep -v '^\$ ' <<<"$session") <(grep . <<<"$printed")
    printf -- '-- %s: the store answers as README says\n' "$user"
}

[[ $user == root ]] || useradd --create-home --shell /bin/bash "$user"
HOME=$(getent passwd "$user" | cut -d: -f6)
export HOME
# All commands share one build directory.
export CARGO_TARGET_DIR=/srv/keva/target
if [[ -e /etc/cargo.toml ]]; then install -D -o "$user" /etc/cargo.toml "$HOME/.cargo/config.toml"; fi
chown -R "$user" /srv/keva "$HOME"
cd /srv/keva
refuses scripts/cluster.sh --no-install demo
refuses scripts/check.sh --no-install
if [[ $user != root ]]; then
    refuses scripts/cluster.sh demo
    printf '%s ALL=(ALL) NOPASSWD: ALL\n' "$user" >/etc/sudoers.d/newcomer
fi
for line in "$@"; do
    # An address of its own keeps the demo away from other clusters on this host.
    line=${line/% demo/ demo --address $address}
    read -ra words <<<"${line/% URL/ file:///srv/keva}"
    case $line in
    scripts/*) try "${words[@]}" ;;
    *) try env --chdir "$HOME" "${words[@]}" ;;
    esac
    if [[ $line == *' demo '* ]]; then use_the_store; fi
done
if [[ " $* " == *' cargo install '* ]]; then newcomer "$HOME/.cargo/bin/keva" --version; fi
printf '\n-- %s has waited:\n' "$user"
printf '%s\n' "${timings[@]}"
