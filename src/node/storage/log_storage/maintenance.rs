//! The storage's background work, and the files that it removes when the disk is full.

use super::LogStorage;
use crate::common::limits::SCRUB_BYTES_PER_SECOND;
use crate::node::raft::storage::{
    ErasureStage, FileRights, NodeStorage, Storage, StorageError, StorageUse, Wake,
};
use crate::node::raft::types::{Index, ProcessId};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::inspection::{DirectoryState, NeededFile};
use crate::node::storage::hard_state::Exclusion;
use crate::node::storage::identity::IDENTITY_NAME;

impl<D: Directory> NodeStorage for LogStorage<D> {
    fn start_helper(&mut self, wake: Wake) -> Result<(), StorageError> {
        self.inspected = Some(DirectoryState { space: self.directory.space(), is_replaced: false });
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
        self.hints.next_commit = index;
    }

    fn set_applied(&mut self, index: Index) {
        self.applied_index = index;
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
            storage.take_findings();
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

            storage.inspect();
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
        let space = match self.inspected {
            Some(state) => state.space,
            None => self.directory.space(),
        };
        StorageUse { space, ..self.usage.clone() }
    }

    fn is_directory_replaced(&self) -> bool {
        self.inspected.is_some_and(|state| state.is_replaced)
    }
}

impl<D: Directory> LogStorage<D> {
    /// The files that the next start needs, except for the snapshot.
    pub(super) fn needed_files(&self) -> Vec<NeededFile<D::Writer>> {
        let mut needed = vec![self.hard_state_file.file.as_needed(), NeededFile::named(IDENTITY_NAME)];
        needed.extend(self.log.segments.iter().map(|segment| segment.file.as_needed()));
        needed
    }

    /// Asks each helper thread to check that the files which it manages still exist. The background helper also checks
    /// the directory's path: that may lead to another disk by now, which must not delay the log's helper.
    fn inspect(&mut self) {
        self.directory.inspect_files(self.needed_files(), self.log.spare.names());
        self.background.inspect_directory(self.snapshots.needed_files());
        self.take_findings();
    }

    fn take_findings(&mut self) {
        // After a loss, no spare file can be created, so the node keeps their names and replaces them with memory.
        if let Some(findings) = self.directory.take_findings()
            && !self.has_lost_files()
        {
            self.log.spare.forget(&findings.missing_spares);
        }
        let Some(state) = self.background.take_findings().and_then(|findings| findings.directory) else {
            return;
        };
        if state.is_replaced && !self.is_directory_replaced() {
            log::error!(
                "{} is no longer the directory that this node writes to, so the next start would lose writes. Run \
                 keva backup now; keva status says what to do next",
                self.directory.path("")
            );
        }
        if let Some(inspected) = &mut self.inspected {
            *inspected = state;
        }
    }

    /// Removes the damaged or outdated files that were set aside, and returns whether there were any. Called when the
    /// node has caught up, or when it lacks the disk space to do so. The second case is safe too: the node is receiving
    /// data from a leader, so the cluster works and has every committed entry.
    pub(super) fn remove_set_aside(&mut self) -> Result<bool, StorageError> {
        let had_some = self.has_set_aside();
        for name in self.set_aside.drain(..) {
            self.background.remove(&name)?;
        }
        Ok(had_some)
    }
}
