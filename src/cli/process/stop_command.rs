//! Runs the shell command of `--stop`, whenever its [`StopSchedule`] says so.

use std::time::Duration;

use rustix::process::{Pid, WaitStatus, getpid};

use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::shell_run::{RunFailure, ShellRun, reap_children};
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::{is_attended, warn_unless_blocked};
use crate::client::lock::{StopSchedule, StopStep};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LockStatus {
    pub(crate) is_held: bool,
    pub(crate) expires_at: BootTime,
}

/// One stop of the service.
pub(crate) struct StopCommand {
    script: String,
    lock_status: Box<dyn Fn() -> LockStatus>,
    schedule: StopSchedule,
    run: Option<ShellRun>,
    started_at: BootTime,
    /// When [`StopCommand::advance`] has something to do.
    due_at: BootTime,
    /// Why the last run has failed, until that is reported.
    failure: Option<String>,
    has_warned: bool,
}

impl StopCommand {
    pub(crate) fn new(
        script: &str,
        ttl: Duration,
        lock_status: impl Fn() -> LockStatus + 'static,
    ) -> StopCommand {
        StopCommand {
            script: script.to_owned(),
            lock_status: Box::new(lock_status),
            schedule: StopSchedule::new(ttl),
            run: None,
            started_at: BootTime::default(),
            due_at: BootTime::NEVER,
            failure: None,
            has_warned: false,
        }
    }

    /// One run before the wait for the lock. An earlier process, or the boot, may have left the service running.
    pub(crate) fn run_first(script: &str, ttl: Duration, signals: &Signals) -> Result<(), Failure> {
        signals.end_at_once(false);
        // Without a lock, there is no retry.
        let mut command = StopCommand::new(script, ttl, LockStatus::default);
        let mut step = command.advance(false);
        while matches!(step, StopStep::Wait(_)) && !signals.is_pending() {
            command.await_run(signals);
            step = command.advance(false);
        }
        command.run = None;
        signals.end_at_once(true);

        if step == StopStep::Release {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the stop command failed ({}), so keva has not asked for the lock; it runs at each start, and must succeed even \
             if the service is not running",
            command.failure.unwrap_or_default()
        )))
    }

    /// While the command still has processes. Returns the process ID of the current run.
    pub(super) fn advance_early(&mut self) -> Option<Pid> {
        self.advance(true);
        self.warn_of_failure();
        self.run.as_ref().map(|run| run.pid)
    }

    /// After the command's last process has exited: retries until the service has stopped, or the lock has expired.
    /// No signal ends this, because the next holder would then start beside the service.
    pub(crate) fn finish(mut self, signals: &Signals) -> Result<(), Failure> {
        loop {
            match self.advance(false) {
                StopStep::Release => break,
                StopStep::GiveUp => {
                    return Err(Failure::failed(
                        "the stop command has not succeeded: the service may run on two hosts; stop it on this one",
                    ));
                }
                _ => {}
            }
            self.warn_of_failure();
            self.await_run(signals);
        }

        if (self.lock_status)().expires_at.has_passed() {
            return Err(Failure::failed(
                "the stop command has succeeded only after the lock could expire: the service may have run on two \
                 hosts",
            ));
        }
        if self.has_warned || is_attended() {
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
    fn advance(&mut self, has_processes: bool) -> StopStep {
        loop {
            let expires_at = (self.lock_status)().expires_at;
            match self.schedule.next_step(BootTime::now(), has_processes, expires_at) {
                StopStep::Start => self.start_run(),
                StopStep::Kill => {
                    let allowed = self.started_at.elapsed().min(self.schedule.timeout());
                    self.end_run(Err(RunFailure::Timeout(allowed)));
                }
                StopStep::Wait(until) => {
                    self.due_at = until;
                    return StopStep::Wait(until);
                }
                step => return step,
            }
        }
    }

    fn start_run(&mut self) {
        self.started_at = BootTime::now();
        match ShellRun::start(&self.script) {
            Ok(run) => self.run = Some(run),
            Err(failure) => self.end_run(Err(failure)),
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
            RunFailure::Timeout(timeout) => format!("it did not end within {timeout:.1?}"),
            failure => format!("it {failure}"),
        });
    }

    fn warn_of_failure(&mut self) {
        let Some(failure) = self.failure.take() else { return };
        let is_held = (self.lock_status)().is_held;
        let outlook =
            if is_held { "keeping the lock and trying again" } else { "trying again without the lock" };
        warn_unless_blocked(&format!("the stop command failed ({failure}); {outlook}"));
        if is_held && !self.has_warned {
            warn_unless_blocked(&format!(
                "no other host takes over meanwhile; if the stop command cannot succeed, make sure that the \
                 service has stopped, and then run kill -9 {}",
                getpid()
            ));
        }
        self.has_warned = true;
    }
}
