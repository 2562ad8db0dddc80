//! The space that snapshots take, how it is freed, and what happens when the disk is full.

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::raft::storage::{NodeStorage, Purpose, SnapshotMeta, SnapshotProgress, Storage};
use keva::node::raft::types::{EntryId, Index, Term};
use keva::node::storage::snapshot::snapshots::SNAPSHOT_SLACK_BYTES;

use crate::helpers::{leave_space, new_sole_voter};
use support::sim_disk::{Faults, SimDisk};
use support::storage_fixture::{append_synced, snapshot_contents, take_snapshot};

fn id(index: u64) -> EntryId {
    EntryId::new(Term(1), Index(index))
}

fn content(len: usize, seed: u8) -> Vec<u8> {
    (0..len).map(|at| (at as u8).wrapping_mul(seed | 1)).collect()
}

/// Bytes of all files for snapshots, under whatever name.
fn snapshot_files(disk: &SimDisk) -> usize {
    let is_one = |name: &&String| name.starts_with("snap");
    disk.names().iter().filter(is_one).map(|name| disk.len_of(name)).sum()
}

/// The bound for two snapshot files with contents of this length, including their slack.
fn two_files(len: usize) -> usize {
    2 * (len + len / 16 + SNAPSHOT_SLACK_BYTES + 5000)
}

/// As the data grows and shrinks there are never more than two files for snapshots, neither larger than the data
/// by more than a sixteenth.
#[test]
fn snapshots_take_twice_the_data() {
    const MIB: usize = 1 << 20;
    let (disk, mut storage) = new_sole_voter(30);
    let mut before = 0;
    for (number, len) in [8, 8, 10, 5, 6, 12, 1, 3, 9, 2].into_iter().enumerate() {
        take_snapshot(&mut storage, id(number as u64 + 1), &content(len * MIB, 1), false).unwrap();
        let (bytes, most) = (snapshot_files(&disk), two_files(len.max(before) * MIB));
        assert!(bytes <= most, "{bytes} bytes of {most}: {:?}", disk.names());
        before = len;
    }
}

/// The leader's snapshot does not fit, and the next leader sends entries instead. The disk then no longer counts as
/// full, unless a snapshot of the node's own is still waiting for space.
#[test]
fn a_received_snapshot_without_space_is_not_waited_for() {
    for wants_own in [false, true] {
        let (disk, mut storage) = new_sole_voter(12);
        leave_space(&disk, 20_000);
        if wants_own {
            assert!(!storage.begin_snapshot(id(9), 1_000_000).unwrap());
        }
        assert!(!storage.begin_snapshot(id(40), 1_000_000).unwrap());
        assert!(storage.is_full());
        assert_eq!(storage.reserve(100, Purpose::Growth).unwrap(), !wants_own);
        disk.set_faults(Faults::default());
        append_synced(&mut storage, 1, &[b"from another leader"]);
        storage.maintain(true).unwrap();
        assert_eq!(storage.is_full(), wants_own);
        assert_eq!(storage.reserve(100, Purpose::Growth).unwrap(), !wants_own);
        take_snapshot(&mut storage, id(10), b"ten", false).unwrap();
        assert!(!storage.is_full());
    }
}

/// The file kept for the next snapshot stays when the data has grown and there is no space to make it longer.
#[test]
fn a_file_that_is_too_short_is_kept() {
    let (disk, mut storage) = new_sole_voter(12);
    for last in [3, 6] {
        take_snapshot(&mut storage, id(last), &content(100_000, 1), false).unwrap();
    }
    leave_space(&disk, 20_000);
    assert!(!storage.begin_snapshot(id(9), 200_000).unwrap());
    assert!(storage.is_full());
    take_snapshot(&mut storage, id(9), &content(120_000, 2), false).unwrap();
    assert!(!storage.begin_snapshot(id(10), 200_000).unwrap());
    take_snapshot(&mut storage, id(10), &content(90_000, 3), false).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((id(10), content(90_000, 3))));
}

/// After a bad or unreadable sector, the next draft goes into another file. On a full disk the space of the bad file is
/// reused.
#[test]
fn a_bad_file_is_not_used_again() {
    let all = content(3 * SNAPSHOT_CHUNK_BYTES, 7);
    for place in [100, 4096 + 100, 4096 + 2 * SNAPSHOT_CHUNK_BYTES + 100] {
        for unreadable in [false, true] {
            let (disk, mut storage) = new_sole_voter(12);
            take_snapshot(&mut storage, id(3), &all, false).unwrap();
            assert!(storage.begin_snapshot(id(6), all.len() as u64).unwrap());
            let spoil = if unreadable { SimDisk::make_unreadable } else { SimDisk::make_bad };
            spoil(&disk, "snapshot.tmp", place);
            storage.append_snapshot(&all).unwrap();
            assert_eq!(storage.finish_snapshot(None).unwrap(), SnapshotProgress::Damaged);
            // Its blocks stay taken until another file has its own.
            assert!(storage.snapshot_draft().is_none() && disk.names().contains(&"snapshot.tmp".into()));
            let full = place == 100 && !unreadable;
            if full {
                leave_space(&disk, 5000);
            }
            take_snapshot(&mut storage, id(6), &all, false).unwrap();
            assert_eq!(snapshot_contents(&storage), Some((id(6), all.clone())));
            let snapshots = disk.names().iter().filter(|name| name.starts_with("snap")).count();
            assert!(snapshots <= 2, "{:?}", disk.names());
        }
    }
}

/// A received snapshot with a wrong checksum does not mark its file as bad.
#[test]
fn a_file_is_not_to_blame_for_the_network() {
    let (disk, mut storage) = new_sole_voter(12);
    take_snapshot(&mut storage, id(3), b"three", false).unwrap();
    assert!(storage.begin_snapshot(id(14), 5).unwrap());
    storage.append_snapshot(b"other").unwrap();
    let expected = SnapshotMeta { last: id(14), bytes: 5, crc: 1 };
    let progress = storage.finish_snapshot(Some(expected)).unwrap();
    assert_eq!(progress, SnapshotProgress::Damaged);
    assert!(disk.names().contains(&"snapshot.tmp".to_string()), "{:?}", disk.names());
}

/// The log keeps some entries of the last snapshot for peers that lag. A snapshot may need their space.
#[test]
fn a_full_disk_gives_the_margin_of_the_log_to_a_snapshot_that_fits_there() {
    let (disk, mut storage) = new_sole_voter(0);
    for _ in 0..40 {
        append_synced(&mut storage, 1, &[&[7; 1_000]]);
    }
    take_snapshot(&mut storage, id(15), b"fifteen", false).unwrap();
    let start = storage.log_start();
    assert!(start.index < Index(14), "the margin is a whole segment");

    leave_space(&disk, 0);
    assert!(!storage.begin_snapshot(id(40), 1_000_000).unwrap());
    assert_eq!(storage.log_start(), start);

    leave_space(&disk, 0);
    take_snapshot(&mut storage, id(40), b"forty", false).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((id(40), b"forty".to_vec())));
}
