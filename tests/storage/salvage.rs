//! What `keva backup --working-directory` saves of a directory on which no node can start.

use keva::node::raft::storage::{NodeStorage as _, StorageError};
use keva::node::storage::salvage;

use crate::helpers::{FIRST, SECOND, id, names_with, new_sole_voter, snapshot_name, sync_fully};
use support::sim_disk::SimDisk;
use support::storage_fixture::{contents, take_snapshot};

/// A stopped node with three segments, and its entries.
fn sample() -> (SimDisk, Vec<(u64, Vec<u8>)>) {
    let (disk, mut storage) = new_sole_voter(10);
    sync_fully(&mut storage);
    (disk, contents(&storage))
}

#[track_caller]
fn refusal(disk: &SimDisk, allow_loss: bool) -> String {
    match salvage(disk.directory(), allow_loss).err() {
        Some(StorageError::Refused(reason)) => reason,
        other => panic!("expected a refusal, not: {other:?}"),
    }
}

/// The entries that are saved of a disk that has lost some. That must need the permission, and be reported.
#[track_caller]
fn entries_after_loss(disk: &SimDisk) -> Vec<(u64, Vec<u8>)> {
    assert!(salvage(disk.directory(), false).is_err());

    let saved = salvage(disk.directory(), true).unwrap();
    assert!(!saved.is_whole);
    contents(&saved.storage)
}

#[test]
fn a_directory_without_a_log_gives_no_empty_backup() {
    let (disk, _) = sample();
    for name in names_with(&disk, "seg-") {
        disk.delete(&name);
    }
    assert!(refusal(&disk, true).contains("working directory"));
}

#[test]
fn an_empty_log_gives_no_empty_backup() {
    let (disk, storage) = new_sole_voter(0);
    drop(storage);
    assert!(refusal(&disk, true).contains("no cluster data is here"));
}

#[test]
fn damage_of_the_first_entry_gives_no_empty_backup() {
    let (disk, _) = sample();
    disk.flip(FIRST, 4096 + 100, 1);
    let error = salvage(disk.directory(), true).err();
    assert!(matches!(&error, Some(StorageError::Damaged { file, .. }) if file.ends_with(FIRST)), "{error:?}");
}

#[test]
fn files_of_other_programs_are_ignored() {
    let (disk, all) = sample();
    disk.put("seg-copy.log", b"text");
    disk.put("snap-copy.snap", b"text");
    let saved = salvage(disk.directory(), false).unwrap();
    assert!(saved.is_whole);
    assert_eq!(contents(&saved.storage), all);
    assert!(disk.names().contains(&String::from("seg-copy.log")), "the directory is only read");
}

#[test]
fn a_missing_last_segment_is_a_loss() {
    let (disk, all) = sample();
    disk.delete(names_with(&disk, "seg-").last().unwrap());
    assert_eq!(entries_after_loss(&disk), all[..8]);
}

#[test]
fn a_missing_segment_ends_the_log() {
    let (disk, all) = sample();
    disk.delete(SECOND);
    assert_eq!(entries_after_loss(&disk), all[..4]);
}

#[test]
fn the_log_replaces_a_snapshot_that_was_cut_short() {
    let (disk, mut storage) = new_sole_voter(3);
    let all = contents(&storage);
    take_snapshot(&mut storage, id(1, 2), &[7; 20_000], false).unwrap();
    drop(storage);
    let name = snapshot_name(id(1, 2));
    disk.put(&name, &disk.bytes(&name)[..8192]);

    let saved = salvage(disk.directory(), false).unwrap();
    assert!(saved.is_whole);
    assert_eq!(contents(&saved.storage), all);
}

#[test]
fn the_data_of_a_removed_node_is_stale() {
    let (disk, mut storage) = new_sole_voter(3);
    storage.set_removed(true).unwrap();
    drop(storage);
    assert!(refusal(&disk, false).contains("add --stale"));

    let saved = salvage(disk.directory(), true).unwrap();
    assert_eq!(saved.doubts, ["the cluster has removed this node, or continued without this data"]);
    assert_eq!(contents(&saved.storage).len(), 3);
}

#[test]
fn a_segment_that_has_lost_only_unused_space_gives_all_entries() {
    let (disk, all) = sample();
    let last = names_with(&disk, "seg-").pop().unwrap();
    let bytes = disk.bytes(&last);
    disk.put(&last, &bytes[..bytes.len() - 8]);
    assert!(salvage(disk.directory(), false).is_err());

    let saved = salvage(disk.directory(), true).unwrap();
    assert_eq!(contents(&saved.storage), all);
    assert!(saved.doubts[0].contains("has only"), "{:?}", saved.doubts);
}

#[test]
fn a_segment_that_is_cut_in_an_entry_gives_the_entries_before_it() {
    let (disk, all) = sample();
    let bytes = disk.bytes(SECOND);
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    disk.put(SECOND, &bytes[..end - 100]);
    assert_eq!(entries_after_loss(&disk), all[..7]);
}
