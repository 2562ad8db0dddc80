//! The encoding of a write as the payload of a log entry: its ID and time, followed by the command.
//!
//! ```text
//!  0        8             16    24     32        33           34
//!  | origin | incarnation | seq | time | version | key length | idempotency key | attribution | flags | command
//! ```
//!
//! Numbers are little-endian, and the command is MessagePack. `attribution` exists from version 3 on: the
//! length of the writer in one byte, and unless that is 0, the wall-clock time and the writer. `flags` is one byte from
//! version 6 on: 1 if the write asks to be recorded, and otherwise 0.
//!
//! `time` is the logical time at which the leader proposed the write. While the write is being forwarded to
//! the leader, the field may hold the client's deadline instead: see [`stamp_deadline`].
//!
//! The leader's internal commands have `seq` 0 and no idempotency key, and are never treated as duplicates.
//! `version` identifies the encoding of the command. A node must not guess at an unknown version, because all
//! nodes have to apply an entry in the same way.

use std::ops::Range;

use thiserror::Error;

use crate::common::limits::levels::{FAIR_HISTORY_LEVEL, HISTORY_LEVEL};
use crate::common::limits::{COUNTER_MAX, IDEMPOTENCY_KEY_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::common::util::bytes::u64_at;
use crate::common::util::pack::unpack_compact;
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::{ATTRIBUTION_HEADER_BYTES, Attribution, SharedWriters, TIME_S_MAX};
use crate::node::kv::command::expiry::decode_outcomes;
use crate::node::kv::command::{Command, CommandError, Write, ensure};
use crate::node::kv::session::WriteId;
use crate::node::raft::types::{Incarnation, NodeId};

/// The size of the fixed header, in bytes.
pub(crate) const HEADER_BYTES: usize = 34;
/// How many bytes at the start of a payload cover its ID, its idempotency key, and the times that the leader sets.
pub(crate) const PAYLOAD_HEAD_BYTES: usize =
    HEADER_BYTES + IDEMPOTENCY_KEY_BYTES_MAX + ATTRIBUTION_HEADER_BYTES;
const TIME: Range<usize> = 24..32;
/// The bit that marks a payload's time field as the client's deadline. Nodes send it to each other, so it must not change.
const IS_DEADLINE: u64 = 1 << 62;

/// The highest version of a payload. A payload's version is the [`level`](Write::level) of its write. It
/// covers the encoding, the validation rules, and the limits that affect outcomes. All nodes must agree on
/// these: see `limits`.
const VERSION: u8 = 6;

/// Why a payload cannot be decoded.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PayloadError {
    /// Shorter than the header, or longer than any payload.
    #[error("a write cannot be {0} bytes long")]
    Length(usize),
    /// The origin, incarnation, sequence number, time or version is invalid, or the idempotency key or
    /// the attribution is.
    #[error("the header or the idempotency key of the write is invalid")]
    Header,
    /// Written by a newer Keva.
    #[error("the command has version {0}, but this Keva supports version {VERSION}")]
    Version(u8),
    /// The command cannot be decoded. Holds the decoder's message.
    #[error("the command cannot be read: {0}")]
    Command(String),
    /// There are bytes after the command.
    #[error("there are bytes after the command")]
    TrailingBytes,
    /// The command is invalid.
    #[error(transparent)]
    Rule(CommandError),
}

/// A write with its ID and time: the input of the state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Payload {
    /// The write's ID. Its `seq` is 0 for the leader's internal commands.
    pub id: WriteId,
    /// When the leader proposed the write. Before that, it may be a deadline: see [`stamp_deadline`].
    pub time: LogicalTime,
    /// The write itself.
    pub write: Write,
}

impl Payload {
    /// Encodes the payload.
    ///
    /// # Panics
    /// When the write fails [`Write::check`]. Callers must check it on arrival, because an entry that cannot
    /// be decoded would stop the whole cluster.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_reusing(Vec::new())
    }

    /// Like [`Payload::encode`], in the memory of a buffer that is no longer needed.
    pub(crate) fn encode_reusing(&self, mut out: Vec<u8>) -> Vec<u8> {
        let Payload { id, time, write } = self;
        if let Err(error) = write.check() {
            panic!("a command must be checked before it is encoded: {error}");
        }
        assert!(has_valid_id(*id, write), "only client writes have a sequence number");

        out.clear();
        out.reserve_exact(HEADER_BYTES + write.command.value_len() + 256);
        for number in [id.origin.0, id.incarnation.0, id.seq, time.0] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let level = write.level();
        let version = u8::try_from(level).expect("there are few levels");
        out.push(version);

        let key = write.idempotency_key.as_deref().unwrap_or_default();
        let key_len = u8::try_from(key.len()).expect("an idempotency key is short");
        out.push(key_len);
        out.extend_from_slice(key.as_bytes());
        if let Some(attribution) = &write.attribution {
            attribution.encode(&mut out);
        } else if level >= HISTORY_LEVEL {
            out.push(0);
        }
        if level >= FAIR_HISTORY_LEVEL {
            out.push(write.is_recorded.into());
        }
        rmp_serde::encode::write(&mut out, &write.command).expect("encoding into memory cannot fail");
        assert!(out.len() <= PAYLOAD_BYTES_MAX, "a checked command has {} bytes: too long", out.len());
        out
    }

    /// Decodes and fully validates a payload. Every node of this version can apply a payload that passes.
    ///
    /// # Errors
    /// When the payload is invalid. Never panics, whatever the input.
    pub fn decode(payload: &[u8]) -> Result<Payload, PayloadError> {
        Payload::decode_with(payload, &SharedWriters::default())
    }

    /// What [`Payload::decode`] returns, for a caller that still has the write from which `payload` was encoded.
    #[inline]
    pub(crate) fn of_known(payload: &[u8], mut write: Write) -> Payload {
        if let Some(attribution) = &mut write.attribution {
            attribution.time_s = u64_at(payload, wall_clock_field(payload).start);
        }
        Payload { id: id_of(payload), time: LogicalTime(u64_at(payload, TIME.start)), write }
    }

    /// Like [`Payload::decode`], but shares the writer's name if that is cached.
    pub(crate) fn decode_with(payload: &[u8], writers: &SharedWriters) -> Result<Payload, PayloadError> {
        let length_error = || PayloadError::Length(payload.len());
        ensure((HEADER_BYTES..=PAYLOAD_BYTES_MAX).contains(&payload.len()), length_error())?;

        let (header, rest) = payload.split_at(HEADER_BYTES);
        let id = id_of(header);
        let time = LogicalTime(u64_at(header, TIME.start));
        // These values end up in snapshots, so `restore` must accept whatever passes here.
        ensure(id.origin.0 > 0, PayloadError::Header)?;
        ensure((1..=COUNTER_MAX).contains(&id.incarnation.0), PayloadError::Header)?;
        ensure(time.0 <= COUNTER_MAX, PayloadError::Header)?;

        let version = header[32];
        let key_len = usize::from(header[33]);
        ensure((1..=VERSION).contains(&version), PayloadError::Version(version))?;
        let (key, body) = rest.split_at_checked(key_len).ok_or_else(length_error)?;
        let key = std::str::from_utf8(key).map_err(|_| PayloadError::Header)?;
        let (attribution, body) = split_attribution(body, version, writers).ok_or(PayloadError::Header)?;
        let (is_recorded, body) = split_flags(body, version).ok_or(PayloadError::Header)?;

        let command = decode_command(body)?;
        let idempotency_key = if key.is_empty() { None } else { Some(key.to_owned()) };
        let write = Write { command, idempotency_key, attribution, is_recorded };
        ensure(write.level() == u16::from(version), PayloadError::Header)?;
        write.check().map_err(PayloadError::Rule)?;
        ensure(has_valid_id(id, &write), PayloadError::Header)?;
        Ok(Payload { id, time, write })
    }
}

fn decode_command(body: &[u8]) -> Result<Command, PayloadError> {
    let command =
        unpack_compact::<Command>(body).map_err(|error| PayloadError::Command(error.to_string()))?;
    match command {
        Some(Command::Expire { keys, due_by: None }) => match decode_outcomes(&keys) {
            Some(outcomes) => Ok(Command::ExpireOutcomes { outcomes }),
            None => Ok(Command::Expire { keys, due_by: None }),
        },
        Some(command) => Ok(command),
        None => Err(PayloadError::TrailingBytes),
    }
}

/// The attribution with which `bytes` begin, and the rest. `None` if it is invalid.
fn split_attribution<'a>(
    bytes: &'a [u8],
    version: u8,
    writers: &SharedWriters,
) -> Option<(Option<Attribution>, &'a [u8])> {
    if u16::from(version) < HISTORY_LEVEL {
        return Some((None, bytes));
    }
    let (&writer_len, rest) = bytes.split_first()?;
    if writer_len == 0 {
        return Some((None, rest));
    }

    let (encoded, rest) = rest.split_at_checked(ATTRIBUTION_HEADER_BYTES - 1 + usize::from(writer_len))?;
    Some((Some(Attribution::decode(encoded, writers)?), rest))
}

/// Whether the flags with which `bytes` begin ask to record the write, and the rest. `None` if they are invalid.
fn split_flags(bytes: &[u8], version: u8) -> Option<(bool, &[u8])> {
    if u16::from(version) < FAIR_HISTORY_LEVEL {
        return Some((false, bytes));
    }
    let (&flags, rest) = bytes.split_first()?;
    Some((flags.try_into().ok()?, rest))
}

/// Whether the ID fits the kind of write. A client's write has a sequence number. An internal command has no
/// sequence number, idempotency key or attribution.
fn has_valid_id(id: WriteId, write: &Write) -> bool {
    if write.command.is_internal() {
        let has_client_fields =
            write.idempotency_key.is_some() || write.attribution.is_some() || write.is_recorded;
        return id.seq == 0 && !has_client_fields;
    }
    id.seq != 0
}

/// Writes the proposal time into an encoded payload.
///
/// # Panics
/// When the bytes are not a payload.
pub fn stamp(payload: &mut [u8], time: LogicalTime) {
    assert!(payload.len() >= HEADER_BYTES, "only what was encoded or decoded is stamped");
    payload[TIME].copy_from_slice(&time.0.to_le_bytes());
}

/// Writes the leader's wall-clock time into an encoded payload, if it has an attribution.
///
/// # Panics
/// When the bytes are not a payload.
pub fn stamp_wall_clock(payload: &mut [u8], time_s: u64) {
    let field = wall_clock_field(payload);
    if !field.is_empty() {
        payload[field].copy_from_slice(&time_s.min(TIME_S_MAX).to_le_bytes());
    }
}

/// Where the attribution's time is. Empty if the payload has none.
fn wall_clock_field(payload: &[u8]) -> Range<usize> {
    let start = HEADER_BYTES + idempotency_key_of(payload).len();
    if level_of(payload) < HISTORY_LEVEL || payload[start] == 0 {
        return start..start;
    }
    start + 1..start + ATTRIBUTION_HEADER_BYTES
}

/// Writes the client's deadline, if known, into an encoded payload. The leader replaces it with the proposal
/// time.
///
/// # Panics
/// When the bytes are not a payload.
pub fn stamp_deadline(payload: &mut [u8], deadline: Option<LogicalTime>) {
    let time = match deadline {
        Some(deadline) => LogicalTime(deadline.0 | IS_DEADLINE),
        None => LogicalTime(0),
    };
    stamp(payload, time);
}

/// The deadline that [`stamp_deadline`] wrote.
///
/// # Panics
/// When the bytes are not a payload.
#[must_use]
pub fn deadline_of(payload: &[u8]) -> Option<LogicalTime> {
    let time = u64_at(payload, TIME.start);
    if time & IS_DEADLINE == 0 {
        return None;
    }
    Some(LogicalTime(time ^ IS_DEADLINE))
}

/// The ID of an encoded payload's write.
///
/// # Panics
/// When the bytes are not a payload.
#[must_use]
pub fn id_of(payload: &[u8]) -> WriteId {
    let origin = NodeId(u64_at(payload, 0));
    let incarnation = Incarnation(u64_at(payload, 8));
    WriteId { origin, incarnation, seq: u64_at(payload, 16) }
}

/// The [`level`](Write::level) of an encoded payload's write.
///
/// # Panics
/// When the bytes are not a payload.
#[must_use]
pub(crate) fn level_of(payload: &[u8]) -> u16 {
    payload[TIME.end].into()
}

/// The idempotency key of an encoded payload; empty if it has none.
///
/// # Panics
/// When the bytes are not a payload.
#[must_use]
pub(crate) fn idempotency_key_of(payload: &[u8]) -> &[u8] {
    let key_len = usize::from(payload[HEADER_BYTES - 1]);
    &payload[HEADER_BYTES..HEADER_BYTES + key_len]
}

/// Whether two encoded payloads are equal apart from the times that the leader sets.
///
/// # Panics
/// When `payload` is not a payload.
#[must_use]
pub fn is_same_write(payload: &[u8], other: &[u8]) -> bool {
    let wall_clock = wall_clock_field(payload);
    payload.len() == other.len()
        && payload[..TIME.start] == other[..TIME.start]
        && payload[TIME.end..wall_clock.start] == other[TIME.end..wall_clock.start]
        && payload[wall_clock.end..] == other[wall_clock.end..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::limits::{
        COMMAND_OVERHEAD_BYTES_MAX, CONDITION_REVISIONS_MAX, CONTENT_TYPE_BYTES_MAX, EXPIRIES_MAX,
        IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_MS_MIN, IDEMPOTENCY_RECORDS_MAX, IDEMPOTENT_OUTCOME_BYTES_MAX,
        KEY_BYTES_MAX, KEY_VERSIONS_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6, LEASE_HORIZON_MS,
        LOST_DELETIONS_MAX, QUEUE_WAITERS_MAX, QUEUES_BYTES_MAX, RECENT_GRANTS_MAX, RENEWED_KEYS_MAX,
        RENEWED_PREFIX_KEYS_MAX, SLOTS_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TOKENS_MAX,
        TRANSACTION_OPERATIONS_MAX, TRANSACTION_PREFIX_KEYS_MAX, TRANSACTION_READ_BYTES_MAX, TTL_MS_MAX,
        VALUE_BYTES_MAX, VERSION_DEADLINE_BYTES, VERSION_OVERHEAD_BYTES, VERSIONS_BYTES_DEFAULT,
        VERSIONS_BYTES_MAX,
    };
    use crate::node::kv::command::OPERATION_OVERHEAD_BYTES;
    use crate::node::kv::snapshot::format;

    #[test]
    fn a_proposal_time_is_not_a_deadline() {
        let mut payload = [0; HEADER_BYTES];
        stamp(&mut payload, LogicalTime(7));
        assert_eq!(deadline_of(&payload), None);
        for deadline in [Some(LogicalTime(7)), None] {
            stamp_deadline(&mut payload, deadline);
            assert_eq!(deadline_of(&payload), deadline);
            assert!(u64_at(&payload, TIME.start) <= COUNTER_MAX);
        }
    }

    /// The limits that affect a command's outcome must keep their values: nodes with different limits would apply the
    /// same entry differently. Changing one requires a new payload version, and nodes that support both versions.
    #[test]
    fn these_limits_are_part_of_the_format() {
        assert_eq!((VERSION, format::VERSION), (6, 5));
        assert_eq!(TRANSACTION_PREFIX_KEYS_MAX, 10_000);
        assert_eq!([RENEWED_KEYS_MAX, RENEWED_PREFIX_KEYS_MAX], [256, 10_000]);
        assert_eq!([QUEUE_WAITERS_MAX, RECENT_GRANTS_MAX], [1_024, 1_024]);
        assert_eq!([LEASE_HORIZON_MS, QUEUES_BYTES_MAX, SLOTS_MAX.into()], [600_000, 4_194_304, 1_000]);
        assert_eq!([VERSIONS_BYTES_DEFAULT, VERSIONS_BYTES_MAX], [8_388_608, 268_435_456]);
        assert_eq!([KEY_VERSIONS_MAX_BELOW_LEVEL_6, KEY_VERSIONS_MAX, LOST_DELETIONS_MAX], [10, 55, 256]);
        assert_eq!([VERSION_OVERHEAD_BYTES, VERSION_DEADLINE_BYTES], [320, 64]);
        assert_eq!([TOKENS_MAX, TOKEN_PREFIXES_MAX, TOKEN_PREFIX_BYTES_MAX], [1_000, 64, 4_096]);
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
