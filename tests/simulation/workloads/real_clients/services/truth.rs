//! The verdicts that the manual demands, from what the processes have really done. It reads no record and no report.

use std::cmp::Reverse;

use keva::common::services::{ServiceState, folder_of};

use super::SECOND_US;
use super::job::LIMIT_US;
use super::unit::{Condition, Unit};
use super::wrapper::{Outcome, ProcessFacts};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;

/// A host with this many failures within this time reports only once a minute.
pub(super) const CRASH_LOOP_US: u64 = 300 * SECOND_US;
const CRASH_LOOP_FAILURES: usize = 3;
const FLAPPING_MIN_US: u64 = 180 * SECOND_US;
const FLAPPING_GAP_MAX_US: u64 = 900 * SECOND_US;
const MINUTE_US: u64 = 60 * SECOND_US;
/// Times are rounded to seconds twice, and the wall clocks differ by one.
const SLACK_US: u64 = 3 * SECOND_US;
/// The TTL of a report on the slowest clock.
const REPORT_GONE_US: u64 = 20 * SECOND_US;
/// A new process needs this long to pass the nodes that are cut off.
const QUIET_US: u64 = 10 * SECOND_US;

/// Whether the cluster knows something. A fault can stop a report on its way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Known {
    No,
    Maybe,
    Yes,
}

impl Known {
    fn between(is_certain: bool, is_possible: bool) -> Known {
        match (is_certain, is_possible) {
            (true, _) => Known::Yes,
            (false, true) => Known::Maybe,
            (false, false) => Known::No,
        }
    }

    /// Only one of the two holds.
    fn or(self, other: Known) -> Known {
        if self == other { self } else { Known::Maybe }
    }
}

/// The problems of one service. The mark of each names its cause.
#[derive(Debug, Default)]
pub(super) struct Truth {
    certain: Vec<(ServiceState, Mark)>,
    possible: Vec<ServiceState>,
    /// The hosts that certainly serve, wait or call.
    pub(super) able_hosts: usize,
    /// A job may run, or its report may not have expired yet.
    pub(super) may_run: bool,
}

impl Truth {
    fn add(&mut self, known: Known, state: ServiceState, cause: Mark) {
        match known {
            Known::No => {}
            Known::Maybe => self.possible.push(state),
            Known::Yes => self.certain.push((state, cause)),
        }
    }

    pub(super) fn allows(&self, state: ServiceState) -> bool {
        let best = self.certain.iter().map(|(state, _)| *state).min().unwrap_or(ServiceState::Ok);
        state == best || state < best && self.possible.contains(&state)
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.certain.is_empty() && self.possible.is_empty()
    }

    pub(super) fn causes_of(&self, shown: ServiceState) -> impl Iterator<Item = Mark> {
        self.certain.iter().filter(move |(state, _)| *state == shown).map(|(_, cause)| *cause)
    }
}

/// The units of one service, when a node has answered.
pub(super) struct Situation<'a> {
    pub(super) env: &'a Env,
    pub(super) units: Vec<&'a Unit>,
    /// No fault has struck since then.
    pub(super) calm_since: u64,
    pub(super) asked_at: u64,
}

impl Situation<'_> {
    fn past(&self) -> impl Iterator<Item = ProcessFacts> {
        self.units.iter().flat_map(|unit| unit.past())
    }

    fn has_changed_since(&self, time: u64) -> bool {
        let units = self.units.iter().filter(|unit| unit.condition.reaches_cluster());
        units.flat_map(|unit| unit.past()).any(|facts| facts.changed_at >= time)
    }

    /// The cluster cannot miss a host that has never reached it.
    fn expected_units(&self) -> impl Iterator<Item = &Unit> {
        self.units.iter().copied().filter(|unit| {
            let key = format!("{}{}", folder_of(unit.service.name()), unit.tag());
            unit.condition.reports() || self.env.checks.record.model.at(&key, u64::MAX).is_some()
        })
    }

    fn new_truth(&self) -> Truth {
        let mut truth = Truth::default();
        if self.expected_units().count() == 0 {
            truth.add(Known::Yes, ServiceState::Unknown, Mark::UnknownWithoutReports);
        }
        truth
    }

    /// `None` while the lock moves, unless it does so all the time.
    pub(super) fn of_worker(&self, is_cluster_degraded: bool) -> Option<Truth> {
        let mut truth = self.new_truth();
        let flaps = self.flaps();
        truth.add(flaps, ServiceState::Flapping, Mark::FlappingInCrashLoop);
        if flaps == Known::Yes {
            return Some(truth);
        }
        // A host in a crash loop reports a change only after a minute.
        let quiet_us = if self.may_have_crash_loop() { MINUTE_US + QUIET_US } else { QUIET_US };
        if self.has_changed_since(self.asked_at.saturating_sub(quiet_us)) {
            return None;
        }

        let has_reporter = self.units.iter().any(|unit| unit.condition.reports());
        match self.units.iter().find(|unit| unit.runs_command()) {
            Some(holder) if holder.condition.reports() => {}
            // Flapping hosts report rarely, so the silence of a holder then proves nothing.
            Some(_) if has_reporter && flaps == Known::Maybe => {
                truth.add(Known::Maybe, ServiceState::Unknown, Mark::UnknownBehindSilentHolder);
                truth.add(Known::Yes, ServiceState::Flapping, Mark::FlappingBehindSilentHolder);
            }
            Some(_) if has_reporter => {
                truth.add(Known::Yes, ServiceState::Unknown, Mark::UnknownBehindSilentHolder);
            }
            _ => truth.add(Known::Yes, ServiceState::Down, Mark::DownWithoutHolder),
        }
        for unit in self.expected_units() {
            let (mut is_unable, cause) = inability_of_worker(unit);
            if cause == Mark::DegradedByFailedStart && self.may_be_forgiven(unit) {
                is_unable = is_unable.min(Known::Maybe);
            }
            truth.add(is_unable, ServiceState::Degraded, cause);
            truth.able_hosts += usize::from(is_unable == Known::No);
        }
        if is_cluster_degraded {
            truth.add(Known::Yes, ServiceState::Degraded, Mark::DegradedByCluster);
        }
        Some(truth)
    }

    fn flaps(&self) -> Known {
        self.units.iter().map(|unit| self.flaps_on(unit)).max().unwrap_or(Known::No)
    }

    fn flaps_on(&self, unit: &Unit) -> Known {
        let now = self.env.now;
        let sent = unit.past().filter(|facts| facts.is_end_sent && facts.changed_at < self.asked_at);
        let sent = sent.filter_map(|facts| failed_at(&facts));
        // The recorded failure may be a minute older than one that was held back.
        let certain =
            sent.filter(|at| *at >= self.calm_since && now - at + MINUTE_US + SLACK_US < FLAPPING_MIN_US);

        // Any failures between the first and the last may be missing in the record.
        let [first, .., last] = failures_of(unit)[..] else { return Known::No };
        let longest_us = FLAPPING_MIN_US.max(2 * (last - first + SLACK_US).min(FLAPPING_GAP_MAX_US));
        Known::between(certain.count() >= 2, now - last < longest_us + SLACK_US)
    }

    fn may_have_crash_loop(&self) -> bool {
        let is_recent = |at: &u64| self.asked_at < at + CRASH_LOOP_US + QUIET_US;
        self.units
            .iter()
            .any(|unit| failures_of(unit).into_iter().filter(is_recent).count() >= CRASH_LOOP_FAILURES)
    }

    /// Whether a host that has failed at about the same time as `standby` has worked two minutes later.
    fn may_be_forgiven(&self, standby: &Unit) -> bool {
        let own_failures = failures_of(standby);
        let Some(failed_at) = own_failures.first() else { return false };
        let has_recovered = |facts: ProcessFacts| {
            facts
                .run
                .is_some_and(|run| failed_at + 2 * MINUTE_US < run.ended_at.min(self.env.now) + 2 * SLACK_US)
        };
        let recovered = self.units.iter().filter(|unit| unit.past().any(has_recovered));
        let mut failures = recovered.flat_map(|unit| failures_of(unit));
        failures.any(|at| own_failures.iter().any(|own| own.abs_diff(at) < MINUTE_US + 2 * SLACK_US))
    }

    /// `None` if a call has overlapped with the question.
    pub(super) fn of_job(&self) -> Option<Truth> {
        if self.has_changed_since(self.asked_at) {
            return None;
        }

        let mut truth = self.new_truth();
        truth.add(self.lacks_last_run(), ServiceState::Unknown, Mark::UnknownAfterSilentRun);
        truth.may_run = self.past().any(|facts| {
            !facts.is_end_sent && facts.run.is_some_and(|run| run.ended_at >= self.asked_at - REPORT_GONE_US)
        });
        let (has_failed, cause) = self.failure_of_job();
        truth.add(has_failed, ServiceState::Failed, cause);
        let hangs = self.units.iter().any(|unit| unit.condition == Condition::Hangs);
        let cause = if hangs { Mark::LateWhileRunning } else { Mark::LateWithoutRun };
        truth.add(self.is_late(), ServiceState::Late, cause);
        for unit in self.expected_units() {
            let last_call = unit.past().filter_map(|facts| facts.call).map(|call| call.at).max();
            let last_sent = unit.past().filter_map(|facts| sent_call_at(&facts)).max();
            let is_gone = self.has_limit_passed(last_sent, last_call);
            let first_miss = |called_at: Option<u64>| called_at.map(|at| at + LIMIT_US);
            let has_missed_again = self.has_limit_passed(first_miss(last_sent), first_miss(last_call));
            truth.add(has_missed_again, ServiceState::Degraded, Mark::DegradedByMissingCaller);
            // A failed run may have ended the proof of its host.
            truth.able_hosts += usize::from(is_gone == Known::No && failures_of(unit).is_empty());
        }
        Some(truth)
    }

    /// Whether a host has found the key of a period taken, and no host has reported that run.
    fn lacks_last_run(&self) -> Known {
        let last_period = |counts: fn(&ProcessFacts) -> bool| {
            self.past().filter(counts).filter_map(|facts| facts.call).map(|call| call.period).max()
        };
        let call = last_period(|facts| facts.has_reporter);
        let run = last_period(|facts| facts.has_reporter && facts.run.is_some());
        let sent_call = last_period(|facts| sent_call_at(facts).is_some());
        let sent_run = last_period(|facts| sent_call_at(facts).is_some() && facts.run.is_some());
        Known::between(run < sent_call, sent_run < call)
    }

    /// The limit counts from some time between these two.
    fn has_limit_passed(&self, earliest: Option<u64>, latest: Option<u64>) -> Known {
        let is_certain = latest.is_some_and(|at| at + LIMIT_US + SLACK_US < self.asked_at);
        let is_possible = earliest.is_none_or(|at| at + LIMIT_US < self.env.now + SLACK_US);
        Known::between(is_certain, is_possible)
    }

    fn is_late(&self) -> Known {
        let Some(mut latest) = self.past().filter_map(|facts| sent_call_at(&facts)).min() else {
            return Known::Maybe;
        };
        let mut earliest = None;
        for facts in self.past() {
            if let (Some(run), Some(own)) = (facts.run, facts.call)
                && run.outcome == Outcome::Succeeded
            {
                let calls =
                    self.past().filter_map(|other| other.call).filter(|call| call.period == own.period);
                latest = calls.map(|call| call.at).fold(latest.max(run.ended_at), u64::max);
                if facts.is_end_sent {
                    earliest = earliest.max(Some(run.ended_at));
                }
            }
        }
        self.has_limit_passed(earliest, Some(latest))
    }

    /// Goes back from the newest run, to the first one whose end the cluster must know.
    fn failure_of_job(&self) -> (Known, Mark) {
        let mut runs = Vec::new();
        for unit in &self.units {
            runs.extend(unit.past().filter_map(|facts| Some((unit.host, facts, facts.run?))));
        }
        runs.sort_by_key(|(_, _, run)| Reverse(run.revision));

        let mut may_have_succeeded = false;
        let mut may_have_failed = false;
        for (position, (host, facts, run)) in runs.iter().enumerate() {
            // A record has only the newest open run of its host.
            let is_newest = runs[..position].iter().all(|(other, ..)| other != host);
            let has_vanished =
                facts.is_start_sent && is_newest && run.ended_at < self.asked_at - REPORT_GONE_US;
            let failure = Known::between(!may_have_succeeded, true);
            match run.outcome {
                Outcome::Running if run.began_at >= self.calm_since => continue,
                Outcome::Succeeded if facts.is_end_sent => break,
                Outcome::Succeeded => may_have_succeeded = true,
                Outcome::Failed if facts.is_end_sent => return (failure, Mark::FailedByExitCode),
                Outcome::Killed if has_vanished => return (failure, Mark::FailedByKill),
                _ => {}
            }
            may_have_failed = true;
        }
        (Known::between(false, may_have_failed), Mark::FailedByKill)
    }
}

fn sent_call_at(facts: &ProcessFacts) -> Option<u64> {
    if facts.is_start_sent || facts.is_end_sent { Some(facts.call?.at) } else { None }
}

fn failed_at(facts: &ProcessFacts) -> Option<u64> {
    let run = facts.run?;
    if matches!(run.outcome, Outcome::Failed | Outcome::FailedToStart) { Some(run.ended_at) } else { None }
}

/// The times of a unit's failures, oldest first.
fn failures_of(unit: &Unit) -> Vec<u64> {
    unit.past().filter_map(|facts| failed_at(&facts)).collect()
}

fn inability_of_worker(unit: &Unit) -> (Known, Mark) {
    match unit.condition {
        Condition::Dead => (Known::Yes, Mark::DegradedByDeadStandby),
        Condition::Frozen => (Known::Yes, Mark::DegradedByFrozenStandby),
        Condition::CutOff | Condition::Unreporting => (Known::Yes, Mark::DegradedBySilentStandby),
        _ if unit.runs_command() => (Known::No, Mark::DegradedByFailedStart),
        Condition::LacksProgram => (Known::Yes, Mark::DegradedByMissingProgram),
        _ => (has_failed_start(unit), Mark::DegradedByFailedStart),
    }
}

/// Whether the last end of this host was a failed start.
fn has_failed_start(unit: &Unit) -> Known {
    let mut known = Known::No;
    let mut failures = 0;
    for facts in unit.past().filter(|facts| facts.run.is_some() || facts.was_terminated) {
        let newer = Known::between(facts.outcome() == Some(Outcome::FailedToStart), false);
        let is_sent = facts.is_end_sent || facts.is_start_sent && facts.outcome() == Some(Outcome::Killed);
        let may_be_held_back = failures >= CRASH_LOOP_FAILURES && !facts.was_terminated;
        // A run without a reported end looks as if it was killed, which is no failed start.
        known = if is_sent && !may_be_held_back { newer } else { known.or(newer).or(Known::No) };
        failures += usize::from(failed_at(&facts).is_some());
    }
    known
}
