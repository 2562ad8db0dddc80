//! What went wrong with a request on its way through the cluster, as problems that say what to do.

use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::replica::io::{NotApplied, Refusal};

/// The request had no effect.
pub(crate) fn not_applied(reason: NotApplied) -> Problem {
    let (code, detail) = match reason {
        NotApplied::Overloaded => {
            ("overloaded", "this node has too many requests waiting; try again in a moment")
        }
        NotApplied::NoLeader => {
            ("no-leader", "no leader could be reached in time, so the request had no effect; try again")
        }
        NotApplied::TooLate => (
            "superseded",
            "the request came too late to be carried out, and can never take effect; try again",
        ),
        NotApplied::Stopping => ("stopping", "this node is stopping; send the request to another node"),
        NotApplied::DiskFull => {
            let detail = "this node or the leader has no space for more data, so nothing was written: make space on its \
                          disk, or delete keys; reads, deletions and values that do not grow still work";
            return Problem::new(Status::INSUFFICIENT_STORAGE, "disk-full", detail);
        }
        NotApplied::OutOfMemory => {
            let detail = "a node has no memory for more data, so nothing was written: delete keys, or give the node with the least \
                          memory more (memory_max in keva.toml); reads, deletions and values that do not grow still work";
            return Problem::new(Status::INSUFFICIENT_STORAGE, "out-of-memory", detail);
        }
        NotApplied::Behind => return behind(None),
        NotApplied::GivenUp => (
            "given-up",
            "the cluster went on without this node (keva recover), so the request had no effect; keva status says what to do",
        ),
        NotApplied::NotReady => (
            "not-ready",
            "this node is being restored, or is new and waits for the other nodes; try again, or send the request to \
             another node; GET /readyz?verbose says how far it is",
        ),
    };
    Problem::new(Status::SERVICE_UNAVAILABLE, code, detail)
}

/// This node cannot do it until there is space; the leader can.
pub(crate) fn behind(leader: Option<&str>) -> Problem {
    let to = leader.map_or(String::from("another node"), |leader| format!("{leader} or another node"));
    let detail = format!(
        "the disk of this node is so full that it does not hear of new writes, so the request had no effect: send it to {to}, \
         and make space on this node's disk; reads with ?consistency=stale still work"
    );
    Problem::new(Status::SERVICE_UNAVAILABLE, "behind", detail)
}

/// The request may have had an effect.
pub(crate) fn outcome_unknown() -> Problem {
    let detail = "the write was handed to a leader, but its outcome was not learned in time: it may have taken effect \
                  or may still do so; if it has an Idempotency-Key, send it again with the same one, else read the \
                  key before you repeat it";
    Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail)
}

/// The write was in order, and what it met in the store was not.
pub(crate) fn refused(refusal: &Refusal) -> Problem {
    let (status, code, detail) = match refusal {
        Refusal::NotANumber { key } => {
            let detail = format!(
                "the value of key \"{key}\" is not a whole number of 64 bits, so nothing can be added to it; read it, and \
                 write a number or delete it"
            );
            (Status::CONFLICT, "not-a-number", detail)
        }
        Refusal::Overflow { key } => {
            let detail = format!("the sum at key \"{key}\" would not fit in 64 bits; nothing was changed");
            (Status::CONFLICT, "overflow", detail)
        }
        Refusal::ValueTooLong { bytes, bytes_max } => {
            let detail = format!(
                "the value would have {bytes} bytes; at most {bytes_max} are allowed; go on in another key, or replace \
                 the value"
            );
            (Status::CONTENT_TOO_LARGE, "value-too-large", detail)
        }
        Refusal::ResultTooLong => {
            let detail = "the transaction would read more than an answer may have, so nothing was changed; read fewer \
                          keys in it, or read them outside; with an Idempotency-Key less can be read";
            (Status::CONTENT_TOO_LARGE, "result-too-large", detail.into())
        }
    };
    Problem::new(status, code, detail)
}

/// The same name for something else.
pub(crate) fn key_reused() -> Problem {
    Problem::new(
        Status::UNPROCESSABLE_CONTENT,
        "idempotency-key-reused",
        "this Idempotency-Key was used before for another request, so nothing was changed; use a new one for every \
         write",
    )
}
