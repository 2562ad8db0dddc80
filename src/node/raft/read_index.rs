//! Linearizable reads without a log entry (ReadIndex; thesis, section 6.4).
//!
//! A read may be answered from the state at the leader's commit index, provided that the leader was still the
//! leader after the read arrived. The leader confirms this with numbered heartbeat rounds. A read is assigned
//! the next round, and is confirmed when a majority has answered that round or a later one. So a response
//! confirms only reads that arrived before its heartbeat was sent.
//!
//! A follower's ReadIndex request counts as that follower's confirmation, because it shows that the follower
//! was in the leader's term after its reads arrived. If the two nodes form a majority, as with three voters,
//! no round is needed.
//!
//! Reads wait until the leader has committed an entry of its own term, because its commit index may be too
//! low before that (paper, section 8).

use crate::common::limits::READ_CONTEXTS_MAX;
use crate::node::raft::message::{Message, ReadContext};
use crate::node::raft::quorum::majority;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::Storage;
use crate::node::raft::types::{Index, NodeId, Term};

impl<S: Storage> Raft<S> {
    /// Requests the index that must be applied before the reads of `context` may be answered. The result
    /// arrives in [`Synced::reads`](crate::node::raft::raft::Synced). It may never arrive if the role, term or
    /// leader changes, or if the link to the leader breaks. The caller must then retry with a new context.
    ///
    /// Returns `false` and does nothing if no leader is known or too many contexts are pending.
    pub fn read_index(&mut self, context: ReadContext) -> bool {
        if self.is_leader() {
            return self.register_read(self.config.id, context);
        }

        let Some(leader) = self.leader() else { return false };
        self.send(leader, Message::ReadIndex { context });
        true
    }

    /// On the leader: the read index for a request that `from` has sent in `term`, if no heartbeat round is needed.
    /// The request itself confirms the leadership if `from` and the leader form a majority.
    #[must_use]
    pub(crate) fn read_index_with(&self, from: NodeId, term: Term) -> Option<Index> {
        let is_confirmation = term == self.term() && !self.rolled_back.contains(&from);
        if is_confirmation && self.has_committed_in_term() && self.is_majority_with(from) {
            return Some(self.commit_index);
        }
        None
    }

    pub(super) fn handle_read_response(&mut self, from: NodeId, context: ReadContext, index: Index) {
        if self.leader() == Some(from) {
            self.confirmed_reads.push((context, index));
        }
    }

    /// Confirms or queues a read. Returns `false` if this node is not the leader, or if `from` has too many
    /// pending reads.
    pub(super) fn register_read(&mut self, from: NodeId, context: ReadContext) -> bool {
        if let Some(index) = self.read_index_with(from, self.term()) {
            self.confirm_read(from, context, index);
            return true;
        }

        let has_committed = self.has_committed_in_term();
        let Role::Leader(leader) = &mut self.role else { return false };
        if leader.reads.waiting_from(from) >= READ_CONTEXTS_MAX {
            return false;
        }
        if has_committed {
            leader.reads.add(from, context, self.commit_index);
        } else {
            leader.reads.add_before_commit(from, context);
        }
        true
    }

    /// Whether this node and `other` form a majority of the voters.
    pub(crate) fn is_majority_with(&self, other: NodeId) -> bool {
        let pair = [self.config.id, other];
        let together = self.configuration().voters().filter(|voter| pair.contains(voter));
        together.count() >= majority(self.configuration().voters().count())
    }

    fn confirm_read(&mut self, from: NodeId, context: ReadContext, index: Index) {
        if from == self.config.id {
            self.confirmed_reads.push((context, index));
        } else {
            self.send(from, Message::ReadIndexResponse { context, index });
        }
    }

    /// Releases every read whose round a majority has answered.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let confirmed = leader.reached(self.members.latest(), leader.reads.round, |peer| peer.round_acked);
        for read in leader.reads.take_confirmed(confirmed) {
            self.confirm_read(read.from, read.context, read.index);
        }
    }

    /// Starts a heartbeat round if reads have arrived since the last one.
    pub(super) fn maybe_start_read_round(&mut self) {
        if let Role::Leader(leader) = &self.role
            && leader.reads.needs_round()
        {
            self.start_round();
        }
    }

    /// Sends the heartbeats of the next round.
    pub(super) fn start_round(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.reads.round = leader.reads.next_round();
        self.broadcast_heartbeat();
        // A sole voter is a majority by itself.
        self.confirm_reads();
    }
}
