//! Loads the keys of the next writes and reads into the CPU cache: see [`cache`](crate::common::util::cache).

use crate::common::util::cache::{BATCH_LEN_MAX, BATCH_LEN_MIN, Batch};
use crate::node::kv::payload::Payload;
use crate::node::raft::entry::EntryKind;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::Index;
use crate::node::replica::replica::Replica;

/// The maximum number of bytes in a batch of entries. Their values are all in memory at once.
const BATCH_BYTES_MAX: u64 = 64 << 10;

impl<S: NodeStorage> Replica<S> {
    /// Decodes the next committed entries into the empty `decoded`, the last one first, and loads their keys into the
    /// CPU cache. Does nothing if prefetching would not save time.
    pub(super) fn prefetch_writes(&mut self, decoded: &mut Batch<Payload>) {
        let storage = self.raft.storage();
        let applied = self.store.applied_index();
        let last = self.raft.commit_index().min(Index(applied.0 + BATCH_LEN_MAX as u64));
        if last.0 < applied.0 + BATCH_LEN_MIN as u64
            || !self.store.can_prefetch()
            || storage.log_bytes_after(applied) > storage.log_bytes_after(last) + BATCH_BYTES_MAX
        {
            return;
        }

        for index in applied.next().0..=last.0 {
            // A damaged entry stops the node when it is applied.
            let Ok(entry) = storage.entry(Index(index)) else { break };
            if entry.kind() != EntryKind::Command {
                break;
            }
            let Ok(payload) = self.writes.decode(entry.payload(), &self.store) else { break };
            decoded.push(payload);
        }
        decoded.reverse();

        let keys = decoded.iter().filter_map(|payload| payload.write.command.key());
        let keys: Batch<&[u8]> = keys.map(str::as_bytes).collect();
        self.store.prefetch_writes(&keys);
        self.recent_changes.prefetch_oldest(keys.len());
    }

    /// Loads the keys of the reads that are answered next into the CPU cache.
    pub(super) fn prefetch_reads(&mut self) {
        let keys = self.reads.ready_keys();
        if keys.len() >= BATCH_LEN_MIN {
            self.store.prefetch_reads(&keys);
        }
    }
}
