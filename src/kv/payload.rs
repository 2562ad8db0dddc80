//! A write as the payload of a log entry: who wrote it, then what is to be done.
//!
//! ```text
//!  0        8             16    24     32        33           34
//!  | origin | incarnation | seq | time | version | key length | idempotency key | command (MessagePack)
//! ```
//!
//! Numbers are little-endian. The time is the logical time at which the leader proposes the write. On the way to the leader,
//! it may be the client's deadline: see [`stamp_deadline`].
//!
//! A leader's own commands have the number (`seq`) 0: they are no write of any client, have no idempotency key, and count
//! as new always. The version says how the command is written; a node that does not know it must not guess, because all
//! nodes have to do the same with an entry.

use thiserror::Error;

use crate::kv::command::{Command, CommandError, Write, ensure};
use crate::kv::session::WriteId;
use crate::limits::{COUNTER_MAX, PAYLOAD_BYTES_MAX};
use crate::raft::types::{Incarnation, NodeId};
use crate::util::bytes::u64_at;
use crate::util::pack::unpack;
use crate::util::time::LogicalTime;

/// Bytes in front of the command.
const HEADER_BYTES: usize = 34;
const TIME: std::ops::Range<usize> = 24..32;
/// A node of the first release that has led forwards its writes with the time at which it proposed them. This bit tells a
/// deadline from that. Such a node accepts times up to [`COUNTER_MAX`].
const IS_DEADLINE: u64 = 1 << 62;

/// How the command is written, what is accepted as one, and what comes of it with the limits that every node must agree
/// on: see `limits`.
const VERSION: u8 = 1;

/// Why bytes are no payload that this node understands.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PayloadError {
    /// Shorter than the header, or longer than any payload.
    #[error("{0} bytes are too few or too many for a write")]
    Length(usize),
    /// A number in the header is one that no node, incarnation, write or time has, or the key is no text.
    #[error("the numbers or the key in front of the command are impossible")]
    Header,
    /// Written by a newer Keva.
    #[error("the command has version {0}, this Keva knows version {VERSION}")]
    Version(u8),
    /// The bytes behind the header are no command, with what the decoder says.
    #[error("the command cannot be read: {0}")]
    Command(String),
    /// There are bytes behind the command.
    #[error("there are bytes behind the command")]
    TrailingBytes,
    /// The command breaks a rule.
    #[error(transparent)]
    Rule(CommandError),
}

/// A write with its name and time: what the state machine carries out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Payload {
    /// Who wrote it. The number is 0 for what a leader does of its own accord.
    pub id: WriteId,
    /// When the leader proposed it. Before that, see the module's text.
    pub time: LogicalTime,
    /// What is to be done.
    pub write: Write,
}

impl Payload {
    /// Writes everything down.
    ///
    /// # Panics
    /// When the write breaks a rule of [`Write::check`]: callers check it where it comes in, because an entry that
    /// nobody can decode would stop the whole cluster.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Payload { id, time, write } = self;
        if let Err(error) = write.check() {
            panic!("a command is checked before it is written down: {error}");
        }
        assert!(is_named_rightly(*id, write), "writes of clients are numbered, and only they");
        let mut out = Vec::with_capacity(HEADER_BYTES + write.command.value_len() + 256);
        for number in [id.origin.0, id.incarnation.0, id.seq, time.0] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(VERSION);
        let key = write.idempotency_key.as_deref().unwrap_or_default();
        out.push(u8::try_from(key.len()).expect("an idempotency key is short"));
        out.extend_from_slice(key.as_bytes());
        rmp_serde::encode::write(&mut out, &write.command).expect("memory takes every command");
        assert!(
            out.len() <= PAYLOAD_BYTES_MAX,
            "a checked command fits in a payload, not {} bytes",
            out.len()
        );
        out
    }

    /// Reads a payload back, with all checks: what this accepts, every node of this version can apply.
    ///
    /// # Errors
    /// With what is wrong. Never panics, whatever the bytes.
    pub fn decode(payload: &[u8]) -> Result<Payload, PayloadError> {
        let length = || PayloadError::Length(payload.len());
        ensure((HEADER_BYTES..=PAYLOAD_BYTES_MAX).contains(&payload.len()), length())?;
        let (header, rest) = payload.split_at(HEADER_BYTES);
        let (origin, incarnation) = (NodeId(u64_at(header, 0)), Incarnation(u64_at(header, 8)));
        let id = WriteId { origin, incarnation, seq: u64_at(header, 16) };
        let time = LogicalTime(u64_at(header, TIME.start));
        // What is accepted here must be accepted from a snapshot, too.
        let is_possible = (1..=COUNTER_MAX).contains(&incarnation.0) && time.0 <= COUNTER_MAX;
        ensure(origin.0 > 0 && is_possible, PayloadError::Header)?;
        let (version, key_len) = (header[32], usize::from(header[33]));
        ensure(version == VERSION, PayloadError::Version(version))?;
        let (key, body) = rest.split_at_checked(key_len).ok_or_else(length)?;
        let key = std::str::from_utf8(key).map_err(|_| PayloadError::Header)?;
        let command = unpack::<Command>(body).map_err(|error| PayloadError::Command(error.to_string()))?;
        let command = command.ok_or(PayloadError::TrailingBytes)?;
        let write = Write { command, idempotency_key: (!key.is_empty()).then(|| key.to_owned()) };
        write.check().map_err(PayloadError::Rule)?;
        ensure(is_named_rightly(id, &write), PayloadError::Header)?;
        Ok(Payload { id, time, write })
    }
}

/// Writes of clients have numbers. What a leader does of its own accord has none, and no idempotency key.
fn is_named_rightly(id: WriteId, write: &Write) -> bool {
    let is_internal = write.command.is_internal();
    (id.seq == 0) == is_internal && !(is_internal && write.idempotency_key.is_some())
}

/// Writes the time of its proposal into an encoded payload.
///
/// # Panics
/// When the bytes are no payload.
pub fn stamp(payload: &mut [u8], time: LogicalTime) {
    assert!(payload.len() >= HEADER_BYTES, "only what was encoded or decoded is stamped");
    payload[TIME].copy_from_slice(&time.0.to_le_bytes());
}

/// Writes into an encoded payload when its client gives up, if that is known. The leader replaces it with its own time.
///
/// # Panics
/// When the bytes are no payload.
pub fn stamp_deadline(payload: &mut [u8], deadline: Option<LogicalTime>) {
    stamp(payload, deadline.map_or(LogicalTime(0), |deadline| LogicalTime(deadline.0 | IS_DEADLINE)));
}

/// What [`stamp_deadline`] has written.
///
/// # Panics
/// When the bytes are no payload.
#[must_use]
pub fn deadline_of(payload: &[u8]) -> Option<LogicalTime> {
    let time = u64_at(payload, TIME.start);
    (time & IS_DEADLINE != 0).then_some(LogicalTime(time ^ IS_DEADLINE))
}

/// The idempotency key of an encoded payload; empty if it has none.
///
/// # Panics
/// When the bytes are no payload.
#[must_use]
pub fn idempotency_key_of(payload: &[u8]) -> &[u8] {
    &payload[HEADER_BYTES..][..usize::from(payload[HEADER_BYTES - 1])]
}

/// Whether two encoded payloads are the same write, proposed at whatever time.
#[must_use]
pub fn is_same_write(one: &[u8], other: &[u8]) -> bool {
    one.get(..TIME.start) == other.get(..TIME.start) && one.get(TIME.end..) == other.get(TIME.end..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::command::OPERATION_OVERHEAD_BYTES;
    use crate::kv::snapshot;
    use crate::limits::{
        COMMAND_OVERHEAD_BYTES_MAX, CONDITION_REVISIONS_MAX, CONTENT_TYPE_BYTES_MAX, EXPIRIES_MAX,
        IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_MS_MIN, IDEMPOTENCY_RECORDS_MAX,
        IDEMPOTENT_OUTCOME_BYTES_MAX, KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX, TRANSACTION_READ_BYTES_MAX,
        TTL_MS_MAX, VALUE_BYTES_MAX,
    };

    #[test]
    fn the_time_of_a_proposal_is_no_deadline() {
        let mut payload = [0; HEADER_BYTES];
        stamp(&mut payload, LogicalTime(7));
        assert_eq!(deadline_of(&payload), None);
        for deadline in [Some(LogicalTime(7)), None] {
            stamp_deadline(&mut payload, deadline);
            assert_eq!(deadline_of(&payload), deadline);
            assert!(u64_at(&payload, TIME.start) <= COUNTER_MAX);
        }
    }

    /// Another number here makes this node do something else with an entry than nodes that have the old one: it takes
    /// new versions, and nodes that know both.
    #[test]
    fn these_limits_belong_to_the_versions() {
        assert_eq!((VERSION, snapshot::VERSION), (1, 3));
        let lengths = [KEY_BYTES_MAX, VALUE_BYTES_MAX, CONTENT_TYPE_BYTES_MAX];
        assert_eq!(lengths, [1_024, 16_777_216, 256]);
        let payload = [COMMAND_OVERHEAD_BYTES_MAX, PAYLOAD_BYTES_MAX, OPERATION_OVERHEAD_BYTES];
        assert_eq!(payload, [1_024, 16_779_520, 64]);
        assert_eq!([CONDITION_REVISIONS_MAX, TRANSACTION_OPERATIONS_MAX, EXPIRIES_MAX], [16, 1_000, 256]);
        assert_eq!(TRANSACTION_READ_BYTES_MAX, 16_777_216);
        let remembered = [IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENT_OUTCOME_BYTES_MAX];
        assert_eq!(remembered, [64, 2_097_152]);
        assert_eq!([IDEMPOTENCY_RECORDS_MAX, IDEMPOTENCY_BYTES_MAX], [65_536, 16_777_216]);
        assert_eq!([TTL_MS_MAX, IDEMPOTENCY_MS_MIN], [315_360_000_000, 600_000]);
        assert_eq!(COUNTER_MAX, 9_223_372_036_854_775_807);
    }
}
