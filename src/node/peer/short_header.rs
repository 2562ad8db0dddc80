//! The short form of a frame's header, for the frequent messages. Heartbeats are all that an idle cluster
//! sends, and field names and node IDs are four fifths of their usual header.
//!
//! It is a letter for the kind of message, then the term and the message's fields as
//! [varints](crate::common::util::varint). The link tells the sender and the receiver. No field can be added to this
//! form, so a message that has more to say keeps the usual header.

use arrayvec::ArrayVec;

use crate::common::limits::COUNTER_MAX;
use crate::common::util::time::LogicalTime;
use crate::common::util::varint::{push_varint, take_varint};
use crate::node::raft::entry::Entries;
use crate::node::raft::message::{AppendOutcome, Envelope, Message, ReadContext, ReadRound};
use crate::node::raft::types::{EntryId, Index, NodeId, Term};

const FIELDS_MAX: usize = 4;

/// Whether the header has the short form. The usual one begins with MessagePack's marker for a map.
pub(super) fn is_short_header(header: &[u8]) -> bool {
    header.first().is_some_and(u8::is_ascii_alphabetic)
}

/// Appends the header if the message has a short form. Returns whether it has.
pub(super) fn encode_short_header(envelope: &Envelope, out: &mut Vec<u8>) -> bool {
    let mut write = |letter: u8, fields: &[u64]| {
        out.push(letter);
        push_varint(envelope.term.0, |byte| out.push(byte));
        for field in fields {
            push_varint(*field, |byte| out.push(byte));
        }
    };

    match envelope.message {
        Message::Heartbeat { commit_index, round, is_full, time, ref troubles } if troubles.is_empty() => {
            write(b'H', &[commit_index.0, round.0, is_full.into(), time.0]);
        }
        Message::HeartbeatResponse { round, is_full, ref moved, state_max } if moved.is_empty() => {
            match state_max {
                Some(bytes) => write(b'h', &[round.0, is_full.into(), bytes]),
                None => write(b'h', &[round.0, is_full.into()]),
            }
        }
        Message::AppendEntries { prev, entries: _, commit_index } => {
            write(b'A', &[prev.term.0, prev.index.0, commit_index.0]);
        }
        Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index } } => {
            write(b'a', &[match_index.0]);
        }
        Message::ReadIndex { context } => write(b'R', &[context.0]),
        Message::ReadIndexResponse { context, index } => write(b'r', &[context.0, index.0]),
        Message::Forward { payloads: _ } => write(b'F', &[]),
        _ => return false,
    }
    true
}

/// Decodes a short header into an envelope, still without its tail. `None` if the header is invalid.
pub(super) fn decode_short_header(header: &[u8], from: NodeId, to: NodeId) -> Option<Envelope> {
    let (&letter, mut rest) = header.split_first()?;
    let term = Term(counter(take_varint(&mut rest)?)?);
    let mut fields = ArrayVec::<u64, FIELDS_MAX>::new();
    while !rest.is_empty() {
        fields.try_push(take_varint(&mut rest)?).ok()?;
    }

    let message = message_of(letter, &fields)?;
    Some(Envelope { from, to, term, message })
}

fn message_of(letter: u8, fields: &[u64]) -> Option<Message> {
    let message = match (letter, fields) {
        (b'H', &[commit_index, round, is_full, time]) => Message::Heartbeat {
            commit_index: Index(counter(commit_index)?),
            round: ReadRound(counter(round)?),
            is_full: flag(is_full)?,
            time: LogicalTime(counter(time)?),
            troubles: Vec::new(),
        },
        (b'h', &[round, is_full] | &[round, is_full, _]) => Message::HeartbeatResponse {
            round: ReadRound(counter(round)?),
            is_full: flag(is_full)?,
            moved: Vec::new(),
            state_max: fields.get(2).copied(),
        },
        (b'A', &[prev_term, prev_index, commit_index]) => Message::AppendEntries {
            prev: EntryId::new(Term(counter(prev_term)?), Index(counter(prev_index)?)),
            entries: Entries::default(),
            commit_index: Index(counter(commit_index)?),
        },
        (b'a', &[match_index]) => {
            let match_index = Index(counter(match_index)?);
            Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index } }
        }
        (b'R', &[context]) => Message::ReadIndex { context: ReadContext(context) },
        (b'r', &[context, index]) => {
            Message::ReadIndexResponse { context: ReadContext(context), index: Index(counter(index)?) }
        }
        (b'F', &[]) => Message::Forward { payloads: Vec::new() },
        _ => return None,
    };
    Some(message)
}

/// Returns the number if it is at most `COUNTER_MAX`. The receiver must be able to increment a counter without
/// overflow.
fn counter(number: u64) -> Option<u64> {
    if number <= COUNTER_MAX { Some(number) } else { None }
}

fn flag(number: u64) -> Option<bool> {
    match number {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}
