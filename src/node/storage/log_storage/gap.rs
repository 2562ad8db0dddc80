//! The last resort of a follower whose own log fills its disk: it drops the applied part of that log, to make space for
//! the leader's snapshot. Until a snapshot is complete, there is a gap between the old snapshot and the log.
//!
//! No write depends on the dropped entries. The log lacks the last entry of the leader's snapshot, so a majority without
//! this node has committed that entry, and has all earlier ones.
//!
//! The running node loses nothing: it keeps its state in memory, and the end of its log, so it votes as before. It
//! accepts no entries and does not campaign. A start finds the gap, and sets the files aside as after any damage.

use super::LogStorage;
use crate::node::raft::entry::Entry;
use crate::node::raft::storage::{Storage as _, StorageError};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::snapshot::format::snapshot_file_bytes;

impl<D: Directory> LogStorage<D> {
    /// Drops the segments whose entries are applied, if a snapshot of `snapshot_bytes` from the leader fits on the disk
    /// then. Returns whether it did.
    pub(super) fn drop_applied_log(&mut self, snapshot_bytes: u64) -> Result<bool, StorageError> {
        let Some(space) = self.directory.space() else { return Ok(false) };
        // The only voter does not start with a gap.
        if self.is_sole_voter() || self.has_lost_files() {
            return Ok(false);
        }

        let (count, log_bytes) = self.log.segments_up_to(self.applied_index);
        let available_bytes = space.free_bytes + log_bytes + self.snapshots.reserved_bytes();
        let new_log_bytes = if self.log.spare.has_any() { 0 } else { self.log.maker.segment_bytes };
        let needed_bytes = snapshot_file_bytes(snapshot_bytes) + new_log_bytes;
        if count == 0 || available_bytes < needed_bytes as u64 {
            return Ok(false);
        }

        let last_dropped = self.log.segments[count].header.base_index.prev();
        if let Some(index) = self.log.configuration_index(last_dropped) {
            self.dropped_configuration = Some(self.log.entry(index)?.bytes().to_vec());
        }
        log::warn!(
            "the leader's snapshot fits on the disk only without this node's log, so the log is deleted up to entry \
             {last_dropped}. If the node restarts before it has that snapshot, it joins again as a new member"
        );
        self.log.drop_first(count, snapshot_bytes)?;
        self.log.spare.shorten(1)?;
        self.settle()?;
        Ok(true)
    }

    /// The last configuration entry in the gap. Raft needs it after a truncation, and for the node's own snapshot.
    pub(super) fn dropped_configuration(&self) -> Option<Entry<'_>> {
        let entry = Entry::decode(self.dropped_configuration.as_ref()?).expect("it was a valid entry");
        if entry.index() > self.snapshots.last().index { Some(entry) } else { None }
    }
}
