//! The health check of `keva lock` and `keva hold`: a shell command that is repeated, one run at a time.

use std::time::Duration;

use clap::builder::Resettable;
use clap::{Arg, Args, value_parser};

use crate::common::os::launch::Stream;
use crate::tools::duration::duration;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::health::{CheckOutcome, Health};
use crate::tools::process::job::Job;
use crate::tools::process::script::{RepeatedCheck, RunFailure, shell_script};
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Worker};
use crate::tools::terminal::output::warn;

/// How often a background thread polls for the exit of the check's script. SIGCHLD wakes only the main thread.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How far [`Check::delay_start`] puts off the first run.
const START_DELAY: Duration = Duration::from_millis(250);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct CheckOptions {
    /// Keep the key only while this shell command succeeds
    #[arg(id = "check", long, value_name = "COMMAND", value_parser = shell_script)]
    script: Option<String>,

    /// Time between two checks; at most 1s while the command starts or is unhealthy
    /// [default: a third of --ttl]
    #[arg(id = "check_interval", long = "check-interval", value_name = "TIME")]
    #[arg(value_parser = duration, requires = "check")]
    interval: Option<Duration>,

    /// A check that takes this long has failed [default: a third of --ttl]
    #[arg(id = "check_timeout", long = "check-timeout", value_name = "TIME")]
    #[arg(value_parser = duration, requires = "check")]
    timeout: Option<Duration>,

    /// Act only after this many failures in a row, with --check-interval between them
    #[arg(long = "check-failures", value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u32).range(1..), requires = "check")]
    failures_max: u32,
}

impl CheckOptions {
    pub(super) fn is_given(&self) -> bool {
        self.script.is_some()
    }

    pub(super) fn script(&self) -> Option<&str> {
        self.script.as_deref()
    }

    /// Returns a copy of these health check options that runs `script` instead.
    pub(super) fn with_script(&self, script: Option<String>) -> CheckOptions {
        CheckOptions { script, ..self.clone() }
    }

    /// Changes a timing option so that it needs any argument of `group`, instead of `--check`.
    pub(super) fn share_timing(argument: Arg, group: &'static str) -> Arg {
        match argument.get_id().as_str() {
            "check_interval" | "check_timeout" | "failures_max" => {
                argument.requires(Resettable::Reset).requires(group)
            }
            _ => argument,
        }
    }

    /// Creates the health check, if a script is given. Its first run is due at once. `default_time` is the default of
    /// the interval and the timeout. During `start_time`, failures before the first success are ignored. `consequence`
    /// is the last part of the warning that the service is sick.
    pub(super) fn start(
        &self,
        default_time: Duration,
        start_time: Duration,
        consequence: &'static str,
    ) -> Option<Check> {
        let interval = self.interval.unwrap_or(default_time);
        Some(Check {
            runs: RepeatedCheck::new(self.script.clone()?, self.timeout.unwrap_or(default_time)),
            start_time,
            consequence,
            health: Health::new(interval, self.failures_max, BootTime::now() + start_time),
        })
    }
}

/// A health check that runs in its own thread, because the main thread is blocked in the lock's queue.
pub(super) struct BackgroundCheck {
    is_passing: Worker<bool>,
}

impl BackgroundCheck {
    /// Runs the check once, and then starts its thread. So a healthy host can join the queue as soon as this returns.
    pub(super) fn start(mut check: Check, signals: &Signals) -> Result<BackgroundCheck, Failure> {
        check.advance();
        while check.runs.is_running() && !signals.is_pending() {
            Job::new(signals).wait(check.due_at());
            check.advance();
        }

        let worker = IdleWorker::start(signals.waker())?.run(check.health.is_passing(), move |shared| {
            while !shared.is_dismissed() {
                let was_passing = check.health.is_passing();
                check.advance();
                if check.health.is_passing() != was_passing {
                    shared.tell_main(|is_passing| *is_passing = !was_passing);
                }
                shared.pause(if check.runs.is_running() {
                    EXIT_POLL_INTERVAL
                } else {
                    check.due_at().time_left()
                });
            }
        });
        Ok(BackgroundCheck { is_passing: worker })
    }

    pub(super) fn is_passing(&self) -> bool {
        *self.is_passing.shared.lock()
    }

    /// Ends the checks. Returns when the current run was killed.
    pub(super) fn stop(self) {
        self.is_passing.join();
    }
}

/// A health check. It runs the user's script whenever its [`Health`] says that a run is due.
#[derive(Debug)]
pub(super) struct Check {
    runs: RepeatedCheck,
    /// How long failures before the first success do not count.
    start_time: Duration,
    consequence: &'static str,
    pub(super) health: Health,
}

impl Check {
    /// Kills the current run, forgets the failures, and puts off the next run.
    pub(super) fn postpone(&mut self) {
        self.runs.cancel();
        self.health.postpone(BootTime::now());
        self.health.forget_failures();
    }

    /// Puts off the first run, and with it the time of `--check-start`, because the service is not up yet.
    pub(super) fn delay_start(&mut self) {
        self.health.delay_start(BootTime::now() + START_DELAY, self.start_time);
    }

    /// When [`Check::advance`] has something to do, unless the run exits before.
    pub(super) fn due_at(&self) -> BootTime {
        self.runs.due_at(&self.health)
    }

    /// Takes the result of a run, or starts one that is due.
    pub(super) fn advance(&mut self) {
        match self.runs.advance(&self.health, |process| process.stdout(Stream::Null)) {
            Some(Ok(())) => self.pass(),
            Some(Err(failure)) => self.fail(&failure),
            None => {}
        }
    }

    fn pass(&mut self) {
        self.runs.on_success();
        let has_recovered = self.health.on_success(BootTime::now());
        if has_recovered {
            warn("the check succeeds now");
        }
    }

    fn fail(&mut self, failure: &RunFailure) {
        let mut reason = failure.to_string();
        if matches!(failure, RunFailure::Timeout(_)) {
            reason += " (--check-timeout)";
        }
        match self.health.on_failure(BootTime::now()) {
            CheckOutcome::Ignored => {}
            CheckOutcome::Tolerated { failures, failures_max } => {
                warn(&format!("the check {reason}: failure {failures} of {failures_max}"));
            }
            CheckOutcome::Sick => warn(&format!("the check {reason}; {}", self.consequence)),
        }
    }
}
