//! Proofs that this node runs on an older copy of its working directory.
//!
//! Usually a copy is detected because peers have met a process of this node that its disk does not record.
//! But a single node grows into a cluster without a restart, and a copy from before that needs no other node
//! to serve. So there is a second rule: the only voter takes part in every commit and every election, so a
//! commit or an election that it does not know proves that its disk is outdated.
//!
//! Each proof ends in [`Storage::start_over`](crate::node::raft::storage::Storage::start_over). There, the only
//! voter keeps its files, and records that it must not serve again.
//!
//! Below format level 4, the other nodes may need a leader to expose a copy.
//!
//! Two kinds of nodes prove nothing: those of other clusters, and those that this node has removed. A removed
//! node may itself be an old copy, from a time when it was the only voter.

use crate::node::raft::members::{Membership, list_crc};
use crate::node::raft::message::Envelope;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{NodeId, ProcessId};
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Whether this node votes, and its latest configuration has no other voter.
    pub(super) fn is_only_voter(&self) -> bool {
        self.raft.configuration().voters().eq([self.raft.id()])
    }

    /// Checks that the working directory was not rolled back. `known` is a process (run) of this node that other nodes
    /// have seen, so the directory must know it too.
    ///
    /// # Errors
    /// When that process is later than this one, or never ran on this directory.
    pub(crate) fn check_process_id(&mut self, known: ProcessId) -> Result<(), StorageError> {
        let is_successor = self.bootstrap.config.own.process_id.can_follow(known);
        if is_successor && self.raft.storage().may_have_had(known) {
            return Ok(());
        }
        Err(self.raft.handle_rolled_back())
    }

    /// Checks whether this node must stop because it is a clone of `living`, another process with this node's ID. A
    /// peer with the membership `theirs` has found that process alive: see `peer/succession.rs`.
    ///
    /// # Errors
    /// When these files are a copy of those of that process. They stay as they are.
    pub(crate) fn check_clone(&mut self, living: ProcessId, theirs: Membership) -> Result<(), StorageError> {
        if self.raft.storage().has_had(living) {
            log::error!(
                "this working directory is a copy, and the original node still runs: this node stops"
            );
            self.raft.storage_mut().set_removed(true)?;
            return Err(StorageError::Removed);
        }

        // An only voter serves although it is refused. So it gets the check that a greeting gives every successor.
        let seems_successor = self.bootstrap.config.own.process_id.can_follow(living);
        if seems_successor && self.is_only_voter() && self.lacks_configuration(theirs)? {
            return Err(self.raft.handle_rolled_back());
        }
        Ok(())
    }

    /// Checks the committed configuration that a peer names in its greeting.
    ///
    /// # Errors
    /// When this node is the only voter, and its log should have that configuration but does not.
    pub(super) fn check_greeting(&mut self, peer: NodeId) -> Result<(), StorageError> {
        let Some(theirs) = self.membership_in_own_cluster(peer) else { return Ok(()) };
        if !self.is_only_voter() || self.raft.configuration().may_have_removed(peer, theirs.level) {
            return Ok(());
        }

        let is_unknown = self.lacks_configuration(theirs)?;
        if is_unknown {
            return Err(self.raft.handle_rolled_back());
        }
        Ok(())
    }

    fn lacks_configuration(&self, theirs: Membership) -> Result<bool, StorageError> {
        if theirs.listed > self.raft.last_index() {
            return Ok(true);
        }
        // 0 means that the greeting had no checksum.
        if theirs.list_crc == 0 {
            return Ok(false);
        }
        let own_crc = list_crc(self.raft.storage(), theirs.listed)?;
        Ok(own_crc.is_some_and(|own_crc| own_crc != theirs.list_crc))
    }

    /// Checks a message before Raft sees it. Returns whether Raft may see it.
    ///
    /// # Errors
    /// When this node is the only voter, and the sender leads without its vote.
    pub(crate) fn check_leader(&mut self, envelope: &Envelope) -> Result<bool, StorageError> {
        if !self.is_only_voter() || !self.is_from_unknown_leader(envelope) {
            return Ok(true);
        }
        if self.raft.configuration().has_removed(envelope.from) {
            return Ok(false);
        }
        if self.membership_in_own_cluster(envelope.from).is_none() {
            return Ok(true);
        }
        Err(self.raft.handle_rolled_back())
    }

    /// Whether the message is from a leader that this node, the only voter, cannot have elected. A learner
    /// can lead after a crash while the cluster grows, but only with this node's vote.
    fn is_from_unknown_leader(&self, envelope: &Envelope) -> bool {
        let term = self.raft.term();
        if !envelope.message.is_from_leader() || envelope.to != self.raft.id() || envelope.term < term {
            return false;
        }
        if envelope.term > term {
            return true;
        }

        match self.raft.vote() {
            Some(vote) => vote == self.raft.id(),
            // A response may have brought the term. A leader from the time of more voters has left entries.
            None => self.raft.storage().term(self.raft.last_index()) != Some(term),
        }
    }
}
