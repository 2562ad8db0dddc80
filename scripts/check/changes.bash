# shellcheck shell=bash
# Decides for --changed whether a stage has passed with the same files and programs. A pass leaves its results in
# $PASSES/STAGE, and also:
#   inputs    a hash of the files that the stage reads, and of the variables that affect it
#   programs  the programs that were installed

readonly PASSES=$TARGET/check/passed
# Patterns as git takes them: a folder includes its files, and * also matches a slash.
readonly FOR_CONTRIBUTORS='.github tests/*.md'
readonly MANUAL='README.md src/help/*.md'
readonly KEY_COMMANDS='src/cli/history src/cli/import src/cli/keys src/cli/lock'
readonly RUST_TESTS='tests/*.rs tests/raft tests/simulation tests/mutants'
readonly CORE_TESTS='tests/config tests/http tests/kv tests/layering tests/raft tests/replica tests/simulation tests/storage tests/watch tests/mutants'
readonly OUTER_TESTS='tests/api tests/bench tests/chaos tests/compare tests/doors tests/drill tests/hosts tests/packages tests/process/*.rs'

# A stage depends on every file except these. To compile a file is not to depend on it: the stage "units" finds a file
# that breaks the build. A stage without a row also depends on the commit, which is in the version of a release build.
declare -rA IGNORES=(
    [format]='*.md'
    [references]=$FOR_CONTRIBUTORS
    [scripts]='.github/*.md tests/*.md src/*.rs'
    [python]="$FOR_CONTRIBUTORS *.rs"
    [javascript]="$FOR_CONTRIBUTORS *.rs"
    [lints]="$FOR_CONTRIBUTORS $MANUAL"
    [night-lints]="$FOR_CONTRIBUTORS $MANUAL"
    [documentation]="$FOR_CONTRIBUTORS $MANUAL $RUST_TESTS"
    [units]=$FOR_CONTRIBUTORS
    [examples]="$FOR_CONTRIBUTORS $CORE_TESTS"
    [processes]="$FOR_CONTRIBUTORS $CORE_TESTS"
    [components]="$FOR_CONTRIBUTORS $OUTER_TESTS $KEY_COMMANDS *README.md tests/simulation src/cli/admin"
    [seeds]="$FOR_CONTRIBUTORS $OUTER_TESTS *.md src/cli/*/*"
    [simulator]="$FOR_CONTRIBUTORS $OUTER_TESTS *.md src/cli/*/*"
    [packages]="$FOR_CONTRIBUTORS $CORE_TESTS tests/process/*.rs"
    [api]="$FOR_CONTRIBUTORS $RUST_TESTS $KEY_COMMANDS *README.md src/cli/deliver"
    [doors]="$FOR_CONTRIBUTORS $RUST_TESTS"
    [browser]="$FOR_CONTRIBUTORS $CORE_TESTS *README.md"
    [alerts]="$FOR_CONTRIBUTORS $CORE_TESTS $KEY_COMMANDS *.md src/cli/deliver"
    [upgrade-ends]="$FOR_CONTRIBUTORS $CORE_TESTS *.md"
    [upgrade-between]="$FOR_CONTRIBUTORS $CORE_TESTS *.md"
)

# hash_inputs STAGE: prints nothing if git cannot list the files, or the user names the program. The stage then always runs.
hash_inputs() {
    local ignored hash
    [[ -e .git && -z ${KEVA_BIN:-} ]] || return 0
    read -ra ignored <<<"${IGNORES[$1]:-}"
    if hash=$(describe_inputs "${ignored[@]}" | sha256sum); then echo "$hash"; fi
}

# describe_inputs IGNORED...
describe_inputs() {
    local file files=()
    while IFS= read -r -d '' file; do
        if [[ -f $file ]]; then files+=("$file"); fi
    done < <(git ls-files -z --cached --others --exclude-standard -- . "${@/#/:!}" 2>/dev/null | LC_ALL=C sort -zu)
    ((${#files[@]} > 0)) || return 1

    if (($# == 0)); then echo "$IS_ALL $(git rev-parse HEAD)"; fi
    echo "$EUID"
    env | sed -nE '/^(KEVA_|PROPTEST_|UPDATE_|[A-Z_]*RUSTFLAGS=)/p' | LC_ALL=C sort
    stat --format=%a -- "${files[@]}" && sha256sum -- "${files[@]}"
}

list_programs() {
    local folders program
    IFS=: read -ra folders <<<"$PATH:/usr/sbin"
    mapfile -t folders < <(realpath -qe -- "${folders[@]}" "$FETCHED"/*/*bin | sort -u)
    {
        find -L "${folders[@]}" -maxdepth 1 -type f -executable ! -name keva -printf '%p %s %T@\n' || true
        # A version manager changes these without a change in PATH.
        for program in cargo node python3; do "$program" --version || true; done
    } 2>/dev/null | sort -u
}

forget_pass() { rm -rf -- "${PASSES:?}/$1"; }

# record_pass STAGE HASH_AT_THE_START: a run proves nothing if a file was edited meanwhile.
record_pass() {
    if [[ -n $2 && $2 == "$(hash_inputs "$1")" ]]; then
        install -D -m 644 -t "$PASSES/$1" -- "$STAGE_RESULTS"/*
        list_programs >"$PASSES/$1/programs"
        echo "$2" >"$PASSES/$1/inputs"
    fi
}

# has_passed STAGE PROGRAMS
has_passed() {
    local record=$PASSES/$1
    [[ -s $record/inputs && $(<"$record/inputs") == "$(hash_inputs "$1")" ]] || return 1
    if [[ -n $STRICT && -e $record/unexcused ]]; then return 1; fi

    # A new program matters only to a stage that has skipped a check.
    if [[ -s $record/skipped ]]; then
        [[ $(<"$record/programs") == "$2" ]]
    else
        ! grep -qvxFf <(echo "$2") "$record/programs"
    fi
}
