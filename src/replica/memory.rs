//! Refuses writes before a live voter runs out of memory.
//!
//! The rule: **a write is refused by what the keys need, never by what a process happens to use.** The memory
//! of keys and values is computed, so it is the same on all nodes, and deleting keys always frees it. Each
//! node derives from its memory limit how much the keys may have, and reports that in its heartbeat
//! responses. The rest of its limit is a reserve: see `shares.rs`.
//! Versions use what the keys leave: see `version_limits.rs`.

use crate::kv::command::{Command, HISTORY_LEVEL};
use crate::kv::item::ITEM_MEMORY_OVERHEAD_BYTES_MAX;
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::limits::memory::Share;
use crate::raft::storage::NodeStorage;
use crate::raft::types::NodeId;
use crate::replica::io::MemoryUse;
use crate::replica::needs_space::{memory_growth, net_memory_growth};
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// A voter with less room than this has reached its limit, in bytes.
const ROOM_BYTES_MIN: u64 = 1 << 20;
/// Most bytes of memory that one byte of a payload can need, as a part of the shortest operation.
const MEMORY_BYTES_PER_PAYLOAD_BYTE: u64 = 32;
/// Below format level 3, a voter may run a release that does not pack its keys, and needs this much more for
/// each.
const UNPACKED_KEY_EXTRA_BYTES: u64 = 96;

/// Whether the voters have memory for a write.
pub(super) enum Fit {
    Yes,
    No,
    /// The answer depends on entries that are not applied yet.
    Undecided,
}

/// The most memory that this many entries with this many payload bytes can add. A key with a TTL is held
/// twice.
fn growth_max(entries: u64, bytes: u64) -> u64 {
    let overhead = entries * TRANSACTION_OPERATIONS_MAX as u64 * ITEM_MEMORY_OVERHEAD_BYTES_MAX;
    (2 * bytes + overhead).min(bytes * MEMORY_BYTES_PER_PAYLOAD_BYTE)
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

    /// On the leader: for each live voter that has said so, how much memory the keys may have.
    pub(super) fn data_limits(&self, now: Millis) -> impl Iterator<Item = (NodeId, u64)> {
        let reported = self.leadership.state_bytes_max.iter().map(|(id, limit)| (*id, *limit));
        let live_peers = reported.filter(move |(id, _)| !self.raft.is_silent(now, *id));
        let own = self.memory.map(|memory| (self.raft.id(), memory.data_bytes_max));
        live_peers.chain(own).filter(|(id, _)| self.raft.configuration().is_voter(*id))
    }

    /// The memory that counts towards the limits, in bytes.
    pub(super) fn counted_bytes(&self) -> u64 {
        let mut bytes = self.store.memory_bytes();
        if self.level() < HISTORY_LEVEL {
            bytes += UNPACKED_KEY_EXTRA_BYTES * self.store.key_count();
        }
        bytes
    }

    /// On the leader: for each live voter, by how many bytes the keys may still grow.
    fn rooms(&self, now: Millis) -> impl Iterator<Item = (NodeId, u64)> {
        let used_bytes = self.counted_bytes();
        self.data_limits(now).map(move |(id, limit)| (id, limit.saturating_sub(used_bytes)))
    }

    fn room(&self, now: Millis) -> u64 {
        self.rooms(now).map(|(_, room)| room).min().unwrap_or(u64::MAX)
    }

    /// The most memory that the entries which are not applied yet can add.
    fn pending_growth_max(&self) -> u64 {
        let entries = self.raft.last_index().0 - self.store.applied_index().0;
        growth_max(entries, self.leadership.uncommitted.bytes() as u64)
    }

    /// On the leader: the live voters that have reached their limit.
    pub(super) fn out_of_memory(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        self.rooms(now).filter(|(_, room)| *room < ROOM_BYTES_MIN).map(|(id, _)| id)
    }

    /// On the leader: whether a payload of this size needs [`Replica::judge_growth`]. This check does not
    /// decode it.
    pub(super) fn is_near_memory_limit(&mut self, now: Millis, bytes: usize) -> bool {
        let room = self.room(now);
        if let Some(refused_at_room) = self.leadership.refused_at_room {
            if room <= refused_at_room {
                return true;
            }
            self.leadership.refused_at_room = None;
        }

        let needed_max = self.pending_growth_max() + growth_max(1, bytes as u64);
        room < needed_max
    }

    /// On the leader: whether a command that grows the data fits.
    ///
    /// Only the result counts, not the order of the writes, so the backup of a full cluster fits into a new
    /// one.
    pub(super) fn judge_growth(&mut self, now: Millis, command: &Command) -> Fit {
        let room = self.room(now);
        let growth = memory_growth(&self.store, command);
        let is_refusing = self.leadership.refused_at_room.is_some();
        if is_refusing || growth > room {
            if room < ROOM_BYTES_MIN {
                self.leadership.refused_at_room = Some(room);
            }
            return Fit::No;
        }

        if growth + self.pending_growth_max() > room { Fit::Undecided } else { Fit::Yes }
    }

    /// On the leader: whether a command fits that makes no value longer.
    ///
    /// It may need memory all the same: for a time to live, for more keys of the same total size, or because an
    /// entry before it deletes what it seems to replace. The overdraft covers that for a while.
    pub(super) fn judge_replacement(&mut self, now: Millis, command: &Command) -> Fit {
        let Some(lowest) = self.data_limits(now).map(|(_, limit)| limit).min() else { return Fit::Yes };
        let overdraft = self.shares_of(lowest).bytes(Share::Overdraft) as u64;
        let used_bytes = self.counted_bytes() - self.store.lease_bytes();
        if used_bytes <= lowest.saturating_add(overdraft) {
            return Fit::Yes;
        }

        let applied = self.store.applied_index();
        if self.leadership.trading > applied {
            return Fit::Undecided;
        }
        if memory_growth(&self.store, command) == 0 {
            return Fit::Yes;
        }
        if net_memory_growth(&self.store, command) > 0 {
            return Fit::No;
        }
        // It adds to one key what it takes from another. No other entry may count on that memory.
        if self.raft.last_index() > applied {
            return Fit::Undecided;
        }
        self.leadership.trading = applied.next();
        Fit::Yes
    }
}
