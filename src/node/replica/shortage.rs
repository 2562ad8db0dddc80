//! Decides which writes of its own clients a node refuses while disks are full.
//!
//! Every node applies the leader's rules (`leader/reserve.rs`) before it forwards a write, because even a rejection by
//! the leader takes disk space for a log entry.

use crate::common::util::time::Millis;
use crate::node::kv::command::{Command, Write};
use crate::node::raft::quorum::majority;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::leader::reserve::{COUNTED_ENTRY_BYTES_MAX, is_majority_full, leaves_no_majority};
use crate::node::replica::needs_space::is_small_lock;
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Whether this node refuses the write for lack of disk space.
    pub(super) fn has_no_space_for(&self, now: Millis, write: &Write) -> bool {
        if !self.is_space_short(now) {
            return false;
        }

        let (pending, pending_bytes) = self.writes.in_flight();
        let storage = self.raft.storage();
        if self.leadership.grows(&self.store, write) {
            return !is_small_lock(&write.command) || !self.leadership.has_budget(pending, storage);
        }
        if matches!(write.command, Command::Renew(_)) || !self.needs_node_without_files(now) {
            return false;
        }
        // Without files, a log never gets space back. The entries that replace its node must still fit.
        !self.leadership.has_budget(pending + pending_bytes / COUNTED_ENTRY_BYTES_MAX, storage)
    }

    /// Whether this node's writes depend on a node whose files were deleted. They do if this node has lost its own
    /// files, or if the live voters form a majority only with such a node.
    fn needs_node_without_files(&self, now: Millis) -> bool {
        if !self.raft.knows_of_lost_files() {
            return false;
        }
        if self.raft.storage().has_lost_files() {
            return true;
        }

        let troubles = self.troubles(now);
        let is_silent = |id| troubles.iter().any(|trouble| trouble.id == id && trouble.silent_ms.is_some());
        let configuration = self.raft.configuration();
        let quorum = majority(configuration.voters().count());
        let alive = || configuration.voters().filter(|id| !is_silent(*id));
        let intact = alive().filter(|id| !self.raft.has_lost_files(*id));
        intact.count() < quorum && alive().count() >= quorum
    }

    /// Resets the budget that locks have on a full disk, unless disk space is still short.
    pub(super) fn maybe_end_shortage(&mut self, now: Millis) {
        if !self.is_space_short(now) {
            self.leadership.end_shortage();
        }
    }

    /// Whether writes that grow the data must be refused for lack of disk space. That is so if this node is full, if
    /// the leader is full and no voter can take over, or if every majority needs a voter that is full or has lost its
    /// files.
    ///
    /// This node's disk matters because the node learns an outcome only by storing and applying the entry.
    fn is_space_short(&self, now: Millis) -> bool {
        let is_leader_stuck = self.raft.leader_is_full() && !self.has_successor(now);
        let lacks_majority =
            is_majority_full(&self.raft, now) || leaves_no_majority(&self.raft, &self.leader_troubles);
        self.raft.storage().is_full()
            || is_leader_stuck
            || lacks_majority
            || self.needs_node_without_files(now)
    }

    /// Whether a healthy voter can take over from the leader.
    fn has_successor(&self, now: Millis) -> bool {
        let troubles = self.troubles(now);
        let mut others = self.raft.configuration().voters().filter(|id| Some(*id) != self.raft.leader());
        others.any(|id| troubles.iter().all(|trouble| trouble.id != id))
    }
}
