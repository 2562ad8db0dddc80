//! Linearizable reads without writing to the log (thesis, section 6.4), by counting.
//!
//! A read may be answered from the state at the leader's commit index, provided that the leader was still the leader
//! after the read arrived. It makes sure with one round of heartbeats: a read takes the number of the next round, and
//! is confirmed when a majority has answered that round or a later one. So an answer confirms only reads that were
//! registered before its heartbeat was sent, and a late answer confirms nothing newer.
//!
//! A follower's question is such an answer in itself: the follower was in the leader's term after its reads arrived. So where
//! the two are a majority, as with three voters, no round is needed.
//!
//! Until the leader has committed an entry of its own term it does not know how far the log is committed (paper,
//! section 8), and reads wait.

use crate::limits::READ_CONTEXTS_MAX;
use crate::raft::message::{Message, ReadContext};
use crate::raft::quorum::majority;
use crate::raft::raft::Raft;
use crate::raft::role::Role;
use crate::raft::storage::Storage;
use crate::raft::types::{Index, NodeId};

impl<S: Storage> Raft<S> {
    /// Asks up to which index the state must be applied before the reads named by `context` may be answered. The
    /// answer comes in [`Synced::reads`](crate::raft::raft::Synced), or never when the role, the term or the leader
    /// changes or the link to the leader breaks; ask again then, under a new context.
    ///
    /// Returns `false`, having done nothing, when no leader is known or too many contexts wait.
    pub fn read_index(&mut self, context: ReadContext) -> bool {
        match (&self.role, self.leader()) {
            (Role::Leader(_), _) => self.register_read(self.config.id, context),
            (_, Some(leader)) => {
                self.send(leader, Message::ReadIndex { context });
                true
            }
            (_, None) => false,
        }
    }

    pub(super) fn handle_read_index_response(&mut self, from: NodeId, context: ReadContext, index: Index) {
        if self.leader() == Some(from) {
            self.confirmed_reads.push((context, index));
        }
    }

    /// Whether there was room for it.
    pub(super) fn register_read(&mut self, from: NodeId, context: ReadContext) -> bool {
        let index = self.has_committed_in_term().then_some(self.commit_index);
        if let Some(index) = index
            && self.is_majority_with(from)
        {
            self.confirm_read(from, context, index);
            return true;
        }
        let Role::Leader(leader) = &mut self.role else { return false };
        let has_room = leader.reads.waiting_from(from) < READ_CONTEXTS_MAX;
        if has_room {
            leader.reads.add(from, context, index);
        }
        has_room
    }

    /// Whether this node and that one are a majority of the voters.
    fn is_majority_with(&self, other: NodeId) -> bool {
        let together = self.members.voters().filter(|voter| [self.config.id, other].contains(voter));
        together.count() >= majority(self.members.voters().count())
    }

    fn confirm_read(&mut self, from: NodeId, context: ReadContext, index: Index) {
        if from == self.config.id {
            self.confirmed_reads.push((context, index));
        } else {
            self.send(from, Message::ReadIndexResponse { context, index });
        }
    }

    /// Hands out every read whose round a majority has answered.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let confirmed = leader.reached(&self.members, leader.reads.round, |progress| progress.round_acked);
        for read in leader.reads.take_confirmed(confirmed) {
            self.confirm_read(read.from, read.context, read.index);
        }
    }

    /// Sends a new round for the reads that came since the last one.
    pub(super) fn maybe_start_read_round(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reads.needs_round() {
            leader.reads.round.0 += 1;
            self.broadcast_heartbeat();
            // A node that is alone has its majority at once.
            self.confirm_reads();
        }
    }
}
