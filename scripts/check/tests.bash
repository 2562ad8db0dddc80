# shellcheck shell=bash
# The stages that run the tests of cargo, and the longer runs of the same kinds.

# The test programs that take seconds, with the tests inside src.
readonly QUICK_TESTS=(--lib --test=config --test=http --test=kv --test=layering --test=raft --test=watch)
# The test programs that use real sockets and clocks, and wait much of the time.
readonly WAITING_TESTS=(--test=chaos --test=peers --test=process)
# The tests with processes that README's command runs.
readonly EXAMPLES=(basic:: readme:: help::)
# The tests with processes that depend most on the operating system.
readonly POSIX_TESTS=(lock:: jobs:: once:: stop_command:: wrappers:: deliver::
    services::a_child_that_ignores services::a_cleanup_that_ignores)
# With --examples, the dependencies have the same features as for the simulator.
readonly BUILD_TEST_PROGRAM=(cargo build --locked --profile=sim --bin=keva --examples)

# follow COMMAND...: runs tests. Notes those that say SKIPPED, and those that fail. Keeps the output for count_tests.
follow() {
    # The names of programs and tests are read from what cargo prints.
    local -x CARGO_TERM_COLOR=never CARGO_TERM_QUIET=false
    local line test program code=0 failed_tests=()
    "$@" 2>&1 | tee --append -- "$STAGE_RESULTS/tests" | while IFS= read -r line || [[ -n $line ]]; do
        printf '%s\n' "$line"
        if [[ $line =~ SKIPPED:?\ ([^!]*[^!\ ]) ]]; then
            skip "${BASH_REMATCH[1]}" 2>/dev/null
        elif [[ $line == 'running 0 tests' && $* == *-ignored* ]]; then
            # Cargo passes if a filter matches nothing.
            echo "no test matches: $*; correct the name in scripts/check" >&2
            code=1
        elif [[ $line =~ ^test\ ([^\ ]+)\ .*\ FAILED$ ]]; then
            # A test that runs itself again in a namespace is named twice.
            if [[ " ${failed_tests[*]} " != *" ${BASH_REMATCH[1]} "* ]]; then failed_tests+=("${BASH_REMATCH[1]}"); fi
        elif [[ $line =~ ^error:\ test\ failed,\ to\ rerun\ pass\ \`(.*)\` ]]; then
            program=${BASH_REMATCH[1]}
            # A program that crashed has named no test.
            for test in "${failed_tests[@]:-}"; do describe_failure "$*" "$program" "$test"; done >>"$STAGE_RESULTS/failed"
            failed_tests=()
        fi
    done || code=$?
    return "$code"
}

# Reads the output of cargo, and prints how many tests have passed and failed. Prints nothing if no test program has run.
count_tests() {
    awk '
        # Cargo starts the next test program.
        /^ +Running / { programs++ }
        # These lines count only if the program crashes before its result. The crash is then one more failure.
        /^test .* \.\.\. ok$/ { passed[programs]++ }
        /^test .* \.\.\. FAILED$/ { failed[programs]++ }
        /^error: test failed/ && !has_result[programs] { failed[programs]++ }
        # A test that runs itself again in a namespace may print a result, too. The program prints its own result last.
        /^test result: / { passed[programs] = $4; failed[programs] = $6; has_result[programs] = 1 }
        END {
            for (i = 1; i <= programs; i++) { all_passed += passed[i]; all_failed += failed[i] }
            if (programs) printf "Rust tests: %d passed, %d failed", all_passed, all_failed
        }'
}

# describe_failure COMMAND PROGRAM TEST
describe_failure() {
    case $1 in
    # These need what their stage has set up.
    *-ignored* | *--manifest-path* | *--features*) echo "${3:-$2}" ;;
    *)
        if [[ ${KEVA_BIN:-} == "$TARGET/sim/keva" ]]; then printf '%s && KEVA_BIN=%q ' "${BUILD_TEST_PROGRAM[*]}" "$KEVA_BIN"; fi
        echo "cargo test --locked $2${3:+ -- --exact $3}"
        ;;
    esac
}

cargo_test() { follow cargo test --locked --no-fail-fast "$@"; }

# Tests of whole clusters wait most of the time, so they get more threads than there are processors.
cargo_test_waiting() {
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(getconf _NPROCESSORS_ONLN) + 1))} cargo_test "$@"
}

# Prints the options for the test programs that no other stage has. So a new program cannot be forgotten.
component_tests() {
    local name
    find tests -maxdepth 2 \( -name main.rs -o -regex 'tests/[^/]*\.rs' \) | sort | while IFS=/. read -r _ name _; do
        if [[ " ${QUICK_TESTS[*]} ${WAITING_TESTS[*]} --test=simulation " != *" --test=$name "* ]]; then echo "--test=$name"; fi
    done
}

# Builds the tests of all chosen stages with one command, which fills the processors and locks the directory only once.
build_tests() {
    local programs=()
    if is_chosen components; then mapfile -t programs < <(component_tests); fi
    if is_chosen units; then programs+=("${QUICK_TESTS[@]}"); fi
    if is_chosen processes; then programs+=("${WAITING_TESTS[@]}"); fi
    if is_chosen examples; then programs+=(--test=process); fi
    cargo test --locked --no-run "${programs[@]}"
}

# Lets this stage run the program of the simulator's build, which is fast and has all assertions.
use_test_program() {
    "${BUILD_TEST_PROGRAM[@]}"
    export KEVA_BIN=$TARGET/sim/keva
}

# For the tests of cargo, the user may name another program.
default_to_test_program() {
    if [[ -z ${KEVA_BIN:-} ]]; then use_test_program; fi
}

stage units tier=quick computing=40 programs='' \
    help='the quick tests, which need neither a cluster nor a disk' \
    inputs='. except .github'
check_units() { build_tests && cargo_test "${QUICK_TESTS[@]}"; }

stage examples tier=commit waiting=80 \
    help='real nodes, and the examples of README and the manual' \
    inputs=". except .github $CORE_TESTS"
check_examples() { build_tests && cargo_test_waiting --test=process -- "${EXAMPLES[@]}"; }

stage processes tier=commit waiting=10 \
    help='all other tests with real processes or sockets, and a short run of chaos' \
    inputs=". except .github $CORE_TESTS"
check_processes() {
    build_tests
    default_to_test_program
    cargo_test_waiting "${WAITING_TESTS[@]}" -- "${EXAMPLES[@]/#/--skip=}"
}

stage components tier=commit computing=100 \
    help='storage, replicas and decoders' \
    inputs=". except .github $SYSTEM_TESTS $KEY_COMMANDS *README.md tests/process/*.rs tests/simulation src/tools/admin"
check_components() {
    local programs
    mapfile -t programs < <(component_tests)
    build_tests
    cargo_test "${programs[@]}"
}

stage seeds tier=commit computing=50 programs='' \
    help="the simulator's corpus, and a few more seeds" \
    inputs="$FOR_TESTS tests/simulation except $NOT_SIMULATED"
check_seeds() { cargo_test --profile=sim --test=simulation -- --include-ignored; }

# A test that needs Linux is marked with `cfg_attr(posix_back_end, ignore = "REASON")`, and cargo prints the reason.
stage posix tier=night \
    help='the stage "short", and the tests of commands under a lock, with the back end that macOS has' \
    inputs=". except .github $SYSTEM_TESTS tests/mutants tests/replica tests/simulation tests/storage"
check_posix() {
    local code=0
    cargo_test --features=posix "${QUICK_TESTS[@]}" || code=$?
    cargo_test_waiting --features=posix --test=process -- "${EXAMPLES[@]}" "${POSIX_TESTS[@]}"
    return "$code"
}

# Fewer seeds would miss some of the rare events that the simulator counts.
stage simulation tier=night programs='' \
    help='whole clusters in virtual time, with faults of disks, links, clocks and processes (simulation.sh)' \
    inputs="$FOR_TESTS scripts/simulation.sh tests/simulation except $NOT_SIMULATED tests/simulation/corpus"
check_simulation() { simulate 10000 1000 1000 2000 2000 1000 --marks; }

stage gate-seeds tier=gate programs='' \
    help='2,000 of the 17,000 seeds of "simulation"' \
    inputs="${INPUTS[simulation]}"
check_gate-seeds() { simulate 1300 150 150 150 150 100; }

# simulate PLAIN FAILOVER ROLLOUT SERVICES MOVES PUSHES [OPTION...]: runs that many seeds of each kind. The seeds are fixed, so a
# failure comes from a change.
simulate() {
    local run=(scripts/simulation.sh --keep-going --start 1 --jobs "$(nproc)" "${@:7}") code=0
    "${run[@]}" --seeds "$1" || code=$?
    "${run[@]}" --seeds "$2" --with Failover --nodes 3 --election-ms 300 || code=$?
    "${run[@]}" --seeds "$3" --with Rollout --nodes 3 --election-ms 300 || code=$?
    "${run[@]}" --seeds "$4" --with Services --nodes 3 --users 1 --operations 20 || code=$?
    "${run[@]}" --seeds "$5" --with Moves --nodes 3 --users 1 --operations 20 || code=$?
    "${run[@]}" --seeds "$6" --with Pushes --nodes 3 --users 1 --operations 20 || code=$?
    return "$code"
}

stage mutants tier=night programs=python3 \
    help='planted bugs, one for each safety rule: the checks must find each (mutants.sh)' \
    inputs="$FOR_TESTS $PLANTED_BUGS $CORE_TESTS tests/decoders tests/peers tests/process tests/proptest-regressions except *.md tests/simulation/corpus"
check_mutants() { scripts/mutants.sh --jobs "$(nproc)"; }

# Prints the commit with which the gate compares the files.
base_of_change() {
    git merge-base HEAD "${SINCE:-origin/main}" 2>/dev/null || echo "${SINCE:-$RELEASE}"
}

stage gate-mutants tier=gate programs=python3 settings=base_of_change \
    help='the planted bugs in the files that you have changed: the checks must find each' \
    inputs="${INPUTS[mutants]}"
check_gate-mutants() {
    local base
    base=$(base_of_change)
    if has_release "$base"; then scripts/mutants.sh --jobs "$(nproc)" --since "$base"; fi
}

stage model tier=night programs=python3 \
    help='every state of small clusters (model.sh)' \
    inputs="$FOR_TESTS $PLANTED_BUGS scripts/model.sh tests/model except *.md $ABOVE_THE_CORE"
check_model() { scripts/model.sh; }

stage small-model tier=none programs='' \
    help='like "model", with only the smallest clusters' \
    inputs="${INPUTS[model]}"
check_small-model() { scripts/model.sh --short; }

stage oracle tier=night programs='' \
    help="the same schedules through Keva's Raft and through another implementation (oracle.sh)" \
    inputs="$FOR_TESTS scripts/oracle.sh tests/oracle except *.md $ABOVE_THE_CORE"
check_oracle() { scripts/oracle.sh; }

stage chaos tier=night \
    help='real processes are killed, paused and cut off; the history must be linearizable (chaos.sh)' \
    inputs="$FOR_TESTS scripts/chaos.sh tests/chaos except *.md"
check_chaos() { scripts/chaos.sh --minutes 2.5 && scripts/chaos.sh --minutes 2.5 --wait-time unset; }

stage fuzz tier=night programs='' \
    help='millions of broken inputs for every decoder (fuzz.sh)' \
    inputs="$FOR_TESTS keva.toml scripts/fuzz.sh tests/decoders tests/process/releases/stored except *.md $KEY_COMMANDS"
check_fuzz() { scripts/fuzz.sh; }

stage powercut tier=night settings='uname -r' \
    help='hundreds of power cuts under the storage and keva pull, on a real file system (powercut.sh)' \
    inputs="$FOR_TESTS $PLANTED_BUGS scripts/powercut.sh tests/system/powercut tests/process except *.md"
check_powercut() {
    follow scripts/powercut.sh
    follow scripts/powercut.sh --mutants
    if ((EUID == 0)) && [[ -w /dev/loop-control ]] && get strace; then
        cargo_test --test process interruptions -- --ignored
    else
        skip "the power was NOT cut under keva pull: that needs root, loop devices and strace"
    fi
}
