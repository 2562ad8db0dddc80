#!/usr/bin/env bash
# Usage: tests/integrations/packages/examples.sh DIRECTORY [--web]
# Writes the programs of the pages "clients" and "client-recipes" into the directory.
# --web adds the web servers, which need other packages.
set -euo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../excerpts.bash"

directory=${1:?give a directory}
mkdir -p -- "$directory"
excerpt python-hello >"$directory/hello.py"
excerpt python-flags >"$directory/flags.py"
excerpt python-leader >"$directory/leader.py"
excerpt python-follow >"$directory/follow.py"
excerpt python-fenced >"$directory/fenced.py"
excerpt python-settings >"$directory/settings.py"
excerpt python-register >"$directory/register.py"
excerpt python-example >"$directory/example.py"
excerpt javascript-hello >"$directory/hello.mjs"
excerpt javascript-flags >"$directory/flags.mjs"
excerpt javascript-leader >"$directory/leader.mjs"
excerpt javascript-follow >"$directory/follow.mjs"
excerpt javascript-fenced >"$directory/fenced.mjs"
excerpt javascript-settings >"$directory/settings.mjs"
excerpt javascript-register >"$directory/register.mjs"
excerpt javascript-example >"$directory/example.mjs"
if [[ ${2:-} == --web ]]; then
    excerpt python-flask >"$directory/flask_app.py"
    excerpt python-fastapi >"$directory/fastapi_app.py"
    excerpt javascript-express >"$directory/express_app.mjs"
fi
