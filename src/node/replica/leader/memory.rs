//! How much memory the live voters have left for keys.
//!
//! The memory of keys and values is computed, so it is the same on all nodes, and deleting keys always frees it.
//! Each node derives from its memory limit how much the keys may have, and reports that in its heartbeat
//! responses. The rest of its limit is a reserve: see `shares.rs`. Versions use what the keys leave: see
//! `version_limits.rs`.

use crate::common::limits::TRANSACTION_OPERATIONS_MAX;
use crate::common::limits::memory::Share;
use crate::common::util::time::Millis;
use crate::node::kv::item::ITEM_MEMORY_OVERHEAD_BYTES_MAX;
use crate::node::kv::store::Store;
use crate::node::raft::raft::Raft;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::NodeId;
use crate::node::replica::io::MemoryUse;
use crate::node::replica::leader::{Leader, Leadership};
use crate::node::replica::shares::shares_of;

/// A voter counts as out of memory when it has fewer than this many bytes left for keys.
pub(super) const ROOM_BYTES_MIN: u64 = 1 << 20;
/// The maximum number of bytes of memory that applying a write can need for each byte of its payload. The shortest
/// operation is the worst case.
const MEMORY_BYTES_PER_PAYLOAD_BYTE: u64 = 32;

/// An upper bound on the memory that `entries` entries with `bytes` of payload can add. The bytes count double,
/// because a key with a TTL is stored twice.
pub(super) fn growth_max(entries: u64, bytes: u64) -> u64 {
    let overhead = entries * TRANSACTION_OPERATIONS_MAX as u64 * ITEM_MEMORY_OVERHEAD_BYTES_MAX;
    (2 * bytes + overhead).min(bytes * MEMORY_BYTES_PER_PAYLOAD_BYTE)
}

impl Leadership {
    /// Records a peer's memory limit for keys, in bytes.
    pub(in crate::node::replica) fn on_memory_report(&mut self, peer: NodeId, limit: Option<u64>) {
        // A process that reports no limit is not bound by that of an earlier one.
        self.peer_limits.insert(peer, limit.unwrap_or(u64::MAX));
    }

    /// The memory limit for keys of each live voter that has reported one.
    fn data_limits(
        &self,
        raft: &Raft<impl NodeStorage>,
        own: Option<MemoryUse>,
        now: Millis,
    ) -> impl Iterator<Item = (NodeId, u64)> {
        let reported = self.peer_limits.iter().map(|(id, limit)| (*id, *limit));
        let live_peers = reported.filter(move |(id, _)| !raft.is_silent(now, *id));
        let own = own.map(|memory| (raft.id(), memory.data_bytes_max));
        live_peers.chain(own).filter(|(id, _)| raft.configuration().is_voter(*id))
    }

    /// The live voters that have reached their memory limit for keys.
    pub(in crate::node::replica) fn out_of_memory(
        &self,
        raft: &Raft<impl NodeStorage>,
        store: &Store,
        own: Option<MemoryUse>,
        now: Millis,
    ) -> impl Iterator<Item = NodeId> {
        let needed_bytes = store.memory_bytes() + ROOM_BYTES_MIN;
        self.data_limits(raft, own, now).filter(move |(_, limit)| *limit < needed_bytes).map(|(id, _)| id)
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// The lowest memory limit for keys among the live voters, in bytes.
    pub(super) fn lowest_limit(&self) -> Option<u64> {
        self.leadership.data_limits(self.raft, self.memory, self.now).map(|(_, limit)| limit).min()
    }

    /// By how many bytes the keys may still grow.
    pub(super) fn room(&self) -> u64 {
        let Some(lowest) = self.lowest_limit() else { return u64::MAX };
        lowest.saturating_sub(self.store.memory_bytes())
    }

    /// The most memory that the entries which are not applied yet can add.
    pub(super) fn pending_growth_max(&self) -> u64 {
        let entries = self.raft.last_index().0 - self.store.applied_index().0;
        growth_max(entries, self.leadership.uncommitted.bytes() as u64)
    }

    /// The unused bytes of [`Share::Overdraft`], the allowance by which the keys may exceed their memory limit. `None`
    /// if the keys exceed even that allowance.
    pub(super) fn overdraft_left(&self) -> Option<u64> {
        let Some(lowest) = self.lowest_limit() else { return Some(u64::MAX) };
        let overdraft = shares_of(self.store, lowest).bytes(Share::Overdraft) as u64;
        let used_bytes = self.store.memory_bytes() - self.store.lease_bytes();
        lowest.saturating_add(overdraft).checked_sub(used_bytes)
    }
}
