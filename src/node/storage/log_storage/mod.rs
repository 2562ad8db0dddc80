//! A node's storage as a whole: working directory, hard state, log and snapshots.

mod drafts;
pub(crate) mod erasure;
mod gap;
mod maintenance;

use std::time::Duration;

use crate::common::util::rng::Rng;
use crate::node::raft::entry::Entry;
use crate::node::raft::storage::{
    Purpose, SnapshotDraft, SnapshotMeta, SnapshotProgress, Storage, StorageError, StorageUse, has_gap,
};
use crate::node::raft::types::{EntryId, HardState, Index, NodeId, ProcessId, Term};
use crate::node::storage::disk::directory::{Directory, damaged};
use crate::node::storage::disk::inspection::DirectoryState;
use crate::node::storage::disk::stamp::{HARD_STATE_ADVICE, RESTART_ADVICE, RESTORE_ADVICE, with_advice};
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::hard_state::{Exclusion, HARD_STATE_NAME, HardStateFile, Slot};
use crate::node::storage::hints::Hints;
use crate::node::storage::log::Log;
use crate::node::storage::log_storage::erasure::Erasure;
use crate::node::storage::scrub::Scrub;
use crate::node::storage::set_aside::set_aside_names;
use crate::node::storage::snapshot::snapshots::Snapshots;

/// The settings for [`LogStorage::open`].
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// The node's name: letters, digits, dots, dashes and underscores.
    pub identity: String,
    /// The normal size of a segment (one file of the log) in bytes:
    /// [`SEGMENT_BYTES`](crate::common::limits::SEGMENT_BYTES), less in tests. A multiple of 4096, at least 8192.
    pub segment_bytes: usize,
    /// Bytes of entries that stay in the log although the newest snapshot covers them, for peers that lag a
    /// little: [`LOG_MARGIN_BYTES`](crate::common::limits::LOG_MARGIN_BYTES), less in tests. Only whole segments are
    /// removed, so more may stay.
    pub log_margin_bytes: u64,
    /// The source of node IDs, and of the salt that each segment mixes into its checksums. In production the operating
    /// system seeds it: with a repeated salt, removed entries in a reused file could seem valid again.
    pub rng: Rng,
}

/// Hard state and log of one node, on the files of a directory.
///
/// A change of the hard state is durable before any later entry is written. So the log never has an entry of
/// a term that the hard state does not know. A stored term without entries is harmless, but an entry without
/// its stored term is not.
#[derive(Debug)]
pub struct LogStorage<D: Directory> {
    /// The working directory. Its helper writes the log and the hard state.
    directory: WriteBehind<D>,
    /// The same directory with its own helper, for work that must not delay the log: snapshots, filling and
    /// removing files.
    background: WriteBehind<D>,
    log: Log<D>,
    snapshots: Snapshots<D>,
    hard_state_file: HardStateFile<D>,
    /// The hard state as Raft last set it.
    hard_state: HardState,
    /// `hard_state` is newer than what was written to the file.
    hard_state_dirty: bool,
    hints: Hints<D>,
    /// The last entry that the node has reported as applied.
    applied_index: Index,
    /// A copy of the last configuration entry that was dropped before a snapshot covered it: see [`gap`].
    dropped_configuration: Option<Vec<u8>>,
    /// The periodic check of the stored files for damage.
    scrub: Scrub,
    /// The removal of forgotten values from the files.
    erasure: Erasure,
    /// Names of the files that were set aside.
    set_aside: Vec<String>,
    /// This node's last own snapshot did not fit on the disk. Writes that grow the data are refused then:
    /// they would use up the remaining space, and no snapshot could ever free any.
    own_snapshot_failed: bool,
    /// The leader's snapshot did not fit on the disk. The leader retries, unless it can send entries instead.
    received_snapshot_failed: bool,
    /// Files were removed since both helpers were last idle, so a full disk may have space again.
    is_freeing: bool,
    /// The result of the last periodic check of the working directory. `None` until the helper threads start.
    inspected: Option<DirectoryState>,
    /// Counters for the metrics.
    usage: StorageUse,
    /// When the sync in flight started.
    sync_began: Option<Duration>,
    /// A write or sync has failed. The content of the disk is unknown from then on.
    failed: bool,
}

impl<D: Directory> LogStorage<D> {
    /// Records the start in the hard state, durably. This also completes the setting aside of a damaged log.
    /// `slot` is the record for this node ID, as it was before this start.
    pub(crate) fn start(
        log: Log<D>,
        snapshots: Snapshots<D>,
        hints: Hints<D>,
        opened: Option<HardStateFile<D>>,
        slot: Slot,
        process_id: ProcessId,
    ) -> Result<LogStorage<D>, StorageError> {
        let term = slot.state.term;
        let last_term = log.last_id().term;
        if last_term > term {
            // The hard state is durable before any entry of its term is written. So this file is an older
            // copy, and a vote may be lost.
            let detail = format!("it has term {term}, but the log has an entry of term {last_term}");
            let path = log.spare.directory.path(HARD_STATE_NAME);
            return Err(damaged(&path, 0, detail));
        }

        let names = log.spare.directory.list()?;
        let mut started = slot.started(process_id);
        started.state.commit_index = slot.state.commit_index.max(hints.next_commit);
        let slot = Slot { durable: log.durable_mark(), clean: false, setting_aside: 0, ..started };
        let hard_state_file = match opened {
            Some(mut file) => {
                file.replace(slot)?;
                file.sync_copy()?;
                file
            }
            None => HardStateFile::create(&log.spare.directory, slot)?,
        };

        Ok(LogStorage {
            directory: log.spare.directory.clone(),
            background: log.spare.background.clone(),
            log,
            snapshots,
            hard_state_file,
            hard_state: slot.state,
            hard_state_dirty: false,
            hints,
            applied_index: Index(0),
            dropped_configuration: None,
            scrub: Scrub::start(),
            erasure: Erasure::new(&names),
            set_aside: set_aside_names(&names),
            own_snapshot_failed: false,
            received_snapshot_failed: false,
            is_freeing: false,
            inspected: None,
            usage: StorageUse::default(),
            sync_began: None,
            failed: false,
        })
    }

    /// The ID of this process: the count of starts, and a random number.
    #[must_use]
    pub fn process_id(&self) -> ProcessId {
        self.hard_state_file.slot.process_id()
    }

    /// The node ID of the working directory. It was chosen at random when the directory was created or its
    /// files were set aside.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.log.maker.owner
    }

    /// Whether the directory has files that were set aside.
    #[must_use]
    pub fn has_set_aside(&self) -> bool {
        !self.set_aside.is_empty()
    }

    /// Whether the node is recorded as having committed entries that a leader lacked: see
    /// [`Storage::stop_in_conflict`].
    pub(crate) fn is_in_conflict(&self) -> bool {
        self.hard_state_file.slot.exclusion == Some(Exclusion::Conflict)
    }

    /// The damage, for as long as the log lacks a committed entry that it once had: see
    /// [`lost_entry`](crate::node::raft::storage::lost_entry).
    pub(crate) fn lost_tail(&self) -> Option<StorageError> {
        self.hints.lost_tail(&self.log)
    }

    /// The message for the operator, if the hints file is damaged.
    pub(crate) fn damaged_hints(&self) -> Option<String> {
        self.hints.damage(&self.log)
    }

    /// Stops cleanly: makes everything durable and records that. The next start then knows that every entry
    /// was durable.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.try_write(|storage| {
            storage.write_hard_state()?;
            storage.log.sync()?;
            storage.hints.write_new_rights(&storage.log, &storage.hard_state_file.slot)?;
            storage.replace_slot(true)?;
            storage.hard_state_file.sync_copy()?;
            storage.settle()
        })
    }

    /// Runs an action that writes. After the first error, nothing more is written.
    fn try_write<T>(
        &mut self,
        action: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        assert!(!self.failed, "after a failed write or sync the process stops; nothing else is written");
        let result = action(self).map_err(|error| self.add_advice(error));
        self.failed = result.is_err();
        result
    }

    /// Adds advice for the operator to an error of a running node.
    fn add_advice(&self, error: StorageError) -> StorageError {
        let hard_state_path = self.directory.path(HARD_STATE_NAME);
        let is_in_hard_state =
            matches!(&error, StorageError::Damaged { file, .. } if *file == hard_state_path);
        let advice = if is_in_hard_state {
            HARD_STATE_ADVICE
        } else if self.is_sole_voter() {
            RESTORE_ADVICE
        } else {
            RESTART_ADVICE
        };
        with_advice(error, advice)
    }

    fn is_sole_voter(&self) -> bool {
        self.hard_state_file.slot.is_sole_voter
    }

    fn write_hard_state(&mut self) -> Result<(), StorageError> {
        if self.hard_state_dirty {
            self.replace_slot(false)?;
            self.hard_state_dirty = false;
        }
        Ok(())
    }

    /// Makes the next sync record a new segment in the hard state. Otherwise the loss of that file would go
    /// unnoticed.
    fn note_new_segment(&mut self) {
        let noted = self.hard_state_file.slot.durable.segment_seq;
        if self.log.durable_mark().segment_seq != noted {
            self.hard_state_dirty = true;
        }
    }

    /// Waits until the log's helper thread and the background one have executed all queued changes.
    fn settle(&mut self) -> Result<(), StorageError> {
        self.is_freeing = false;
        self.background.settle()?;
        self.directory.settle()
    }

    /// If the background helper is idle, handles its last result and gives it the queued changes. Returns
    /// whether it is busy afterwards.
    fn poll_background(&mut self) -> Result<bool, StorageError> {
        if self.background.is_busy()? {
            return Ok(true);
        }

        let checks_passed = !self.background.take_mismatch();
        // A mismatch has two meanings. After a batch that filled a file, the disk is full. After any
        // other batch, the snapshot was not read back as it was written.
        let has_filled = self.log.spare.on_filled(checks_passed)?;
        self.snapshots.on_filled(checks_passed)?;
        if !has_filled && !checks_passed {
            self.snapshots.is_corrupt = true;
        }

        self.background.begin()?;
        self.background.is_busy()
    }

    /// Changes the storage's own fields in the slot (the record in the hard state file), durably. A pending
    /// change of the hard state is written first.
    fn change_slot(&mut self, change: impl FnOnce(&mut Slot)) -> Result<(), StorageError> {
        self.try_write(|storage| {
            storage.write_hard_state()?;
            let mut slot = storage.hard_state_file.slot;
            change(&mut slot);
            storage.hard_state_file.replace(slot)?;
            storage.directory.settle()
        })
    }

    fn replace_slot(&mut self, clean: bool) -> Result<(), StorageError> {
        let durable = self.log.durable_mark();
        // The commit index on disk must not exceed the durable log.
        let commit_index = self.hard_state.commit_index.min(durable.index);
        let state = HardState { commit_index, ..self.hard_state };
        let slot = Slot { state, durable, clean, ..self.hard_state_file.slot };
        self.hard_state_file.replace(slot)
    }
}

impl<D: Directory> Storage for LogStorage<D> {
    fn hard_state(&self) -> HardState {
        self.hard_state
    }

    fn set_hard_state(&mut self, hard_state: HardState) -> Result<(), StorageError> {
        self.try_write(|storage| {
            storage.hard_state = hard_state;
            storage.hard_state_dirty = true;
            Ok(())
        })
    }

    fn start_over(&mut self, reason: String) -> StorageError {
        if self.is_sole_voter() {
            // Without the record, the next start would serve clients again.
            if let Err(error) = self.change_slot(|slot| slot.exclusion = Some(Exclusion::Removed)) {
                return error;
            }
            return StorageError::Refused(format!(
                "{reason}. This directory is from when the node was the only voter. It may hold data that no \
                 other node has, so it is left unchanged. If the other nodes work without it, move it away \
                 and start the node again: it gets all data from them. Otherwise put the newest directory \
                 back"
            ));
        }

        match self.change_slot(|slot| slot.setting_aside = slot.incarnation.0) {
            Ok(()) => StorageError::StartOver(format!(
                "{reason}. This directory is set aside, and the node gets all data from the other nodes"
            )),
            Err(error) => error,
        }
    }

    /// The process that finds the conflict exits with code 2. Each later start finds the record, and exits
    /// with code 3, as a removed node does.
    fn stop_in_conflict(&mut self, reason: String) -> StorageError {
        // The operator saves the whole log, so none of it may stay in memory.
        let recorded =
            self.sync().and_then(|()| self.change_slot(|slot| slot.exclusion = Some(Exclusion::Conflict)));
        match recorded {
            Ok(()) => StorageError::Refused(reason),
            Err(error) => error,
        }
    }

    fn hinted_commit(&self) -> EntryId {
        self.hints.commit
    }

    fn configuration_index(&self, up_to: Index) -> Option<Index> {
        let dropped = || self.dropped_configuration().map(Entry::index);
        self.log.configuration_index(up_to).or_else(dropped)
    }

    fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<bool, StorageError> {
        self.try_write(|storage| {
            if purpose == Purpose::Growth && (storage.own_snapshot_failed || storage.has_lost_files()) {
                return Ok(false);
            }
            if bytes > 0 && has_gap(storage) {
                return Ok(false);
            }
            let is_reserved = storage.log.reserve(bytes, purpose)?;
            if is_reserved {
                return Ok(true);
            }

            // There is no space. The entry may be too large for the spare files, so remove all but one to
            // free their space.
            let has_removed_spares = storage.log.spare.shorten(1)?;
            let is_freeing = has_removed_spares || storage.is_freeing;
            if !is_freeing {
                let has_removed_set_aside = storage.remove_set_aside()?;
                if !has_removed_set_aside {
                    return Ok(false);
                }
            }

            storage.settle()?;
            storage.log.spare.try_again();
            storage.log.reserve(bytes, purpose)
        })
    }

    fn is_full(&self) -> bool {
        self.log.spare.is_full()
            || self.own_snapshot_failed
            || self.received_snapshot_failed
            || has_gap(self)
            || self.has_lost_files()
    }

    fn has_lost_files(&self) -> bool {
        self.directory.has_lost_files()
    }

    fn snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshots.meta()
    }

    fn read_snapshot(&self, offset: u64, len: usize) -> Result<&[u8], StorageError> {
        self.snapshots.read(offset, len).map_err(|error| self.add_advice(error))
    }

    fn begin_snapshot(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        self.try_write(|storage| storage.begin_draft(last, bytes))
    }

    fn snapshot_draft(&self) -> Option<SnapshotDraft> {
        self.snapshots.draft.as_ref().map(|draft| draft.state)
    }

    fn append_snapshot(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.usage.snapshot_bytes += bytes.len() as u64;
        self.try_write(|storage| {
            // Collect earlier verification results first: they belong to this draft too.
            storage.poll_background()?;
            storage.snapshots.append(bytes)?;
            storage.poll_background()?;
            Ok(())
        })
    }

    fn is_writing_snapshot(&mut self) -> Result<bool, StorageError> {
        self.try_write(LogStorage::poll_background)
    }

    fn finish_snapshot(&mut self, expected: Option<SnapshotMeta>) -> Result<SnapshotProgress, StorageError> {
        self.try_write(|storage| storage.finish_draft(expected))
    }

    fn drop_snapshot_draft(&mut self) -> Result<(), StorageError> {
        self.try_write(|storage| {
            storage.finish_rename()?;
            storage.snapshots.drop_draft()
        })
    }

    fn log_start(&self) -> EntryId {
        self.log.start()
    }

    fn last_index(&self) -> Index {
        self.log.last_index()
    }

    fn term(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    fn entry(&self, index: Index) -> Result<Entry<'_>, StorageError> {
        if index <= self.log.start().index
            && let Some(entry) = self.dropped_configuration()
            && entry.index() == index
        {
            return Ok(entry);
        }
        self.log.entry(index).map_err(|error| self.add_advice(error))
    }

    fn release(&self, entry: Entry<'_>) {
        self.log.release(entry);
    }

    fn append(&mut self, entry: Entry<'_>) -> Result<(), StorageError> {
        assert!(
            entry.term() <= self.hard_state.term,
            "an entry of a term that the hard state does not know yet"
        );

        self.usage.log_bytes += entry.bytes().len() as u64;
        self.try_write(|storage| {
            storage.write_hard_state()?;
            storage.log.append(entry)?;
            storage.received_snapshot_failed = false;
            storage.note_new_segment();
            Ok(())
        })
    }

    fn truncate_suffix(&mut self, last_kept: Index) -> Result<(), StorageError> {
        let commit_index = self.hard_state.commit_index;
        assert!(last_kept >= commit_index, "entry {} is committed and must stay", last_kept.next());
        let covered = self.snapshots.last().index;
        assert!(last_kept >= covered, "entry {} is in a snapshot and must stay", last_kept.next());
        self.try_write(|storage| {
            storage.write_hard_state()?;
            storage.log.truncate_suffix(last_kept)?;
            storage.note_new_segment();
            Ok(())
        })
    }

    fn is_dirty(&self) -> bool {
        // Changes are queued, and the helper has not received them yet.
        let is_queued = self.directory.has_changes();
        is_queued || self.hard_state_dirty || self.log.is_dirty() || self.hard_state_file.is_copy_dirty
    }

    fn begin_sync(&mut self) -> Result<(), StorageError> {
        self.sync_began = Some(self.directory.elapsed());
        self.try_write(|storage| {
            // The hard state file holds two copies of its record. Sync the second copy that an earlier turn
            // wrote. A copy written now waits for the next sync, so that it does not delay the
            // acknowledgements that wait for this one.
            storage.hard_state_file.sync_copy()?;
            storage.write_hard_state()?;
            storage.log.sync()?;
            storage.directory.begin()
        })
    }

    fn is_syncing(&mut self) -> Result<bool, StorageError> {
        let Some(sync_began) = self.sync_began else { return Ok(false) };
        let is_busy = self.try_write(|storage| storage.directory.is_busy())?;
        if is_busy {
            return Ok(true);
        }

        let duration = self.directory.elapsed().saturating_sub(sync_began);
        self.usage.syncs.observe(duration);
        self.sync_began = None;
        self.log.free_written_buffers();
        Ok(false)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.try_write(|storage| storage.directory.settle())?;
        self.is_syncing()?;

        self.begin_sync()?;
        self.try_write(|storage| storage.directory.settle())?;
        self.is_syncing()?;
        Ok(())
    }
}
