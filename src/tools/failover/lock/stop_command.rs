//! Runs the stop command of `--stop` or of a group, and tells the user of its failures.

use std::time::Duration;

use rustix::process::getpid;

use crate::common::os::launch::Stream;
use crate::tools::failover::rules::StopSchedule;
use crate::tools::failure::Failure;
use crate::tools::process::job::Job;
use crate::tools::process::script::{Run, RunFailure};
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::{is_attended, warn};

/// A stop command, with its current run.
pub(super) struct StopCommand {
    words: Vec<String>,
    timeout: Duration,
    run: Option<Result<Run, RunFailure>>,
    /// Why the last run has failed, until that is reported.
    failure: Option<String>,
    has_warned: bool,
}

impl StopCommand {
    pub(super) fn new(words: Vec<String>, ttl: Duration) -> StopCommand {
        StopCommand {
            words,
            timeout: StopSchedule::new(ttl).timeout(),
            run: None,
            failure: None,
            has_warned: false,
        }
    }

    /// Runs the stop command once before the wait for the lock. An earlier process, or the boot, may have left the
    /// service running.
    pub(super) fn run_first(&mut self, signals: &Signals) -> Result<(), Failure> {
        let _deferral = signals.defer();
        self.start();
        if let Some(Ok(run)) = &mut self.run {
            while run.result().is_none() && !signals.is_pending() {
                Job::new(signals).wait(run.deadline());
            }
        }
        self.kill();
        if self.take_result() == Some(true) {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the stop command failed ({}), so keva has not asked for the lock; it runs at each start, and must succeed even \
             if the service is not running",
            self.failure.take().unwrap_or_default()
        )))
    }

    pub(super) fn start(&mut self) {
        let words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        self.run = Some(Run::start_program(&words, self.timeout, |process| process.stdout(Stream::Null)));
    }

    /// Times the current run out. Unless it has exited, `take_result` then kills it and reports a failure.
    pub(super) fn kill(&mut self) {
        if let Some(Ok(run)) = &mut self.run {
            run.time_out();
        }
    }

    /// Takes the result of the current run: whether it has succeeded. `None` until a run has ended.
    pub(super) fn take_result(&mut self) -> Option<bool> {
        let result = match self.run.as_ref()? {
            Ok(run) => run.result()?.map_err(|failure| describe(&failure)),
            Err(failure) => Err(describe(failure)),
        };
        self.run = None;
        self.failure = result.err();
        Some(self.failure.is_none())
    }

    /// Warns that the last run has failed, if it has. Call it once it is certain that another run follows.
    pub(super) fn warn_of_failure(&mut self, is_lock_held: bool) {
        let Some(failure) = self.failure.take() else { return };
        let outlook =
            if is_lock_held { "keeping the lock and trying again" } else { "trying again without the lock" };
        warn(&format!("the stop command failed ({failure}); {outlook}"));
        if is_lock_held && !self.has_warned {
            warn(&format!(
                "no other host takes over meanwhile; if the stop command cannot succeed, make sure that the \
                 service has stopped, and then run kill -9 {}",
                getpid()
            ));
        }
        self.has_warned = true;
    }

    pub(super) fn report_success(&self, must_warn_of_kill: bool) {
        if self.has_warned || is_attended() {
            warn("the stop command has succeeded");
        }
        if must_warn_of_kill {
            warn(
                "the command did not stop, and had to be killed with SIGKILL; check that the stop command names the \
                 right service",
            );
        }
    }
}

fn describe(failure: &RunFailure) -> String {
    match failure {
        RunFailure::ExitCode(code) => format!("exit code {code}"),
        failure => format!("it {failure}"),
    }
}
