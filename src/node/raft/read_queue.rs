//! The reads that are pending on the leader. `read_index` describes the protocol.

use std::collections::VecDeque;

use crate::node::raft::message::{ReadContext, ReadRound};
use crate::node::raft::types::{Index, NodeId};

/// The leader's unconfirmed reads.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct ReadQueue {
    /// The latest heartbeat round that was sent. Starts at 0 in each term, and only increases.
    pub(super) round: ReadRound,
    /// Reads that wait for the first commit of the term.
    before_commit: Vec<(NodeId, ReadContext)>,
    /// Reads that wait for a majority to answer their round. Sorted by round, and never beyond `round + 1`.
    queue: VecDeque<Read>,
}

/// A read that waits for its heartbeat round.
#[derive(Clone, Debug, Hash)]
pub(super) struct Read {
    round: ReadRound,
    /// The node that requested the read.
    pub(super) from: NodeId,
    /// The ID that the requesting node gave to its `ReadIndex` request.
    pub(super) context: ReadContext,
    /// The index that must be applied before the read is answered.
    pub(super) index: Index,
}

impl ReadQueue {
    /// The number of pending reads from `node`.
    pub(super) fn waiting_from(&self, node: NodeId) -> usize {
        let before_commit = self.before_commit.iter().filter(|(from, _)| *from == node).count();
        let queued = self.queue.iter().filter(|read| read.from == node).count();
        before_commit + queued
    }

    /// The first round that was not sent yet.
    pub(super) fn next_round(&self) -> ReadRound {
        ReadRound(self.round.0 + 1)
    }

    /// Whether a read waits for a round that was not sent yet.
    pub(super) fn needs_round(&self) -> bool {
        self.queue.back().is_some_and(|read| read.round > self.round)
    }

    /// Adds a read that waits for the first commit of the term.
    pub(super) fn add_before_commit(&mut self, from: NodeId, context: ReadContext) {
        self.before_commit.push((from, context));
    }

    /// Adds a read that waits for the next round.
    pub(super) fn add(&mut self, from: NodeId, context: ReadContext, index: Index) {
        let round = self.next_round();
        self.queue.push_back(Read { round, from, context, index });
    }

    /// Assigns `index` to the reads that waited for the first commit of the term.
    pub(super) fn on_first_commit(&mut self, index: Index) {
        for (from, context) in std::mem::take(&mut self.before_commit) {
            self.add(from, context, index);
        }
    }

    /// Removes and returns the reads of all rounds up to `confirmed`.
    pub(super) fn take_confirmed(&mut self, confirmed: ReadRound) -> Vec<Read> {
        let mut reads = Vec::new();
        while let Some(read) = self.queue.pop_front_if(|read| read.round <= confirmed) {
            reads.push(read);
        }
        reads
    }
}
