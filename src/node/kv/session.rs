//! Deduplicates writes by tracking the newest write of each origin node. This makes it safe to send a write
//! again.
//!
//! Each process numbers its clients' writes consecutively from a random start, and sends them to every leader
//! in that order. The log may still hold a write twice (resent after a leader change) or out of order (the
//! first attempt was lost, but a later write was not). The state machine executes a write only if it is newer
//! than all earlier writes from the same node. So no write runs twice. A write that was overtaken never runs,
//! and its origin can tell the client so with certainty.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::node::raft::types::{Incarnation, NodeId};

/// Identifies a write uniquely across all nodes and restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct WriteId {
    /// The node that received the write from its client.
    pub origin: NodeId,
    /// How many times the node that received the write has been started.
    pub incarnation: Incarnation,
    /// Counts up from a random start within the incarnation. 0 marks the leader's own commands.
    pub seq: u64,
}

/// The newest write of each origin, called its session (not related to leases or client connections). There
/// is at most one for each node that was ever a member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Sessions {
    newest: BTreeMap<NodeId, (Incarnation, u64)>,
}

impl Sessions {
    /// Whether `id` is newer than every recorded write of its origin.
    #[must_use]
    pub(crate) fn is_newer(&self, id: WriteId) -> bool {
        let Some(newest) = self.newest.get(&id.origin) else { return true };
        (id.incarnation, id.seq) > *newest
    }

    /// Records `id` if it is newer, and returns whether it was.
    pub fn advance(&mut self, id: WriteId) -> bool {
        let number = (id.incarnation, id.seq);
        match self.newest.get_mut(&id.origin) {
            Some(newest) if *newest >= number => return false,
            Some(newest) => *newest = number,
            None => drop(self.newest.insert(id.origin, number)),
        }
        true
    }

    /// Origin, incarnation and sequence number of each session, sorted by origin.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.newest.iter().flat_map(|(origin, (incarnation, seq))| [origin.0, incarnation.0, *seq])
    }

    /// The incarnation and sequence number of the newest write that came through the node `origin`.
    #[must_use]
    pub fn newest(&self, origin: NodeId) -> Option<(Incarnation, u64)> {
        self.newest.get(&origin).copied()
    }

    /// The number of nodes that have a write on record.
    #[must_use]
    pub fn count(&self) -> usize {
        self.newest.len()
    }
}
