//! Runs the user's command, and provides the one function in which the main thread waits meanwhile.
//!
//! Whatever the caller waits for, [`Job::wait`] passes signals on, reaps children, and advances the command's shutdown.
//! The caller then checks its own condition, and waits again. It must [defer](Signals::defer) the signals while there
//! is a command.

use std::ffi::OsString;
use std::time::Duration;

use crate::common::os::launch::Launch;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::exit::Exit;
use crate::tools::process::running_command::{Protection, RunningCommand};
use crate::tools::process::shutdown::Shutdown;
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::start_log_writer;

/// Supervises at most one command of the user at a time. Without a command, it only waits for signals and threads.
pub(crate) struct Job<'a> {
    signals: &'a Signals,
    command: Option<RunningCommand>,
    start_failure: Option<Failure>,
    /// When the supervision of the command has its next step to do.
    due_at: BootTime,
}

impl<'a> Job<'a> {
    pub(crate) fn new(signals: &'a Signals) -> Job<'a> {
        Job { signals, command: None, start_failure: None, due_at: BootTime::NEVER }
    }

    /// Starts a command and waits for it. A signal that stops the command also ends this process.
    pub(crate) fn run(
        words: &[OsString],
        signals: &Signals,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) -> Result<Exit, Failure> {
        let _deferral = signals.defer();
        let mut job = Job::new(signals);
        job.start(words, Protection::None, Shutdown::new(None), prepare);
        let exit = job.finish()?;
        exit.put_signal_back(signals);
        Ok(exit)
    }

    /// Starts the command `words`. It inherits input, output and environment, unless `prepare` changes them. This does
    /// not wait until the program is loaded, so a later wait may find a [`Job::start_failure`].
    pub(crate) fn start(
        &mut self,
        words: &[OsString],
        protection: Protection,
        shutdown: Shutdown,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) {
        assert!(self.command.is_none() && self.start_failure.is_none(), "the previous command was finished");
        self.signals.discard_for_command();
        match RunningCommand::start(words, protection, shutdown, prepare) {
            Ok(command) => self.command = Some(command),
            Err(failure) => self.start_failure = Some(failure),
        }
        start_log_writer();
        self.due_at = BootTime::now();
    }

    /// Whether the command is still loading its program. It can be stopped meanwhile.
    pub(crate) fn is_starting(&self) -> bool {
        self.command.as_ref().is_some_and(|command| command.is_starting)
    }

    /// Why the command could not be started. The job then has no command.
    pub(crate) fn start_failure(&self) -> Option<&Failure> {
        self.start_failure.as_ref()
    }

    /// Waits until `until`, or until a signal arrives, a child exits, or a worker thread wakes this one. It may return
    /// early.
    pub(crate) fn wait(&mut self, until: BootTime) {
        self.wait_before(until, BootTime::NEVER);
    }

    /// Waits like [`Job::wait`], but returns by `deadline`. A plain wait can be seconds late, if a helper shell or `ps`
    /// is slow. If the command already has a `kill_at`, that replaces `deadline`.
    pub(crate) fn wait_before(&mut self, until: BootTime, deadline: BootTime) {
        let time_left = until.min(self.due_at).time_left();
        if !time_left.is_zero() {
            self.signals.pause(time_left);
        }
        self.due_at = match &mut self.command {
            Some(command) => command.advance(self.signals, deadline),
            None => BootTime::NEVER,
        };
        if let Some(failure) = self.command.as_ref().and_then(RunningCommand::start_failure) {
            self.start_failure = Some(failure);
            self.command = None;
        }
    }

    /// Asks the command to exit, with SIGTERM: see [`Shutdown::terminate`]. The next wait sends the signal.
    pub(crate) fn terminate(&mut self, default_grace: Duration) {
        if let Some(command) = &mut self.command {
            command.shutdown.terminate(Some(default_grace));
            self.due_at = BootTime::now();
        }
    }

    /// Stops the command with SIGTERM, and with SIGKILL by `kill_at`: see [`Shutdown::stop`].
    pub(crate) fn stop(&mut self, kill_at: BootTime) {
        if let Some(command) = &mut self.command {
            command.shutdown.stop(kill_at);
            self.due_at = BootTime::now();
        }
    }

    /// Waits for the end of the command, and fails if it could not be started. Another one may start afterwards.
    pub(crate) fn finish(&mut self) -> Result<Exit, Failure> {
        while !self.is_over() {
            self.wait(BootTime::NEVER);
        }
        if let Some(failure) = self.start_failure.take() {
            return Err(failure);
        }
        Ok(self.command.take().and_then(|command| command.exit()).expect("a command that is over has exited"))
    }

    /// The state of the command: running, stopping or over. `None` without a command.
    pub(crate) fn shutdown(&self) -> Option<Shutdown> {
        self.command.as_ref().map(|command| command.shutdown)
    }

    /// Whether no process of a command needs to be waited for.
    pub(crate) fn is_over(&self) -> bool {
        self.shutdown().is_none_or(|shutdown| shutdown.is_over())
    }

    /// How the command's own process has ended, once it has. Its children may still run.
    pub(crate) fn exit(&self) -> Option<Exit> {
        self.command.as_ref()?.exit()
    }

    /// Whether any process of the command runs, even one that is not waited for.
    pub(crate) fn has_processes(&self) -> bool {
        self.command.as_ref().is_some_and(RunningCommand::has_processes)
    }
}
