//! The error of a command, and the exit codes.
//!
//! Internally, commands always use the detailed exit codes 115 to 118. Without `--detailed-exit-codes`, those become 1
//! just before the program exits.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use crate::client::{Error, ErrorKind, Refusal};
use crate::common::services::Reason;
use crate::tools::effects::{HAS_STARTED_COMMAND, WRITES};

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
/// A key does not exist, or a condition is false. This code and the others of `--detailed-exit-codes` are above those
/// of `sysexits.h` and curl, and below those of Python, xargs and shells.
const EXIT_NO: u8 = 115;
/// The client lacks a valid token or a right.
const EXIT_DENIED: u8 = 116;
/// The cluster is unchanged, and no command of the user has run.
const EXIT_NOT_APPLIED: u8 = 117;
/// The outcome is unknown: all, some or none of the writes were applied.
const EXIT_UNKNOWN: u8 = 118;
/// Another client holds the lock. The Unix command `timeout` uses this code when its time is up.
const EXIT_BUSY: u8 = 124;
/// Keva itself failed, not the user's command. The Unix commands `env` and `timeout` use the same code.
const EXIT_WRAPPER_FAILED: u8 = 125;
/// The user's command exists, but cannot be started.
pub(super) const EXIT_NOT_STARTED: u8 = 126;
/// The user's command does not exist.
pub(super) const EXIT_NOT_FOUND: u8 = 127;
/// A signal ended the user's command. The signal number is added to this code.
pub(super) const EXIT_SIGNAL: u8 = 128;

/// The environment variable for `--detailed-exit-codes`. The user's commands do not inherit it, because the exit code
/// of a `keva` that they run could be mistaken for that of this process.
pub(super) const DETAILED_CODES_VARIABLE: &str = "KEVA_DETAILED_EXIT_CODES";

impl Failure {
    /// The operation failed.
    pub(crate) fn failed(reason: impl ToString) -> Failure {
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

    /// The failure for a negative answer of the cluster: what was asked for does not exist, or a condition is false.
    pub(super) fn no(reason: impl ToString) -> Failure {
        Failure { code: EXIT_NO, reason: reason.to_string() }
    }

    /// The answer of `keva diff` or `keva grep` is no. Their output says all, so it has no message.
    pub(super) fn silent_no() -> Failure {
        Failure { code: EXIT_FAILED, reason: String::new() }
    }

    /// The client lacks a right.
    pub(super) fn denied(reason: impl ToString) -> Failure {
        Failure { code: EXIT_DENIED, reason: reason.to_string() }
    }

    /// Whether the cluster has refused the client, or has not served it.
    pub(super) fn is_denied_or_unserved(&self) -> bool {
        matches!(self.code, EXIT_DENIED | EXIT_NOT_APPLIED)
    }

    /// The wait for a lock has run out.
    pub(super) fn busy(reason: impl ToString) -> Failure {
        Failure { code: EXIT_BUSY, reason: reason.to_string() }
    }

    /// The cluster has not served a request.
    pub(super) fn not_served(reason: impl ToString) -> Failure {
        Failure { code: EXIT_NOT_APPLIED, reason: reason.to_string() }
    }

    /// A failure with the message `reason`. It keeps the exit code of `cause` if that is one of
    /// `--detailed-exit-codes`, and has 1 otherwise. So an invalid request is not reported as the user's mistake.
    pub(super) fn caused_by(cause: impl Into<Failure>, reason: impl ToString) -> Failure {
        let cause = cause.into();
        let code = if cause.has_detailed_code() { cause.code } else { EXIT_FAILED };
        Failure { code, reason: reason.to_string() }
    }

    fn has_detailed_code(&self) -> bool {
        matches!(self.code, EXIT_NO | EXIT_DENIED | EXIT_NOT_APPLIED | EXIT_UNKNOWN)
    }

    /// Whether Keva itself has failed, and not the user's command. A failure of the user's command has no message.
    fn is_from_keva(&self) -> bool {
        !self.reason.is_empty()
    }

    /// Replaces Keva's detailed exit codes with 1, for a command that runs without `--detailed-exit-codes`.
    pub(super) fn with_plain_code(self) -> Failure {
        if self.is_from_keva() && self.has_detailed_code() { Failure::failed(self.reason) } else { self }
    }

    /// Corrects the final exit code of a command that runs with `--detailed-exit-codes`. The code for "not applied"
    /// must be true of all that this process did, not only of its last request, because a script may then run the
    /// command again.
    pub(super) fn with_detailed_code(mut self) -> Failure {
        if self.code == EXIT_NOT_APPLIED {
            if WRITES.may_have_written() {
                self.code = EXIT_UNKNOWN;
            } else if HAS_STARTED_COMMAND.load(Ordering::SeqCst) {
                self.code = EXIT_FAILED;
            }
        }
        self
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

    /// The reason that a wrapper reports to `keva services` if this failure ends it before the user's command ends. An
    /// outage of the cluster or a busy lock gives none, because it is not the fault of this host.
    pub(super) fn reason_for_service(&self) -> Option<Reason> {
        match self.code {
            0 | EXIT_NOT_APPLIED | EXIT_UNKNOWN | EXIT_BUSY => None,
            EXIT_NOT_STARTED | EXIT_NOT_FOUND => Some(Reason::NotStarted),
            _ => Some(Reason::Error),
        }
    }

    /// For `diff` and `grep`: maps each failure to 2, so that 1 means only [`Failure::silent_no`].
    pub(super) fn of_question(self) -> Failure {
        if self.is_from_keva() { Failure::usage(self.reason) } else { self }
    }

    /// For `lock`, `hold`, `once` and `env`: maps Keva's own exit codes to 125, so that they differ from
    /// those of the user's command.
    pub(super) fn of_wrapper(self) -> Failure {
        let is_ambiguous = matches!(self.code, EXIT_FAILED | EXIT_USAGE);
        if self.is_from_keva() && is_ambiguous { Failure { code: EXIT_WRAPPER_FAILED, ..self } } else { self }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error.kind {
            ErrorKind::Refused(Refusal::Invalid) => EXIT_USAGE,
            ErrorKind::Refused(Refusal::ConditionFailed | Refusal::VersionGone | Refusal::Missing) => EXIT_NO,
            ErrorKind::Refused(Refusal::Unauthorized | Refusal::Forbidden) => EXIT_DENIED,
            ErrorKind::Refused(_) | ErrorKind::NotApplied | ErrorKind::NeedsUpgrade => EXIT_NOT_APPLIED,
            // After a write, `with_detailed_code` corrects this.
            ErrorKind::BadReply => EXIT_NOT_APPLIED,
            ErrorKind::Unknown => EXIT_UNKNOWN,
        };
        Failure { code, reason: error.reason }
    }
}
