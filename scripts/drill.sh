#!/usr/bin/env bash
# The services of "keva help services" on three booted Debians, under faults: see --help.
set -euo pipefail
# With CDPATH, cd may go elsewhere, and prints where.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"
# shellcheck source=scripts/debian.bash
source "$ROOT/scripts/debian.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/drill.sh [OPTIONS]

Boots three Debians with systemd in namespaces. They get the package, the set-up of "keva help cluster", the services of
"keva help services" and "keva help groups", and keepalived. A fourth host uses and monitors them. The drill first times
takeovers and runs each scenario once, bad changes of configuration among them. Then it cuts power and cables at random,
and freezes, reboots, stops and upgrades hosts. tests/system/drill/README.md lists the checks.

Needs root on Debian; exits with 3 if it cannot run. The events and journals stay in target/drill/logs.
KEVA_BIN names the program [default: an optimized one, built now].
DEBIAN_RELEASE names the Debian of the hosts, such as trixie [default: that of this machine].
COMPOSE_PLUGIN and DOCKER_CLIENT name programs for the hosts [default: those of their Debian].

Options:
  --minutes N     how long the random faults go on [default: 5]
  --rounds N      how often each takeover is timed before them; 0 also skips the scenarios [default: 5]
  --seed N        decides the faults, their hosts and their lengths [default: random]
  --faults LIST   only these kinds, with commas between them; tests/system/drill/README.md has the names
                  [default: all but busy, compose-moves and flapping-expires]
  --plant NAME    make a mistake in the units, so that the drill must fail; may be repeated
  -h, --help      print this
TEXT
}

packages=cron,curl,dbus,dnsmasq,docker-compose,docker.io,e2fsprogs,ifupdown,keepalived,mosquitto,netcat-openbsd,nftables,nginx,openssh-server,postgresql,procps,prometheus,python3,zsh
# shellcheck source=/dev/null
release=${DEBIAN_RELEASE:-$(. /etc/os-release && printf '%s' "${VERSION_CODENAME:-}")}
# After Debian 12, docker.io has only the daemon.
if [[ $release != bookworm ]]; then packages+=,docker-cli; fi
readonly directory=$CARGO_TARGET_DIR/drill${DEBIAN_RELEASE:+-$DEBIAN_RELEASE}

check_options "$@"
if ! { get ip && get python3 && get curl && has_namespaces && group=$(new_control_group) &&
    make_debian "$directory/debian" "$packages" "$release"; }; then
    echo "drill.sh: this needs root, debootstrap, iproute2, Debian's packages, namespaces and control groups of version 2" >&2
    exit 3
fi
program=$(realpath -m -- "${KEVA_BIN:-$CARGO_TARGET_DIR/release/keva}")
cd -- "$ROOT"
[[ -n ${KEVA_BIN:-} ]] || cargo build --locked --release --bin keva

exec {lock}>"$directory/lock"
if ! flock --nonblock "$lock"; then
    echo "drill.sh: another drill uses $directory; wait for it, or set CARGO_TARGET_DIR" >&2
    exit 2
fi
trap 'remove_control_group "$group"; rm -rf -- "$directory/run"' EXIT
umask 022
rm -rf -- "$directory"/{logs,run}
mkdir -p -- "$directory"/{logs,run/shared/monitor} "$group"
cp -- "$program" "$directory/run/keva"
# Compression would only make the set-up and each upgrade slower.
DPKG_DEB_COMPRESSOR_LEVEL=0 scripts/package.sh --program "$directory/run/keva" --out "$directory/run/shared" >/dev/null
cp -r --parents Cargo.toml scripts/package/alerts.yml src/help tests/{system/drill,excerpts.bash} \
    tests/process/releases/stored/bd80092-examples "$directory/run/shared"
# All hosts, links and mounts end with this command.
setpriv --pdeathsig KILL unshare --kill-child --net --pid --fork --mount-proc \
    python3 -B -u tests/system/drill/drill.py "$directory" "$group" "$@"
