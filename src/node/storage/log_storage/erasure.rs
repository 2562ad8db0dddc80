//! Erasure: removes all traces of earlier states from the files, so that a forgotten value leaves the disk.
//!
//! Such a value may be in the log, in the newest snapshot, and in every file that is reused as it is. So an
//! erasure starts a new segment in an empty file, and waits for a snapshot of all entries before that segment.
//! Then it drops the earlier segments without a margin, and overwrites the files that are kept for reuse with
//! zeros. They keep their space, which a full disk would not give back.
//!
//! Each step follows from what the files are now, so other work may happen between any two steps. After a restart
//! the erasure begins again: [`ERASURE_MARK`] exists from before any snapshot covers the forgetting entry.

use super::LogStorage;
use crate::node::raft::storage::{ErasureStage, StorageError};
use crate::node::raft::types::Index;
use crate::node::storage::disk::directory::Directory;

/// The name of an empty file which records that forgotten values must still be erased from the disk. Releases that do
/// not know the file leave it alone.
pub(crate) const ERASURE_MARK: &str = "erasure-due";

/// The state of the erasure of forgotten values from the disk: whether one is due, and whether one is in progress.
#[derive(Debug)]
pub(super) struct Erasure {
    pub(super) is_due: bool,
    /// Whether [`ERASURE_MARK`] exists. On a full disk it may be missing although an erasure is due.
    has_mark: bool,
    /// During an erasure: the last entry that it must remove.
    last: Option<Index>,
}

impl Erasure {
    /// Finds out from `names`, the files of the working directory, whether an erasure is due.
    pub(super) fn new(names: &[String]) -> Erasure {
        let has_mark = names.iter().any(|name| name == ERASURE_MARK);
        Erasure { is_due: has_mark, has_mark, last: None }
    }

    pub(super) fn begin(&mut self, last: Index) {
        assert!(self.is_due, "drafts overwrite all old bytes only while an erasure is due");
        self.last = Some(last);
    }
}

impl<D: Directory> LogStorage<D> {
    /// Creates or removes [`ERASURE_MARK`]. It uses the queue that also renames finished snapshots, so the mark is
    /// durable before any later snapshot is.
    pub(super) fn mark_erasure(&mut self, is_due: bool) -> Result<(), StorageError> {
        self.erasure.is_due = is_due;
        if is_due == self.erasure.has_mark {
            return Ok(());
        }

        if is_due {
            match self.background.create(ERASURE_MARK, 0) {
                Ok(_) => self.background.sync_names()?,
                // The next maintenance tries again.
                Err(error) if error.is_disk_full() => return Ok(()),
                Err(error) => return Err(error),
            }
        } else {
            // A crash must not bring back a removed file without the mark.
            self.background.sync_names()?;
            self.background.remove(ERASURE_MARK)?;
        }
        self.erasure.has_mark = is_due;
        Ok(())
    }

    /// Creates the files that an erasure needs, and for which the disk had no space so far.
    pub(super) fn maintain_erasure(&mut self) -> Result<(), StorageError> {
        let needs_segment = self.erasure.last.is_some_and(|last| self.log.first_clean(last).is_none());
        if needs_segment && !self.log.spare.exceeds_reserve() {
            self.log.spare.try_to_add()?;
        }
        self.mark_erasure(self.erasure.is_due)
    }

    pub(super) fn current_erasure_stage(&self) -> ErasureStage {
        let Some(last) = self.erasure.last else { return ErasureStage::Idle };
        let first_clean = self.log.first_clean(last);
        let last_to_drop = match first_clean {
            Some(position) => self.log.segments[position].header.base_index.prev(),
            None => self.log.last_index(),
        };
        if self.snapshots.last().index >= last_to_drop {
            ErasureStage::Working
        } else if first_clean.is_none() && !self.log.spare.exceeds_reserve() {
            ErasureStage::LacksFile(last_to_drop)
        } else {
            ErasureStage::NeedsSnapshot(last_to_drop)
        }
    }

    /// The last entry that the running erasure must remove from the disk. `None` if there is no erasure, or if it must
    /// wait before it overwrites files. It waits for queued renames, because a file may be overwritten only when its
    /// new name is durable. It also waits for an unfinished snapshot: until that is renamed, the file reserved for the
    /// next snapshot may still hold the newest one.
    pub(super) fn erasure_to_advance(&self) -> Option<Index> {
        let last = self.erasure.last?;
        if self.directory.has_name_changes() || self.snapshots.draft.is_some() { None } else { Some(last) }
    }

    /// Does the next step of erasing the entries up to `last` from the disk. The background helper must be idle, and no
    /// spare file may still hold old content.
    pub(super) fn advance_erasure(&mut self, last: Index) -> Result<(), StorageError> {
        let is_covered = self.current_erasure_stage() == ErasureStage::Working;
        let snapshot = self.snapshots.meta().unwrap_or_default();
        match self.log.first_clean(last) {
            None => self.start_clean_segment(is_covered),
            Some(_) if !is_covered => Ok(()),
            Some(0) => self.finish_erasure(),
            Some(position) => {
                self.is_freeing = true;
                self.log.drop_first(position, snapshot.bytes)
            }
        }
    }

    /// Continues the log in a spare file without old content, if one is available. The last spare file is normally kept
    /// for a full disk. It is taken only if the snapshot covers the whole log, because the old segments then become
    /// spare files at once.
    fn start_clean_segment(&mut self, is_covered: bool) -> Result<(), StorageError> {
        if is_covered && self.log.spare.has_any() {
            self.write_hard_state()?;
            self.log.compact_to(self.snapshots.meta().unwrap_or_default(), false)?;
            self.is_freeing = true;
        } else if self.log.spare.exceeds_reserve() {
            self.write_hard_state()?;
            self.log.continue_in_new_segment(0)?;
        }
        self.note_new_segment();
        Ok(())
    }

    fn finish_erasure(&mut self) -> Result<(), StorageError> {
        self.snapshots.remove_corrupt()?;
        let is_filling = self.snapshots.fill_reserve()?;
        if !is_filling {
            self.erasure.last = None;
            self.log.spare.avoids_used = false;
        }
        Ok(())
    }
}
