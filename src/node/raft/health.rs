//! Which members the cluster cannot rely on if another member fails. The leader determines this and sends it
//! in heartbeats.
//!
//! A member is healthy if it has answered within an election timeout, keeps up with the log, and has disk
//! space. Safety does not depend on this. It tells operators whether they can stop another node.

use crate::common::util::time::Millis;
use crate::node::raft::message::{LAG_UNKNOWN, Trouble};
use crate::node::raft::progress::Progress;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::Storage;
use crate::node::raft::types::{Index, NodeId};

impl<S: Storage> Raft<S> {
    /// The unhealthy members. Empty unless this node is the leader.
    #[must_use]
    pub fn troubles(&self, now: Millis) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for (id, progress) in self.peers() {
            let trouble = self.peer_trouble(now, id, progress);
            if trouble != Trouble::none(id) {
                troubles.push(trouble);
            }
        }

        if self.is_leader() && self.is_disk_stalled(now) {
            let unsynced = self.entries_after(self.durability.index());
            troubles.push(Trouble { lag: Some(unsynced), ..Trouble::none(self.id()) });
        }
        troubles
    }

    /// What is wrong with a peer. [`Trouble::none`] if it is healthy.
    fn peer_trouble(&self, now: Millis, id: NodeId, progress: &Progress) -> Trouble {
        let mut trouble = Trouble {
            is_full: progress.is_full == Some(true),
            refuses: progress.is_backing_off(),
            ..Trouble::none(id)
        };

        let silent_ms = now - progress.last_contact;
        if silent_ms >= self.config.election_timeout_ms {
            trouble.silent_ms = Some(silent_ms);
        }
        if progress.is_log_unknown() {
            trouble.lag = Some(LAG_UNKNOWN);
        } else if !progress.keeps_up() {
            trouble.lag = Some(self.entries_after(progress.match_index()));
        }
        trouble
    }

    fn entries_after(&self, index: Index) -> u64 {
        self.last_index().0.saturating_sub(index.0)
    }

    /// On the leader: whether this peer has not answered for an election timeout.
    #[must_use]
    pub(crate) fn is_silent(&self, now: Millis, peer: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return true };
        let Some(progress) = leader.progress.get(&peer) else { return true };
        now - progress.last_contact >= self.config.election_timeout_ms
    }

    /// On the leader: the latest time since which a majority of the voters has responded.
    #[must_use]
    pub(crate) fn majority_heard_at(&self, now: Millis) -> Option<Millis> {
        let Role::Leader(leader) = &self.role else { return None };
        Some(leader.reached(self.configuration(), now, |peer| peer.last_contact))
    }

    /// Whether a sync on this node has been running for an election timeout or longer.
    #[must_use]
    pub(crate) fn is_disk_stalled(&self, now: Millis) -> bool {
        let Some(began) = self.durability.syncing_since() else { return false };
        now - began >= self.config.election_timeout_ms
    }
}
