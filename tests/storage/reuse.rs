//! Segment files are reused without clearing. Their stale bytes count neither as records nor as damage.

use keva::common::util::rng::Rng;
use keva::node::raft::storage::{NodeStorage, Purpose, Storage};
use keva::node::raft::types::Index;
use keva::node::storage::{LogStorage, StorageOptions, check_files};

use crate::helpers::{cut_power_after, id, leave_space, names_with, new_node, new_sole_voter, sync_fully};
use support::sim_disk::SimDisk;
use support::storage_fixture::{
    SimStorage, append, append_synced, contents, must_open, open, options, set_term, snapshot_contents,
    take_snapshot,
};

const SEGMENT_BYTES: usize = 8192;
/// Four records to a segment.
const PAYLOAD_BYTES: usize = 970;
const RECORD_BYTES: usize = 1024;

fn payload(number: u8) -> Vec<u8> {
    vec![number; PAYLOAD_BYTES]
}

fn newest(disk: &SimDisk) -> String {
    disk.names().into_iter().rfind(|name| name.starts_with("seg-")).unwrap()
}

/// A durable log whose newest segment is a reused file: 14 entries in a snapshot, two that fill their segment, and
/// `extra` entries in the reused file.
fn in_a_reused_segment(extra: u8) -> (SimDisk, SimStorage) {
    let (disk, mut storage) = new_sole_voter(14);
    take_snapshot(&mut storage, id(1, 14), b"everything", false).unwrap();
    assert!(!names_with(&disk, "spare-").is_empty(), "{:?}", disk.names());
    for number in 15..17 + extra {
        append_synced(&mut storage, 1, &[&payload(number)]);
    }
    (disk, storage)
}

/// Where the records of the newest segment end, when it has `records`.
fn end(records: usize) -> usize {
    4096 + records * RECORD_BYTES
}

fn has_stale_bytes(disk: &SimDisk, records: usize) -> bool {
    disk.bytes(&newest(disk))[end(records)..].iter().any(|byte| *byte != 0)
}

/// Stale bytes are not a torn tail, after a clean stop or after a crash. A start does not overwrite them.
#[test]
fn stale_bytes_are_ignored() {
    for extra in 1..4 {
        for clean in [true, false] {
            let (disk, storage) = in_a_reused_segment(extra);
            assert!(has_stale_bytes(&disk, extra.into()), "there is something to be taken for a record");
            let all = contents(&storage);
            if clean {
                storage.close().unwrap();
            } else {
                drop(storage);
                disk.crash_losing_all();
            }
            let report = check_files(disk.directory(), false).unwrap();
            assert!(report.is_sound() && !report.to_string().contains("torn"), "{report}");
            assert!(!report.to_string().contains("that are no entry"), "{report}");
            let stale = disk.bytes(&newest(&disk))[end(extra.into())..].to_vec();
            let (storage, report) = open(&disk, 2).unwrap();
            assert!(report.torn.is_none() && report.removed.is_empty(), "{report}");
            assert_eq!(contents(&storage), all);
            assert_eq!(disk.bytes(&newest(&disk))[end(extra.into())..], stale, "nothing was written there");
        }
    }
}

/// Each block has a random outcome. Durable entries survive, the rest is a prefix of what was written, and no lost
/// entry reappears later.
#[test]
fn power_cuts_in_a_reused_segment() {
    let mut torn = 0;
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let (disk, mut storage) = in_a_reused_segment(1);
        disk.tear_blocks();
        sync_fully(&mut storage);
        let mut all = contents(&storage);
        let durable = all.len();
        let mut written = all.clone();
        for number in 0..rng.range(1, 4) as u8 {
            let payload = vec![100 + number; rng.range(1, PAYLOAD_BYTES as u64) as usize];
            append(&mut storage, 1, &payload).unwrap();
            written.push((1, payload));
        }
        // The write is done, the sync is not.
        cut_power_after(&disk, 1);
        assert!(storage.sync().is_err());
        drop(storage);
        disk.crash(&mut |outcomes| rng.range(0, outcomes as u64) as usize);
        let report = check_files(disk.directory(), false).unwrap();
        assert!(report.is_sound(), "seed {seed}: {report}");
        let (mut storage, report) = open(&disk, 2).unwrap();
        torn += usize::from(report.torn.is_some());
        all = contents(&storage);
        assert!(all.len() >= durable && written.starts_with(&all), "seed {seed}: {} entries", all.len());
        // The next entry is shorter, so old records may begin right after it.
        append_synced(&mut storage, 1, &[&[7; 3]]);
        all.push((1, vec![7; 3]));
        drop(storage);
        disk.crash_losing_all();
        assert_eq!(contents(&must_open(&disk, 3)), all, "seed {seed}");
    }
    assert!(torn > 50, "only {torn} torn tails were noticed");
}

/// Damage to durable entries is not mistaken for a torn tail, whatever stale bytes follow the records.
#[test]
fn damage_in_a_reused_segment() {
    let (disk, _) = in_a_reused_segment(3);
    let name = newest(&disk);
    for offset in (end(0)..end(2)).step_by(37) {
        let copy = disk.fork();
        copy.flip(&name, offset, 1);
        // Padding is the only part that nothing covers.
        let record = offset - end((offset - end(0)) / RECORD_BYTES);
        let outcome = open(&copy, 9);
        assert!(outcome.is_err() || record >= 48 + PAYLOAD_BYTES, "byte {offset}");
        let report = check_files(copy.directory(), false).unwrap();
        assert_eq!(report.is_sound(), outcome.is_ok(), "byte {offset}: {report}");
    }
    // The header of the reused segment.
    for offset in (0..200).step_by(3) {
        let copy = disk.fork();
        copy.flip(&name, offset, 1);
        assert!(open(&copy, 9).is_err(), "byte {offset} of the header");
    }
}

/// Truncated entries that were once durable do not affect their replacements, although they have the same indexes and
/// are in the same file. The file has a new salt.
#[test]
fn truncated_entries_in_a_reused_segment() {
    let disk = SimDisk::default();
    let options = StorageOptions { log_margin_bytes: 0, ..options(1) };
    let mut storage = LogStorage::open(disk.directory(), options).unwrap().0;
    set_term(&mut storage, 1);
    // One after the other, so that each one says that those before it are durable.
    for number in 1..=8 {
        append_synced(&mut storage, 1, &[&payload(number)]);
    }
    // The file of 5 to 8, without 6 to 8, is used again ...
    storage.truncate_suffix(Index(5)).unwrap();
    set_term(&mut storage, 2);
    take_snapshot(&mut storage, id(1, 5), b"five", false).unwrap();
    assert_eq!(names_with(&disk, "spare-").len(), 2, "{:?}", disk.names());
    append_synced(&mut storage, 2, &[&payload(106)]);
    storage.truncate_suffix(Index(5)).unwrap();
    append_synced(&mut storage, 2, &[&payload(107)]);
    storage.truncate_suffix(Index(5)).unwrap();
    // ... for another entry 6.
    set_term(&mut storage, 3);
    append_synced(&mut storage, 3, &[&payload(206)]);
    let bytes = disk.bytes(&newest(&disk));
    assert!(bytes.windows(48).any(|bytes| bytes == [8; 48]), "the old entry 8 is in the file");
    for crash in [false, true] {
        let copy = disk.fork();
        if crash {
            copy.crash_losing_all();
        }
        assert!(check_files(copy.directory(), false).unwrap().is_sound());
        let (again, report) = open(&copy, 5).unwrap_or_else(|error| panic!("{error}"));
        assert!(report.torn.is_none(), "{report}");
        assert_eq!(contents(&again), [(3, payload(206))]);
    }
}

/// A reused file gets a new salt, even if every start draws the same random numbers.
#[test]
fn no_two_segments_have_the_same_salt() {
    let disk = SimDisk::default();
    let mut salts = std::collections::BTreeSet::new();
    let mut seen = String::new();
    let (mut files, mut reused) = (0, 0);
    for _ in 0..6 {
        let mut storage = must_open(&disk, 1);
        set_term(&mut storage, 1);
        for number in 0..12 {
            append_synced(&mut storage, 1, &[&payload(number)]);
            let name = newest(&disk);
            if name != seen {
                let bytes = disk.bytes(&name);
                assert!(salts.insert(bytes[88..96].to_vec()), "{name} has the salt of another one");
                files += 1;
                reused += usize::from(bytes[104..108] != [0; 4]);
                seen = name;
            }
        }
        let last = id(1, storage.last_index().0);
        take_snapshot(&mut storage, last, b"everything", false).unwrap();
    }
    assert!(files > 12 && reused > 6, "{reused} of {files}");
}

/// The log's bytes are written once: a reused file is not filled with zeros first.
#[test]
fn a_reused_segment_is_not_filled() {
    let (disk, mut storage) = new_node(1);
    let (mut written, mut records) = (0, 0);
    for round in 0..40_u64 {
        let before = disk.bytes_written();
        for number in 0..8 {
            append_synced(&mut storage, 1, &[&payload(number)]);
            storage.prepare().unwrap();
        }
        if round >= 5 {
            written += disk.bytes_written() - before;
            records += 8 * RECORD_BYTES as u64;
        }
        let last = id(1, storage.last_index().0);
        take_snapshot(&mut storage, last, b"everything", false).unwrap();
    }
    // Each small segment adds a header as large as its four records, and two copies of the hard state.
    assert!(written <= 2 * records + records / 4, "{written} bytes for {records} of records");
    assert!(disk.names().len() < 12, "{:?}", disk.names());
}

/// On a full disk, the segments that a snapshot covers become space for the log and for the next snapshot.
#[test]
fn what_is_covered_is_space() {
    let prepare = || {
        let (disk, mut storage) = new_node(1);
        for number in 0..80 {
            append_synced(&mut storage, 1, &[&payload(number)]);
        }
        assert!(storage.begin_snapshot(id(1, 70), 3000).unwrap());
        leave_space(&disk, 0);
        storage.append_snapshot(&[1; 3000]).unwrap();
        let _ = storage.finish_snapshot(None).unwrap();
        (disk, storage)
    };
    let (disk, mut storage) = prepare();
    let mut appended = 0;
    while storage.reserve(PAYLOAD_BYTES, Purpose::Growth).unwrap() {
        append_synced(&mut storage, 1, &[&payload(9)]);
        appended += 1;
    }
    // Eighteen files, minus those of the margin and the reserve for essential writes.
    assert!(appended >= 12 * 4, "only {appended} entries: {:?}", disk.names());
    assert!(storage.reserve(PAYLOAD_BYTES, Purpose::Essential).unwrap() && storage.is_full());

    let (disk, mut storage) = prepare();
    let content = vec![3; 13 * SEGMENT_BYTES];
    take_snapshot(&mut storage, id(1, 75), &content, false).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((id(1, 75), content)), "{:?}", disk.names());
}
