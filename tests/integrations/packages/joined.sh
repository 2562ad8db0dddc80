#!/usr/bin/env bash
# Usage: KEVA_BIN=PROGRAM tests/integrations/packages/joined.sh DIRECTORY
# Copies keva.py and keva.mjs from the program's manual into the directory, with the commands of that manual.
set -euo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../excerpts.bash"

program=$(realpath -- "${KEVA_BIN:?set it to the program that is built from this source}")
directory=${1:?give a directory}
keva() { "$program" "$@"; }

mkdir -p -- "$directory"
cd -- "$directory"
run_excerpt copy-clients
rm clients.txt
