//! Adds the status of one process to the record of its host, which earlier and overlapping processes write too.

use std::mem;

use crate::client::host::BootTime;
use crate::common::services::{End, FLAPPING_GAP_MAX_S, JobCall, JobRecord, OpenRun, Reason, Record, Report};
use crate::tools::reporting::rules::own_status::{OwnCall, OwnEnd, OwnStatus};

/// The pause between two writes of a host's record and report while its service is in a crash loop.
const CRASH_LOOP_PAUSE_S: u64 = 60;
/// A host in a crash loop records few of its failures, to spare the disks. But once its oldest recorded failure has
/// this age, it records a new one at once. Otherwise the record would soon be too old to show the crash loop.
const FAILURE_AGE_MAX_S: u64 = 3 * CRASH_LOOP_PAUSE_S;

/// A reading of a node's wall clock. The host's own may be wrong.
#[derive(Clone, Copy)]
pub(super) struct NodeClock {
    pub(super) second: u64,
    pub(super) read_at: BootTime,
}

/// The inputs for one update of a host's record and of this process's report.
pub(super) struct Recording<'a> {
    pub(super) status: &'a OwnStatus,
    pub(super) process: &'a str,
    pub(super) clock: NodeClock,
    /// The sequence number of the last end of a run that is already written.
    pub(super) recorded_ends: u64,
}

impl NodeClock {
    fn second_at(self, time: BootTime) -> u64 {
        self.second.saturating_sub(self.read_at.since(time).as_secs())
    }
}

impl Recording<'_> {
    fn new_ends(&self) -> impl Iterator<Item = &OwnEnd> {
        self.status.ends.iter().filter(|end| end.number > self.recorded_ends)
    }

    /// Whether to skip this update of the host's record. A host in a crash loop writes rarely, to spare the nodes'
    /// disks.
    pub(super) fn is_held_back(&self, record: &Record) -> bool {
        let now = self.clock.second;
        // A signal is an action of the operator that the record does not show yet.
        if !record.reports_rarely(now) || self.new_ends().any(|end| end.reason == Reason::Signal) {
            return false;
        }

        let age_s = |time: u64| now.saturating_sub(time);
        if self.new_ends().any(OwnEnd::is_failure)
            && let [oldest, .., newest] = record.failures[..]
        {
            return age_s(newest) < CRASH_LOOP_PAUSE_S && age_s(oldest) < FAILURE_AGE_MAX_S;
        }
        age_s(self.clock.second_at(self.status.since)) < CRASH_LOOP_PAUSE_S
    }

    pub(super) fn report(&self) -> Option<Report> {
        Some(Report {
            kind: self.status.kind,
            state: self.status.reported_state()?,
            since: self.clock.second_at(self.status.since),
            lock: self.status.lock.clone(),
            candidacy: self.status.candidacy,
            address_checksum: self.status.address_checksum,
            setup: self.status.setup.clone(),
        })
    }

    /// Merges the status of this process into its host's `record`. `others` are the processes of this host that still
    /// report.
    pub(super) fn add_to(&self, record: &mut Record, others: &[String]) {
        if let Some(run) = record.open_run.take_if(|run| !others.contains(&run.process))
            && run.process != self.process
        {
            if self.is_killed_repeatedly(record) {
                record.on_failure(self.clock.second);
            }
            record.on_vanished(run);
        }
        // Another process of this host has taken this one for dead.
        record.last_end.take_if(|end| end.reason == Reason::Vanished && end.process == self.process);
        if record.replace_runner(self.status.runner_checksum) {
            record.active_at = None;
        }
        match &self.status.call {
            Some(call) => self.add_call(record, call),
            None => self.add_command(record),
        }
        for end in self.new_ends() {
            self.add_end(record, end);
        }

        let Some(run) = self.status.run else { return };
        if record.open_run.as_ref().is_none_or(|other| other.revision <= self.revision()) {
            let began_at = Some(self.clock.second_at(run.began_at));
            record.open_run =
                Some(OpenRun { process: self.process.to_owned(), began_at, revision: self.revision() });
        }
        if run.was_active {
            record.active_at = Some(self.clock.second);
        }
    }

    /// Whether a run that has vanished counts as a failure. It does if the run before it has vanished too, and began
    /// recently and since this host's boot. So a power cut never counts, but a memory limit that kills the wrapper
    /// at each start does. Other hosts would otherwise pass the lock back to this one for ever.
    fn is_killed_repeatedly(&self, record: &Record) -> bool {
        // Only the lock of a program is passed back. A host may run several other wrappers at once, and each takes the
        // rest for dead at its start.
        if !self.status.candidacy.has_program {
            return false;
        }
        let Some(End { reason: Reason::Vanished, began_at: Some(began_at), .. }) = record.last_end else {
            return false;
        };
        let booted_at = self.clock.second_at(BootTime::default());
        began_at >= booted_at && self.clock.second.saturating_sub(began_at) <= FLAPPING_GAP_MAX_S
    }

    fn revision(&self) -> Option<u64> {
        self.status.call.as_ref()?.revision
    }

    /// Records this process's command. The runs of another command prove nothing for it.
    fn add_command(&self, record: &mut Record) {
        let former = mem::replace(&mut record.command_checksum, self.status.checksum);
        if former.is_some() && former != self.status.checksum {
            record.active_at = None;
        }
    }

    fn add_call(&self, record: &mut Record, own: &OwnCall) {
        let at = self.clock.second_at(own.at);
        let mut call = JobCall { at, period: own.period.clone(), first_skip_at: None };
        if own.revision.is_none() {
            let previous = record.job.as_ref().map(|job| &job.call).filter(|call| call.period == own.period);
            call.first_skip_at = previous.and_then(|call| call.first_skip_at).or(Some(at));
        }

        let limit_s = own.limit.as_secs();
        let job = record.job.get_or_insert(JobRecord::uncalled(limit_s, call.at));
        job.is_restored = false;
        if own.revision.is_some() {
            job.run_period = job.run_period.take().max(Some(own.period.clone()));
        }
        // The installation may have been dated by a node whose clock is ahead.
        let was_called = job.was_called();
        if was_called && call.at < job.call.at {
            return;
        }

        job.limit_s = limit_s;
        job.lacks_program = self.status.lacks_program;
        job.key_checksum = self.status.checksum;
        let previous = mem::replace(&mut job.call, call);
        if was_called && previous.period != own.period {
            job.earlier_call = Some(previous);
        }
    }

    fn add_end(&self, record: &mut Record, end: &OwnEnd) {
        let at = self.clock.second_at(end.at);
        let recorded = End {
            reason: end.reason,
            at: Some(at),
            began_at: None,
            ran_s: end.run.map(|run| end.at.since(run.began_at).as_secs()),
            revision: self.revision(),
            process: self.process.to_owned(),
            number: end.number,
        };
        let disproves_host = self.status.has_command && recorded.disproves_host(record.kind);
        record.set_end(recorded);
        if end.is_failed_start || disproves_host {
            record.active_at = None;
        } else if end.run.is_some_and(|run| run.was_active) {
            record.active_at = Some(at);
        }

        if let (Some(job), Some(call)) = (&mut record.job, &self.status.call) {
            if end.reason == Reason::SUCCESS {
                job.success = Some(JobCall { at, period: call.period.clone(), first_skip_at: None });
                // A call that was skipped during this run has come before the success.
                job.call.first_skip_at = None;
            }
            return;
        }
        if end.run.is_some() || end.reason == Reason::Signal {
            record.has_failed_start = end.is_failed_start;
        }
        if end.is_failure() {
            record.on_failure(at);
        } else if end.reason == Reason::Signal {
            record.on_operator_action(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::common::services::{Candidacy, Kind, ReportedState};

    const CRASH: Reason = Reason::Exited { code: 1 };

    fn at(second: u64) -> BootTime {
        BootTime(Duration::from_secs(second))
    }

    /// Merges `status` into `record`. Returns `false` if the write is skipped because of a crash loop.
    fn write(record: &mut Record, status: &OwnStatus, second: u64) -> bool {
        let clock = NodeClock { second, read_at: at(second) };
        let recording = Recording { status, process: "own", clock, recorded_ends: 0 };
        if recording.is_held_back(record) {
            return false;
        }
        recording.add_to(record, &[]);
        true
    }

    fn started(second: u64, state: ReportedState) -> OwnStatus {
        let mut status = OwnStatus::new(at(second), Kind::Lock, true);
        status.set(at(second), state);
        status
    }

    #[test]
    fn a_crash_loop_writes_once_a_minute_and_never_looks_calm() {
        let mut record = Record::new(Kind::Lock);
        let mut writes = 0;
        for second in 0..3_600 {
            let mut status = started(second, ReportedState::Active);
            writes += u32::from(write(&mut record, &status, second));
            status.end(at(second), CRASH);
            writes += u32::from(write(&mut record, &status, second));
            assert_eq!(record.is_in_crash_loop(second), second >= 2);
        }
        assert_eq!(writes, 6 + 59);

        let repaired = started(3_600, ReportedState::Active);
        assert!(!write(&mut record, &repaired, 3_659));
        assert!(write(&mut record, &repaired, 3_660));
    }

    #[test]
    fn after_a_restart_a_host_in_a_crash_loop_reports_at_once_until_it_fails_again() {
        let mut record = Record { failures: vec![1, 2, 3], ..Record::new(Kind::Lock) };
        let mut stopped = started(4, ReportedState::Waiting);
        assert!(!write(&mut record, &stopped, 4));
        stopped.end(at(5), Reason::Signal);
        assert!(write(&mut record, &stopped, 5));

        let mut restarted = started(6, ReportedState::Waiting);
        assert!(write(&mut record, &restarted, 6));
        restarted.set(at(7), ReportedState::Active);
        assert!(write(&mut record, &restarted, 7));
        restarted.end(at(8), CRASH);
        assert!(write(&mut record, &restarted, 8));
        assert!(!write(&mut record, &started(9, ReportedState::Waiting), 9));
    }

    #[test]
    fn a_slow_crash_loop_never_looks_calm_either() {
        for period in 1..100 {
            let mut record = Record::new(Kind::Lock);
            for run in 0..100 {
                let second = (run + 1) * period;
                assert_eq!(record.is_in_crash_loop(second), run >= 3, "run {run} of {period} s");
                assert_eq!(record.is_flapping(second), run >= 2, "run {run} of {period} s");
                let mut status = started(run * period, ReportedState::Active);
                status.end(at(second), CRASH);
                write(&mut record, &status, second);
            }
        }
    }

    #[test]
    fn neither_a_single_kill_nor_a_slow_first_check_is_a_failure() {
        let mut record = Record { has_failed_start: true, ..Record::new(Kind::Lock) };
        record.open_run = Some(OpenRun { process: String::from("killed"), began_at: None, revision: None });
        let mut status = started(0, ReportedState::Starting);
        status.fall_sick(at(1), Reason::CheckFailed);
        assert!(write(&mut record, &status, 1));
        assert!(!record.has_failed_start && record.failures.is_empty(), "{record:?}");
    }

    /// The number of failures after runs that began at these times have vanished, each within ten seconds.
    fn failures_after_kills(starts: &[u64], booted_at: u64, has_program: bool) -> usize {
        let mut record = Record::new(Kind::Lock);
        for &began_at in starts {
            let process = String::from("killed");
            record.open_run = Some(OpenRun { process, began_at: Some(began_at), revision: None });
            let second = began_at + 10;
            let clock = NodeClock { second, read_at: at(second.saturating_sub(booted_at)) };
            let mut status = OwnStatus::new(clock.read_at, Kind::Lock, true);
            status.candidacy = Candidacy { yields: true, is_preferred: false, has_program };
            Recording { status: &status, process: "own", clock, recorded_ends: 0 }.add_to(&mut record, &[]);
        }
        record.failures.len()
    }

    #[test]
    fn a_kill_is_a_failure_only_soon_after_another_one_in_the_same_boot() {
        assert_eq!(failures_after_kills(&[100], 0, true), 0);
        assert_eq!(failures_after_kills(&[100, 200, 300], 0, true), 2);
        assert_eq!(failures_after_kills(&[100, 990], 0, true), 1);
        assert_eq!(failures_after_kills(&[100, 991], 0, true), 0, "over 15 minutes");
        assert_eq!(failures_after_kills(&[100, 200], 101, true), 0, "a power cut between the runs");
        assert_eq!(failures_after_kills(&[100, 200, 300], 0, false), 0, "a bare address");
    }

    #[test]
    fn a_failed_start_lasts_until_a_signal_or_a_longer_run() {
        let mut record = Record::new(Kind::Lock);
        let mut second = 0;
        for (state, seconds, reason, has_failed_start) in [
            (ReportedState::Active, 9, CRASH, true),
            (ReportedState::Waiting, 99, Reason::Error, true),
            (ReportedState::Starting, 1, Reason::Claimed, true),
            (ReportedState::Waiting, 1, Reason::Signal, false),
            (ReportedState::Starting, 30, Reason::CheckFailed, true),
            (ReportedState::Active, 10, CRASH, false),
            (ReportedState::Active, 1, Reason::Lost, false),
        ] {
            second += 1_000;
            let mut status = started(second, state);
            status.end(at(second + seconds), reason);
            assert!(write(&mut record, &status, second + seconds));
            assert_eq!(record.has_failed_start, has_failed_start, "{state:?} {reason:?}");
        }
    }

    #[test]
    fn a_run_proves_only_its_own_command() {
        // A stored record may name no command.
        let mut record = Record { active_at: Some(1), ..Record::new(Kind::Lock) };
        for (checksum, is_proven) in [(7, true), (7, true), (8, false), (7, false)] {
            let mut status = started(1_000, ReportedState::Waiting);
            status.checksum = Some(checksum);
            assert!(write(&mut record, &status, 1_000));
            assert_eq!(record.active_at.is_some(), is_proven, "{checksum}");
        }
    }

    #[test]
    fn a_run_proves_only_its_own_machine_and_user() {
        // A record of 0.9.0 names neither.
        let mut record = Record { active_at: Some(1), ..Record::new(Kind::Lock) };
        for (checksum, is_proven) in [(7, true), (7, true), (8, false), (7, false)] {
            let mut status = started(1_000, ReportedState::Waiting);
            status.runner_checksum = checksum;
            assert!(write(&mut record, &status, 1_000));
            assert_eq!(record.active_at.is_some(), is_proven, "{checksum}");
        }
    }

    #[test]
    fn a_run_that_has_worked_proves_a_host_until_a_short_run_fails() {
        let mut record = Record::new(Kind::Lock);
        for (second, run_s, is_proven) in
            [(1_000, 9, false), (2_000, 59, false), (3_000, 60, true), (4_000, 15, false)]
        {
            let mut status = started(second, ReportedState::Active);
            assert!(write(&mut record, &status, second) && write(&mut record, &status, second));
            status.end(at(second + run_s), CRASH);
            assert!(write(&mut record, &status, second + run_s));
            assert_eq!(record.active_at.is_some(), is_proven, "at {second}");
        }
    }

    #[test]
    fn a_clean_exit_is_a_failure_only_within_the_first_minute() {
        for (run_s, failures) in [(59, 1), (60, 0)] {
            let mut record = Record::new(Kind::Lock);
            let mut status = started(0, ReportedState::Active);
            status.end(at(run_s), Reason::SUCCESS);
            assert!(write(&mut record, &status, run_s));
            assert_eq!(record.failures.len(), failures, "after {run_s} s");
        }
    }

    #[test]
    fn each_period_has_its_own_first_skipped_call() {
        let mut record = Record::new(Kind::Once);
        for (second, period, first_skip_at) in [(10, "1", 10), (20, "1", 10), (30, "2", 30)] {
            let mut status = OwnStatus::new(at(second), Kind::Once, true);
            status.call(at(second), period, Duration::from_secs(60), None);
            assert!(write(&mut record, &status, second));
            assert_eq!(record.job.as_ref().and_then(|job| job.call.first_skip_at), Some(first_skip_at));
        }
    }

    #[test]
    fn the_first_call_counts_even_if_the_installation_has_a_later_time() {
        let mut record = Record { job: Some(JobRecord::uncalled(900, 100)), ..Record::new(Kind::Once) };
        let mut status = OwnStatus::new(at(99), Kind::Once, true);
        status.call(at(99), "1", Duration::from_secs(60), Some(5));
        assert!(write(&mut record, &status, 99));
        let job = record.job.expect("it was called");
        assert_eq!((job.call.at, job.limit_s, job.first_call_at, job.earlier_call), (99, 60, 100, None));
    }

    #[test]
    fn neither_a_skipped_call_nor_an_older_run_replaces_a_result() {
        let mut record = Record::new(Kind::Once);
        for (second, period, revision, reason) in
            [(20, "2", Some(6), CRASH), (10, "1", Some(5), Reason::SUCCESS), (30, "3", None, Reason::Signal)]
        {
            let mut status = OwnStatus::new(at(second), Kind::Once, true);
            status.call(at(second), period, Duration::from_secs(60), revision);
            status.end(at(40), reason);
            assert!(write(&mut record, &status, 40));
            assert_eq!(record.last_end.as_ref().map(|end| end.reason), Some(CRASH));
        }
        let job = record.job.expect("it was called");
        assert_eq!((job.call.at, job.earlier_call.map(|call| call.at)), (30, Some(20)));
    }
}
