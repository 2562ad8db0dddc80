//! Storage on a simulated disk, ready for use, and what its tests compare it with.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::common::util::rng::Rng;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::storage::{NodeStorage, SnapshotMeta, SnapshotProgress, Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Index, Term};
use keva::node::storage::{Directory, LogStorage, RecoveryReport, StorageOptions};

use super::sim_disk::SimDisk;
use super::sim_region::SimDirectory;

/// The storage that runs on a simulated disk.
pub type SimStorage = LogStorage<SimDirectory>;

/// Small segments, so that short tests have several.
pub const SMALL_SEGMENT_BYTES: usize = 8192;
/// A small margin, so that short tests remove segments.
pub const SMALL_MARGIN_BYTES: u64 = 3000;

/// Options of node `a` with small segments.
pub fn options(seed: u64) -> StorageOptions {
    StorageOptions {
        identity: "a".into(),
        segment_bytes: SMALL_SEGMENT_BYTES,
        log_margin_bytes: SMALL_MARGIN_BYTES,
        rng: Rng::new(seed),
    }
}

/// Opens node `a`'s storage.
pub fn open(disk: &SimDisk, seed: u64) -> Result<(SimStorage, RecoveryReport), StorageError> {
    LogStorage::open(disk.directory(), options(seed))
}

/// Opens node `a`'s storage, which must succeed.
pub fn must_open(disk: &SimDisk, seed: u64) -> SimStorage {
    open(disk, seed).unwrap_or_else(|error| panic!("cannot open: {error}")).0
}

/// Opens node `a`'s storage as the only voter of its cluster, so no other node has its data.
pub fn must_open_alone(disk: &SimDisk, seed: u64) -> SimStorage {
    let mut storage = must_open(disk, seed);
    storage.set_sole_voter(true).unwrap();
    storage
}

/// An entry's bytes.
pub fn entry_bytes(index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_entry(EntryId::new(Term(term), Index(index)), EntryKind::Command, payload, &mut bytes);
    bytes
}

/// Appends an entry after the last one.
pub fn append<D: Directory>(
    storage: &mut LogStorage<D>,
    term: u64,
    payload: &[u8],
) -> Result<(), StorageError> {
    let bytes = entry_bytes(storage.last_index().0 + 1, term, payload);
    storage.append(Entry::decode(&bytes).unwrap())
}

/// Appends entries of one term and makes them durable.
pub fn append_synced<D: Directory>(storage: &mut LogStorage<D>, term: u64, payloads: &[&[u8]]) {
    for payload in payloads {
        append(storage, term, payload).unwrap();
    }
    storage.sync().unwrap();
}

/// Moves to a term, durably.
pub fn set_term<D: Directory>(storage: &mut LogStorage<D>, term: u64) {
    let hard_state =
        HardState { term: Term(term), vote: None, commit_index: storage.hard_state().commit_index };
    storage.set_hard_state(hard_state).unwrap();
    storage.sync().unwrap();
}

/// Every entry after the log's start as (term, payload), read and checked.
pub fn contents<D: Directory>(storage: &LogStorage<D>) -> Vec<(u64, Vec<u8>)> {
    (storage.log_start().index.0 + 1..=storage.last_index().0)
        .map(|index| {
            let entry = storage.entry(Index(index)).unwrap_or_else(|error| panic!("entry {index}: {error}"));
            assert_eq!(storage.term(Index(index)), Some(entry.term()), "entry {index}");
            (entry.term().0, entry.payload().to_vec())
        })
        .collect()
}

/// The newest snapshot: its last entry and its content, read and checked.
pub fn snapshot_contents<D: Directory>(storage: &LogStorage<D>) -> Option<(EntryId, Vec<u8>)> {
    let meta = storage.snapshot()?;
    let mut content = Vec::new();
    while (content.len() as u64) < meta.bytes {
        let rest = usize::try_from(meta.bytes).unwrap() - content.len();
        let part = storage.read_snapshot(content.len() as u64, rest.min(SNAPSHOT_CHUNK_BYTES));
        content.extend_from_slice(part.unwrap_or_else(|error| panic!("snapshot: {error}")));
    }
    assert_eq!(crc32c::crc32c(&content), meta.crc);
    Some((meta.last, content))
}

/// Writes a whole snapshot; `received` says that it came from a leader.
/// Returns how it was finished.
pub fn take_snapshot<D: Directory>(
    storage: &mut LogStorage<D>,
    last: EntryId,
    content: &[u8],
    received: bool,
) -> Result<SnapshotProgress, StorageError> {
    let bytes = content.len() as u64;
    assert!(storage.begin_snapshot(last, bytes)?, "there is space");
    for part in content.chunks(SNAPSHOT_CHUNK_BYTES) {
        storage.append_snapshot(part)?;
    }
    let meta = SnapshotMeta { last, bytes, crc: crc32c::crc32c(content) };
    storage.finish_snapshot(received.then_some(meta))
}
