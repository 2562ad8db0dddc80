//! Repeats the `--check` of `pull` and `env` between changes, so that `--service` reports a dead server.
//!
//! The result changes only the service's report. A running check delays nothing: a trial or a shutdown kills it.

use std::time::Duration;

use crate::common::os::launch::Stream;
use crate::tools::deliver::target::Target;
use crate::tools::deliver::trial_options::TrialOptions;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::script::{Run, RunFailure, RunSeries};
use crate::tools::reporting::is_reporting;
use crate::tools::terminal::output::{NonBlockingWarnings, warn};

/// The pause between two runs of the check.
const INTERVAL: Duration = Duration::from_secs(60);
/// The failures in a row that make the host sick. A single one may be a restart of the server.
const SICK_AFTER_FAILURES: u32 = 2;

/// Decides when the next run is due, and whether the host is sick. It reads no clock.
struct CheckSchedule {
    due_at: BootTime,
    /// The failures since the last success.
    failures: u32,
}

impl CheckSchedule {
    fn healthy(now: BootTime) -> CheckSchedule {
        CheckSchedule { due_at: now + INTERVAL, failures: 0 }
    }

    fn postpone(&mut self, now: BootTime) {
        self.due_at = now + INTERVAL;
    }

    /// Records a failed check, and schedules the next. Returns whether this failure has made the host sick.
    fn on_failure(&mut self, now: BootTime) -> bool {
        self.postpone(now);
        self.failures = self.failures.saturating_add(1);
        self.failures == SICK_AFTER_FAILURES
    }

    fn is_sick(&self) -> bool {
        self.failures >= SICK_AFTER_FAILURES
    }
}

/// Runs the check whenever its [`CheckSchedule`] says so, one run at a time.
pub(super) struct PeriodicCheck<'a> {
    /// The shell command. `None` without `--check` or without `--service`.
    script: Option<&'a str>,
    timeout: Duration,
    schedule: CheckSchedule,
    series: RunSeries,
    run: Option<Run>,
}

impl<'a> PeriodicCheck<'a> {
    pub(super) fn new(options: &'a TrialOptions) -> PeriodicCheck<'a> {
        PeriodicCheck {
            script: if is_reporting() { options.check.as_deref() } else { None },
            timeout: options.check_timeout,
            schedule: CheckSchedule::healthy(BootTime::now()),
            series: RunSeries::default(),
            run: None,
        }
    }

    pub(super) fn is_sick(&self) -> bool {
        self.schedule.is_sick()
    }

    /// When [`PeriodicCheck::advance`] has something to do, unless the run exits before.
    pub(super) fn due_at(&self) -> BootTime {
        match &self.run {
            // Another wait may have taken the wake-up for its exit.
            Some(run) if run.result().is_some() => BootTime::now(),
            Some(run) => run.deadline(),
            None if self.script.is_some() => self.schedule.due_at,
            None => BootTime::NEVER,
        }
    }

    /// Takes the result of a run, or starts one that is due.
    pub(super) fn advance(&mut self, target: &impl Target) {
        let Some(script) = self.script else { return };
        if !target.is_steady() {
            self.cancel();
            self.schedule.postpone(BootTime::now());
        } else if let Some(result) = self.run.as_ref().and_then(Run::result) {
            self.run = None;
            match result {
                Ok(()) => self.on_success(),
                Err(failure) => self.on_failure(&failure),
            }
        } else if self.run.is_none() && self.schedule.due_at.has_passed() {
            // Its output would fill the log.
            let started = self.series.start(script, self.timeout, |process| {
                process.envs(target.variables()).stdout(Stream::Null).stderr(Stream::Null)
            });
            match started {
                Ok(run) => self.run = Some(run),
                Err(failure) => self.on_failure(&failure),
            }
        }
    }

    /// Kills the current run, which does not count. The check stays due.
    pub(super) fn cancel(&mut self) {
        self.run = None;
    }

    /// Records that the check has succeeded, here or in a trial.
    pub(super) fn on_success(&mut self) {
        if self.is_sick() {
            warn_without_waiting("--check succeeds again");
        }
        self.series.on_success();
        self.schedule = CheckSchedule::healthy(BootTime::now());
    }

    /// Records that the check has failed for all of `--check-start`. The host is sick at once, so that a restart of the
    /// wrapper does not make a dead server look well.
    pub(super) fn on_failed_start(&mut self) {
        if self.script.is_some() {
            self.schedule.failures = SICK_AFTER_FAILURES;
        }
    }

    fn on_failure(&mut self, failure: &RunFailure) {
        if self.schedule.on_failure(BootTime::now()) {
            warn_without_waiting(&format!(
                "--check {failure}, so this host is reported as sick; run the check by hand to see its output"
            ));
        }
    }
}

/// Warns, but does not let a stalled log delay the next change.
fn warn_without_waiting(line: &str) {
    let _warnings = NonBlockingWarnings::begin();
    warn(line);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_is_due_each_minute_and_its_second_failure_makes_the_host_sick() {
        let mut schedule = CheckSchedule::healthy(BootTime::default());
        for (second, has_become_sick, is_sick) in [(60, false, false), (120, true, true), (180, false, true)]
        {
            let now = BootTime(Duration::from_secs(second));
            assert_eq!(schedule.due_at, now);
            assert_eq!(schedule.on_failure(now), has_become_sick, "at {second} s");
            assert_eq!(schedule.is_sick(), is_sick, "at {second} s");
        }
    }
}
