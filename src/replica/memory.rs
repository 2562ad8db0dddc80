//! Refuses writes before any voter runs out of memory.
//!
//! The event loop periodically measures how much memory the process has left. From that, a node computes how large its
//! state may become, and reports this limit in its heartbeat responses. The leader compares the smallest limit with its
//! own state plus the writes in flight. The measurements need not be fresh, because all nodes have the same state a
//! moment later.

use crate::limits::{KEY_MEMORY_BYTES, MEMORY_ROOM_BYTES_MIN};
use crate::raft::storage::NodeStorage;
use crate::raft::types::NodeId;
use crate::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Records that the process uses `used` bytes of memory, and may use `most`.
    pub fn set_memory_use(&mut self, used: u64, most: u64) {
        self.memory = Some((used, most));
        // While one state replaces another, both are in memory but only one is counted, so the limit would be wrong.
        if self.restoring.is_none() && !self.store.has_discarded() {
            self.state_bytes_max = Some((self.state_bytes() + most).saturating_sub(used));
        }
    }

    /// The approximate memory of keys and values in bytes, including old ones that are still being freed.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.state_bytes() + KEY_MEMORY_BYTES * self.store.discarded_count()
    }

    /// The approximate memory of the current keys and values in bytes. The same on all nodes.
    fn state_bytes(&self) -> u64 {
        self.store.data_bytes() + KEY_MEMORY_BYTES * self.store.key_count()
    }

    /// On the leader: the voters that have no memory for one more write of this size. Close to the limit all growth is
    /// refused, however small, so that the status can say clearly whether writes work.
    pub(super) fn out_of_memory(&self, bytes: usize) -> impl Iterator<Item = NodeId> {
        let unapplied = self.raft.last_index().0 - self.store.applied_index().0;
        let coming = self.leadership.uncommitted.bytes() as u64 + KEY_MEMORY_BYTES * unapplied;
        let needed = self.state_bytes() + coming + MEMORY_ROOM_BYTES_MIN.max(bytes as u64);
        let own = self.state_bytes_max.map(|most| (self.raft.id(), most));
        let bounds = self.leadership.state_bytes_max.iter().map(|(id, most)| (*id, *most)).chain(own);
        let members = self.raft.configuration();
        bounds.filter(move |(id, most)| needed > *most && members.is_voter(*id)).map(|(id, _)| id)
    }
}
