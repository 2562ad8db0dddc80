//! The workload's notes, one line of JSON each, in order: what it is about to do, and what has become durable.

use keva::node::raft::types::HardState;
use serde::{Deserialize, Serialize};

use crate::node::{Found, HardStateFields};

/// One line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The storage is open and shows this. All of it is durable.
    Opened(Found),
    /// Entries with these digests are about to be appended.
    Append(Vec<u64>),
    /// Every entry after this index is about to be removed.
    Remove(u64),
    /// The hard state is about to be changed.
    HardState(#[serde(with = "HardStateFields")] HardState),
    /// A snapshot is about to become the newest one. It covers entries with these digests. The log after it either
    /// stays or is discarded.
    Publish {
        /// The log has the last entry that it covers.
        keeps_log: bool,
        /// It is the node's own, and not from a leader.
        is_own: bool,
        /// From index 1 on.
        covered: Vec<u64>,
    },
    /// It is the newest one, durably.
    Published,
    /// Everything noted so far is durable.
    Synced,
}

impl Note {
    /// The line, without its end.
    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).expect("plain data")
    }

    /// Reads a line.
    pub(crate) fn decode(line: &str) -> Option<Note> {
        serde_json::from_str(line).ok()
    }

    /// The line without the digests, for error messages.
    pub(crate) fn summary(&self) -> String {
        match self {
            Note::Opened(found) => format!("opened: {}", found.summary()),
            Note::Append(digests) => format!("append {} entries", digests.len()),
            Note::Publish { keeps_log, covered, .. } => {
                let rest = if *keeps_log { "the log stays" } else { "no log after it" };
                format!("publish a snapshot up to {}, {rest}", covered.len())
            }
            _ => self.encode(),
        }
    }
}
