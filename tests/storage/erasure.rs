//! An erasure leaves nothing of earlier entries and snapshots in any file.

use std::sync::Arc;

use keva::node::raft::storage::{
    ErasureStage, NodeStorage, Purpose, SnapshotMeta, SnapshotProgress, Storage, StorageError,
};
use keva::node::raft::types::Index;

use crate::helpers::{cut_everywhere, id, leave_space, names_with, new_node, sync_fully};
use support::sim_disk::SimDisk;
use support::storage_fixture::{SimStorage, append, contents, must_open, open, take_snapshot};

const SECRET: &[u8] = b"leaked-password";

/// A node that has the secret in its log, its snapshot, its spare files, and the file for its next snapshot.
fn node_with_secret() -> (SimDisk, SimStorage) {
    let (disk, mut storage) = new_node(1);
    for _ in 0..2 {
        for _ in 0..12 {
            append(&mut storage, 1, &SECRET.repeat(60)).unwrap();
        }
        storage.sync().unwrap();
        let last = id(1, storage.last_index().0 - 1);
        take_snapshot(&mut storage, last, &SECRET.repeat(200), false).unwrap();
    }
    sync_fully(&mut storage);
    for kind in ["seg-", "snap-", "spare-", "snapshot.tmp"] {
        assert!(disk.files_with(SECRET).iter().any(|name| name.starts_with(kind)), "{kind}");
    }
    (disk, storage)
}

/// Runs a whole erasure, with `between` after each step. Returns how many snapshots it needed.
fn erase(
    storage: &mut SimStorage,
    between: impl FnMut(&mut SimStorage) -> Result<(), StorageError>,
) -> Result<u32, StorageError> {
    storage.set_erasure_due(true)?;
    storage.begin_erasure(storage.last_index());
    finish_erasure(storage, between)
}

fn finish_erasure(
    storage: &mut SimStorage,
    mut between: impl FnMut(&mut SimStorage) -> Result<(), StorageError>,
) -> Result<u32, StorageError> {
    let mut snapshots = 0;
    for _ in 0..20 {
        storage.maintain(false)?;
        for _ in 0..10 {
            storage.prepare()?;
            between(storage)?;
        }
        storage.sync()?;
        match storage.erasure_stage() {
            ErasureStage::NeedsSnapshot(index) | ErasureStage::LacksFile(index) => {
                let mut progress = take_snapshot(storage, id(1, index.0), b"a short state", false)?;
                while progress == SnapshotProgress::More {
                    between(storage)?;
                    progress = storage.finish_snapshot(None)?;
                }
                snapshots += 1;
            }
            ErasureStage::Working => {}
            ErasureStage::Idle => {
                storage.set_erasure_due(false)?;
                return Ok(snapshots);
            }
        }
    }
    panic!("the erasure does not end: {:?}", storage.erasure_stage());
}

#[test]
fn one_snapshot_is_enough_while_entries_arrive() {
    let (disk, mut storage) = node_with_secret();
    let last_before = storage.last_index();
    assert_eq!(erase(&mut storage, |storage| append(storage, 1, b"later")).unwrap(), 1);
    assert_eq!(disk.files_with(SECRET), [""; 0]);

    let later = contents(&storage);
    assert!(storage.log_start().index >= last_before && later.len() > 10);
    drop(storage);
    disk.crash_losing_all();
    assert_eq!(disk.files_with(SECRET), [""; 0]);
    assert_eq!(contents(&must_open(&disk, 2)), later);
}

/// Large entries need new segments before the erasure has overwritten the spare files.
#[test]
fn a_used_file_becomes_a_segment_only_on_a_full_disk_and_does_not_stay() {
    for is_full in [false, true] {
        let (disk, mut storage) = node_with_secret();
        storage.set_erasure_due(true).unwrap();
        storage.begin_erasure(storage.last_index());
        if is_full {
            leave_space(&disk, 0);
        }
        append(&mut storage, 1, &[1; 2_100]).unwrap();
        append(&mut storage, 1, &[2; 2_100]).unwrap();
        storage.sync().unwrap();
        let newest = names_with(&disk, "seg-").pop().unwrap();
        assert_eq!(disk.files_with(SECRET).contains(&newest), is_full);

        finish_erasure(&mut storage, |_| Ok(())).unwrap();
        assert_eq!(disk.files_with(SECRET), [""; 0]);
    }
}

/// The background helper works at once, and the log's helper only at a sync.
#[test]
fn after_a_power_cut_the_secret_is_gone_or_an_erasure_follows() {
    let (disk, storage) = node_with_secret();
    let last_index = storage.last_index();
    let first_snapshot = storage.snapshot();
    drop(storage);

    let action = |disk: &SimDisk| {
        let (mut storage, _) = open(disk, 2)?;
        storage.start_helper(Arc::new(|| {}))?;
        let work = |storage: &mut SimStorage| {
            while storage.is_writing_snapshot()? {
                let (number, _) = disk.waiting_work().pop().unwrap();
                disk.work(number);
            }
            Ok(())
        };
        erase(&mut storage, work)?;
        work(&mut storage)
    };
    cut_everywhere(&disk, action, |disk, _, what| {
        let mut storage = must_open(disk, 3);
        assert!(!storage.has_set_aside() && storage.last_index() == last_index, "{what}");
        // The node applies the last entry again, unless a snapshot covers it.
        if storage.is_erasure_due() || storage.snapshot() == first_snapshot {
            erase(&mut storage, |_| Ok(())).unwrap();
        }
        assert_eq!(disk.files_with(SECRET), [""; 0], "{what}");
    });
}

/// The disk gives no freed space back, as when other users have taken more than was free.
#[test]
fn a_full_disk_is_erased_and_keeps_its_files() {
    let (disk, mut storage) = node_with_secret();
    leave_space(&disk, 0);
    while storage.reserve(1_000, Purpose::Growth).unwrap() {
        append(&mut storage, 1, &SECRET.repeat(60)).unwrap();
    }
    sync_fully(&mut storage);

    erase(&mut storage, |_| {
        leave_space(&disk, 0);
        Ok(())
    })
    .unwrap();
    assert_eq!(disk.files_with(SECRET), [""; 0]);
    assert!(storage.reserve(0, Purpose::Essential).unwrap());
    append(&mut storage, 1, b"a deletion").unwrap();
    storage.sync().unwrap();
    assert!(storage.begin_snapshot(id(1, storage.last_index().0), 10).unwrap());
}

#[test]
fn a_disk_does_not_count_as_full_because_an_erasure_wants_a_file() {
    let (disk, mut storage) = new_node(1);
    append(&mut storage, 1, SECRET).unwrap();
    storage.prepare().unwrap();
    leave_space(&disk, 0);
    storage.set_erasure_due(true).unwrap();
    storage.begin_erasure(Index(1));
    storage.maintain(true).unwrap();
    storage.prepare().unwrap();
    assert!(!storage.is_full() && storage.reserve(100, Purpose::Growth).unwrap());
}

/// The leader has erased the secret, and sends a shorter snapshot, while the disk still writes the first one.
#[test]
fn nothing_stays_of_a_snapshot_that_a_new_node_has_received_in_part() {
    let (disk, mut storage) = new_node(1);
    storage.start_helper(Arc::new(|| {})).unwrap();
    assert!(storage.begin_snapshot(id(1, 50), 9_000).unwrap());
    storage.append_snapshot(&SECRET.repeat(500)).unwrap();
    assert!(storage.begin_snapshot(id(1, 100), 5).unwrap());
    storage.append_snapshot(b"short").unwrap();

    let expected = SnapshotMeta { last: id(1, 100), bytes: 5, crc: crc32c::crc32c(b"short") };
    while storage.finish_snapshot(Some(expected)).unwrap() == SnapshotProgress::More {
        let (number, _) = disk.waiting_work().pop().unwrap();
        disk.work(number);
    }
    assert_eq!((storage.snapshot(), disk.files_with(SECRET)), (Some(expected), Vec::new()));
}

/// The node never sees the entries that the leader's snapshot covers.
#[test]
fn a_received_snapshot_makes_an_erasure_due() {
    let (disk, mut storage) = node_with_secret();
    take_snapshot(&mut storage, id(1, 100), b"a short state", true).unwrap();
    drop(storage);
    disk.crash_losing_all();
    let mut storage = must_open(&disk, 2);
    assert!(storage.is_erasure_due());
    assert_eq!(erase(&mut storage, |_| Ok(())).unwrap(), 0);
    assert_eq!((disk.files_with(SECRET), storage.last_index()), (Vec::new(), Index(100)));
}
