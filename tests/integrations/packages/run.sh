#!/usr/bin/env bash
# Usage: KEVA_BIN=PROGRAM KEVA_CASE_DRIVER=DRIVER tests/integrations/packages/run.sh PYTHON_TOOLS JAVASCRIPT_TOOLS
# Tests the packages for Python and Node.js: the table of cases, and the installation. It needs no registry.
# The cases also run against the Rust client. DRIVER is the program built from tests/integrations/packages/rust.
# PYTHON_TOOLS is a virtual environment with tests/requirements.txt. JAVASCRIPT_TOOLS has the node_modules of
# tests/javascript/package.json. It also needs node, npm, git and openssl.
set -euo pipefail

usage='usage: KEVA_BIN=PROGRAM KEVA_CASE_DRIVER=DRIVER tests/integrations/packages/run.sh PYTHON_TOOLS JAVASCRIPT_TOOLS'
export KEVA_BIN=${KEVA_BIN:?$usage}
export KEVA_CASE_DRIVER=${KEVA_CASE_DRIVER:?$usage}
python_tools=$(realpath -- "${1:?$usage}")
javascript_tools=$(realpath -- "${2:?$usage}")
here=$(dirname -- "${BASH_SOURCE[0]}")

scratch=$(mktemp -d)
trap 'wait; rm -rf -- "$scratch"' EXIT
mkdir -- "$scratch/cases" "$scratch/installation"

# The cases mostly wait, so the installation runs beside them.
"$python_tools/bin/python" -B "$here/install_packages.py" "$scratch/installation" "$javascript_tools" &
installation=$!
code=0
"$python_tools/bin/python" -B "$here/play_cases.py" "$scratch/cases" || code=1
wait "$installation" || code=1
exit "$code"
