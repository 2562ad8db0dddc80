//! What happens when a follower has no disk space for the leader's entries or snapshot.
//!
//! The follower appends what fits and does not acknowledge the rest. Its heartbeat responses say that it is
//! full, so the leader backs off. On each heartbeat, the follower checks for space, and tells the leader as
//! soon as it has some.
//!
//! Until then, its commit index does not advance, so it can neither serve linearizable reads nor learn the
//! outcome of a write. It does not need space for data that was deleted in the meantime: see
//! [`Raft::maybe_snapshot_full_peer`].

use std::collections::BTreeSet;

use crate::common::limits::VERSIONS_BYTES_ON_ONE_FULL_DISK;
use crate::node::raft::message::ReadRound;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::{Follower, Role};
use crate::node::raft::storage::{Purpose, Result, Storage};
use crate::node::raft::types::{Index, NodeId};

/// What did not fit on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum OutOfSpace {
    /// Log entries of this many bytes did not fit. 0 means that a new log file did not fit.
    Entries(usize),
    /// The leader's snapshot did not fit. The leader is responsible for retrying.
    Snapshot,
}

impl<S: Storage> Raft<S> {
    /// Whether this node has no space for what the leader sends, so that its commit index cannot advance.
    #[must_use]
    pub fn falls_behind(&self) -> bool {
        self.out_of_space.is_some()
    }

    /// Whether this node has space for `bytes` of entries from the leader.
    ///
    /// # Errors
    /// When storage fails.
    pub(crate) fn could_store(&mut self, bytes: usize) -> Result<bool> {
        if self.out_of_space.is_some() {
            return Ok(false);
        }
        self.storage.reserve(bytes, Purpose::Essential)
    }

    /// Whether this node reports itself as full to the leader.
    pub(crate) fn is_full(&self) -> bool {
        (self.storage.is_full() || self.out_of_space.is_some()) && !self.storage.has_lost_files()
    }

    /// Whether this node's disk is really out of space. A storage whose files were deleted also calls itself full, but
    /// does not count here: the leader reacts to a full disk by dropping old versions of keys, which would not help.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.storage.is_full() && !self.storage.has_lost_files()
    }

    /// Whether this member has lost its files, as far as this node knows.
    pub(crate) fn has_lost_files(&self, id: NodeId) -> bool {
        if id == self.config.id { self.storage.has_lost_files() } else { self.without_files.contains(&id) }
    }

    /// Whether this node or a peer has lost its files.
    pub(crate) fn knows_of_lost_files(&self) -> bool {
        self.storage.has_lost_files() || !self.without_files.is_empty()
    }

    /// Sets the list of peers that have lost their files. The leader treats them as full.
    pub(crate) fn set_peers_without_files(&mut self, peers: impl Iterator<Item = NodeId>) {
        let peers: BTreeSet<NodeId> = peers.collect();
        for id in self.without_files.difference(&peers) {
            if let Some(progress) = self.role.progress_mut(*id) {
                progress.is_full = None;
            }
        }
        self.without_files = peers;
    }

    /// Reserves space for `bytes` of the leader's entries and records the result. Returns whether they fit.
    pub(super) fn reserve_space(&mut self, bytes: usize) -> Result<bool> {
        let fits = self.storage.reserve(bytes, Purpose::Essential)?;
        if fits {
            self.set_out_of_space(None);
        } else {
            self.set_out_of_space(Some(OutOfSpace::Entries(bytes)));
        }
        Ok(fits)
    }

    /// Records what does not fit, if anything. Logs when the node runs out of space and when it has space
    /// again.
    pub(super) fn set_out_of_space(&mut self, out_of_space: Option<OutOfSpace>) {
        let had_space = self.out_of_space.is_none();
        let has_space = out_of_space.is_none();
        if had_space && !has_space && !self.storage.has_lost_files() {
            log::warn!(
                "the disk is full: this node cannot store what the leader sends, and falls behind until you \
                 free some space"
            );
        } else if !had_space && has_space {
            log::info!("the disk has space again: this node is catching up");
        }
        self.out_of_space = out_of_space;
    }

    /// If there is space again, sends an unsolicited acknowledgement, which ends the leader's backoff.
    pub(super) fn check_space_again(&mut self, leader: NodeId) -> Result<()> {
        let Some(OutOfSpace::Entries(bytes)) = self.out_of_space else { return Ok(()) };
        let fits = self.reserve_space(bytes)?;

        // There is nothing to acknowledge before the log was compared with this leader's.
        if fits && self.verified_index > Index(0) {
            self.acknowledge(leader, self.verified_index);
        }
        Ok(())
    }

    /// Tells the leader at once that this node's disk is full. The next heartbeat response could be too late, because
    /// large writes can use up the reserved disk space before then.
    pub(super) fn maybe_report_full_disk(&mut self) {
        if let Role::Follower(Follower { leader: Some(leader), has_reported_full: false, .. }) = self.role
            && self.is_disk_full()
            && !self.falls_behind()
        {
            self.respond_to_heartbeat(leader, ReadRound(0));
        }
    }

    /// On the leader: sends the newest snapshot instead of entries to a peer that is out of disk space, in two cases.
    /// Either the entries that the peer lacks are compacted, or the snapshot is at most slightly larger than they are,
    /// for example after many deletions. Only the entries that the snapshot covers are counted.
    pub(super) fn maybe_snapshot_full_peer(&mut self, peer: NodeId) -> Result<()> {
        // Without files, it can store no snapshot, but may still have space for the entries.
        if self.has_lost_files(peer) {
            return Ok(());
        }
        let Some(progress) = self.role.progress_mut(peer) else { return Ok(()) };
        let is_out_of_space = progress.is_full == Some(true) && progress.is_backing_off();
        if !is_out_of_space || progress.is_sending_snapshot() {
            return Ok(());
        }
        let Some(snapshot) = self.storage.snapshot() else { return Ok(()) };

        // This runs for every heartbeat response, so do not repeat the same comparison.
        let compared = Some((progress.next_index(), snapshot));
        if progress.smaller_than_snapshot == compared {
            return Ok(());
        }

        let mut index = progress.next_index();
        if index <= self.storage.log_start().index {
            progress.start_snapshot(snapshot);
            return Ok(());
        }

        // The history keeps some of the deleted values. They must not keep the peer from getting the snapshot,
        // which frees the space of its log and of its old snapshot.
        let keys_bytes = snapshot.bytes.saturating_sub(VERSIONS_BYTES_ON_ONE_FULL_DISK);
        let mut bytes = 0;
        while index <= snapshot.last.index && bytes <= keys_bytes {
            bytes += self.storage.entry(index)?.bytes().len() as u64;
            index = index.next();
        }

        if bytes > keys_bytes {
            progress.start_snapshot(snapshot);
        } else {
            progress.smaller_than_snapshot = compared;
        }
        Ok(())
    }
}
