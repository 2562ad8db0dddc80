//! The command of `keva pull --watch`, with its time limit and its retries.

use std::ffi::OsString;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::{duration, rough_text};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::job::Job;
use crate::cli::process::output_tail::OutputTail;
use crate::cli::process::running_command::Protection;
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::warn;
use crate::client::rollout::Fault;
use crate::client::shutdown::{CHILD_GRACE, Shutdown};
use crate::util::systemd::NOTIFY_VARIABLE;

/// A command that runs for longer causes a warning.
const SLOW_AFTER: Duration = Duration::from_secs(10);
/// The default of `--command-timeout` with trials. A change that makes the command hang must go back too.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The pause before a retry doubles between these limits.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct PullCommand {
    /// Stop the command and its child processes after this time; that counts as a failure [default: no limit; 5m
    /// with --validate, --check or --rollout]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "command")]
    command_timeout: Option<Duration>,

    /// Run a command that has failed again, up to N times for each change
    #[arg(long, value_name = "N", default_value = "0", requires = "command")]
    command_retries: u32,

    /// With --watch: a command to run after each change
    #[arg(last = true, value_name = "COMMAND", requires = "watch")]
    command: Vec<OsString>,
}

/// A run of the command that is still to come.
#[derive(Clone, Copy)]
pub(super) struct PendingRun {
    revision: u64,
    failures: u32,
    pub(super) due_at: BootTime,
}

impl PendingRun {
    pub(super) fn first(revision: u64) -> PendingRun {
        PendingRun { revision, failures: 0, due_at: BootTime::now() }
    }
}

/// Runs the command.
pub(super) struct Reloader<'a> {
    pub(super) command: &'a PullCommand,
    pub(super) has_trials: bool,
    pub(super) signals: &'a Signals,
}

pub(super) enum RunEnd {
    /// It has succeeded, or there is no way back from its failure.
    Done,
    Retry(PendingRun),
    Failed(Fault),
}

struct FailedRun {
    /// The exit code, or what stands for it in a warning.
    code: String,
    fault: Fault,
}

impl Reloader<'_> {
    /// The command is stopped as soon as the caller `has_given_up`.
    pub(super) fn run(&self, run: PendingRun, has_given_up: &dyn Fn() -> bool) -> Result<RunEnd, Failure> {
        if self.command.command.is_empty() {
            return Ok(RunEnd::Done);
        }
        let PendingRun { revision, failures, .. } = run;
        let Err(FailedRun { code, fault }) = self.run_once(revision, has_given_up)? else {
            if failures > 0 {
                warn(&format!("the command has now succeeded at revision {revision}"));
            }
            return Ok(RunEnd::Done);
        };

        let failed = format!("the command failed at revision {revision} ({code})");
        if has_given_up() || self.signals.is_pending() {
            return Ok(RunEnd::Retry(run));
        }
        if failures == self.command.command_retries {
            if self.has_trials {
                return Ok(RunEnd::Failed(fault));
            }
            warn(&format!("{failed}; continuing"));
            return Ok(RunEnd::Done);
        }
        let pause = RETRY_PAUSE_MAX.min(RETRY_PAUSE_MIN * 2_u32.saturating_pow(failures));
        warn(&format!("{failed}; trying again in {}", rough_text(pause)));
        Ok(RunEnd::Retry(PendingRun { revision, failures: failures + 1, due_at: BootTime::now() + pause }))
    }

    fn run_once(
        &self,
        revision: u64,
        has_given_up: &dyn Fn() -> bool,
    ) -> Result<Result<(), FailedRun>, Failure> {
        let (tail, errors) = self.error_output();
        let deferral = self.signals.defer();
        let mut job = Job::new(self.signals);
        job.start(&self.command.command, Protection::None, Shutdown::new(None), |process| {
            if self.has_trials {
                // Then keva itself notifies systemd, which complains about any other sender.
                process.env_remove(NOTIFY_VARIABLE);
            }
            process.env("KEVA_REVISION", revision.to_string()).stdin(Stdio::null()).stderr(errors)
        })?;
        let is_overdue = self.stop_if_late(&mut job, has_given_up);
        let exit = job.finish();
        exit.put_signal_back(self.signals);
        drop(deferral);
        let output = tail.map(OutputTail::finish_and_pass_on).unwrap_or_default();

        let (code, end) = if is_overdue {
            (
                String::from("stopped after --command-timeout"),
                String::from("was stopped after --command-timeout"),
            )
        } else if let Err(failure) = exit.result() {
            (failure.code.to_string(), exit.describe())
        } else {
            return Ok(Ok(()));
        };
        Ok(Err(FailedRun { code, fault: Fault { reason: format!("the command {end}"), output } }))
    }

    /// Waits until the command is over, or must stop. Returns whether the reason is its timeout.
    fn stop_if_late(&self, job: &mut Job<'_>, has_given_up: &dyn Fn() -> bool) -> bool {
        let stop_at = self.timeout().map_or(BootTime::NEVER, |timeout| BootTime::now() + timeout);
        let mut warn_at = BootTime::now() + SLOW_AFTER;
        while !job.is_over() {
            let is_overdue = stop_at.has_passed();
            if is_overdue || has_given_up() {
                job.stop(BootTime::now() + CHILD_GRACE);
                return is_overdue;
            }
            if warn_at.has_passed() {
                warn_at = BootTime::NEVER;
                warn(&format!(
                    "the command still runs after {}, and no file is updated until it ends; --command-timeout \
                     limits that",
                    rough_text(SLOW_AFTER)
                ));
            }
            job.wait_before(stop_at.min(warn_at), stop_at);
        }
        false
    }

    fn timeout(&self) -> Option<Duration> {
        match self.command.command_timeout {
            None if self.has_trials => Some(TRIAL_TIMEOUT),
            timeout => timeout,
        }
    }

    /// The output only helps to explain a failure, so the command also runs without a pipe for it.
    fn error_output(&self) -> (Option<OutputTail>, Stdio) {
        if self.has_trials
            && let Ok((tail, writer)) = OutputTail::start(io::stderr())
        {
            return (Some(tail), writer.into());
        }
        (None, Stdio::inherit())
    }
}
