//! Compares the states that real nodes have computed, by their files.

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::kv::payload::Payload;
use keva::node::kv::store::Store;
use keva::node::raft::entry::EntryKind;
use keva::node::raft::storage::Storage;
use keva::node::raft::types::Index;
use keva::node::storage::{DataDir, salvage};

use super::cluster::{Cluster, wait_until};
use super::disks::{file_names, put};
use super::members::state_bytes;

/// Fills the log with writes that change nothing, until each node has written the present state into a snapshot.
/// Without that, [`state_hashes`] would compute the states with the test's code, and not with each node's program.
pub fn take_snapshots(cluster: &mut Cluster) {
    let answer = put(&mut cluster.client(0), "filler", "v");
    assert_eq!(answer.status, 200, "{answer:?}");
    let revision = answer.revision().expect("each answer has one");
    // The names have numbers of a fixed width.
    let first_name = format!("snap-{revision:020}");
    for node in 0..cluster.len() {
        let directory = cluster.node(node).working_directory().to_owned();
        wait_until("a snapshot", || {
            let answer = put(&mut cluster.client(node), "filler?if_absent", &"x".repeat(100_000));
            assert_eq!(answer.status, 412, "{answer:?}");
            file_names(&directory).iter().any(|name| name.ends_with(".snap") && *name > first_name)
        });
    }
}

/// The hash of each stopped node's state, at the last entry that all of them have.
pub fn state_hashes(cluster: &mut Cluster) -> Vec<u64> {
    let mut disks = Vec::new();
    for node in 0..cluster.len() {
        let files =
            DataDir::open_to_read(cluster.node(node).working_directory()).expect("its node has ended");
        disks.push(salvage(files, false).expect("it is sound").storage);
    }
    let last = disks.iter().map(Storage::last_index).min().expect("a cluster has nodes");
    disks.iter().map(|disk| state_hash(disk, last)).collect()
}

/// The hash of a stopped node's snapshot and its entries up to `last`.
fn state_hash(storage: &impl Storage, last: Index) -> u64 {
    let len = storage.snapshot().expect("it has one").bytes as usize;
    let mut snapshot = Vec::new();
    while snapshot.len() < len {
        let chunk_len = SNAPSHOT_CHUNK_BYTES.min(len - snapshot.len());
        snapshot.extend(storage.read_snapshot(snapshot.len() as u64, chunk_len).expect("it is sound"));
    }

    let mut state = Store::restore(state_bytes(&snapshot)).expect("formats stay");
    while state.applied_index() < last {
        let entry = storage.entry(state.applied_index().next()).expect("it is sound");
        if entry.kind() == EntryKind::Command {
            let _ = state.apply(entry.index(), Payload::decode(entry.payload()).expect("formats stay"));
        } else {
            state.apply_empty(entry.index());
        }
    }
    state.state_hash()
}
