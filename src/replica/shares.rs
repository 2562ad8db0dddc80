//! Keeps what the replica needs besides keys within its shares of memory. `limits/memory.rs` has the table.

use crate::kv::command::HISTORY_LEVEL;
use crate::kv::item::ITEM_MEMORY_OVERHEAD_BYTES_MAX;
use crate::kv::store::Store;
use crate::limits::memory::{Share, Shares, high_water_bytes};
use crate::limits::{APPEND_ENTRIES_BYTES_MAX, WRITES_IN_FLIGHT_BYTES_MAX};
use crate::raft::members::Configuration;
use crate::raft::storage::NodeStorage;
use crate::replica::io::MemoryUse;
use crate::replica::replica::Replica;

/// Below format level 3, a voter may run a release that does not pack its keys, and needs this much more for
/// each.
const UNPACKED_KEY_EXTRA_BYTES: u64 = 96;

/// The memory that is reserved for one use even when the keys have reached their limit, in bytes.
fn reserved_for(share: Share, data_bytes_max: u64) -> u64 {
    Shares::new(data_bytes_max, data_bytes_max).bytes(share) as u64
}

/// The memory that counts towards the limits, in bytes.
pub(super) fn counted_bytes(store: &Store, level: u16) -> u64 {
    let mut bytes = store.memory_bytes();
    if level < HISTORY_LEVEL {
        bytes += UNPACKED_KEY_EXTRA_BYTES * store.key_count();
    }
    bytes
}

/// The memory that keys, waiters and versions use on this node, in bytes.
fn data_bytes(store: &Store) -> u64 {
    store.total_memory_bytes() - store.lease_bytes()
}

/// How a node with this much memory for data divides its memory among other uses.
pub(super) fn shares_of(store: &Store, data_bytes_max: u64) -> Shares {
    Shares::new(data_bytes_max, taken_before_scans(store, data_bytes_max) + store.scans_bytes())
}

/// The memory that is used by data, stored outcomes beyond their reserve, and the snapshot in progress, in
/// bytes. Free memory goes first to stored outcomes, then to the snapshot, and then to scans, because
/// retries, writes and backups depend on them. The other shares divide the rest.
fn taken_before_scans(store: &Store, data_bytes_max: u64) -> u64 {
    let borrowed = store.outcomes_bytes().saturating_sub(reserved_for(Share::Outcomes, data_bytes_max));
    data_bytes(store) + borrowed + store.snapshot_saved_bytes()
}

/// The bytes for stored outcomes on a node that has this much memory for data.
pub(super) fn outcomes_bytes_max(store: &Store, data_bytes_max: u64) -> u64 {
    let free_bytes = data_bytes_max.saturating_sub(data_bytes(store));
    reserved_for(Share::Outcomes, data_bytes_max).saturating_add(free_bytes)
}

/// The bytes of large writes in progress that a voter with these shares can bear from each member.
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
    pub fn held_bytes(&self) -> u64 {
        self.store.total_memory_bytes() + ITEM_MEMORY_OVERHEAD_BYTES_MAX * self.store.discarded_count()
    }

    fn data_bytes_max(&self) -> u64 {
        self.memory.map_or(u64::MAX, |memory| memory.data_bytes_max)
    }

    /// Computes this node's shares again, and passes them on. Call it when the limit or the state has changed.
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

    /// Lets a backup also use the memory that the process really leaves free, because a backup cannot resume
    /// where it was cut off. That is often much more than the computed sizes show: the backup and the
    /// versions share the same long values.
    fn lend_to_backup(&mut self, memory: MemoryUse) {
        // A node without /proc cannot measure its process.
        if memory.process_bytes == 0 {
            return self.store.allow_backup(0);
        }
        let other_bytes = memory.process_bytes.saturating_sub(self.store.scans_bytes());
        self.store.allow_backup(high_water_bytes(memory.process_bytes_max).saturating_sub(other_bytes));
    }

    /// The memory for the connections of clients, in bytes. They also get what other shares do not use now,
    /// because closing a connection frees its memory at once.
    pub(crate) fn connections_bytes_max(&self) -> usize {
        let unused = |share: Share, used: u64| (self.shares.bytes(share) as u64).saturating_sub(used);
        let lent = unused(Share::Changes, self.history.bytes() as u64)
            + unused(Share::Outcomes, self.store.outcomes_bytes())
            + unused(Share::Snapshot, self.store.snapshot_saved_bytes())
            + unused(Share::Scans, self.store.scans_bytes());
        self.shares.bytes(Share::Connections).saturating_add(usize::try_from(lent).unwrap_or(usize::MAX))
    }

    /// How much work the large writes of this node may have in progress, in bytes. 0: none may start now.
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

    /// The work of the large writes of this node that are not applied yet, in bytes.
    pub(crate) fn unapplied_work_bytes(&self) -> usize {
        self.writes.unapplied.bytes()
    }

    /// Whether no further entry may be applied until the snapshot in progress has written some old values.
    pub(super) fn waits_for_snapshot(&self) -> bool {
        self.store.is_settled() && self.snapshot_share_used() > self.shares.bytes(Share::Snapshot) as u64
    }

    /// The bytes of the snapshot's old values that do not fit into free memory. Those of deleted keys do.
    fn snapshot_share_used(&self) -> u64 {
        let free_bytes = self.data_bytes_max().saturating_sub(data_bytes(&self.store));
        self.store.snapshot_saved_bytes().saturating_sub(free_bytes)
    }
}
