//! Repeats the `--check` of `pull` and `env` between changes, so that `--service` reports a dead server.
//!
//! The result changes only the service's report. A running check delays nothing: a trial or a shutdown kills it.

use std::time::Duration;

use crate::common::os::launch::Stream;
use crate::tools::deliver::target::Target;
use crate::tools::deliver::trial_options::TrialOptions;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::health::{CheckOutcome, Health};
use crate::tools::process::script::{RepeatedCheck, RunFailure};
use crate::tools::reporting::is_reporting;
use crate::tools::terminal::output::{NonBlockingWarnings, warn};

/// The pause between two runs of the check.
const INTERVAL: Duration = Duration::from_secs(60);
/// The failures in a row that make the host sick. A single one may be a restart of the server.
const SICK_AFTER_FAILURES: u32 = 2;

/// Runs the check whenever its [`Health`] says that a run is due.
pub(super) struct PeriodicCheck {
    /// `None` without `--check` or without `--service`.
    runs: Option<RepeatedCheck>,
    health: Health,
}

impl PeriodicCheck {
    pub(super) fn new(options: &TrialOptions) -> PeriodicCheck {
        let script = if is_reporting() { options.check.clone() } else { None };
        PeriodicCheck {
            runs: script.map(|script| RepeatedCheck::new(script, options.check_timeout)),
            health: healthy_since(BootTime::now()),
        }
    }

    pub(super) fn is_sick(&self) -> bool {
        self.health.is_sick()
    }

    /// When [`PeriodicCheck::advance`] has something to do, unless the run exits before.
    pub(super) fn due_at(&self) -> BootTime {
        self.runs.as_ref().map_or(BootTime::NEVER, |runs| runs.due_at(&self.health))
    }

    /// Takes the result of a run, or starts one that is due.
    pub(super) fn advance(&mut self, target: &impl Target) {
        let Some(runs) = &mut self.runs else { return };
        if !target.is_steady() {
            runs.cancel();
            self.health.postpone(BootTime::now());
            return;
        }
        // Its output would fill the log.
        let result = runs.advance(&self.health, |process| {
            process.envs(target.variables()).stdout(Stream::Null).stderr(Stream::Null)
        });
        match result {
            Some(Ok(())) => self.on_success(),
            Some(Err(failure)) => self.on_failure(&failure),
            None => {}
        }
    }

    /// Kills the current run, which does not count. The check stays due.
    pub(super) fn cancel(&mut self) {
        if let Some(runs) = &mut self.runs {
            runs.cancel();
        }
    }

    /// Records that the check has succeeded, here or in a trial.
    pub(super) fn on_success(&mut self) {
        if self.is_sick() {
            warn_without_waiting("--check succeeds again");
        }
        if let Some(runs) = &mut self.runs {
            runs.on_success();
        }
        self.health.on_success(BootTime::now());
    }

    /// Records that the check has failed for all of `--check-start`. The host is sick at once, so that a restart of the
    /// wrapper does not make a dead server look well.
    pub(super) fn on_failed_start(&mut self) {
        if self.runs.is_some() {
            self.health.fall_sick();
        }
    }

    fn on_failure(&mut self, failure: &RunFailure) {
        if self.health.on_failure(BootTime::now()) == CheckOutcome::Sick {
            warn_without_waiting(&format!(
                "--check {failure}, so this host is reported as sick; run the check by hand to see its output"
            ));
        }
    }
}

/// The health of a host whose check has just succeeded.
fn healthy_since(now: BootTime) -> Health {
    let mut health = Health::new(INTERVAL, SICK_AFTER_FAILURES, now);
    health.keep_interval();
    health.on_success(now);
    health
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
        let mut health = healthy_since(BootTime::default());
        for (second, has_become_sick, is_sick) in [(60, false, false), (120, true, true), (180, false, true)]
        {
            let now = BootTime(Duration::from_secs(second));
            assert_eq!(health.due_at(), now);
            assert_eq!(health.on_failure(now) == CheckOutcome::Sick, has_become_sick, "at {second} s");
            assert_eq!(health.is_sick(), is_sick, "at {second} s");
        }
    }

    #[test]
    fn a_postponed_check_remembers_its_failure() {
        let now = BootTime::default();
        let mut health = healthy_since(now);
        health.on_failure(now);
        health.postpone(now);
        assert_eq!(health.on_failure(now + INTERVAL), CheckOutcome::Sick);
    }
}
