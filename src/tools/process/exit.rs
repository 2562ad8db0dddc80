//! Turns the end of the user's command into the result of this process.

use rustix::process::{Signal, WaitStatus};

use crate::common::services::Reason;
use crate::common::util::signals::signal_of;
use crate::tools::failure::{EXIT_SIGNAL, Failure};
use crate::tools::process::signals::{KEYBOARD_SIGNALS, Signals, end_by, signal_text};

/// How the command's own process has ended.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(super) name: String,
    pub(super) status: WaitStatus,
    /// The last signal that asked the command to stop.
    pub(super) stop_signal: Option<Signal>,
    /// Whether a signal has asked the command to exit. SIGHUP does not count, because a service may have reloaded long
    /// before it failed.
    pub(super) was_asked_to_exit: bool,
    /// Whether the command was in the foreground job of a terminal.
    pub(super) is_in_foreground: bool,
    /// A process of another user could not be killed, and had to be waited for.
    pub(crate) was_kill_refused: bool,
}

impl Exit {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.status.exit_status() == Some(0)
    }

    pub(crate) fn was_asked_to_stop(&self) -> bool {
        self.stop_signal.is_some()
    }

    /// The exit code as a shell reports it: after death by a signal, 128 plus the signal's number.
    pub(crate) fn code(&self) -> u8 {
        match self.status.exit_status() {
            Some(number) => exit_code(number),
            None => EXIT_SIGNAL + exit_code(self.status.terminating_signal().unwrap_or_default()),
        }
    }

    /// The reason to record for the end of a run.
    pub(crate) fn reason(&self) -> Reason {
        Reason::of_exit(self.code(), self.was_asked_to_exit)
    }

    /// Describes the exit as text that follows "the command", such as "exited with code 1".
    pub(crate) fn describe(&self) -> String {
        if let Some(code) = self.status.exit_status() {
            return format!("exited with code {code}");
        }
        let number = self.status.terminating_signal().unwrap_or_default();
        format!("was ended by {}", signal_of(number).map_or_else(|| number.to_string(), signal_text))
    }

    /// Makes the signal that stopped the command pending again, so that it also ends a `keva` that would otherwise go
    /// on.
    pub(crate) fn put_signal_back(&self, signals: &Signals) {
        let Some(signal) = self.stop_signal else { return };
        // The command may have handled Ctrl-C from the terminal and then succeeded.
        let is_handled = KEYBOARD_SIGNALS.contains(&signal) && self.is_in_foreground && self.has_succeeded();
        if !is_handled {
            signals.put_back(signal);
        }
    }

    /// Converts the command's exit into the result of this process. If the user's signal ended the command, this
    /// process dies from the same signal instead, and no destructors run.
    pub(crate) fn result(&self) -> Result<(), Failure> {
        // Die from the signal that the user has sent. Then a shell stops its script after Ctrl-C, and a service
        // manager sees a clean stop.
        if let Some(signal) = ending_signal(self.status) {
            let is_ctrl_c = signal == Signal::INT && self.is_in_foreground;
            if is_ctrl_c || self.stop_signal == Some(signal) {
                end_by(signal);
            }
        }

        match self.status.exit_status() {
            Some(0) => Ok(()),
            Some(_) => Err(Failure::Silent(self.code())),
            None => Err(Failure::Reported {
                code: self.code(),
                reason: format!("{} {}", self.name, self.describe()),
            }),
        }
    }

    /// Like [`Exit::result`], for a job. A script must not go on as if a job that was asked to exit had done its work.
    pub(crate) fn result_of_job(&self) -> Result<(), Failure> {
        self.result()?;
        let Some(signal) = self.stop_signal.filter(|_| self.was_asked_to_exit) else { return Ok(()) };
        Err(Failure::Reported {
            code: EXIT_SIGNAL + exit_code(signal.as_raw()),
            reason: format!(
                "{} has exited with 0 after {}, so this run has failed",
                self.name,
                signal_text(signal)
            ),
        })
    }
}

/// Whether a shell reports with this exit code that its program has crashed, or was killed: 128 plus Linux's number of
/// SIGILL, SIGABRT, SIGBUS, SIGFPE, SIGKILL or SIGSEGV.
pub(super) fn reports_crash(status: WaitStatus) -> bool {
    matches!(status.exit_status(), Some(132 | 134..=137 | 139))
}

pub(super) fn ending_signal(status: WaitStatus) -> Option<Signal> {
    signal_of(status.terminating_signal()?)
}

fn exit_code(number: i32) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}
