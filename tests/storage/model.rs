//! The storage against a plain model, under random operations, crashes at every disk operation, and every subset of
//! the blocks that a crash may leave.

use keva::common::limits::LOG_BUFFER_BYTES_MAX;
use keva::node::raft::storage::{NodeStorage, Storage, StorageError};
use keva::node::raft::types::{HardState, Index, NodeId, Term};

use crate::helpers::{cut_power_after, leave_space, new_node, sync_fully};
use support::parallel::for_each;
use support::sim_disk::{Faults, SimDisk};
use support::storage_driver::Driver;
use support::storage_fixture::{SMALL_SEGMENT_BYTES, append, append_synced, contents, must_open, open};

/// A random run with random faults.
fn run(seed: u64) {
    let mut driver = Driver::new(seed, Faults::default());
    for _ in 0..50 {
        match driver.rng.range(0, 24) {
            0 => driver.restart(true),
            1 => driver.restart(false),
            2 => match driver.close_and_open() {
                Ok(()) => driver.compare(),
                Err(_) => driver.restart(false),
            },
            3..=5 => {
                let crash_at = Some(driver.disk.operations() + driver.rng.range(0, 15));
                let faults = Faults { crash_at, crash_after: driver.chance(2), ..Faults::default() };
                driver.disk.set_faults(faults);
            }
            6 => {
                let sync_error_at = Some(driver.disk.syncs() + driver.rng.range(0, 4));
                driver.disk.set_faults(Faults { sync_error_at, ..Faults::default() });
            }
            _ => match driver.operate() {
                Ok(()) => driver.compare(),
                // After a power cut, or after a failed sync with the cache intact.
                Err(_) => {
                    driver.restart(false);
                    if driver.chance(2) {
                        driver.storage = None;
                        driver.disk.crash_losing_all();
                        driver.storage = Some(must_open(&driver.disk, seed));
                        driver.compare();
                    }
                }
            },
        }
    }
}

/// Random operations, stops, crashes and sync errors.
#[test]
fn random_operations_and_faults() {
    let seed = std::env::var("KEVA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = seed.map_or((0..6000).collect(), |seed| vec![seed]);
    for_each(&seeds, |seed| {
        let result = std::panic::catch_unwind(|| run(*seed));
        assert!(result.is_ok(), "failed; repeat it with KEVA_SEED={seed}");
    });
}

/// One long run, from the first start on, cut at every disk operation.
#[test]
fn a_crash_at_every_disk_operation() {
    for seed in 0..4 {
        let mut points = 0;
        for crash_at in 0.. {
            let mut finished = false;
            for crash_after in [false, true] {
                let faults = Faults { crash_at: Some(crash_at), crash_after, ..Faults::default() };
                let mut driver = Driver::new(seed, faults);
                let mut operations = 0;
                while driver.storage.is_some() && operations < 60 && driver.operate().is_ok() {
                    operations += 1;
                }
                finished = operations == 60;
                driver.restart(true);
                // It works afterwards.
                for _ in 0..5 {
                    driver.operate().unwrap();
                    driver.compare();
                }
                driver.storage().sync().unwrap();
                driver.settle();
                driver.restart(true);
            }
            points = crash_at;
            if finished {
                break;
            }
        }
        assert!(points > 60, "only {points} operations");
    }
}

/// The offsets at which records with these payload sizes end.
fn record_ends(payload_bytes: &[usize], start: usize) -> Vec<usize> {
    let mut end = start;
    payload_bytes
        .iter()
        .map(|len| {
            end += (16 + 32 + len).next_multiple_of(16);
            end
        })
        .collect()
}

/// For every subset of the blocks of an unsynced batch, exactly the records that are whole are recovered.
#[test]
fn every_subset_of_the_blocks_of_a_batch() {
    let batches: [&[usize]; 4] =
        [&[700, 100, 1200], &[10, 10, 10, 10, 2000], &[1536, 464, 464, 464], &[3300]];
    for (number, lens) in batches.iter().enumerate() {
        for zeros in [false, true] {
            let (disk, mut storage) = new_node(number as u64);
            append_synced(&mut storage, 1, &[b"one", b"two"]);
            let start = record_ends(&[3, 3], 4096)[1];
            let byte = if zeros { 0 } else { 0xa5 };
            for len in *lens {
                append(&mut storage, 1, &vec![byte; *len]).unwrap();
            }
            cut_power_after(&disk, 1);
            assert!(storage.sync().is_err(), "the power goes before the sync");
            drop(storage);
            check_every_subset(&disk, "seg-0000000001.log", &record_ends(lens, start));
        }
    }
}

fn check_every_subset(disk: &SimDisk, segment: &str, ends: &[usize]) {
    let whole = disk.bytes(segment);
    let start = record_ends(&[3, 3], 4096)[1];
    let mut digits: Vec<(usize, usize)> = Vec::new();
    let mut recovered = vec![0; ends.len() + 1];
    loop {
        let disk = disk.fork();
        let mut position = 0;
        disk.crash(&mut |outcomes| {
            if position == digits.len() {
                digits.push((0, outcomes));
            }
            position += 1;
            digits[position - 1].0
        });
        let left = disk.bytes(segment);
        let mut expected = 0;
        let mut from = start;
        while expected < ends.len() && left[from..ends[expected]] == whole[from..ends[expected]] {
            from = ends[expected];
            expected += 1;
        }
        let mut storage = must_open(&disk, 7);
        assert_eq!(storage.last_index().0, 2 + expected as u64, "blocks {digits:?}");
        recovered[expected] += 1;
        // The segment is cleared after the recovered end, so no old record follows the next append.
        let end = if expected == 0 { start } else { ends[expected - 1] };
        assert!(disk.bytes(segment)[end..].iter().all(|byte| *byte == 0), "blocks {digits:?}");
        append_synced(&mut storage, 1, &[b"next"]);
        drop(storage);
        disk.crash_losing_all();
        assert_eq!(must_open(&disk, 8).last_index().0, 3 + expected as u64);
        let Some(next) = digits.iter().rposition(|(digit, outcomes)| digit + 1 < *outcomes) else { break };
        digits.truncate(next + 1);
        digits[next].0 += 1;
    }
    assert!(
        recovered[0] > 0 && recovered[ends.len()] > 0,
        "none and all are recovered at least once: {recovered:?}"
    );
}

/// What is too long to wait in the buffer is written before the sync, and must be synced all the same.
#[test]
fn what_left_the_buffer_early_is_durable() {
    for (count, bytes) in
        [(1, LOG_BUFFER_BYTES_MAX), (4, LOG_BUFFER_BYTES_MAX / 4), (1, 3 * LOG_BUFFER_BYTES_MAX)]
    {
        let (disk, mut storage) = new_node(1);
        let payload = vec![7; bytes];
        for _ in 0..count {
            append(&mut storage, 1, &payload).unwrap();
        }
        storage.sync().unwrap();
        drop(storage);
        disk.crash_losing_all();
        assert_eq!(contents(&must_open(&disk, 2)), vec![(1, payload); count], "{count} of {bytes} bytes");
    }
}

/// After a failed sync nothing is written any more.
#[test]
#[should_panic(expected = "nothing else is written")]
fn a_failed_sync_is_final() {
    let (disk, mut storage) = new_node(1);
    append(&mut storage, 1, b"one").unwrap();
    disk.set_faults(Faults { sync_error_at: Some(disk.syncs()), ..Faults::default() });
    assert!(storage.sync().is_err());
    let _ = append(&mut storage, 1, b"two");
}

/// When the storage is no longer dirty, the vote is in both slots. It then survives a power cut plus damage to one
/// slot.
#[test]
fn a_vote_outlives_either_slot() {
    for slot in [0, 4096] {
        let disk = SimDisk::default();
        let mut storage = must_open(&disk, 1);
        let vote = HardState { term: Term(7), vote: Some(NodeId(2)), commit_index: Index(0) };
        storage.set_hard_state(vote).unwrap();
        storage.sync().unwrap();
        assert!(storage.is_dirty(), "the second slot is left for a later sync");
        storage.sync().unwrap();
        assert!(!storage.is_dirty());
        drop(storage);
        disk.crash_losing_all();
        disk.flip("hard-state", slot + 72, 1);
        assert_eq!(must_open(&disk, 2).hard_state(), vote, "slot at {slot}");
    }
}

/// A plain append costs one sync and about its own bytes; a clean storage costs none.
#[test]
fn what_an_append_costs() {
    let (disk, mut storage) = new_node(1);
    sync_fully(&mut storage);
    let (syncs, operations, bytes) = (disk.syncs(), disk.operations(), disk.bytes_written());
    for _ in 0..10 {
        append(&mut storage, 1, b"a value").unwrap();
    }
    assert!(storage.is_dirty());
    storage.sync().unwrap();
    assert_eq!((disk.syncs() - syncs, disk.operations() - operations), (1, 2), "one write and one sync");
    assert_eq!(disk.bytes_written() - bytes, 640);
    storage.sync().unwrap();
    assert_eq!(disk.operations() - operations, 2, "nothing was dirty");
}

/// The stored commit index never exceeds the durable log.
#[test]
fn the_commit_index_never_passes_the_log() {
    let (disk, mut storage) = new_node(1);
    append_synced(&mut storage, 1, &[b"one"]);
    append(&mut storage, 1, b"two").unwrap();
    let hard_state = HardState { term: Term(2), vote: None, commit_index: Index(2) };
    storage.set_hard_state(hard_state).unwrap();
    // The second copy, the first slot, its sync, and its copy: then the power goes before the log is written.
    cut_power_after(&disk, 4);
    assert!(storage.sync().is_err());
    assert_eq!(storage.hard_state(), hard_state);
    drop(storage);
    disk.crash_losing_all();
    let storage = must_open(&disk, 2);
    assert_eq!(storage.hard_state(), HardState { commit_index: Index(1), ..hard_state });
    assert_eq!(storage.last_index(), Index(1));
}

#[test]
#[should_panic(expected = "entry 2 is committed and must stay")]
fn committed_entries_are_not_removed() {
    let (_, mut storage) = new_node(1);
    append_synced(&mut storage, 1, &[b"one", b"two", b"three"]);
    storage.set_hard_state(HardState { term: Term(1), vote: None, commit_index: Index(2) }).unwrap();
    let _ = storage.truncate_suffix(Index(1));
}

/// The incarnation grows at every start, even if the previous start crashed while it stored its own.
#[test]
fn the_incarnation_never_repeats() {
    let disk = SimDisk::default();
    let mut last = must_open(&disk, 1).process_id().incarnation;
    assert_eq!(last.0, 1);
    for start in 0..12 {
        cut_power_after(&disk, start);
        let opened = open(&disk, start).map(|(storage, _)| storage.process_id().incarnation);
        disk.crash_losing_all();
        if let Ok(incarnation) = opened {
            assert!(incarnation > last);
            last = incarnation;
        }
    }
    assert!(last.0 > 1);
}

/// On a full disk, preparing a spare fails first, and then an append. The node can still start and read its log.
#[test]
fn a_full_disk() {
    let (disk, mut storage) = new_node(1);
    leave_space(&disk, 0);
    storage.maintain(true).unwrap();
    assert!(storage.is_full());
    let capacity = SMALL_SEGMENT_BYTES - 4096;
    append_synced(&mut storage, 1, &[&vec![1; capacity / 2]]);
    let error = append(&mut storage, 1, &vec![1; capacity / 2]).unwrap_err();
    assert!(
        matches!(&error, StorageError::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull),
        "{error}"
    );
    drop(storage);
    let mut storage = must_open(&disk, 2);
    assert_eq!(storage.last_index(), Index(1));
    // Space comes back: beginning a segment uses the spare up.
    disk.set_faults(Faults::default());
    storage.maintain(true).unwrap();
    assert!(!storage.is_full());
    leave_space(&disk, 0);
    append_synced(&mut storage, 1, &[&vec![1; capacity / 2]]);
    assert_eq!(contents(&storage).len(), 2);
}

/// A log of any length is opened, and kept open, with a few descriptors: most systems allow a process only 1,024.
#[test]
fn a_long_log_needs_few_descriptors() {
    let (disk, mut storage) = new_node(1);
    for number in 0..60 {
        append_synced(&mut storage, 1, &[&[number; 3000]]);
    }
    drop(storage);
    let disk = disk.fork();
    assert!(disk.names().len() > 60, "{:?}", disk.names());
    let mut storage = must_open(&disk, 2);
    append_synced(&mut storage, 1, &[&[60; 3000]]);
    assert_eq!(contents(&storage).len(), 61);
    // Entries that arrive during a sync, each in its own segment, do not keep older segments open either.
    storage.start_helper(std::sync::Arc::new(|| {})).unwrap();
    for number in 61..120 {
        append(&mut storage, 1, &[number; 3000]).unwrap();
        disk.waiting_work().into_iter().for_each(|(number, _)| disk.work(number));
        assert!(!storage.is_syncing().unwrap());
        storage.begin_sync().unwrap();
    }
    assert!(disk.descriptors_most() <= 4, "{} files were open at a time", disk.descriptors_most());
}
