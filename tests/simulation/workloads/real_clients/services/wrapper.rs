//! A process with `--service`. As in `tools/reporting/mod.rs`, its main thread only changes the status, and a second
//! thread sends the newest one.

use std::time::Duration;

use keva::client::Client;
use keva::client::host::BootTime;
use keva::common::services::{Kind, Reason};
use keva::tools::failover::rules::{Progress, Yielding};
use keva::tools::reporting::rules::{OwnStatus, REPORT_INTERVAL, Reporter, Round};

use super::leftovers::Occupation;
use super::mounts::Mounting;
use super::unit::Condition;
use super::{SECOND_US, Service};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{Shared, SimHost};
use crate::workloads::real_clients::jobs::effect_of;

/// How long the exit waits for the last write.
const EXIT_WAIT_US: u64 = 2 * SECOND_US;

/// What the threads of a process share with each other, and with their unit.
#[derive(Debug)]
pub(super) struct Wrapper {
    pub(super) status: OwnStatus,
    pub(super) condition: Condition,
    pub(super) has_signal: bool,
    pub(super) defers_signal: bool,
    pub(super) must_crash: bool,
    pub(super) exit_by: u64,
    pub(super) facts: ProcessFacts,
    pub(super) occupations: Vec<Occupation>,
    /// A process mounts the disk at most once.
    pub(super) mounting: Option<Mounting>,
    /// The value of its newest tenure.
    pub(super) lock_value: Option<String>,
    /// The main thread has asked the lookout to read the ranks.
    pub(super) is_look_due: bool,
    /// Whether the tenure had begun at that time.
    pub(super) has_begun: bool,
    /// The lookout has found that a waiter may have a higher rank.
    pub(super) may_be_outranked: bool,
    /// The answer of the lookout.
    pub(super) answer: Option<Option<Yielding>>,
    /// How the command of an operator has ended.
    pub(super) progress: Option<Progress>,
}

/// What a process has really done. Times are true microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProcessFacts {
    pub(super) changed_at: u64,
    pub(super) has_reporter: bool,
    pub(super) call: Option<JobCall>,
    pub(super) run: Option<Run>,
    /// The time up to which its lock allows the command to run.
    pub(super) kill_at: u64,
    pub(super) was_terminated: bool,
    /// The reporter had the time to send these. If a fault has come first, the cluster may or may not know them.
    pub(super) is_start_sent: bool,
    pub(super) is_end_sent: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JobCall {
    pub(super) at: u64,
    pub(super) period: u64,
}

/// A run of the command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) revision: u64,
    pub(super) began_at: u64,
    pub(super) ended_at: u64,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Running,
    Succeeded,
    Failed,
    FailedToStart,
    /// By a signal, or for the loss of its lock.
    Stopped,
    /// Together with its wrapper.
    Killed,
}

fn boot_time(now: u64) -> BootTime {
    BootTime(Duration::from_micros(now))
}

impl ProcessFacts {
    pub(super) fn begin_run(&mut self, now: u64, revision: u64) {
        self.run = Some(Run { revision, began_at: now, ended_at: u64::MAX, outcome: Outcome::Running });
        self.changed_at = now;
    }

    /// Only the first end counts.
    pub(super) fn end_run(&mut self, now: u64, outcome: Outcome) {
        if let Some(run) = &mut self.run
            && run.outcome == Outcome::Running
        {
            run.ended_at = now;
            run.outcome = outcome;
            self.changed_at = now;
        }
    }

    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.run.map(|run| run.outcome)
    }
}

impl Wrapper {
    pub(super) fn new(now: u64, service: Service, condition: Condition) -> Wrapper {
        let kind = if service == Service::Worker { Kind::Lock } else { Kind::Once };
        let has_reporter = condition != Condition::Unreporting;
        Wrapper {
            status: OwnStatus::new(boot_time(now), kind, true),
            condition,
            has_signal: false,
            defers_signal: false,
            must_crash: false,
            exit_by: u64::MAX,
            occupations: Vec::new(),
            mounting: None,
            lock_value: None,
            is_look_due: false,
            may_be_outranked: false,
            has_begun: false,
            answer: None,
            progress: None,
            facts: ProcessFacts { changed_at: now, has_reporter, ..ProcessFacts::default() },
        }
    }

    /// Without a command, a signal ends the process from another thread.
    pub(super) fn handle_signal(&mut self, now: u64) {
        if self.has_signal && !self.defers_signal && !self.status.has_exited() {
            self.facts.was_terminated = true;
            self.status.end(boot_time(now), Reason::Signal);
            self.begin_exit(now);
        }
    }

    /// Ends its mount, if it has one.
    pub(super) fn unmount(&mut self, now: u64) {
        if let Some(mounting) = &mut self.mounting {
            mounting.ended_at.get_or_insert(now);
        }
    }

    pub(super) fn begin_exit(&mut self, now: u64) {
        self.status.exit();
        self.exit_by = self.exit_by.min(if self.status.has_facts() { now + EXIT_WAIT_US } else { now });
    }
}

/// The signal of this thread is its waker.
pub(super) fn keep_reporting(host: &SimHost, mut client: Client, service: Service, shared: &Shared<Wrapper>) {
    let mut reporter = Reporter::new(host, service.name());
    loop {
        let mut wrapper = shared.lock();
        wrapper.status.lacks_program = wrapper.condition == Condition::LacksProgram;
        let is_last = wrapper.status.has_exited();
        let has_started = wrapper.facts.run.is_some();
        drop(wrapper);

        match reporter.advance(&mut client.call(), &|| shared.lock().status.clone()) {
            Ok(Round::Again) => continue,
            Ok(Round::Pause) => shared.lock().facts.is_start_sent = has_started,
            Ok(Round::Finished) => {
                let facts = &mut shared.lock().facts;
                facts.is_end_sent = true;
                facts.changed_at = host.true_time();
                return;
            }
            Err(error) => {
                effect_of(host, &error);
                host.mark(Mark::ReportFailed);
                if is_last {
                    return;
                }
            }
        }
        host.pause(REPORT_INTERVAL);
        host.state.lock().signal_at = u64::MAX;
    }
}
