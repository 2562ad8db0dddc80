//! Why a call has no result, and whether it had an effect.

/// The error of a call.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Error {
    pub kind: ErrorKind,
    /// The message for the user.
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// No node has completed the request in time. It has changed no value, and never will.
    NotApplied,
    /// The write may have been applied, or may still be.
    Unknown,
    /// The request had no effect.
    Refused(Refusal),
    /// The cluster is too old for the request, which had no effect.
    NeedsUpgrade,
    /// The reply cannot be used. This says nothing about the effect of a write.
    BadReply,
}

/// Why a request was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The request is malformed.
    Invalid,
    /// The token is missing or unknown.
    Unauthorized,
    /// The client lacks the right.
    Forbidden,
    ConditionFailed,
    /// The value is above the `max_value_size` of the nodes.
    ValueTooLarge,
    /// The request is too large in another way, for example for a proxy.
    TooLarge,
    /// The history does not have the value.
    VersionGone,
    /// The token, the member or the time to live does not exist.
    Missing,
    LineFull,
    /// A full disk, or the limit of memory.
    Full,
    /// The node is not in the client's cluster.
    OtherCluster,
    Other,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, reason: impl ToString) -> Error {
        Error { kind, reason: reason.to_string() }
    }

    pub(super) fn invalid(reason: impl ToString) -> Error {
        Error::new(ErrorKind::Refused(Refusal::Invalid), reason)
    }

    pub(super) fn bad_reply(reason: impl ToString) -> Error {
        Error::new(ErrorKind::BadReply, reason)
    }

    pub(super) fn answer_gone() -> Error {
        let reason = "the request was executed, but the cluster no longer has its answer; read the key to see \
                      the result, and do not write again";
        Error::new(ErrorKind::Unknown, reason)
    }

    /// This error knows only the last request of a call. An earlier one may have written the key.
    pub(super) fn after_possible_write(self) -> Error {
        if self.kind == ErrorKind::Unknown {
            return self;
        }
        let reason = format!("an earlier request may have written the key, and the last one failed: {self}");
        Error::new(ErrorKind::Unknown, reason)
    }

    #[must_use]
    pub fn is_refused(&self, refusal: Refusal) -> bool {
        self.kind == ErrorKind::Refused(refusal)
    }

    /// Whether the client lacks a valid token or a right.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(self.kind, ErrorKind::Refused(Refusal::Unauthorized | Refusal::Forbidden))
    }

    /// Whether the call has ended without a final reply.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        matches!(self.kind, ErrorKind::NotApplied | ErrorKind::Unknown)
    }
}

/// For a caller that expects false conditions: turns that error into `None`.
pub fn if_condition_met<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_refused(Refusal::ConditionFailed) => Ok(None),
        Err(error) => Err(error),
    }
}
