//! Which writes may still grow the data while disks are full.
//!
//! Growth is refused as soon as the leader or a majority has only its reserved disk space left, because deletions need
//! that space. Small locks are the exception, so that a service can still fail over to another host. They get a
//! budget, so that even a flood of them leaves most of the reserve free.
//!
//! The reserve is space in files that exist already. ZFS, and btrfs with snapshots, need free space even to
//! overwrite a file, so a full disk can stop a node there.

use crate::common::util::time::Millis;
use crate::node::raft::message::Trouble;
use crate::node::raft::quorum::majority;
use crate::node::raft::raft::Raft;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::leader::Leadership;

/// The budget for locks while disks are full: they are admitted until the log has grown by this many bytes
/// under one leader.
const LOCKS_LOG_BYTES_MAX: usize = 1 << 20;
/// The maximum number of bytes of one entry that count towards the budget for locks on a full disk. The entry of a
/// small lock is shorter. The cap keeps one large write that was in flight from using up the budget.
pub(in crate::node::replica) const COUNTED_ENTRY_BYTES_MAX: usize = 2 << 10;

impl Leadership {
    pub(in crate::node::replica) fn count_applied(&mut self, bytes: usize, raft: &Raft<impl NodeStorage>) {
        // Without files, no snapshot ever frees these bytes.
        let is_capped = bytes > COUNTED_ENTRY_BYTES_MAX && !raft.knows_of_lost_files();
        self.shortage_bytes =
            self.shortage_bytes.saturating_add(if is_capped { COUNTED_ENTRY_BYTES_MAX } else { bytes });
    }

    pub(in crate::node::replica) fn end_shortage(&mut self) {
        self.shortage_bytes = 0;
    }

    /// Whether some of the budget for locks on a full disk is left, after `pending` writes that are on their
    /// way into the log.
    pub(in crate::node::replica) fn has_budget(&self, pending: usize, storage: &impl NodeStorage) -> bool {
        let budget = LOCKS_LOG_BYTES_MAX.min(storage.reserve_for_locks());
        self.shortage_bytes.saturating_add(pending * COUNTED_ENTRY_BYTES_MAX) < budget
    }
}

/// Whether the leader cannot form a majority without voters whose disks are full: see [`leaves_no_majority`].
pub(in crate::node::replica) fn is_majority_full(raft: &Raft<impl NodeStorage>, now: Millis) -> bool {
    // This runs for every write, and nearly always ends here.
    let has_full_peer = raft.peers().any(|(_, progress)| progress.is_full() == Some(true));
    has_full_peer && leaves_no_majority(raft, &raft.troubles(now))
}

/// Whether a majority of the voters is alive, but too few of them have disk space to form one. An unknown
/// disk counts as having space.
pub(in crate::node::replica) fn leaves_no_majority(
    raft: &Raft<impl NodeStorage>,
    troubles: &[Trouble],
) -> bool {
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
