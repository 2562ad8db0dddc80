//! Tells the state machine which keys the next writes and reads have: see [`cache`](crate::util::cache).

use crate::kv::payload::put_key_of;
use crate::raft::storage::NodeStorage;
use crate::raft::types::Index;
use crate::replica::replica::Replica;
use crate::util::cache::{BATCH_LEN_MAX, BATCH_LEN_MIN, Batch};

/// Most bytes in a batch of entries. Larger ones take longer to read twice than their lookups take.
const BATCH_BYTES_MAX: u64 = 64 << 10;

impl<S: NodeStorage> Replica<S> {
    /// Prepares for the next committed entries, and returns the last of them.
    pub(super) fn prefetch_writes(&self) -> Index {
        let storage = self.raft.storage();
        let applied = self.store.applied_index();
        let last = self.raft.commit_index().min(Index(applied.0 + BATCH_LEN_MAX as u64));
        if last.0 < applied.0 + BATCH_LEN_MIN as u64
            || !self.store.can_prefetch()
            || storage.log_bytes_after(applied) > storage.log_bytes_after(last) + BATCH_BYTES_MAX
        {
            return last;
        }

        let mut keys = Batch::new();
        for index in applied.next().0..=last.0 {
            // A damaged entry stops the node when it is applied.
            let Ok(entry) = storage.entry(Index(index)) else { break };
            if let Some(key) = put_key_of(entry.payload()) {
                keys.push(key);
            }
        }
        self.store.prefetch_writes(&keys);
        self.history.prefetch_oldest(keys.len());
        last
    }

    /// Prepares for the reads that are answered next.
    pub(super) fn prefetch_reads(&mut self) {
        let keys = self.reads.ready_keys();
        if keys.len() >= BATCH_LEN_MIN {
            self.store.prefetch_reads(&keys);
        }
    }
}
