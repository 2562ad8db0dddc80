//! Full disks: growth is refused in time, essential writes continue while the reserve lasts, nothing is lost, and freed space is
//! used again.

use keva::common::util::rng::Rng;
use keva::node::raft::storage::{NodeStorage, Purpose, Storage};
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};

use crate::helpers::{leave_space, new_node, sync_fully};
use support::sim_disk::{Faults, SimDisk};
use support::storage_fixture::{
    SMALL_SEGMENT_BYTES, SimStorage, append, contents, must_open, open, take_snapshot,
};

/// Bytes of the entry around a payload.
const ENTRY_HEADER_BYTES: usize = 32;
/// The most bytes of records in a normal segment.
const SEGMENT_CAPACITY: usize = SMALL_SEGMENT_BYTES - 4096;

/// The maintenance that a node does between turns.
fn maintain(storage: &mut SimStorage) {
    storage.maintain(true).unwrap();
    storage.prepare().unwrap();
    storage.prepare().unwrap();
}

fn has_spare(disk: &SimDisk) -> bool {
    disk.names().iter().any(|name| name.starts_with("spare") && disk.len_of(name) == SMALL_SEGMENT_BYTES)
}

/// Appends and syncs if there is space, and returns whether there was.
fn append_reserved(storage: &mut SimStorage, payload: &[u8], purpose: Purpose) -> bool {
    if !storage.reserve(ENTRY_HEADER_BYTES + payload.len(), purpose).unwrap() {
        return false;
    }
    append(storage, 1, payload).unwrap();
    storage.sync().unwrap();
    true
}

/// A storage on a disk with space for this many more segments, filled until growth is refused.
fn filled(segments: usize) -> (SimDisk, SimStorage, Vec<(u64, Vec<u8>)>) {
    let (disk, mut storage) = new_node(1);
    leave_space(&disk, segments * SMALL_SEGMENT_BYTES);
    let mut number = 0;
    while append_reserved(&mut storage, &[number; 900], Purpose::Growth) {
        number += 1;
        assert!(number < 200, "the disk never gets full");
    }
    assert!(storage.is_full());
    let all = contents(&storage);
    (disk, storage, all)
}

/// Growth stops while one whole segment is left. Essential writes use it, and are then refused too, without an error.
/// Nothing is lost, even over a restart, and freed space is noticed.
#[test]
fn a_disk_that_gets_full() {
    for segments in 1..6 {
        let (disk, mut storage, mut all) = filled(segments);
        assert!(all.len() >= 4 * (segments - 1), "{} entries in {segments} segments", all.len());
        assert!(has_spare(&disk), "the reserve is there: {:?}", disk.names());
        let mut essential = 0;
        while append_reserved(&mut storage, &[0xee; 300], Purpose::Essential) {
            all.push((1, vec![0xee; 300]));
            essential += 1;
            assert!(essential < 100, "the reserve never ends");
        }
        assert!(essential >= SEGMENT_CAPACITY / 400, "only {essential} entries fitted into the reserve");
        assert!(!has_spare(&disk), "nothing is left: {:?}", disk.names());
        assert_eq!((contents(&storage), storage.is_full()), (all.clone(), true));
        // The hard state needs no new space.
        let hard_state = HardState { term: Term(9), vote: Some(NodeId(2)), commit_index: Index(1) };
        storage.set_hard_state(hard_state).unwrap();
        storage.sync().unwrap();
        maintain(&mut storage);
        drop(storage);
        // The node starts again on the full disk, and refuses what it must.
        let mut storage = must_open(&disk, 2);
        assert_eq!((contents(&storage), storage.hard_state()), (all.clone(), hard_state));
        assert!(!storage.reserve(100, Purpose::Growth).unwrap() && storage.is_full());
        // Space comes back.
        disk.set_faults(Faults::default());
        maintain(&mut storage);
        assert!(!storage.is_full() && has_spare(&disk));
        assert!(storage.reserve(100, Purpose::Growth).unwrap());
        append(&mut storage, 9, b"there is space again").unwrap();
        storage.sync().unwrap();
        assert_eq!(storage.last_index().0, all.len() as u64 + 1);
    }
}

/// The reserve outlives a restart on the full disk, so that a suffix can be removed and a leader's first entry be
/// written.
#[test]
fn the_reserve_outlives_a_restart() {
    for power_cut in [false, true] {
        let (disk, mut storage, all) = filled(3);
        maintain(&mut storage);
        drop(storage);
        if power_cut {
            disk.crash_losing_all();
        }
        leave_space(&disk, 0);
        let (mut storage, report) = open(&disk, 2).unwrap();
        assert_eq!(contents(&storage), all);
        assert!(!report.removed.iter().any(|name| name.starts_with("spare")), "{report}");
        assert!(storage.reserve(0, Purpose::Essential).unwrap(), "power cut: {power_cut}");
        let kept = storage.last_index().prev();
        storage.truncate_suffix(kept).unwrap();
        assert!(append_reserved(&mut storage, b"upkeep", Purpose::Essential));
        assert_eq!(storage.last_index(), kept.next());
        assert!(!storage.reserve(0, Purpose::Essential).unwrap(), "there was one segment, and it is used");
    }
}

/// Whatever the sizes and purposes, what was reserved can be appended; growth never takes the last segment.
#[test]
fn what_is_reserved_can_be_appended() {
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let (disk, mut storage) = new_node(seed);
        let free = rng.range(0, 12 * SMALL_SEGMENT_BYTES as u64) as usize;
        leave_space(&disk, free);
        let mut expected = 0;
        for step in 0..120 {
            let purpose = [Purpose::Growth, Purpose::Essential][rng.range(0, 2) as usize];
            let large = rng.range(0, 10) == 0;
            let count = if large { 1 } else { rng.range(1, 9) };
            let lens: Vec<usize> =
                (0..count).map(|_| rng.range(0, if large { 20_000 } else { 700 }) as usize).collect();
            let bytes = lens.iter().map(|len| ENTRY_HEADER_BYTES + len).sum();
            if storage.reserve(bytes, purpose).unwrap() {
                for len in &lens {
                    append(&mut storage, 1, &vec![7; *len]).unwrap_or_else(|error| {
                        panic!("seed {seed}, step {step}, {lens:?}, {purpose:?}: {error}")
                    });
                    expected += 1;
                }
                if purpose == Purpose::Growth && count == 1 {
                    assert!(has_spare(&disk), "seed {seed}, step {step}: {:?}", disk.names());
                }
            }
            if rng.range(0, 4) == 0 {
                storage.sync().unwrap();
            }
            if rng.range(0, 6) == 0 {
                maintain(&mut storage);
            }
            if rng.range(0, 9) == 0 && storage.reserve(0, Purpose::Essential).unwrap() {
                let kept = rng.range(0, expected + 1);
                storage.truncate_suffix(Index(kept)).unwrap();
                expected = kept;
            }
        }
        assert_eq!(contents(&storage).len() as u64, expected);
    }
}

/// A refused large entry does not take the file that was already prepared for a smaller one.
#[test]
fn a_refusal_takes_nothing_away() {
    let (disk, mut storage, _) = filled(2);
    while append_reserved(&mut storage, &[0xee; 300], Purpose::Essential) {}
    let (entry, larger) = (vec![7; 5000], 10_000);
    leave_space(&disk, 2 * SMALL_SEGMENT_BYTES);
    let calls = (0..200).take_while(|_| !storage.reserve(entry.len(), Purpose::Essential).unwrap()).count();
    assert!(calls < 200, "the space was never seen");
    storage.prepare().unwrap();
    assert!(!storage.reserve(larger, Purpose::Essential).unwrap());
    assert!(append_reserved(&mut storage, &entry, Purpose::Essential));
}

/// Reusable segment files are too small for a large entry, so they are removed to make space for it.
#[test]
fn a_large_entry_gets_the_space_of_former_segments() {
    let (disk, mut storage) = new_node(1);
    while storage.last_index() < Index(20) {
        assert!(append_reserved(&mut storage, &[1; 900], Purpose::Growth));
    }
    take_snapshot(&mut storage, EntryId::new(Term(1), Index(20)), b"twenty", false).unwrap();
    leave_space(&disk, 0);
    assert!(append_reserved(&mut storage, &[7; 5000], Purpose::Essential), "{:?}", disk.names());
}

/// A refused write does not probe the disk every time.
#[test]
fn a_full_disk_is_asked_now_and_then() {
    let (disk, mut storage, _) = filled(3);
    let asked = disk.operations();
    for _ in 0..1000 {
        assert!(!storage.reserve(100, Purpose::Growth).unwrap());
    }
    let asked = disk.operations() - asked;
    assert!((9..=11).contains(&asked), "{asked} times in 1000 calls");
    disk.set_faults(Faults::default());
    let calls = (0..1000).take_while(|_| !storage.reserve(100, Purpose::Growth).unwrap()).count();
    assert!(calls <= 100, "space that is back was seen after {calls} calls");
}

/// A file that was made for a large entry which then did not come does not keep its space.
#[test]
fn an_unused_large_file_is_removed() {
    let (disk, mut storage) = new_node(1);
    assert!(storage.reserve(100, Purpose::Growth).unwrap());
    let usual = disk.names();
    assert!(storage.reserve(100_000, Purpose::Growth).unwrap());
    assert!(storage.reserve(200_000, Purpose::Growth).unwrap(), "a larger one takes its place");
    assert_eq!(disk.names().len(), usual.len() + 1);
    maintain(&mut storage);
    assert_eq!(disk.names(), usual);
}

/// Maintenance of an idle storage neither writes nor syncs.
#[test]
fn an_idle_node_writes_nothing() {
    let (disk, mut storage) = new_node(1);
    for number in 0..20 {
        append(&mut storage, 1, &[number; 900]).unwrap();
    }
    sync_fully(&mut storage);
    maintain(&mut storage);
    let (operations, bytes) = (disk.operations(), disk.bytes_written());
    for _ in 0..3000 {
        maintain(&mut storage);
    }
    assert_eq!((disk.operations(), disk.bytes_written(), storage.is_dirty()), (operations, bytes, false));
}

/// The only spare file of a full disk may still be being filled with zeros. The zeros must not overwrite entries.
#[test]
fn a_file_that_is_being_filled_is_waited_for() {
    let (disk, mut storage) = new_node(1);
    storage.start_helper(std::sync::Arc::new(|| {})).unwrap();
    storage.prepare().unwrap();
    assert_eq!(disk.waiting_work().len(), 1, "a file is being filled");
    leave_space(&disk, 0);
    while storage.reserve(ENTRY_HEADER_BYTES + 900, Purpose::Essential).unwrap() {
        append(&mut storage, 1, &[7; 900]).unwrap();
    }
    let all = contents(&storage);
    storage.sync().unwrap();
    while let Some((number, _)) = disk.waiting_work().pop() {
        disk.work(number);
    }
    drop(storage);
    assert_eq!(contents(&must_open(&disk, 2)), all);
}
