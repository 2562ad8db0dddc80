//! Which writes may still grow the data while disks are full.
//!
//! Growth is refused as soon as the leader or a majority has only its reserve left, because deletions need that.
//! Small locks are the exception: a service must still be able to move to another host. They get a budget, so that
//! a flood of them leaves most of the reserve.
//!
//! Every node applies these rules to its own clients, because a rejection by the leader costs an entry too.

use crate::kv::command::{Command, Write};
use crate::raft::message::Trouble;
use crate::raft::quorum::majority;
use crate::raft::raft::Raft;
use crate::raft::storage::NodeStorage;
use crate::replica::needs_space::is_small_lock;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// Locks pass until the log has grown by this many bytes during a shortage, under one leader.
const LOCKS_LOG_BYTES_MAX: usize = 1 << 20;

/// What the log has taken since space became short.
#[derive(Default, Debug)]
pub(super) struct Shortage {
    applied_bytes: usize,
}

impl Shortage {
    pub(super) fn on_applied(&mut self, bytes: usize) {
        self.applied_bytes = self.applied_bytes.saturating_add(bytes);
    }

    /// Whether this write may grow the data. `pending_bytes` are on their way into the log.
    pub(super) fn admits(&self, write: &Write, pending_bytes: usize, storage: &impl NodeStorage) -> bool {
        let budget = LOCKS_LOG_BYTES_MAX.min(storage.reserve_for_locks());
        is_small_lock(&write.command) && self.applied_bytes.saturating_add(pending_bytes) < budget
    }
}

/// On the leader: see [`leaves_no_majority`].
pub(super) fn is_majority_full(raft: &Raft<impl NodeStorage>, now: Millis) -> bool {
    // This runs for every write, and nearly always ends here.
    let has_full_peer = raft.peers().any(|(_, progress)| progress.is_full() == Some(true));
    has_full_peer && leaves_no_majority(raft, &raft.troubles(now))
}

/// Whether a majority of the voters is alive, but not without the full ones. An unknown disk counts as having space.
fn leaves_no_majority(raft: &Raft<impl NodeStorage>, troubles: &[Trouble]) -> bool {
    if troubles.is_empty() {
        return false;
    }

    let voters = raft.configuration().voters().count();
    let of_voters = || troubles.iter().filter(|trouble| raft.configuration().is_voter(trouble.id));
    let silent = of_voters().filter(|trouble| trouble.silent_ms.is_some()).count();
    let full = of_voters().filter(|trouble| trouble.silent_ms.is_none() && trouble.is_full).count();
    let dispensable = voters.saturating_sub(majority(voters));
    silent <= dispensable && silent + full > dispensable
}

impl<S: NodeStorage> Replica<S> {
    /// Whether this node refuses the write for lack of disk space.
    pub(super) fn has_no_space_for(&self, now: Millis, write: &Write) -> bool {
        if !self.is_space_short(now) {
            return false;
        }
        if !self.leadership.grows(&self.store, write) {
            return self.is_rest_for_repair() && !matches!(write.command, Command::Renew(_));
        }
        let (_, pending_bytes) = self.writes.in_flight();
        !self.leadership.shortage.admits(write, pending_bytes, self.raft.storage())
    }

    /// Without its files, a node takes no snapshot, and so its log never gets space back. The entries that replace
    /// the node must still fit.
    fn is_rest_for_repair(&self) -> bool {
        self.raft.storage().has_lost_files() && self.raft.storage().reserve_for_locks() == 0
    }

    /// Gives locks their whole budget, unless space is short.
    pub(super) fn maybe_end_shortage(&mut self, now: Millis) {
        if !self.is_space_short(now) {
            self.leadership.shortage = Shortage::default();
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
