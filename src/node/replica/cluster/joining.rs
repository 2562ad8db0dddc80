//! The request to join a cluster: a new node sends it, a member passes it to the leader, and a refusal comes
//! back.

use crate::common::util::time::Millis;
use crate::node::raft::members::Member;
use crate::node::raft::message::{JoinError, Message};
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{ClusterId, NodeId};
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Sends each host a request to join, unless the hosts belong to different clusters. There is at least
    /// one host.
    pub(super) fn ask_to_join(&mut self, hosts: &[(ClusterId, NodeId)]) {
        let (first_cluster, _) = hosts[0];
        if hosts.iter().any(|(cluster, _)| *cluster != first_cluster) {
            return self.bootstrap.handle_error(JoinError::TwoClusters);
        }

        if !self.bootstrap.is_answered && self.raft.leader().is_none() {
            self.bootstrap.handle_error(JoinError::Unanswered);
        }
        self.bootstrap.is_answered = false;

        for &(_, host) in hosts {
            let member = Box::new(self.bootstrap.config.own.clone());
            self.raft.send(host, Message::Join { member });
        }
    }

    /// Handles a new node's request to join. A follower forwards it to the leader, but only once.
    pub(crate) fn on_join(
        &mut self,
        now: Millis,
        from: NodeId,
        member: Box<Member>,
    ) -> Result<(), StorageError> {
        if !member.is_sound() {
            return Ok(());
        }

        let id = member.id;
        // A member that could not be reached may have a new address since its last start.
        if let Some(known) = self.raft.last_met(id)
            && known.process_id != member.process_id
        {
            self.raft.learn(now, (*member).clone())?;
        }

        match self.raft.leader() {
            Some(leader) if leader == self.raft.id() => {
                if let Err(error) = self.raft.apply_for_membership(now, *member) {
                    self.raft.send(from, Message::JoinResponse { id, error });
                }
            }
            Some(leader) if id == from => self.raft.send(leader, Message::Join { member }),
            _ => self.raft.send(from, Message::JoinResponse { id, error: JoinError::NoLeader }),
        }
        Ok(())
    }

    /// Handles the refusal of a request to join, or forwards it to the node that asked.
    pub(crate) fn on_join_response(&mut self, id: NodeId, error: JoinError) {
        if id != self.raft.id() {
            return self.raft.send(id, Message::JoinResponse { id, error });
        }
        if error == JoinError::Removed {
            self.is_removed = true;
        } else if !self.has_joined() {
            self.bootstrap.is_answered = true;
            self.bootstrap.handle_error(error);
        }
    }
}
