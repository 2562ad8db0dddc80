# shellcheck shell=bash
# The stages that hold this version against earlier releases.

# The commits of the releases that today's nodes must work with, the oldest first.
readonly RELEASES=(
    c0db91e0cc6d429ddb086ea3bedb8297f6b6785b
    ecee644d9e34357c98efcdadf56e1d131d3b28e7
    0d3dfb853a9b4734fcfdf4650ddfbcb64998464e
    ebea0d0ef3e06616dbea4da68e17d9f4b2aa362f
    ae888d835d0ebc8ebbeb43684692ddc72300de1d
)
# Their programs never change, so all clones share them, and `cargo clean` keeps them.
readonly RELEASE_PROGRAMS=${XDG_CACHE_HOME:-${HOME:-$TARGET}/.cache}/keva-releases/$MACHTYPE

check_upgrade-ends() { try_upgrades "${RELEASES[0]}" "${RELEASES[-1]}"; }
check_upgrade-between() { try_upgrades "${RELEASES[@]:1:${#RELEASES[@]}-2}"; }

try_upgrades() {
    default_to_test_program
    with_releases try_upgrade "$@"
}

try_upgrade() {
    # Some tests depend on the format level at which the release creates a cluster.
    local others
    case $1 in
    c0db91e | ecee644) others=(--skip at_level_3 --skip from_level_3) ;;
    0d3dfb8) others=(--skip below_level_3) ;;
    *) others=(--skip below_level_3 --skip at_level_3) ;;
    esac
    case $1 in
    c0db91e | ecee644 | 0d3dfb8 | ebea0d0) others+=(--skip shares_a_rollout) ;;
    esac
    KEVA_OLDER_BIN=$2 KEVA_OLDER_RELEASE=$1 cargo_test --test process upgrade -- --ignored "${others[@]}"
}

check_compare() {
    build_optimized
    # The scenarios store tokens, which the first release cannot do.
    with_releases compare_answers "${RELEASES[@]:1}"
}

compare_answers() { scripts/compare.sh "$2" "$TARGET/release/keva"; }

# A comparison of answers knows only its own cases. The tests of a release know all that it was meant to do.
check_old-tests() {
    local commit=${RELEASES[-1]} directory=$TARGET/old-tests program=$TARGET/release/keva
    local known=tests/compare/known/${commit:0:7}.tests options names listed name skips=()
    has_release "$commit" || return 0
    build_optimized
    if [[ ! -d $directory/$commit ]]; then extract_release "$commit" "$directory/$commit"; fi
    adapt_old_tests "$directory/$commit/tests"
    # Its tests keep their clusters beside the program, where only a build of tests creates this.
    mkdir -p -- "$TARGET/tmp"

    # Its tests find the program in these variables, when they are compiled or run. Cargo would overwrite the second.
    options=(--test process --manifest-path "$directory/$commit/Cargo.toml" --target-dir "$directory/build"
        --config "env.KEVA_BIN.value = '$program'" --config env.KEVA_BIN.force=true
        --config "target.'cfg(unix)'.runner = ['env', 'CARGO_BIN_EXE_keva=$program']")
    names=$(cargo test --locked "${options[@]}" -- --list --format terse)
    listed=$(sed '/^#/d' "$known")
    for name in $listed; do
        if ! grep -qxF "$name: test" <<<"$names"; then
            echo "the release has no test $name; correct $known" >&2
            return 1
        fi
        skips+=(--skip "$name")
    done
    cargo_test_waiting "${options[@]}" -- --exact "${skips[@]}"
}

# adapt_old_tests DIRECTORY: changes how the tests are set up, never what they assert.
adapt_old_tests() {
    # Cargo would compile in the path of the release's own program.
    replace_in_files "$1" 'env!("CARGO_BIN_EXE_keva")' 'env!("KEVA_BIN")'
    # A bridge without a MAC address takes the lowest of its ports, so a new host could cut the others off.
    replace_in_files "$1" 'ip link add nodes up' 'ip link add nodes address 02:00:00:00:01:fe up'
    replace_in_files "$1" 'ip link add users up' 'ip link add users address 02:00:00:00:00:fe up'
    # Tests rely on the directories of killed nodes, so they must wait for the disks.
    local wait='support::synced::wait_all_synced(\&cluster);'
    cp --update tests/support/synced.rs "$1/support"
    grep -q 'mod synced' "$1/support/lib.rs" || echo 'pub mod synced;' >>"$1/support/lib.rs"
    replace_in_files "$1" 'self.wait_all_ready();$' '& super::synced::wait_all_synced(self);'
    replace_in_files "$1" '^ *let running = recover' "$wait &"
    replace_in_files "$1" '^ *(0..3).for_each(|node| cluster.node(node).kill' "$wait &"
    replace_in_files "$1" '"kept", 20, &mut kept);$' "& $wait"
}

# replace_in_files DIRECTORY PATTERN TEXT: other files keep their times, so cargo does not compile them again.
replace_in_files() {
    find "$1" -name '*.rs' -exec grep -q -- "$2" {} \; -exec sed -i "s/$2/$3/g" {} +
}

check_semver() {
    local commit=${RELEASES[-1]} directory=$TARGET/semver
    has_release "$commit" || return 0
    require 'the public Rust items' cargo-semver-checks

    extract_release "$commit" "$directory/source"
    describe_items "$directory/source" "$directory/release-public.json"
    describe_items . "$directory/today-public.json"
    cargo run --locked --package keva-signatures --example signatures -- \
        "$directory/release-public.json" "$directory/today-public.json"

    describe_items "$directory/source" "$directory/release.json" --document-private-items --document-hidden-items
    describe_items . "$directory/today.json" --document-private-items --document-hidden-items
    # By the version numbers alone, a step from 0.3 to 0.4 may break everything.
    cargo-semver-checks semver-checks --release-type minor \
        --baseline-rustdoc "$directory/release.json" --current-rustdoc "$directory/today.json"
}

# describe_items SOURCE FILE [OPTION...]: writes rustdoc's JSON. cargo-semver-checks would do that without the lock file.
describe_items() {
    # In the usual target directory, RUSTC_BOOTSTRAP would make the other stages compile dependencies again.
    local build=$TARGET/semver/build
    RUSTC_BOOTSTRAP=1 cargo rustdoc --locked --lib --manifest-path "$1/Cargo.toml" --target-dir "$build" \
        -Z unstable-options --output-format json -- --cap-lints allow "${@:3}"
    mv -- "$build/doc/keva.json" "$2"
}

# with_releases FUNCTION COMMIT...: calls it with each short commit and its program, which is built from the history once.
with_releases() {
    local commit program code=0
    for commit in "${@:2}"; do
        program=$RELEASE_PROGRAMS/keva-$commit
        if [[ ! -x $program ]]; then
            has_release "$commit" || continue
            build_release "$commit" "$program"
        fi
        "$1" "${commit:0:7}" "$program" || code=$?
    done
    rm -rf -- "$TARGET/upgrade"
    return "$code"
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
