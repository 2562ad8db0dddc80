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

/// Why a command ends before it has returned a success.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// Keva reports the failure.
    #[error("{reason}")]
    Reported { code: u8, reason: String },
    /// The exit code needs no message: it is that of the user's command, or an answer that the output shows.
    #[error("exit code {0}")]
    Silent(u8),
    /// Nothing has failed, and nothing is left to do: the output is complete, or its reader has left, as in
    /// `keva keys | head -1`.
    #[error("done")]
    Done,
}

/// The operation failed, a condition was false, or the key does not exist.
const EXIT_FAILED: u8 = 1;
/// Invalid usage: nothing was started, sent or checked.
pub(super) const EXIT_USAGE: u8 = 2;
/// The node was removed from its cluster, is a refused clone, or starts again after a conflict with the leader. The
/// process that finds the conflict exits with [`EXIT_USAGE`].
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
    /// The exit code.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self {
            Failure::Reported { code, .. } | Failure::Silent(code) => *code,
            Failure::Done => 0,
        }
    }

    /// Appends `text` to the message, if there is one.
    pub(super) fn append(&mut self, text: &str) {
        if let Failure::Reported { reason, .. } = self {
            reason.push_str(text);
        }
    }

    /// Changes the exit code of a failure that Keva reports. That of the user's command stays.
    fn map_own_code(self, change: impl FnOnce(u8) -> u8) -> Failure {
        match self {
            Failure::Reported { code, reason } => Failure::Reported { code: change(code), reason },
            other => other,
        }
    }

    /// The operation failed.
    pub(crate) fn failed(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_FAILED, reason: reason.to_string() }
    }

    /// The usage is invalid.
    pub fn usage(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_USAGE, reason: reason.to_string() }
    }

    /// This node was removed from the cluster, so a restart is useless. The systemd unit depends on this
    /// code.
    pub fn removed(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_REMOVED, reason: reason.to_string() }
    }

    /// The failure for a negative answer of the cluster: what was asked for does not exist, or a condition is false.
    pub(super) fn no(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_NO, reason: reason.to_string() }
    }

    /// The answer of `keva diff`, `grep` or `check` is no. Their output says all, so it has no message.
    pub(super) fn silent_no() -> Failure {
        Failure::Silent(EXIT_FAILED)
    }

    /// The client lacks a right.
    pub(super) fn denied(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_DENIED, reason: reason.to_string() }
    }

    /// Whether the cluster has refused the client, or has not served it.
    pub(super) fn is_denied_or_unserved(&self) -> bool {
        matches!(self.code(), EXIT_DENIED | EXIT_NOT_APPLIED)
    }

    /// The wait for a lock has run out.
    pub(super) fn busy(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_BUSY, reason: reason.to_string() }
    }

    /// The cluster has not served a request.
    pub(super) fn not_served(reason: impl ToString) -> Failure {
        Failure::Reported { code: EXIT_NOT_APPLIED, reason: reason.to_string() }
    }

    /// A failure with the message `reason`. It keeps the exit code of `cause` if that is one of
    /// `--detailed-exit-codes`, and has 1 otherwise. So an invalid request is not reported as the user's mistake.
    pub(super) fn caused_by(cause: impl Into<Failure>, reason: impl ToString) -> Failure {
        let cause_code = cause.into().code();
        let code = if is_detailed(cause_code) { cause_code } else { EXIT_FAILED };
        Failure::Reported { code, reason: reason.to_string() }
    }

    /// Replaces Keva's detailed exit codes with 1, for a command that runs without `--detailed-exit-codes`.
    pub(super) fn with_plain_code(self) -> Failure {
        self.map_own_code(|code| if is_detailed(code) { EXIT_FAILED } else { code })
    }

    /// Corrects the final exit code of a command that runs with `--detailed-exit-codes`. The code for "not applied"
    /// must be true of all that this process did, not only of its last request, because a script may then run the
    /// command again.
    pub(super) fn with_detailed_code(mut self) -> Failure {
        if let Failure::Reported { code, .. } | Failure::Silent(code) = &mut self
            && *code == EXIT_NOT_APPLIED
        {
            if WRITES.may_have_written() {
                *code = EXIT_UNKNOWN;
            } else if HAS_STARTED_COMMAND.load(Ordering::SeqCst) {
                *code = EXIT_FAILED;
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

    /// The reason that a wrapper reports to `keva services` if this failure ends it before the user's command ends. An
    /// outage of the cluster or a busy lock gives none, because it is not the fault of this host.
    pub(super) fn reason_for_service(&self) -> Option<Reason> {
        match self.code() {
            0 | EXIT_NOT_APPLIED | EXIT_UNKNOWN | EXIT_BUSY => None,
            EXIT_NOT_STARTED | EXIT_NOT_FOUND => Some(Reason::NotStarted),
            _ => Some(Reason::Error),
        }
    }

    /// This failure as `diff` and `grep` report it: with exit code 2, so that 1 means only [`Failure::silent_no`].
    pub(super) fn of_question(self) -> Failure {
        self.map_own_code(|_| EXIT_USAGE)
    }

    /// This failure as `lock`, `hold`, `once` and `env` report it: Keva's exit codes 1 and 2 become 125, so that they
    /// differ from those of the user's command.
    pub(super) fn of_wrapper(self) -> Failure {
        self.map_own_code(
            |code| if matches!(code, EXIT_FAILED | EXIT_USAGE) { EXIT_WRAPPER_FAILED } else { code },
        )
    }
}

/// Whether an exit code is one of `--detailed-exit-codes`.
fn is_detailed(code: u8) -> bool {
    matches!(code, EXIT_NO | EXIT_DENIED | EXIT_NOT_APPLIED | EXIT_UNKNOWN)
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
        Failure::Reported { code, reason: error.reason }
    }
}
