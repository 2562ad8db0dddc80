//! The disks of a [`Cluster`]: their initial content, replacement, space limits and snapshots.

use std::sync::atomic::Ordering;

use keva::node::raft::storage::{SnapshotProgress, Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};

use super::super::memory_storage::{MemoryStorage, Space, snapshot_content};
use super::super::raft_text::entry_bytes;
use super::{Cluster, Process};

/// The disk of a node that has written these entries and this hard state, and synced.
pub fn disk(snapshot: EntryId, entries: &[EntryId], hard_state: HardState) -> MemoryStorage {
    let mut disk = MemoryStorage::compacted_at(snapshot);
    for id in entries {
        let bytes = entry_bytes(*id, b"");
        let entry = keva::node::raft::entry::Entry::decode(&bytes).expect("just encoded");
        disk.append(entry).expect("memory does not fail");
    }
    disk.set_hard_state(hard_state).expect("memory does not fail");
    disk.sync().expect("memory does not fail");
    disk
}

/// The disk whose entries, from index 1 on, are of these terms; the hard state is of the last one.
pub fn disk_of_terms(terms: &[u64]) -> MemoryStorage {
    let ids: Vec<EntryId> =
        (1..).zip(terms).map(|(index, term)| EntryId::new(Term(*term), Index(index))).collect();
    let term = ids.last().map_or(Term(0), |id| id.term);
    disk(EntryId::default(), &ids, HardState { term, ..HardState::default() })
}

impl Cluster {
    /// Another disk is put into a node that is down.
    pub fn replace_disk(&mut self, id: NodeId, disk: MemoryStorage) {
        self.nodes.get_mut(&id).expect("the node exists").process = Process::Crashed(Box::new(disk));
    }

    /// The node's disk has this much space from here on.
    pub fn set_space(&mut self, id: NodeId, space: Option<Space>) {
        self.disk_mut(id).space = space;
    }

    /// Sets whether the node's syncs hang.
    pub fn set_hanging(&mut self, id: NodeId, hangs: bool) {
        self.disk_mut(id).faults.hangs.store(hangs, Ordering::SeqCst);
    }

    /// How many bytes of entries stay under the node's snapshots from here on.
    pub fn set_margin(&mut self, id: NodeId, bytes: u64) {
        self.disk_mut(id).margin_bytes = bytes;
    }

    /// The node takes a snapshot of this size of what it has applied. Returns whether there was space. The snapshot
    /// omits the initial configuration, which all nodes know here.
    pub fn take_snapshot(&mut self, id: NodeId, bytes: Option<usize>) -> Result<bool, StorageError> {
        let applied = self.nodes[&id].applied;
        let disk = self.disk_mut(id);
        let last = EntryId::new(disk.term(applied).expect("applied entries have a term"), applied);
        let members = disk.configuration_index(applied).filter(|index| *index > Index(1));
        let mut content =
            members.map_or_else(Vec::new, |it| disk.entry(it).expect("memory works").bytes().to_vec());
        content.extend(snapshot_content(last, bytes));
        if !disk.begin_snapshot(last, content.len() as u64)? {
            return Ok(false);
        }
        disk.append_snapshot(&content)?;
        let done = disk.finish_snapshot(None)?;
        assert!(matches!(done, SnapshotProgress::Done(_)), "memory does not rot");
        self.note(format!("{id}: snapshot up to {last}"));
        self.after_step();
        Ok(true)
    }

    /// The node makes its commit index durable.
    pub fn checkpoint(&mut self, id: NodeId) -> Result<(), StorageError> {
        self.raft_mut(id).checkpoint()
    }

    fn disk_mut(&mut self, id: NodeId) -> &mut MemoryStorage {
        match &mut self.nodes.get_mut(&id).expect("the node exists").process {
            Process::Running(raft) => raft.storage_mut(),
            Process::Crashed(disk) => disk,
        }
    }
}
