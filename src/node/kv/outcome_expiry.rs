//! Early removal of stored outcomes, the results that are kept for retries: which must expire to free memory,
//! which may be evicted, and which are gone already.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use crate::common::limits::{IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENT_OUTCOME_BYTES_MAX, IDENTITY_BYTES_MAX};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::LogicalTime;
use crate::node::kv::apply::transaction::RESULT_OVERHEAD_BYTES;
use crate::node::kv::command::{Command, Operation};
use crate::node::kv::idempotency::{OutcomeLimits, RECORD_HEADER_BYTES, Record};
use crate::node::kv::store::Store;
use crate::node::raft::types::Index;

/// Bytes of memory that a stored outcome needs in addition to its size in a snapshot.
const RECORD_OVERHEAD_BYTES: u64 = 192;
/// The maximum number of bytes of a record in a snapshot, without the keys, names and results in its outcome.
const SHORT_RECORD_BYTES_MAX: usize = RECORD_HEADER_BYTES + IDEMPOTENCY_KEY_BYTES_MAX + 64;

/// An upper bound on the snapshot size of this command's stored outcome, whatever state the command is applied to.
pub(crate) fn record_bytes_max(command: &Command) -> u64 {
    let result_bytes_max = |operation: &Operation| match operation {
        Operation::Get { .. } => IDEMPOTENT_OUTCOME_BYTES_MAX,
        _ => RESULT_OVERHEAD_BYTES + operation.name().len(),
    };
    let content_bytes = match command {
        Command::Transaction(transaction) => transaction.operations().map(result_bytes_max).sum(),
        // A refusal may name the key, or a token.
        _ => command.key().map_or(IDENTITY_BYTES_MAX, str::len),
    };
    (SHORT_RECORD_BYTES_MAX + content_bytes.min(IDEMPOTENT_OUTCOME_BYTES_MAX)) as u64
}

fn memory_bytes(record: &Record) -> u64 {
    RECORD_OVERHEAD_BYTES + record.bytes()
}

impl Store {
    /// The approximate memory of the stored outcomes, in bytes. It includes the idempotency keys that are remembered
    /// for outcomes which were dropped early.
    pub(crate) fn outcomes_bytes(&self) -> u64 {
        let overhead = RECORD_OVERHEAD_BYTES * self.idempotency.records.len() as u64;
        self.idempotency.bytes + overhead + self.idempotency.dropped.memory_bytes()
    }

    pub(crate) fn outcome_limits(&self) -> OutcomeLimits {
        self.idempotency.limits
    }

    pub(crate) fn set_outcome_limits(&mut self, limits: OutcomeLimits) {
        self.idempotency.limits = limits;
    }

    /// The entry that has stored the outcome for this idempotency key.
    pub(crate) fn outcome_revision(&self, key: &str) -> Option<Index> {
        self.idempotency.get(key).map(|record| record.revision)
    }

    /// Whether this process knows that a write with this idempotency key took effect, and that its stored outcome was
    /// dropped early.
    pub(crate) fn has_dropped_outcome(&self, key: &str, now: LogicalTime) -> bool {
        self.idempotency.dropped.contains(key, now) && !self.remembers(key)
    }

    /// Whether the outcome for `key` may be evicted by `count` writes, whose [`record_bytes_max`] add up to `bytes`.
    pub(crate) fn may_evict_outcome(&self, key: &str, count: usize, bytes: u64) -> bool {
        // Any entry may also end waits, and each of these leaves an outcome.
        let waiters = self.queues.waiter_count();
        self.idempotency.may_evict(key, count + waiters, bytes + (waiters * SHORT_RECORD_BYTES_MAX) as u64)
    }

    /// Whether an outcome of an entry before `index` is stored.
    pub(crate) fn has_outcome_before(&self, index: Index) -> bool {
        self.idempotency.records.front().is_some_and(|oldest| oldest.revision < index)
    }

    /// Chooses up to `max` stored outcomes to expire, so that at most `bytes_max` remain. Each is the oldest
    /// of the client that uses most memory, so a busy client cannot evict the outcomes of a quiet one. The
    /// outcomes that this node has loaded from a snapshot count as those of one client.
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
        let max = max.min(self.idempotency.records.len());
        while bytes > bytes_max && chosen.len() < max {
            let (used, client) = largest_first.pop().expect("a record is left");
            let oldest = by_client.get_mut(&client).and_then(VecDeque::pop_front).expect("it has a record");
            bytes -= memory_bytes(oldest);
            largest_first.push((used - memory_bytes(oldest), client));
            chosen.push((&*oldest.key, oldest.revision));
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::kv::idempotency::RetryId;
    use crate::node::kv::outcome::{Applied, OperationResult, Refusal, TransactionResult};

    /// When a stored outcome is dropped early, its idempotency key is remembered so that the leader can reject a retry.
    /// Clients take that rejection as proof that the first attempt succeeded. So the key of a write that had no effect
    /// must not be remembered.
    #[test]
    fn only_a_write_that_has_written_leaves_a_dropped_key() {
        let transaction = |results| Applied::Transaction(TransactionResult { succeeded: true, results });
        let outcomes = [
            (Applied::Written, true),
            (Applied::Deleted(2), true),
            (transaction(vec![OperationResult::Put { key: "a".into() }]), true),
            (transaction(Vec::new()), false),
            (Applied::ConditionFailed { current: None }, false),
            (Applied::RequirementFailed { position: 0, current: None }, false),
            (Applied::Refused(Refusal::ResultTooLong), false),
            (Applied::NoFreeSlot, false),
        ];
        let ways_to_drop: [fn(&mut Store); 3] = [
            |store| store.idempotency.expire("id", Index(1)),
            |store| {
                store.idempotency.limits.records_max = 0;
                store.idempotency.evict(LogicalTime(0));
            },
            |store| {
                let before_snapshot = std::mem::take(&mut store.idempotency);
                store.idempotency.inherit(before_snapshot);
            },
        ];
        for (outcome, has_written) in outcomes {
            for drop_outcome in ways_to_drop {
                let mut store = Store::default();
                let id = RetryId { key: "id".into(), fingerprint: 0 };
                store.remember(Index(1), Some(id), ClientId::default(), &outcome);
                drop_outcome(&mut store);
                assert!(!store.remembers("id"));
                assert_eq!(store.has_dropped_outcome("id", LogicalTime(0)), has_written, "{outcome:?}");
            }
        }
    }
}
