#!/usr/bin/env bash
# A group with a really shared disk, on emulated hosts, under faults: see --help.
set -euo pipefail
# With CDPATH, cd may go elsewhere, and prints where.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"
# shellcheck source=scripts/debian.bash
source "$ROOT/scripts/debian.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/shared-disk.sh [OPTIONS]

Boots three Debians in QEMU, and follows "keva help iscsi": two hosts run a group, and the third is their iSCSI target.
Clients write to PostgreSQL and to plain files. After each scenario, no acknowledged write may be lost, and the file
system must be clean. tests/system/shared-disk/README.md lists the scenarios.

Needs root on Debian for amd64, but no KVM; exits with 3 if it cannot run. The journals stay in target/shared-disk/logs.
KEVA_BIN names the program [default: an optimized one, built now].

Options:
  --scenarios LIST  only these, with commas between them [default: all]
  --storage KIND    reserved, unreserved or nfs. The last two have no reservation, and their own scenarios
                    [default: reserved]
  -h, --help        print this
TEXT
}

readonly PACKAGES=busybox,cloud-guest-utils,dbus,e2fsprogs,fdisk,kmod,linux-image-amd64,lvm2,nfs-kernel-server,open-iscsi,postgresql,procps,python3,sg3-utils,targetcli-fb,tiny-initramfs-core,udev
readonly directory=$CARGO_TARGET_DIR/shared-disk

check_options "$@"
if ! { [[ $(uname -m) == x86_64 && -w /dev/net/tun ]] && get ip && has_namespaces && get python3 && get e2fsck &&
    get qemu-system-x86_64 && get qemu-img && make_debian "$directory/debian" "$PACKAGES"; }; then
    echo "shared-disk.sh: this needs root on amd64, debootstrap, iproute2, QEMU, Debian's packages, namespaces and /dev/net/tun" >&2
    exit 3
fi
program=$(realpath -m -- "${KEVA_BIN:-$CARGO_TARGET_DIR/release/keva}")
cd -- "$ROOT"
[[ -n ${KEVA_BIN:-} ]] || cargo build --locked --release --bin keva

exec {lock}>"$directory/lock"
if ! flock --nonblock "$lock"; then
    echo "shared-disk.sh: another run uses $directory; wait for it, or set CARGO_TARGET_DIR" >&2
    exit 2
fi
trap 'rm -rf -- "$directory/run"' EXIT
umask 022
rm -rf -- "$directory"/{logs,run}
mkdir -p -- "$directory"/{logs,run/srv}
cp -- "$program" "$directory/run/keva"
DPKG_DEB_COMPRESSOR_LEVEL=0 scripts/package.sh --program "$directory/run/keva" --out "$directory/run/srv" >/dev/null
cp -r --parents Cargo.toml src/help tests/{system/shared-disk,excerpts.bash} "$directory/run/srv"
# All hosts, links and mounts end with this command.
setpriv --pdeathsig KILL unshare --kill-child --net --pid --fork --mount-proc \
    python3 -B -u tests/system/shared-disk/shared_disk.py "$directory" "$@"
