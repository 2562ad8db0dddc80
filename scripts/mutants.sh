#!/usr/bin/env bash
# Tests the tests: every planted bug must be found. See --help.
# Needs Rust, and Python 3.11 or later.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH

usage() {
    cat <<'TEXT'
Usage: scripts/mutants.sh [OPTIONS] [BUG...]
       scripts/mutants.sh --seed N [--trace | --shrink] [OPTIONS] BUG

Builds a copy of Keva with planted bugs: one for each safety rule, and named after it. Switches them on one at a
time (all, or those named), and lets the simulator or another test look for each. Prints how many seeds each bug
took, and fails if one is not found. With --seed, shows what one bug does in one run. The bugs are in tests/mutants.

A test or a seed finds a bug only if it passes without that bug. The seed that found a bug last time is tried first:
target/mutants/seeds has them.

Options:
  --seeds N    seeds per bug at most [default: 5000]
  --start N    the first of them [default: 1]
  --jobs N     how many bugs at a time [default: 2]
  --since COMMIT
               only the bugs whose source file, named tests or entry you have changed since that commit. After a
               change of the simulator itself, use --quick instead
  --quick      leave out the bugs that other tests than the simulator look for
  --list       print the names of the bugs; with BUG, check that it exists
  --check      only check that each bug still fits the source; compiles nothing
  --copy       only write the copy of the source that has all of them, and print where it is
  --seed N     run this seed only, with one bug
  --trace      with --seed: print all that happens
  --shrink     with --seed: look for fewer faults, operations, users, keys and nodes that fail too
  --with KIND, --without KIND, --only KINDS, --nodes N, --users N, --keys N, --operations N, --election-ms N
               as for scripts/simulation.sh, instead of the bug's options in rules.toml
  -h, --help   print this
TEXT
}

usage_error() {
    printf 'mutants.sh: %s; see scripts/mutants.sh --help\n' "$1" >&2
    exit 2
}

# Prints field $2 of bug $1 from the list that is written with the copy.
field() {
    awk -F '|' -v bug="$1" -v number="$2" '$1 == bug { print $number }' "$copy.list"
}
# The test program that finds a bug, and its arguments. Empty for the simulator.
tests_for() {
    field "$1" 2
}
advice_for() {
    field "$1" 3
}

all_bugs() {
    sed -nE 's/^\[\[(.*)\]\]$/\1/p' tests/mutants/rules.toml | sort -u
}

check_name() {
    all_bugs | grep -xF -- "$1" >/dev/null || usage_error "there is no bug $1, and --list names those that exist"
}

# Prints the bugs that the command line selects.
chosen_bugs() {
    if ((${#named[@]} > 0)); then
        printf '%s\n' "${named[@]}"
    elif [[ -n $since ]]; then
        python3 tests/mutants/plant.py --since "$since"
    else
        all_bugs
    fi
}

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
seeds=5000 start=1 jobs=2 quick=0 only_list=0 only_check=0 only_copy=0 since=''
named=() bugs=() seed=() showing=() plan=()
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --list) only_list=1 ;;
    --since)
        since=$(git rev-parse --verify --quiet "${2:-}^{commit}") || usage_error "--since takes a commit, not '${2:-}'"
        # What another branch has gained meanwhile is no part of this change. A shallow clone may have no common commit.
        since=$(git merge-base HEAD "$since" || echo "$since")
        shift
        ;;
    --quick) quick=1 ;;
    --check) only_check=1 ;;
    --copy) only_copy=1 ;;
    --trace | --shrink) showing+=("$1") ;;
    --with | --without | --only)
        (($# > 1)) || usage_error "$1 takes a value"
        plan+=("$1" "$2")
        shift
        ;;
    --seeds | --start | --jobs | --seed | --nodes | --users | --keys | --operations | --election-ms)
        (($# > 1)) || usage_error "$1 takes a value"
        [[ $2 =~ ^[0-9]{1,18}$ ]] || usage_error "$1 takes a number, not $2"
        case $1 in
        --seeds) seeds=$((10#$2)) ;;
        --start) start=$((10#$2)) ;;
        --jobs) jobs=$2 ;;
        --seed) seed=("$1" "$2") ;;
        *) plan+=("$1" "$2") ;;
        esac
        shift
        ;;
    -*) usage_error "there is no option $1" ;;
    *)
        check_name "$1"
        named+=("$1")
        ;;
    esac
    shift
done
if ((only_list)); then
    chosen_bugs
    exit
fi
((jobs > 0)) || usage_error "--jobs takes at least 1"
((${#seed[@]} == 0 || ${#named[@]} == 1)) || usage_error "--seed takes one bug"
((${#showing[@]} == 0 || ${#seed[@]} > 0)) || usage_error "${showing[0]} goes with --seed"

if ! python3 -c 'import tomllib' 2>/dev/null; then
    echo 'mutants.sh: Python 3.11 or later is missing; install it (apt-get install python3)' >&2
    exit 2
fi
if ((only_check)); then
    python3 tests/mutants/plant.py
    printf 'all %d planted bugs fit the source\n' "$(all_bugs | wc -l)"
    exit
fi

target=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
copy=$target/tmp/planted
python3 tests/mutants/plant.py --below "$target/tmp"
if ((only_copy)); then
    printf '%s\n' "$copy"
    exit
fi

chosen=$(chosen_bugs)
for bug in $chosen; do
    if ((quick && ${#named[@]} == 0)) && [[ -n $(tests_for "$bug") ]]; then continue; fi
    bugs+=("$bug")
done
if ((${#bugs[@]} == 0)) && [[ -n $since ]]; then
    echo "the changes since ${since:0:7} touch no planted bug"
    exit
fi

tests=(simulation)
if ((${#seed[@]} == 0)); then
    for bug in "${bugs[@]}"; do
        read -r test _ < <(tests_for "$bug" && echo)
        tests+=("${test:-simulation}")
    done
fi
mapfile -t tests < <(printf '%s\n' "${tests[@]}" | sort -u)

# Build all tests at once, so that cargo compiles them in parallel, and then ask for their paths. A separate target
# directory keeps a program with bugs from being mistaken for Keva.
build=(cargo test --manifest-path "$copy/Cargo.toml" --target-dir "$target/mutants"
    --locked --quiet --profile sim --no-run "${tests[@]/#/--test=}")
build=("${build[@]/#--test=lib/--lib}")
"${build[@]}"
declare -A programs=()
while read -r test program; do
    programs[${test/#keva/lib}]=$program
done < <("${build[@]}" --message-format=json |
    sed -nE 's/.*"kind":\["(test|lib)"\][^}]*"name":"([^"]*)".*"executable":"([^"]*)".*/\2 \3/p')
for test in "${tests[@]}"; do
    [[ -x ${programs[$test]:-} ]] || {
        printf 'mutants.sh: cargo does not say where the program of %s is: %s\n' "$test" "${programs[$test]:-}" >&2
        exit 1
    }
done
simulation=${programs[simulation]}

if ((${#seed[@]} > 0)); then
    KEVA_MUTANT=${bugs[0]} exec "$simulation" "${seed[@]}" "${plan[@]}" "${showing[@]}"
fi

results=$(mktemp -d)
trap 'rm -rf -- "$results"' EXIT

# A test that fails anyway would seem to find every bug.
for bug in "${bugs[@]}"; do tests_for "$bug"; done | sed '/^$/d' | sort -u | while read -ra words; do
    if ! KEVA_MUTANT='' "${programs[${words[0]}]}" "${words[@]:1}" >"$results/no bug" 2>&1 </dev/null; then
        tail -n 20 "$results/no bug" >&2
        printf 'mutants.sh: the test "%s" fails without a planted bug; repair that first\n' "${words[*]}" >&2
        exit 1
    fi
done

# look_with_test BUG PROGRAM ARGUMENT...
look_with_test() {
    local output
    if output=$(KEVA_MUTANT=$1 "${programs[$2]}" "${@:3}" 2>&1); then
        print_row "$1" none "the test $2 passes"
        return 1
    fi
    print_row "$1" - "test $2: $(sed -n '/ panicked at /{n;p;q}' <<<"$output")"
}

look_with_simulator() {
    local advice=("${plan[@]}") record=$target/mutants/seeds/$1 simulate last output status=0 found notice
    ((${#advice[@]} > 0)) || read -ra advice < <(advice_for "$1" && echo)
    simulate=("$simulation" --porcelain "${advice[@]}")

    if [[ -s $record ]] && last=$(<"$record") && ((last >= start && last < start + seeds)); then
        output=$(KEVA_MUTANT=$1 "${simulate[@]}" --start "$last" --seeds 1 2>&1) || status=$?
    fi
    if ((status == 0)); then
        output=$(KEVA_MUTANT=$1 "${simulate[@]}" --start "$start" --seeds "$seeds" 2>&1) || status=$?
    fi

    read -r found notice <<<"$output"
    if ((status == 0)); then
        print_row "$1" none "$seeds seeds pass"
    elif ((status != 1)) || [[ ! $found =~ ^[0-9]+$ ]]; then
        print_row "$1" none 'the simulator could not run:'
        tail -n 20 <<<"$output"
    elif ! KEVA_MUTANT='' "${simulate[@]}" --start "$found" --seeds 1 >/dev/null 2>&1; then
        print_row "$1" none 'a seed fails without a planted bug; repair that first:'
        echo "  scripts/simulation.sh --seed $found ${advice[*]}"
    else
        if ((${#plan[@]} == 0)); then echo "$found" >"$record"; fi
        print_row "$1" $((found - start + 1)) "$notice"
        return 0
    fi
    return 1
}

print_row() { printf '%-56s %6s  %.110s\n' "$@"; }

# Prints the row of a bug, and succeeds if the bug was found.
look_for() {
    local test
    read -ra test < <(tests_for "$1" && echo)
    if ((${#test[@]} > 0)); then look_with_test "$1" "${test[@]}"; else look_with_simulator "$1"; fi
}

mkdir -p -- "$target/mutants/seeds"
print_row bug seeds 'what was noticed'
for bug in "${bugs[@]}"; do
    while (($(jobs -rp | wc -l) >= jobs)); do
        wait -n || true
    done
    look_for "$bug" && touch -- "$results/$bug.found" &
done
wait

missed=()
for bug in "${bugs[@]}"; do
    if [[ ! -e $results/$bug.found ]]; then missed+=("$bug"); fi
done
if ((${#missed[@]} > 0)); then
    printf 'mutants.sh: not found: %s\n' "${missed[*]}" >&2
    exit 1
fi
printf 'all %d bugs were found\n' "${#bugs[@]}"
