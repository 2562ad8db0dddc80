//! The error of a command, and the exit codes.

use std::io;
use std::path::Path;

use crate::client::{Error, Refusal};

/// An exit code with its message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// The message. Empty if there is nothing to report, or the user's command has reported it already.
    pub reason: String,
}

/// The operation failed, a condition was false, or the key does not exist.
const EXIT_FAILED: u8 = 1;
/// Invalid usage: nothing was started, sent or checked.
pub(super) const EXIT_USAGE: u8 = 2;
/// The node was removed from its cluster.
const EXIT_REMOVED: u8 = 3;
/// Another client holds the lock. `timeout` uses this code when its time is up.
pub(super) const EXIT_BUSY: u8 = 124;
/// Keva itself failed, not the user's command. `env` and `timeout` use the same code.
const EXIT_RUNNER_FAILED: u8 = 125;
/// The user's command exists, but cannot be started.
pub(super) const EXIT_NOT_STARTED: u8 = 126;
/// The user's command does not exist.
pub(super) const EXIT_NOT_FOUND: u8 = 127;
/// A signal ended the user's command. The signal number is added to this code.
pub(super) const EXIT_SIGNAL: u8 = 128;

impl Failure {
    /// The operation failed.
    pub fn failed(reason: impl ToString) -> Failure {
        Failure { code: EXIT_FAILED, reason: reason.to_string() }
    }

    /// The usage is invalid.
    pub fn usage(reason: impl ToString) -> Failure {
        Failure { code: EXIT_USAGE, reason: reason.to_string() }
    }

    /// This node was removed from the cluster, so a restart is useless. The systemd unit depends on this
    /// code.
    pub fn removed(reason: impl ToString) -> Failure {
        Failure { code: EXIT_REMOVED, reason: reason.to_string() }
    }

    pub(super) fn cannot_write(path: &Path, error: &io::Error) -> Failure {
        Failure::failed(format!("cannot write {}: {error}", path.display()))
    }

    pub(super) fn no_thread(error: &io::Error) -> Failure {
        Failure::failed(format!("cannot start a thread: {error}; raise the limit of processes (ulimit -u)"))
    }

    /// Exits silently with 0: the output is complete, or its reader has left, as in `keva keys | head -1`.
    pub(super) fn output_closed() -> Failure {
        Failure { code: 0, reason: String::new() }
    }

    /// For `lock`, `hold`, `once` and `env`: maps Keva's own exit codes to 125, so that they differ from
    /// those of the user's command. A failure of that command has no message.
    pub(super) fn of_runner(self) -> Failure {
        let is_from_keva = !self.reason.is_empty();
        let is_ambiguous = matches!(self.code, EXIT_FAILED | EXIT_USAGE);
        if is_from_keva && is_ambiguous { Failure { code: EXIT_RUNNER_FAILED, ..self } } else { self }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        if error.is_refused(Refusal::Invalid) { Failure::usage(error) } else { Failure::failed(error) }
    }
}
