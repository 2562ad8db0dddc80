//! Transfers leadership at a client's request, which any node accepts.
//!
//! ```text
//!  the node that was asked                                the leader
//!  confirms the leader       ── ReadIndex ─────────────>  confirms that it still leads
//!  requests the transfer     ── TransferLeader ────────>  starts the transfer
//!  answers its client        <── as a follower ─────────  success: another node leads
//!  answers its client        <── TransferLeaderResponse   failure: refused, or timed out
//! ```
//!
//! The first step is needed because a node may not know yet that leadership has just moved. It would then
//! report success wrongly, or depose the wrong leader. The leader's own clients take the same path, without
//! the messages.

use crate::common::util::time::Millis;
use crate::node::raft::message::{Message, TransferError};
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{NodeId, Term};
use crate::node::replica::cluster::requests::{ClusterChange, ClusterRequest};
use crate::node::replica::io::{NotApplied, Outcome, Ticket};
use crate::node::replica::replica::Replica;

/// The outcome of a transfer, if it has ended. The election of any new leader ends it, because the intended successor
/// may have lost.
fn outcome(request: &ClusterRequest, now: Millis, term: Term, leader: Option<NodeId>) -> Option<Outcome> {
    let ClusterChange::Transfer { from, term: asked_in, to, .. } = request.change else { return None };

    if let Some(leader) = leader {
        let is_wanted = match to {
            Some(successor) => leader == successor,
            None => leader != from,
        };
        if is_wanted {
            return Some(Outcome::Transferred(leader));
        }
        if term > asked_in {
            return Some(Outcome::NotTransferred(to, TransferError::GivenUp));
        }
    }

    if request.deadline <= now { Some(Outcome::OutcomeUnknown) } else { None }
}

impl<S: NodeStorage> Replica<S> {
    /// Starts to wait for a transfer. The leader was confirmed after the client's request arrived.
    pub(crate) fn await_transfer(&mut self, ticket: Ticket, to: Option<NodeId>, deadline: Millis) {
        let Some(from) = self.raft.leader() else {
            return self.answer(ticket, Outcome::NotApplied(NotApplied::NoLeader));
        };

        let change = ClusterChange::Transfer { from, term: self.raft.term(), to, is_sent: false };
        self.cluster_requests.add(ticket, deadline, change);
    }

    /// Handles the failure of a transfer: the leader of `term` keeps its leadership.
    pub(crate) fn on_transfer_response(&mut self, term: Term, to: Option<NodeId>, error: TransferError) {
        self.end_requests(|request| {
            let ClusterChange::Transfer { term: asked_in, to: wanted, .. } = request.change else {
                return None;
            };
            if asked_in == term && wanted == to { Some(Outcome::NotTransferred(to, error)) } else { None }
        });
    }

    /// Sends the requests of this node's clients to the leader. On the leader: starts the requested
    /// transfers, and reports those that have failed.
    pub(crate) fn advance_transfers(&mut self, now: Millis) {
        let id = self.raft.id();
        let term = self.raft.term();

        for (leader, to) in self.cluster_requests.take_unsent_transfers(term) {
            if leader == id {
                self.leader(now).on_transfer_request(id, term, to);
            } else {
                self.raft.send(leader, Message::TransferLeader { to });
            }
        }

        for (to, error) in self.leader(now).advance_transfers() {
            self.on_transfer_response(term, to, error);
        }
    }

    /// Answers the transfers that have ended or are past their deadline.
    pub(crate) fn end_transfers(&mut self, now: Millis) {
        let term = self.raft.term();
        let leader = self.raft.leader();
        self.end_requests(|request| outcome(request, now, term, leader));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_with_a_new_leader_or_at_its_deadline() {
        let old = NodeId(1);
        let wanted = NodeId(2);
        let third = NodeId(3);
        let given_up = |to| Some(Outcome::NotTransferred(to, TransferError::GivenUp));
        let done = |leader| Some(Outcome::Transferred(leader));
        let rows = [
            (99, 5, Some(old), None, None),
            (100, 5, Some(old), Some(Outcome::OutcomeUnknown), Some(Outcome::OutcomeUnknown)),
            (99, 6, None, None, None),
            (100, 6, None, Some(Outcome::OutcomeUnknown), Some(Outcome::OutcomeUnknown)),
            (100, 6, Some(wanted), done(wanted), done(wanted)),
            (99, 6, Some(third), given_up(Some(wanted)), done(third)),
            (99, 7, Some(old), given_up(Some(wanted)), given_up(None)),
        ];

        for (now, term, leader, named, unnamed) in rows {
            for (to, expected) in [(Some(wanted), named), (None, unnamed)] {
                let change = ClusterChange::Transfer { from: old, term: Term(5), to, is_sent: true };
                let request = ClusterRequest { ticket: Ticket(1), deadline: Millis(100), change };
                assert_eq!(
                    outcome(&request, Millis(now), Term(term), leader),
                    expected,
                    "{now} {term} {leader:?}"
                );
            }
        }
    }
}
