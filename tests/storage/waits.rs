//! The storage calls of the event loop never wait for the disk, however slow it is.

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::raft::storage::{NodeStorage, Purpose, SnapshotProgress, Storage};
use keva::node::raft::types::{EntryId, HardState, Index, Term};
use keva::node::storage::{LogStorage, StorageOptions};

use support::sim_disk::SimDisk;
use support::storage_fixture::{append, contents, must_open, options, snapshot_contents};

const SEGMENT_BYTES: usize = 64 << 10;

/// Lets the helpers finish their work.
fn work(disk: &SimDisk) {
    while let Some((number, _)) = disk.waiting_work().pop() {
        disk.work(number);
    }
}

/// Entries, new terms, new segments in all kinds of files, removed suffixes and snapshots: nothing waits, and
/// everything is there after a power cut.
#[test]
fn no_turn_waits_for_the_disk() {
    let disk = SimDisk::default();
    let options = StorageOptions { segment_bytes: SEGMENT_BYTES, log_margin_bytes: 0, ..options(1) };
    let mut storage = LogStorage::open(disk.directory(), options).unwrap().0;
    storage.start_helper(std::sync::Arc::new(|| {})).unwrap();
    let (mut term, mut snapshots, mut draft) = (1, 0, None::<Vec<u8>>);
    for turn in 0..3_000_u64 {
        if turn % 97 == 0 {
            term += 1;
            let commit_index = storage.hard_state().commit_index;
            storage.set_hard_state(HardState { term: Term(term), vote: None, commit_index }).unwrap();
        }
        if turn % 131 == 130 && storage.reserve(0, Purpose::Essential).unwrap() {
            storage.truncate_suffix(storage.last_index().prev()).unwrap();
        }
        // Now and then the disk is slow while large entries come one after another, with two to a segment or one.
        let is_rush = turn % 61 < 8;
        let bytes =
            if is_rush { [28_000, 80_000][turn as usize / 61 % 2] } else { 40 + (turn as usize % 5) * 700 };
        // A follower reserves no file for growth.
        let purpose = if turn / 500 % 2 == 0 { Purpose::Essential } else { Purpose::Growth };
        assert!(storage.reserve(bytes + 100, purpose).unwrap());
        append(&mut storage, term, &vec![turn as u8; bytes]).unwrap();
        if storage.is_dirty() && !storage.is_syncing().unwrap() {
            storage.begin_sync().unwrap();
        }
        storage.prepare().unwrap();
        match &mut draft {
            None if turn % 250 == 249 => {
                let index = Index(storage.last_index().0 - 3);
                let content = vec![turn as u8; 3 * SNAPSHOT_CHUNK_BYTES + turn as usize];
                let last = EntryId::new(storage.term(index).unwrap(), index);
                if !storage.is_writing_snapshot().unwrap() {
                    assert!(storage.begin_snapshot(last, content.len() as u64).unwrap());
                    draft = Some(content);
                }
            }
            Some(content) if !storage.is_writing_snapshot().unwrap() => {
                let written = storage.snapshot_draft().unwrap().written as usize;
                if written < content.len() {
                    let end = content.len().min(written + 100_000);
                    storage.append_snapshot(&content[written..end]).unwrap();
                } else if let SnapshotProgress::Done(_) = storage.finish_snapshot(None).unwrap() {
                    snapshots += 1;
                    assert_eq!(snapshot_contents(&storage).unwrap().1, draft.take().unwrap());
                }
            }
            _ => {}
        }
        assert_eq!(disk.waits(), 0, "turn {turn} waits");
        // The disk's work sometimes takes longer than a turn.
        if turn % 3 != 0 && !is_rush {
            work(&disk);
        }
    }
    assert!(snapshots >= 8 && disk.reuses() > 20, "{snapshots} snapshots, {} files reused", disk.reuses());
    storage.sync().unwrap();
    let all = contents(&storage);
    drop(storage);
    disk.crash_losing_all();
    assert!(contents(&must_open(&disk, 2)).ends_with(&all));
}
