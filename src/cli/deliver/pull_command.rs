//! The command of `keva pull --watch`, with its time limit and its retries.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::{duration, rough_text};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::{warn, warn_unless_blocked};
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::signals::Signals;

/// A command that runs for longer causes a warning.
const SLOW_AFTER: Duration = Duration::from_secs(10);
/// The pause before a retry doubles between these limits.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct PullCommand {
    /// Stop the command and its child processes after this time; that counts as a failure [default: no limit]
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

impl PullCommand {
    /// Returns the retry, if one is needed and allowed.
    pub(super) fn run(&self, run: PendingRun, signals: &Signals) -> Result<Option<PendingRun>, Failure> {
        if self.command.is_empty() {
            return Ok(None);
        }
        let PendingRun { revision, failures, .. } = run;
        let Some(cause) = self.run_once(revision, signals)? else {
            if failures > 0 {
                warn(&format!("the command has now succeeded at revision {revision}"));
            }
            return Ok(None);
        };

        let failed = format!("the command failed at revision {revision} ({cause})");
        if failures == self.command_retries {
            warn(&format!("{failed}; continuing"));
            return Ok(None);
        }
        let pause = RETRY_PAUSE_MAX.min(RETRY_PAUSE_MIN * 2_u32.saturating_pow(failures));
        warn(&format!("{failed}; trying again in {}", rough_text(pause)));
        Ok(Some(PendingRun { revision, failures: failures + 1, due_at: BootTime::now() + pause }))
    }

    /// Returns why the command has failed, if it has.
    fn run_once(&self, revision: u64, signals: &Signals) -> Result<Option<String>, Failure> {
        let stop_at = self.command_timeout.map_or(BootTime::NEVER, |timeout| BootTime::now() + timeout);
        let mut warn_at = BootTime::now() + SLOW_AFTER;
        let mut is_overdue = false;
        let time_left = || {
            is_overdue = stop_at.has_passed();
            if warn_at < stop_at && warn_at.has_passed() {
                warn_at = BootTime::NEVER;
                warn_unless_blocked(&format!(
                    "the command still runs after {}, and no file is updated until it ends; --command-timeout \
                     limits that",
                    rough_text(SLOW_AFTER)
                ));
            }
            if is_overdue {
                return None;
            }
            Some(stop_at.min(warn_at).time_left().min(IDLE_WAIT))
        };

        let finished = RunningCommand::run_while(&self.command, signals, time_left, |process| {
            process.env("KEVA_REVISION", revision.to_string()).stdin(Stdio::null())
        })?;
        if is_overdue {
            return Ok(Some(String::from("stopped after --command-timeout")));
        }
        Ok(finished.exit_result().err().map(|failure| failure.code.to_string()))
    }
}
