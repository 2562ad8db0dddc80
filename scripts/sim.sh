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
Usage: scripts/sim.sh [OPTIONS]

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
                   with --seed: fail unless that run has them. tests/simulation/marks.rs has the names
  --twice          run each seed twice, and fail if the runs differ
  --cuts           instead of seeds: compare the status with the cluster, for every pattern of cut links
  --seed N         run this seed only
  --trace          with --seed: print all that happens
  --shrink         with --seed: look for fewer faults, operations, users, keys and nodes that fail too
  --only KIND,...  these kinds of faults and load, instead of those that the seed chooses
  --with KIND,..., --without KIND,...
                   switch a kind of fault on or off: Delay Loss Reset Cut Narrow Partition OneWay Drift Leap
                   Pause Kill PowerCut CrashPoint CrashAll RecoveryCrash Torn SyncError DiskFull Rot SlowDisk
                   Stop HangUp Large Storm Wipe Echo Falter Freeze Misdirect RollBack Bulk Lag
                   Foreign Growth Removals Copy Contacts Namesake Survivor
                   Movement Suspend LongPause LongCut OneLine Memory Upgrade Level3 Tiebreakers,
                   Suspicion (early elections, as without wait_time), OldCopy (a disk from before the growth returns),
                   FewAnswers (tiny limits for the answers to idempotency keys),
                   Resend (followers send their writes to a new leader at once, as the first release does),
                   Strangers (a second cluster and a web server among the endpoints of RealClients);
                   or a kind of load: Rich (counters, appends, transactions, prefixes), Lives (keys that
                   expire), Repeats (idempotency keys), Lists (listings), Follow (watches, long polls),
                   Backups (snapshots for clients, content types), HandOvers (leadership transfers),
                   Scripts (changing tokens, Terraform, Patroni; must get through while one node is in trouble),
                   Leases (renewals of keys and prefixes), Lines (waiting for locks and slots),
                   History (writers, versions, forget),
                   RealClients (the client of the keva commands, on hosts that sleep and links that break),
                   Failover (real clients with floating addresses or a stop command; only with --with),
                   Rollout (real clients try good and bad changes, one host at a time; only with --with),
                   Services (real clients report a worker and a job, and the nodes judge them; only with --with);
                   or a final phase: LostReplies (with RealClients: every reply is lost for minutes),
                   Secrets (with History: the disks are searched for forgotten values),
                   CloseRenewals (with Leases: renewals wait at the leader while their deadlines pass),
                   LongDeletion (with Leases: requests pass the deletion of many keys)
  --nodes N, --users N, --keys N, --operations N, --election-ms N
                   override what the seed decides; the election timeout is from 50 to 400
  -h, --help       print this

Examples:
  scripts/sim.sh --keep-going --start 1             the same seeds each time: checks a change
  scripts/sim.sh --keep-going --seeds 20000         new seeds each time: searches for unknown failures
  scripts/sim.sh --seed 4711 --without Rot --trace
  scripts/sim.sh --reach TornTailCut --only PowerCut,Torn
TEXT
}

check_options "$@"
# The simulator would ignore it, as the name of a test.
if (($# > 0)) && [[ $1 != -* ]]; then
    printf 'sim.sh: there is no option %s; see scripts/sim.sh --help\n' "$1" >&2
    exit 2
fi

cd -- "$ROOT"
# A later option replaces an earlier one.
exec cargo test --locked --quiet --profile sim --test simulation -- --seeds 2000 --jobs 2 "$@"
