//! Snapshots on disk: crashes at every step of taking or installing one, full disks, and log compaction.

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::raft::storage::{NodeStorage, SnapshotProgress, Storage, StorageError};
use keva::node::raft::types::{Index, Term};

use crate::helpers::{content, id, leave_space, new_sole_voter, snapshot_name};
use support::sim_disk::Faults;
use support::storage_driver::Driver;
use support::storage_fixture::{contents, must_open, open, snapshot_contents, take_snapshot};

/// What is done to a storage that holds 14 entries in four segments, the last two of them not yet durable.
type Story = fn(&mut Driver) -> Result<(), StorageError>;

fn own_snapshot(driver: &mut Driver) -> Result<(), StorageError> {
    driver.take_snapshot(id(1, 12), &content(700, 1), false)
}

fn install_over_another_log(driver: &mut Driver) -> Result<(), StorageError> {
    driver.take_snapshot(id(2, 13), &content(5000, 2), true)?;
    driver.append(b"after it")?;
    driver.storage().sync()
}

fn install_over_a_shorter_log(driver: &mut Driver) -> Result<(), StorageError> {
    driver.take_snapshot(id(2, 40), &content(300_000, 3), true)?;
    driver.append(b"after it")?;
    driver.storage().sync()
}

fn install_into_the_same_log(driver: &mut Driver) -> Result<(), StorageError> {
    driver.take_snapshot(id(1, 13), &content(10, 4), true)
}

/// Segment and snapshot files are reused with their old content.
fn files_used_again(driver: &mut Driver) -> Result<(), StorageError> {
    driver.take_snapshot(id(1, 9), &content(3000, 5), false)?;
    driver.storage().prepare()?;
    for number in 0..9 {
        driver.append(&[number; 970])?;
    }
    driver.storage().sync()?;
    driver.settle();
    driver.take_snapshot(id(2, 20), &content(2900, 6), false)?;
    driver.storage().prepare()?;
    driver.append(&[99; 970])?;
    driver.take_snapshot(id(2, 24), &content(2950, 7), false)
}

fn prepare_story(driver: &mut Driver) {
    driver.set_hard_state(1).unwrap();
    for number in 0..12 {
        driver.append(&[number; 970]).unwrap();
    }
    driver.storage().sync().unwrap();
    driver.settle();
    for number in 12..14 {
        driver.append(&[number; 970]).unwrap();
    }
    driver.set_hard_state(2).unwrap();
}

/// A crash at every disk operation of each story leaves the old state or the new one, and
/// a storage that works.
#[test]
fn a_crash_at_every_disk_operation_of_a_snapshot() {
    let stories: [(&str, Story); 5] = [
        ("own", own_snapshot),
        ("over another log", install_over_another_log),
        ("over a shorter log", install_over_a_shorter_log),
        ("into the same log", install_into_the_same_log),
        ("files used again", files_used_again),
    ];
    for (name, story) in stories {
        let mut points = 0;
        for crash_at in 0.. {
            let unfinished = (0..12).filter(|seed| !crash_in(story, crash_at, *seed)).count();
            points = crash_at;
            if unfinished == 0 {
                break;
            }
        }
        assert!(points > 6, "{name}: only {points} operations");
    }
}

/// Returns whether the story finished before the crash.
fn crash_in(story: Story, crash_at: u64, seed: u64) -> bool {
    let mut driver = Driver::new(seed, Faults::default());
    prepare_story(&mut driver);
    driver.disk.set_faults(Faults {
        crash_at: Some(driver.disk.operations() + crash_at),
        crash_after: seed % 4 >= 2,
        ..Faults::default()
    });
    let finished = story(&mut driver).is_ok();
    if finished {
        driver.compare();
    }
    driver.restart(true);
    for _ in 0..3 {
        driver.operate().unwrap();
        driver.compare();
    }
    driver.storage().sync().unwrap();
    driver.settle();
    driver.restart(true);
    finished
}

/// Segments that the snapshot covers are removed, except for the margin. Their files become spares.
#[test]
fn covered_segments_are_removed() {
    let (disk, mut storage) = new_sole_voter(22);
    assert_eq!(disk.names().len(), 2 + 6, "{:?}", disk.names());
    assert_eq!(storage.log_bytes(), 5 * 8192 + 2 * 1024);
    take_snapshot(&mut storage, id(1, 18), b"the first eighteen", false).unwrap();
    // Two entries of the segment 17-20 and those of 13-16 are the margin.
    assert_eq!(storage.log_start(), id(1, 12));
    assert_eq!((storage.term(Index(12)), storage.term(Index(11))), (Some(Term(1)), None));
    assert_eq!(storage.log_bytes(), 4 * 1024);
    let names: Vec<_> = disk.names().into_iter().filter(|name| !name.starts_with("seg-")).collect();
    let used = ["spare-6.tmp", "spare-7.tmp", "spare-8.tmp"];
    assert_eq!(names[..3], ["hard-state", "keva.id", &snapshot_name(id(1, 18))]);
    assert_eq!(names[3..], used);
    let kept = contents(&storage);
    assert_eq!(kept.len(), 10);
    drop(storage);
    let (storage, report) = open(&disk, 2).unwrap();
    assert_eq!(contents(&storage), kept);
    assert_eq!(snapshot_contents(&storage), Some((id(1, 18), b"the first eighteen".to_vec())));
    let text = report.to_string();
    assert!(
        text.starts_with("recovered 10 entries in 3 segments and a snapshot up to entry 18 after"),
        "{text}"
    );
}

/// The previous snapshot's file is reused for the next one. Without it, a full disk is reported at once. A received
/// snapshot is refused while there is no space for the log after it.
#[test]
fn a_full_disk() {
    let full = Faults { free_bytes: Some(0), ..Faults::default() };
    let (disk, mut storage) = new_sole_voter(14);
    disk.set_faults(full.clone());
    assert!(!storage.begin_snapshot(id(1, 5), 3000).unwrap());
    assert!(storage.snapshot_draft().is_none());
    disk.set_faults(Faults::default());
    take_snapshot(&mut storage, id(1, 5), &content(3000, 1), false).unwrap();
    take_snapshot(&mut storage, id(1, 6), &content(3000, 2), false).unwrap();
    disk.set_faults(full.clone());
    take_snapshot(&mut storage, id(1, 7), &content(3100, 3), false).unwrap();
    assert!(!storage.begin_snapshot(id(1, 8), 2 << 20).unwrap(), "too large for the old file");
    assert_eq!(snapshot_contents(&storage), Some((id(1, 7), content(3100, 3))));
    // The reserve outlives a restart.
    disk.set_faults(Faults::default());
    take_snapshot(&mut storage, id(1, 8), &content(3000, 4), false).unwrap();
    take_snapshot(&mut storage, id(1, 9), &content(3000, 5), false).unwrap();
    drop(storage);
    let mut storage = must_open(&disk, 2);
    disk.set_faults(full.clone());
    take_snapshot(&mut storage, id(1, 10), &content(3000, 6), false).unwrap();

    let (disk, mut storage) = new_sole_voter(3);
    leave_space(&disk, 8000);
    assert!(!storage.begin_snapshot(id(1, 50), 100).unwrap(), "no space for the segment after it");
    assert!(storage.begin_snapshot(id(1, 3), 100).unwrap());
}

/// A snapshot of any length is read back part by part as it was written, however it was written.
#[test]
fn many_chunks() {
    let (disk, mut storage) = new_sole_voter(2);
    let all = content(5 * SNAPSHOT_CHUNK_BYTES + 77, 8);
    assert!(storage.begin_snapshot(id(1, 2), all.len() as u64).unwrap());
    let syncs = disk.syncs();
    for part in all.chunks(100_003) {
        storage.append_snapshot(part).unwrap();
    }
    assert_eq!(disk.syncs() - syncs, (all.len() / SNAPSHOT_CHUNK_BYTES) as u64, "no sync has more to write");
    let SnapshotProgress::Done(meta) = storage.finish_snapshot(None).unwrap() else {
        panic!("without a helper it is done at once")
    };
    assert_eq!((meta.last, meta.bytes), (id(1, 2), all.len() as u64));
    assert_eq!(snapshot_contents(&storage), Some((id(1, 2), all.clone())));
    drop(storage);
    disk.crash_losing_all();
    assert_eq!(snapshot_contents(&must_open(&disk, 2)), Some((id(1, 2), all)));
}

/// A write error of the disk is found before the snapshot is used, and only the draft is lost.
#[test]
fn a_draft_is_read_back() {
    let all = content(5 * SNAPSHOT_CHUNK_BYTES, 9);
    for place in [4096 + 10, 4096 + 4 * SNAPSHOT_CHUNK_BYTES + 10] {
        let (disk, mut storage) = new_sole_voter(14);
        take_snapshot(&mut storage, id(1, 3), b"before", false).unwrap();
        let names = disk.names();
        assert!(storage.begin_snapshot(id(1, 12), all.len() as u64).unwrap());
        // Whole chunks are read back at once.
        let (first, rest) = all.split_at(place + 100);
        storage.append_snapshot(first).unwrap();
        disk.flip("snapshot.tmp", place, 1);
        storage.append_snapshot(rest).unwrap();
        let progress = storage.finish_snapshot(None).unwrap();
        assert_eq!(progress, SnapshotProgress::Damaged, "byte {place}");
        assert!(storage.snapshot_draft().is_none());
        assert_eq!(snapshot_contents(&storage), Some((id(1, 3), b"before".to_vec())));
        // The bad file stays until the next draft has a different one.
        let left: Vec<_> = disk.names().into_iter().filter(|name| name != "snapshot.tmp").collect();
        assert_eq!((left, contents(&storage).len()), (names, 14));
        take_snapshot(&mut storage, id(1, 12), &all, false).unwrap();
    }
}

/// What a snapshot covers is committed.
#[test]
#[should_panic(expected = "entry 3 is in a snapshot and must stay")]
fn covered_entries_are_not_removed() {
    let (_, mut storage) = new_sole_voter(5);
    take_snapshot(&mut storage, id(1, 3), b"three", false).unwrap();
    let _ = storage.truncate_suffix(Index(2));
}
