//! When this node takes a snapshot of its own state, and how: in slices, beside everything else.
//!
//! ```text
//!  nothing ──due──> writing ──all written──> reading back ──right──> nothing
//!     ^                │                          │
//!     └── the leader's snapshot took its place, ──┴── damaged ──> again, a little later
//! ```
//!
//! One is due when the log behind the newest one has grown to a share of what a snapshot would have, or when the newest
//! one is much larger than the data is by now. So the disk holds a bounded multiple of the data, and the work is a
//! bounded multiple of what was written. It all depends on sizes only, and on no clock.

use crate::kv::store::Store;
use crate::limits::{
    SNAPSHOT_BYTES_PER_LOG_BYTE, SNAPSHOT_DAMAGE_DOUBLINGS_MAX, SNAPSHOT_DATA_BYTES_PER_LOG_BYTE,
    SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_PART_BYTES_MAX, SNAPSHOT_PATIENCE_EIGHTHS, SNAPSHOT_RETRY_LOG_BYTES,
    SNAPSHOT_SLICE_BYTES,
};
use crate::raft::members::configuration_entry;
use crate::raft::storage::{NodeStorage, Purpose, SnapshotDraft, SnapshotProgress, StorageError};
use crate::raft::types::EntryId;
use crate::replica::io::MemberStatus;
use crate::replica::replica::Replica;

/// The snapshots of one node.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// None is due before the log has this many bytes.
    log_bytes_min: u64,
    /// Bytes of entries applied that the newest snapshot does not cover.
    applied_bytes: u64,
    making: Option<Making>,
    /// The disk is at the last part of it.
    is_disk_at_it: bool,
    /// The last try failed.
    failure: Option<Failure>,
    /// How many in a row were written and read back wrong.
    damaged: u32,
}

/// Since a try failed.
#[derive(Clone, Copy, Debug)]
struct Failure {
    /// The log's bytes then.
    log_bytes: u64,
    /// Calls of [`Replica::maintain`] since then.
    pauses: u64,
    /// The next try comes after so many pauses, or when the log has grown so many times as much as it must at least.
    patience: u64,
}

#[derive(Debug)]
struct Making {
    /// What this node wrote, to notice when it is not there any more.
    draft: SnapshotDraft,
    /// [`Snapshots::applied_bytes`] that it covers.
    applied_bytes: u64,
    /// The log's bytes at the last part.
    log_bytes: u64,
    /// What the store has written, and how much of it is in the storage: an item may be as large as many slices.
    buffer: Vec<u8>,
    stored: usize,
}

impl Failure {
    /// `damaged`: so many whole snapshots were written for nothing, which wears the disk out.
    fn new(log_bytes: u64, damaged: u32) -> Failure {
        let doublings = damaged.saturating_sub(1).min(SNAPSHOT_DAMAGE_DOUBLINGS_MAX);
        Failure { log_bytes, pauses: 0, patience: 1 << doublings }
    }

    /// Whether the log has grown so much that another try is worth it.
    fn is_outgrown(&self, log_bytes: u64) -> bool {
        log_bytes >= self.log_bytes.saturating_add(SNAPSHOT_RETRY_LOG_BYTES * self.patience)
    }
}

impl Making {
    fn write_slice(
        &mut self,
        store: &mut Store,
        storage: &mut impl NodeStorage,
        budget: usize,
    ) -> Result<(), StorageError> {
        if self.stored == self.buffer.len() {
            // One large item must not hold its memory for good.
            self.buffer.clear();
            self.buffer.shrink_to(2 * SNAPSHOT_SLICE_BYTES);
            self.stored = 0;
            // Perhaps nothing: what is skipped takes time as well.
            store.write_snapshot(&mut self.buffer, budget);
        }
        let rest = &self.buffer[self.stored..];
        let part = &rest[..rest.len().min(budget.max(SNAPSHOT_SLICE_BYTES))];
        storage.append_snapshot(part)?;
        self.draft.written += part.len() as u64;
        self.stored += part.len();
        Ok(())
    }
}

impl Snapshots {
    /// `log_bytes_min`: no snapshot is due before the log has this many bytes.
    pub(crate) fn new(log_bytes_min: u64) -> Snapshots {
        Snapshots { log_bytes_min, ..Snapshots::default() }
    }

    /// An entry of this size was applied.
    pub(crate) fn on_applied(&mut self, bytes: usize) {
        self.applied_bytes += bytes as u64;
    }

    /// The state was read from the newest snapshot.
    pub(crate) fn on_restored(&mut self) {
        *self = Snapshots::new(self.log_bytes_min);
    }

    /// Whether the last try failed not long ago.
    fn must_wait(&self, log_bytes: u64) -> bool {
        self.failure.is_some_and(|failure| !failure.is_outgrown(log_bytes))
    }

    /// How long the log may get, in bytes, while a peer is sent the newest snapshot and the entries that follow it,
    /// with `bytes` of data: as long as the disk's bound allows, because a newer snapshot would make the peer start
    /// over.
    ///
    /// With two files for snapshots, each up to a sixteenth larger than its content, and a quarter of the data that the
    /// log grows by while the next one is made, that is three times the data at most.
    ///
    /// A peer that takes up on average V bytes a second while the log grows by W bytes a second gets there before that
    /// if V > W * (1 + data / patience): with much data a link that is 2.6 times as fast as the log grows, with 8 MiB
    /// of data and the default settings 1.7 times, with little data any link that keeps up with the writes at all. On
    /// nodes so busy that a snapshot takes as long as it may, so much of the log is there already when one is sent
    /// first that it is 4.4 times with much data. On a slower link the peer is sent newer and newer snapshots until
    /// there is less to write. Such a peer costs nothing but the longer log.
    fn patience(&self, bytes: u64) -> u64 {
        let least = self.log_bytes_min.saturating_add(self.log_bytes_min / 2);
        least.max(bytes / 8 * SNAPSHOT_PATIENCE_EIGHTHS)
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Goes on with the snapshot in the making, or begins one if it is due: about `budget` bytes, as soon as the disk has
    /// done the last part. To be called in every turn.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn prepare(&mut self, budget: usize) -> Result<(), StorageError> {
        self.forget_lost_snapshot();
        self.raft.storage_mut().prepare()?;
        if self.snapshots.making.is_none() {
            let log_bytes = self.raft.storage().log_bytes();
            let has_paused = self.snapshots.failure.is_some_and(|failure| failure.pauses >= failure.patience);
            if !has_paused && self.snapshots.must_wait(log_bytes) || !self.is_snapshot_due()? {
                return Ok(());
            }
        }
        if !self.raft.storage_mut().is_writing_snapshot()? {
            if self.snapshots.making.is_some() {
                self.advance_snapshot(budget)?;
            } else {
                self.begin_snapshot()?;
            }
        }
        self.snapshots.is_disk_at_it = self.raft.storage_mut().is_writing_snapshot()?;
        Ok(())
    }

    /// Whether [`Replica::prepare`] has more to do at once.
    #[must_use]
    pub fn has_snapshot_to_write(&self) -> bool {
        self.snapshots.making.is_some() && !self.snapshots.is_disk_at_it
    }

    /// Does what is to be done now and then: see [`NodeStorage::maintain`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn maintain(&mut self) -> Result<(), StorageError> {
        if let Some(failure) = &mut self.snapshots.failure {
            failure.pauses += 1;
        }
        let has_all = match self.standing() {
            MemberStatus::Voter => true,
            // It has everything as soon as it sees itself among the members.
            MemberStatus::Spare | MemberStatus::ReadOnly => self.has_arrived(),
            MemberStatus::Learner | MemberStatus::New => false,
        };
        self.raft.storage_mut().maintain(has_all)
    }

    /// The leader's snapshot has taken the place of this node's draft.
    fn forget_lost_snapshot(&mut self) {
        let (draft, is_receiving) = (self.raft.storage().snapshot_draft(), self.raft.is_receiving_snapshot());
        let is_lost = |making: &mut Making| is_receiving || draft != Some(making.draft);
        if self.snapshots.making.take_if(is_lost).is_some() {
            self.store.abandon_snapshot();
        }
    }

    fn is_snapshot_due(&mut self) -> Result<bool, StorageError> {
        let (snapshots, store, storage) = (&self.snapshots, &self.store, self.raft.storage());
        let newest = storage.snapshot().unwrap_or_default();
        let has_news = store.applied_index() > newest.last.index;
        // A snapshot covers durable entries of the log only.
        let is_durable = store.applied_index() <= self.raft.synced_index();
        if self.raft.is_receiving_snapshot() || !store.is_settled() || !has_news || !is_durable {
            return Ok(false);
        }
        // One that found no space is wanted until it does: until then growth is refused.
        if snapshots.failure.is_some() {
            return Ok(true);
        }
        let (bytes, log_bytes) = (store.snapshot_bytes(), storage.log_bytes());
        let share = snapshots.log_bytes_min.max(bytes / SNAPSHOT_DATA_BYTES_PER_LOG_BYTE);
        let wanted_at = if self.raft.is_sending_snapshot() { snapshots.patience(bytes) } else { share };
        // The log may also hold much that is not committed. A snapshot that covers next to nothing is no help, but where
        // that is in many files: ends of the log were removed again and again.
        let frees_files =
            || log_bytes - storage.log_bytes_after(store.applied_index()) >= share.saturating_mul(2);
        let is_long = log_bytes >= wanted_at && (snapshots.applied_bytes >= share / 4 || frees_files());
        let is_oversized = newest.bytes > (bytes + bytes / 2).saturating_add(snapshots.log_bytes_min);
        // An oversized one is not waited for: a peer that starts over gets one that is much smaller.
        if is_long || is_oversized {
            return Ok(true);
        }
        // On a full disk what is deleted must make room before the deletions have used up what is left. That may be little.
        let (usual, least) =
            (snapshots.log_bytes_min / 2, snapshots.log_bytes_min.min(SNAPSHOT_LOG_BYTES_MIN) / 2);
        Ok(storage.is_full()
            && (log_bytes >= usual
                || log_bytes >= least && !self.raft.storage_mut().reserve(0, Purpose::Upkeep)?))
    }

    fn begin_snapshot(&mut self) -> Result<(), StorageError> {
        let (index, storage) = (self.store.applied_index(), self.raft.storage_mut());
        let term = storage.term(index).expect("what is applied last is in the log, or right before it");
        // Who belongs to the cluster comes first.
        let members = configuration_entry(storage, index)?.map_or_else(Vec::new, |it| it.bytes().to_vec());
        let last = EntryId::new(term, index);
        let bytes = members.len() as u64 + self.store.snapshot_bytes();
        let has_space = storage.begin_snapshot(last, bytes)?;
        let log_bytes = storage.log_bytes();
        if !has_space {
            if self.snapshots.failure.is_none() {
                log::warn!(
                    "there is no space for a snapshot of {bytes} bytes: what makes the data grow is refused"
                );
            }
            self.snapshots.failure = Some(Failure::new(log_bytes, 0));
            return Ok(());
        }
        self.store.begin_snapshot();
        log::debug!("taking a snapshot of everything up to {last}, {bytes} bytes");
        self.snapshots.failure = None;
        self.snapshots.making = Some(Making {
            draft: SnapshotDraft { last, bytes, written: 0 },
            applied_bytes: self.snapshots.applied_bytes,
            log_bytes,
            buffer: members,
            stored: 0,
        });
        Ok(())
    }

    fn advance_snapshot(&mut self, budget: usize) -> Result<(), StorageError> {
        let (snapshots, storage) = (&mut self.snapshots, self.raft.storage_mut());
        let making = snapshots.making.as_mut().expect("one is in the making");
        if making.stored < making.buffer.len() || self.store.snapshot_index().is_some() {
            // However fast the log grows, it does not run away from the snapshot that is to make it shorter.
            let log_bytes = storage.log_bytes();
            let grown = log_bytes.saturating_sub(std::mem::replace(&mut making.log_bytes, log_bytes));
            let owed =
                usize::try_from(grown).unwrap_or(usize::MAX).saturating_mul(SNAPSHOT_BYTES_PER_LOG_BYTE);
            return making.write_slice(
                &mut self.store,
                storage,
                budget.max(owed.min(SNAPSHOT_PART_BYTES_MAX)),
            );
        }
        match storage.finish_snapshot(None)? {
            SnapshotProgress::More => return Ok(()),
            SnapshotProgress::Done(meta) => {
                snapshots.applied_bytes -= making.applied_bytes;
                snapshots.damaged = 0;
                log::info!(
                    "took a snapshot of everything up to {}, {} bytes; the log begins behind {}",
                    meta.last,
                    meta.bytes,
                    storage.log_start()
                );
            }
            SnapshotProgress::Damaged => {
                log::error!(
                    "the snapshot of everything up to {} was written, and reading it back gave something else: the \
                     disk is not to be trusted. The snapshot before it and the log stay; another try follows",
                    making.draft.last
                );
                snapshots.damaged = snapshots.damaged.saturating_add(1);
                snapshots.failure = Some(Failure::new(storage.log_bytes(), snapshots.damaged));
            }
        }
        snapshots.making = None;
        Ok(())
    }
}
