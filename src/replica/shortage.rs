//! The writes of its own clients that a node refuses while disks are full.
//!
//! Every node applies the leader's rules (`leader/reserve.rs`), because a rejection by the leader costs an entry too.

use crate::kv::command::{Command, Write};
use crate::raft::storage::NodeStorage;
use crate::replica::leader::reserve::{is_majority_full, leaves_no_majority};
use crate::replica::needs_space::is_small_lock;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

impl<S: NodeStorage> Replica<S> {
    /// Whether this node refuses the write for lack of disk space.
    pub(super) fn has_no_space_for(&self, now: Millis, write: &Write) -> bool {
        if !self.is_space_short(now) {
            return false;
        }

        let (pending, _) = self.writes.in_flight();
        let has_budget = self.leadership.has_budget(pending, self.raft.storage());
        if self.leadership.grows(&self.store, write) {
            return !is_small_lock(&write.command) || !has_budget;
        }
        // Without files, the log never gets space back. The entries that replace this node must still fit.
        self.raft.storage().has_lost_files() && !has_budget && !matches!(write.command, Command::Renew(_))
    }

    /// Gives locks their whole budget, unless space is short.
    pub(super) fn maybe_end_shortage(&mut self, now: Millis) {
        if !self.is_space_short(now) {
            self.leadership.end_shortage();
        }
    }

    /// Whether a full disk stops growth: this node's, that of a leader without a successor, or those of a majority.
    /// This node's disk matters because the node learns an outcome only by storing and applying the entry.
    fn is_space_short(&self, now: Millis) -> bool {
        let is_leader_stuck = self.raft.leader_is_full() && !self.has_successor(now);
        let lacks_majority =
            is_majority_full(&self.raft, now) || leaves_no_majority(&self.raft, &self.leader_troubles);
        self.raft.storage().is_full() || is_leader_stuck || lacks_majority
    }

    /// Whether a healthy voter can take over from the leader.
    fn has_successor(&self, now: Millis) -> bool {
        let troubles = self.troubles(now);
        let mut others = self.raft.configuration().voters().filter(|id| Some(*id) != self.raft.leader());
        others.any(|id| troubles.iter().all(|trouble| trouble.id != id))
    }
}
