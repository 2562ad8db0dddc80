//! The simulator runs whole clusters in one thread: the production code of the nodes, with virtual time, a faulty network
//! and faulty disks. A seed decides everything that happens, so every failure can be repeated. `scripts/sim.sh --help` says
//! how to run it. Some runs also have the production code of the client, on threads that take turns with the simulator.
//!
//! A run has two phases. First, clients send requests while faults happen. Then the faults end, the cluster must recover
//! in time, and the history of all requests is checked. Times are virtual microseconds; ticks only order the history.
//!
//! # Files
//!
//! | files | what they do |
//! |---|---|
//! | `arguments`, `runner`, `range`, `failure`, `shrink` | run one seed or many, report a failure, and reduce it |
//! | `suite`, `corpus` | the named tests of `cargo test`; a seed for each situation that once showed a bug |
//! | `directed`, `checks/allowances` | tests without a seed, for the situations that seeds reach too rarely |
//! | `plan`, `classes` | what a seed decides: nodes, load, kinds of faults |
//! | `world`, `env`, `ending` | the event loop of one run, its event queue, and its end; **start reading here** |
//! | `node`, `turn`, `hosts` | a host and its clocks; one turn of its process; starts, crashes and replaced disks |
//! | `network`, `sockets` | TCP connections, and the sockets that the nodes get |
//! | `faults`, `storms`, `damage`, `visits` | random faults; faults aimed at elections; disk damage; foreign directories |
//! | `resends` | a fault: followers resend their writes to a new leader at once, so a log may hold a write twice |
//! | `users`, `requests`, `retries`, `listings`, `answer` | clients that read and write, and the checks of their responses |
//! | `watchers`, `operators` | watches and long polls; backups, leadership transfers and removals |
//! | `holders`, `claims`, `call` | clients that renew keys and wait in line, and the checks of their responses |
//! | `auditors`, `audits` | clients that read the history and forget values, and the checks of their responses |
//! | `real_clients` | `keva::client` with its writes, locks and watches; all other clients share no code with it |
//! | `alarm` | when a client acts next |
//! | `script`, `troubles` | a client that tries the nodes in turn; it must get through while one node is in trouble |
//! | `full_disk`, `outages`, `survivor` | final phases of some runs: a full disk, long outages, `keva recover` |
//! | `quiet_lines`, `long_leases`, `errands` | more final phases: a line without faults, leases of minutes; their requests |
//! | `close_renewals` | a final phase: a key stays if its renewal has reached the leader in time |
//! | `long_deletion` | a final phase: responses that pass a long deletion are true at their revisions |
//! | `secrets` | a final phase: forgotten values leave all files of all disks |
//! | `all_disks_full` | a final phase: the versions must shrink while no node has space |
//! | `stalled_backup` | the last of them: a node installs a snapshot while its client does not read a backup |
//! | `old_copy`, `unchecked` | instead of `survivor`: a disk from before the growth returns; both run without clients |
//! | `cuts` | no seeds: under every pattern of cut links, the cluster survives the losses that its status promises |
//! | `marks`, `situations` | counters of rare events, which show what the runs have covered; those for the corpus |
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
//! | `leases`, `lines` | the part of that state machine that renews keys and hands them over |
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
//! The checks of the real client are in `real_clients/`:
//!
//! | files | what must hold |
//! |---|---|
//! | `time_limit`, `host` | a call ends in its time, and soon after a signal; the client never spins |
//! | `write_checks` | success, a refusal and "not applied" are true, and stay true; no write is applied twice |
//! | `lock_checks` | until `kill_at` a lock is its holder's, and slots are not exceeded; a key that was given up is gone |
//! | `watch_checks` | a watch has no gap and no repeat; a set is the state at its revision |
//! | `failover` | one host has an address; no lock is released while its service runs; no claim comes early |
//! | `rollout` | a bad change stays with one serving host, and none keeps it; a good change reaches all hosts |
//!
//! # How to add a fault
//!
//! 1. In `classes`, append a variant to `Class` and to `CLASSES`. Its position selects its random stream, so inserting it
//!    elsewhere would change all seeds. Add its name to the help of `scripts/sim.sh`.
//! 2. Give it an interval in `Faults::schedule`, and an effect in `Faults::strike`. Draw only from `Faults::rng` of the new
//!    class. Ask `Checks::may_harm` before you destroy data.
//! 3. End any lasting effect in `World::calm_down`.
//! 4. Add a `Mark` for the situation that it should cause, before `AddressAdded`. Then `scripts/sim.sh --marks` fails if
//!    that never happens.
//!
//! # How to add an operation
//!
//! 1. In `requests`, draw it in `Chooser::choose`, and encode it in `write_command`. To keep existing seeds unchanged, draw
//!    it only in runs with a new `Class`.
//! 2. Compute its effect in `Model::execute`, without the product's code, and compare the response in `check_write`.
//! 3. In `checks/record`, let `tag_of` find its tag, so that the check notices if it is applied twice.

mod alarm;
mod all_disks_full;
mod answer;
mod arguments;
mod auditors;
mod audits;
mod call;
mod checks;
mod claims;
mod classes;
mod close_renewals;
mod cuts;
mod damage;
mod directed;
mod ending;
mod env;
mod errands;
mod failure;
mod faults;
mod full_disk;
mod holders;
mod hosts;
mod incidents;
mod listings;
mod long_deletion;
mod long_leases;
mod marks;
mod network;
mod node;
mod old_copy;
mod operators;
mod outages;
mod plan;
mod quiet_lines;
mod range;
mod real_clients;
mod requests;
mod resends;
mod retries;
mod runner;
mod script;
mod secrets;
mod shrink;
mod situations;
mod sockets;
mod stalled_backup;
mod storms;
mod suite;
mod survivor;
mod troubles;
mod turn;
mod unchecked;
mod users;
mod visits;
mod watchers;
mod world;

use std::process::ExitCode;

use clap::Parser as _;

use crate::arguments::{CommandLine, Options};

fn main() -> ExitCode {
    let CommandLine { options, mut harness, more_names } = CommandLine::parse_from(std::env::args().skip(1));
    full_disk::count_lines(options.as_ref().is_some_and(|options| options.is_tracing));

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
    match options.seed {
        Some(seed) if options.is_shrinking => shrink::shrink(&options.run(seed)),
        Some(seed) => options.run(seed).test_and_print(options.is_tracing),
        None => range::run_range(options),
    }
}
