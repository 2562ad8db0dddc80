//! Compares the runs of a job with each other, with the log, and with true time.
//!
//! | rule | checked |
//! |---|---|
//! | No two runs overlap while both have their lease | at each start and renewal |
//! | A period that is done gets no further run | at the end |
//! | With `--until-success`, only a success leaves a lasting key | at the end |

use std::collections::BTreeMap;

use crate::checks::record::{Record, value_number};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::workloads::real_clients::lock_checks::tolerance_us;

/// What happens to the run of a client. Times are true microseconds.
#[derive(Debug)]
pub(in crate::workloads::real_clients) enum RunEvent {
    Began {
        key: String,
        until_success: bool,
        lease_ttl_us: u64,
        revision: u64,
        lease_ends_at: u64,
    },
    Renewed {
        lease_ends_at: u64,
    },
    Ended {
        has_succeeded: bool,
    },
    Crashed,
    /// The client has written its success to the cluster.
    Recorded,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RunState {
    Running,
    Succeeded,
    Failed,
    Crashed,
}

#[derive(Debug)]
struct Run {
    /// The key of its period.
    key: String,
    until_success: bool,
    lease_ttl_us: u64,
    /// The entry that has created its keys.
    revision: u64,
    lease_ends_at: u64,
    state: RunState,
    /// The entry from which on its period is done.
    done_from: Option<u64>,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::workloads::real_clients) struct OnceChecks {
    /// By tag.
    runs: BTreeMap<u64, Run>,
}

impl OnceChecks {
    pub(in crate::workloads::real_clients) fn on_event(&mut self, env: &mut Env, tag: u64, event: RunEvent) {
        match event {
            RunEvent::Began { key, until_success, lease_ttl_us, revision, lease_ends_at } => {
                if self.runs.values().any(|run| run.key == key && run.state == RunState::Crashed) {
                    env.mark(Mark::JobRepeatedAfterCrash);
                }
                let done_from = if until_success { None } else { Some(revision) };
                let state = RunState::Running;
                let run = Run { key, until_success, lease_ttl_us, revision, lease_ends_at, state, done_from };
                self.runs.insert(tag, run);
                self.check_overlap(env);
            }
            RunEvent::Renewed { lease_ends_at } => {
                self.run_of(tag).lease_ends_at = lease_ends_at;
                self.check_overlap(env);
            }
            RunEvent::Ended { has_succeeded: true } => {
                env.mark(Mark::JobSucceeded);
                self.run_of(tag).state = RunState::Succeeded;
            }
            RunEvent::Ended { has_succeeded: false } => self.run_of(tag).state = RunState::Failed,
            RunEvent::Crashed => self.run_of(tag).state = RunState::Crashed,
            RunEvent::Recorded => {
                self.run_of(tag).done_from.get_or_insert(env.checks.record.len());
            }
        }
    }

    fn run_of(&mut self, tag: u64) -> &mut Run {
        self.runs.get_mut(&tag).expect("the run has begun")
    }

    fn check_overlap(&self, env: &mut Env) {
        let record = &env.checks.record;
        let latest_now = record.ttls.now + tolerance_us(record, record.ttls.now);
        let running = Vec::from_iter(self.runs.iter().filter(|(_, run)| run.state == RunState::Running));
        let holders = Vec::from_iter(running.iter().filter(|(_, run)| latest_now < run.lease_ends_at));
        assert!(holders.len() <= 1, "runs of a job overlap while their leases hold: {holders:?}");
        if running.len() > 1 {
            env.mark(Mark::JobRanBesideLostLease);
        }
    }

    pub(in crate::workloads::real_clients) fn check_history(&self, record: &Record) {
        for (tag, run) in &self.runs {
            if run.until_success && run.state != RunState::Succeeded {
                check_not_done(record, *tag, run);
            }
            let Some(done_from) = run.done_from else { continue };
            // Wrong clocks of the nodes may let the key expire while a host still calls for its period.
            let has_expired = |revision: u64| has_lasting_key_expired(record, run, revision);
            let repeat = self.runs.values().find(|other| other.key == run.key && other.revision > done_from);
            if let Some(repeat) = repeat {
                assert!(has_expired(repeat.revision), "a period that is done runs again: {run:?} {repeat:?}");
            }
        }
    }
}

/// The run has never given its period's key more than the time to live of a lease.
fn check_not_done(record: &Record, tag: u64, run: &Run) {
    for (index, content) in record.model.versions_from(&run.key, 0) {
        let Some(content) = content else { continue };
        if value_number(&content.value) == Some(tag) {
            let is_short = content.ttl_ms.is_some_and(|ttl_ms| ttl_ms * 1000 <= run.lease_ttl_us);
            assert!(is_short, "entry {index} counts a failed period as done: {run:?}");
        }
    }
}

/// Whether the key of the run's period has expired before `revision`, after it had a longer time to live than a lease.
fn has_lasting_key_expired(record: &Record, run: &Run, revision: u64) -> bool {
    record.model.versions_from(&run.key, 0).windows(2).any(|pair| {
        let (index, _) = pair[1];
        let was_lasting =
            pair[0].1.as_ref().is_some_and(|content| content.ttl_ms > Some(run.lease_ttl_us / 1000));
        was_lasting && index < revision && record.model.expiries.contains(&(index, run.key.clone()))
    })
}
