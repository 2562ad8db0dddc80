#!/usr/bin/env bash
# Tests the logic of the scripts: in a copy of them, with a `cargo` that only records how it is called.
# The stage "scripts" of scripts/check.sh runs this. tests/process/manual/scripts.rs has the tests that need the program.
set -Eeuo pipefail
unset CDPATH CARGO_TARGET_DIR CARGO_INCREMENTAL KEVA_BIN
# Git hooks set variables that point to their own repository.
# shellcheck disable=SC2046 # names of variables
unset $(compgen -e | grep '^GIT_')

ROOT=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")/..")
SCRATCH=$(mktemp -d)
readonly ROOT SCRATCH PATIENCE=60
export GIT_CEILING_DIRECTORIES=$SCRATCH GIT_CONFIG_GLOBAL=/dev/null
trap 'rm -rf -- "$SCRATCH"' EXIT
trap 'echo "${0##*/}: failed in line $LINENO (${FUNCNAME[*]:-main}): $BASH_COMMAND" | cat - output >&2' ERR

# stub PROGRAM CODE
stub() {
    printf '#!/usr/bin/env bash\n%s\n' "$2" >"bin/$1"
    chmod +x "bin/$1"
}

# stub_cargo [CODE]: each call is a line in the file `calls`. CODE runs after that.
stub_cargo() {
    stub cargo "
        if [[ \$1 == --version ]]; then echo cargo 9.0.0; exit; fi
        echo \"\$*\" >>'$PWD/calls'
        ${1:-}"
}

enter_new_copy() {
    mkdir -p "$SCRATCH/$1"/{bin,tests/mutants}
    cd -- "$SCRATCH/$1"
    cp -a "$ROOT"/{.ci,Cargo.toml,scripts} .
    cp "$ROOT/tests/mutants/rules.toml" tests/mutants
    cp "$ROOT/tests/excerpts.bash" tests
    touch calls output
    PATH=$PWD/bin:$PATH
    export XDG_CACHE_HOME=$PWD/cache
    stub_cargo
    # The scripts must find what they need, and install nothing.
    for program in busybox curl ip jq kill nft openssl ps python3 strace wget; do stub "$program" ''; done
    stub node 'echo v99.0.0'
    stub apt-get 'exit 1'
}

# ends_with CODE COMMAND...: what the command prints is in the file `output`.
ends_with() {
    local code=0
    "${@:2}" >output 2>&1 </dev/null || code=$?
    ((code == $1))
}

said() { grep -qF -- "$1" output; }

# Commits the copy, in a new repository if it has none.
commit_all() {
    git init --quiet
    printf '/%s\n' bin calls output target >.gitignore
    git add .
    git -c user.name=Test -c user.email=test@example.com commit --quiet --allow-empty --message Test
}

# Makes the tier --commit consist of these stages.
commit_tier_is() { echo "TIERS[quick]='' TIERS[commit]='$*'" >>scripts/check/systems.bash; }

# shellcheck source=tests/check_cases.bash
source "$ROOT/tests/check_cases.bash"

case_a_cluster_runs_the_quick_build_unless_it_was_made_with_release() {
    local cluster=(scripts/cluster.sh --dir cluster --address "127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).1")
    install -D /bin/false target/debug/keva
    install -D /bin/false target/release/keva
    ends_with 1 "${cluster[@]}" up 1
    [[ $(tail -n 1 calls) == 'build --locked --bin keva --examples' ]]

    ends_with 1 "${cluster[@]}" --release up 1
    : >calls
    ends_with 1 "${cluster[@]}" restart 1
    [[ $(<calls) == 'build --locked --bin keva --release' ]]
}

case_options_are_passed_on_to_the_simulator_and_the_benchmark() {
    ends_with 0 scripts/simulation.sh --seeds 7 --without BitRot --marks
    ends_with 0 scripts/bench.sh --no-install --only size --directory .
    grep -q -e '--test simulation -- --seeds 2000 --jobs 2 --seeds 7 --without BitRot --marks$' calls
    grep -qxF "bench --locked --quiet --bench load -- --only size --directory $(pwd -P)" calls

    ends_with 2 scripts/simulation.sh --see 1
    ends_with 2 scripts/simulation.sh 4711
    ends_with 2 scripts/bench.sh --second 1
    (($(wc -l <calls) == 2))
}

case_the_workflows_use_the_oldest_supported_rust() {
    local version
    version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    [[ $(sed -n 's/^ *image: rust:\(.*\)-.*/\1/p' "$ROOT"/.github/workflows/*.yml | sort -u) == "$version" ]]
}

# stub_simulator CONDITION: a seed fails if CONDITION holds for $seed. Each seed that runs is a line in the file `tried`.
stub_simulator() {
    printf '[[%s]]\n' for-the-simulator for-a-test >tests/mutants/rules.toml
    install -D <(printf '%s\n' 'for-the-simulator||' 'for-a-test|kv|') target/tmp/planted.list
    stub_cargo "echo '\"kind\":[\"test\"],\"name\":\"simulation\",\"executable\":\"$PWD/bin/simulation\"'"
    stub simulation "for ((seed = \$3; seed < \$3 + \$5; seed++)); do
        echo \$seed >>tried
        if [[ $1 ]]; then echo \$seed a check; exit 1; fi
    done"
    : >tried
}

# shellcheck disable=SC2016 # for the stub
case_the_seed_that_found_a_bug_is_tried_first() {
    local finder expected
    # The last seed of each line runs without the bug.
    while read -r finder expected; do
        stub_simulator '$KEVA_MUTANT == for-the-simulator && $seed == '"$finder"
        ends_with 0 scripts/mutants.sh --quick
        said 'all 1 bugs were found'
        [[ $(xargs <tried) == "$expected" ]]
    done <<'TEXT'
3  1 2 3 3
3  3 3
2  3 1 2 2
TEXT
    ends_with 1 scripts/mutants.sh --quick --start 3 --seeds 2
    said 'not found: for-the-simulator'
}

# shellcheck disable=SC2016 # for the stub
case_a_seed_that_always_fails_finds_no_bug() {
    stub_simulator '$seed == 2'
    ends_with 1 scripts/mutants.sh --quick
    said 'scripts/simulation.sh --seed 2'
}

case_a_change_selects_the_bugs_of_its_files_and_entries() {
    local name
    rm bin/python3
    cp "$ROOT/tests/mutants/plant.py" tests/mutants
    mkdir src tests/kv
    for name in entry folder source test untouched; do
        echo true | tee "tests/kv/$name.rs" >"src/$name.rs"
        printf '%s\n' "[[$name]]" "file = 'src/$name.rs'" "code = 'true'" "broken = '!$name'" "test = 'kv $name::'"
    done >tests/mutants/rules.toml
    commit_all
    ends_with 0 scripts/mutants.sh --since HEAD
    [[ ! -s calls ]]

    echo >>src/source.rs
    install -D /dev/null tests/kv/folder/story
    commit_all
    echo >>tests/kv/test.rs
    sed -i 's/!entry/false/' tests/mutants/rules.toml
    ends_with 0 scripts/mutants.sh --list --since HEAD~
    [[ $(xargs <output) == 'entry folder source test' ]]

    git branch ahead
    git reset --quiet --hard HEAD~
    ends_with 0 scripts/mutants.sh --list --since ahead
    [[ ! -s output ]]
}

case_a_test_that_always_fails_finds_no_bug() {
    echo '[[a-rule]]' >tests/mutants/rules.toml
    install -D <(echo 'a-rule|kv|') target/tmp/planted.list
    stub_cargo "printf '\"kind\":[\"test\"],\"name\":\"%s\",\"executable\":\"$PWD/bin/kv\"\n' kv simulation"
    stub kv 'exit 101'
    ends_with 1 scripts/mutants.sh
    said 'fails without a planted bug'
    # shellcheck disable=SC2016
    stub kv '[[ -z $KEVA_MUTANT ]]'
    ends_with 0 scripts/mutants.sh
}

case_the_bugs_for_the_model_and_the_power_cuts_exist() {
    local script
    for script in model powercut; do
        (
            eval "$(sed -n '/^readonly MUTANTS=(/,/)$/p' "scripts/$script.sh")"
            ((${#MUTANTS[@]} > 0))
            ends_with 0 scripts/mutants.sh --list "${MUTANTS[@]%% *}"
        )
    done
}

case_a_planted_bug_must_fit_exactly_once() {
    commit_tier_is references
    rm bin/python3
    cp "$ROOT/tests/mutants/plant.py" tests/mutants
    printf '%s\n' '[[a-rule]]' "file = 'src/a.rs'" "code = 'f(a, b)'" "broken = 'a'" >tests/mutants/rules.toml
    ends_with 1 .ci/run
    said 'a-rule: there is no src/a.rs'

    install -D <(echo 'f(a, c)') src/a.rs
    ends_with 1 .ci/run
    said 'a-rule: src/a.rs has 0 times'
    echo 'f(a, b) + f(a, b)' >src/a.rs
    ends_with 1 .ci/run
    said 'a-rule: src/a.rs has 2 times'

    echo '1 + f( a, b, )' >src/a.rs
    ends_with 0 scripts/mutants.sh --copy
    [[ $(<target/tmp/planted/src/a.rs) == '1 + (if ::keva::planted("a-rule") { a } else { f( a, b, ) })' ]]
    [[ ! -s calls ]]
}

# change_is_noticed FILE SED_SCRIPT MESSAGE
change_is_noticed() {
    sed -i "$2" "$1"
    ends_with 1 .ci/run
    said "$3"
    cp "$ROOT/$1" "$1"
}

# shellcheck disable=SC2016 # for sed
case_a_block_of_the_help_must_exist_exactly_once() {
    commit_tier_is references
    env -C "$ROOT" cp -r --parents README.md src/help tests/{integrations,system,fresh.sh,installed.sh} "$PWD"
    ends_with 0 .ci/run

    change_is_noticed src/help/recovery.md 's/keva check/keva verify/' 'check-files: src/help/recovery.md has 0 matches'
    change_is_noticed src/help/integrations.md '$a```yaml\nhttp_sd_configs:\n```' 'prometheus-settings: src/help/integrations.md has 2 matches'
    change_is_noticed README.md '/^scripts.check.sh short$/d' 'all-tests: README.md has 0 matches'
    change_is_noticed Cargo.toml 's/^version = .*/version = "9.9.9"/' 'keva_9.9.9_amd64.tar'
    change_is_noticed tests/installed.sh '$arun_excerpt typo' 'nothing is called typo'
    change_is_noticed tests/installed.sh '/check-files/d' 'no script uses check-files'
    change_is_noticed tests/installed.sh '$agrep keva README.md' 'read a page by themselves'
}

# shellcheck disable=SC2016 # Markdown
case_a_link_needs_its_file_and_its_heading() {
    local link
    rm bin/python3
    git init --quiet pages
    printf '%s\n' '# A `keva.toml`' '```sh' '# comment' '```' '[a](#a-kevatoml) [b](page.md)' >pages/page.md
    ends_with 0 env -C pages python3 -B "$ROOT/tests/links.py"
    said '2 links were checked'

    for link in other.md 'page.md#comment' '#missing'; do
        echo "[text]($link)" >pages/new.md
        ends_with 1 env -C pages python3 -B "$ROOT/tests/links.py"
        said "new.md: $link leads nowhere"
    done
}

case_the_manifests_and_the_help_name_the_image_of_this_version() {
    local version
    version=$("$ROOT/src/version.sh")
    [[ $(grep -ohE '\bkeva[:_][0-9]+\.[0-9.]+' scripts/package/*.yml "$ROOT"/src/help/{install,containers}.md | tr _ : | sort -u) == "keva:${version%%+*}" ]]
}

# The stubs accept only the options that these programs have on macOS.
case_the_version_is_the_same_with_the_date_and_stat_of_macos() {
    local expected
    mkdir src
    sed 's/[$]Format:%ct %H[$]/1700000000 abcdef0123/' "$ROOT/src/version.sh" >src/version.sh
    touch -d @1700000000 Cargo.lock Cargo.toml src src/version.sh
    expected=$(sh src/version.sh)
    [[ $expected == *+20231114.221320.abcdef0 ]]

    stub date "[[ \$1 == -u && \$2 == -r* ]] && exec $(type -P date) -u -d \"@\${2#-r}\" \"\$3\""
    stub stat "[[ \$1 == -f%m ]] && exec $(type -P stat) -c%Y \"\${@:2}\""
    [[ $(sh src/version.sh) == "$expected" ]]
}

case_a_program_without_a_time_in_its_version_is_packaged() {
    local version
    mkdir src
    cp -r "$ROOT"/src/{help,version.sh} src
    touch LICENSE README.md keva.toml
    stub dpkg-deb ''
    stub objdump ''
    for version in 0.1.0 0.2.0+debug; do
        stub keva "echo keva $version"
        ends_with 0 scripts/package.sh --program bin/keva --architecture amd64
        said "keva_${version%+*}_amd64.deb"
    done
}

# shellcheck disable=SC2016 # for the stub, and Markdown
case_the_installed_readme_links_to_no_file() {
    mkdir src
    cp -r "$ROOT"/src/{help,version.sh} src
    cp "$ROOT/README.md" .
    touch LICENSE keva.toml
    stub dpkg-deb "cat \"\${@: -2:1}/usr/share/doc/keva/README.md\" >'$PWD/installed'"
    stub objdump ''
    stub keva 'echo keva 0.1.0'
    ends_with 0 scripts/package.sh --program bin/keva --architecture amd64

    ends_with 0 grep -F 'Changelog (`keva help upgrade`)' installed
    ends_with 1 grep -P '\]\((?!https://)' installed
}

case_the_busy_host_needs_etcd_unless_another_store_is_named() {
    echo 'need() { echo "needs $*."; }' >>scripts/tools.bash
    ends_with 0 scripts/bench.sh --only size,busy
    said 'needs rust cc etcd.'
    ends_with 0 scripts/bench.sh --only busy --beside redis
    said 'needs rust cc redis-server.'
    ends_with 0 scripts/bench.sh --only busy --beside-keva bin/cargo
    said 'needs rust cc.'
}

# shellcheck disable=SC2016 # for the stubs
case_a_program_for_arm_needs_only_its_target_from_rustup() {
    mkdir -p src rustlib/aarch64-unknown-linux-gnu target/package/zig/bin
    stub ../src/version.sh 'echo 0.1.0+20231114.221320.abcdef0'
    stub dpkg 'echo amd64'
    stub dpkg-deb ''
    stub objdump ''
    stub rustc 'echo "rustlib/$4"'
    ends_with 2 scripts/package.sh --architecture armhf
    said '  rustup target add armv7-unknown-linux-gnueabihf'

    cp scripts/package/zig.txt target/package/zig/installed.txt
    stub ../target/package/zig/bin/python ''
    cp bin/cargo target/package/zig/bin/cargo-zigbuild
    ends_with 0 scripts/package.sh --architecture arm64 --no-package
    said target/package/build/aarch64-unknown-linux-gnu/release/keva
    [[ $(<calls) == 'zigbuild --target aarch64-unknown-linux-gnu.2.31 --release '* ]]
}

# The real script makes the release. Stubs make its parts.
# shellcheck disable=SC2016 # for the stubs
case_a_release_has_the_files_of_the_help_and_their_checksums() {
    local release check table pattern
    mkdir -p src usr/bin
    cp -r "$ROOT/src/help" src
    cp "$ROOT/README.md" .
    touch .git LICENSE keva.toml usr/bin/keva
    release=$(sed -n 's/^version = "\(.*\)"$/\1/p; /^version/q' Cargo.toml)
    mv scripts/package.sh scripts/release.sh
    stub ../src/version.sh "echo $release+20231114.221320.abcdef0"
    stub ../scripts/package.sh "touch \"\$5/keva_${release}_\$3\".{deb,tar}"
    stub ../scripts/macos.sh 'echo usr/bin/keva'
    stub dpkg 'echo amd64'
    stub dpkg-deb 'tar -c ./usr/bin/keva'
    stub objdump ''
    stub git 'echo source'
    stub pip 'touch "$6/keva_client-1.whl"'
    stub python3 'install -D bin/pip "$4/bin/pip"'
    stub npm 'touch "$5/keva-client-1.tgz"'
    ends_with 0 scripts/release.sh --all --strict --out files
    ends_with 1 grep -P '\]\((?!https://)' files/README.md

    table=$(sed -n '/^## The files of a release/,$s/^| \(`[^|]*\) |.*/\1/p' "$ROOT/.github/CONTRIBUTING.md")
    [[ $table == *SHA256SUMS* ]]
    for pattern in $(grep -o '`[^`]*`' <<<"$table" | tr -d '`'); do
        compgen -G "files/${pattern/ARCH/armhf}" >output
    done
    diff <(cut -c 67- files/SHA256SUMS | sort) <(find files -type f ! -name SHA256SUMS -printf '%f\n' | sort) >output

    check=$(grep -x 'sha256sum .*' src/help/install.md)
    rm files/*_arm64*
    ends_with 0 env -C files sh -c "$check"
    echo damage >>"files/keva_${release}_amd64.deb"
    ends_with 1 env -C files sh -c "$check"
}

for name in $(compgen -A function case_); do
    (
        enter_new_copy "$name"
        "$name"
    )
    name=${name#case_}
    echo "scripts: ${name//_/ }"
done
