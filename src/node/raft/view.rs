//! Accessors for a node's storage, role, configuration and log positions.

use std::collections::btree_map;
use std::hash::{Hash, Hasher};

use crate::node::raft::members::Configuration;
use crate::node::raft::progress::Progress;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::{Storage, lost_entry};
use crate::node::raft::types::{Index, NodeId, RoleName, Term};

impl<S: Storage> Raft<S> {
    /// The storage, for reading entries.
    #[must_use]
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// The storage, for maintenance between turns. The caller must not change the log or the hard state.
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.storage
    }

    /// Consumes the node and returns its storage.
    #[must_use]
    pub fn into_storage(self) -> S {
        self.storage
    }

    /// The index of the committed entry that the log lacks, if its disk has lost the end: see [`lost_entry`].
    pub(crate) fn lost_index(&self) -> Option<Index> {
        lost_entry(&self.storage).map(|entry| entry.index)
    }

    /// This node's ID.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// The newest configuration in this node's log, committed or not. Empty if the node knows of none.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.members.latest()
    }

    /// The index of the entry with the newest configuration, or 0 if there is no such entry.
    #[must_use]
    pub fn configuration_index(&self) -> Index {
        self.members.index()
    }

    /// Whether this node is in its own configuration.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.members.latest().get(self.config.id).is_some()
    }

    /// Whether this node is a voter in its own configuration.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.members.latest().is_voter(self.config.id)
    }

    /// Whether `node` is a member other than this node.
    #[must_use]
    pub(crate) fn has_peer(&self, node: NodeId) -> bool {
        self.members.peers().contains(&node)
    }

    /// This node's role.
    #[must_use]
    pub fn role(&self) -> RoleName {
        self.role.name()
    }

    /// Whether this node is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The latest term that this node has seen.
    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The candidate that this node voted for in the current term.
    #[must_use]
    pub fn vote(&self) -> Option<NodeId> {
        self.hard_state.vote
    }

    /// The known leader of the current term, which may be this node.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::Leader(_) => Some(self.config.id),
            Role::PreCandidate { .. } | Role::Candidate(_) => None,
        }
    }

    /// Whether the leader's disk is too full for new writes, as far as this node knows.
    #[must_use]
    pub fn leader_is_full(&self) -> bool {
        match &self.role {
            Role::Leader(_) => self.storage.is_full(),
            Role::Follower(follower) => follower.is_full,
            Role::PreCandidate { .. } | Role::Candidate(_) => false,
        }
    }

    /// The highest index known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> Index {
        self.commit_index
    }

    /// This node's election timeout, in milliseconds.
    #[must_use]
    pub fn election_timeout_ms(&self) -> u64 {
        self.config.election_timeout_ms
    }

    /// The index of the last log entry.
    #[must_use]
    pub fn last_index(&self) -> Index {
        self.storage.last_index()
    }

    /// The index of the last entry that is durable on this node.
    #[must_use]
    pub fn synced_index(&self) -> Index {
        self.durability.index()
    }

    /// Feeds the protocol state to `hasher`, so that a model checker can recognize states that it has
    /// visited. Storage, settings and timers are left out. Two nodes with equal hashes and storage react to
    /// the same input in the same way, apart from timing.
    pub fn hash_state(&self, hasher: &mut impl Hasher) {
        (&self.role, self.hard_state, self.commit_index, self.verified_index).hash(hasher);
        (self.durability.index(), self.durability.term(), self.incoming.meta(), self.restored).hash(hasher);
        self.is_vote_pending().hash(hasher);
        (self.out_of_space, &self.rolled_back, self.members.index(), self.members.latest()).hash(hasher);
        (&self.confirmed_reads, &self.outbox, self.durability.deferred()).hash(hasher);
    }

    /// The progress of each peer, sorted by ID. Empty unless this node is the leader.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        let peers = match &self.role {
            Role::Leader(leader) => leader.progress.iter(),
            _ => btree_map::Iter::default(),
        };
        peers.map(|(node, progress)| (*node, progress))
    }
}
