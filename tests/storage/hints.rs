//! `keva.hints`: what a start learns from it, also when the log has lost its end.

use keva::node::raft::entry::{EntryKind, encode_entry};
use keva::node::raft::members::Configuration;
use keva::node::raft::storage::{FileRights, NodeStorage, Storage, lost_entry};
use keva::node::raft::types::{ClusterId, Index, NodeId};
use keva::node::storage::{check_files, salvage};

use crate::helpers::{FIRST, id, refusal};
use support::members::member;
use support::sim_disk::SimDisk;
use support::storage_fixture::{SimStorage, append_synced, must_open, set_term, take_snapshot};

const NAME: &str = "keva.hints";
const RIGHTS: FileRights = FileRights { digest: [7; 32], cluster: ClusterId(5), since: Index(2) };
/// Where the record of the second entry begins. A record with one byte of payload takes 64 bytes.
const SECOND_RECORD: usize = 4096 + 64;

/// The disk of the node that `seed` chooses, with three entries of `term`. The hint names the second.
fn hinted_disk(seed: u64, term: u64) -> SimDisk {
    hinted_node(seed, term).0
}

/// Like [`hinted_disk`], with the node still running.
fn hinted_node(seed: u64, term: u64) -> (SimDisk, SimStorage) {
    let disk = SimDisk::default();
    let mut storage = must_open(&disk, seed);
    set_term(&mut storage, term);
    append_synced(&mut storage, term, &[b"a", b"b", b"c"]);
    storage.hint_committed(Index(2));
    storage.maintain(true).unwrap();
    (disk, storage)
}

/// Removes the hinted entry and the one after it, but for the first bytes of its record.
fn lose_tail(disk: &SimDisk) {
    disk.overwrite(FIRST, SECOND_RECORD + 8, &[0; 200]);
}

fn damaged_disk(term: u64) -> SimDisk {
    let disk = hinted_disk(1, term);
    lose_tail(&disk);
    disk
}

#[test]
fn only_an_intact_hint_for_this_log_counts() {
    let commit_with = |hint: &[u8]| {
        let disk = hinted_disk(1, 1);
        disk.put(NAME, hint);
        must_open(&disk, 2).hard_state().commit_index
    };
    let hint = hinted_disk(1, 1).bytes(NAME);
    assert_eq!(commit_with(&hint), Index(2));
    assert_eq!(commit_with(&hinted_disk(1, 2).bytes(NAME)), Index(0), "another term");
    assert_eq!(commit_with(&hinted_disk(9, 1).bytes(NAME)), Index(0), "another node");

    for position in 0..hint.len() {
        let mut damaged = hint.clone();
        damaged[position] ^= 1;
        assert_eq!(commit_with(&damaged), Index(0), "byte {position}");
        assert_eq!(commit_with(&hint[..position]), Index(0), "{position} bytes");
    }
}

#[test]
fn rights_reach_only_the_next_process() {
    let disk = hinted_disk(1, 1);
    let mut storage = must_open(&disk, 2);
    storage.hint_rights(RIGHTS);
    storage.close().unwrap();

    assert_eq!(must_open(&disk, 3).previous_rights(), Some(RIGHTS));
    assert_eq!(must_open(&disk, 4).previous_rights(), None);
}

#[test]
fn new_rights_keep_the_commit_hint() {
    let (disk, mut storage) = hinted_node(1, 1);
    storage.hint_rights(RIGHTS);
    storage.maintain(true).unwrap();
    drop(storage);

    let storage = must_open(&disk, 3);
    assert!(storage.previous_rights().is_some());
    assert_eq!(storage.hard_state().commit_index, Index(2));
}

#[test]
fn a_lost_tail_is_known_and_the_rest_stays_committed() {
    let disk = hinted_disk(1, 1);
    let owner = must_open(&disk.fork(), 2).node_id();
    lose_tail(&disk);

    let storage = must_open(&disk, 2);
    assert_eq!(lost_entry(&storage), Some(id(1, 2)));
    assert_eq!(storage.node_id(), owner);
    assert_eq!(storage.hard_state().commit_index, Index(1));
}

/// A second power cut could tear any write of the file.
#[test]
fn the_hint_is_not_written_until_the_lost_entry_is_durable_again() {
    let disk = damaged_disk(1);
    let hint = disk.bytes(NAME);
    let mut storage = must_open(&disk, 2);
    storage.hint_rights(RIGHTS);
    storage.hint_committed(Index(1));
    storage.maintain(true).unwrap();
    assert_eq!(disk.bytes(NAME), hint);

    append_synced(&mut storage, 1, &[b"b"]);
    assert_eq!(lost_entry(&storage), None);
    storage.hint_committed(Index(2));
    storage.maintain(true).unwrap();
    drop(storage);
    assert_eq!(must_open(&disk, 3).previous_rights(), Some(RIGHTS));
}

/// `keva recover` writes such a snapshot. Its term is below the hint's if the files are copies from different times.
#[test]
fn a_snapshot_beyond_the_hint_ends_the_loss() {
    let disk = damaged_disk(1);
    disk.put(NAME, &hinted_disk(1, 5).bytes(NAME));
    let mut storage = must_open(&disk, 2);
    assert_eq!(lost_entry(&storage), Some(id(5, 2)));
    set_term(&mut storage, 2);
    take_snapshot(&mut storage, id(2, 1_000), b"state", true).unwrap();
    drop(storage);

    assert_eq!(lost_entry(&must_open(&disk, 3)), None);
}

/// A release without hints may have continued on the shorter log.
#[test]
fn an_entry_of_a_later_term_replaces_a_hint_with_a_higher_index() {
    let (disk, mut storage) = hinted_node(1, 1);
    set_term(&mut storage, 2);
    storage.truncate_suffix(Index(0)).unwrap();
    append_synced(&mut storage, 2, &[b"other"]);
    drop(storage);

    let mut storage = must_open(&disk, 2);
    assert_eq!(lost_entry(&storage), None);
    storage.hint_committed(Index(1));
    storage.maintain(true).unwrap();
    assert_eq!(storage.hinted_commit(), id(2, 1));
}

/// The damaged disk of a node whose snapshot lists it and `others` further members.
fn damaged_member(others: u64) -> SimDisk {
    damaged_node(|own_id| (1..=others).map(NodeId).chain([own_id]).collect())
}

/// The damaged disk of a node whose snapshot lists the members that `ids` returns for the node's own ID.
fn damaged_node(ids: impl Fn(NodeId) -> Vec<NodeId>) -> SimDisk {
    let (disk, mut storage) = hinted_node(1, 1);
    let members = ids(storage.node_id()).into_iter().map(|id| member(id, 1_000)).collect();
    let configuration = Configuration::new(ClusterId(7), None, members);
    let mut content = Vec::new();
    encode_entry(id(1, 1), EntryKind::Configuration, &configuration.encode(), &mut content);
    take_snapshot(&mut storage, id(1, 1), &content, false).unwrap();
    lose_tail(&disk);
    disk
}

#[test]
fn only_a_node_without_other_members_refuses_and_keeps_the_torn_bytes() {
    assert_eq!(lost_entry(&must_open(&damaged_member(1), 2)), Some(id(1, 2)));

    let disk = damaged_member(0);
    let log = disk.bytes(FIRST);
    assert!(refusal(&disk).contains("keva recover --working-directory"));
    assert!(disk.bytes(FIRST) == log, "the start has changed the log");
}

#[test]
fn a_new_node_that_knows_only_the_founder_starts() {
    let disk = damaged_node(|_| vec![NodeId(1)]);
    assert_eq!(lost_entry(&must_open(&disk, 2)), Some(id(1, 2)));
}

#[test]
fn a_lost_tail_is_damage_for_a_check_and_a_backup() {
    let disk = damaged_disk(1);
    let report = check_files(disk.directory(), false).unwrap();
    assert!(report.problems[0].contains("ends with entry 1, but"), "{report}");

    assert!(salvage(disk.directory(), false).is_err());
    let saved = salvage(disk.directory(), true).unwrap();
    assert!(!saved.is_whole);
    assert_eq!(saved.damage, report.problems);
}

#[test]
fn a_check_names_a_damaged_hints_file() {
    let intact = hinted_disk(1, 1).bytes(NAME);
    let mut flipped = intact.clone();
    flipped[48] ^= 1;
    for content in [&flipped[..], &[0xff; 120], &intact[..60]] {
        let disk = damaged_disk(1);
        disk.put(NAME, content);
        let report = check_files(disk.directory(), false).unwrap();
        assert!(report.problems[0].contains("keva.hints is damaged"), "{report}");
    }
}

#[test]
fn what_a_power_cut_leaves_of_the_hints_is_no_damage() {
    for content in [&[][..], &[0; 120], &hinted_disk(9, 1).bytes(NAME)] {
        let disk = hinted_disk(1, 1);
        disk.put(NAME, content);
        let report = check_files(disk.directory(), false).unwrap();
        assert!(report.is_sound(), "{report}");
    }
}

#[test]
fn an_idle_node_replaces_a_damaged_hints_file() {
    let disk = hinted_disk(1, 1);
    disk.put(NAME, &[0xff; 120]);
    let mut storage = must_open(&disk, 2);
    storage.maintain(true).unwrap();
    storage.close().unwrap();
    let report = check_files(disk.directory(), false).unwrap();
    assert!(report.is_sound(), "{report}");
}
