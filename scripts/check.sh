#!/usr/bin/env bash
# Checks everything that can be checked on one machine: see --help.
# Needs Rust, and installs the rest.
set -euo pipefail
# The loop at the end of a pipeline sets variables of this shell.
shopt -s lastpipe
# With CDPATH, cd may go elsewhere, and prints where.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"
# shellcheck source=scripts/debian.bash
source "$ROOT/scripts/debian.bash"
# shellcheck source=tests/excerpts.bash
source "$ROOT/tests/excerpts.bash"

readonly TARGET=$CARGO_TARGET_DIR
# shellcheck source=scripts/check/runner.bash
source "$ROOT/scripts/check/runner.bash"
# shellcheck source=scripts/check/inputs.bash
source "$ROOT/scripts/check/inputs.bash"
# shellcheck source=scripts/check/changes.bash
source "$ROOT/scripts/check/changes.bash"
# shellcheck source=scripts/check/programs.bash
source "$ROOT/scripts/check/programs.bash"
# shellcheck source=scripts/check/stages.bash
source "$ROOT/scripts/check/stages.bash"

# These files declare the stages: stages.bash says how.
# shellcheck source=scripts/check/lints.bash
source "$ROOT/scripts/check/lints.bash"
# shellcheck source=scripts/check/tests.bash
source "$ROOT/scripts/check/tests.bash"
# shellcheck source=scripts/check/integrations.bash
source "$ROOT/scripts/check/integrations.bash"
# shellcheck source=scripts/check/releases.bash
source "$ROOT/scripts/check/releases.bash"
# shellcheck source=scripts/check/systems.bash
source "$ROOT/scripts/check/systems.bash"

usage() {
    cat <<'EOF'
Usage: scripts/check.sh [OPTIONS] [STAGE...]

Runs "tests", or else the tier or the stages that you name. Goes on after a failure, and lists all failures at the end.
If Rust tests have run, the last line says how many have passed and failed.
The stages of the commit tier run side by side, and the others one after another. Their logs are in target/check.
If this machine cannot run a check, a tier or the default run skips it with a warning. A stage that you name fails
instead, except "tests" and "short", and with the exceptions of --strict.
A second run in the same target directory waits for the first.

Tiers. Each checks all that the ones above it check:
  --quick       while editing
  --commit      before a commit; .ci/run does this, with --strict
  --gate        after a change in raft, replica, kv, storage, client or a folder rules below src
  --night       the long searches, which take hours
  --all         before a release; needs root on Debian

Options:
  --changed     leave out the stages that have passed with the same files and programs. This also resumes a failed
                run. Without a tier or a stage, it takes --commit
  --since COMMIT  where your change begins, for "gate-mutants" [default: origin/main, or else the last release]
  --strict      fail if a check cannot run, unless it lacks only micromamba, or the rights and kernel settings for "install"
                or "manifests". A run whose only stage is skipped fails even then
  --no-install  if programs are missing, print the command that installs them instead of running it
  -h, --help    print this

Names for several stages:
  short         units and examples
  tests         short, processes, components and seeds: all that "cargo test" runs, and more runs of the simulator

Stages, by tier. Where a script is named, it has --help and options for longer runs.
EOF
    describe_stages
    printf '\nSpeed is measured, not tested: see scripts/bench.sh.\n'
}

usage_error() {
    printf 'check.sh: %s; see scripts/check.sh --help\n' "$1" >&2
    exit 2
}

readonly QUICK=${TIERS[quick]}
readonly COMMIT="$QUICK ${TIERS[commit]}"
readonly GATE="$COMMIT ${TIERS[gate]}"
# The gate's stages are short forms of two stages of the night.
readonly NIGHT="$COMMIT ${TIERS[night]}"
readonly ALL="$NIGHT ${TIERS[all]}"
declare -rA PARTS=(
    [short]='units examples'
    [tests]='units examples processes components seeds'
)

tier=
names=
default=tests
only_changed=
STRICT=
IS_ALL=
SINCE=
while (($# > 0)); do
    case $1 in
    --quick) tier=$QUICK ;;
    --commit) tier=$COMMIT ;;
    --gate) tier=$GATE ;;
    --night) tier=$NIGHT ;;
    --all) tier=$ALL IS_ALL=1 ;;
    --changed) default=$COMMIT only_changed=1 ;;
    --since)
        SINCE=$(git -C "$ROOT" rev-parse --verify --quiet "${2:-}^{commit}") || usage_error "--since takes a commit, not '${2:-}'"
        shift
        ;;
    --strict) STRICT=1 ;;
    --no-install) install= ;;
    -h | --help)
        usage
        exit
        ;;
    *)
        [[ " ${!INPUTS[*]} ${!PARTS[*]} " == *" $1 "* ]] || usage_error "there is no option or stage $1"
        names+=${names:+ }$1
        # Most tests run for any user, so the few that need root are no reason to fail.
        [[ $1 == tests || $1 == short ]] || STRICT=1
        ;;
    esac
    shift
done
names=${tier:+$tier }$names

cd -- "$ROOT"
# README's command shares the build of its demo.
if [[ $names == short ]]; then choose_fastest_first_build; fi

wait_for_other_runs
STAGES=()
UNCHANGED=()
for name in ${names:-$default}; do
    for stage in ${PARTS[$name]:-$name}; do
        if [[ " ${STAGES[*]} ${UNCHANGED[*]} " == *" $stage "* ]]; then
            continue
        elif [[ -n $only_changed ]] && has_passed "$stage"; then
            UNCHANGED+=("$stage")
        else
            STAGES+=("$stage")
        fi
    done
done

needed=(curl cc certificates rust)
if is_chosen examples || is_chosen processes || is_chosen posix || is_chosen old-tests; then
    needed+=("${TEST_PROGRAMS[@]}")
    if [[ -n $STRICT ]]; then needed+=("${OPTIONAL_PROGRAMS[@]}"); fi
fi
need "${needed[@]}" 9<&-

run_stages
report "${UNCHANGED[@]}"
