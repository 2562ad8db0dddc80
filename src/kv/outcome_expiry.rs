//! Chooses the stored outcomes that expire early, because a node lacks the memory for them.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use crate::kv::idempotency::Record;
use crate::kv::store::Store;
use crate::raft::types::Index;
use crate::util::fair_queue::ClientId;

/// Bytes of memory that a record needs besides those that it has in a snapshot.
const RECORD_OVERHEAD_BYTES: u64 = 192;

fn memory_bytes(record: &Record) -> u64 {
    RECORD_OVERHEAD_BYTES + record.bytes()
}

impl Store {
    /// The approximate memory of the stored outcomes, in bytes.
    pub(crate) fn outcomes_bytes(&self) -> u64 {
        self.idempotency.bytes + RECORD_OVERHEAD_BYTES * self.idempotency.records.len() as u64
    }

    /// Whether an outcome of an entry before `index` is stored.
    pub(crate) fn has_outcome_before(&self, index: Index) -> bool {
        self.idempotency.records.front().is_some_and(|oldest| oldest.revision < index)
    }

    /// Up to `max` outcomes that must expire so that `bytes_max` are left. Each is the oldest of the client that
    /// holds most, so a client cannot make the retries of a more modest one take effect twice. The outcomes
    /// that this node has loaded from a snapshot count as those of one client.
    pub(crate) fn outcomes_to_expire(&self, bytes_max: u64, max: usize) -> Vec<(&str, Index)> {
        let mut by_client: BTreeMap<ClientId, VecDeque<&Record>> = BTreeMap::new();
        for record in &self.idempotency.records {
            by_client.entry(record.client).or_default().push_back(record);
        }
        let mut largest_first = BinaryHeap::new();
        for (client, records) in &by_client {
            largest_first.push((records.iter().copied().map(memory_bytes).sum::<u64>(), *client));
        }

        let mut bytes = self.outcomes_bytes();
        let mut chosen = Vec::new();
        while bytes > bytes_max && chosen.len() < max {
            let (used, client) = largest_first.pop().expect("some client holds these bytes");
            let oldest = by_client.get_mut(&client).and_then(VecDeque::pop_front).expect("it holds a record");
            bytes -= memory_bytes(oldest);
            largest_first.push((used - memory_bytes(oldest), client));
            chosen.push((&*oldest.key, oldest.revision));
        }
        chosen
    }
}
