//! What the storage tests share.

use keva::common::util::rng::Rng;
use keva::node::raft::storage::{Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};
use keva::node::storage::{Directory, LogStorage};

use support::sim_disk::{Faults, SimDisk};
use support::storage_fixture::{SimStorage, append_synced, must_open, must_open_alone, open, set_term};

pub(crate) const FIRST: &str = "seg-0000000001.log";
pub(crate) const SECOND: &str = "seg-0000000002.log";
pub(crate) const VOTE: HardState = HardState { term: Term(5), vote: Some(NodeId(3)), commit_index: Index(0) };

pub(crate) fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

/// Random bytes for a snapshot.
pub(crate) fn content(len: usize, seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    (0..len).map(|_| rng.next_u64() as u8).collect()
}

pub(crate) fn snapshot_name(last: EntryId) -> String {
    format!("snap-{:020}-{:020}.snap", last.index.0, last.term.0)
}

/// The names of the files that start with `prefix`, sorted.
pub(crate) fn names_with(disk: &SimDisk, prefix: &str) -> Vec<String> {
    disk.names().into_iter().filter(|name| name.starts_with(prefix)).collect()
}

/// A node in term 1 with an empty log. After damage it starts from scratch, because other nodes have the data.
pub(crate) fn new_node(seed: u64) -> (SimDisk, SimStorage) {
    let disk = SimDisk::default();
    let mut storage = must_open(&disk, seed);
    set_term(&mut storage, 1);
    (disk, storage)
}

/// The only voter, in term 1, with entries of about 1,000 bytes, four per segment. After damage it refuses to start.
pub(crate) fn new_sole_voter(entries: u8) -> (SimDisk, SimStorage) {
    let disk = SimDisk::default();
    let mut storage = must_open_alone(&disk, 1);
    set_term(&mut storage, 1);
    for number in 1..=entries {
        append_synced(&mut storage, 1, &[&[number; 970]]);
    }
    (disk, storage)
}

/// Syncs until both copies of the hard state are durable too.
pub(crate) fn sync_fully<D: Directory>(storage: &mut LogStorage<D>) {
    while storage.is_dirty() {
        storage.sync().unwrap();
    }
}

pub(crate) fn leave_space(disk: &SimDisk, bytes: usize) {
    disk.set_faults(Faults { free_bytes: Some(bytes), ..Faults::default() });
}

pub(crate) fn cut_power_after(disk: &SimDisk, operations: u64) {
    disk.set_faults(Faults { crash_at: Some(disk.operations() + operations), ..Faults::default() });
}

/// Why the node refuses to start on this disk.
pub(crate) fn refusal(disk: &SimDisk) -> String {
    match open(disk, 9).map(|(_, report)| report.to_string()) {
        Err(StorageError::Refused(reason)) => reason,
        other => panic!("expected a refusal, not: {other:?}"),
    }
}

/// The file, offset and description of the damage that a start finds on this disk.
pub(crate) fn damage(disk: &SimDisk) -> (String, u64, String) {
    match open(disk, 9).map(|(_, report)| report.to_string()) {
        Err(StorageError::Damaged { file, offset, detail }) => (file, offset, detail),
        other => panic!("expected damage, not: {other:?}"),
    }
}

/// Cuts the power at each disk operation of `action`, with several outcomes for the unsynced blocks. `check` gets each
/// resulting disk, and the result of `action` if it finished.
pub(crate) fn cut_everywhere<T>(
    disk: &SimDisk,
    mut action: impl FnMut(&SimDisk) -> Result<T, StorageError>,
    mut check: impl FnMut(&SimDisk, Option<T>, &str),
) {
    let mut points = 0;
    loop {
        let mut finished = false;
        for (crash_after, mode) in
            [false, true].into_iter().flat_map(|after| (0..6).map(move |mode| (after, mode)))
        {
            let disk = disk.fork();
            let crash_at = Some(disk.operations() + points);
            disk.set_faults(Faults { crash_at, crash_after, ..Faults::default() });
            let result = action(&disk);
            assert!(disk.is_dead() || result.is_ok());
            finished = !disk.is_dead();
            let mut rng = Rng::new(points << 8 | mode);
            disk.crash(&mut |outcomes| match mode {
                0 => 0,
                1 => outcomes - 1,
                _ => rng.range(0, outcomes as u64) as usize,
            });
            let what = format!("operation {points}, carried out: {crash_after}, mode {mode}");
            check(&disk, result.ok(), &what);
        }
        if finished {
            break;
        }
        points += 1;
    }
    assert!(points > 2, "only {points} operations");
}
