//! Errors from the replica, as problem details that tell the client what to do.

use crate::common::limits::{
    QUEUE_WAITERS_MAX, QUEUES_BYTES_MAX, RENEWED_KEYS_MAX, RENEWED_PREFIX_KEYS_MAX, TOKENS_MAX,
    TRANSACTION_PREFIX_KEYS_MAX,
};
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::replica::io::{NotApplied, Refusal};

/// The code of the error for a write that needs space on a full disk.
pub(crate) const DISK_FULL: &str = "disk-full";
/// The code of the error for a write that would exceed the quota of its token.
pub(crate) const OVER_QUOTA: &str = "over-quota";

/// The error for a request that had no effect.
pub(crate) fn not_applied(reason: NotApplied) -> Problem {
    match reason {
        NotApplied::Overloaded => {
            let detail = "this node has too many pending requests, or too little memory for the response; try again \
                          soon, or read less at once";
            unavailable("overloaded", detail)
        }
        NotApplied::NoLeader => {
            let detail = "no leader could be reached in time, so the request had no effect; try again";
            unavailable("no-leader", detail)
        }
        NotApplied::TooLate => {
            unavailable("superseded", "the request came too late and can never take effect; try again")
        }
        NotApplied::Stopping => {
            unavailable("stopping", "this node is stopping; send the request to another node")
        }
        NotApplied::DiskFull => {
            let detail = "the disk of this node, of the leader or of a majority is full, or its files were deleted, so \
                          nothing was written: make space on that disk (keva status names it), or delete keys; \
                          reads, deletions and values that do not grow still work";
            Problem::new(Status::INSUFFICIENT_STORAGE, DISK_FULL, detail)
        }
        NotApplied::OutOfMemory => {
            let detail = "a node has reached its memory limit, so nothing was written: delete keys, or give \
                          that node more memory (keva status names it; see memory_max in keva.toml); reads, \
                          deletions and values that do not grow still work";
            Problem::new(Status::INSUFFICIENT_STORAGE, "out-of-memory", detail)
        }
        NotApplied::OverQuota => {
            let detail = "this write would exceed the quota of its token, and was refused: delete keys, or ask the \
                          administrator for a larger quota (keva whoami shows it); reads, deletions and values that do \
                          not grow still work";
            Problem::new(Status::INSUFFICIENT_STORAGE, OVER_QUOTA, detail)
        }
        NotApplied::Behind => behind(None),
        NotApplied::GivenUp => unavailable(
            "given-up",
            "the cluster continued without this node (keva recover), so the request had no effect; keva \
             status says what to do",
        ),
        NotApplied::LostPlace => unavailable(
            "lost-place",
            "this node was out of contact or too slow, so the request lost its place in the queue and had no \
             effect; try again, or use another node",
        ),
        NotApplied::NotReady => unavailable(
            "not-ready",
            "this node is being restored, or is new and waits for the other nodes; try again, or use another \
             node; GET /readyz?verbose shows its progress",
        ),
    }
}

fn unavailable(code: &'static str, detail: &'static str) -> Problem {
    Problem::new(Status::SERVICE_UNAVAILABLE, code, detail)
}

/// The error when this node's disk is too full to replicate new entries. The leader can still serve the request.
pub(crate) fn behind(leader: Option<&str>) -> Problem {
    let to = match leader {
        Some(leader) => format!("{leader} or another node"),
        None => String::from("another node"),
    };
    let detail = format!(
        "the disk of this node is too full to receive new writes, so the request had no effect: send it to \
         {to}, and make space on this node's disk, unless keva status says that its files were deleted; \
         reads with ?consistency=stale still work"
    );
    Problem::new(Status::SERVICE_UNAVAILABLE, "behind", detail)
}

/// The error when the write needs a format that these members may not know.
pub(crate) fn nodes_too_old(names: &[String]) -> Problem {
    let detail = format!(
        "nothing was changed, because these nodes run an older Keva or have not been seen with this one: {}; \
         start this version of Keva on them, or remove them (keva remove)",
        names.join(", ")
    );
    Problem::new(Status::CONFLICT, "nodes-too-old", detail)
}

/// The error when the request needs a higher format level than the cluster has.
pub(crate) fn upgrade_needed() -> Problem {
    let detail = "this cluster still uses the format of an older Keva, which lacks this feature, so \
                  nothing was changed; run keva upgrade";
    Problem::new(Status::CONFLICT, "upgrade-needed", detail)
}

/// The error when this node may have missed a change to the stored tokens.
pub(crate) fn tokens_unconfirmed() -> Problem {
    let detail = "this node is behind or has no leader, and cannot tell whether the token allows this, so \
                  the request had no effect; try again, or use another node";
    unavailable("tokens-unconfirmed", detail)
}

/// The error for a request that may or may not have had an effect.
pub(crate) fn outcome_unknown() -> Problem {
    let detail = "the write, or an earlier attempt of it, was not confirmed in time: it may have taken \
                  effect or may still do so; repeat it with the same Idempotency-Key, or, if it had none, \
                  read the key before you repeat it";
    Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
}

/// The error for a retried write whose first attempt took effect, but whose result the cluster no longer stores.
pub(crate) fn answer_gone() -> Problem {
    let detail = "a write with this Idempotency-Key has taken effect, but the cluster no longer has its answer; this \
                  request was not executed, and a retry will not help: read the key";
    Problem::new(Status::GATEWAY_TIMEOUT, "answer-gone", detail)
}

/// The error for a queued write whose outcome is unknown: it may still be in the queue, or hold its key.
pub(crate) fn wait_outcome_unknown() -> Problem {
    let detail = "this node is stopping, is behind, or cannot reach a majority, so the wait has no outcome; \
                  repeat the request, at another node if possible: with the same Idempotency-Key it may keep \
                  its place; do not rely on the key until a request for it succeeds";
    Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
}

/// The error that replaces an outcome with data that the client may no longer be allowed to see.
pub(crate) fn outcome_withheld() -> Problem {
    let detail = "the token was removed, replaced or lost a right while the write was waiting, so its \
                  outcome is not shown: it may have taken effect; with a valid token, read the key before \
                  you repeat the write";
    Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
}

/// The error for a valid write that could not be applied to the stored data.
pub(crate) fn refused(refusal: &Refusal) -> Problem {
    let (status, code, detail) = match refusal {
        Refusal::NotANumber { key } => {
            let detail = format!(
                "cannot add to key \"{key}\": its value is not a 64-bit integer; write a number or delete it"
            );
            (Status::CONFLICT, "not-a-number", detail)
        }
        Refusal::Overflow { key } => {
            let detail = format!("the sum at key \"{key}\" would not fit in 64 bits; nothing was changed");
            (Status::CONFLICT, "overflow", detail)
        }
        Refusal::ValueTooLong { bytes, bytes_max } => {
            let detail = format!(
                "the value would have {bytes} bytes; at most {bytes_max} are allowed; use another key, or \
                 replace the value"
            );
            (Status::CONTENT_TOO_LARGE, "value-too-large", detail)
        }
        Refusal::ResultTooLong => {
            let detail = "the transaction would read more than fits in a response, so nothing was changed; \
                          read fewer keys in it, or read them separately; the limit is lower with an \
                          Idempotency-Key";
            (Status::CONTENT_TOO_LARGE, "result-too-large", detail.into())
        }
        Refusal::TokenNameInUse { name } => {
            let detail =
                format!("there is a token {name} already; choose another name, or add --replace (?replace)");
            (Status::CONFLICT, "token-exists", detail)
        }
        Refusal::TokenHashInUse { name } => {
            let detail = format!("this is the token {name} already; create a new token");
            (Status::CONFLICT, "token-exists", detail)
        }
        Refusal::NoSuchToken { name } => {
            let detail = format!("there is no token {name}; keva access list shows all");
            (Status::NOT_FOUND, "no-such-token", detail)
        }
        Refusal::OtherRights { name } => {
            let detail = format!(
                "the rights of the token {name} differ from if_read and if_write, so nothing was changed; read them \
                 again with GET /v1/access"
            );
            (Status::PRECONDITION_FAILED, "precondition-failed", detail)
        }
        Refusal::TooManyTokens => {
            let detail =
                format!("the cluster stores {TOKENS_MAX} tokens, which is the maximum; remove one first");
            (Status::CONFLICT, "too-many-tokens", detail)
        }
        Refusal::NoTtl { key } => {
            let detail = format!("key \"{key}\" never expires, so it cannot be renewed; write it with a ttl");
            (Status::CONFLICT, "no-ttl", detail)
        }
        Refusal::TooManyToRenew => {
            let detail = format!(
                "the prefix has more than {RENEWED_KEYS_MAX} keys with a time to live, or more than \
                 {RENEWED_PREFIX_KEYS_MAX} keys in all, so nothing was renewed; use longer prefixes"
            );
            (Status::CONFLICT, "too-many-keys", detail)
        }
        Refusal::TooManyToDelete => {
            let detail = format!(
                "a transaction can delete at most {TRANSACTION_PREFIX_KEYS_MAX} keys by their prefix, so nothing was \
                 changed; use longer prefixes, or DELETE /v1/storage/keys?prefix="
            );
            (Status::CONFLICT, "too-many-keys", detail)
        }
        Refusal::OtherSlots { slots } => {
            let detail =
                format!("other clients wait for this prefix with slots={slots}; use the same number");
            (Status::CONFLICT, "other-slots", detail)
        }
        Refusal::QueueFull => {
            let detail = format!(
                "this queue has {QUEUE_WAITERS_MAX} waiters already, or this client cannot have more of the \
                 {} MiB for all queues; try again later, or with a shorter value",
                QUEUES_BYTES_MAX >> 20
            );
            (Status::CONFLICT, "line-full", detail)
        }
        Refusal::TakenOver => {
            let detail = "a later request with the same Idempotency-Key has taken this one's place in the \
                          queue; that request gets the outcome";
            (Status::CONFLICT, "taken-over", detail.into())
        }
    };
    Problem::new(status, code, detail)
}

/// The error when an idempotency key was reused for a different request.
pub(crate) fn key_reused() -> Problem {
    let detail = "this Idempotency-Key was used for another request, so nothing was changed; use a new one \
                  for every write";
    Problem::new(Status::UNPROCESSABLE_CONTENT, "idempotency-key-reused", detail)
}
