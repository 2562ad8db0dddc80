#!/usr/bin/env bash
# Both languages build a network in a new namespace, and leave one that is in use as it is.
# Needs iproute2 and Python. Exits with 3 if it cannot make namespaces.
set -euo pipefail
unset CDPATH
cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

readonly ADD_INTERFACE='ip link add eth0 type bridge'
readonly BUILDERS=(
    "bash -ec 'source harness/network.bash; make_network'"
    "python3 -B -c 'from harness.network import make_network; make_network()'"
)

in_namespaces() { unshare --map-root-user --net --mount sh -ec "$1" 2>&1; }

in_namespaces "$ADD_INTERFACE" || exit 3
trap 'echo "test_network.sh: failed with $builder: $BASH_COMMAND" >&2' ERR
for builder in "${BUILDERS[@]}"; do
    output=$(in_namespaces "$builder; ip link show up")
    [[ $output == *,UP* ]]

    output=$(in_namespaces "$ADD_INTERFACE; if $builder; then exit 1; fi; ip link show up")
    [[ $output == *'needs a namespace of its own'* && $output != *,UP* ]]
done
echo 'a network is built only in a namespace of its own'
