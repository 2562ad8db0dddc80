//! The simulator runs whole clusters in one thread: the production code of the nodes, with virtual time, a faulty network
//! and faulty disks. A seed decides everything that happens, so every failure can be repeated. `scripts/simulation.sh --help` says
//! how to run it. Some runs also have the production code of the client, on threads that take turns with the simulator.
//!
//! A run has two phases. First, clients send requests while faults happen. Then the faults end, the cluster must recover
//! in time, and the history of all requests is checked. Times are virtual microseconds; ticks only order the history.
//!
//! # Folders
//!
//! | folder | what it has |
//! |---|---|
//! | `runner` | the command line, the named tests, and what a seed decides |
//! | `cluster` | hosts, nodes and the network; **start reading** at the event loop in `cluster/world.rs` |
//! | `faults` | the random faults of the first phase |
//! | `workloads` | the clients |
//! | `scenarios` | scripted situations, mostly at the end of a run |
//! | `checks` | the invariants |
//!
//! # What is checked
//!
//! A failed check panics. The checks in `checks/` run after every step that can affect them:
//!
//! | files | what must hold |
//! |---|---|
//! | `safety`, `members`, `leadership` | Raft's safety properties, and the rules for membership changes and transfers |
//! | `promises`, `durable` | a vote or an acknowledgement is on the disk before it is sent |
//! | `record`, `model`, `stream`, `backup` | responses, watches and backups match a second state machine |
//! | `transactions`, `leases`, `queues` | the parts of that state machine that run transactions, renew keys and hand them over |
//! | `versions` | the part that keeps versions; those of the nodes are true, the same everywhere, and within the budget |
//! | `record` | the revision of a reply is committed when the node sends it |
//! | `writers` | a write names its client and its leader's time; a client sees only writers of keys that it may write |
//! | `renewals`, `locks` | no renewed key expires early; slots are not exceeded, and no waiter is overtaken |
//! | `dropped_outcomes` | a write whose outcome was dropped early is not executed again |
//! | `order` | at the end: the order of the log agrees with real time |
//! | `ttl`, `late_writes` | no key expires early, and no abandoned write overwrites a much newer one |
//! | `snapshots` | snapshots are the same on all nodes, and disk usage is bounded |
//!
//! `checks/harm` keeps the faults within what Raft can survive.
//!
//! The checks of the real client are in `workloads/real_clients`:
//!
//! | files | what must hold |
//! |---|---|
//! | `time_limit`, `host` | a call ends in its time, and soon after a signal; the client never spins |
//! | `write_checks` | success, a refusal and "not applied" are true, and stay true; no write is applied twice |
//! | `lock_checks` | until `kill_at` a lock is its holder's, and slots are not exceeded; a key that was given up is gone |
//! | `watch_checks` | a watch has no gap and no repeat; a set is the state at its revision |
//! | `failover` | one host has an address; no lock is released while its service runs; no claim comes early |
//! | `rollout` | a bad change stays with one serving host, and none keeps it; a good change reaches all hosts |
//! | `services` | the verdict on a service agrees with what its hosts really do |
//!
//! # How to add a fault
//!
//! 1. In `runner/classes`, append a variant to `Class`. `Class::percent` says how many seeds get it.
//! 2. Give it an interval in `Faults::schedule`, and an effect in `Faults::strike`. Draw only from `Faults::rng` of the new
//!    class. Ask `Checks::may_harm` before you destroy data.
//! 3. End any lasting effect in `World::calm_down`.
//! 4. Add a `Mark` for the situation that it should cause, before `AddressAdded`. Then `scripts/simulation.sh --marks` fails if
//!    that never happens.
//!
//! # How to add an operation
//!
//! 1. In `workloads/requests`, draw it in `Chooser::choose`, and encode it in `write_command`. To keep existing seeds unchanged, draw
//!    it only in runs with a new `Class`.
//! 2. Compute its effect in `Model::execute`, without the product's code, and compare the response in `check_write`.
//! 3. In `checks/record`, let `tag_of` find its tag, so that the check notices if it is applied twice.

mod checks;
mod cluster;
mod faults;
mod runner;
mod scenarios;
mod workloads;

use std::process::ExitCode;

use clap::Parser as _;

use crate::runner::arguments::{CommandLine, Options};
use crate::runner::{corpus, failure, range, shrink, suite};
use crate::scenarios::cuts;

fn main() -> ExitCode {
    let CommandLine { options, mut harness, more_names } = CommandLine::parse_from(std::env::args().skip(1));
    cluster::logger::count_lines(options.as_ref().is_some_and(|options| options.is_tracing));

    if let Some(options) = options {
        if let Some(name) = harness.filter {
            eprintln!("warning: the options choose the seeds, so {name} is ignored; use --seed N");
        }
        failure::record_panics();
        if run_chosen_seeds(&options) {
            return ExitCode::SUCCESS;
        }
        return ExitCode::FAILURE;
    }
    let mut tests = suite::tests();
    suite::select(&mut tests, &mut harness, more_names);
    failure::record_panics();
    libtest_mimic::run(&harness, tests).exit_code()
}

/// Returns whether all checks passed.
fn run_chosen_seeds(options: &Options) -> bool {
    if options.tries_cuts {
        return cuts::try_all_cuts();
    }
    if options.updates_corpus {
        return corpus::update(options);
    }
    match options.seed {
        Some(seed) if options.is_shrinking => shrink::shrink(&options.run(seed)),
        Some(seed) => options.run(seed).test_and_print(options.is_tracing),
        None => range::run_range(options),
    }
}
