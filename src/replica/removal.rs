//! Removes a member at an operator's request, which any node accepts. The request ends when the removal is committed.
//! The node that was asked sees that in its own log, whichever node leads by then.

use crate::limits::JOIN_PAUSE_MS;
use crate::raft::message::{Message, RemoveError};
use crate::raft::storage::NodeStorage;
use crate::raft::types::NodeId;
use crate::replica::io::{Outcome, Ticket};
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// A client that waits for a member to go.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) ticket: Ticket,
    name: String,
    deadline: Millis,
    /// When the leader is told, once more: it may be another one by then.
    tell_at: Millis,
}

impl<S: NodeStorage> Replica<S> {
    /// This node knows who belongs to the cluster, as of after the client asked.
    pub(super) fn await_removal(&mut self, ticket: Ticket, name: String, deadline: Millis) {
        if self.is_without(&name) {
            return self.answer(ticket, Outcome::NotRemoved(RemoveError::NotFound));
        }
        self.removals.push(Removal { ticket, name, deadline, tell_at: Millis(0) });
    }

    /// Whether it is committed that nobody has this name.
    fn is_without(&self, name: &str) -> bool {
        let is_settled = self.raft.configuration_index() <= self.raft.commit_index();
        is_settled && self.raft.configuration().members().iter().all(|member| member.name != name)
    }

    /// Answers who has waited long enough, and tells the leader of the others.
    pub(super) fn advance_removals(&mut self, now: Millis) {
        for mut removal in std::mem::take(&mut self.removals) {
            if self.is_without(&removal.name) {
                self.answer(removal.ticket, Outcome::Removed);
                continue;
            }
            if removal.deadline <= now {
                self.answer(removal.ticket, Outcome::OutcomeUnknown);
                continue;
            }
            let leader = self.raft.leader().filter(|_| removal.tell_at <= now);
            let name = removal.name.clone();
            removal.tell_at = if removal.tell_at <= now { now.after(JOIN_PAUSE_MS) } else { removal.tell_at };
            self.removals.push(removal);
            match leader {
                Some(leader) if leader == self.raft.id() => self.on_remove(now, leader, name),
                Some(leader) => self.raft.send(leader, Message::Remove { name }),
                None => {}
            }
        }
    }

    /// This node itself was removed. Clients that wait for a removal still get an answer.
    pub(super) fn on_removed(&mut self) {
        self.is_removed = true;
        for removal in std::mem::take(&mut self.removals) {
            let is_own = removal.name == self.bootstrap.own().name;
            let outcome = if is_own { Outcome::Removed } else { Outcome::OutcomeUnknown };
            self.answer(removal.ticket, outcome);
        }
    }

    /// When [`Replica::advance_removals`] has something to do.
    pub(super) fn removal_deadline(&self) -> Millis {
        let times = self.removals.iter().map(|removal| removal.deadline.min(removal.tell_at));
        times.min().unwrap_or(Millis::NEVER)
    }

    /// Handles a removal that a client of node `from` has requested.
    pub(super) fn on_remove(&mut self, now: Millis, from: NodeId, name: String) {
        match self.raft.remove(now, &name) {
            Ok(()) => {}
            Err(error) if from == self.raft.id() => self.on_remove_response(&name, error),
            Err(error) => self.raft.send(from, Message::RemoveResponse { name, error }),
        }
    }

    /// What the leader says to that.
    pub(super) fn on_remove_response(&mut self, name: &str, error: RemoveError) {
        let is_ended = |removal: &mut Removal| removal.name == name;
        for Removal { ticket, .. } in self.removals.extract_if(.., is_ended).collect::<Vec<_>>() {
            self.answer(ticket, Outcome::NotRemoved(error));
        }
    }
}
