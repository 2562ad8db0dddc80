//! Removes a member at an operator's request, which any node accepts. The request ends when the removal is
//! committed. The node that was asked sees that in its own log, whichever node leads by then.

use crate::common::limits::JOIN_PAUSE_MS;
use crate::common::util::time::Millis;
use crate::node::raft::message::{Message, RemoveError};
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::NodeId;
use crate::node::replica::cluster::requests::{ClusterChange, ClusterRequest};
use crate::node::replica::io::{Outcome, Ticket};
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Starts to wait for a removal. This node's configuration is at least as new as the client's request.
    pub(crate) fn await_removal(&mut self, ticket: Ticket, name: String, deadline: Millis) {
        if self.is_gone(&name) {
            return self.answer(ticket, Outcome::NotRemoved(RemoveError::NotFound));
        }
        self.cluster_requests.add(ticket, deadline, ClusterChange::Removal { name, send_at: Millis(0) });
    }

    /// Whether it is committed that no member has this name.
    fn is_gone(&self, name: &str) -> bool {
        let is_settled = self.raft.configuration_index() <= self.raft.commit_index();
        is_settled && self.raft.configuration().members().iter().all(|member| member.name != name)
    }

    /// Answers the removals that are committed or past their deadline, and sends the others to the leader
    /// when due.
    pub(crate) fn advance_removals(&mut self, now: Millis) {
        let is_removal =
            |request: &mut ClusterRequest| matches!(request.change, ClusterChange::Removal { .. });
        let removals: Vec<ClusterRequest> =
            self.cluster_requests.waiting.extract_if(.., is_removal).collect();

        for ClusterRequest { ticket, deadline, change } in removals {
            let ClusterChange::Removal { name, send_at } = change else { unreachable!("filtered above") };
            if self.is_gone(&name) {
                self.answer(ticket, Outcome::Removed);
            } else if deadline <= now {
                self.answer(ticket, Outcome::OutcomeUnknown);
            } else if send_at <= now {
                // Back in the list first: if this node leads, it may refuse immediately.
                let change = ClusterChange::Removal { name: name.clone(), send_at: now.after(JOIN_PAUSE_MS) };
                self.cluster_requests.add(ticket, deadline, change);
                self.send_removal(now, name);
            } else {
                self.cluster_requests.add(ticket, deadline, ClusterChange::Removal { name, send_at });
            }
        }
    }

    /// Asks the leader, if one is known, to remove the member `name`.
    fn send_removal(&mut self, now: Millis, name: String) {
        match self.raft.leader() {
            Some(leader) if leader == self.raft.id() => self.on_remove(now, leader, name),
            Some(leader) => self.raft.send(leader, Message::Remove { name }),
            None => {}
        }
    }

    /// Handles the removal of this node itself. Clients that wait for a removal still get an answer.
    pub(crate) fn on_removed(&mut self) {
        self.is_removed = true;

        let own_name = self.bootstrap.config.own.name.clone();
        self.end_requests(|request| {
            let ClusterChange::Removal { name, .. } = &request.change else { return None };
            if *name == own_name { Some(Outcome::Removed) } else { Some(Outcome::OutcomeUnknown) }
        });
    }

    /// Handles a removal that a client of node `from` has requested.
    pub(crate) fn on_remove(&mut self, now: Millis, from: NodeId, name: String) {
        match self.raft.remove(now, &name) {
            Ok(()) => {}
            Err(error) if from == self.raft.id() => self.on_remove_response(&name, error),
            Err(error) => self.raft.send(from, Message::RemoveResponse { name, error }),
        }
    }

    /// Handles the leader's refusal to remove the member `refused`.
    pub(crate) fn on_remove_response(&mut self, refused: &str, error: RemoveError) {
        self.end_requests(|request| {
            let ClusterChange::Removal { name, .. } = &request.change else { return None };
            if name == refused { Some(Outcome::NotRemoved(error)) } else { None }
        });
    }
}
