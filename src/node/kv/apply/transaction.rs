//! Executes transactions. The operations write to an overlay, which is applied to the state only if all of
//! them succeed.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::common::limits::{
    IDEMPOTENT_OUTCOME_BYTES_MAX, KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX, TRANSACTION_READ_BYTES_MAX,
};
use crate::node::kv::apply::item_builder::ItemBuilder;
use crate::node::kv::command::{Operation, Requirement, Transaction};
use crate::node::kv::item::Item;
use crate::node::kv::items::Items;
use crate::node::kv::outcome::{Applied, OperationResult, ReadResult, Refusal, TransactionResult};

/// An upper bound on the encoded size of a result without its key and value, and of an outcome without its
/// results.
pub(in crate::node::kv) const RESULT_OVERHEAD_BYTES: usize = 40;

// Only values that were read can make an outcome too long to store. Keys alone never do.
const _: () = assert!(
    TRANSACTION_OPERATIONS_MAX * (KEY_BYTES_MAX + RESULT_OVERHEAD_BYTES) + RESULT_OVERHEAD_BYTES
        <= IDEMPOTENT_OUTCOME_BYTES_MAX
);

/// The new item for each written key. `None` deletes the key.
pub(in crate::node::kv) type Writes = BTreeMap<String, Option<Item>>;

/// A transaction in progress.
#[derive(Debug)]
pub(in crate::node::kv) struct Overlay<'a> {
    items: &'a Items,
    builder: ItemBuilder,
    writes: Writes,
    /// Whether the outcome will be stored under an idempotency key.
    is_stored: bool,
    /// The size of the values read so far, in bytes.
    read_bytes: usize,
    /// An upper bound on the encoded size of the results so far, in bytes.
    result_bytes: usize,
}

impl<'a> Overlay<'a> {
    pub(in crate::node::kv) fn new(items: &'a Items, builder: ItemBuilder, is_stored: bool) -> Overlay<'a> {
        Overlay {
            items,
            builder,
            writes: Writes::new(),
            is_stored,
            read_bytes: 0,
            result_bytes: RESULT_OVERHEAD_BYTES,
        }
    }

    /// Executes the transaction. Returns its outcome and the writes to apply.
    pub(in crate::node::kv) fn run(mut self, transaction: Transaction) -> Result<(Applied, Writes), Refusal> {
        let fails =
            |(key, requirement): &(String, Requirement)| !requirement.holds(self.items.get(key).as_ref());
        let failed = transaction.conditions.iter().position(fails);

        let mut operations = transaction.then;
        if let Some(position) = failed {
            let Some(otherwise) = transaction.otherwise else {
                let (key, _) = &transaction.conditions[position];
                let current = self.items.get(key).map(|item| item.revision);
                let position = u32::try_from(position).expect("the number of conditions is limited");
                return Ok((Applied::RequirementFailed { position, current }, self.writes));
            };
            operations = otherwise;
        }

        let mut results = Vec::with_capacity(operations.len());
        for operation in operations {
            results.push(self.step(operation)?);
        }
        let result = TransactionResult { succeeded: failed.is_none(), results };
        Ok((Applied::Transaction(result), self.writes))
    }

    fn step(&mut self, operation: Operation) -> Result<OperationResult, Refusal> {
        // Earlier operations of this transaction take precedence over the state.
        let current = match self.writes.get(operation.key()) {
            Some(write) => write.clone(),
            None => self.items.get(operation.key()),
        };

        let is_read = matches!(operation, Operation::Get { .. });
        let read_bytes = match &current {
            Some(item) if is_read => item.value.len(),
            _ => 0,
        };
        self.read_bytes += read_bytes;
        self.result_bytes += RESULT_OVERHEAD_BYTES + operation.key().len() + read_bytes;
        let is_too_long_to_store = self.is_stored && self.result_bytes > IDEMPOTENT_OUTCOME_BYTES_MAX;
        if self.read_bytes > TRANSACTION_READ_BYTES_MAX || is_too_long_to_store {
            return Err(Refusal::ResultTooLong);
        }

        Ok(match operation {
            Operation::Put { key, value, content_type, ttl_ms } => {
                let item = self.builder.item(value, content_type.map(Arc::from), ttl_ms);
                self.writes.insert(key.clone(), Some(item));
                OperationResult::Put { key }
            }
            Operation::Add { key, by, ttl_ms } => {
                let (value, item) = self.builder.add(&key, current.as_ref(), by, ttl_ms)?;
                self.writes.insert(key.clone(), Some(item));
                OperationResult::Added { key, value }
            }
            Operation::Delete { key } => {
                let existed = current.is_some();
                self.writes.insert(key.clone(), None);
                OperationResult::Deleted { key, existed }
            }
            Operation::Get { key } => {
                let found = match current {
                    Some(item) => ReadResult::Found { revision: item.revision, value: item.value },
                    None => ReadResult::Missing,
                };
                OperationResult::Got { key, found }
            }
        })
    }
}
