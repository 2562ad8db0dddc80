//! A node that may have lost data starts from scratch. Its files are set aside, not deleted. It gets a new ID, which
//! has no votes or acknowledgements to honour, and the old ID is never used again.

use keva::node::raft::storage::{NodeStorage, Purpose, Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Index, Term};
use keva::node::storage::{LogStorage, salvage};

use crate::helpers::{
    FIRST, SECOND, VOTE, cut_everywhere, cut_power_after, leave_space, names_with, new_node, sync_fully,
};
use support::sim_disk::SimDisk;
use support::storage_fixture::{
    SMALL_SEGMENT_BYTES, SimStorage, append_synced, contents, must_open, must_open_alone, open, options,
    set_term, snapshot_contents, take_snapshot,
};

/// The error that a start would give if this were the disk of the only voter.
fn error_alone(disk: &SimDisk) -> String {
    let disk = disk.fork();
    let mut slots = disk.bytes("hard-state");
    for slot in [0, 4096] {
        slots[slot + 112] = 1;
        let crc = crc32c::crc32c(&slots[slot + 12..slot + 512]);
        slots[slot + 8..slot + 12].copy_from_slice(&crc.to_le_bytes());
    }
    disk.put("hard-state", &slots);
    open(&disk, 2).map(drop).unwrap_err().to_string()
}

/// The node has a new ID, an empty log and no vote.
fn assert_started_over(storage: &SimStorage, what: &str) {
    assert_ne!(storage.node_id(), must_open(&sample(), 1).node_id(), "{what}");
    assert_eq!((storage.hard_state(), storage.last_index()), (HardState::default(), Index(0)), "{what}");
}

/// Whether a copy of the hard state says that the files are being set aside, or have been.
fn has_begun(disk: &SimDisk) -> bool {
    let (bytes, before) = (disk.bytes("hard-state"), sample().bytes("hard-state"));
    let owner = |bytes: &[u8], slot: usize| bytes[slot + 16..slot + 24].to_vec();
    [0, 4096].into_iter().any(|slot| bytes[slot + 120] != 0 || owner(&bytes, slot) != owner(&before, slot))
}

/// Two segments and a vote.
fn sample() -> SimDisk {
    let (disk, mut storage) = new_node(1);
    append_synced(&mut storage, 1, &[&[1; 976], &[2; 976], &[3; 976], &[4; 976]]);
    storage.set_hard_state(HardState { commit_index: Index(3), ..VOTE }).unwrap();
    append_synced(&mut storage, 5, &[b"five", b"six"]);
    sync_fully(&mut storage);
    drop(storage);
    disk
}

fn damaged_sample() -> SimDisk {
    let disk = sample();
    disk.flip(FIRST, 4096 + 40, 1);
    disk
}

/// The whole log is set aside, and the report says why. The only voter refuses to start instead.
#[test]
fn a_damaged_log_is_set_aside() {
    let disk = damaged_sample();
    let (old_first, old_second) = (disk.bytes(FIRST), disk.bytes(SECOND));
    let reason = error_alone(&disk);
    assert!(reason.contains("is damaged at byte 4096") && reason.contains("put the undamaged"), "{reason}");
    let (mut storage, report) = open(&disk, 3).unwrap();
    assert_started_over(&storage, "it is damaged");
    assert_eq!(disk.bytes("damaged-2-seg-0000000001.log"), old_first);
    assert_eq!(disk.bytes("damaged-2-seg-0000000002.log"), old_second);
    let text = report.to_string();
    for part in [
        "/sim/seg-0000000001.log is damaged at byte 4096: the entries 1 to 4 cannot be read any more",
        "2 files",
        "damaged-2-",
        "from the other nodes",
    ] {
        assert!(text.contains(part), "{part} is missing in: {text}");
    }
    assert!(!text.contains("put the undamaged file back"), "{text}");
    // The node then works normally.
    set_term(&mut storage, 5);
    append_synced(&mut storage, 5, &[b"one", b"two"]);
    let number = storage.node_id();
    drop(storage);
    let (mut storage, report) = open(&disk, 4).unwrap();
    assert_eq!((storage.node_id(), contents(&storage).len()), (number, 2));
    assert!(report.set_aside.is_none(), "{report}");
    assert!(salvage(disk.directory(), false).is_err(), "the other nodes have more");
    assert_eq!(contents(&salvage(disk.directory(), true).expect("it is sound").storage).len(), 2);
    // The old files are removed when the node has caught up.
    for (has_all, is_there) in [(false, true), (true, false)] {
        for _ in 0..20 {
            storage.maintain(has_all).unwrap();
        }
        assert_eq!(disk.names().iter().any(|name| name.starts_with("damaged")), is_there);
    }
}

/// A directory that is found to be an older copy is set aside like a damaged one. The only voter refuses instead,
/// because no node has better data.
#[test]
fn an_older_copy_is_set_aside() {
    let disk = sample();
    cut_everywhere(
        &disk,
        |disk| match open(disk, 2)?.0.start_over("older".into()) {
            StorageError::StartOver(reason) => Ok(reason),
            error => Err(error),
        },
        |disk, done, what| {
            let storage = must_open(disk, 3);
            if done.is_some() || storage.last_index() == Index(0) {
                assert_started_over(&storage, what);
            } else {
                let found = (storage.hard_state().term, storage.last_index());
                assert_eq!(found, (VOTE.term, Index(6)), "{what}");
            }
        },
    );
    let other = sample();
    must_open(&other, 2).start_over("older".into());
    let (_, report) = open(&other, 3).unwrap();
    assert!(report.to_string().starts_with("the last run has found that"), "{report}");

    let mut storage = must_open_alone(&disk, 2);
    let reason = storage.start_over("older".into()).to_string();
    assert!(reason.contains("older. This directory is from when the node was the only voter"), "{reason}");
    drop(storage);
    assert_eq!(must_open(&disk, 3).last_index(), Index(6));
}

/// A directory remembers its recent process IDs. An older copy can therefore tell that peers know a process that it
/// never had.
#[test]
fn a_copy_does_not_know_later_processes() {
    let disk = sample();
    let mut copy = disk.fork();
    let later = must_open(&disk, 2).process_id();
    for start in 0..40 {
        let (storage, other) = (must_open(&disk, 100 + start), must_open(&copy, 200 + start));
        assert!(storage.may_have_had(later) && storage.may_have_had(storage.process_id()));
        assert!(other.process_id().incarnation >= later.incarnation);
        // Only the last 32 processes are remembered.
        assert_eq!(other.may_have_had(later), start >= 32, "after {start} more starts");
        drop((storage, other));
        copy = copy.fork();
    }
}

/// No file is moved before the decision is durable. After that, each start continues the work. No log file is lost.
#[test]
fn setting_aside_outlives_every_power_cut() {
    let disk = damaged_sample();
    let originals = [disk.bytes(FIRST), disk.bytes(SECOND)];
    let has_originals = |disk: &SimDisk| {
        originals.iter().all(|original| disk.names().iter().any(|name| disk.bytes(name) == *original))
    };
    let mut moved_partly = 0;
    cut_everywhere(
        &disk,
        |disk| open(disk, 2).map(drop),
        |disk, _, what| {
            let moved = names_with(disk, "damaged").len();
            assert!(has_originals(disk), "{what}: a file is gone");
            assert!(moved == 0 || has_begun(disk), "{what}: moved before that was durable");
            moved_partly += u64::from(moved == 1);
            let rounds = [0, 1, 2, 5, 9];
            for crash_at in rounds {
                let disk = disk.fork();
                cut_power_after(&disk, crash_at);
                let _ = open(&disk, 3);
                disk.crash(&mut |outcomes| outcomes - 1);
                let mut storage = must_open(&disk, 4);
                assert_started_over(&storage, what);
                assert!(has_originals(&disk), "{what}: a file is gone");
                set_term(&mut storage, 5);
                append_synced(&mut storage, 5, &[b"one"]);
                drop(storage);
                disk.crash_losing_all();
                assert_eq!(contents(&must_open(&disk, 5)), [(5, b"one".to_vec())], "{what}");
            }
        },
    );
    assert!(moved_partly > 0, "no cut came between two files");
}

/// Files that are set aside replace the earlier ones.
#[test]
fn one_set_of_damaged_files_at_most() {
    let disk = damaged_sample();
    let mut storage = must_open(&disk, 2);
    set_term(&mut storage, 5);
    append_synced(&mut storage, 5, &[b"one", b"two"]);
    storage.set_hard_state(HardState { commit_index: Index(2), ..VOTE }).unwrap();
    storage.sync().unwrap();
    drop(storage);
    let newest = disk.names().into_iter().rfind(|name| name.starts_with("seg-")).unwrap();
    assert_eq!(newest, "seg-0000000003.log", "a number is never used twice");
    disk.flip(&newest, 4096 + 40, 1);
    let (storage, report) = open(&disk, 3).unwrap();
    assert_eq!((storage.last_index(), report.set_aside.unwrap().files), (Index(0), 1));
    let damaged: Vec<_> = disk.names().into_iter().filter(|name| name.starts_with("damaged")).collect();
    assert_eq!(damaged, ["damaged-3-seg-0000000003.log"]);
}

/// A sector of the log that the disk cannot read is lost like any other.
#[test]
fn an_unreadable_sector() {
    for name in [FIRST, SECOND] {
        let disk = sample();
        disk.make_unreadable(name, 5120);
        let text = error_alone(&disk);
        assert!(text.contains(&format!("/sim/{name} is damaged at byte 5120")), "{text}");
        let storage = must_open(&disk, 3);
        assert_started_over(&storage, name);
        drop(storage);
        assert_eq!(must_open(&disk, 4).last_index(), Index(0), "the unreadable file blocks no start");
    }
}

/// Files that are missing are lost too, one of them or all.
#[test]
fn missing_segments() {
    for names in [&[FIRST][..], &[SECOND], &[FIRST, SECOND]] {
        let disk = sample();
        names.iter().for_each(|name| disk.delete(name));
        error_alone(&disk);
        let (storage, report) = open(&disk, 3).unwrap_or_else(|error| panic!("{names:?}: {error}"));
        assert_started_over(&storage, &format!("{names:?}"));
        assert!(report.set_aside.is_some());
        assert!(!disk.names().contains(&FIRST.to_string()), "a number is never used twice");
    }
}

/// A lost vote, a lost identity and foreign files need an operator, so the node refuses to start.
#[test]
fn what_is_not_repaired() {
    let refuses = |change: &dyn Fn(&SimDisk), expected: &str| {
        let disk = damaged_sample();
        change(&disk);
        let before = disk.names();
        let text = open(&disk, 2).map(drop).unwrap_err().to_string();
        assert!(text.contains(expected), "{expected} is missing in: {text}");
        assert_eq!(disk.names(), before, "nothing is touched");
    };
    refuses(
        &|disk| [70, 4096 + 70].into_iter().for_each(|offset| disk.flip("hard-state", offset, 1)),
        "neither copy",
    );
    refuses(&|disk| disk.delete("hard-state"), "no hard-state");
    refuses(&|disk| disk.delete("keva.id"), "no keva.id");
    refuses(&|disk| disk.put("keva.id", b"nonsense"), "cannot be read");
    refuses(
        &|disk| {
            let foreign = SimDisk::default();
            drop(LogStorage::open(foreign.directory(), options(7)).unwrap());
            disk.put(FIRST, &foreign.bytes(FIRST));
        },
        "another working directory",
    );
}

/// If the log cannot replace a damaged snapshot, both are set aside, and the leader sends a snapshot.
#[test]
fn a_damaged_snapshot_is_set_aside() {
    let (disk, mut storage) = new_node(1);
    for number in 0..20 {
        append_synced(&mut storage, 1, &[&[number; 976]]);
    }
    let last = EntryId::new(Term(1), Index(18));
    take_snapshot(&mut storage, last, &[7; 3000], false).unwrap();
    storage.set_hard_state(VOTE).unwrap();
    storage.sync().unwrap();
    assert!(storage.log_start().index > Index(5), "the log does not reach back to the beginning");
    drop(storage);
    let name = "snap-00000000000000000018-00000000000000000001.snap";
    disk.flip(name, 4096 + 100, 1);
    let damaged = disk.bytes(name);
    assert!(error_alone(&disk).contains("is damaged"), "a lone node refuses");
    let (mut storage, report) = open(&disk, 3).unwrap();
    assert_started_over(&storage, name);
    assert_eq!(storage.snapshot(), None);
    assert!(
        report.to_string().contains(&format!("/sim/{name} is damaged at byte 4096: the chunk")),
        "{report}"
    );
    assert_eq!(disk.bytes(&format!("damaged-2-{name}")), damaged);
    // A leader sends the very same snapshot.
    set_term(&mut storage, 1);
    take_snapshot(&mut storage, last, &[7; 3000], true).unwrap();
    drop(storage);
    let storage = must_open(&disk, 4);
    assert_eq!(snapshot_contents(&storage), Some((last, vec![7; 3000])));
}

/// On a full disk, the files that were set aside are removed to make space for the data from other nodes.
#[test]
fn a_repair_on_a_full_disk() {
    let full = |disk: &SimDisk| {
        leave_space(disk, SMALL_SEGMENT_BYTES);
        let mut storage = must_open(disk, 2);
        set_term(&mut storage, 5);
        let kept = names_with(disk, "damaged").len();
        assert_eq!(kept, 2, "the new log's first segment took all the space");
        storage
    };
    let disk = damaged_sample();
    let mut storage = full(&disk);
    for number in 0..5_u8 {
        assert!(storage.reserve(1500, Purpose::Essential).unwrap(), "entry {number}");
        append_synced(&mut storage, 5, &[&vec![number; 1400]]);
    }
    assert!(!disk.names().iter().any(|name| name.starts_with("damaged")), "{:?}", disk.names());
    let disk = damaged_sample();
    let mut storage = full(&disk);
    let last = EntryId::new(Term(5), Index(40));
    take_snapshot(&mut storage, last, &[7; 3000], true).unwrap();
    assert_eq!(snapshot_contents(&storage), Some((last, vec![7; 3000])));
}

/// On a full disk, the new log begins in a reused segment file.
#[test]
fn a_repair_on_a_full_disk_uses_a_former_segment() {
    let (disk, mut storage) = new_node(1);
    for number in 1..=14 {
        append_synced(&mut storage, 1, &[&[number; 970]]);
    }
    take_snapshot(&mut storage, EntryId::new(Term(1), Index(13)), b"thirteen", false).unwrap();
    drop(storage);
    let names = disk.names();
    let newest = names.iter().rfind(|name| name.starts_with("seg-")).unwrap();
    assert!(names.iter().any(|name| name.starts_with("spare-")), "{names:?}");
    disk.flip(newest, 4096 + 40, 1);
    cut_everywhere(
        &disk,
        |disk| {
            disk.update_faults(|faults| faults.free_bytes = Some(0));
            open(disk, 2)
        },
        |disk, started, what| {
            if let Some((storage, report)) = &started {
                assert!(report.set_aside.is_some() && contents(storage).is_empty(), "{what}: {report}");
                assert!(disk.names().iter().any(|name| name.starts_with("damaged")));
            }
            drop(started);
            leave_space(disk, 0);
            let mut storage = must_open(disk, 3);
            assert!(storage.has_set_aside() && contents(&storage).is_empty(), "{what}");
            set_term(&mut storage, 1);
            append_synced(&mut storage, 1, &[b"given back"]);
            drop(storage);
            disk.crash_losing_all();
            assert_eq!(contents(&must_open(disk, 4)), [(1, b"given back".to_vec())], "{what}");
        },
    );
}
