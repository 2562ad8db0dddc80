//! The storage on a real directory.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use keva::common::limits::{PAYLOAD_BYTES_MAX, SEGMENT_BYTES};
use keva::node::raft::storage::{NodeStorage, Storage, StorageError};
use keva::node::raft::types::{Index, Term};
use keva::node::storage::{DataDir, Directory, LogStorage, Region, StorageOptions, Writer};

use support::cluster::wait_until;
use support::disks::file_names;
use support::storage_fixture::{append, append_synced, contents, options, set_term};

fn open(path: &std::path::Path, seed: u64) -> LogStorage<DataDir> {
    LogStorage::open(DataDir::open(path).unwrap(), options(seed)).unwrap_or_else(|error| panic!("{error}")).0
}

#[test]
fn everything_is_there_after_a_restart() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("made/on/demand");
    let mut storage = open(&path, 1);
    assert_eq!(storage.process_id().incarnation.0, 1);
    set_term(&mut storage, 1);
    for number in 0..100_u32 {
        append(&mut storage, 1, &vec![number as u8; 10 * number as usize]).unwrap();
        if number % 7 == 0 {
            storage.sync().unwrap();
        }
        storage.prepare().unwrap();
    }
    storage.truncate_suffix(Index(90)).unwrap();
    set_term(&mut storage, 2);
    append_synced(&mut storage, 2, &[b"new"]);
    let all = contents(&storage);
    assert_eq!(all.len(), 91);
    // The process ends without a clean stop; then with one.
    drop(storage);
    let storage = open(&path, 2);
    assert_eq!(
        (contents(&storage), storage.process_id().incarnation.0, storage.hard_state().term),
        (all.clone(), 2, Term(2))
    );
    storage.close().unwrap();
    let (storage, report) = LogStorage::open(DataDir::open(&path).unwrap(), options(3)).unwrap();
    assert!(report.clean, "{report}");
    assert_eq!(contents(&storage), all);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::metadata(path.join("hard-state")).unwrap().permissions().mode() & 0o777, 0o600);
}

/// A resized file keeps its content, and all its space is allocated.
#[test]
fn a_file_changes_its_size() {
    let scratch = tempfile::tempdir().unwrap();
    let mut directory = DataDir::open(scratch.path()).unwrap();
    let region = directory.create("snapshot.tmp", 10_000).unwrap();
    DataDir::writer(&region).write_at(0, &[7; 10_000]).unwrap();
    drop(region);
    for size in [3_000_000, 3_000_000, 1_000_000, 9_000, 12_000] {
        directory.resize("snapshot.tmp", size).unwrap();
        let region = directory.open_unread("snapshot.tmp").unwrap();
        assert_eq!(region.size(), size);
        assert!(region.read(0, 8_000).iter().all(|byte| *byte == 7), "{size}");
        assert!(region.read(size.min(10_000), size.saturating_sub(10_000)).iter().all(|byte| *byte == 0));
        let allocated = fs::metadata(scratch.path().join("snapshot.tmp")).unwrap().blocks() as usize * 512;
        assert!((size..size + (1 << 20)).contains(&allocated), "{allocated} bytes allocated for {size}");
        let writer = DataDir::writer(&region);
        writer.write_at(size - 1, &[0]).unwrap();
        writer.sync().unwrap();
    }
    assert!(directory.resize("missing", 1).is_err());
}

/// A new segment has its final size, and all its space is allocated.
#[test]
fn space_is_allocated() {
    let scratch = tempfile::tempdir().unwrap();
    let storage = LogStorage::open(
        DataDir::open(scratch.path()).unwrap(),
        StorageOptions { segment_bytes: SEGMENT_BYTES, ..options(1) },
    );
    let segment = fs::metadata(scratch.path().join("seg-0000000001.log")).unwrap();
    assert_eq!(segment.len(), SEGMENT_BYTES as u64);
    assert!(segment.blocks() * 512 >= SEGMENT_BYTES as u64, "only {} blocks", segment.blocks());
    drop(storage);
}

/// The largest entry fits in a segment of its own, between usual ones.
#[test]
fn the_largest_entry() {
    let scratch = tempfile::tempdir().unwrap();
    let mut storage = open(scratch.path(), 1);
    set_term(&mut storage, 1);
    let large = vec![0xab; PAYLOAD_BYTES_MAX];
    append_synced(&mut storage, 1, &[b"before", &large, b"after"]);
    drop(storage);
    let storage = open(scratch.path(), 2);
    assert_eq!(contents(&storage), [(1, b"before".to_vec()), (1, large), (1, b"after".to_vec())]);
}

/// A read detects bytes that changed under a running node.
#[test]
fn a_read_checks_what_it_reads() {
    let scratch = tempfile::tempdir().unwrap();
    let mut storage = open(scratch.path(), 1);
    set_term(&mut storage, 1);
    append_synced(&mut storage, 1, &[b"one", b"two"]);
    let file = fs::OpenOptions::new().write(true).open(scratch.path().join("seg-0000000001.log")).unwrap();
    file.write_all_at(b"x", 4096 + 64 + 48).unwrap();
    let first = storage.entry(Index(1)).unwrap().bytes().to_vec();
    let error = storage.entry(Index(2)).unwrap_err();
    assert!(matches!(&error, StorageError::Damaged { offset: 4160, .. }), "{error}");
    assert!(
        error.to_string().contains("entry 2 cannot be read: the entry's checksum does not match"),
        "{error}"
    );
    // A valid entry at the wrong offset is damage too.
    file.write_all_at(&first, 4096 + 64 + 16).unwrap();
    let error = storage.entry(Index(2)).unwrap_err();
    assert!(error.to_string().contains("entry 2 was expected there, not 1@1"), "{error}");
}

/// An operator may remove files that were set aside, even while the node runs.
#[test]
fn a_file_that_is_gone_already_is_removed() {
    let scratch = tempfile::tempdir().unwrap();
    let damaged = scratch.path().join("damaged-1-seg-0000000001.log");
    fs::write(&damaged, "").unwrap();
    let mut storage = open(scratch.path(), 1);
    assert!(storage.has_set_aside());
    fs::remove_file(&damaged).unwrap();
    storage.maintain(true).unwrap();
    assert!(!storage.has_set_aside());
}

/// A second process is refused, and is told the PID of the holder. A stale PID in the file blocks nothing, not even PID
/// 1.
#[test]
fn the_lock() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path();
    for stale in ["1", "4194304", "not a number", "", &std::process::id().to_string()] {
        fs::write(path.join("LOCK"), stale).unwrap();
        drop(DataDir::open(path).unwrap());
    }
    let holder = DataDir::open(path).unwrap();
    assert_eq!(fs::read_to_string(path.join("LOCK")).unwrap().trim(), std::process::id().to_string());
    let Err(StorageError::Refused(reason)) = DataDir::open(path) else { panic!("two holders") };
    assert!(reason.contains(&format!("in use by process {}", std::process::id())), "{reason}");
    // Another process sees the same lock.
    let lock = path.join("LOCK");
    let taken =
        || !Command::new("flock").arg("--nonblock").arg(&lock).arg("true").status().unwrap().success();
    assert!(taken());
    drop(holder);
    assert!(!taken());
    DataDir::open(path).unwrap();
}

/// A child process shares its parent's open files until it calls `exec`. That must not keep the lock held.
#[test]
fn a_child_keeps_no_lock() {
    let (scratch, is_over) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let outcome = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                Command::new("true").status().unwrap();
            }
        });
        let outcome = (0..2_000).try_for_each(|_| DataDir::open(scratch.path()).map(drop));
        is_over.store(true, Ordering::Relaxed);
        outcome
    });
    outcome.unwrap();
}

/// The error names the path.
#[test]
fn a_directory_that_cannot_be_made() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("file");
    fs::write(&file, "").unwrap();
    let text = DataDir::open(&file.join("below")).map(|_| ()).unwrap_err().to_string();
    assert!(text.contains("cannot make the working directory") && text.contains("file/below"), "{text}");
}

/// Foreign files in a node's directory are ignored, but an incomplete `keva.id` is refused. A new node refuses a
/// directory with foreign files.
#[test]
fn other_files_are_left_alone() {
    let scratch = tempfile::tempdir().unwrap();
    fs::write(scratch.path().join("README"), "mine").unwrap();
    let refused = DataDir::open(scratch.path());
    assert!(matches!(refused, Err(StorageError::Refused(reason)) if reason.contains("\"README\"")));
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 1, "nothing is made");
    fs::remove_file(scratch.path().join("README")).unwrap();
    // Leftovers of an interrupted start, and files that are expected there.
    fs::create_dir(scratch.path().join("lost+found")).unwrap();
    for name in ["spare-1.tmp", "LOCK", ".profile", "keva.toml"] {
        fs::write(scratch.path().join(name), "half").unwrap();
    }
    drop(open(scratch.path(), 1));
    fs::write(scratch.path().join("README"), "mine").unwrap();
    drop(open(scratch.path(), 1));
    assert_eq!(fs::read_to_string(scratch.path().join("README")).unwrap(), "mine");
    fs::write(scratch.path().join("keva.id"), "").unwrap();
    let opened = LogStorage::open(DataDir::open(scratch.path()).unwrap(), options(2));
    assert!(
        matches!(opened, Err(StorageError::Refused(reason)) if reason.contains("keva.id cannot be read"))
    );
}

/// Starts an inspection, and takes its findings after the next batch.
fn inspect(storage: &mut LogStorage<DataDir>) {
    storage.maintain(true).unwrap();
    storage.sync().unwrap();
    storage.prepare().unwrap();
}

#[test]
fn a_replaced_file_is_lost_and_a_renamed_directory_is_not() {
    for prefix in ["hard-state", "seg-"] {
        let scratch = tempfile::tempdir().unwrap();
        let mut storage = open(&scratch.path().join("old"), 1);
        storage.start_helper(std::sync::Arc::new(|| {})).unwrap();
        let path = scratch.path().join("new");
        fs::rename(scratch.path().join("old"), &path).unwrap();
        set_term(&mut storage, 1);
        // Each inspection meets queued renames.
        for _ in 0..100 {
            append(&mut storage, 1, &[7; 1_000]).unwrap();
            inspect(&mut storage);
        }
        assert!(!storage.is_directory_replaced());
        assert!(!storage.has_lost_files());

        let name = file_names(&path).into_iter().filter(|name| name.starts_with(prefix)).max().unwrap();
        fs::copy(path.join(&name), path.join("copy")).unwrap();
        fs::rename(path.join("copy"), path.join(&name)).unwrap();
        wait_until("the loss", || {
            inspect(&mut storage);
            storage.has_lost_files()
        });
        assert!(storage.is_full(), "{name}");
    }
}
