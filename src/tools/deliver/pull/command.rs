//! The reload command that `keva pull --watch` runs after each change, with its time limit and its retries.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use clap::Args;

use crate::common::os::launch::Stream;
use crate::common::services::{Reason, ReportedState};
use crate::common::util::systemd::NOTIFY_VARIABLE;
use crate::tools::deliver::rules::Fault;
use crate::tools::deliver::target::Setback;
use crate::tools::duration::{duration, rough_text};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::exit::Exit;
use crate::tools::process::job::Job;
use crate::tools::process::output_tail::OutputTail;
use crate::tools::process::retries::Retries;
use crate::tools::process::running_command::Protection;
use crate::tools::process::shutdown::{CHILD_GRACE, Shutdown};
use crate::tools::process::signals::Signals;
use crate::tools::reporting::report;
use crate::tools::terminal::output::warn;

/// How long the reload command may run before a warning is printed.
const SLOW_AFTER: Duration = Duration::from_secs(10);
/// The default of `--command-timeout` with trials. A change that makes the command hang must be rolled back too.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct PullCommand {
    /// Stop the command and its child processes after this time; that counts as a failure [default: no limit; 5m
    /// with --validate, --check or --rollout]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "command")]
    command_timeout: Option<Duration>,

    /// Run a command that has failed again, at most N times for each change [default: until it succeeds; 0 with
    /// --validate, --check or --rollout]
    #[arg(long, value_name = "N", requires = "command")]
    command_retries: Option<u32>,

    /// With --watch: a command to run after each change
    #[arg(last = true, value_name = "COMMAND", requires = "watch")]
    pub(super) command: Vec<OsString>,
}

/// A run of the command that is still to come.
#[derive(Clone, Copy)]
struct PendingRun {
    revision: u64,
    retries: Retries,
    due_at: BootTime,
}

/// Runs the user's reload command after the files have changed, and retries it if it fails.
pub(super) struct Reloader<'a> {
    command: &'a PullCommand,
    /// Each change is tried before it is kept.
    pub(super) has_trials: bool,
    signals: &'a Signals,
    pending: Option<PendingRun>,
    /// The last run has failed.
    pub(super) has_failed: bool,
}

impl<'a> Reloader<'a> {
    pub(super) fn new(command: &'a PullCommand, has_trials: bool, signals: &'a Signals) -> Reloader<'a> {
        Reloader { command, has_trials, signals, pending: None, has_failed: false }
    }

    pub(super) fn schedule(&mut self, revision: u64) {
        let limit = match self.command.command_retries {
            // A trial must end, so that the old files come back.
            None if self.has_trials => Some(0),
            limit => limit,
        };
        self.pending = Some(PendingRun { revision, retries: Retries::new(limit), due_at: BootTime::now() });
    }

    pub(super) fn cancel(&mut self) {
        self.pending = None;
    }

    pub(super) fn due_at(&self) -> Option<BootTime> {
        self.pending.map(|run| run.due_at)
    }

    /// Runs the scheduled command, if any, and stops it as soon as `has_given_up` returns true. [`Setback::Exit`] means
    /// that the command cannot be started.
    pub(super) fn run_pending(&mut self, has_given_up: &dyn Fn() -> bool) -> Result<(), Setback> {
        let Some(run @ PendingRun { revision, mut retries, .. }) = self.pending.take() else { return Ok(()) };
        if self.command.command.is_empty() {
            return Ok(());
        }
        let (exit, output) = self.run_once(revision, has_given_up).map_err(Setback::Exit)?;
        self.has_failed = !exit.as_ref().is_some_and(Exit::has_succeeded);
        let code = match exit.as_ref().map(Exit::result) {
            None => String::from("stopped after --command-timeout"),
            Some(Err(failure)) => failure.code().to_string(),
            Some(Ok(())) => {
                retries.on_success(revision);
                return Ok(());
            }
        };

        let failed = format!("the command failed at revision {revision} ({code})");
        if has_given_up() || self.signals.is_pending() {
            self.pending = Some(run);
        } else if self.has_trials && retries.are_used_up() {
            let end = exit.map_or(format!("was {code}"), |exit| exit.describe());
            return Err(Setback::Fault(Fault { output, ..Fault::new(format!("the command {end}")) }));
        } else if let Some(due_at) = retries.on_failure(&failed) {
            self.pending = Some(PendingRun { revision, retries, due_at });
        }
        Ok(())
    }

    /// Runs the command once. Returns its exit status, or `None` after a timeout, and the end of its output.
    fn run_once(
        &self,
        revision: u64,
        has_given_up: &dyn Fn() -> bool,
    ) -> Result<(Option<Exit>, String), Failure> {
        let (output_tail, output) = self.tap(io::stdout());
        let (error_tail, errors) = self.tap(io::stderr());
        let deferral = self.signals.defer();
        let mut job = Job::new(self.signals);
        job.start(&self.command.command, Protection::None, Shutdown::new(None), |process| {
            if self.has_trials {
                // Then keva itself notifies systemd, which complains about any other sender.
                process.env_remove(NOTIFY_VARIABLE);
            }
            process
                .env("KEVA_REVISION", revision.to_string())
                .stdin(Stream::Null)
                .stdout(output)
                .stderr(errors)
        });
        let is_overdue = self.stop_if_late(&mut job, has_given_up);
        let exit = job.finish()?;
        exit.put_signal_back(self.signals);
        drop(deferral);

        let text = OutputTail::finish_all(output_tail.into_iter().chain(error_tail));
        Ok((if is_overdue { None } else { Some(exit) }, text))
    }

    /// Waits for the reload command to end, and begins to stop it if it times out or `has_given_up` returns true.
    /// Returns whether it has timed out.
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
                report(|status, now| status.set(now, ReportedState::Outdated(Reason::ReloadFailed)));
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

    /// Creates a pipe that forwards the command's output to `stream`, and keeps its end to explain a failed trial.
    /// Without trials, or if no pipe can be created, the command inherits the stream.
    fn tap(&self, stream: impl AsFd) -> (Option<OutputTail>, Stream) {
        if self.has_trials
            && let Ok(copy) = stream.as_fd().try_clone_to_owned()
            && let Ok((tail, writer)) = OutputTail::start(Some(copy.into()))
        {
            return (Some(tail), writer.into());
        }
        (None, Stream::Inherited)
    }
}
