#!/usr/bin/env bash
# Fails unless this network has only the interfaces of a new namespace. A test runs this before it changes the network.
set -euo pipefail

# With some kernel modules, even a new namespace has more than loopback.
new=$(unshare --net ip -brief link | cut -d ' ' -f 1)
present=$(ip -brief link | cut -d ' ' -f 1)
if [[ $present != "$new" ]]; then
    echo 'this test changes the network, so it needs a namespace of its own; start it with scripts/check.sh' >&2
    exit 1
fi
