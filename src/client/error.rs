//! The client's errors. Each tells why a call failed, and whether its write may have been applied.

/// The error of a client operation, such as a read or a write.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Error {
    pub kind: ErrorKind,
    /// The message for the user.
    pub reason: String,
}

/// The class of an error, which tells whether the request may have had an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// No node has completed the request in time. It has changed no value, and never will.
    NotApplied,
    /// The write may have been applied, or may still be.
    Unknown,
    /// The request was refused, and had no effect.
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
    /// The client has no permission for this request.
    Forbidden,
    ConditionFailed,
    /// The value is above the `max_value_size` of the nodes.
    ValueTooLarge,
    /// The request is too large in another way, for example for a proxy.
    TooLarge,
    /// The requested earlier value of the key is not in the cluster's history.
    VersionGone,
    /// The token, the member or the time to live does not exist.
    Missing,
    QueueFull,
    /// The cluster is out of space: a disk is full, or the memory limit is reached.
    Full,
    /// The node is not in the client's cluster.
    OtherCluster,
    Other,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, reason: impl ToString) -> Error {
        Error { kind, reason: reason.to_string() }
    }

    pub(crate) fn invalid(reason: impl ToString) -> Error {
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

    /// Turns this error into `Unknown`, because an earlier request of the call may have written the key. The original
    /// error describes only the last request.
    pub(crate) fn after_possible_write(self) -> Error {
        if self.kind == ErrorKind::Unknown {
            return self;
        }
        let reason = format!("an earlier request may have written the key, and the last one failed: {self}");
        Error::new(ErrorKind::Unknown, reason)
    }

    #[must_use]
    pub(crate) fn is_refused(&self, refusal: Refusal) -> bool {
        self.kind == ErrorKind::Refused(refusal)
    }

    /// Whether the request or one of its values was too large.
    pub(crate) fn is_too_large(&self) -> bool {
        matches!(self.kind, ErrorKind::Refused(Refusal::ValueTooLarge | Refusal::TooLarge))
    }

    /// Whether the request has changed nothing, and never will.
    pub(crate) fn had_no_effect(&self) -> bool {
        !matches!(self.kind, ErrorKind::Unknown | ErrorKind::BadReply)
    }

    /// Whether the client lacks a valid token or a right.
    #[must_use]
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.kind, ErrorKind::Refused(Refusal::Unauthorized | Refusal::Forbidden))
    }

    /// Whether the operation has ended without a final reply.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        matches!(self.kind, ErrorKind::NotApplied | ErrorKind::Unknown)
    }
}

/// Turns a `ConditionFailed` error into `Ok(None)`, for a caller that expects its condition to fail at times.
pub(crate) fn if_condition_met<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_refused(Refusal::ConditionFailed) => Ok(None),
        Err(error) => Err(error),
    }
}
