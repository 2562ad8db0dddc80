# shellcheck shell=bash disable=SC2016 # code for the stubs
# The cases of tests/scripts.sh that test how scripts/check.sh chooses and runs its stages.

case_a_stage_that_cannot_run_fails_on_the_build_machine() {
    commit_tier_is upgrade
    ends_with 1 .ci/run
    said 'a check could not run: this copy lacks the release 93f56a7'
    ends_with 1 scripts/check.sh upgrade
    ends_with 0 scripts/check.sh --commit
    said 'but some checks were skipped'
}

case_a_test_that_skips_itself_fails_on_the_build_machine() {
    commit_tier_is tests
    stub_cargo "echo '!!!! SKIPPED some_test: it may not mount a tmpfs !!!!' >&2"
    ends_with 1 .ci/run
    said 'a check could not run: some_test: it may not mount a tmpfs'
    ends_with 0 scripts/check.sh
    said 'WARNING: some_test: it may not mount a tmpfs'
}

case_the_build_machine_may_lack_what_is_listed() {
    commit_tier_is doors
    mkdir -p tests/integrations/doors
    for program in prometheus caddy upstreams traefik dnsmasq certbot ansible backups proxies monitor; do ln -s /bin/true "tests/integrations/doors/$program.sh"; done
    echo 'has() { [[ " $MISSING " != *" $1 "* ]]; }' >>scripts/tools.bash
    MISSING='terraform tofu micromamba' ends_with 0 .ci/run
    said 'Debian has neither Terraform nor OpenTofu'

    stub micromamba 'exit 1'
    MISSING='terraform tofu' ends_with 1 .ci/run
    said 'a check could not run: terraform is missing'
}

# Such a job would be green, although it has checked nothing.
case_a_job_fails_if_its_only_stage_is_skipped() {
    commit_tier_is manifests
    echo 'has() { [[ " ${MISSING:-} " != *" $1 "* ]]; }' >>scripts/tools.bash
    mkdir -p tests/system/manifests
    stub ../tests/system/manifests/can_run.sh 'echo no bridges; exit 1'
    ends_with 1 .ci/run manifests
    said 'a check could not run: the files for Kubernetes and Compose were NOT tried: no bridges'
    ends_with 0 scripts/check.sh --commit

    echo 'check_fuzz() { :; }' >>scripts/check/systems.bash
    ends_with 0 .ci/run manifests fuzz
    said 'but some checks were skipped'

    stub ../tests/system/manifests/can_run.sh ''
    MISSING='kubelet micromamba' ends_with 1 .ci/run manifests
    said 'a check could not run: kubelet is missing'
}

case_a_stage_whose_filter_matches_no_test_fails() {
    stub promtool ''
    stub_cargo 'echo running 0 tests'
    ends_with 1 scripts/check.sh alerts
    said 'no test matches'
}

case_upgrade_builds_the_last_release_once() {
    stub git 'if [[ $1 == archive ]]; then mkdir -p archive; echo "# $2" >archive/Cargo.toml; tar -c -C archive .; fi'
    stub_cargo '
        if [[ $* == *--manifest-path* ]]; then
            [[ $* =~ --target-dir\ ([^ ]+) ]] && directory=${BASH_REMATCH[1]} || directory=$CARGO_TARGET_DIR
            install -D target/upgrade/source/Cargo.toml "$directory/debug/keva"
        elif [[ $1 == test ]]; then
            [[ $KEVA_BIN == */sim/keva ]] && grep -q "^# 93f56a7" "$KEVA_OLDER_BIN"
        fi'
    ends_with 0 scripts/check.sh upgrade
    grep -q -- --manifest-path calls
    [[ ! -e target/debug/keva ]]

    rm -r target calls
    ends_with 0 scripts/check.sh upgrade
    grep -q 'upgrade -- --ignored' calls
    [[ $(<calls) != *--manifest-path* ]]
}

# The tests end only after their first line has arrived.
case_tests_show_their_progress_and_name_the_failures() {
    stub_cargo "$(
        cat <<TEXT
[[ \$* == *--no-fail-fast*--test=@(kv|peers)* ]] || exit 0
echo 'test first ... ok'
timeout $PATIENCE sh -c 'until grep -q "^units: test first" output; do sleep 0.1; done' || exit 9
printf '%s\n' 'test keys::second ... FAILED' 'error: test failed, to rerun pass \`--test kv\`'
echo 'error: test failed, to rerun pass \`--test raft\`'
exit 101
TEXT
    )"
    ends_with 101 scripts/check.sh
    grep -qx 'cargo test --locked --test kv -- --exact keys::second' output
    grep -qx 'cargo test --locked --test raft' output
    grep -qx 'cargo build .* && KEVA_BIN=.*/sim/keva cargo test --locked --test raft' output
}

# stub_results: cargo prints the file `units` or `examples` for the tests of that stage, and fails if that has an error.
# Each of the two stages prints its first line, and then waits for the other.
stub_results() {
    stub_cargo "$(
        cat <<TEXT
[[ \$* == *--no-fail-fast* ]] || exit 0
if [[ \$* == *--lib* ]]; then file=units; else file=examples; fi
head -n 1 \$file
timeout $PATIENCE sh -c 'until grep -q fail-fast.*--lib calls && grep -q fail-fast.*readme calls; do sleep 0.1; done' || exit 9
tail -n +2 \$file
if grep -q ^error: \$file; then exit 101; fi
TEXT
    )"
    cat >units <<'TEXT'
     Running unittests src/lib.rs (target/debug/deps/keva-1)
running 3 tests
test a ... ok
test b ... a line of standard error
ok
test c ... ignored
test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s
     Running tests/kv/main.rs (target/debug/deps/kv-1)
test result: ok. 40 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s
TEXT
    cat >examples <<'TEXT'
     Running tests/process/main.rs (target/debug/deps/process-1)
test result: ok. 100 passed; 0 failed; 0 ignored; 0 measured; 7 filtered out; finished in 0.01s
TEXT
}

last_line_is() { [[ $(tail -n 1 output | sed -E 's/ in [0-9]+ s//') == "$1" ]]; }

case_a_run_ends_with_the_number_of_its_tests() {
    stub_results
    commit_all
    ends_with 0 scripts/check.sh short
    last_line_is '== passed. Rust tests: 142 passed, 0 failed'
    ends_with 0 scripts/check.sh short --changed
    last_line_is '== passed'
}

case_a_stage_counts_all_its_calls_of_cargo() {
    stub_cargo '[[ $* != *--no-run* && $1 == test ]] || exit 0
        echo "     Running tests/kv/main.rs (target/debug/deps/kv-1)"
        echo "test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s"'
    ends_with 0 scripts/check.sh posix
    local calls
    calls=$(grep -v -e --no-run calls | grep -c '^test ')
    ((calls > 1))
    last_line_is "== passed. Rust tests: $calls passed, 0 failed"
}

case_a_test_that_runs_itself_again_counts_once() {
    stub_results
    cat >examples <<'TEXT'
     Running tests/process/main.rs (target/debug/deps/process-1)
running 3 tests
test first ... ok
test isolated ... FAILED
test third ... ok
---- isolated stdout ----
running 1 test
test isolated ... FAILED
test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 9 filtered out; finished in 0.01s
test result: FAILED. 2 passed; 1 failed; 0 ignored; 0 measured; 7 filtered out; finished in 0.02s
error: test failed, to rerun pass `--test process`
TEXT
    ends_with 101 scripts/check.sh short
    last_line_is '== FAILED. Rust tests: 44 passed, 1 failed'
    (($(grep -c -e '--exact isolated$' output) == 1))
}

case_a_test_program_that_crashes_counts_as_a_failure() {
    stub_results
    cat >>units <<'TEXT'
     Running tests/raft/main.rs (target/debug/deps/raft-1)
running 9 tests
test first ... ok
test second ... FAILED
error: test failed, to rerun pass `--test raft`
TEXT
    ends_with 101 scripts/check.sh short
    last_line_is '== FAILED. Rust tests: 143 passed, 2 failed'
}

case_a_run_whose_tests_do_not_compile_ends_without_a_number() {
    stub_cargo 'exit 101'
    ends_with 101 scripts/check.sh short
    last_line_is '== FAILED'
}

# Each slow group ends only after another one has started. A program that check.sh does not know runs, too.
case_tests_run_side_by_side_and_each_only_once() {
    local name
    for name in kv/main process/main simulation/main storage/main unknown; do install -D /dev/null "tests/$name.rs"; done
    stub_cargo "$(
        cat <<TEXT
case \$* in
build* | *--no-run*) exit ;;
*--test=chaos*) other=storage ;;
*--test=storage*) other=simulation ;;
*) other=chaos ;;
esac
timeout $PATIENCE sh -c "until grep -q fail-fast.*--test=\$other calls; do sleep 0.1; done" || exit 9
[[ \$* != *--test=\$FAILING* ]] || exit 101
TEXT
    )"
    FAILING=none ends_with 0 scripts/check.sh short tests
    grep -qx 'test --locked --no-fail-fast --test=storage --test=unknown' calls
    grep -q -e '--test=chaos.* --skip=readme::' calls

    for name in kv process simulation storage; do
        : >calls
        FAILING=$name ends_with 101 scripts/check.sh short tests
        (($(grep -c -e --no-fail-fast calls) == 5))
    done
}

case_only_the_first_commands_build_without_incremental_compilation() {
    commit_tier_is units
    stub_cargo 'echo "incremental: ${CARGO_INCREMENTAL:-usual}"'
    ends_with 0 .ci/run
    said 'incremental: 0'
    ends_with 0 scripts/check.sh short
    said 'incremental: 0'
    ends_with 0 scripts/check.sh --commit
    said 'incremental: usual'
}

# stub_stages CODE: in a new repository, each stage only writes its name into `calls`, and runs CODE with that in $stage.
stub_stages() {
    commit_all
    cat >>scripts/check/systems.bash <<TEXT
stubbed() { echo "\$stage" >>calls; $1; }
for name in \$(compgen -A function check_); do eval "\$name() { stage=\${name#check_} stubbed; }"; done
TEXT
}

# repeats STAGES ARGUMENT...: with --changed, check.sh passes, and runs exactly these stages.
repeats() {
    : >calls
    ends_with 0 scripts/check.sh --changed "${@:2}"
    [[ $(sort calls | xargs) == "$1" ]]
}

case_a_stage_may_be_named_before_or_after_a_tier() {
    commit_tier_is lints
    stub_stages true
    repeats 'fuzz lints oracle' fuzz --commit oracle
}

case_a_failed_run_lists_all_failures_and_resumes() {
    stub_stages '[[ " ${FAILING:-} " != *" $stage "* ]]; echo "$stage went on"'
    FAILING='format doors fuzz' ends_with 1 scripts/check.sh format lints doors fuzz oracle
    [[ $(sed -n 's/^check.sh: FAILED: //p' output | xargs) == 'format doors fuzz' ]]
    repeats 'doors format fuzz' format lints doors fuzz oracle
    repeats '' format lints doors fuzz oracle

    FAILING=lints ends_with 1 scripts/check.sh lints
    repeats lints lints
}

# edits_repeat STAGE...: each line of the input has a file, and those of the stages that an edit of it repeats.
edits_repeat() {
    local file expected
    stub_stages true
    repeats "$*" "$@"
    while read -r file expected; do
        install -D -m 644 <(echo "$expected") "$file"
        repeats "$expected" "$@"
    done
}

case_an_edit_repeats_the_stages_that_read_the_file() {
    edits_repeat components doors examples scripts seeds <<'TEXT'
.github/CONTRIBUTING.md               scripts
.github/workflows/checks.yml          scripts
src/help/locks.md                     components doors examples scripts
src/tools/keys/get.rs                 doors examples
src/node/raft/raft.rs                 components doors examples seeds
tests/simulation/corpus               scripts seeds
tests/process/failover/lock.rs        examples scripts
tests/process/releases/stored/sample  components doors examples scripts
unknown                               components doors examples scripts
TEXT
}

case_an_edit_repeats_only_the_searches_that_read_the_file() {
    edits_repeat fuzz model mutants oracle simulation <<'TEXT'
.github/CONTRIBUTING.md
src/help/locks.md
tests/system/drill/drill.py
src/node/raft/raft.rs               fuzz model mutants oracle simulation
Cargo.lock                          fuzz model mutants oracle simulation
src/tools/failover/rules/tenure.rs  fuzz mutants simulation
tests/mutants/rules.toml            model mutants
TEXT
    commit_all
    touch bin/*
    stub curl '# upgraded'
    repeats '' fuzz model mutants oracle simulation
}

case_units_pages_and_commands_are_inputs_of_the_stages_that_run_them() {
    edits_repeat drill hosts package powercut <<'TEXT'
src/DESIGN.md
src/README.md
src/help/services.md           drill hosts package
scripts/package/keva.service   drill hosts package
src/tools/deliver/pull/mod.rs  drill hosts package powercut
TEXT
}

# After a rename, a stage would no longer notice the edits of that file.
case_each_input_of_a_stage_exists() {
    local pattern
    echo 'echo "${INPUTS[*]}"; exit' >>scripts/check/systems.bash
    scripts/check.sh >patterns
    grep -qF Cargo patterns
    env -C "$ROOT" find . \( -name target -o -name .git \) -prune -o -printf '%P\n' >files
    tr ' ' '\n' <patterns | grep -vxF -e . -e except | sort -u | while read -r pattern; do
        echo "$pattern" >output
        grep -qx -- "${pattern//\*/.*}" files
    done
}

case_a_new_version_of_a_program_repeats_the_stages_that_need_it() {
    stub_stages 'if [[ $stage == doors ]]; then require Caddy caddy; fi'
    stub caddy ''
    repeats 'doors examples lints' doors examples lints
    touch bin/*
    repeats '' doors examples lints
    stub caddy '# upgraded'
    repeats doors doors examples lints
    stub jq '# upgraded'
    repeats 'doors examples' doors examples lints
}

case_the_gate_runs_2000_seeds_and_the_bugs_of_the_change() {
    commit_tier_is lints
    stub ../scripts/mutants.sh 'echo "mutants $*"'
    commit_all
    git update-ref refs/remotes/origin/main HEAD
    commit_all
    ends_with 0 scripts/check.sh --gate
    said "--since $(git rev-parse HEAD~)"
    (($(sed -nE 's/.* --seeds ([0-9]+).*/\1/p' calls | paste -sd +) == 2000))

    ends_with 0 scripts/check.sh --gate --changed --since HEAD
    said "--since $(git rev-parse HEAD)"
    ends_with 2 scripts/check.sh --gate --since typo
}

case_a_pass_holds_only_for_the_same_files_programs_and_variables() {
    stub_stages 'if [[ -n ${EDITED:-} ]]; then touch "$EDITED"; fi'
    EDITED=meanwhile repeats lints lints
    rm meanwhile
    repeats lints lints
    git add .
    stub newly-installed ''
    repeats '' lints

    chmod -x scripts/simulation.sh
    repeats lints lints
    rm scripts/simulation.sh
    repeats lints lints
    stub rustc 'echo rustc 9.1.0'
    repeats lints lints
    KEVA_SEED=1 repeats lints lints
    for _ in first second; do KEVA_BIN=other repeats lints lints; done

    rm -rf .git
    repeats lints lints
    repeats lints lints
}

case_a_skipped_check_is_remembered_as_skipped() {
    commit_tier_is browser
    stub_stages 'skip "no browser"'
    repeats browser
    repeats ''
    said 'WARNING: no browser'
    touch bin/*
    repeats ''
    stub newly-installed ''
    repeats browser
    ends_with 1 scripts/check.sh --changed --strict
}

case_a_stage_that_does_not_end_has_failed() {
    stub_stages true
    ends_with 0 scripts/check.sh lints
    echo 'run_stage() { exit; }' >>scripts/check/systems.bash
    ends_with 1 scripts/check.sh lints
    said 'FAILED: lints'
}

# The first run ends only after the second has said that it waits.
case_a_second_run_waits_for_the_first() {
    stub_stages "timeout $PATIENCE sh -c 'until grep -q waiting output; do sleep 0.1; done'"
    scripts/check.sh fuzz >/dev/null &
    timeout "$PATIENCE" sh -c 'until grep -q fuzz calls; do sleep 0.1; done'
    repeats '' fuzz
    wait $!
}

case_a_process_that_is_left_behind_holds_up_no_stage_and_no_run() {
    stub_stages "sleep $((2 * PATIENCE)) & echo \$! >left"
    ends_with 0 timeout "$PATIENCE" scripts/check.sh doors
    ends_with 0 flock --nonblock target/check true
    kill "$(<left)"
}

case_ctrl_c_ends_the_stages_and_starts_no_more() {
    stub_stages "sh -c 'kill -INT 0; echo ignored >>calls'"
    # The pipe stays open until the last process has ended.
    ends_with 0 sh -c 'setsid env --default-signal scripts/check.sh doors fuzz | cat'
    [[ $(<calls) == doors ]]
}

# compare_with_workflow TIER [JOB...]: prints how the stages of the tier differ from those of its job and the further jobs,
# and fails if they do.
compare_with_workflow() {
    local job
    : >calls
    .ci/run "--$1" >/dev/null
    sort calls >expected
    : >calls
    for job in "$@"; do
        sed -n "/^  $job:/,/steps:/s/^ *stages: //p" "$ROOT/.github/workflows/checks.yml" | xargs -L 1 .ci/run >/dev/null
    done
    sort calls | diff expected -
}

case_the_jobs_of_the_workflow_are_the_tiers() {
    stub_stages true
    rm -rf .git
    compare_with_workflow commit >output
    compare_with_workflow night >output
    compare_with_workflow all night >output
}

# declare_stage NAME KEY=VALUE...
declare_stage() { printf '%s\n' "stage $*" "check_$1() { :; }" >>scripts/check/systems.bash; }

case_a_new_stage_is_missed_in_the_workflow() {
    declare_stage new tier=commit waiting=5 help=text inputs=.
    stub_stages true
    rm -rf .git
    ends_with 1 compare_with_workflow commit
    [[ $(grep '^[<>]' output) == '< new' ]]
}

case_a_declaration_puts_a_stage_into_the_help_and_its_tiers() {
    local tier
    echo 'for name in "${!TIERS[@]}"; do TIERS[$name]=; done' >>scripts/check/systems.bash
    declare_stage q tier=quick computing=1 help=text inputs=.
    declare_stage c tier=commit waiting=1 help=text inputs=.
    for tier in gate night all none; do declare_stage "$tier" "tier=$tier" "help='about $tier'" inputs=.; done
    stub_stages true
    rm -rf .git
    ends_with 0 scripts/check.sh --help
    grep -qx '  night: *night *about night' output

    repeats q --quick
    repeats 'c q' --commit
    repeats 'c gate q' --gate
    repeats 'c night q' --night
    repeats 'all c night q' --all
    repeats none none
}

case_a_queue_starts_its_stages_by_position_and_the_others_follow_as_declared() {
    sed -i 's/WAITING_JOBS=3/WAITING_JOBS=1/' scripts/check/runner.bash
    echo "TIERS[quick]='' TIERS[commit]='' TIERS[gate]=''" >>scripts/check/systems.bash
    declare_stage third tier=gate help=text inputs=.
    declare_stage fourth tier=gate help=text inputs=.
    declare_stage second tier=commit waiting=11 help=text inputs=.
    declare_stage first tier=commit waiting=2 help=text inputs=.
    stub_stages true
    ends_with 0 scripts/check.sh --gate
    [[ $(xargs <calls) == 'first second third fourth' ]]
}

case_a_wrong_declaration_is_refused() {
    local declaration message
    while IFS='|' read -r declaration message; do
        cp "$ROOT/scripts/check/systems.bash" scripts/check
        echo "stage $declaration" >>scripts/check/systems.bash
        ends_with 2 scripts/check.sh --help
        said "$message"
    done <<'TEXT'
fuzz tier=night help=text inputs=.|the stage fuzz is declared twice
new tier=night help=text|needs a tier, help and inputs
new tier=night help=text inputs=. program=jq|unknown key program
new tier=weekly help=text inputs=.|unknown tier weekly
new tier=commit help=text inputs=.|needs a free position
new tier=commit help=text inputs=. waiting=10|needs a free position
new tier=quick help=text inputs=. computing=110|needs a free position
new tier=quick help=text inputs=. waiting=10 computing=15|needs one number
new tier=quick help=text inputs=. waiting=yes|needs one number
TEXT
}

# A function without a declaration would never run.
case_the_declared_stages_are_the_functions() {
    diff <(sed -n 's/^stage \([^ ]*\) .*/\1/p' scripts/check/*.bash) <(sed -n 's/^check_\(.*\)() .*/\1/p' scripts/check/*.bash) >output
}
