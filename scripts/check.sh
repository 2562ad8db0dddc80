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
The stages of the commit tier run side by side, and the others one after another. Their logs are in target/check.
If this machine cannot run a check, a tier or the default run skips it with a warning. A stage that you name fails
instead, except "tests", "short" and "install". A second run in the same target directory waits for the first.

Tiers. Each checks all that the ones above it check:
  --quick       while editing
  --commit      before a commit; .ci/run does this, with --strict
  --gate        after a change in raft, replica, kv, storage or client
  --night       the long searches, which take hours
  --all         before a release; needs root on Debian

Options:
  --changed     leave out the stages that have passed with the same files and programs. This also resumes a failed
                run. Without a tier or a stage, it takes --commit
  --since COMMIT  where your change begins, for "gate-mutants" [default: origin/main, or else the last release]
  --strict      fail if a check cannot run, unless it lacks only micromamba, or the rights and control groups for "install"
  --no-install  if programs are missing, print the command that installs them instead of running it
  -h, --help    print this

Names for several stages:
  short         units and examples
  tests         short, processes, components and seeds: all that "cargo test" runs, and more runs of the simulator
  upgrade       upgrade-ends and upgrade-between

Stages. Where a script is named, it has --help and options for longer runs.
  quick:   format         rustfmt
           references     each planted bug fits the source; each block that a script takes from README or help exists once
           scripts        shellcheck, actionlint, the options of the scripts (tests/scripts.sh), and the cases of keva-scsi
           python         ruff, mypy, and the tests of compare.sh
           javascript     Biome and TypeScript, for the console and the client for Node.js
           lints          clippy
           units          the quick tests, which need neither a cluster nor a disk
  commit:  night-lints    clippy for the packages and features that only the night tier runs; the planted bugs compile
           documentation  links in the documentation of the code
           examples       real nodes, and the examples of README and the manual
           processes      all other tests with real processes or sockets, and a short run of chaos
           components     storage, replicas and decoders
           seeds          the simulator's corpus, and a few more seeds
           packages       the clients for Python and Node.js: one table of cases, and their installation (tests/packages)
           api            /v1/openapi.json: generated requests, and a generated client (api.sh)
           browser        the console in Chromium, and axe-core
           alerts         the rules for Prometheus, while nodes are killed
           doors          Terraform, OpenTofu, Prometheus, Caddy, nginx, HAProxy, dnsmasq, certbot, Ansible, age and restic,
                          set up as the help says (tests/doors)
           install        keva service install under a real systemd; skipped without root, overlayfs or cgroup v2
           upgrade-ends   nodes and commands of the oldest and of the newest release, mixed with these
  gate:    gate-seeds     2,000 of the 16,000 seeds of "simulator"
           gate-mutants   the planted bugs in the files that you have changed: the checks must find each
  night:   upgrade-between  like "upgrade-ends", with all other releases
           simulator      whole clusters in virtual time, with faults of disks, links, clocks and processes (sim.sh)
           semver         no public Rust item of the last release is gone or changed (cargo-semver-checks, tests/signatures)
           posix          the stage "short", and the tests of commands under a lock, with the back end that macOS has
           mutants        planted bugs, one for each safety rule: the checks must find each (mutants.sh)
           states         every state of small clusters (model.sh); the stage "model" checks only the smallest ones
           oracle         the same schedules through Keva's Raft and through another implementation (oracle.sh)
           chaos          real processes are killed, paused and cut off; the history must be linearizable (chaos.sh)
           package-faults the same faults, with Python, Node.js and keva lock as clients; needs root (tests/packages/faults)
           web-servers    the examples of "keva help clients" in gunicorn, uvicorn and Express (tests/packages)
           libraries      the packages under nock, msw, eventlet, gevent, Mocket and python-daemon (tests/packages/libraries)
           hosts          bare hosts in network namespaces follow README, become a cluster, and move (tests/hosts);
                          groups of units on a loop device; needs root
           manifests      the Compose files under Docker, and kubernetes.yml under a kubelet, with the commands of
                          "keva help containers"; needs root (tests/engines)
           patroni        PostgreSQL under Patroni loses no row while hosts are killed; needs root (tests/doors)
           powercut       hundreds of power cuts under the storage and keva pull, on a real file system (powercut.sh)
           fuzz           millions of broken inputs for every decoder (fuzz.sh)
  all:     release        the optimized program, and its size
           compare        its answers differ from those of the last release only as recorded (compare.sh)
           old-tests      the last release's own tests of its commands and packages pass today, except for corrected results
           demo           a cluster of three nodes with that program
           arm            an amd64 node and the static arm64 and armhf programs, under qemu-user, keep equal states through
                          three minutes of kills, and run on each other's directories
           macos          the program links for macOS on arm64, and all tests compile for it; nothing runs (macos.sh)
           memory         full nodes in control groups of 64 and 256 MiB, ten minutes each beside greedy clients
           package        a clean Debian installs the package and follows the instructions
           drill          three Debians run the units of "keva help services" beside keepalived, under faults (drill.sh)
           shared-disk    a group on iSCSI loses no write while its emulated hosts are cut off and paused (shared-disk.sh)
           container      the container image, with the documented commands
           fresh          a Debian with only Rust runs the first commands of README.md on what is committed, as root and
                          as a user with sudo, and prints their times; with --all, only as that user and without the tests

Speed is measured, not tested: see scripts/bench.sh.
EOF
}

usage_error() {
    printf 'check.sh: %s; see scripts/check.sh --help\n' "$1" >&2
    exit 2
}

# Each stage is a function named check_STAGE in scripts/check, and has a row in inputs.bash there.
readonly QUICK=(format references scripts python javascript lints units)
readonly COMMIT=("${QUICK[@]}" night-lints documentation tests packages api browser alerts doors install upgrade-ends)
readonly GATE=("${COMMIT[@]}" gate-seeds gate-mutants)
readonly NIGHT=("${COMMIT[@]}" upgrade-between simulator semver posix mutants states oracle chaos package-faults web-servers libraries hosts manifests patroni powercut fuzz)
readonly ALL=("${NIGHT[@]}" release compare old-tests demo arm macos memory package drill shared-disk container fresh)
declare -rA PARTS=(
    [short]='units examples'
    [tests]='units examples processes components seeds'
    [upgrade]='upgrade-ends upgrade-between'
)
# The stages that run side by side, in the order of their start. Those with real nodes wait much of the time.
readonly WAITING=(processes upgrade-ends doors install packages api browser examples alerts)
readonly COMPUTING=(format references lints units seeds scripts python javascript night-lints components documentation)

tier=()
names=()
default=(tests)
only_changed=
STRICT=
IS_ALL=
SINCE=
while (($# > 0)); do
    case $1 in
    --quick) tier=("${QUICK[@]}") ;;
    --commit) tier=("${COMMIT[@]}") ;;
    --gate) tier=("${GATE[@]}") ;;
    --night) tier=("${NIGHT[@]}") ;;
    --all) tier=("${ALL[@]}") IS_ALL=1 ;;
    --changed) default=("${COMMIT[@]}") only_changed=1 ;;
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
        names+=("$1")
        # Most tests run for any user, so the few that need root are no reason to fail.
        [[ $1 == tests || $1 == short ]] || STRICT=1
        ;;
    esac
    shift
done
names=("${tier[@]}" "${names[@]}")

cd -- "$ROOT"
# README's command shares the build of its demo.
if [[ ${names[*]} == short ]]; then choose_fastest_first_build; fi

wait_for_other_runs
STAGES=()
unchanged=()
for name in "${names[@]:-${default[@]}}"; do
    for stage in ${PARTS[$name]:-$name}; do
        if [[ " ${STAGES[*]} ${unchanged[*]} " == *" $stage "* ]]; then
            continue
        elif [[ -n $only_changed ]] && has_passed "$stage"; then
            unchanged+=("$stage")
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
report "${unchanged[@]}"
