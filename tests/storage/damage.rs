//! Disks that lose or change data, misplaced files, and files of a newer Keva. Each case is reported or harmless, and
//! no durable entry is dropped silently.

use keva::common::util::rng::Rng;
use keva::node::raft::storage::{Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Index, Term};
use keva::node::storage::{LogStorage, salvage};

use crate::helpers::{FIRST, SECOND, VOTE, cut_power_after, damage, new_sole_voter, refusal};
use support::sim_disk::SimDisk;
use support::storage_fixture::{
    append, append_synced, contents, entry_bytes, must_open, must_open_alone, open, options, set_term,
    snapshot_contents, take_snapshot,
};

const ENTRIES: usize = 11;
/// Entries that the disk itself shows to be durable after an unclean stop.
const KNOWN_DURABLE: usize = 9;

/// Two segments with entries of several terms. The last two entries are one batch, and nothing was written after it.
fn sample(clean: bool) -> (SimDisk, Vec<(u64, Vec<u8>)>) {
    let (disk, mut storage) = new_sole_voter(0);
    append_synced(&mut storage, 1, &[&[1; 976], &[0; 976], &[3; 976]]);
    set_term(&mut storage, 2);
    append_synced(&mut storage, 2, &[&[4; 976], b"five"]);
    append_synced(&mut storage, 2, &[b"", b"seven"]);
    storage.set_hard_state(VOTE).unwrap();
    append_synced(&mut storage, 5, &[b"eight", &[0; 600]]);
    append_synced(&mut storage, 5, &[b"ten", b"eleven"]);
    let all = contents(&storage);
    assert_eq!(all.len(), ENTRIES);
    if clean {
        storage.close().unwrap();
    } else {
        drop(storage);
        disk.crash(&mut |outcomes| outcomes - 1);
    }
    assert_eq!(disk.names(), ["hard-state", "keva.id", FIRST, SECOND]);
    (disk, all)
}

/// Opens a damaged copy. The damage must be reported, or the log must keep at least `least` entries. Returns the number
/// of entries if the copy opens. `wiped` means that the damage is zeros, which look like the end of the log.
fn check_damaged(
    disk: &SimDisk,
    all: &[(u64, Vec<u8>)],
    least: usize,
    wiped: bool,
    what: &str,
) -> Option<usize> {
    match open(disk, 9) {
        Ok((storage, report)) => {
            let left = contents(&storage);
            assert!(all.starts_with(&left), "{what}: entries were changed");
            assert!(left.len() >= least, "{what}: {} entries are left", left.len());
            let cut = report.torn.is_some() || wiped;
            assert!(cut || left.len() == all.len(), "{what}: every cut is reported");
            let HardState { term, vote, .. } = storage.hard_state();
            assert_eq!((term, vote), (VOTE.term, VOTE.vote), "{what}: the vote is changed");
            Some(left.len())
        }
        Err(StorageError::Io { action, source }) => panic!("{what}: {action}: {source}"),
        Err(_) => None,
    }
}

/// Salvage returns all entries, or it reports a loss and returns a prefix of the log.
#[test]
fn a_part_is_never_saved_as_the_whole() {
    for (clean, has_hard_state) in [(true, true), (true, false), (false, true), (false, false)] {
        let (disk, all) = sample(clean);
        if !has_hard_state {
            disk.delete("hard-state");
        }
        let check = |disk: &SimDisk, what: &str| match salvage(disk.directory(), false) {
            Ok(saved) => {
                let left = contents(&saved.storage);
                let is_torn = saved.doubts.iter().any(|doubt| doubt.contains("no whole entry"));
                assert!(
                    saved.is_whole && all.starts_with(&left) && (left.len() == all.len() || is_torn),
                    "{what}"
                );
                left.len() == all.len()
            }
            Err(_) => {
                if let Ok(saved) = salvage(disk.directory(), true) {
                    let left = contents(&saved.storage);
                    assert!(!saved.is_whole && all.starts_with(&left) && left.len() < all.len(), "{what}");
                }
                false
            }
        };
        let (mut whole, mut lost) = (0, 0);
        for name in disk.names() {
            for offset in (0..disk.bytes(&name).len()).step_by(17) {
                let copy = disk.fork();
                copy.flip(&name, offset, 1 << (offset % 8));
                let what = format!("{clean} {has_hard_state} {name} byte {offset}");
                let counter = if check(&copy, &what) { &mut whole } else { &mut lost };
                *counter += 1;
            }
        }
        for name in ["hard-state", "keva.id", FIRST] {
            let copy = disk.fork();
            copy.delete(name);
            assert_eq!(check(&copy, name), name != FIRST, "{clean} {has_hard_state} {name}");
        }
        assert!(whole > 100 && lost > 300, "{whole} {lost}");
    }
}

/// A snapshot does not make up for entries after it.
#[test]
fn writes_after_a_snapshot_are_missed() {
    let (disk, all) = sample(false);
    let mut storage = must_open_alone(&disk, 2);
    take_snapshot(&mut storage, EntryId::new(Term(1), Index(3)), b"the state", false).expect("a good disk");
    drop(storage);
    for (name, has_hard_state) in [(FIRST, true), (SECOND, true), (FIRST, false), (SECOND, false)] {
        for offset in [100, 4096 + 20] {
            let copy = disk.fork();
            copy.flip(name, offset, 1);
            if !has_hard_state {
                copy.delete("hard-state");
            }
            let what = format!("{name} byte {offset}, hard-state: {has_hard_state}");
            assert!(salvage(copy.directory(), false).is_err(), "{what}");
            let saved = salvage(copy.directory(), true).unwrap_or_else(|error| panic!("{what}: {error}"));
            assert!(!saved.is_whole && saved.storage.last_index() < Index(all.len() as u64), "{what}");
            assert_eq!(snapshot_contents(&saved.storage).expect("it is sound").1, b"the state", "{what}");
        }
    }
}

/// One flipped bit in each byte of each file.
#[test]
fn a_flipped_bit_in_every_byte() {
    for clean in [false, true] {
        let (disk, all) = sample(clean);
        let least = if clean { ENTRIES } else { KNOWN_DURABLE };
        let (mut reported, mut harmless, mut cut) = (0, 0, 0);
        for name in disk.names() {
            for offset in 0..disk.bytes(&name).len() {
                let copy = disk.fork();
                copy.flip(&name, offset, 1 << (offset % 8));
                let outcome = check_damaged(&copy, &all, least, false, &format!("{name} byte {offset}"));
                match outcome {
                    None => reported += 1,
                    Some(left) if left == all.len() => harmless += 1,
                    Some(_) => cut += 1,
                }
                assert!(name != "hard-state" || outcome == Some(ENTRIES), "one bad slot is harmless");
            }
        }
        assert!(reported > 4000 && harmless > 8000, "{reported} reported, {harmless} harmless, {cut} cut");
        assert_eq!(cut > 0, !clean, "only the last batch of an unclean stop looks like a torn tail");
    }
}

/// Runs of garbage and of zeros, everywhere.
#[test]
fn runs_of_garbage() {
    let (disk, all) = sample(false);
    let whole = disk.bytes(SECOND);
    assert_eq!(whole[4992 + 48..][..3], *b"ten");
    let mut rng = Rng::new(5);
    for round in 0..4000 {
        let copy = disk.fork();
        let name = [FIRST, SECOND][rng.range(0, 2) as usize];
        let mut bytes = copy.bytes(name);
        let start = rng.range(0, 6000) as usize;
        let len = rng.range(1, 600) as usize;
        let kind = rng.range(0, 3);
        for byte in &mut bytes[start..start + len] {
            *byte = if kind == 0 { 0 } else { rng.next_u64() as u8 };
        }
        copy.put(name, &bytes);
        // The last two records are the only ones that know of the entries 8 and 9; the hard state knows of 7.
        let known = [4992..5056, 5056..5118].into_iter().any(|record| bytes[record.clone()] == whole[record]);
        let least = if name == FIRST || known { KNOWN_DURABLE } else { 7 };
        let what = format!("round {round}: {len} bytes at {start} of {name}");
        check_damaged(&copy, &all, least, kind == 0, &what);
    }
}

/// Files that are shorter or longer than they were.
#[test]
fn files_of_another_size() {
    let (disk, _) = sample(false);
    for name in disk.names() {
        let whole = disk.bytes(&name);
        for len in (0..whole.len()).step_by(97).chain([whole.len() + 512]) {
            let copy = disk.fork();
            let mut bytes = whole.clone();
            bytes.resize(len, 0);
            copy.put(&name, &bytes);
            let opened = open(&copy, 9);
            assert!(len == whole.len() || opened.is_err(), "{name} with {len} of {} bytes", whole.len());
        }
    }
}

/// The error names the file, the offset and the entries.
#[test]
fn damage_is_described() {
    let (disk, all) = sample(false);
    let second = disk.bytes(SECOND);
    let place = second.windows(5).position(|bytes| bytes == b"seven").unwrap();
    disk.flip(SECOND, place, 1);
    let before = disk.bytes(SECOND);
    let (file, offset, detail) = damage(&disk);
    assert_eq!((file.as_str(), offset), ("/sim/seg-0000000002.log", place as u64 - 48));
    assert!(detail.contains("the entries 7 to 9 cannot be read"), "{detail}");
    assert_eq!(disk.bytes(SECOND), before, "nothing is changed on the disk");
    assert_eq!(all[6].1, b"seven");
    // In a segment that has a successor, the successor says what is missing.
    let (disk, _) = sample(false);
    disk.flip(FIRST, 4096 + 40, 1);
    let (file, offset, detail) = damage(&disk);
    assert_eq!((file.as_str(), offset), ("/sim/seg-0000000001.log", 4096));
    assert!(detail.starts_with("the entries 1 to 4 cannot be read"), "{detail}");
}

/// An entry up to the stored commit index is not a torn tail, even if no later record shows that it was durable.
#[test]
fn the_hard_state_is_a_durable_mark() {
    let (disk, mut storage) = new_sole_voter(0);
    append_synced(&mut storage, 1, &[b"one", b"two"]);
    storage.set_hard_state(HardState { term: Term(1), vote: None, commit_index: Index(2) }).unwrap();
    storage.sync().unwrap();
    drop(storage);
    disk.flip(FIRST, 4096 + 64 + 48, 1);
    assert!(damage(&disk).2.contains("the entries 2 to 2"));
}

/// An older copy of the hard state is not believed when the log knows a newer term.
#[test]
fn an_older_hard_state_put_back() {
    let (disk, mut storage) = new_sole_voter(0);
    append_synced(&mut storage, 1, &[b"one"]);
    let old = disk.bytes("hard-state");
    set_term(&mut storage, 2);
    append_synced(&mut storage, 2, &[b"two"]);
    drop(storage);
    disk.put("hard-state", &old);
    assert!(damage(&disk).2.contains("it has term 1, but the log has an entry of term 2"));
}

/// Segments of another working directory, or in each other's place.
#[test]
fn segments_in_the_wrong_place() {
    let foreign = SimDisk::default();
    drop(must_open(&foreign, 2));
    let (disk, _) = sample(false);
    disk.put(FIRST, &foreign.bytes(FIRST));
    let reason = refusal(&disk);
    assert!(reason.contains(&format!("{FIRST} belongs to another working directory")), "{reason}");
    let (disk, _) = sample(false);
    let (first, second) = (disk.bytes(FIRST), disk.bytes(SECOND));
    disk.put(FIRST, &second);
    disk.put(SECOND, &first);
    assert!(refusal(&disk).contains("under a wrong name"));
    // A misdirected block is damage, which other nodes can repair.
    let (disk, _) = sample(false);
    let mut misdirected = first.clone();
    misdirected[..4096].copy_from_slice(&second[..4096]);
    disk.put(FIRST, &misdirected);
    let Err(error) = LogStorage::open(disk.directory(), options(3)) else { panic!("it is damaged") };
    assert!(error.to_string().contains("the header of segment 2"), "{error}");
    assert!(matches!(error, StorageError::Damaged { .. }));
    let (disk, _) = sample(false);
    disk.put("seg-0000000002 (copy).log", &second);
    assert!(refusal(&disk).contains("not a name that Keva gives"));
}

/// Every missing file is noticed.
#[test]
fn missing_files() {
    let without = |name: &str| {
        let (disk, _) = sample(false);
        drop(must_open(&disk, 2));
        disk.delete(name);
        disk
    };
    assert!(refusal(&without("keva.id")).contains("no keva.id"));
    assert!(refusal(&without("hard-state")).contains("no hard-state"));
    assert!(damage(&without(FIRST)).2.contains("the log begins with entry 5"));
    let (file, _, detail) = damage(&without(SECOND));
    assert!(file.ends_with(SECOND) && detail.contains("the file is missing"), "{file}: {detail}");
    let disk = without(SECOND);
    disk.delete(FIRST);
    assert!(damage(&disk).2.contains("no segment of the log"));
    disk.delete("hard-state");
    disk.delete("keva.id");
    assert!(open(&disk, 3).unwrap().1.first_start, "nothing is left, so this is a first start");
}

/// A missing newest segment is noticed, however long ago the term changed.
#[test]
fn the_newest_segment_is_missed() {
    let (disk, mut storage) = new_sole_voter(0);
    for number in 0..6 {
        append_synced(&mut storage, 1, &[&[number; 3000]]);
    }
    drop(storage);
    let newest = disk.names().pop().expect("there are files");
    assert_eq!(newest, "seg-0000000006.log");
    disk.delete(&newest);
    let (file, _, detail) = damage(&disk);
    assert!(file.ends_with(&newest) && detail.contains("the file is missing"), "{file}: {detail}");
}

/// A middle segment that is gone leaves a gap.
#[test]
fn a_gap_in_the_log() {
    let (disk, mut storage) = new_sole_voter(0);
    for _ in 0..4 {
        append_synced(&mut storage, 1, &[&[1; 3000]]);
    }
    drop(storage);
    disk.delete(SECOND);
    assert!(damage(&disk).2.contains("the entries 2 to 2 cannot be read"));
}

/// Truncated entries stay removed, even if their deleted segment reappears.
#[test]
fn a_void_segment_that_comes_back() {
    let (disk, mut storage) = new_sole_voter(0);
    append_synced(&mut storage, 1, &[&[1; 3000], &[2; 3000], &[3; 3000]]);
    let void = disk.bytes(SECOND);
    storage.truncate_suffix(Index(1)).unwrap();
    set_term(&mut storage, 2);
    append_synced(&mut storage, 2, &[b"new"]);
    drop(storage);
    assert_eq!(disk.names().len(), 4, "what held only removed entries is gone: {:?}", disk.names());
    disk.put(SECOND, &void);
    let (storage, report) = open(&disk, 2).unwrap();
    assert_eq!(contents(&storage), [(1, vec![1; 3000]), (2, b"new".to_vec())]);
    assert_eq!(report.removed, [SECOND]);
    assert!(!disk.names().contains(&SECOND.to_string()));
}

/// The disk loses the write that cleared a torn tail. The checksum chain still separates the old records from the new
/// ones, within a segment and between segments.
#[test]
fn old_records_that_a_lost_write_brings_back() {
    let (disk, mut storage) = new_sole_voter(0);
    append_synced(&mut storage, 1, &[&[1; 1000]]);
    for payload in [[2; 1000], [3; 1000]] {
        append(&mut storage, 1, &payload).unwrap();
    }
    cut_power_after(&disk, 1);
    assert!(storage.sync().is_err());
    drop(storage);
    // The torn batch: entry 2 is damaged, entry 3 is whole.
    disk.crash(&mut |outcomes| outcomes - 1);
    let old = disk.bytes(FIRST);
    disk.flip(FIRST, 4096 + 1056 + 100, 1);
    let mut storage = must_open(&disk, 2);
    assert_eq!(storage.last_index(), Index(1));
    append_synced(&mut storage, 1, &[&[9; 1000]]);
    let mut bytes = disk.bytes(FIRST);
    let third = 4096 + 2 * 1056;
    bytes[third..].copy_from_slice(&old[third..]);
    let lost = disk.fork();
    lost.put(FIRST, &bytes);
    assert_eq!(contents(&must_open(&lost, 3)), [(1, vec![1; 1000]), (1, vec![9; 1000])]);
    // The next segment is chained to the new records; the old file in place of the new one does not fit.
    append_synced(&mut storage, 1, &[&[4; 1000], &[5; 1000]]);
    assert!(disk.names().contains(&SECOND.to_string()));
    drop(storage);
    let mut bytes = disk.bytes(FIRST);
    bytes[4096 + 1056..third + 1056].copy_from_slice(&old[4096 + 1056..third + 1056]);
    disk.put(FIRST, &bytes);
    assert!(damage(&disk).2.contains("it does not continue seg-0000000001.log"));
}

/// Updates the checksum of a header.
fn restamp(block: &mut [u8]) {
    let crc = crc32c::crc32c(&block[12..]);
    block[8..12].copy_from_slice(&crc.to_le_bytes());
}

/// Files of a newer format are refused, and the error names both versions.
#[test]
fn files_of_a_newer_keva() {
    let (disk, _) = sample(false);
    let mut segment = disk.bytes(SECOND);
    segment[14..16].copy_from_slice(&7_u16.to_le_bytes());
    restamp(&mut segment[..4096]);
    disk.put(SECOND, &segment);
    assert!(refusal(&disk).contains("has format version 7, but this Keva needs version 2"));

    let (disk, _) = sample(false);
    let mut hard_state = disk.bytes("hard-state");
    for slot in [0, 4096] {
        hard_state[slot + 14..slot + 16].copy_from_slice(&7_u16.to_le_bytes());
        restamp(&mut hard_state[slot..slot + 512]);
    }
    disk.put("hard-state", &hard_state);
    assert!(refusal(&disk).contains("has format version 7"));

    let (disk, _) = sample(false);
    let text = String::from_utf8(disk.bytes("keva.id")).unwrap();
    let newer = text.replace("format_version = 2", "format_version = 3\nsomething_new = 3");
    disk.put("keva.id", newer.as_bytes());
    assert!(refusal(&disk).contains("has format version 3, but this Keva needs version 2"));
}

/// An undamaged entry of an unknown kind is a newer Keva's, not a torn tail.
#[test]
fn an_entry_of_a_newer_keva() {
    let (disk, _) = sample(false);
    let mut segment = disk.bytes(SECOND);
    let place = segment.windows(6).position(|bytes| bytes == b"eleven").unwrap() - 48;
    let mut entry = entry_bytes(11, 5, b"eleven");
    entry[24] = 9;
    let crc = crc32c::crc32c(&entry[4..]);
    entry[..4].copy_from_slice(&crc.to_le_bytes());
    segment[place + 16..place + 16 + entry.len()].copy_from_slice(&entry);
    let covered = [&segment[88..96], &(place as u64).to_le_bytes(), &segment[place + 4..place + 48]].concat();
    segment[place..place + 4].copy_from_slice(&crc32c::crc32c(&covered).to_le_bytes());
    disk.put(SECOND, &segment);
    assert!(refusal(&disk).contains("only a newer Keva can read"));
}

#[test]
#[should_panic(expected = "entry 12 is not in the log")]
fn a_read_after_the_end_panics() {
    let (disk, _) = sample(false);
    let _ = must_open(&disk, 2).entry(Index(12));
}

/// The report says in words what recovery did.
#[test]
fn the_report() {
    let (disk, _) = sample(true);
    let (mut storage, report) = open(&disk, 2).unwrap();
    assert_eq!(report.to_string(), "recovered 11 entries in 2 segments after a clean stop");
    assert_eq!(storage.term(Index(4)), Some(Term(2)));
    assert_eq!((storage.term(Index(0)), storage.term(Index(12))), (Some(Term(0)), None));
    assert_eq!(storage.log_start(), EntryId::default());
    append(&mut storage, 5, &[7; 900]).unwrap();
    cut_power_after(&disk, 1);
    assert!(storage.sync().is_err());
    let mut blocks = 0;
    disk.crash(&mut |outcomes| {
        blocks += 1;
        // The second copy of the hard state arrives, the batch's first block does not, its others do.
        if blocks == 2 { 0 } else { outcomes - 1 }
    });
    let text = open(&disk, 3).unwrap().1.to_string();
    assert!(text.starts_with("recovered 11 entries in 2 segments after a crash; cut "), "{text}");
    assert!(text.contains("bytes of a torn tail at byte") && text.contains(SECOND), "{text}");
}

/// A counter at its maximum is damage even with a valid checksum, because it could not be incremented.
#[test]
fn impossible_numbers_are_damage() {
    let with_number = |name: &str, block: usize, size: usize, field: usize| {
        let (disk, _) = sample(false);
        let mut bytes = disk.bytes(name);
        let block = &mut bytes[block..block + size];
        block[field..field + 8].copy_from_slice(&u64::MAX.to_le_bytes());
        restamp(block);
        disk.put(name, &bytes);
        disk
    };
    for field in [48, 56, 64, 72] {
        let disk = with_number(SECOND, 0, 4096, field);
        assert_eq!(damage(&disk).1, 0, "field {field} of a segment");
    }
    for field in [48, 56, 64, 80, 88, 96, 112, 120] {
        let disk = with_number("hard-state", 0, 512, field);
        assert_eq!(must_open(&disk, 9).hard_state().term, VOTE.term, "field {field}: the other slot holds");
    }
}

/// The next record would carry the checksum of the damaged one, and so hide the damage.
#[test]
fn a_log_is_not_cut_back_to_a_damaged_entry() {
    let (disk, mut storage) = new_sole_voter(3);
    disk.flip(FIRST, 4096 + 100, 1);
    let result = storage.truncate_suffix(Index(1));
    assert!(matches!(result, Err(StorageError::Damaged { .. })), "{result:?}");
}
