#!/usr/bin/env bash
# Usage: tests/integrations/packages/declarations.sh JAVASCRIPT_TOOLS [DIRECTORY]
# Generates keva.d.mts from the JSDoc comments of keva.mjs, by default beside that file.
set -euo pipefail

tools=${1:?give the directory of the JavaScript tools, which has node_modules}
package=$(dirname -- "${BASH_SOURCE[0]}")/../../../src/packages/node
"$tools/node_modules/.bin/tsc" --allowJs --declaration --emitDeclarationOnly --strict --skipLibCheck \
    --module nodenext --target es2025 --lib es2025 --types node --typeRoots "$tools/node_modules/@types" \
    --outDir "${2:-$package}" "$package/keva.mjs"
