#!/usr/bin/env bash
# Checks a node's responses against its OpenAPI description: see --help.
# Needs Rust, curl, and Python 3 with venv. The first run also needs network access.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/api.sh [OPTIONS]

Starts a cluster on this machine, and lets Schemathesis (https://schemathesis.io) generate requests from its
/v1/openapi.json: valid ones, invalid ones, and sequences. Every response must match the description in status,
media type, headers and body. Malformed requests must be refused, and no request may cause a server error.
The first half of a run uses all parameters. The second half uses only parameters that can be combined, and also
checks that no well-formed request is refused as malformed.

Before that, openapi-python-client generates a client from the description. It must have every operation, and values
must pass through it byte for byte.

Not tested: watches with GET (they never end; HEAD is tested), waits of more than 20 ms, timeouts of less
than 4 s. A run has no time limit, but fails if it makes no request for five minutes.

Both tools are installed from PyPI the first time, into target/api, in the versions that tests/integrations/api/requirements.txt
names.

Exit code: 0 if all checks pass, 1 if one fails, 2 for wrong usage, 3 if the tools cannot be installed.

Options:
  --nodes N       how many nodes, 1 to 9 [default: 3]
  --seed S        a whole number; the same seed and responses give the same requests [default: 1]
  --seeds N       that many runs, with the seeds from S on [default: 1]
  --examples N    most cases for each operation and kind of test [default: 15]
  -h, --help      print this

Environment:
  KEVA_BIN        the program to run, instead of building one

Examples:
  scripts/api.sh
  scripts/api.sh --seeds 10 --examples 300
TEXT
}

die() {
    printf 'api.sh: %s\n' "$1" >&2
    exit "${2:-1}"
}

nodes=3
seed=1
seeds=1
examples=15
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --nodes | --seed | --seeds | --examples)
        (($# > 1)) || die "$1 takes a value; see scripts/api.sh --help" 2
        [[ $2 =~ ^[1-9][0-9]{0,8}$ ]] || die "$1 takes a whole number from 1 on, not '$2'; see scripts/api.sh --help" 2
        declare "${1#--}=$2"
        shift
        ;;
    *) die "there is no option $1; see scripts/api.sh --help" 2 ;;
    esac
    shift
done
((nodes <= 9)) || die "--nodes takes 1 to 9, not '$nodes'; see scripts/api.sh --help" 2

cd -- "$ROOT"
readonly venv=$CARGO_TARGET_DIR/api/venv
# shellcheck source=tests/harness/cluster.bash
source "$ROOT/tests/harness/cluster.bash"

# One half of a run. Arguments: the seed, and `all` or `apart` for the parameters to use (see hooks.py).
run() {
    local log=$SCRATCH/seed-$1-$2.log code=0 unchecked=()
    if [[ $2 == all ]]; then unchecked=(--exclude-checks positive_data_acceptance); fi
    (
        export KEVA_SEED=$1 KEVA_PARAMETERS=$2 SCHEMATHESIS_HOOKS=$ROOT/tests/integrations/api/hooks.py
        "$venv/bin/schemathesis" \
            --config-file "$ROOT/tests/integrations/api/schemathesis.toml" --no-color run "$url/v1/openapi.json" \
            --seed "$1" --max-examples "$examples" --continue-on-failure ${unchecked[@]+"${unchecked[@]}"}
    ) >"$log" 2>&1 || code=$?
    if ((code != 0)); then
        # Requests may be long, so cut the lines.
        cut -c 1-300 -- "$log" >&2
        die "seed $1: a request was not answered as /v1/openapi.json says"
    fi
    local line
    line=$(grep -E --max-count 1 '^  [0-9]+ generated' -- "$log") || die "seed $1: no request was sent; see $log"
    printf 'seed %s, parameters %s: %s cases, no failure\n' "$1" "$2" "$(grep -oE --max-count 1 '[0-9]+' <<<"$line" | head -n 1)"
}

try_generated_client() {
    local log=$SCRATCH/generator.log
    # The generator formats its code with a program that it looks for in PATH.
    PATH=$venv/bin:$PATH openapi-python-client generate --url "$url/v1/openapi.json" --meta none \
        --output-path "$SCRATCH/keva_client" >"$log" 2>&1 || die "no client can be generated; see $log"
    PYTHONPATH=$SCRATCH "$venv/bin/python" "$ROOT/tests/integrations/api/generated_client.py" "$url" ||
        die "the generated client does not work; see $log"
    echo 'the generated client works'
}

install_python_tools tests/integrations/api/requirements.txt "$venv" || exit 3
need curl
find_program
enter_scratch
trap 'exit 130' INT TERM
# Otherwise Python leaves a compiled hooks.py in the source tree.
export PYTHONDONTWRITEBYTECODE=1
start_nodes "$nodes" "cluster = 'api'"
url=http://$NETWORK.1:8380
try_generated_client
for ((one = seed; one < seed + seeds; one++)); do
    run "$one" all
    run "$one" apart
done
