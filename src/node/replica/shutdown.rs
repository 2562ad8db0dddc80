//! A clean shutdown: the node transfers its leadership, and answers the clients that wait.

use crate::common::util::time::Millis;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Begins a clean shutdown: transfers leadership, and lets the waiting requests finish. Requests that are
    /// submitted later are still accepted, except transfers.
    pub fn start_shutdown(&mut self, now: Millis) {
        self.stopping = true;
        self.maybe_transfer(now);
    }

    /// Lets a stopping leader transfer leadership, once per term, even if it was elected after the stop
    /// began. It first waits for a commit in its term, because only then does it know which nodes can take
    /// over.
    pub(super) fn maybe_transfer(&mut self, now: Millis) {
        let term = self.raft.term();
        let has_tried = self.transferred_in == Some(term);
        if self.stopping && self.raft.has_committed_in_term() && !has_tried {
            self.transferred_in = Some(term);
            self.raft.transfer_leadership(now, None);
        }
    }

    /// Whether the shutdown is complete: no client or candidate waits, and the transfer of leadership has
    /// succeeded or failed.
    #[must_use]
    pub fn is_shut_down(&self) -> bool {
        let has_clients = self.writes.has_clients()
            || self.waits.has_clients()
            || self.renewals.in_flight() > 0
            || self.reads.in_flight() > 0
            || !self.replies.is_empty()
            || self.cluster_requests.tickets().next().is_some();
        let has_tried_transfer = self.transferred_in == Some(self.raft.term());
        let is_transfer_over = has_tried_transfer && !self.raft.is_transferring();
        let keeps_leadership = self.raft.is_leader() && !is_transfer_over;
        self.stopping && !has_clients && !keeps_leadership && !self.owes_vote()
    }

    /// Whether this stopping node has yet to vote in its successor's election. This node can learn of the new term
    /// before it is asked to vote, because the candidate sends its request only after a sync.
    fn owes_vote(&self) -> bool {
        let is_successors_term = self.transferred_in.is_some_and(|term| term.next() == self.raft.term());
        let has_voted = self.raft.vote().is_some() && !self.raft.is_vote_pending();
        is_successors_term && self.raft.leader().is_none() && !has_voted
    }

    /// The last step of a clean shutdown: makes the commit index durable.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.raft.checkpoint()
    }
}
