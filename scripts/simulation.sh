#!/usr/bin/env bash
# Simulates whole clusters with every kind of fault: see --help.
# Needs Rust.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/simulation.sh [OPTIONS]

Runs clusters of one to seven nodes in virtual time: the real protocol, storage, frames and HTTP code over a
network and disks that fail in every way. One number, the seed, decides everything that happens. Stops at the
first seed that fails a check, and prints how to reproduce it. tests/simulation/main.rs has a map of the code.

Options:
  --seeds N        how many seeds to run [default: 2000]
  --start N        the first of them [default: from the clock]
  --jobs N         how many at a time [default: 2]
  --keep-going     finish the range despite failures, and list the failed seeds by check
  --marks          fail if one of the counted rare events never happened; needs a few thousand seeds
  --reach MARK,... find the first seed with these rare events, and print its line for tests/simulation/corpus;
                   with --seed: fail unless that run has them. tests/simulation/runner/marks.rs has the names
  --update-corpus  give a new seed to each line of the corpus that misses its marks. Each search begins at seed 1, and
                   --seeds limits it. A seed that fails a check is reported, and stays
  --twice          run each seed twice, and fail if the runs differ
  --cuts           instead of seeds: compare the status with the cluster, for every pattern of cut links
  --seed N         run this seed only
  --trace          with --seed: print all that happens
  --shrink         with --seed: look for fewer faults, operations, users, keys and nodes that fail too
  --only KIND,...  these kinds of faults and load, instead of those that the seed chooses
  --with KIND,..., --without KIND,...
                   switch kinds on or off, such as PowerCut or Partition. tests/simulation/runner/classes.rs describes
                   them all. No seed chooses these loads of real clients by itself:
                     Failover   floating addresses, or a service with a stop command
                     Rollout    good and bad changes, tried by one host at a time
                     Services   reports of a worker and a job, and the verdict of the nodes
                     Moves      a worker that an operator moves, on hosts that are drained or preferred
                     Jobs       calls of keva once, whose runs are slow, fail and crash
                     Pushes     pushes of one folder that race and are killed, and its readers
  --nodes N, --users N, --keys N, --operations N, --election-ms N
                   override what the seed decides; the election timeout is from 50 to 400
  -h, --help       print this

Examples:
  scripts/simulation.sh --keep-going --start 1             the same seeds each time: checks a change
  scripts/simulation.sh --keep-going --seeds 20000         new seeds each time: searches for unknown failures
  scripts/simulation.sh --seed 4711 --without BitRot --trace
  scripts/simulation.sh --reach TornTailCut --only PowerCut,TornWrite
TEXT
}

check_options "$@"
# The simulator would ignore it, as the name of a test.
if (($# > 0)) && [[ $1 != -* ]]; then
    printf 'simulation.sh: there is no option %s; see scripts/simulation.sh --help\n' "$1" >&2
    exit 2
fi

cd -- "$ROOT"
# A later option replaces an earlier one.
exec cargo test --locked --quiet --profile sim --test simulation -- --seeds 2000 --jobs 2 "$@"
