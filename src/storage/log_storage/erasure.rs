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
use crate::raft::storage::{ErasureStage, StorageError};
use crate::raft::types::Index;
use crate::storage::disk::directory::Directory;

/// An empty file that says that an erasure is due. Releases that do not know it leave it alone.
pub(crate) const ERASURE_MARK: &str = "erasure-due";

/// Whether an erasure is due, and whether one is in progress.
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
    /// Creates or removes [`ERASURE_MARK`]. Snapshots get their names in the same queue, so none overtakes it.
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

    /// The last entry of the erasure in progress, unless it has to wait. A file is overwritten only when its
    /// new name is durable. And while a draft is being renamed, the file reserved for the next snapshot still
    /// holds the newest one.
    pub(super) fn erasure_to_advance(&self) -> Option<Index> {
        let last = self.erasure.last?;
        if self.directory.has_name_changes() || self.snapshots.draft.is_some() { None } else { Some(last) }
    }

    /// Does the next step of the erasure. The background helper must be idle, and no spare file may be used.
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

    /// Continues the log in a file without old content, if one is available. The last spare file is the
    /// reserve of a full disk. It is taken only if the snapshot covers the whole log, because the old
    /// segments then become spare files at once.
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
