//! Limits the memory that the replica uses besides keys, such as for pending writes and snapshots. Each use gets a
//! *share* of the node's memory limit: `limits/memory.rs` lists them.

use crate::common::limits::memory::{Share, Shares, high_water_bytes};
use crate::common::limits::{APPEND_ENTRIES_BYTES_MAX, WRITES_IN_FLIGHT_BYTES_MAX};
use crate::node::kv::item::ITEM_MEMORY_OVERHEAD_BYTES_MAX;
use crate::node::kv::store::Store;
use crate::node::raft::members::Configuration;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::io::MemoryUse;
use crate::node::replica::replica::Replica;

/// The memory that is reserved for one use even when the keys have reached their limit, in bytes.
fn reserved_for(share: Share, data_bytes_max: u64) -> u64 {
    Shares::new(data_bytes_max, data_bytes_max).bytes(share) as u64
}

/// The memory that keys, waiters and versions use on this node, in bytes.
fn data_bytes(store: &Store) -> u64 {
    store.total_memory_bytes() - store.lease_bytes()
}

/// The memory budgets for connections, pending writes and other uses, on a node whose keys and versions may use
/// `data_bytes_max`.
pub(super) fn shares_of(store: &Store, data_bytes_max: u64) -> Shares {
    Shares::new(data_bytes_max, taken_before_scans(store, data_bytes_max) + store.scans_bytes())
}

/// The bytes of memory that are not available to scans: the data, the stored write outcomes that exceed their reserved
/// memory, and the old values kept for the snapshot in progress.
///
/// Free memory goes first to stored outcomes (retries need them), then to the snapshot (writes wait for it), and then
/// to scans (backups need them). The other uses divide the rest.
fn taken_before_scans(store: &Store, data_bytes_max: u64) -> u64 {
    let borrowed = store.outcomes_bytes().saturating_sub(reserved_for(Share::Outcomes, data_bytes_max));
    data_bytes(store) + borrowed + store.snapshot_saved_bytes()
}

/// The maximum number of bytes of memory for the write results that are stored for retries: their reserved part, plus
/// all that the data leaves free of `data_bytes_max`.
pub(super) fn outcomes_bytes_max(store: &Store, data_bytes_max: u64) -> u64 {
    let free_bytes = data_bytes_max.saturating_sub(data_bytes(store));
    reserved_for(Share::Outcomes, data_bytes_max).saturating_add(free_bytes)
}

/// How many bytes of large writes each member may have in progress, so that the writes of all members fit into one
/// voter's memory. `shares` holds that voter's memory budgets.
pub(super) fn write_window(shares: Shares, configuration: &Configuration) -> usize {
    let members = configuration.members().len().max(1);
    // That voter has the writes of all members in memory, and each about twice.
    let window = shares.bytes(Share::Writes) / members / 2;
    window.min(WRITES_IN_FLIGHT_BYTES_MAX / 2)
}

impl<S: NodeStorage> Replica<S> {
    /// Records this node's memory limit, and how much its process uses.
    pub fn set_memory_use(&mut self, memory: MemoryUse) {
        self.memory = Some(memory);
        self.lend_to_backup(memory);
        self.update_shares();
    }

    /// The approximate memory of keys and versions in bytes, including old keys that are still being freed.
    #[must_use]
    pub fn used_memory_bytes(&self) -> u64 {
        self.store.total_memory_bytes() + ITEM_MEMORY_OVERHEAD_BYTES_MAX * self.store.discarded_count()
    }

    fn data_bytes_max(&self) -> u64 {
        self.memory.map_or(u64::MAX, |memory| memory.data_bytes_max)
    }

    /// Recomputes this node's memory budgets, and passes them to the store, Raft and the storage. Call it when the
    /// memory limit or the state has changed.
    pub(super) fn update_shares(&mut self) {
        let data_bytes_max = self.data_bytes_max();
        let free_bytes = data_bytes_max.saturating_sub(taken_before_scans(&self.store, data_bytes_max));
        self.store.limit_scans(reserved_for(Share::Scans, data_bytes_max).saturating_add(free_bytes));
        let excess_bytes = self.memory.map_or(0, |memory| {
            memory.process_bytes.saturating_sub(high_water_bytes(memory.process_bytes_max))
        });
        self.shares = shares_of(&self.store, data_bytes_max).reduced_by(excess_bytes);

        let for_writes = self.shares.bytes(Share::Writes);
        let members = self.raft.configuration().members().len().max(1);
        self.raft.in_flight_bytes_max = (for_writes / members).max(APPEND_ENTRIES_BYTES_MAX);
        self.raft.storage_mut().limit_queue(for_writes);
    }

    /// Lets a backup use the memory that the process, as measured, leaves free below its `high_water_bytes`, because a
    /// backup that is cut off for lack of memory cannot resume. Often much more is free than the computed sizes
    /// suggest: they count a long value twice if both the backup and an old version refer to it.
    fn lend_to_backup(&mut self, memory: MemoryUse) {
        // A node without /proc cannot measure its process.
        if memory.process_bytes == 0 {
            return self.store.allow_backup(0);
        }
        let other_bytes = memory.process_bytes.saturating_sub(self.store.scans_bytes());
        self.store.allow_backup(high_water_bytes(memory.process_bytes_max).saturating_sub(other_bytes));
    }

    /// The memory limit for client connections, in bytes. It includes the unused parts of other memory budgets.
    /// Lending those is safe, because closing a connection frees its memory at once.
    pub(crate) fn connections_bytes_max(&self) -> usize {
        let unused = |share: Share, used: u64| (self.shares.bytes(share) as u64).saturating_sub(used);
        let lent = unused(Share::Changes, self.recent_changes.bytes() as u64)
            + unused(Share::Outcomes, self.store.outcomes_bytes())
            + unused(Share::Snapshot, self.store.snapshot_saved_bytes())
            + unused(Share::Scans, self.store.scans_bytes());
        self.shares.bytes(Share::Connections).saturating_add(usize::try_from(lent).unwrap_or(usize::MAX))
    }

    /// The limit on this node's large writes in progress, in bytes of estimated work. 0: none may start now.
    pub(crate) fn write_window_bytes(&self) -> usize {
        if !self.store.is_settled()
            || self.snapshot_share_used() > self.shares.bytes(Share::Snapshot) as u64 / 2
        {
            return 0;
        }

        // Each write reaches the voter with the least memory, whose limit is in the log when it matters.
        let lowest = self.store.versions().limits().memory_bytes.unwrap_or(u64::MAX);
        let configuration = self.raft.configuration();
        write_window(shares_of(&self.store, lowest), configuration)
            .min(write_window(self.shares, configuration))
    }

    /// The estimated work of applying this node's pending large writes, in bytes.
    pub(crate) fn unapplied_work_bytes(&self) -> usize {
        self.writes.unapplied.bytes()
    }

    /// Whether applying must pause for the snapshot in progress. Overwritten values stay in memory until that snapshot
    /// has written them, and applying pauses while they exceed their budget.
    pub(super) fn waits_for_snapshot(&self) -> bool {
        self.store.is_settled() && self.snapshot_share_used() > self.shares.bytes(Share::Snapshot) as u64
    }

    /// How much of its memory budget the snapshot in progress uses, in bytes. The snapshot keeps replaced values until
    /// it has written them, and only those that do not fit into free memory count. The value of a deleted key fits,
    /// because the deletion frees as much.
    fn snapshot_share_used(&self) -> u64 {
        let free_bytes = self.data_bytes_max().saturating_sub(data_bytes(&self.store));
        self.store.snapshot_saved_bytes().saturating_sub(free_bytes)
    }
}
