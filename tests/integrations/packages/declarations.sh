#!/usr/bin/env bash
# Usage: KEVA_BIN=PROGRAM tests/integrations/packages/declarations.sh JAVASCRIPT_TOOLS [DIRECTORY]
# Generates keva.d.mts, by default in src/packages/node. It reads the JSDoc comments of the joined keva.mjs in the program's
# manual, so the result has only the public names. It also checks the types of that file.
set -euo pipefail

tools=${1:?give the directory of the JavaScript tools, which has node_modules}
here=$(dirname -- "${BASH_SOURCE[0]}")
joined=$(mktemp -d)
trap 'rm -rf -- "$joined"' EXIT

"$here/joined.sh" "$joined"
"$tools/node_modules/.bin/tsc" --allowJs --checkJs --declaration --emitDeclarationOnly --strict --skipLibCheck \
    --module nodenext --target es2025 --lib es2025 --types node --typeRoots "$tools/node_modules/@types" \
    --outDir "${2:-$here/../../../src/packages/node}" "$joined/keva.mjs"
