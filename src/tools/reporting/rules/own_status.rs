//! The status of one wrapper process, in memory. The wrapper records each event here, and a `Reporter` writes the
//! newest status to the cluster.

use std::collections::VecDeque;
use std::time::Duration;

use crate::client::host::BootTime;
use crate::client::lock::LockKey;
use crate::common::services::{
    AwaitedMount, CRASH_LOOP_FAILURES, Candidacy, Kind, LONG_RUN_S, LockUse, Reason, ReportedState, Setup,
};

/// A command that fails within this time of its start counts as a failed start.
pub(crate) const START_TIME: Duration = Duration::from_secs(10);
/// How many ended runs the process remembers until it can write them to the cluster. That is enough for the failures
/// that show a crash loop, and for one stop by a signal.
const ENDS_MAX: usize = CRASH_LOOP_FAILURES + 1;

/// What a wrapper process knows about its own service: its state, its current run, and how its last runs ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnStatus {
    pub(in crate::tools) kind: Kind,
    pub(super) has_command: bool,
    /// The current state. `None` before a job runs, and from the end of a run or a wait until the next state is set.
    state: Option<ReportedState>,
    pub(super) since: BootTime,
    pub(super) lock: Option<LockUse>,
    pub(super) call: Option<OwnCall>,
    pub(super) run: Option<OwnRun>,
    pub(super) ends: VecDeque<OwnEnd>,
    /// Whether the command's program is missing or not executable. A standby would queue for the lock even then, so its
    /// report must show the problem.
    pub lacks_program: bool,
    pub candidacy: Candidacy,
    pub(crate) address_checksum: Option<u32>,
    /// The checksum of what `keva lock` runs, or of the key of `keva once`.
    pub checksum: Option<u16>,
    /// See [`Record::runner_checksum`](crate::common::services::Record::runner_checksum).
    pub runner_checksum: u32,
    pub setup: Setup,
    has_exited: bool,
}

/// One invocation of `keva once`, whether it runs the job or skips it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct OwnCall {
    pub(super) at: BootTime,
    pub(super) period: String,
    pub(super) limit: Duration,
    /// The revision at which this invocation of `keva once` created the job's key. `None` if it skips the job.
    pub(super) revision: Option<u64>,
}

/// One run of the service under this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OwnRun {
    pub(super) began_at: BootTime,
    pub(super) was_active: bool,
}

/// How and when a run of this process, or its wait for the lock, has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OwnEnd {
    /// The sequence number of this end within the process, from 1.
    pub(super) number: u64,
    pub(super) at: BootTime,
    pub(super) reason: Reason,
    /// The run that has ended. `None` if the process was only waiting.
    pub(super) run: Option<OwnRun>,
    pub(super) is_failed_start: bool,
}

impl OwnEnd {
    /// Whether the run counts as failed when deciding if the host is flapping (failing repeatedly).
    pub(super) fn is_failure(&self) -> bool {
        let was_long =
            self.run.is_some_and(|run| run.was_active && self.at.since(run.began_at).as_secs() >= LONG_RUN_S);
        self.reason.is_failure() && !(self.reason == Reason::SUCCESS && was_long)
    }
}

impl OwnStatus {
    #[must_use]
    pub fn new(now: BootTime, kind: Kind, has_command: bool) -> OwnStatus {
        OwnStatus {
            kind,
            has_command,
            state: if kind == Kind::Once { None } else { Some(ReportedState::Starting) },
            since: now,
            lock: None,
            call: None,
            run: None,
            ends: VecDeque::new(),
            lacks_program: false,
            candidacy: Candidacy::default(),
            address_checksum: None,
            checksum: None,
            runner_checksum: 0,
            setup: Setup::default(),
            has_exited: false,
        }
    }

    /// Records that the process is about to wait for this lock.
    pub fn join(&mut self, now: BootTime, lock: &LockKey) {
        let has_slots = lock.slots.is_some();
        let name = if has_slots { lock.key.trim_end_matches(&lock.value) } else { &lock.key };
        self.lock = Some(LockUse { name: name.to_owned(), has_slots, value: lock.value.clone() });
        self.set(now, ReportedState::Waiting);
    }

    /// Records that the holder waits until another host has released a mount.
    pub(crate) fn await_mount(&mut self, now: BootTime, mount: AwaitedMount) {
        // The wait is no part of a run, or a start that fails after it would look like a long run.
        self.run = None;
        self.setup.awaited_mount = Some(mount);
        self.set(now, ReportedState::Waiting);
    }

    /// Records that `keva once` has tried to create the key of `period`. `revision` is set if it succeeded, and so runs
    /// the job.
    pub fn call(&mut self, now: BootTime, period: &str, limit: Duration, revision: Option<u64>) {
        self.call = Some(OwnCall { at: now, period: period.to_owned(), limit, revision });
        if revision.is_some() {
            self.set(now, ReportedState::Active);
        }
    }

    /// Sets the state. `Starting`, `Active` and `Outdated` begin a run if none is open; it lasts until
    /// [`OwnStatus::end`].
    pub fn set(&mut self, now: BootTime, state: ReportedState) {
        let is_active = matches!(state, ReportedState::Active | ReportedState::Outdated(_));
        if is_active || state == ReportedState::Starting {
            let run = self.run.get_or_insert(OwnRun { began_at: now, was_active: false });
            run.was_active |= is_active;
        }
        if self.state.replace(state) != Some(state) {
            self.since = now;
        }
    }

    /// Records that the service is unhealthy while the process goes on. The run ends only if it was active, because a
    /// slow start is not a failure.
    pub fn fall_sick(&mut self, now: BootTime, reason: Reason) {
        if self.run.is_some_and(|run| run.was_active) {
            self.end(now, reason);
        }
        self.set(now, ReportedState::Sick(reason));
    }

    /// Records the end of a run, or of a wait for the lock. Further calls are ignored until a new state is set.
    pub fn end(&mut self, now: BootTime, reason: Reason) {
        if self.state.take().is_none() {
            return;
        }
        let run = self.run.take();
        // The host gave up the lock before it was active. That must not clear an earlier failed start.
        if reason == Reason::Claimed && !run.is_some_and(|run| run.was_active) {
            return;
        }
        let is_early = run.is_some_and(|run| !run.was_active || now.since(run.began_at) < START_TIME);
        let is_of_command =
            matches!(reason, Reason::Exited { .. } | Reason::NotStarted | Reason::CheckFailed);
        let is_failed_start = self.has_command && is_of_command && is_early;

        self.since = now;
        self.ends.push_back(OwnEnd { number: self.end_count() + 1, at: now, reason, run, is_failed_start });
        if self.ends.len() > ENDS_MAX {
            self.ends.pop_front();
        }
    }

    /// Records that the process is exiting, so that its report is deleted.
    pub fn exit(&mut self) {
        self.has_exited = true;
    }

    #[must_use]
    pub fn has_exited(&self) -> bool {
        self.has_exited
    }

    pub(super) fn end_count(&self) -> u64 {
        self.ends.back().map_or(0, |end| end.number)
    }

    /// Whether there is anything to report. An invocation of `keva once` that has not reached the cluster must not be
    /// recorded.
    #[must_use]
    pub fn has_facts(&self) -> bool {
        self.kind != Kind::Once || self.call.is_some()
    }

    /// The state to write into the report. `None` if this process must have no report now.
    pub(super) fn reported_state(&self) -> Option<ReportedState> {
        if self.has_exited {
            return None;
        }
        match self.state {
            None if self.kind != Kind::Once => Some(ReportedState::Stopping),
            Some(ReportedState::Waiting) if self.lacks_program || self.setup.lacks_unit => {
                Some(ReportedState::Sick(Reason::NotStarted))
            }
            state => state,
        }
    }
}
