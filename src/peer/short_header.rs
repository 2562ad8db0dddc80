//! The short form of a frame's header, for the frequent messages. Heartbeats are all that an idle cluster
//! sends, and field names and node IDs are four fifths of their usual header.
//!
//! It is the MessagePack array `[term, {letter: [fields]}]`. The link tells the sender and the receiver. No
//! field can be added to this form, so a message that has more to say keeps the usual header.

use serde::{Deserialize, Serialize};

use crate::raft::entry::Entries;
use crate::raft::message::{AppendOutcome, Envelope, Message, ReadContext, ReadRound};
use crate::raft::types::{EntryId, Index, NodeId, Term, counter};
use crate::util::time::LogicalTime;

/// A node that supports this format level reads short headers, whatever the level of its cluster.
pub(super) const SHORT_HEADERS_LEVEL: u16 = 3;

/// The first byte: MessagePack's marker for an array of two. The usual header is a map.
pub(super) const SHORT_HEADER_MARKER: u8 = 0x92;

/// An envelope without its sender, its receiver and its tail.
#[derive(Serialize, Deserialize)]
pub(super) struct ShortHeader(Term, ShortMessage);

/// The fields are those of the [`Message`] with the same name.
#[derive(Serialize, Deserialize)]
enum ShortMessage {
    #[serde(rename = "H")]
    Heartbeat {
        commit_index: Index,
        round: ReadRound,
        is_full: bool,
        #[serde(deserialize_with = "counter")]
        time: u64,
    },
    #[serde(rename = "h")]
    HeartbeatResponse { round: ReadRound, is_full: bool, state_max: Option<u64> },
    #[serde(rename = "A")]
    AppendEntries { prev: EntryId, commit_index: Index },
    #[serde(rename = "a")]
    Accepted { match_index: Index },
    #[serde(rename = "R")]
    ReadIndex { context: ReadContext },
    #[serde(rename = "r")]
    ReadIndexResponse { context: ReadContext, index: Index },
    #[serde(rename = "F")]
    Forward {},
}

impl ShortHeader {
    /// `None` if the message has no short form.
    pub(super) fn of(envelope: &Envelope) -> Option<ShortHeader> {
        let message = match envelope.message {
            Message::Heartbeat { commit_index, round, is_full, time, ref troubles }
                if troubles.is_empty() =>
            {
                ShortMessage::Heartbeat { commit_index, round, is_full, time: time.0 }
            }
            Message::HeartbeatResponse { round, is_full, ref moved, state_max } if moved.is_empty() => {
                ShortMessage::HeartbeatResponse { round, is_full, state_max }
            }
            Message::AppendEntries { prev, entries: _, commit_index } => {
                ShortMessage::AppendEntries { prev, commit_index }
            }
            Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index } } => {
                ShortMessage::Accepted { match_index }
            }
            Message::ReadIndex { context } => ShortMessage::ReadIndex { context },
            Message::ReadIndexResponse { context, index } => {
                ShortMessage::ReadIndexResponse { context, index }
            }
            Message::Forward { payloads: _ } => ShortMessage::Forward {},
            _ => return None,
        };
        Some(ShortHeader(envelope.term, message))
    }

    /// The envelope, still without its tail.
    pub(super) fn into_envelope(self, from: NodeId, to: NodeId) -> Envelope {
        let ShortHeader(term, message) = self;
        let message = match message {
            ShortMessage::Heartbeat { commit_index, round, is_full, time } => {
                let time = LogicalTime(time);
                Message::Heartbeat { commit_index, round, is_full, time, troubles: Vec::new() }
            }
            ShortMessage::HeartbeatResponse { round, is_full, state_max } => {
                Message::HeartbeatResponse { round, is_full, moved: Vec::new(), state_max }
            }
            ShortMessage::AppendEntries { prev, commit_index } => {
                Message::AppendEntries { prev, entries: Entries::default(), commit_index }
            }
            ShortMessage::Accepted { match_index } => {
                Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { match_index } }
            }
            ShortMessage::ReadIndex { context } => Message::ReadIndex { context },
            ShortMessage::ReadIndexResponse { context, index } => {
                Message::ReadIndexResponse { context, index }
            }
            ShortMessage::Forward {} => Message::Forward { payloads: Vec::new() },
        };
        Envelope { from, to, term, message }
    }
}
