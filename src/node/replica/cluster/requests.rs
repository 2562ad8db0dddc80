//! The client requests that wait for a change to the cluster: a transfer of leadership, or the removal of a
//! member.
//!
//! Each of them first waited as a linearizable read, so this node's view of the cluster is at least as new as
//! the request.

use crate::common::util::time::Millis;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{NodeId, Term};
use crate::node::replica::io::{Outcome, Reply, Ticket};
use crate::node::replica::replica::Replica;

/// The unanswered requests of this node's clients to transfer leadership or remove a member. Usually empty.
#[derive(Debug, Default)]
pub(crate) struct ClusterRequests {
    /// The waiting transfers and removals. Requests of the same kind are in the order of their arrival. The
    /// limit on client connections bounds the list.
    pub(super) waiting: Vec<ClusterRequest>,
}

/// A client's unanswered request to transfer leadership or remove a member.
#[derive(Debug)]
pub(super) struct ClusterRequest {
    pub(super) ticket: Ticket,
    /// When the request ends with [`Outcome::OutcomeUnknown`].
    pub(super) deadline: Millis,
    pub(super) change: ClusterChange,
}

/// What a request waits for.
#[derive(Debug)]
pub(super) enum ClusterChange {
    /// `from`, the leader of `term`, is replaced by `to` (`None`: by any other node). `is_sent`: the leader
    /// was asked, over the current link.
    Transfer { from: NodeId, term: Term, to: Option<NodeId>, is_sent: bool },
    /// The member `name` is removed. The request is sent again at `send_at`, because the leader may have
    /// changed.
    Removal { name: String, send_at: Millis },
}

impl ClusterRequest {
    fn due_at(&self) -> Millis {
        match self.change {
            ClusterChange::Transfer { .. } => self.deadline,
            ClusterChange::Removal { send_at, .. } => self.deadline.min(send_at),
        }
    }
}

impl ClusterRequests {
    pub(super) fn add(&mut self, ticket: Ticket, deadline: Millis, change: ClusterChange) {
        self.waiting.push(ClusterRequest { ticket, deadline, change });
    }

    /// Drops the request of a client that has gone.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        self.waiting.retain(|request| request.ticket != ticket);
    }

    pub(crate) fn tickets(&self) -> impl Iterator<Item = Ticket> {
        self.waiting.iter().map(|request| request.ticket)
    }

    /// When a request next times out or must be sent again.
    pub(crate) fn next_deadline(&self) -> Millis {
        self.waiting.iter().map(ClusterRequest::due_at).min().unwrap_or(Millis::NEVER)
    }

    /// Marks the unsent transfers that were requested in `term` as sent. Returns the leader and the successor
    /// of each.
    pub(super) fn take_unsent_transfers(&mut self, term: Term) -> Vec<(NodeId, Option<NodeId>)> {
        let mut unsent = Vec::new();
        for request in &mut self.waiting {
            if let ClusterChange::Transfer { from, term: asked_in, to, is_sent } = &mut request.change
                && *asked_in == term
                && !*is_sent
            {
                *is_sent = true;
                unsent.push((*from, *to));
            }
        }
        unsent
    }

    /// Marks all transfers to be sent again, because a broken link may have lost them.
    pub(super) fn resend_transfers(&mut self) {
        for request in &mut self.waiting {
            if let ClusterChange::Transfer { is_sent, .. } = &mut request.change {
                *is_sent = false;
            }
        }
    }

    /// Marks all waiting removals to be sent to the leader again at once. A leader that is to be removed first
    /// transfers leadership. If its successor has `leads = false` and does not know of the removal, it would hand
    /// leadership back.
    pub(crate) fn resend_removals(&mut self) {
        for request in &mut self.waiting {
            if let ClusterChange::Removal { send_at, .. } = &mut request.change {
                *send_at = Millis(0);
            }
        }
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Answers and removes the requests for which `outcome_of` returns an outcome.
    pub(super) fn end_requests(&mut self, outcome_of: impl Fn(&ClusterRequest) -> Option<Outcome>) {
        let revision = self.store.applied_index();
        self.cluster_requests.waiting.retain(|request| {
            let Some(outcome) = outcome_of(request) else { return true };
            self.replies.push(Reply { ticket: request.ticket, revision, outcome });
            false
        });
    }
}
