# shellcheck shell=bash
# Says which files and programs each stage depends on. changes.bash compares them with those of the stage's last pass.

# Groups of files, as git takes patterns: a folder includes its files, and * also matches a slash.
readonly READ_BY_NO_STAGE='.github/*.md .github/*.png tests/*.md'
readonly MANUAL='README.md src/help/*.md'
readonly KEY_COMMANDS='src/cli/history src/cli/import src/cli/keys src/cli/lock'
readonly ABOVE_THE_CORE='src/api src/cli src/client src/help src/packages src/server src/services'
readonly RUST_TESTS='tests/*.rs tests/raft tests/simulation tests/mutants'
readonly CORE_TESTS='tests/config tests/http tests/kv tests/layering tests/raft tests/replica tests/simulation tests/storage tests/watch tests/mutants'
readonly SYSTEM_TESTS='tests/api tests/bench tests/chaos tests/compare tests/doors tests/drill tests/engines tests/hosts tests/packages tests/shared_disk'
readonly NOT_SIMULATED='*.md src/api/page src/cli/*/* src/packages'
readonly PLANTED_BUGS='scripts/mutants.sh tests/mutants'
readonly PACKAGING='LICENSE scripts/package* scripts/patroni.sh tests/boot.sh'

# What every stage depends on that builds and tests Keva. The commit in the program's version does not count.
readonly FOR_TESTS='Cargo.* src scripts/tools.bash scripts/check/runner.bash scripts/check/tests.bash tests/support'
# The same for the stages that also use other programs or releases.
readonly FOR_SYSTEMS="$FOR_TESTS README.md keva.toml scripts/check* scripts/debian.bash tests/harness tests/excerpts.bash"

# The files of each stage, as "PATTERN..." or "PATTERN... except PATTERN...". To compile a file is not to depend on it:
# the stage "units" finds a file that breaks the build.
declare -A INPUTS=(
    [format]='. except *.md'
    [references]='. except .github'
    [scripts]='. except src/*.rs'
    [python]='. except .github *.rs'
    [javascript]='. except .github *.rs'
    [lints]=". except .github $MANUAL"
    [night-lints]=". except .github $MANUAL"
    [documentation]=". except .github $MANUAL $RUST_TESTS"
    [units]='. except .github'
    [examples]=". except .github $CORE_TESTS"
    [processes]=". except .github $CORE_TESTS"
    [components]=". except .github $SYSTEM_TESTS $KEY_COMMANDS *README.md tests/process/*.rs tests/simulation src/cli/admin"
    [seeds]="$FOR_TESTS tests/simulation except $NOT_SIMULATED"
    [packages]=". except .github $CORE_TESTS tests/process/*.rs"
    [api]=". except .github $RUST_TESTS $KEY_COMMANDS *README.md src/cli/deliver"
    [doors]=". except .github $RUST_TESTS"
    [browser]=". except .github $CORE_TESTS *README.md"
    [alerts]=". except .github $CORE_TESTS $KEY_COMMANDS *.md src/cli/deliver"
    [install]="$FOR_SYSTEMS scripts/package tests/boot.sh tests/process except *.md"
    [upgrade-ends]="$FOR_SYSTEMS tests/process except *.md"

    [simulator]="$FOR_TESTS scripts/sim.sh tests/simulation except $NOT_SIMULATED tests/simulation/corpus"
    [semver]="$FOR_SYSTEMS tests/signatures except *.md"
    [posix]=". except .github $SYSTEM_TESTS tests/mutants tests/replica tests/simulation tests/storage"
    [mutants]="$FOR_TESTS $PLANTED_BUGS $CORE_TESTS tests/decoders tests/peers tests/process tests/proptest-regressions except *.md tests/simulation/corpus"
    [states]="$FOR_TESTS $PLANTED_BUGS scripts/model.sh tests/model except *.md $ABOVE_THE_CORE"
    [oracle]="$FOR_TESTS scripts/oracle.sh tests/oracle except *.md $ABOVE_THE_CORE"
    [chaos]="$FOR_TESTS scripts/chaos.sh tests/chaos except *.md"
    [package-faults]="$FOR_SYSTEMS tests/packages except *.md"
    [web-servers]="$FOR_SYSTEMS tests/packages tests/javascript tests/requirements.txt except *README.md"
    [libraries]="$FOR_SYSTEMS tests/packages except *.md"
    [hosts]="$FOR_SYSTEMS $PACKAGING tests/boot.sh tests/hosts tests/process except src/README.md"
    [manifests]="$FOR_SYSTEMS $PACKAGING tests/engines tests/hosts/lib.bash except *README.md"
    [patroni]="$FOR_SYSTEMS scripts/patroni.sh tests/doors tests/hosts except *README.md"
    [powercut]="$FOR_TESTS $PLANTED_BUGS scripts/powercut.sh tests/powercut tests/process except *.md"
    [fuzz]="$FOR_TESTS keva.toml scripts/fuzz.sh tests/decoders tests/process/stored except *.md $KEY_COMMANDS"

    [release]="$FOR_SYSTEMS except *README.md"
    [compare]="$FOR_SYSTEMS scripts/compare.sh tests/compare except *README.md"
    [old-tests]="$FOR_SYSTEMS tests/compare/known tests/packages tests/javascript tests/requirements.txt except *README.md"
    [demo]="$FOR_SYSTEMS scripts/cluster.sh except *.md"
    [arm]="$FOR_SYSTEMS $PACKAGING tests/chaos except *.md"
    [macos]="$FOR_SYSTEMS .clippy.toml scripts/macos.sh scripts/package/zig.txt tests/*.rs except *.md"
    [memory]="$FOR_SYSTEMS tests/memory except *.md"
    [package]="$FOR_SYSTEMS $PACKAGING tests/installed.sh except src/README.md"
    [drill]="$FOR_SYSTEMS $PACKAGING scripts/drill.sh tests/drill except src/README.md"
    [shared-disk]="$FOR_SYSTEMS $PACKAGING scripts/shared-disk.sh tests/shared_disk except *README.md"
    [container]="$FOR_SYSTEMS $PACKAGING except *README.md"
    [fresh]='. except .github'
)
INPUTS+=(
    [gate-seeds]=${INPUTS[simulator]}
    [gate-mutants]=${INPUTS[mutants]}
    [model]=${INPUTS[states]}
    [upgrade-between]=${INPUTS[upgrade-ends]}
)
readonly INPUTS

# Prints the files of a stage, each followed by a null byte.
list_files() {
    local words word prefix='' patterns=()
    read -ra words <<<"${INPUTS[$1]} except $READ_BY_NO_STAGE"
    for word in "${words[@]}"; do
        if [[ $word == except ]]; then prefix=':!'; else patterns+=("$prefix$word"); fi
    done
    git ls-files -z --cached --others --exclude-standard -- "${patterns[@]}" 2>/dev/null | LC_ALL=C sort -zu
}

# What the tests with processes and the commands in the help run.
readonly TEST_PROGRAMS=(wget python3 node kill ps busybox strace jq)
# The programs without which a few of those tests skip themselves.
readonly OPTIONAL_PROGRAMS=(ip nft openssl)

# Prints the programs that a stage depends on, besides those that its function looks for with `require` or `has`.
usual_programs_of() {
    printf '%s\n' cargo rustc cc
    case $1 in
    format | *lints | documentation | units | *seeds | simulator | oracle | fuzz | model | semver | release) ;;
    *mutants | states) echo python3 ;;
    *) printf '%s\n' curl dpkg-deb objdump mkfs.ext4 losetup "${TEST_PROGRAMS[@]}" "${OPTIONAL_PROGRAMS[@]}" ;;
    esac
}

# Prints what else decides the result of a stage.
settings_of() {
    echo "$EUID"
    env | sed -nE '/^(KEVA_|PROPTEST_|UPDATE_|[A-Z_]*RUSTFLAGS=)/p' | LC_ALL=C sort
    case $1 in
    gate-mutants) base_of_change ;;
    powercut | memory) uname -r ;;
    # These packages have programs outside PATH.
    patroni) dpkg-query --show patroni python3-etcd 'postgresql-*' 2>&1 || true ;;
    container) dpkg-query --show podman-compose netavark aardvark-dns 2>&1 || true ;;
    # It tests a clone, and not the files here.
    fresh) echo "$IS_ALL $(git rev-parse HEAD)" ;;
    esac
}
