//! Loads the state machine from the newest snapshot: at startup, and after the leader has sent one.

use crate::common::limits::SNAPSHOT_CHUNK_BYTES;
use crate::common::limits::levels::LEVEL_FIRST;
use crate::node::kv::restore::{Restore, RestoreError};
use crate::node::kv::store::Store;
use crate::node::raft::entry::{Entry, EntryKind};
use crate::node::raft::members::{Configuration, first_entry};
use crate::node::raft::storage::{SnapshotMeta, Storage, StorageError};

/// Bytes of a received snapshot that are restored in one turn, to keep turns short.
pub(crate) const RESTORE_BYTES_PER_TURN: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;
/// Progress is logged while restoring a snapshot of more than this many bytes.
pub(crate) const RESTORE_REPORT_BYTES_MIN: u64 = 64 << 20;

/// A snapshot that is being loaded.
#[derive(Debug)]
pub(crate) struct Restoring {
    pub(crate) snapshot: SnapshotMeta,
    /// Bytes read so far.
    offset: u64,
    state: Restore,
    /// The format level of the snapshot's configuration.
    level: u16,
}

/// Loads the whole newest snapshot. Without a snapshot, returns the state of an empty log.
pub(crate) fn restore(storage: &impl Storage) -> Result<Store, StorageError> {
    let Some(snapshot) = storage.snapshot() else { return Ok(Store::default()) };
    let mut restoring = Restoring::new(snapshot);
    let mut is_read = false;
    while !is_read {
        is_read = restoring.advance(storage, &Store::default(), usize::MAX)?;
    }
    restoring.finish()
}

impl Restoring {
    pub(crate) fn new(snapshot: SnapshotMeta) -> Restoring {
        Restoring { snapshot, offset: 0, state: Restore::new(snapshot.bytes), level: LEVEL_FIRST }
    }

    /// Reads at most `parts` more records and items. Returns whether the end is reached. For `before`, see
    /// [`Restore::advance`].
    pub(crate) fn advance(
        &mut self,
        storage: &impl Storage,
        before: &Store,
        mut parts: usize,
    ) -> Result<bool, StorageError> {
        let end = self.snapshot.bytes.min(self.offset + RESTORE_BYTES_PER_TURN);
        loop {
            parts -= self.state.advance(before, parts).map_err(|error| refusal(self.snapshot, error))?;
            if parts == 0 {
                return Ok(false);
            }
            if self.offset == end {
                return Ok(end == self.snapshot.bytes);
            }

            let len = (end - self.offset).min(SNAPSHOT_CHUNK_BYTES as u64);
            let chunk_len = usize::try_from(len).expect("it fits in memory");
            let chunk = storage.read_snapshot(self.offset, chunk_len)?;
            let mut rest = chunk;
            if self.offset == 0
                && let Some(members) = first_entry(chunk)
            {
                let members_len = members.bytes().len();
                rest = &chunk[members_len..];
                self.level = configured_level(members)?;
                self.state = Restore::new(self.snapshot.bytes - members_len as u64);
            }

            self.state.push(rest);
            self.offset += len;
            report(self.snapshot, self.offset - len, self.offset);
        }
    }

    /// The approximate memory of what is loaded so far, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.state.memory_bytes()
    }

    /// Returns the state. Call it after the end is reached.
    pub(crate) fn finish(self) -> Result<Store, StorageError> {
        let mut store = self.state.finish().map_err(|error| refusal(self.snapshot, error))?;
        if store.applied_index() != self.snapshot.last.index {
            return Err(refusal(self.snapshot, RestoreError::Header));
        }
        store.set_level(self.level);
        Ok(store)
    }
}

/// Applies a no-op or a configuration entry.
pub(super) fn apply_without_command(store: &mut Store, entry: Entry<'_>) -> Result<(), StorageError> {
    if entry.kind() == EntryKind::Configuration {
        store.set_level(configured_level(entry)?);
    }
    store.apply_empty(entry.index());
    Ok(())
}

fn configured_level(entry: Entry<'_>) -> Result<u16, StorageError> {
    let configuration = Configuration::decode(entry.payload()).map_err(StorageError::Refused)?;
    Ok(configuration.level)
}

/// Logs the progress of loading a large snapshot after each quarter, because an operator may be waiting.
fn report(snapshot: SnapshotMeta, from: u64, to: u64) {
    let quarter = |offset: u64| u128::from(offset) * 4 / u128::from(snapshot.bytes);
    if snapshot.bytes > RESTORE_REPORT_BYTES_MIN && quarter(to) > quarter(from) {
        log::info!("reading the snapshot: {} % of {} bytes", 25 * quarter(to), snapshot.bytes);
    }
}

fn refusal(snapshot: SnapshotMeta, error: RestoreError) -> StorageError {
    let what_to_do = match error {
        RestoreError::Version(_) => {
            "Upgrade this node to the version that the other nodes run, and start it again on the same \
             working directory"
        }
        _ => {
            "The file is undamaged, so the program that wrote it has a bug; please report it. If the cluster \
             has other nodes, start this one on an empty working directory: it gets the data from them"
        }
    };
    StorageError::Refused(format!(
        "the snapshot up to entry {} cannot be read: {error}. {what_to_do}",
        snapshot.last
    ))
}
