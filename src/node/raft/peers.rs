//! Notifications from the network layer about peers: new connections, long messages, ended processes and
//! rolled-back disks.
//!
//! # Rolled-back disks
//!
//! A node cannot tell that its disk was replaced by an older copy. It may then vote twice in one term, or
//! vote for a candidate that lacks entries that it had acknowledged. Its peers detect the rollback in one of
//! two ways:
//!
//! - The node's process ID cannot follow the last one that they saw, or the one in the configuration.
//! - The node rejects an entry that it had acknowledged to the current leader. This detects a copy that was
//!   made during the node's last run.
//!
//! The peers then ignore the node's messages and reply with [`Message::RolledBack`]. The node starts over
//! with a new ID and no state, and receives all data from the cluster. The old ID is never used again.
//!
//! Not covered: whatever happens between the rollback and its detection. These rollbacks are not detected:
//!
//! - The copy is from before the last start, the nodes that wrote entries with the forgotten process are
//!   down, and the other nodes have seen neither that process nor a configuration that names it.
//! - The copy is from a time when the node was the sole voter, and no peer has reached it yet. For such a
//!   copy, `replica/cluster/old_copy.rs` has further proofs.
//! - The copy is from the last run, and either only a vote was lost, or the leader that received the lost
//!   acknowledgements is no longer the leader.
//!
//! In the first case, writes that were acknowledged after the copy was made can be lost. When the nodes that
//! were down return, the rolled-back node starts over. The cluster continues if the next leader has all that
//! they had committed. Otherwise each node whose log conflicts with the leader's stops, and keeps its files.
//! A snapshot drops the entries that would show the conflict. For the same reason, a copy that knows a second
//! node and writes a snapshot before they meet can stop that node. In the last case, writes are lost only if
//! another node fails before this one has caught up.

use crate::common::util::time::Millis;
use crate::node::raft::message::Message;
use crate::node::raft::progress::Progress;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::{Storage, StorageError};
use crate::node::raft::types::{Index, NodeId};

impl<S: Storage> Raft<S> {
    /// Reports a new connection to the peer. Messages in flight on an earlier connection may be lost.
    pub fn handle_peer_connected(&mut self, peer: NodeId) {
        if self.rolled_back.contains(&peer) {
            self.send(peer, Message::RolledBack);
            return;
        }

        if let Some(progress) = self.role.progress_mut(peer) {
            progress.on_reconnected();
            progress.start_catching_up(self.storage.last_index());
            self.send_heartbeat(peer);
            self.repeat_timeout_now(peer);
        }

        // The network may have just recovered, so retry the pre-vote now. Other nodes may do the same, so
        // keep the following timeouts short too.
        if matches!(self.role, Role::PreCandidate { .. }) {
            self.timer.fire_now();
        }
    }

    /// Reports that the peer forwarded a client request. Its client is waiting, so the peer gets the commit
    /// index without delay. The request also counts as contact, because the peer's responses may be queued
    /// after large requests.
    pub fn handle_forwarded_request(&mut self, now: Millis, peer: NodeId) {
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.last_contact = now;
            progress.has_waiting_client = true;
        }
    }

    /// Reports that a client of the peer waits for an entry that is now committed, so the peer gets the commit index
    /// without delay.
    pub(crate) fn handle_waiting_client(&mut self, peer: NodeId) {
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.has_waiting_client = true;
        }
    }

    /// Reports that a long message from the peer is still arriving. Heartbeats and their responses are queued
    /// after it, so its bytes count as contact in their place. This affects only timers, never safety.
    pub fn handle_peer_sending(&mut self, now: Millis, peer: NodeId) {
        if self.rolled_back.contains(&peer) {
            return;
        }
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.last_contact = now;
        } else if self.leader() == Some(peer) {
            self.on_leader_contact(now, false);
            // The leader gets no responses meanwhile, and would step down. Leaders of every version count
            // this message as contact. A heartbeat response would make them send a long probe again.
            self.send(peer, Message::Forward { payloads: Vec::new() });
        }
    }

    /// Reports that the peer's process appears to have ended. If it was the leader, this node campaigns
    /// without waiting for the election timeout. This is only a hint: a wrong report can cause an election,
    /// but cannot affect safety.
    pub fn handle_peer_lost(&mut self, now: Millis, peer: NodeId) {
        if let Some(detector) = &mut self.detector {
            detector.on_process_ended(peer);
        }
        if let Some(progress) = self.role.progress_mut(peer) {
            progress.has_ended = true;
        }
        self.replace_successor(now, peer);

        // A candidate with this node's vote was about to be its leader.
        if let Role::Follower(follower) = &self.role
            && follower.leader.or(self.vote()) == Some(peer)
        {
            self.forget_leader(now);
        }
    }

    /// Reports that the peer knows that its disk has lost the end of its log. The leader forgets what that peer has
    /// acknowledged, and sends the entries again. The peer need not start over, because its hint restricts its votes
    /// meanwhile. If a majority started over, the cluster could not continue. Must be called before
    /// [`handle_peer_connected`](Raft::handle_peer_connected).
    pub fn handle_peer_lost_tail(&mut self, now: Millis, peer: NodeId) {
        self.reset_progress(now, peer);
    }

    /// Reports that the peer's disk was replaced by an older copy. Must be called before any message from the
    /// peer's new process is passed in. No message from its previous process may be passed in afterwards.
    pub fn handle_peer_rolled_back(&mut self, now: Millis, peer: NodeId) {
        log::error!("the disk of {peer} went back in time to an older copy: that node must start over");
        self.mark_rolled_back(now, peer);
    }

    /// Handles a peer that rejected an entry at or before `matched`, which it had acknowledged. The leader
    /// treats its disk as rolled back, and tells it so.
    ///
    /// This never happens to a peer whose disk is intact:
    ///
    /// - The acknowledgement and the rejection are both of the current term. Messages of other terms are
    ///   ignored, and a restarted leader never leads the same term again.
    /// - Within a term, only the leader changes the peer's log, and the leader's log only grows. So the peer
    ///   keeps every entry that it has acknowledged until the term ends.
    /// - The rejection is not an older message that was overtaken by the acknowledgement or a duplicate of
    ///   it. Both wait for the sync in the same queue, the peer sends on one link at a time, and a link
    ///   preserves order. When a new link completes its handshake, the old link is closed and its unprocessed
    ///   messages are dropped.
    /// - A rejection counts as data loss only on a new connection, before the peer has confirmed its log
    ///   there. Without a new connection, the peer is still the same process and has lost nothing.
    /// - A node that knows that it lost data has already started over with a new ID, or has said so: see
    ///   [`Raft::handle_peer_lost_tail`].
    pub(super) fn handle_lost_entries(&mut self, now: Millis, peer: NodeId, matched: Index) {
        log::error!(
            "{peer} lost entries that it had acknowledged, up to {matched}: its disk went back in time, and \
             that node must start over"
        );
        self.mark_rolled_back(now, peer);
        self.send(peer, Message::RolledBack);
    }

    /// Ignores the peer from now on, and discards its votes and acknowledgements.
    fn mark_rolled_back(&mut self, now: Millis, peer: NodeId) {
        self.rolled_back.insert(peer);
        if let Some(votes) = self.role.votes_mut() {
            votes.remove(&peer);
        }
        if let Some(pre_votes) = self.role.pre_votes_mut() {
            pre_votes.remove(&peer);
        }
        self.reset_progress(now, peer);
        self.replace_successor(now, peer);
    }

    /// On the leader: forgets all that is known about the peer's log.
    fn reset_progress(&mut self, now: Millis, peer: NodeId) {
        if let Some(progress) = self.role.progress_mut(peer) {
            *progress = Progress::new(self.storage.last_index().next(), now);
        }
    }

    /// Handles the report that this node's own disk is an older copy: makes the storage start over, and
    /// returns the error that stops the node.
    pub(crate) fn handle_rolled_back(&mut self) -> StorageError {
        let reason = "this node has lost data: it was started on an older copy of the working directory";
        self.storage.start_over(reason.into())
    }
}
