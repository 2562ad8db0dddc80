# shellcheck shell=bash
# A cluster with a secret on loopback, for tests of the tools in a help page. Load it with `source`.
#
# KEVA_BIN names the program. The test runs in a new directory, which is kept only if the test fails.
set -Eeuo pipefail
unset CDPATH
# Without KEVA_ENDPOINT, commands also try the default address. So they go without it only in a network of their own.
has_own_network=false
if "$(dirname -- "${BASH_SOURCE[0]}")/../../harness/require_own_network.sh" 2>/dev/null; then
    has_own_network=true
    ip link set lo up
elif unshare --net ip -brief link &>/dev/null; then
    exec unshare --net "$BASH" "$0" "$@"
fi
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../excerpts.bash"
# shellcheck source=tests/harness/cluster.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../harness/cluster.bash"

# For `sed -E`: gives the hosts of the help the addresses of this cluster.
# shellcheck disable=SC2034 # the tests use it
readonly OWN_ADDRESSES="s/host([123]):/$NETWORK.\\1:/g"

enter_scratch
trap 'echo "${0##*/}: failed in line $LINENO (${FUNCNAME[*]:-main}): $BASH_COMMAND" >&2' ERR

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

# With an [anonymous] table, even clients on this host need a token.
start_cluster() {
    start_secured_nodes "cluster = 'tools'" '[anonymous]'
    if $has_own_network; then unset KEVA_ENDPOINT; fi
}

# as_daemon PROGRAM ARGUMENT...: replaces this shell with the program. If root runs the test, the program gets another user than
# keva has, as on a real host. It may read what all users may.
as_daemon() {
    ((EUID == 0)) || exec "$@"
    chmod a+x "$SCRATCH"
    # The program's own path may lead through a private directory.
    cp -- "$(command -v "$1")" "$SCRATCH/$1.copy"
    exec setpriv --reuid 65534 --regid 65534 --clear-groups "$SCRATCH/$1.copy" "${@:2}"
}
