//! What the protocol and its node need from a disk.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::raft::entry::{Entry, EntryKind};
use crate::raft::types::{EntryId, HardState, Index, ProcessId, Term, counter};
use crate::util::histogram::Histogram;

/// Names a snapshot, and says how to check it. Equal on all nodes that took it at the same entry.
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
    /// How long its content will be.
    pub bytes: u64,
    /// How much of it is there.
    pub written: u64,
}

/// How far [`Storage::finish_snapshot`] got.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotProgress {
    /// The disk is at it. More calls are needed.
    More,
    /// The snapshot is durable, read back and found right, and the newest one.
    Done(SnapshotMeta),
    /// What was read back is not what was written, or not what the caller expected. The draft is gone; everything else
    /// is as before.
    Damaged,
}

/// What entries are appended for, when space is short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// They make the data grow. The reserve stays untouched.
    Growth,
    /// They make it smaller, or the protocol cannot do without them. They may use the reserve.
    Upkeep,
}

/// What a helper calls when it is done with what it was given.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// What a storage has written, and how long the disk took to make it durable.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StorageUse {
    /// Bytes of the entries that were appended to the log, without what the files add to them.
    pub log_bytes: u64,
    /// Bytes of snapshots' content that were written.
    pub snapshot_bytes: u64,
    /// How long the turns' syncs took. Slices of a snapshot are synced apart from them.
    pub syncs: Histogram,
    /// How much room there is now, if the system tells.
    pub space: Option<DiskSpace>,
}

/// The size of the disk that holds the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// All of it.
    pub bytes: u64,
    /// What this process may still use.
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
/// The log always reaches back to the snapshot: `log_start.index <= snapshot.last.index <= last_index`.
///
/// "Written" and "durable" are two things. Everything written is visible to the readers below at once, and is durable
/// only after [`Storage::sync`]. An error from any method is fatal: after a failed write or sync nobody knows what the
/// disk holds, so the process stops and recovers from what is really there.
pub trait Storage {
    /// The hard state as last written.
    fn hard_state(&self) -> HardState;

    /// Writes the hard state: all of it or, after a crash before the next sync, nothing of it. It becomes durable
    /// before any entry that is appended later, so that no log ever ends in a term that its hard state does not know.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_hard_state(&mut self, hard_state: HardState) -> Result<(), StorageError>;

    /// What is here lacks something that was promised to be kept, for the `reason` given. Notes durably that the next
    /// start must be that of a new node, and returns the error that ends this process.
    fn start_over(&mut self, reason: String) -> StorageError {
        StorageError::StartOver(reason)
    }

    /// The entry before the first one in the log: `0@0` in a log from the beginning.
    fn log_start(&self) -> EntryId;

    /// The last entry's index, or that of [`Storage::log_start`] when the log is empty.
    fn last_index(&self) -> Index;

    /// The term of the entry at `index`; known from [`Storage::log_start`] to the last index.
    fn term(&self, index: Index) -> Option<Term>;

    /// Reads an entry, checking it again.
    ///
    /// # Errors
    /// When the disk gives back something else than was written.
    ///
    /// # Panics
    /// When there is no such entry.
    fn entry(&self, index: Index) -> Result<Entry<'_>, StorageError>;

    /// The last entry of the log, up to `up_to`, that lists the members.
    fn configuration_index(&self, up_to: Index) -> Option<Index> {
        let indexes = (self.log_start().index.0 + 1..=up_to.min(self.last_index()).0).rev().map(Index);
        let is_one = |index: &Index| self.entry(*index).is_ok_and(|it| it.kind() == EntryKind::Configuration);
        indexes.into_iter().find(is_one)
    }

    /// Writes an entry behind the last one.
    ///
    /// # Errors
    /// When the disk fails or is full.
    ///
    /// # Panics
    /// When the entry does not follow the last one.
    fn append(&mut self, entry: Entry<'_>) -> Result<(), StorageError>;

    /// Removes every entry behind `last_kept`. After the next sync they never come back.
    ///
    /// # Errors
    /// When the disk fails.
    fn truncate_suffix(&mut self, last_kept: Index) -> Result<(), StorageError>;

    /// Makes sure that entries of `bytes` in all can be appended. `false`: the disk is full, and nothing was changed.
    /// Space that comes back is seen by later calls.
    ///
    /// # Errors
    /// When the disk fails.
    fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<bool, StorageError>;

    /// Whether entries for growth are refused for want of space, as far as is known.
    fn is_full(&self) -> bool;

    /// The newest whole snapshot.
    fn snapshot(&self) -> Option<SnapshotMeta>;

    /// A part of the newest snapshot's content, checked. At most
    /// [`SNAPSHOT_CHUNK_BYTES`](crate::limits::SNAPSHOT_CHUNK_BYTES), from a multiple of it on.
    ///
    /// # Errors
    /// When the disk gives back something else than was written.
    ///
    /// # Panics
    /// When there is no such part.
    fn read_snapshot(&self, offset: u64, len: usize) -> Result<&[u8], StorageError>;

    /// Begins to write a snapshot of `bytes` that covers everything up to `last`. An unfinished one is dropped.
    /// `false`: the disk has no space for it; growth is refused then until a later try succeeds.
    ///
    /// # Errors
    /// When the disk fails.
    fn begin_snapshot(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError>;

    /// The snapshot that is being written.
    fn snapshot_draft(&self) -> Option<SnapshotDraft>;

    /// Writes the next part of the draft. Made durable by and by, so that no sync is long. Nobody waits for that:
    /// [`Storage::is_writing_snapshot`] says when there is time for more.
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// Without a draft, or behind its end.
    fn append_snapshot(&mut self, bytes: &[u8]) -> Result<(), StorageError>;

    /// Whether the disk is still at what was last given to the draft. More of it would only fill the memory.
    ///
    /// # Errors
    /// When the disk fails.
    fn is_writing_snapshot(&mut self) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Has the whole draft read back, and makes it the newest snapshot, durably (paper, section 7). `expected` is what
    /// the sender said of it; `None` for the node's own.
    ///
    /// When the log has the last entry that the snapshot covers, its entries behind that one stay, and older ones are
    /// removed, but for a margin for peers that are a little behind. When not, the log is emptied and begins behind the
    /// snapshot (figure 13, rules 6 and 7).
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// Without a draft that is whole.
    fn finish_snapshot(&mut self, expected: Option<SnapshotMeta>) -> Result<SnapshotProgress, StorageError>;

    /// Forgets the draft.
    ///
    /// # Errors
    /// When the disk fails.
    fn drop_snapshot_draft(&mut self) -> Result<(), StorageError>;

    /// Whether something is written and not yet durable, copies that guard against later damage included: right after a
    /// sync this may be true again, for another sync that nobody waits for.
    fn is_dirty(&self) -> bool;

    /// Makes everything written durable, and waits for it.
    ///
    /// # Errors
    /// When the disk fails. Trying again is useless: the kernel may have dropped what it could not write.
    fn sync(&mut self) -> Result<(), StorageError>;

    /// Begins to make everything written so far durable. [`Storage::is_syncing`] says when it is.
    ///
    /// # Errors
    /// When the disk fails.
    ///
    /// # Panics
    /// While an earlier sync goes on.
    fn begin_sync(&mut self) -> Result<(), StorageError> {
        self.sync()
    }

    /// Whether the sync that was begun last still goes on. Never in a storage that does not return from
    /// [`Storage::begin_sync`] before it is over.
    ///
    /// # Errors
    /// When the disk fails.
    fn is_syncing(&mut self) -> Result<bool, StorageError> {
        Ok(false)
    }
}

/// What a node needs of its storage besides the protocol: names that outlive the log, and housekeeping.
pub trait NodeStorage: Storage {
    /// From here on [`Storage::begin_sync`] need not wait for the disk: `wake` is called when the sync is over.
    ///
    /// # Errors
    /// When the system refuses.
    fn start_helper(&mut self, _wake: Wake) -> Result<(), StorageError> {
        Ok(())
    }

    /// Notes, durably before it returns, whether this node is the only one that votes: then nobody else is sure to have
    /// what it may lose, and it must not start over.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_sole_voter(&mut self, _is_sole_voter: bool) -> Result<(), StorageError> {
        Ok(())
    }

    /// Whether this may have been one of the earlier processes on the working directory, or is this one: it was, or nobody
    /// remembers.
    fn may_have_had(&self, _life: ProcessId) -> bool {
        true
    }

    /// Whether the cluster has removed this node, as it was noted.
    fn is_removed(&self) -> bool {
        false
    }

    /// Notes that, durably before it returns: one that was still joining has no other sign of it.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_removed(&mut self, _is_removed: bool) -> Result<(), StorageError> {
        Ok(())
    }

    /// Bytes of space that the log's entries behind `covered` take.
    fn log_bytes_behind(&self, covered: Index) -> u64;

    /// The same for those that the newest snapshot does not cover.
    fn log_bytes(&self) -> u64 {
        self.log_bytes_behind(self.snapshot().unwrap_or_default().last.index)
    }

    /// Goes on with what the log will need soon. To be called in every turn: it does not wait for the disk.
    ///
    /// # Errors
    /// When the disk fails.
    fn prepare(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Does what is to be done now and then: reads a part of everything, to see whether it is still right, and asks a
    /// full disk for space. To be called [`MAINTENANCE_PAUSE_MS`](crate::limits::MAINTENANCE_PAUSE_MS) apart.
    /// `has_all`: the cluster has given this node everything, so that what was set aside may go.
    ///
    /// # Errors
    /// When the disk fails. Damage that is found is [`StorageError::Damaged`].
    fn maintain(&mut self, _has_all: bool) -> Result<(), StorageError> {
        Ok(())
    }

    /// What was written since the start of the process, and what room there is, for those who watch the node.
    fn usage(&self) -> StorageUse {
        StorageUse::default()
    }
}

/// The last entry that the newest snapshot covers, `0@0` without a snapshot.
pub fn snapshot_id(storage: &impl Storage) -> EntryId {
    storage.snapshot().map_or(EntryId::default(), |snapshot| snapshot.last)
}

const MAKE_SPACE: &str = "; make space on that disk, then start the node again";
const MAKE_ADDRESSES: &str = "; this process has no addresses left to read its files at: raise its limit (ulimit -v), or run \
                              it on a 64-bit system";

/// Why storage failed. Each one stops the process; the text tells the operator what happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system refused: which operation, on which file.
    #[error("{action}: {source}{}", advice(source))]
    Io {
        /// What was tried, with the file's path.
        action: String,
        /// The system's answer.
        source: io::Error,
    },
    /// A file holds something that was never written there.
    #[error("{file} is damaged at byte {offset}: {detail}")]
    Damaged {
        /// The file's path.
        file: String,
        /// Where in the file, in bytes.
        offset: u64,
        /// What is wrong, and which entries are concerned.
        detail: String,
    },
    /// The working directory is not this node's, or not one this version can use.
    #[error("{0}")]
    Refused(String),
    /// The cluster goes on without this node, or without this copy of its files. Nor will it start again as long as those are
    /// there.
    #[error(
        "this node was removed from its cluster, or its working directory is an older copy that the cluster went on without. \
         Move that directory away, and start the node: it joins again. `keva recover` makes a new cluster of what is in it"
    )]
    Removed,
    /// The node must not go on with its promises. Whoever starts on the working directory next is a new node.
    #[error("{0}")]
    StartOver(String),
}

impl StorageError {
    /// Whether there was no space, on the disk or to map a file: nothing is wrong with the disk itself.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_full(source))
    }
}

/// Whether a disk had no space, or no more of it for this user; or whether there were no addresses to map a file at, which
/// is how a 32-bit process runs out of space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory)
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::OutOfMemory => MAKE_ADDRESSES,
        _ if is_full(error) => MAKE_SPACE,
        _ => "",
    }
}
