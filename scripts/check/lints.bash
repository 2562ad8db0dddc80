# shellcheck shell=bash
# The stages that read the source, and do not run Keva.

# Cargo locks a target directory while it builds. In the usual one, the lints would keep tests from starting.
readonly LINT_BUILD=(--locked --target-dir "$TARGET/lints")

stage format tier=quick computing=10 programs='' \
    help='rustfmt' \
    inputs='. except *.md'
check_format() {
    # A macro declares the modules in src/node/api/integrations, so cargo does not find them.
    if ! cargo fmt --check --all || ! rustfmt --check --edition 2024 src/node/api/integrations/*.rs; then
        echo 'to format: cargo fmt --all && rustfmt --edition 2024 src/node/api/integrations/*.rs' >>"$STAGE_RESULTS/failed"
        return 1
    fi
}

# The slow stages quote other files. This notices at once when those have changed.
stage references tier=quick computing=20 \
    help='each planted bug fits the source; each block that a script takes from README or help exists once' \
    inputs='. except .github'
check_references() {
    if can_check 'the planted bugs' python3 && python3 -c 'import tomllib' 2>/dev/null; then
        scripts/mutants.sh --check
        python3 -B tests/integrations/packages/faults/run.py --check
    else
        skip "Python 3.11 or later is missing: the planted bugs were NOT compared with the source; install it"
    fi
    check_excerpts
}

stage links tier=quick computing=25 programs='' settings=describe_pages \
    help='each link in a Markdown file leads to its file and its heading' \
    inputs='.'
check_links() {
    require 'the links between the pages' git python3
    python3 -B tests/links.py
}

# This stage also reads the pages that are an input of no stage.
describe_pages() { git ls-files -z --cached --others --exclude-standard '*.md' | xargs -0 cksum 2>&1 || true; }

stage scripts tier=quick computing=60 \
    help='shellcheck, actionlint, the options of the scripts (tests/scripts.sh), and the cases of keva-scsi' \
    inputs='. except src/*.rs'
check_scripts() {
    local files
    if can_check 'the logic of the scripts' git; then tests/scripts.sh; fi
    mapfile -t files < <(find scripts src tests -name target -prune -o \( -name '*.sh' -o -name '*.bash' \) -print)
    if can_check 'the shell scripts' shellcheck; then
        shellcheck "${files[@]}" .ci/run scripts/package/{keva-scsi,reload-nginx}
    fi
    if can_check 'the workflows' actionlint; then actionlint .github/workflows/*.yml; fi
    require 'the guard of test networks' ip python3
    skip_on_code_3 'the guard of test networks was NOT tried: that needs network namespaces' tests/harness/test_network.sh
    require 'the cases of keva-scsi' systemd-analyze
    skip_on_code_3 'keva-scsi was NOT tried: that needs root, and mount namespaces' tests/system/shared-disk/cases.sh
}

stage python tier=quick computing=70 \
    help='ruff, mypy, and the tests of compare.sh' \
    inputs='. except .github *.rs'
check_python() {
    local tools=$FETCHED/python files
    require 'the Python files' python-tools

    extract_examples "$tools/clients"
    mapfile -t files < <(find "$tools/clients" scripts src tests -name target -prune -o -name '*.py' -print)
    "$tools/bin/ruff" format --config tests/pyproject.toml --no-cache --check "${files[@]}"
    "$tools/bin/ruff" check --config tests/pyproject.toml --no-cache "${files[@]}"
    "$tools/bin/mypy" --config-file tests/pyproject.toml --cache-dir "$tools/cache" "${files[@]}"
    "$tools/bin/python" -B tests/compare/test_reasons.py
}

stage javascript tier=quick computing=80 \
    help='Biome and TypeScript, for the console and the client for Node.js' \
    inputs='. except .github *.rs'
check_javascript() {
    local tools=$FETCHED/javascript
    require 'the JavaScript files' javascript-tools

    extract_examples "$tools/clients"
    cp -R src/packages/node/{keva.mjs,lib} tests/{bench,process/manual}/clients/*.mjs tests/bench/commands/*.mjs tests/integrations/packages/{,faults/,libraries/}*.mjs "$tools/clients"
    rm -rf -- "$tools/console" "$tools/browser"
    mkdir -- "$tools/console" "$tools/browser"
    cp -R src/node/api/page/. "$tools/console"
    rm -r -- "$tools/console/html"
    cp tests/process/node/browser/*.js "$tools/browser"
    cp tests/javascript/{biome,tsconfig,tsconfig.console}.json "$tools"
    (
        cd -- "$tools" || exit
        node_modules/.bin/biome ci --colors off --error-on-warnings clients console browser
        node_modules/.bin/tsc
        node_modules/.bin/tsc --project tsconfig.console.json
    )
}

# extract_examples DIRECTORY: writes the programs of the pages "clients" and "client-recipes".
extract_examples() {
    rm -rf -- "$1"
    tests/integrations/packages/examples.sh "$1"
}

stage lints tier=quick computing=30 programs='' \
    help='clippy' \
    inputs=". except .github $MANUAL"
check_lints() {
    # Warnings are denied after `--` and not in RUSTFLAGS, which would recompile every dependency.
    cargo clippy "${LINT_BUILD[@]}" --package keva --package support --all-targets -- --deny warnings
}

stage night-lints tier=commit computing=90 programs='' \
    help='clippy for the packages and features that only the night tier runs; the planted bugs compile' \
    inputs=". except .github $MANUAL"
check_night-lints() {
    local planted
    cargo clippy "${LINT_BUILD[@]}" --workspace --no-default-features --features posix --all-targets -- --deny warnings

    # A bug can fit the source and still not compile, which would stop three stages of the night tier.
    planted=$(scripts/mutants.sh --copy)
    # With the same settings, cargo would take the copy for Keva itself. This one does not affect a check.
    cargo check "${LINT_BUILD[@]}" --manifest-path "$planted/Cargo.toml" --lib --config profile.dev.package.keva.codegen-units=7
}

stage documentation tier=commit computing=110 programs='' \
    help='links in the documentation of the code' \
    inputs=". except .github $MANUAL $RUST_TESTS"
check_documentation() {
    RUSTDOCFLAGS='--deny warnings' cargo doc "${LINT_BUILD[@]}" --no-deps --document-private-items
}
