# shellcheck shell=bash
# The stages that build this release, and compare it with the last one.

# The commit of the last release. Today's nodes must work beside its nodes. The data of all releases is in tests/process/releases/stored.
readonly RELEASE=93f56a7e66f186b7a4bc41914c8db4a932184daa
# Its program never changes, so all clones share it, and `cargo clean` keeps it.
readonly RELEASE_PROGRAMS=${XDG_CACHE_HOME:-${HOME:-$TARGET}/.cache}/keva-releases/$MACHTYPE

# The size of the optimized program for amd64: 15 MiB. Small hosts have little flash memory.
readonly PROGRAM_BYTES_MAX=$((15 * 1024 * 1024))

stage upgrade tier=commit waiting=20 \
    help='nodes and commands of the last release, mixed with these' \
    inputs="$FOR_SYSTEMS tests/process except *.md"
check_upgrade() {
    default_to_test_program
    with_release try_upgrade
}

try_upgrade() { KEVA_OLDER_BIN=$1 cargo_test --test process upgrade -- --ignored; }

build_optimized() { cargo build --locked --release --bin keva; }

stage release tier=all programs='' \
    help='the optimized program, and its size' \
    inputs="$FOR_SYSTEMS except *README.md"
check_release() {
    local bytes
    build_optimized

    bytes=$(wc -c <"$TARGET/release/keva")
    printf 'the program has %d bytes\n' "$bytes"
    if [[ $(uname -m) == x86_64 ]] && ((bytes > PROGRAM_BYTES_MAX)); then
        printf 'the program may have at most %d bytes; see "Program size" in src/DESIGN.md\n' "$PROGRAM_BYTES_MAX" >&2
        return 1
    fi
}

stage counts tier=all \
    help='a read and a write take at most 5 % more instructions than recorded (bench.sh --counts); only on x86-64' \
    inputs="$FOR_SYSTEMS scripts/bench.sh tests/bench/counts except *README.md"
check_counts() {
    if [[ $(uname -m) != x86_64 ]]; then
        skip 'the recorded counts are those of x86-64, so instructions were NOT counted'
        return
    fi
    require 'the counts of instructions' python3 valgrind
    build_optimized
    KEVA_BIN=$TARGET/release/keva scripts/bench.sh --no-install --counts --only get64,put64 --check
}

# Compares the answers with those of the last release. That is enough, because each release was compared with the one before.
stage compare tier=all \
    help='the answers of the optimized program differ from those of the last release only as recorded (compare.sh)' \
    inputs="$FOR_SYSTEMS scripts/compare.sh tests/compare except *README.md"
check_compare() {
    require 'the answers of the last release' python3
    build_optimized
    with_release compare_answers
}

compare_answers() { scripts/compare.sh "$1" "$TARGET/release/keva"; }

stage old-tests tier=all \
    help="the examples and recipes in the last release's manual work with today's program and packages" \
    inputs="$FOR_SYSTEMS tests/compare/known/*.patch tests/integrations/packages tests/javascript tests/requirements.txt except *README.md"
check_old-tests() {
    local source=$TARGET/old-tests/$RELEASE
    local code=0
    has_release "$RELEASE" || return 0
    build_optimized
    export KEVA_BIN=$TARGET/release/keva
    prepare_old_tests "$RELEASE" "$source"

    if can_check "the last release's examples for the packages" git node openssl python-tools javascript-tools; then
        if ! "$FETCHED/python/bin/python" -B tests/integrations/packages/old_tests.py "$source" "$FETCHED/javascript"; then
            echo tests/integrations/packages/old_tests.py >>"$STAGE_RESULTS/failed"
            code=1
        fi
    fi
    cargo_test_waiting --test process --manifest-path "$source/Cargo.toml" --target-dir "$TARGET/old-tests/build" \
        -- basic:: readme:: recipes:: exit_codes::
    return "$code"
}

# prepare_old_tests COMMIT DIRECTORY: extracts the release, applies the steps of the upgrade, and replaces its
# packages with today's.
prepare_old_tests() {
    local steps=$ROOT/tests/compare/known/${1:0:7}.patch
    if ! cmp -s -- "$steps" "$2/steps.patch"; then
        extract_release "$1" "$2"
        # Within this repository, git would skip the paths of the patch.
        GIT_CEILING_DIRECTORIES=${2%/*} git -C "$2" apply "$steps"
        cp -- "$steps" "$2/steps.patch"
    fi
    # After each copy, cargo compiles the release again.
    if ! diff -r src/packages "$2/src/packages" >/dev/null; then
        rm -rf -- "$2/src/packages"
        cp -R -- src/packages "$2/src"
    fi
}

# with_release FUNCTION: calls it with the program of the last release, which is built from the history once.
with_release() {
    local program=$RELEASE_PROGRAMS/keva-$RELEASE
    if [[ ! -x $program ]]; then
        has_release "$RELEASE" || return 0
        build_release "$RELEASE" "$program"
        rm -rf -- "$TARGET/upgrade"
    fi
    "$1" "$program"
}

# Whether this copy has a commit. A shallow clone fetches it. Otherwise, this reports the check as skipped.
has_release() {
    if git cat-file -e "$1^{commit}" 2>/dev/null; then return 0; fi
    if may_install && [[ $(git rev-parse --is-shallow-repository 2>/dev/null) == true ]] &&
        GIT_TERMINAL_PROMPT=0 git fetch --quiet --depth 1 origin "$1"; then
        return 0
    fi
    skip "this copy lacks the release ${1:0:7}, so it was NOT tried; use a full clone"
    return 1
}

# extract_release COMMIT DIRECTORY
extract_release() {
    rm -rf -- "$2"
    mkdir -p -- "$2"
    # With the times of the commit, cargo could take the files for those that it has compiled for another release.
    git archive "$1" | tar -x --touch -C "$2"
    # Otherwise cargo takes it for a part of this workspace.
    grep -qxF '[workspace]' "$2/Cargo.toml" || printf '\n[workspace]\n' >>"$2/Cargo.toml"
}

# build_release COMMIT PROGRAM
build_release() {
    local source=$TARGET/upgrade/source build=$TARGET/upgrade/build
    extract_release "$1" "$source"

    # It shares the compiled dependencies of the tests: --examples gives them the same features. With a setting and a
    # target directory of its own, it replaces neither today's library nor today's program.
    CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_BUILD_BUILD_DIR=$TARGET cargo build --locked --bin keva --examples \
        --manifest-path "$source/Cargo.toml" --target-dir "$build" \
        --config 'profile.dev.package."*".opt-level=0' --config profile.dev.package.keva.codegen-units=7
    # Another clone must not find half a program.
    install -D -- "$build/debug/keva" "$2.$$"
    mv -- "$2.$$" "$2"
}
