#!/usr/bin/env bash
# Explores every state that small clusters can reach: see --help.
# Needs Rust, and Python 3.11 or later.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH

usage() {
    cat <<'TEXT'
Usage: scripts/model.sh [OPTIONS] [SCENARIO]...

Explores every state that small clusters of Keva's Raft can reach while messages are lost, repeated and
reordered, nodes crash, and members change. Checks the rules of the protocol in each state.
Prints how many states there were. Then plants known bugs, one after the other, and checks that each is
found. Takes at least 30 minutes of processor time, and up to 4 GiB of memory.

Options:
  --short      only the smallest scenarios, without planted bugs
  --mutants    only the planted bugs
  --seconds N  give up a scenario after this time [default: 3600]
  -h, --help   print this

Scenarios: see tests/model/scenarios.rs. Without any, all are explored.
TEXT
}

usage_error() {
    printf 'model.sh: %s; see scripts/model.sh --help\n' "$1" >&2
    exit 2
}

# A planted bug, and the scenario that must find it.
readonly MUTANTS=(
    "a-vote-is-durable-before-it-is-sent elections-1"
    "a-leader-has-every-committed-entry longer-log"
    "entries-are-durable-before-they-are-acknowledged elections-2"
    "only-entries-of-the-own-term-commit-by-majority figure-8"
    "a-new-leader-commits-before-it-confirms-reads reads-new"
    "a-read-waits-for-a-round-sent-after-it reads"
    "a-snapshot-replaces-a-conflicting-log snapshot"
    "a-leader-commits-before-it-changes-the-configuration four-to-three"
    "one-configuration-change-at-a-time three-two-three"
    "a-removed-entry-takes-its-configuration-along four-to-three"
    "only-voters-count three-two-three"
    "a-newcomer-never-makes-the-next-failure-worse a-spare-for-the-dead"
    "two-spares-get-votes-while-all-voters-answer a-spare-for-the-dead"
    "one-voter-changes-at-a-time successor"
    "a-node-that-lost-its-disk-gets-a-new-number successor"
    "all-hosts-of-a-list-elect-the-first-leader founding"
)

short=false proofs=true mutants=true seconds=3600 scenarios=()
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --short) short=true ;;
    --mutants) proofs=false ;;
    --seconds)
        (($# > 1)) || usage_error "$1 takes a number"
        [[ $2 =~ ^[0-9]{1,6}$ ]] || usage_error "$1 takes a number, not '$2'"
        seconds=$2
        shift
        ;;
    -*) usage_error "there is no option $1" ;;
    *)
        scenarios+=("$1")
        mutants=false
        ;;
    esac
    shift
done

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
build=(cargo build --locked --quiet --profile model --package keva-model --example model)
if $short; then
    # Without planted bugs, no copy of the source is needed.
    "${build[@]}" --target-dir "$target"
    exec "$target/model/examples/model" --short
fi
copy=$(scripts/mutants.sh --copy)
"${build[@]}" --manifest-path "$copy/Cargo.toml" --target-dir "$target/mutants"
model=$target/mutants/model/examples/model
if $proofs; then
    "$model" --seconds "$seconds" "${scenarios[@]}"
fi
if $mutants; then
    for pair in "${MUTANTS[@]}"; do
        read -r mutant scenario <<<"$pair"
        printf '%-56s ' "$mutant"
        if ! found=$(KEVA_MUTANT=$mutant "$model" --seconds "$seconds" "$scenario"); then
            printf '%s\nmodel.sh: the planted bug %s was not found\n' "$found" "$mutant" >&2
            exit 1
        fi
        # Print the time and the broken rule, without the path that follows them.
        printf '%s\n' "$found" | sed -n '1{N;s/\n */: /p}'
    done
fi
