//! Chaos: real processes are killed, paused and stopped, and their links fail, while clients use all nodes. A seed
//! determines the faults of each round. After every round the cluster must recover in bounded time, no acknowledged
//! write may be lost or applied twice, and the clients' history must be linearizable. The simulator checks watches,
//! TTLs and transactions under faults.
//!
//! Some clients of the history use Patroni's requests. Other clients compete for a state as Terraform does, or wait in
//! line for a lock and for slots.
//!
//! The tests here are short. `scripts/chaos.sh` runs the same for any length of time.

#![allow(unreachable_pub, reason = "modules of one program")]

#[cfg(feature = "tls")]
mod architectures;
mod fault;
mod locks;
mod options;
mod read_back;
mod run;
mod tally;
mod terraform;

use std::path::PathBuf;
use std::time::Duration;

use fault::FaultKind;
use options::{Options, WAIT_TIME_MS};
use support::cluster::report;

#[test]
fn short_chaos_loses_and_doubles_nothing() {
    short_chaos(Some(WAIT_TIME_MS), &FaultKind::ALL);
}

#[test]
fn short_chaos_without_wait_time_loses_and_doubles_nothing() {
    // These faults make a node silent. The others notice a killed node at once.
    short_chaos(None, &[FaultKind::Pause, FaultKind::Isolate, FaultKind::OneWay, FaultKind::Split]);
}

fn short_chaos(wait_time_ms: Option<u64>, faults: &[FaultKind]) {
    let options = Options {
        nodes: 3,
        rounds_min: 3,
        duration: Duration::ZERO,
        seed: 1,
        faults: faults.to_vec(),
        wait_time_ms,
        directory: PathBuf::from(env!("CARGO_TARGET_TMPDIR")),
    };
    let total = run::run(&options);
    report(&format!("chaos: {total}"));
    assert!(total.kills > 0 && total.other_faults > 0, "there were no faults: {total}");
    assert!(total.operations > run::OPERATIONS_MIN, "hardly anything has happened: {total}");
    assert!(total.patroni > 0 && total.terraform_states > 0, "a door was not used: {total}");
    assert!(total.lock_holds > 0 && total.slot_holds > 0, "no client waited in line: {total}");
    assert_eq!(total.violations, 0);
}

/// What `scripts/chaos.sh` runs.
#[test]
#[ignore = "takes as long as CHAOS_MINUTES says; scripts/chaos.sh runs it"]
fn long_chaos_loses_and_doubles_nothing() {
    let options = Options::from_environment();
    report(&format!("chaos: {options}"));
    let total = run::run(&options);
    report(&format!("total: {total}"));
    assert_eq!(total.violations, 0);
}
