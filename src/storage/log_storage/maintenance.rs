//! The storage's background work, and the files that it removes when the disk is full.

use super::LogStorage;
use crate::limits::SCRUB_BYTES_PER_SECOND;
use crate::raft::storage::{ErasureStage, FileRights, NodeStorage, Storage, StorageError, StorageUse, Wake};
use crate::raft::types::{Index, ProcessId};
use crate::storage::disk::directory::Directory;
use crate::storage::hard_state::Exclusion;
use crate::storage::identity::IDENTITY_NAME;

impl<D: Directory> NodeStorage for LogStorage<D> {
    fn start_helper(&mut self, wake: Wake) -> Result<(), StorageError> {
        self.directory.start_helper(wake.clone())?;
        self.background.start_helper(wake)
    }

    fn limit_queue(&mut self, bytes_max: usize) {
        self.directory.limit_queue(bytes_max);
    }

    fn set_sole_voter(&mut self, is_sole_voter: bool) -> Result<(), StorageError> {
        if is_sole_voter == self.is_sole_voter() {
            return Ok(());
        }
        self.change_slot(|slot| slot.is_sole_voter = is_sole_voter)
    }

    fn may_have_had(&self, process_id: ProcessId) -> bool {
        self.hard_state_file.slot.may_have_had(process_id)
    }

    fn has_had(&self, process_id: ProcessId) -> bool {
        self.hard_state_file.slot.has_had(process_id)
    }

    fn is_removed(&self) -> bool {
        self.hard_state_file.slot.exclusion.is_some()
    }

    fn set_removed(&mut self, is_removed: bool) -> Result<(), StorageError> {
        self.change_slot(|slot| slot.exclusion = if is_removed { Some(Exclusion::Removed) } else { None })
    }

    fn hint_committed(&mut self, index: Index) {
        self.hints.changed_at = index;
    }

    fn previous_rights(&self) -> Option<FileRights> {
        self.hints.previous_rights
    }

    fn hint_rights(&mut self, rights: FileRights) {
        self.hints.rights = Some(rights);
    }

    fn log_bytes_after(&self, covered: Index) -> u64 {
        self.log.bytes_after(covered)
    }

    fn prepare(&mut self) -> Result<(), StorageError> {
        self.try_write(|storage| {
            let is_busy = storage.poll_background()?;
            if is_busy || storage.has_lost_files() {
                return Ok(());
            }
            let erased = storage.erasure_to_advance();
            let is_filling = storage.log.spare.advance_fill(erased.is_some())?;
            if !is_filling && let Some(last) = erased {
                storage.advance_erasure(last)?;
            }
            Ok(())
        })
    }

    fn keep_second_spare(&mut self, is_wanted: bool) {
        self.log.spare.keeps_second = is_wanted;
    }

    fn reserve_for_locks(&self) -> usize {
        // Each lock needs another entry to end it.
        if self.log.has_half_of_reserve() { self.log.maker.segment_bytes / 4 } else { 0 }
    }

    fn maintain(&mut self, has_all: bool) -> Result<(), StorageError> {
        self.try_write(|storage| {
            for segment in &storage.log.segments {
                segment.file.release();
            }
            storage.snapshots.release();

            storage.expect_files();
            if storage.has_lost_files() {
                // Damage would end the process, which may have the last copy.
                return Ok(());
            }

            storage.log.spare.maintain()?;
            storage.maintain_erasure()?;
            storage.hints.maintain(&storage.log, &storage.hard_state_file.slot)?;

            if has_all && storage.has_set_aside() {
                storage.remove_set_aside()?;
                storage.is_freeing = true;
            }

            let LogStorage { scrub, log, snapshots, hard_state_file, .. } = storage;
            scrub.advance(log, snapshots, hard_state_file, SCRUB_BYTES_PER_SECOND)
        })
    }

    fn is_erasure_due(&self) -> bool {
        self.erasure.is_due
    }

    fn set_erasure_due(&mut self, is_due: bool) -> Result<(), StorageError> {
        self.try_write(|storage| storage.mark_erasure(is_due))
    }

    fn begin_erasure(&mut self, last: Index) {
        self.erasure.begin(last);
        self.log.spare.avoids_used = true;
    }

    fn reserve_snapshot(&mut self, bytes: u64) -> Result<bool, StorageError> {
        self.try_write(|storage| {
            storage.finish_rename()?;
            storage.snapshots.reserve_for(bytes)
        })
    }

    fn erasure_stage(&self) -> ErasureStage {
        self.current_erasure_stage()
    }

    fn set_aside_files(&self) -> &[String] {
        &self.set_aside
    }

    fn usage(&self) -> StorageUse {
        StorageUse { space: self.directory.space(), ..self.usage.clone() }
    }
}

impl<D: Directory> LogStorage<D> {
    /// Checks that the files exist which the next start needs.
    pub(super) fn expect_files(&self) {
        self.hard_state_file.file.expect_name();
        self.directory.expect_file(IDENTITY_NAME);
        for segment in &self.log.segments {
            segment.file.expect_name();
        }
        self.snapshots.expect_file();
    }

    /// Removes the files that were set aside, and returns whether there were any. Called when the node has
    /// caught up, or when a full disk prevents that. The second case is safe too: only a leader sends it
    /// data, so the cluster works and has every committed entry.
    pub(super) fn remove_set_aside(&mut self) -> Result<bool, StorageError> {
        let had_some = self.has_set_aside();
        for name in self.set_aside.drain(..) {
            self.background.remove(&name)?;
        }
        Ok(had_some)
    }
}
