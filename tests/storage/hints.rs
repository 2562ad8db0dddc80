//! `keva.hints`: a start believes it only where it fits the other files.

use keva::raft::storage::{FileRights, NodeStorage, Storage};
use keva::raft::types::{ClusterId, Index};

use support::sim_disk::SimDisk;
use support::storage_fixture::{SimStorage, append_synced, must_open, set_term};

const NAME: &str = "keva.hints";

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
    let rights = FileRights { digest: [7; 32], cluster: ClusterId(5), since: Index(2) };
    let disk = hinted_disk(1, 1);
    let mut storage = must_open(&disk, 2);
    storage.hint_rights(rights);
    storage.close().unwrap();

    assert_eq!(must_open(&disk, 3).previous_rights(), Some(rights));
    assert_eq!(must_open(&disk, 4).previous_rights(), None);
}

#[test]
fn new_rights_keep_the_commit_hint() {
    let (disk, mut storage) = hinted_node(1, 1);
    storage.hint_rights(FileRights { digest: [7; 32], cluster: ClusterId(5), since: Index(2) });
    storage.maintain(true).unwrap();
    drop(storage);

    let storage = must_open(&disk, 3);
    assert!(storage.previous_rights().is_some());
    assert_eq!(storage.hard_state().commit_index, Index(2));
}
