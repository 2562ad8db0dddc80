//! When and how this node takes a snapshot of its state. It works in slices, between other work.
//!
//! ```text
//!  idle ──due──> writing ──all written──> reading back ──verified──> idle
//!   ^               │                          │
//!   └── replaced by the leader's snapshot ─────┴── damaged ──> retried later
//! ```
//!
//! A snapshot is due when the log after the newest one has grown to a fraction of the data, or when the
//! newest one is much larger than the current data. So disk use is a bounded multiple of the data, and the
//! work is a bounded multiple of the bytes written. Apart from erasures, the decision depends only on sizes.

use crate::common::limits::{
    SNAPSHOT_BYTES_PER_LOG_BYTE, SNAPSHOT_DAMAGE_DOUBLINGS_MAX, SNAPSHOT_DATA_BYTES_PER_LOG_BYTE,
    SNAPSHOT_DELAY_EIGHTHS, SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_PART_BYTES_MAX, SNAPSHOT_SLICE_BYTES,
};
use crate::node::kv::store::Store;
use crate::node::raft::members::configuration_entry;
use crate::node::raft::storage::{
    NodeStorage, Purpose, SnapshotDraft, SnapshotProgress, StorageError, has_gap,
};
use crate::node::raft::types::EntryId;
use crate::node::replica::io::MemberStatus;
use crate::node::replica::replica::Replica;

/// After a snapshot failed on a full or faulty disk, it is retried when the log has grown by this many bytes.
pub const SNAPSHOT_RETRY_LOG_BYTES: u64 = 64 << 10;

/// The snapshot schedule of one node, and the snapshot in progress.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// No snapshot is due before the log has this many bytes.
    log_bytes_min: u64,
    /// Bytes of applied entries that the newest snapshot does not cover.
    applied_bytes: u64,
    /// The snapshot that is being written or verified.
    pending: Option<PendingSnapshot>,
    /// The disk is still writing the previous slice.
    is_disk_busy: bool,
    /// Set if the last attempt failed.
    failure: Option<SnapshotFailure>,
    /// How many snapshots in a row failed verification.
    damaged: u32,
}

/// Why a snapshot is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SnapshotReason {
    /// The files are too large for the data, or for the disk.
    Size,
    /// The snapshot is needed only to erase forgotten values.
    Erasure,
}

/// The backoff after a failed attempt to write a snapshot.
#[derive(Clone, Copy, Debug)]
struct SnapshotFailure {
    /// The size of the log at the failure, in bytes.
    log_bytes: u64,
    /// Calls of [`Replica::maintain`] since the failure.
    rounds: u64,
    /// The next attempt comes after this many rounds, or when the log has grown by this many times
    /// [`SNAPSHOT_RETRY_LOG_BYTES`].
    backoff: u64,
}

/// A local snapshot that is being written or verified.
#[derive(Debug)]
struct PendingSnapshot {
    reason: SnapshotReason,
    /// The unfinished snapshot as this node last left it. If the storage shows a different one, the leader's snapshot
    /// has replaced it.
    draft: SnapshotDraft,
    /// The part of [`Snapshots::applied_bytes`] that this snapshot covers.
    applied_bytes: u64,
    /// The size of the log when the previous slice was written, in bytes.
    log_bytes: u64,
    /// Bytes that the store has serialized. The first `stored` of them are in the storage: one item may span
    /// many slices.
    buffer: Vec<u8>,
    stored: usize,
}

impl SnapshotFailure {
    /// Starts the backoff after a failed snapshot. `damaged` is the number of snapshots written in vain. The
    /// backoff doubles with it, because each one wears the disk.
    fn new(log_bytes: u64, damaged: u32) -> SnapshotFailure {
        let doublings = damaged.saturating_sub(1).min(SNAPSHOT_DAMAGE_DOUBLINGS_MAX);
        SnapshotFailure { log_bytes, rounds: 0, backoff: 1 << doublings }
    }

    /// Whether the log has grown enough to retry the failed snapshot.
    fn has_log_grown(&self, log_bytes: u64) -> bool {
        let growth_min = SNAPSHOT_RETRY_LOG_BYTES * self.backoff;
        log_bytes >= self.log_bytes.saturating_add(growth_min)
    }
}

impl PendingSnapshot {
    fn write_slice(
        &mut self,
        store: &mut Store,
        storage: &mut impl NodeStorage,
        budget: usize,
    ) -> Result<(), StorageError> {
        if self.stored == self.buffer.len() {
            // One large item must not keep its memory permanently.
            self.buffer.clear();
            self.buffer.shrink_to(2 * SNAPSHOT_SLICE_BYTES);
            self.stored = 0;
            // This may produce no bytes: skipping items also uses up the budget.
            store.write_snapshot(&mut self.buffer, budget);
        }

        let rest = &self.buffer[self.stored..];
        let part_bytes_max = budget.max(SNAPSHOT_SLICE_BYTES);
        let part = &rest[..rest.len().min(part_bytes_max)];
        storage.append_snapshot(part)?;
        self.draft.written += part.len() as u64;
        self.stored += part.len();
        Ok(())
    }
}

impl Snapshots {
    /// Creates a schedule in which no snapshot is due before the log has `log_bytes_min` bytes.
    pub(crate) fn new(log_bytes_min: u64) -> Snapshots {
        Snapshots { log_bytes_min, ..Snapshots::default() }
    }

    /// Counts an applied entry of this size towards the next snapshot.
    pub(crate) fn on_applied(&mut self, bytes: usize) {
        self.applied_bytes += bytes as u64;
    }

    /// Resets the schedule after the state was loaded from the newest snapshot.
    pub(crate) fn on_restored(&mut self) {
        *self = Snapshots::new(self.log_bytes_min);
    }

    /// Whether the next snapshot must still wait because the last one failed.
    fn must_wait(&self, log_bytes: u64) -> bool {
        let Some(failure) = self.failure else { return false };
        failure.rounds < failure.backoff && !failure.has_log_grown(log_bytes)
    }

    /// The size of the log at which a snapshot is due, in bytes. Old versions of keys raise the minimum size up to
    /// threefold. With few keys, they make up most of each snapshot, and rewriting them often would wear the disk.
    fn log_bytes_due(&self, data_bytes: u64, versions_bytes: u64) -> u64 {
        let for_versions = 2 * versions_bytes.min(self.log_bytes_min);
        let least = self.log_bytes_min.saturating_add(for_versions);
        least.max(data_bytes / SNAPSHOT_DATA_BYTES_PER_LOG_BYTE)
    }

    /// How large the log may get, in bytes, while a peer receives the newest snapshot and the entries after
    /// it. `bytes` is the size of the data. A newer snapshot would make the peer start again, so the limit is
    /// as high as the bound on disk use allows.
    ///
    /// That bound is three times the data. It also covers two snapshot files, each up to a sixteenth larger
    /// than its content, and the log's growth by a quarter of the data while the next snapshot is written.
    ///
    /// Let the peer receive V bytes per second while the log grows by W bytes per second. It catches up in
    /// time if V > W * (1 + data / limit):
    ///
    /// | situation | V / W must exceed |
    /// |---|---|
    /// | little data | 1 |
    /// | 8 MiB of data, default settings | 1.7 |
    /// | much data | 2.6 |
    /// | much data, and nodes so busy that a snapshot takes as long as it may | 4.4 |
    ///
    /// A slower peer is sent one snapshot after another until the write rate drops. It costs only the longer
    /// log.
    fn log_bytes_max(&self, bytes: u64) -> u64 {
        let least = self.log_bytes_min.saturating_add(self.log_bytes_min / 2);
        least.max(bytes / 8 * SNAPSHOT_DELAY_EIGHTHS)
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Continues the snapshot in progress, or begins one if it is due. Writes about `budget` bytes once the
    /// disk has finished the previous slice. Call it in every turn.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn prepare(&mut self, budget: usize) -> Result<(), StorageError> {
        self.forget_lost_snapshot();
        // A full node needs the space for other files.
        let follows = self.raft.leader().is_some() && !self.raft.is_leader();
        let wants_second_spare = follows && !self.raft.is_full();
        self.raft.storage_mut().keep_second_spare(wants_second_spare);
        self.raft.storage_mut().prepare()?;

        let mut reason = None;
        if self.snapshots.pending.is_none() {
            reason = self.snapshot_reason()?;
            if reason.is_none() {
                return Ok(());
            }
        }

        let was_disk_busy = self.raft.storage_mut().is_writing_snapshot()?;
        if !was_disk_busy {
            match reason {
                Some(reason) => self.begin_snapshot(reason)?,
                None => self.advance_snapshot(budget)?,
            }
        }
        self.snapshots.is_disk_busy = self.raft.storage_mut().is_writing_snapshot()?;
        Ok(())
    }

    /// Whether [`Replica::prepare`] has more work to do immediately.
    #[must_use]
    pub fn has_snapshot_to_write(&self) -> bool {
        self.snapshots.pending.is_some() && !self.snapshots.is_disk_busy
    }

    /// Runs the periodic maintenance: see [`NodeStorage::maintain`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn maintain(&mut self) -> Result<(), StorageError> {
        self.recent_changes.erase_forgotten();
        self.update_shares();
        // The storage then creates what a new erasure needs.
        self.maintain_erasures()?;
        if let Some(failure) = &mut self.snapshots.failure {
            failure.rounds += 1;
        }

        // With a hint beyond the durable log, an ordinary power cut would look like damage.
        let committed = self.raft.commit_index().min(self.raft.synced_index());
        self.raft.storage_mut().hint_committed(committed);
        if self.store.is_settled() {
            self.raft.storage_mut().set_applied(self.store.applied_index());
        }

        let is_caught_up = match self.member_status() {
            MemberStatus::Voter => true,
            // It has caught up once it sees itself in a committed configuration.
            MemberStatus::Spare | MemberStatus::ReadOnly => self.has_joined(),
            MemberStatus::Learner | MemberStatus::New => false,
        };
        self.raft.storage_mut().maintain(is_caught_up)
    }

    /// Drops the snapshot in progress if the leader's snapshot has replaced its draft.
    fn forget_lost_snapshot(&mut self) {
        let Some(pending) = &self.snapshots.pending else { return };
        let is_draft_replaced = self.raft.storage().snapshot_draft() != Some(pending.draft);
        if self.raft.is_receiving_snapshot() || is_draft_replaced {
            self.snapshots.pending = None;
            self.store.abandon_snapshot();
        }
    }

    /// Why a snapshot should begin now, if one should.
    fn snapshot_reason(&mut self) -> Result<Option<SnapshotReason>, StorageError> {
        let store = &self.store;
        let newest = self.raft.storage().snapshot().unwrap_or_default();
        let has_new_entries = store.applied_index() > newest.last.index;
        // A snapshot covers durable entries of the log only.
        let is_durable = store.applied_index() <= self.raft.synced_index();
        let is_state_ready = store.is_settled() && has_new_entries && is_durable;
        let must_wait = self.snapshots.must_wait(self.raft.storage().log_bytes());
        if must_wait
            || self.raft.is_receiving_snapshot()
            || !is_state_ready
            || self.raft.storage().has_lost_files()
        {
            return Ok(None);
        }

        if self.is_snapshot_due()? {
            return Ok(Some(SnapshotReason::Size));
        }
        if self.is_snapshot_due_for_erasure() {
            return Ok(Some(SnapshotReason::Erasure));
        }
        Ok(None)
    }

    fn is_snapshot_due(&mut self) -> Result<bool, StorageError> {
        // A failed snapshot stays due until it succeeds. If it found no space, growth is refused until then.
        if self.snapshots.failure.is_some() {
            return Ok(true);
        }
        // The leader's snapshot, for which the log was dropped, has not come.
        if has_gap(self.raft.storage()) {
            return Ok(true);
        }

        // An oversized snapshot is replaced even while it is being sent: the peer starts again with a much
        // smaller one.
        let newest = self.raft.storage().snapshot().unwrap_or_default();
        let data_bytes = self.store.snapshot_bytes();
        let oversized_above = (data_bytes + data_bytes / 2).saturating_add(self.snapshots.log_bytes_min);
        if self.is_log_long(data_bytes) || newest.bytes > oversized_above {
            return Ok(true);
        }

        self.is_snapshot_due_for_space()
    }

    /// Whether the log is long in relation to the data, and a snapshot would shorten it.
    fn is_log_long(&self, data_bytes: u64) -> bool {
        let storage = self.raft.storage();
        let log_bytes = storage.log_bytes();
        let share = self.snapshots.log_bytes_due(data_bytes, self.store.versions().snapshot_bytes());
        let mut wanted_at = share;
        if self.raft.is_sending_snapshot() {
            wanted_at = wanted_at.max(self.snapshots.log_bytes_max(data_bytes));
        }
        if log_bytes < wanted_at {
            return false;
        }

        // Much of the log may be uncommitted. A snapshot that covers almost nothing is useless, unless that
        // little is spread over many files because the log was truncated repeatedly.
        if self.snapshots.applied_bytes >= share / 4 {
            return true;
        }
        let freed_bytes = log_bytes - storage.log_bytes_after(self.store.applied_index());
        freed_bytes >= share.saturating_mul(2)
    }

    /// Whether a full disk calls for an early snapshot. Deleting keys frees disk space only through a snapshot, so one
    /// must be taken before the log entries of the deletions use up the remaining space.
    fn is_snapshot_due_for_space(&mut self) -> Result<bool, StorageError> {
        if !self.raft.storage().is_full() {
            return Ok(false);
        }

        let log_bytes = self.raft.storage().log_bytes();
        if log_bytes >= self.snapshots.log_bytes_min / 2 {
            return Ok(true);
        }
        let worthwhile_bytes = self.snapshots.log_bytes_min.min(SNAPSHOT_LOG_BYTES_MIN) / 2;
        if log_bytes < worthwhile_bytes {
            return Ok(false);
        }

        let has_reserve = self.raft.storage_mut().reserve(0, Purpose::Essential)?;
        Ok(!has_reserve)
    }

    fn begin_snapshot(&mut self, reason: SnapshotReason) -> Result<(), StorageError> {
        let index = self.store.applied_index();
        let storage = self.raft.storage();
        let term = storage.term(index).expect("the last applied entry is in the log, or directly before it");
        // A snapshot begins with the configuration.
        let members = match configuration_entry(storage, index)? {
            Some(entry) => entry.bytes().to_vec(),
            None => Vec::new(),
        };
        let last = EntryId::new(term, index);
        let bytes = members.len() as u64 + self.store.snapshot_bytes();

        if reason == SnapshotReason::Erasure && !self.admit_erasure_snapshot(bytes)? {
            return Ok(());
        }

        let storage = self.raft.storage_mut();
        let has_space = storage.begin_snapshot(last, bytes)?;
        let log_bytes = storage.log_bytes();
        if !has_space {
            if self.snapshots.failure.is_none() {
                log::warn!(
                    "there is no space for a snapshot of {bytes} bytes, so writes that add data are refused: \
                     free disk space"
                );
            }
            self.snapshots.failure = Some(SnapshotFailure::new(log_bytes, 0));
            return Ok(());
        }

        self.store.begin_snapshot();
        log::debug!("taking a snapshot up to entry {last}, {bytes} bytes");
        self.snapshots.failure = None;
        self.snapshots.pending = Some(PendingSnapshot {
            reason,
            draft: SnapshotDraft { last, bytes, written: 0 },
            applied_bytes: self.snapshots.applied_bytes,
            log_bytes,
            buffer: members,
            stored: 0,
        });
        Ok(())
    }

    fn advance_snapshot(&mut self, budget: usize) -> Result<(), StorageError> {
        let snapshots = &mut self.snapshots;
        let storage = self.raft.storage_mut();
        let pending = snapshots.pending.as_mut().expect("a snapshot is in progress");

        let has_buffered = pending.stored < pending.buffer.len();
        let is_serializing = self.store.snapshot_index().is_some();
        if has_buffered || is_serializing {
            // The slice grows with the log, so that the log cannot outrun the snapshot that will shorten it.
            let log_bytes = storage.log_bytes();
            let grown = log_bytes.saturating_sub(pending.log_bytes);
            pending.log_bytes = log_bytes;

            let grown = usize::try_from(grown).unwrap_or(usize::MAX);
            let owed = grown.saturating_mul(SNAPSHOT_BYTES_PER_LOG_BYTE).min(SNAPSHOT_PART_BYTES_MAX);
            let budget = budget.max(owed);
            return pending.write_slice(&mut self.store, storage, budget);
        }

        match storage.finish_snapshot(None)? {
            SnapshotProgress::More => return Ok(()),
            SnapshotProgress::Done(meta) => {
                snapshots.applied_bytes -= pending.applied_bytes;
                snapshots.damaged = 0;
                // An erasure logs its own end.
                let level = match pending.reason {
                    SnapshotReason::Size => log::Level::Info,
                    SnapshotReason::Erasure => log::Level::Debug,
                };
                log::log!(
                    level,
                    "took a snapshot up to entry {}, {} bytes; the log now begins after {}",
                    meta.last,
                    meta.bytes,
                    storage.log_start()
                );
            }
            SnapshotProgress::Damaged => {
                log::error!(
                    "the snapshot up to entry {} was written, but reading it back returned other data. The \
                     previous snapshot and the log are kept, and the node will try again. Check the disk",
                    pending.draft.last
                );
                snapshots.damaged = snapshots.damaged.saturating_add(1);
                snapshots.failure = Some(SnapshotFailure::new(storage.log_bytes(), snapshots.damaged));
            }
        }
        snapshots.pending = None;
        Ok(())
    }
}
