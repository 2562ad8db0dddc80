//! Damaged, missing and misplaced snapshots are reported. The log replaces them where it can.

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::raft::storage::Storage;
use keva::node::raft::types::Index;
use keva::node::storage::{DataDir, LogStorage, StorageOptions};

use crate::helpers::{content, damage, id, new_sole_voter, refusal, snapshot_name};
use support::sim_disk::SimDisk;
use support::storage_fixture::{
    append, append_synced, contents, must_open, open, options, set_term, snapshot_contents, take_snapshot,
};

fn damaged(disk: &SimDisk) -> String {
    let (file, _, detail) = damage(disk);
    format!("{file}: {detail}")
}

/// A disk with a snapshot up to entry 18 and the log from 13 to 22.
fn sample() -> (SimDisk, Vec<u8>) {
    let (disk, mut storage) = new_sole_voter(22);
    let all = content(SNAPSHOT_CHUNK_BYTES + 100, 10);
    take_snapshot(&mut storage, id(1, 18), &all, false).unwrap();
    storage.sync().unwrap();
    drop(storage);
    (disk, all)
}

/// A flipped bit in the header, the content or the checksum table is found. Bytes after the table do not matter.
#[test]
fn a_flipped_bit_is_found() {
    let (disk, all) = sample();
    let name = snapshot_name(id(1, 18));
    let table = (4096 + all.len()).next_multiple_of(8);
    let places = (0..4096).chain((4096..4096 + all.len()).step_by(4099)).chain(table..table + 8);
    for place in places {
        let copy = disk.fork();
        copy.flip(&name, place, 1 << (place % 8));
        let text = damaged(&copy);
        assert!(text.contains(&name), "{text}");
    }
    assert!(disk.len_of(&name) > table + 8);
    disk.flip(&name, table + 8, 1);
    assert_eq!(snapshot_contents(&must_open(&disk, 2)), Some((id(1, 18), all)));
}

/// A read detects bytes that changed under a running node.
#[test]
fn a_read_checks_what_it_reads() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = DataDir::open(scratch.path()).unwrap();
    let mut storage = LogStorage::open(directory, options(1)).unwrap().0;
    set_term(&mut storage, 1);
    append_synced(&mut storage, 1, &[b"one"]);
    let all = content(2 * SNAPSHOT_CHUNK_BYTES, 11);
    take_snapshot(&mut storage, id(1, 1), &all, false).unwrap();
    assert_eq!(snapshot_contents(&storage).unwrap().1, all);
    let path = scratch.path().join(snapshot_name(id(1, 1)));
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    let place = 4096 + SNAPSHOT_CHUNK_BYTES + 5;
    std::os::unix::fs::FileExt::write_all_at(&file, &[!all[SNAPSHOT_CHUNK_BYTES + 5]], place as u64).unwrap();
    assert!(storage.read_snapshot(0, 10).is_ok());
    let error = storage.read_snapshot(SNAPSHOT_CHUNK_BYTES as u64, 10).unwrap_err();
    assert!(error.to_string().contains("the chunk at byte 262144 of"), "{error}");
}

/// This works while the log still reaches back to the previous snapshot.
#[test]
fn the_previous_snapshot_replaces_a_damaged_one() {
    let (disk, mut storage) = new_sole_voter(14);
    take_snapshot(&mut storage, id(1, 2), b"two", false).unwrap();
    let (older, name) = (disk.bytes(&snapshot_name(id(1, 2))), snapshot_name(id(1, 4)));
    take_snapshot(&mut storage, id(1, 4), b"four", false).unwrap();
    assert_eq!(storage.log_start(), id(0, 0), "the margin keeps the whole log");
    let all = contents(&storage);
    drop(storage);
    disk.put(&snapshot_name(id(1, 2)), &older);
    // Both exist: the newest is used, and the other is removed.
    let both = disk.fork();
    let (storage, report) = open(&both, 2).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((id(1, 4), b"four".to_vec())));
    assert_eq!(report.removed, [snapshot_name(id(1, 2))]);
    // The newest is damaged.
    disk.flip(&name, 4096, 1);
    let (storage, report) = open(&disk, 2).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((id(1, 2), b"two".to_vec())));
    assert_eq!(contents(&storage), all);
    let text = report.to_string();
    assert!(text.contains("newest damaged") && report.removed == [name.clone()], "{text}");
    // Without the previous snapshot, a log that starts at entry 1 is enough.
    let alone = both.fork();
    alone.flip(&name, 4096, 1);
    let storage = must_open(&alone, 2);
    assert_eq!((storage.snapshot(), contents(&storage)), (None, all));

    // A log that starts after the previous snapshot is not enough.
    let (disk, _) = sample();
    disk.put(&snapshot_name(id(1, 2)), &older);
    disk.flip(&snapshot_name(id(1, 18)), 4096, 1);
    let text = damaged(&disk);
    assert!(text.contains(&snapshot_name(id(1, 18))) && text.contains("up to entry 18"), "{text}");
}

/// A gap between the snapshot and the log is always reported.
#[test]
fn a_gap() {
    let (disk, _) = sample();
    let without = |names: &[&str]| {
        let copy = disk.fork();
        names.iter().for_each(|name| copy.delete(name));
        copy
    };
    let snapshot = snapshot_name(id(1, 18));
    let text = damaged(&without(&[&snapshot]));
    assert!(text.contains("begins with entry 13, but entry 1 is needed"), "{text}");
    // A missing segment matters only if it has entries after the snapshot.
    let storage = must_open(&without(&["seg-0000000004.log"]), 2);
    assert_eq!((storage.log_start(), storage.last_index()), (id(1, 16), Index(22)));
    let text = damaged(&without(&["seg-0000000004.log", "seg-0000000005.log"]));
    assert!(text.contains("begins with entry 21 after 20@1") && text.contains(&snapshot), "{text}");
    let text = damaged(&without(&["seg-0000000006.log"]));
    assert!(text.contains("the file is missing"), "{text}");
}

/// A damaged segment that the snapshot covers completely is simply removed.
#[test]
fn damage_under_the_snapshot() {
    type Spoil = fn(&SimDisk, &str);
    let kinds: [(Spoil, &str); 2] = [
        (|disk, name| disk.flip(name, 4096 + 100, 1), "the entries 17 to 20 cannot be read"),
        (|disk, name| disk.make_unreadable(name, 4096 + 100), "the disk cannot read it"),
    ];
    for (spoil, text) in kinds {
        let (disk, _) = sample();
        let covered = "seg-0000000004.log";
        spoil(&disk, covered);
        let (storage, report) = open(&disk, 2).unwrap();
        assert_eq!((storage.log_start(), contents(&storage).len()), (id(1, 16), 6));
        assert_eq!(report.removed.first().map(String::as_str), Some(covered));
        assert!(!disk.names().contains(&covered.to_owned()));
        // Damage in a partly covered segment is a loss.
        let (disk, _) = sample();
        spoil(&disk, "seg-0000000005.log");
        assert!(damaged(&disk).contains(text));
    }
}

/// A snapshot of another node, one with a wrong name, and one without the other files of its directory.
#[test]
fn snapshots_in_the_wrong_place() {
    let (disk, _) = sample();
    let name = snapshot_name(id(1, 18));
    let other = SimDisk::default();
    let other_node = StorageOptions { identity: "b".into(), ..options(2) };
    let mut foreign = LogStorage::open(other.directory(), other_node).unwrap().0;
    set_term(&mut foreign, 1);
    append(&mut foreign, 1, b"one").unwrap();
    take_snapshot(&mut foreign, id(1, 1), b"foreign", false).unwrap();
    let copy = disk.fork();
    copy.put(&name, &other.bytes(&snapshot_name(id(1, 1))));
    assert!(refusal(&copy).contains("belongs to another working directory"));
    let copy = disk.fork();
    let moved = SimDisk::default();
    for file in disk.names() {
        let as_named = if file == name { snapshot_name(id(1, 21)) } else { file.clone() };
        moved.put(&as_named, &disk.bytes(&file));
    }
    assert!(refusal(&moved).contains("under a wrong name"));
    // The disk has put a block in the wrong place: the other snapshot is good.
    copy.put(&snapshot_name(id(1, 21)), &disk.bytes(&name));
    assert!(open(&copy, 9).is_ok());
    let copy = disk.fork();
    copy.put("snap-18-1.snap", b"");
    assert!(refusal(&copy).contains("not a name that Keva gives"));
    for gone in [&["keva.id"][..], &["hard-state"], &["keva.id", "hard-state"]] {
        let copy = disk.fork();
        gone.iter().for_each(|name| copy.delete(name));
        for segment in disk.names().iter().filter(|name| name.starts_with("seg-")) {
            copy.delete(segment);
        }
        refusal(&copy);
    }
}
