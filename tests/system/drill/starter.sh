#!/usr/bin/env bash
# starter COMMAND...: runs the command of a unit. If the drill has asked for it, one start is slow.
set -euo pipefail

# The rename succeeds on only one host, and tells the drill which one.
if mv "/srv/slow-$1" "/srv/$HOSTNAME/slow-$1" 2>/dev/null; then
    # Like a request that is under way: it arrives after the signal, and its client does not wait for the service.
    trap '' TERM
    sleep 1.5
    "${@/#--rm/--detach}"
    # The service has time to tell the observer that it runs.
    exec sleep 0.5
fi
exec "$@"
