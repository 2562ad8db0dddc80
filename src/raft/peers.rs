//! What the network layer knows about peers and tells the protocol: connections, lost processes, older disks.
//!
//! # Disks that went back in time
//!
//! A node whose disk was replaced by an older copy of it does not know that. It may vote a second time in a term, and
//! it may vote for somebody who lacks what it had acknowledged. Others know in one of two ways. The last process that they
//! have met, or that the list of members names, is not the past of the one that they meet then. Or, when the copy was made
//! during the last start, a leader finds that the node denies an entry that it acknowledged to this leader. From then on
//! they take nothing from it, and tell it so. It starts over: under another number, as a new node that has promised
//! nothing and gets everything from the others. The old number never speaks again.
//!
//! What nobody can help with is what happens before anybody notices, and a roll-back that nobody notices:
//!
//! - to a copy from before the last start, when those who wrote with the process that was rolled back are away, and the
//!   others neither met it nor got the list that names it;
//! - to a copy from when the node voted alone: it serves until another one reaches it, and after that, too, when it is from
//!   the run in which the others came;
//! - to a copy from during the last start, when the leader to which the lost entries were acknowledged leads no more,
//!   or when it is only a vote that was lost.

use crate::raft::message::Message;
use crate::raft::progress::Progress;
use crate::raft::raft::Raft;
use crate::raft::role::{Follower, Role};
use crate::raft::storage::{Storage, StorageError};
use crate::raft::types::{Index, NodeId};
use crate::util::time::Millis;

impl<S: Storage> Raft<S> {
    /// A new connection to the peer stands. What was on its way on an earlier one may be lost.
    pub fn handle_peer_connected(&mut self, peer: NodeId) {
        if self.suspects.contains(&peer) {
            return self.send(peer, Message::RolledBack);
        }
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.on_reconnected();
            progress.start_catching_up(self.storage.last_index());
            self.send_heartbeat(peer);
        }
        // The network may be back just now: no reason to wait before asking again. Others may do so at the same moment.
        if matches!(self.role, Role::PreCandidate(_)) {
            (self.election_deadline, self.hurry) = (Millis(0), Some(0));
        }
    }

    /// A client of the peer waits: it must hear soon how far the log is committed. And the peer follows this leader: what it
    /// passes on may be long, and its answers come behind that.
    pub fn handle_question(&mut self, now: Millis, peer: NodeId) {
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.last_contact = now;
            progress.is_asking = true;
        }
    }

    /// The peer's process has ended, as far as the network can tell. If it was the leader there is no reason to wait
    /// for the election timeout. Only a hint: being wrong costs an election, never safety.
    pub fn handle_peer_lost(&mut self, now: Millis, peer: NodeId) {
        if matches!(&self.role, Role::Follower(follower) if follower.leader == Some(peer)) {
            self.role = Role::Follower(Follower::of(None));
            self.hurry = Some(0);
            self.reset_election_deadline(now);
        }
    }

    /// An older copy of the peer's disk was put in its place. Must be called before any message of the peer's process on
    /// that disk is taken, and no message of the one before may be taken afterwards.
    pub fn handle_peer_rolled_back(&mut self, now: Millis, peer: NodeId) {
        log::error!(
            "the disk of {peer} went back in time: an older copy was put in its place, and it must start over"
        );
        self.suspect(now, peer);
    }

    /// On the leader: the peer denies an entry up to `matched`, which it had acknowledged.
    ///
    /// A sound peer is never accused:
    ///
    /// - The denial and the acknowledgement are of this leader's present term: messages of other terms go by, and every
    ///   process of a leader has its own terms.
    /// - In one term a peer's log changes only by what its leader sends, and that leader's log only grows. So what the
    ///   peer has once acknowledged it has until the term ends, and the denial was sent after the acknowledgement.
    /// - It was not sent before it and overtaken by it, by two copies of it, or by a new connection. A peer sends over
    ///   one link at a time, both are promises that wait for the sync in one queue, and a link keeps the order. When a
    ///   newer link from the peer is greeted, the older one ends with all that it has brought and nobody has looked at.
    /// - Only a denial that comes on a new connection, before the peer has confirmed there what it had, is taken for a
    ///   loss: without one it is the same process, which has what it had.
    /// - A node that knows that it has lost something has started over, under another number.
    pub(super) fn handle_peer_forgot(&mut self, now: Millis, peer: NodeId, matched: Index) {
        log::error!(
            "{peer} lost entries that it had acknowledged, up to {matched}: its disk went back in time, and it must start over"
        );
        self.suspect(now, peer);
        self.send(peer, Message::RolledBack);
    }

    /// From here on nothing that the peer says counts, nor anything that it has said.
    fn suspect(&mut self, now: Millis, peer: NodeId) {
        self.suspects.insert(peer);
        let next_index = self.storage.last_index().next();
        match &mut self.role {
            Role::PreCandidate(votes) | Role::Candidate(votes) => {
                votes.remove(&peer);
            }
            Role::Leader(leader) => {
                // It could not take over.
                leader.transfer.take_if(|transfer| transfer.to == peer);
                if let Some(progress) = leader.progress.get_mut(&peer) {
                    *progress = Progress::new(next_index, now);
                }
            }
            Role::Follower(_) => {}
        }
    }

    /// This node's disk is an older copy, as others know. Sets it aside.
    pub fn handle_rolled_back(&mut self) -> StorageError {
        self.storage.start_over(
            "the others know more of this node than its disk does: an older copy of the working directory was put in its place"
                .into(),
        )
    }
}
