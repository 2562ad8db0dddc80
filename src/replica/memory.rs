//! Writes are refused before any voter runs out of memory.
//!
//! The event loop measures now and then how much memory the process has left. From that, a node works out how large its state
//! may become, and says so in its answers to heartbeats. The leader compares the smallest of these bounds with its own state
//! and with what is on the way into it. So no measurement has to be fresh: all nodes have the same state a moment later.

use crate::limits::{KEY_MEMORY_BYTES, MEMORY_ROOM_BYTES_MIN};
use crate::raft::storage::NodeStorage;
use crate::raft::types::NodeId;
use crate::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// The process uses `used` bytes of memory, and may use `most`.
    pub fn set_memory_use(&mut self, used: u64, most: u64) {
        // While one state takes the place of another, both are in memory, and only one is counted.
        if self.restoring.is_none() && !self.store.has_discarded() {
            self.state_bytes_max = Some((self.state_bytes() + most).saturating_sub(used));
        }
    }

    /// About how much memory the keys and values take, with earlier ones that are still being freed.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.state_bytes() + KEY_MEMORY_BYTES * self.store.discarded_count()
    }

    /// About how much memory the keys and values take. The same on all nodes.
    fn state_bytes(&self) -> u64 {
        self.store.data_bytes() + KEY_MEMORY_BYTES * self.store.key_count()
    }

    /// On the leader: the voters that have no memory for one more write of so many bytes. Close to the limit, all growth is
    /// refused: then it can be said whether writes work.
    pub(super) fn out_of_memory(&self, bytes: usize) -> impl Iterator<Item = NodeId> {
        let unapplied = self.raft.last_index().0 - self.store.applied_index().0;
        let coming = self.leadership.uncommitted.bytes() as u64 + KEY_MEMORY_BYTES * unapplied;
        let needed = self.state_bytes() + coming + MEMORY_ROOM_BYTES_MIN.max(bytes as u64);
        let own = self.state_bytes_max.map(|most| (self.raft.id(), most));
        let bounds = self.leadership.state_bytes_max.iter().map(|(id, most)| (*id, *most)).chain(own);
        bounds
            .filter(move |(id, most)| needed > *most && self.raft.configuration().is_voter(*id))
            .map(|(id, _)| id)
    }
}
