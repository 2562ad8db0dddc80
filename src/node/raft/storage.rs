//! The storage interface that the protocol and the node require.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::util::histogram::Histogram;
use crate::node::raft::entry::{Entry, EntryKind};
pub use crate::node::raft::storage_error::StorageError;
pub(crate) use crate::node::raft::storage_error::is_full;
use crate::node::raft::types::{ClusterId, EntryId, HardState, Index, ProcessId, Term, counter};

/// Identifies a snapshot and allows verifying it. Equal on all nodes that took a snapshot at the same entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that it covers.
    pub last: EntryId,
    /// The length of its content in bytes. Never 0.
    #[serde(deserialize_with = "counter")]
    pub bytes: u64,
    /// CRC-32C of its content.
    pub crc: u32,
}

/// A snapshot that is being written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotDraft {
    /// The last entry that it will cover.
    pub last: EntryId,
    /// The final length of its content, in bytes.
    pub bytes: u64,
    /// The number of bytes written so far.
    pub written: u64,
}

/// The result of [`Storage::finish_snapshot`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotProgress {
    /// The disk is still busy. Call again later.
    More,
    /// The snapshot is durable and verified, and is now the newest one.
    Done(SnapshotMeta),
    /// The content that was read back differs from what was written or expected. The draft was discarded, and
    /// nothing else has changed.
    Damaged,
}

/// Why entries are appended. It decides whether they may use the reserved disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// The entries grow the data. They may not use the space that is reserved for a full disk.
    Growth,
    /// The entries shrink the data, or the protocol needs them. They may use the space that is reserved for a full
    /// disk.
    Essential,
}

/// The progress of an erasure, which removes forgotten values from the files: see [`NodeStorage::begin_erasure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErasureStage {
    /// No erasure is in progress.
    Idle,
    /// The erasure waits for a snapshot that covers this entry.
    NeedsSnapshot(Index),
    /// The erasure needs a new log segment, but the only unused log files are those reserved for a full disk. It can
    /// still finish if a snapshot covers the whole log, which ends with this entry.
    LacksFile(Index),
    /// The erasure needs only further calls of [`NodeStorage::prepare`] and [`NodeStorage::maintain`].
    Working,
}

/// Identifies the access rights in a node's keva.toml, and records since when they are unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileRights {
    /// The SHA-256 of the access rights and their tokens.
    pub digest: [u8; 32],
    pub cluster: ClusterId,
    pub since: Index,
}

/// The callback that a background thread calls when it has finished a job.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// Storage statistics, for metrics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StorageUse {
    /// Bytes of entries appended to the log, without file overhead.
    pub log_bytes: u64,
    /// Bytes of snapshot content written.
    pub snapshot_bytes: u64,
    /// The durations of log syncs. Snapshots are synced separately and are not included.
    pub syncs: Histogram,
    /// The current disk space, if the operating system reports it.
    pub space: Option<DiskSpace>,
}

/// The size of the disk that holds the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// The total size, in bytes.
    pub bytes: u64,
    /// The bytes still available to this process.
    pub free_bytes: u64,
}

/// The log, the newest snapshot and the hard state of one node.
///
/// ```text
///   snapshot covers 1 ..= snapshot.last        log holds log_start + 1 ..= last_index
///   |--------------------------------|
///                          |------------------------------------------------|
///                       log_start                                       last_index
/// ```
///
/// Snapshot and log meet: `log_start.index <= snapshot.last.index <= last_index`. [`has_gap`] has the one exception.
///
/// Writes are visible to the read methods at once, but are durable only after [`Storage::sync`]. Every error
/// is fatal: after a failed write or sync, the contents of the disk are unknown, so the process stops and
/// recovers from the files.
pub trait Storage {
    /// The hard state as last written.
    fn hard_state(&self) -> HardState;

    /// Writes the hard state atomically. It becomes durable before any entry that is appended later, so the
    /// log never ends in a higher term than the hard state's.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_hard_state(&mut self, hard_state: HardState) -> Result<()>;

    /// Records durably that this node has lost data and must restart as a new node. Returns the error that ends this
    /// process, with `reason` as its text. A sole voter may have the only copy of its data, so it keeps its files
    /// instead, and is recorded as removed.
    fn start_over(&mut self, reason: String) -> StorageError {
        StorageError::StartOver(reason)
    }

    /// Records durably that this node has committed entries which the leader lacks, so that no later start lets the
    /// leader replace them. Returns the error that ends this process, with `reason` as its text.
    fn stop_in_conflict(&mut self, reason: String) -> StorageError;

    /// A committed entry that was durable here, according to a record outside the log. `0@0` if there is none. If the
    /// disk has lost the end of the log, the log lacks this entry: see [`lost_entry`].
    fn hinted_commit(&self) -> EntryId;

    /// The entry before the first one in the log, or `0@0` if the log was never compacted.
    fn log_start(&self) -> EntryId;

    /// The last entry's index, or that of [`Storage::log_start`] when the log is empty.
    fn last_index(&self) -> Index;

    /// The term of the entry at `index`. Available from [`Storage::log_start`] to the last index.
    fn term(&self, index: Index) -> Option<Term>;

    /// Reads an entry and verifies its checksum.
    ///
    /// # Errors
    /// When the stored data is corrupt.
    ///
    /// # Panics
    /// When there is no such entry.
    fn entry(&self, index: Index) -> Result<Entry<'_>>;

    /// Hints that an entry of the log is not read again soon, so it need not take memory. It stays readable.
    fn release(&self, _entry: Entry<'_>) {}

    /// The index of the log's last configuration entry at or before `up_to`.
    fn configuration_index(&self, up_to: Index) -> Option<Index> {
        let first = self.log_start().index.next();
        let last = up_to.min(self.last_index());
        let is_configuration =
            |index: &Index| self.entry(*index).is_ok_and(|entry| entry.kind() == EntryKind::Configuration);
        (first.0..=last.0).rev().map(Index).find(is_configuration)
    }

    /// Appends an entry to the log.
    ///
    /// # Errors
    /// When the disk fails or is full.
    ///
    /// # Panics
    /// When the entry does not follow the last one.
    fn append(&mut self, entry: Entry<'_>) -> Result<()>;

    /// Removes all entries after `last_kept`. The removal is durable after the next sync.
    ///
    /// # Errors
    /// When the disk fails.
    fn truncate_suffix(&mut self, last_kept: Index) -> Result<()>;

    /// Reserves space for `bytes` of entries. Returns `false`, and changes nothing, if the disk is full.
    /// Later calls notice when space has been freed.
    ///
    /// # Errors
    /// When the disk fails.
    fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<bool>;

    /// Whether entries with [`Purpose::Growth`] are known to be refused for lack of space.
    fn is_full(&self) -> bool;

    /// Whether files were deleted while this process ran. The storage then [is full](Storage::is_full) permanently.
    fn has_lost_files(&self) -> bool;

    /// The newest complete snapshot.
    fn snapshot(&self) -> Option<SnapshotMeta>;

    /// Reads and verifies a chunk of the newest snapshot. `len` is at most
    /// [`SNAPSHOT_CHUNK_BYTES`](crate::common::limits::SNAPSHOT_CHUNK_BYTES), and `offset` is a multiple of that
    /// size.
    ///
    /// # Errors
    /// When the stored data is corrupt.
    ///
    /// # Panics
    /// When there is no such chunk.
    fn read_snapshot(&self, offset: u64, len: usize) -> Result<&[u8]>;

    /// Starts a draft for a snapshot of `bytes` that covers the log up to `last`. An existing draft is
    /// discarded.
    ///
    /// Returns `false` if the disk has no space for it. [`Purpose::Growth`] is then refused until a later
    /// attempt succeeds.
    ///
    /// # Errors
    /// When the disk fails.
    fn begin_snapshot(&mut self, last: EntryId, bytes: u64) -> Result<bool>;

    /// The snapshot that is being written.
    fn snapshot_draft(&self) -> Option<SnapshotDraft>;

    /// Appends to the draft without waiting for the disk. The draft is synced incrementally, so that no
    /// single sync takes long. [`Storage::is_writing_snapshot`] tells when to append more.
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// When there is no draft, or the bytes exceed its length.
    fn append_snapshot(&mut self, bytes: &[u8]) -> Result<()>;

    /// Whether the disk is still writing earlier parts of the draft. Appending more now would only fill
    /// memory.
    ///
    /// # Errors
    /// When the disk fails.
    fn is_writing_snapshot(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// Verifies the complete draft by reading it back, and durably makes it the newest snapshot (paper,
    /// section 7). `expected` is the sender's metadata, or `None` for a local snapshot.
    ///
    /// If the log contains the snapshot's last entry, later entries are kept. Earlier entries are compacted,
    /// except for a margin for peers that lag slightly. Otherwise the log is emptied and restarts after the
    /// snapshot (paper, figure 13, rules 6 and 7).
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// When there is no complete draft.
    fn finish_snapshot(&mut self, expected: Option<SnapshotMeta>) -> Result<SnapshotProgress>;

    /// Discards the unfinished snapshot.
    ///
    /// # Errors
    /// When the disk fails.
    fn drop_snapshot_draft(&mut self) -> Result<()>;

    /// Whether any write is not yet durable. This includes redundant copies that protect against later
    /// corruption, so it can be true right after a sync. No message waits for the sync of those copies.
    fn is_dirty(&self) -> bool;

    /// Makes all writes durable, and blocks until they are.
    ///
    /// # Errors
    /// When the disk fails. Do not retry: the kernel may have dropped the pages that it could not write.
    fn sync(&mut self) -> Result<()>;

    /// Starts to make all writes so far durable. [`Storage::is_syncing`] tells when that is done.
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// When an earlier sync is still running.
    fn begin_sync(&mut self) -> Result<()> {
        self.sync()
    }

    /// Whether the last sync is still running. Always `false` for a storage whose [`Storage::begin_sync`]
    /// blocks.
    ///
    /// # Errors
    /// When the disk fails.
    fn is_syncing(&mut self) -> Result<bool> {
        Ok(false)
    }
}

/// What a node needs from its storage beyond the protocol: identity records that outlive the log, and
/// maintenance.
pub trait NodeStorage: Storage {
    /// Allows [`Storage::begin_sync`] to return before the sync is done. `wake` is called when a sync
    /// completes.
    ///
    /// # Errors
    /// When the operating system cannot start the background thread.
    fn start_helper(&mut self, _wake: Wake) -> Result<()> {
        Ok(())
    }

    /// Sets the memory for writes that wait for a busy disk, in bytes. Above this, the node waits for the disk.
    fn limit_queue(&mut self, bytes_max: usize);

    /// Records durably whether this node is the sole voter. A sole voter must not discard its files and restart as a
    /// new node, because no other node is sure to have its data.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_sole_voter(&mut self, _is_sole_voter: bool) -> Result<()> {
        Ok(())
    }

    /// Whether `process_id` may be this process or an earlier one on this working directory. Also `true` if
    /// the stored history does not reach back far enough to tell.
    fn may_have_had(&self, _process_id: ProcessId) -> bool {
        true
    }

    /// Whether `process_id` is on record as an earlier process on this working directory.
    fn has_had(&self, process_id: ProcessId) -> bool;

    /// Whether this node is recorded as removed from the cluster.
    fn is_removed(&self) -> bool {
        false
    }

    /// Records durably whether this node was removed. A node that was still joining has no other evidence of
    /// that.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_removed(&mut self, _is_removed: bool) -> Result<()> {
        Ok(())
    }

    /// Hints that the entry at `index` is committed, and durable here. After a power cut, the next start then most
    /// likely has it as [`Storage::hinted_commit`].
    fn hint_committed(&mut self, index: Index);

    /// Reports that the entries up to `index` are applied, so that the node does not read them again: see [`has_gap`].
    fn set_applied(&mut self, index: Index);

    /// The access rights that the directly preceding process stored with [`NodeStorage::hint_rights`], unless
    /// that record was lost.
    fn previous_rights(&self) -> Option<FileRights>;

    /// Stores the access rights of this process for the next start, without a sync: see
    /// [`NodeStorage::previous_rights`].
    fn hint_rights(&mut self, rights: FileRights);

    /// The disk space used by the log entries after `covered`, in bytes.
    fn log_bytes_after(&self, covered: Index) -> u64;

    /// The disk space used by the log entries after the newest snapshot, in bytes.
    fn log_bytes(&self) -> u64 {
        let snapshot = self.snapshot().unwrap_or_default();
        self.log_bytes_after(snapshot.last.index)
    }

    /// Prepares what the log will need soon. Call it in every turn; it does not wait for the disk.
    ///
    /// # Errors
    /// When the disk fails.
    fn prepare(&mut self) -> Result<()> {
        Ok(())
    }

    /// Sets whether the storage must keep a second preallocated log file, and report a full disk if it cannot. A
    /// follower needs that file for the entries that the leader sends before it hears of the full disk.
    fn keep_second_spare(&mut self, is_wanted: bool);

    /// How many bytes of the reserved disk space may go to log entries for locks, in total, while the disk is full. 0
    /// once half of the reserve is used.
    fn reserve_for_locks(&self) -> usize;

    /// Runs periodic maintenance: verifies a part of the stored data, and checks whether a full disk has
    /// space again. Call it every [`MAINTENANCE_PAUSE_MS`](crate::common::limits::MAINTENANCE_PAUSE_MS). `has_all`
    /// means that this node has caught up with the cluster, so files that were set aside may be deleted.
    ///
    /// # Errors
    /// When the disk fails, and [`StorageError::Damaged`] when corruption is found.
    fn maintain(&mut self, _has_all: bool) -> Result<()> {
        Ok(())
    }

    /// Whether the files may still contain values that a client has told the cluster to forget (erase permanently).
    /// Also true after a leader's snapshot has replaced the log, because the skipped entries may include such a
    /// request.
    fn is_erasure_due(&self) -> bool;

    /// Records whether values that a client has told the cluster to forget must still be erased from the files. The
    /// record becomes durable before any later snapshot does.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_erasure_due(&mut self, is_due: bool) -> Result<()>;

    /// Begins to remove the committed entries up to `last`, and the snapshots before it, from all files except
    /// those that were set aside.
    ///
    /// # Panics
    /// When no erasure is due.
    fn begin_erasure(&mut self, last: Index);

    /// Allocates the file for a snapshot of `bytes`, and returns whether there was space. Unlike after
    /// [`Storage::begin_snapshot`], the disk does not count as full if there was none.
    ///
    /// # Errors
    /// When the disk fails.
    fn reserve_snapshot(&mut self, bytes: u64) -> Result<bool>;

    /// The progress of the current erasure of forgotten values.
    fn erasure_stage(&self) -> ErasureStage;

    /// The names of the damaged or outdated files that were moved out of use.
    fn set_aside_files(&self) -> &[String];

    /// Statistics since the start of the process, and the current disk space.
    fn usage(&self) -> StorageUse {
        StorageUse::default()
    }

    /// Whether the next start would open another directory than the one that this process writes to.
    fn is_directory_replaced(&self) -> bool;
}

/// The last entry that the newest snapshot covers, `0@0` without a snapshot.
pub fn snapshot_id(storage: &impl Storage) -> EntryId {
    storage.snapshot().map_or(EntryId::default(), |snapshot| snapshot.last)
}

/// Whether the log begins after the end of the snapshot. A follower's storage may drop applied entries, if the leader's
/// snapshot fits on its disk only without them. It then [reserves](Storage::reserve) no space for entries until it has a
/// new snapshot, so the node cannot lead.
pub fn has_gap(storage: &impl Storage) -> bool {
    storage.log_start().index > snapshot_id(storage).index
}

/// The [hinted entry](Storage::hinted_commit), for as long as the log is less up to date than it. A crash cannot cause
/// that, only damage to the end of the log, or a copy of a running node's files.
pub fn lost_entry(storage: &impl Storage) -> Option<EntryId> {
    let hinted = storage.hinted_commit();
    if hinted > last_id(storage) { Some(hinted) } else { None }
}

/// The last entry of the log, or the one before an empty log.
pub(super) fn last_id(storage: &impl Storage) -> EntryId {
    let index = storage.last_index();
    let term = storage.term(index).expect("the term of the last entry is always known");
    EntryId::new(term, index)
}

/// A result whose error is a [`StorageError`] unless another type is given.
pub(super) type Result<T, E = StorageError> = std::result::Result<T, E>;
