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
//! The first step is needed because a node may not know yet that leadership has just moved. It would then report
//! success wrongly, or depose the wrong leader. The leader's own clients take the same path, without the messages.

use crate::raft::message::{Message, TransferError};
use crate::raft::storage::NodeStorage;
use crate::raft::types::{NodeId, Term};
use crate::replica::io::{NotApplied, Outcome, Ticket};
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// Everybody who waits for a hand-over. Most of the time that is nobody.
#[derive(Default, Debug)]
pub(crate) struct Transfers {
    /// Clients of this node. Each was a waiting read before, and has a connection.
    pub(super) waiting: Vec<Waiting>,
    /// On the leader: what it was asked for. After a turn only what agrees with the hand-over under way is left, once
    /// for each node that asks.
    pub(super) wishes: Vec<TransferRequest>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) ticket: Ticket,
    to: Option<NodeId>,
    /// Who is to go.
    leader: NodeId,
    /// The term that is to end.
    term: Term,
    deadline: Millis,
    is_told: bool,
}

#[derive(Debug)]
pub(super) struct TransferRequest {
    /// Whose client it is; may be the leader's own.
    from: NodeId,
    to: Option<NodeId>,
    is_begun: bool,
}

impl Waiting {
    /// How it ended, if it did. The next leader is an end, whoever it is: it may be another one when the successor
    /// lost.
    fn end(&self, now: Millis, term: Term, leader: Option<NodeId>) -> Option<Outcome> {
        match leader {
            Some(leader) if self.to.map_or(leader != self.leader, |to| leader == to) => {
                Some(Outcome::HandedOver(leader))
            }
            Some(_) if term > self.term => Some(Outcome::NotHandedOver(self.to, TransferError::GivenUp)),
            _ => (self.deadline <= now).then_some(Outcome::OutcomeUnknown),
        }
    }
}

impl Transfers {
    pub(crate) fn next_deadline(&self) -> Millis {
        self.waiting.iter().map(|waiting| waiting.deadline).min().unwrap_or(Millis::NEVER)
    }

    /// What the leader was told may be lost.
    pub(crate) fn tell_again(&mut self) {
        self.waiting.iter_mut().for_each(|waiting| waiting.is_told = false);
    }

    /// What the leader of this term is to be told, and who that is.
    fn take_untold(&mut self, term: Term) -> Vec<(NodeId, Option<NodeId>)> {
        let untold = self.waiting.iter_mut().filter(|waiting| !waiting.is_told && waiting.term == term);
        let tell = |waiting: &mut Waiting| {
            waiting.is_told = true;
            (waiting.leader, waiting.to)
        };
        untold.map(tell).collect()
    }
}

impl<S: NodeStorage> Replica<S> {
    /// This node knows who leads, as of after the client asked.
    pub(super) fn await_transfer(&mut self, ticket: Ticket, to: Option<NodeId>, deadline: Millis) {
        let Some(leader) = self.raft.leader() else {
            return self.answer(ticket, Outcome::NotApplied(NotApplied::NoLeader));
        };
        let term = self.raft.term();
        self.transfers.waiting.push(Waiting { ticket, to, leader, term, deadline, is_told: false });
    }

    /// Handles a transfer that a client of node `from` has requested. Only the leader of `term` acts on it, so a late
    /// or duplicate message cannot depose a later leader.
    pub(super) fn on_transfer_request(&mut self, from: NodeId, term: Term, to: Option<NodeId>) {
        let is_meant = self.raft.is_leader() && term == self.raft.term();
        let is_known = self.transfers.wishes.iter().any(|wish| (wish.from, wish.to) == (from, to));
        if is_meant && (from == self.raft.id() || self.raft.has_peer(from)) && !is_known {
            self.transfers.wishes.push(TransferRequest { from, to, is_begun: false });
        }
    }

    /// The leader of this term stays.
    pub(super) fn on_transfer_response(&mut self, term: Term, to: Option<NodeId>, error: TransferError) {
        let is_ended = |waiting: &mut Waiting| (waiting.term, waiting.to) == (term, to);
        for Waiting { ticket, .. } in self.transfers.waiting.extract_if(.., is_ended).collect::<Vec<_>>() {
            self.answer(ticket, Outcome::NotHandedOver(to, error));
        }
    }

    /// Tells the leader what clients of this node want of it. On the leader: does what it was told, and says so when
    /// nothing comes of it.
    pub(super) fn advance_transfers(&mut self, now: Millis) {
        let (id, term) = (self.raft.id(), self.raft.term());
        for (leader, to) in self.transfers.take_untold(term) {
            if leader == id {
                self.on_transfer_request(id, term, to);
            } else {
                self.raft.send(leader, Message::TransferLeader { to });
            }
        }
        for wish in std::mem::take(&mut self.transfers.wishes) {
            let TransferRequest { from, to, is_begun } = wish;
            let result = match is_begun {
                false => self.begin_transfer(now, to),
                true if self.raft.is_transferring() => Ok(()),
                true => Err(TransferError::GivenUp),
            };
            match result {
                Ok(()) => self.transfers.wishes.push(TransferRequest { is_begun: true, ..wish }),
                Err(error) if from == id => self.on_transfer_response(term, to, error),
                Err(error) => self.raft.send(from, Message::TransferLeaderResponse { to, error }),
            }
        }
    }

    /// Starts a transfer. Writes wait until the successor leads or an election timeout has passed.
    fn begin_transfer(&mut self, now: Millis, to: Option<NodeId>) -> Result<(), TransferError> {
        self.raft.transfer_leadership(now, to);
        match self.raft.successor() {
            Some(successor) if to.is_none_or(|to| to == successor) => Ok(()),
            Some(_) => Err(TransferError::Busy),
            None => Err(TransferError::NoSuccessor),
        }
    }

    /// Answers the clients that know now who leads, and those that have waited long enough.
    pub(super) fn end_transfers(&mut self, now: Millis) {
        let (term, leader) = (self.raft.term(), self.raft.leader());
        let mut waiting = std::mem::take(&mut self.transfers.waiting);
        waiting.retain(|waiting| {
            let Some(outcome) = waiting.end(now, term, leader) else { return true };
            self.answer(waiting.ticket, outcome);
            false
        });
        self.transfers.waiting = waiting;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wait_has_an_end() {
        let [old, wanted, third] = [1, 2, 3].map(NodeId);
        let given_up = |to| Some(Outcome::NotHandedOver(to, TransferError::GivenUp));
        let done = |leader| Some(Outcome::HandedOver(leader));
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
                let (ticket, deadline) = (Ticket(1), Millis(100));
                let waiting = Waiting { ticket, to, leader: old, term: Term(5), deadline, is_told: true };
                assert_eq!(waiting.end(Millis(now), Term(term), leader), expected, "{now} {term} {leader:?}");
            }
        }
    }
}
