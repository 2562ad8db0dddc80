//! Runs the shell command of `--stop`, whenever its [`StopSchedule`] says so.

use std::time::Duration;

use rustix::process::{Pid, WaitStatus, getpid};

use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn_unless_blocked;
use crate::cli::process::shell_run::{RunFailure, ShellRun, reap_children};
use crate::cli::process::signals::Signals;
use crate::client::lock::{StopSchedule, StopStep};

/// One stop of the service.
#[derive(Debug)]
pub(crate) struct StopCommand {
    script: String,
    schedule: StopSchedule,
    run: Option<ShellRun>,
    /// When [`StopCommand::advance`] has something to do.
    due_at: BootTime,
    /// Why the last run has failed, until that is reported.
    failure: Option<String>,
}

impl StopCommand {
    pub(crate) fn new(script: &str, ttl: Duration) -> StopCommand {
        StopCommand {
            script: script.to_owned(),
            schedule: StopSchedule::new(ttl),
            run: None,
            due_at: BootTime::NEVER,
            failure: None,
        }
    }

    /// One run before the wait for the lock. An earlier process, or the boot, may have left the service running.
    pub(crate) fn run_first(mut self, signals: &Signals) -> Result<(), Failure> {
        signals.end_at_once(false);
        let no_lock = BootTime::default();
        let mut step = self.advance(false, no_lock);
        while matches!(step, StopStep::Wait(_)) && !signals.is_pending() {
            self.await_run(signals);
            step = self.advance(false, no_lock);
        }
        self.run = None;
        signals.end_at_once(true);

        if step == StopStep::Release {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the stop command failed ({}), so keva has not asked for the lock; it runs at each start, and must succeed even \
             if the service is not running",
            self.failure.unwrap_or_default()
        )))
    }

    /// While the command still has processes. Returns the process ID of the current run.
    pub(super) fn advance_early(&mut self) -> Option<Pid> {
        self.advance(true, BootTime::NEVER);
        if let Some(failure) = self.failure.take() {
            warn_unless_blocked(&format!("the stop command failed ({failure}); trying again"));
        }
        self.run.as_ref().map(|run| run.pid)
    }

    /// After the command's last process has exited: retries until the service has stopped, or the lock has expired.
    /// No signal ends this, because the next holder would then start beside the service.
    pub(crate) fn finish(
        mut self,
        signals: &Signals,
        is_held: impl Fn() -> bool,
        expires_at: impl Fn() -> BootTime,
    ) -> Result<(), Failure> {
        let mut has_warned = false;
        loop {
            match self.advance(false, expires_at()) {
                StopStep::Release => break,
                StopStep::GiveUp => {
                    return Err(Failure::failed(
                        "the stop command has not succeeded: the service may run on two hosts; stop it on this one",
                    ));
                }
                _ => {}
            }

            if let Some(failure) = self.failure.take() {
                warn_of_failure(&failure, is_held(), has_warned);
                has_warned = true;
            }
            self.await_run(signals);
        }

        if has_warned {
            warn_unless_blocked("the stop command has succeeded");
        }
        Ok(())
    }

    pub(super) fn time_left(&self) -> Duration {
        self.due_at.time_left()
    }

    /// Takes note of a child process that has exited. It need not be the stop command.
    pub(super) fn on_exit(&mut self, pid: Pid, status: WaitStatus) {
        if let Some(result) = self.run.as_mut().and_then(|run| run.on_exit(pid, status)) {
            self.end_run(result);
        }
    }

    /// Starts and kills runs, and returns the first step that does neither.
    fn advance(&mut self, has_processes: bool, expires_at: BootTime) -> StopStep {
        loop {
            match self.schedule.next_step(BootTime::now(), has_processes, expires_at) {
                StopStep::Start => match ShellRun::start(&self.script) {
                    Ok(run) => self.run = Some(run),
                    Err(failure) => self.end_run(Err(failure)),
                },
                StopStep::Kill => self.end_run(Err(RunFailure::Timeout(self.schedule.timeout()))),
                StopStep::Wait(until) => {
                    self.due_at = until;
                    return StopStep::Wait(until);
                }
                step => return step,
            }
        }
    }

    fn await_run(&mut self, signals: &Signals) {
        signals.pause(self.time_left());
        reap_children(|pid, status| self.on_exit(pid, status));
    }

    fn end_run(&mut self, result: Result<(), RunFailure>) {
        self.run = None;
        self.schedule.on_end(BootTime::now(), result.is_ok());
        self.failure = result.err().map(|failure| match failure {
            RunFailure::ExitCode(code) => format!("exit code {code}"),
            RunFailure::Timeout(timeout) => format!("no end within {timeout:.1?}"),
            failure => format!("it {failure}"),
        });
    }
}

fn warn_of_failure(failure: &str, is_held: bool, has_warned: bool) {
    if !is_held {
        return warn_unless_blocked(&format!(
            "the stop command failed ({failure}); trying again until the lock expires"
        ));
    }

    warn_unless_blocked(&format!("the stop command failed ({failure}); keeping the lock and trying again"));
    if !has_warned {
        warn_unless_blocked(&format!(
            "no other host takes over meanwhile; if it cannot succeed, make sure that the service has stopped, and \
             then run kill -9 {}",
            getpid()
        ));
    }
}
