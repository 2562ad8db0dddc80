#!/bin/sh
# The --check of floating-address.service. The drill steers it with files.
set -eu

test ! -e /run/sick
# Only on request, because each runuser writes to the journal.
if [ -e /run/check-as-user ]; then
    runuser -u nobody -- id -un >>/run/check-results 2>&1
fi
