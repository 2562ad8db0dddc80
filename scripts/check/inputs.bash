# shellcheck shell=bash disable=SC2034 # the declarations of the stages use the groups
# Lists the files, programs and settings that a stage has declared, and names the groups that several stages share.
# changes.bash compares them with those of the stage's last pass.

# Groups of files, as git takes patterns: a folder includes its files, and * also matches a slash.
readonly READ_BY_NO_STAGE='.github/SECURITY.md .github/*.png src/DESIGN.md tests/*.md'
readonly MANUAL='README.md src/help/*.md'
readonly KEY_COMMANDS='src/tools/history src/tools/import src/tools/keys src/tools/failover/group src/tools/failover/lock'
readonly ABOVE_THE_CORE='src/node/api src/tools src/client src/help src/packages src/node/server src/common/help src/common/services'
readonly RUST_TESTS='tests/*.rs tests/raft tests/simulation tests/mutants'
readonly CORE_TESTS='tests/config tests/http tests/kv tests/layering tests/raft tests/replica tests/simulation tests/storage tests/watch tests/mutants'
readonly SYSTEM_TESTS='tests/bench tests/chaos tests/compare tests/integrations tests/system'
readonly NOT_SIMULATED="*.md src/node/api/page src/packages src/tools/admin src/tools/backup src/tools/failover/install $KEY_COMMANDS"
readonly PLANTED_BUGS='scripts/mutants.sh tests/mutants'
readonly COPIED_UNITS=tests/process/releases/stored/bd80092-examples
readonly PACKAGING='LICENSE scripts/package* scripts/patroni.sh tests/boot.sh'

# What every stage depends on that builds and tests Keva. The commit in the program's version does not count.
readonly FOR_TESTS='Cargo.* src scripts/tools.bash scripts/check/runner.bash scripts/check/tests.bash tests/support'
# The same for the stages that also use other programs or releases.
readonly FOR_SYSTEMS="$FOR_TESTS README.md keva.toml scripts/check* scripts/debian.bash tests/harness tests/excerpts.bash"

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
readonly TEST_PROGRAMS=(wget python3 kill ps busybox strace jq)
# The programs without which a few of those tests skip themselves.
readonly OPTIONAL_PROGRAMS=(ip nft node openssl zsh fish)
# What a stage depends on unless it declares its `programs`.
readonly USUAL_PROGRAMS="curl dpkg-deb objdump mkfs.ext4 losetup ${TEST_PROGRAMS[*]} ${OPTIONAL_PROGRAMS[*]}"

# Prints the programs that a stage depends on, besides those that its function looks for with `require` or `has`.
programs_of() {
    # shellcheck disable=SC2086 # names without spaces
    printf '%s\n' cargo rustc cc ${PROGRAMS[$1]}
}

# Prints what else decides the result of a stage.
settings_of() {
    local command
    echo "$EUID"
    env | sed -nE '/^(KEVA_|PROPTEST_|UPDATE_|[A-Z_]*RUSTFLAGS=)/p' | LC_ALL=C sort
    read -ra command <<<"${SETTINGS[$1]}"
    "${command[@]}"
}

# The settings of a stage that uses Debian packages with programs outside PATH.
package_versions() { dpkg-query --show "$@" 2>&1 || true; }
