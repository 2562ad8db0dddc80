//! The renewals that a leader has received, while they wait for a read barrier.

use std::collections::{BTreeMap, VecDeque};

use crate::kv::command::{Renewal, RenewalTarget};
use crate::limits::{FORWARDS_HELD_BYTES_MAX, READ_CONTEXTS_ASKED_MAX, RENEWED_KEYS_MAX};
use crate::raft::message::ReadContext;
use crate::raft::types::{Index, NodeId};

/// Bytes of memory for each renewal in addition to its payload.
const RENEWAL_OVERHEAD_BYTES: usize = 256;

/// A renewal that a node has sent to the leader.
#[derive(Debug)]
pub(crate) struct AskedRenewal {
    pub(crate) from: NodeId,
    /// Identifies it on that node.
    pub(crate) seq: u64,
    pub(crate) renewal: Box<Renewal>,
    /// The size of its payload.
    pub(crate) bytes: usize,
}

impl AskedRenewal {
    /// About how many keys the decision looks at.
    pub(crate) fn cost_in_keys(&self) -> usize {
        if matches!(self.renewal.target, RenewalTarget::Prefix { .. }) { RENEWED_KEYS_MAX } else { 1 }
    }
}

/// Each renewal moves from `unasked` through `asked` to `confirmed`.
#[derive(Debug, Default)]
pub(crate) struct RenewalInbox {
    unasked: Vec<AskedRenewal>,
    /// At most [`READ_CONTEXTS_ASKED_MAX`] barriers.
    asked: BTreeMap<ReadContext, Vec<AskedRenewal>>,
    /// Each with the index that must be applied first.
    confirmed: VecDeque<(Index, AskedRenewal)>,
    /// The memory of all of them. At most [`FORWARDS_HELD_BYTES_MAX`].
    bytes: usize,
}

impl RenewalInbox {
    /// Adds a renewal, with its read index if that is known already. If too many wait, it is dropped, and its
    /// node sends it again.
    pub(crate) fn add(&mut self, renewal: AskedRenewal, read_index: Option<Index>) {
        let bytes = self.bytes + RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        if bytes > FORWARDS_HELD_BYTES_MAX {
            return;
        }

        self.bytes = bytes;
        match read_index {
            Some(index) => self.confirmed.push_back((index, renewal)),
            None => self.unasked.push(renewal),
        }
    }

    /// Whether a barrier is to be started now.
    pub(crate) fn needs_barrier(&self) -> bool {
        !self.unasked.is_empty() && self.asked.len() < READ_CONTEXTS_ASKED_MAX
    }

    /// A barrier was started for all renewals that had none.
    pub(crate) fn on_asked(&mut self, context: ReadContext) {
        self.asked.insert(context, std::mem::take(&mut self.unasked));
    }

    /// A barrier has passed. It may be one of the reads.
    pub(crate) fn confirm(&mut self, context: ReadContext, index: Index) {
        for renewal in self.asked.remove(&context).unwrap_or_default() {
            self.confirmed.push_back((index, renewal));
        }
    }

    /// Whether a renewal can be decided from the state at `applied`.
    pub(crate) fn has_ready(&self, applied: Index) -> bool {
        self.confirmed.front().is_some_and(|(index, _)| *index <= applied)
    }

    pub(crate) fn take_ready(&mut self, applied: Index) -> Option<AskedRenewal> {
        if !self.has_ready(applied) {
            return None;
        }
        let (_, renewal) = self.confirmed.pop_front()?;
        self.bytes -= RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        Some(renewal)
    }
}
