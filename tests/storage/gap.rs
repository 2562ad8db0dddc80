//! A follower drops its applied entries if the leader's snapshot fits on its disk only without them.

use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::members::configuration_entry;
use keva::node::raft::storage::{NodeStorage, Purpose, Storage, has_gap};
use keva::node::raft::types::Index;

use crate::helpers::id;
use support::sim_disk::{Faults, SimDisk};
use support::storage_fixture::{
    SimStorage, append_synced, must_open, open, set_term, snapshot_contents, take_snapshot,
};

const LAST_INDEX: u64 = 40;
/// The leader's snapshot. It is larger than two segments, and smaller than the log.
static CONTENT: [u8; 30_000] = [9; 30_000];

/// A follower with a full disk and no snapshot. Its log of ten segments begins with a configuration.
fn full_follower(applied: u64) -> (SimDisk, SimStorage) {
    let disk = SimDisk::default();
    let mut storage = must_open(&disk, 1);
    set_term(&mut storage, 1);
    let mut configuration = Vec::new();
    encode_entry(id(1, 1), EntryKind::Configuration, b"members", &mut configuration);
    storage.append(Entry::decode(&configuration).unwrap()).unwrap();
    for _ in 1..LAST_INDEX {
        append_synced(&mut storage, 1, &[&[7; 950]]);
    }
    storage.set_applied(Index(applied));
    disk.set_faults(Faults { free_bytes: Some(0), reports_space: true, ..Faults::default() });
    (disk, storage)
}

/// Such a follower, after it has begun to receive the leader's snapshot.
fn follower_with_gap() -> (SimDisk, SimStorage) {
    let (disk, mut storage) = full_follower(LAST_INDEX);
    assert!(storage.begin_snapshot(id(1, 100), CONTENT.len() as u64).unwrap());
    assert!(has_gap(&storage));
    (disk, storage)
}

#[test]
fn the_leaders_snapshot_gets_the_space_of_the_log() {
    let (disk, mut storage) = full_follower(LAST_INDEX);
    let node_id = storage.node_id();
    take_snapshot(&mut storage, id(1, 100), &CONTENT, true).unwrap();
    drop(storage);

    let storage = must_open(&disk, 2);
    assert_eq!(storage.node_id(), node_id);
    assert_eq!(snapshot_contents(&storage), Some((id(1, 100), CONTENT.to_vec())));
}

#[test]
fn the_log_stays_if_the_snapshot_would_not_fit_without_it() {
    let (_, mut storage) = full_follower(LAST_INDEX);
    assert!(!storage.begin_snapshot(id(1, 100), 80_000).unwrap());
    assert_eq!(storage.log_start().index, Index(0));
}

#[test]
fn entries_that_are_not_applied_stay() {
    let (_, mut storage) = full_follower(10);
    assert!(!storage.begin_snapshot(id(1, 100), CONTENT.len() as u64).unwrap());
    assert_eq!(storage.log_start().index, Index(0));
}

/// The node may have the only copy of these entries.
#[test]
fn the_log_is_not_dropped_for_the_nodes_own_snapshot() {
    let (_, mut storage) = full_follower(LAST_INDEX);
    assert!(!storage.begin_snapshot(id(1, LAST_INDEX), CONTENT.len() as u64).unwrap());
    assert_eq!(storage.log_start().index, Index(0));
}

#[test]
fn a_log_with_a_gap_takes_no_entry_until_a_snapshot_closes_it() {
    let (disk, mut storage) = follower_with_gap();
    disk.set_faults(Faults::default());
    storage.drop_snapshot_draft().unwrap();
    assert!(!storage.reserve(100, Purpose::Essential).unwrap());

    take_snapshot(&mut storage, id(1, LAST_INDEX), b"own", false).unwrap();
    assert!(storage.reserve(100, Purpose::Essential).unwrap());
}

#[test]
fn the_configuration_outlasts_its_segment() {
    let (_, storage) = follower_with_gap();
    let entry = configuration_entry(&storage, storage.last_index()).unwrap().unwrap();
    assert_eq!(entry.payload(), b"members");
}

#[test]
fn a_start_with_a_gap_sets_the_files_aside_even_on_a_full_disk() {
    let (disk, storage) = follower_with_gap();
    let node_id = storage.node_id();
    drop(storage);
    disk.update_faults(|faults| faults.free_bytes = Some(0));

    let (storage, report) = open(&disk, 2).unwrap();
    assert!(report.set_aside.is_some());
    assert_ne!(storage.node_id(), node_id);
}
