//! Begins and finishes the draft (the unfinished snapshot file), in step with the log and the hard state.

use super::LogStorage;
use crate::node::raft::storage::{Purpose, SnapshotMeta, SnapshotProgress, StorageError};
use crate::node::raft::types::EntryId;
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::snapshot::draft::DraftStage;

impl<D: Directory> LogStorage<D> {
    /// Begins the draft of a snapshot up to `last`. Returns `false` if there is no space.
    pub(super) fn begin_draft(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        self.finish_rename()?;
        // This node will never apply the entries that the leader's snapshot covers.
        if !self.log.has(last) {
            self.mark_erasure(true)?;
        }

        let mut has_begun = self.try_to_begin_draft(last, bytes)?;
        if !has_begun {
            has_begun = self.begin_draft_on_full_disk(last, bytes)?;
        }
        if !has_begun && !self.log.has(last) && self.drop_applied_log(bytes)? {
            has_begun = self.try_to_begin_draft(last, bytes)?;
        }
        if has_begun {
            self.own_snapshot_failed = false;
            self.received_snapshot_failed = false;
            return Ok(true);
        }

        self.snapshots.drop_draft()?;
        // The node's own snapshot covers entries of its own log.
        if self.log.has(last) {
            self.own_snapshot_failed = true;
            self.received_snapshot_failed = false;
        } else {
            self.received_snapshot_failed = true;
        }
        Ok(false)
    }

    fn try_to_begin_draft(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        // If the log lacks the snapshot's last entry, it will restart after that entry, in a new file.
        // Reserve that file first, so that the draft does not fail at the end for lack of space.
        self.log.spare.try_again();
        if !self.log.has(last) {
            let can_restart = self.log.reserve(0, Purpose::Essential)?;
            if !can_restart {
                return Ok(false);
            }
        }
        self.snapshots.begin(last, bytes, self.erasure.is_due)
    }

    /// Frees as much disk space as possible, and tries again to begin the file of a new snapshot.
    fn begin_draft_on_full_disk(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        if self.is_freeing || self.background.has_changes() {
            self.settle()?;
            let has_begun = self.try_to_begin_draft(last, bytes)?;
            if has_begun {
                return Ok(true);
            }
        }

        let freed_reserve = self.snapshots.release_draft(bytes)?;
        let freed_corrupt = self.snapshots.remove_corrupt()?;
        // The node's own files may fill the disk. Only this snapshot can then free them.
        self.log.drop_margin(self.snapshots.meta().unwrap_or_default(), bytes)?;
        let freed_spares = self.log.spare.shorten(1)?;
        let freed_set_aside = self.remove_set_aside()?;
        let has_freed = freed_reserve || freed_corrupt || freed_spares || freed_set_aside;
        if !has_freed {
            return Ok(false);
        }

        self.settle()?;
        self.try_to_begin_draft(last, bytes)
    }

    /// Advances the final stages of the unfinished snapshot file, and returns when the helper thread is busy.
    /// `expected` is set only for a snapshot from the leader, which is finished in one call.
    pub(super) fn finish_draft(
        &mut self,
        expected: Option<SnapshotMeta>,
    ) -> Result<SnapshotProgress, StorageError> {
        loop {
            let is_busy = self.poll_background()?;
            if is_busy {
                return Ok(SnapshotProgress::More);
            }
            if self.snapshots.is_corrupt {
                self.snapshots.drop_corrupt();
                return Ok(SnapshotProgress::Damaged);
            }

            let progress = self.advance_finish(expected)?;
            if progress != SnapshotProgress::More {
                return Ok(progress);
            }
            if expected.is_some() {
                // The leader's snapshot replaces everything, so it is finished in one call.
                self.background.settle()?;
            }
        }
    }

    /// Completes the unfinished snapshot if the rename of its file is already queued, which cannot be undone.
    pub(super) fn finish_rename(&mut self) -> Result<(), StorageError> {
        if self.snapshots.is_at(DraftStage::Name) {
            self.background.settle()?;
            self.advance_finish(None)?;
        }
        Ok(())
    }

    /// Begins the next stage of finishing a new snapshot file. `expected` is set only for a snapshot from the leader.
    fn advance_finish(&mut self, expected: Option<SnapshotMeta>) -> Result<SnapshotProgress, StorageError> {
        let owner = self.log.maker.owner;
        let is_received = expected.is_some();
        if is_received && self.snapshots.is_at(DraftStage::Header) {
            // The hard state must know the snapshot's term first. The spare file for the new log must be
            // durable too, in case the disk is full at the next start.
            self.write_hard_state()?;
            self.log.spare.sync_unfilled()?;
            self.directory.sync_names()?;
            self.directory.settle()?;
        }

        // If the draft was deleted together with other files, its rename must not end the process. That cannot
        // wait for an inspection, and the helper has just shown that the disk answers.
        self.directory.expect_now(&self.needed_files());
        self.background.expect_now(&self.snapshots.needed_files());
        let progress = self.snapshots.advance_finish(owner, expected)?;
        if let SnapshotProgress::Done(meta) = progress {
            self.install(meta, is_received)?;
        }
        Ok(progress)
    }

    /// Compacts or replaces the log after a new snapshot.
    fn install(&mut self, meta: SnapshotMeta, is_received: bool) -> Result<(), StorageError> {
        assert!(
            meta.last.term <= self.hard_state.term,
            "a snapshot of a term that the hard state does not know"
        );
        let keeps_log = self.log.has(meta.last);
        assert!(keeps_log || is_received, "the node's own snapshot covers entries of its own log");
        let commit_index = self.hard_state.commit_index;
        assert!(
            keeps_log || meta.last.index > commit_index,
            "entry {commit_index} is committed and must stay"
        );

        self.write_hard_state()?;
        self.log.compact_to(meta, keeps_log)?;
        self.is_freeing = true;
        self.note_new_segment();
        Ok(())
    }
}
