//! Executes transactions. The operations write to an overlay, which is applied to the state only if all of
//! them succeed.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::common::limits::{
    IDEMPOTENT_OUTCOME_BYTES_MAX, KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX, TRANSACTION_PREFIX_KEYS_MAX,
    TRANSACTION_READ_BYTES_MAX,
};
use crate::node::kv::apply::item_builder::ItemBuilder;
use crate::node::kv::command::{Operation, Transaction};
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
    /// The number of keys that the deleted prefixes had before the transaction.
    prefix_keys: usize,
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
            prefix_keys: 0,
        }
    }

    /// Executes the transaction. Returns its outcome and the writes to apply.
    pub(in crate::node::kv) fn run(mut self, transaction: Transaction) -> Result<(Applied, Writes), Refusal> {
        let failed = first_failed(&transaction, self.items);

        let mut operations = transaction.then;
        if let Some(position) = failed {
            let Some(otherwise) = transaction.otherwise else {
                let (name, requirement) = &transaction.conditions[position];
                let item = if requirement.is_for_prefix() { None } else { self.items.get(name) };
                let current = item.map(|item| item.revision);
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
        self.count_result(RESULT_OVERHEAD_BYTES + operation.name().len())?;
        Ok(match operation {
            Operation::Put { key, value, content_type, ttl } => {
                let current = self.current(&key);
                let item = self.builder.item(value, content_type.map(Arc::from), ttl, current.as_ref());
                self.writes.insert(key.clone(), Some(item));
                OperationResult::Put { key }
            }
            Operation::Add { key, by, ttl } => {
                let (value, item) = self.builder.add(&key, self.current(&key).as_ref(), by, ttl)?;
                self.writes.insert(key.clone(), Some(item));
                OperationResult::Added { key, value }
            }
            Operation::Delete { key } => {
                let existed = self.current(&key).is_some();
                self.writes.insert(key.clone(), None);
                OperationResult::Deleted { key, existed }
            }
            Operation::DeletePrefix { prefix } => {
                let count = self.delete_prefix(&prefix)?;
                OperationResult::DeletedPrefix { prefix, count }
            }
            Operation::Get { key } => {
                let found = self.read(&key)?;
                OperationResult::Got { key, found }
            }
        })
    }

    /// The item of a key. Earlier operations of this transaction take precedence over the state.
    fn current(&self, key: &str) -> Option<Item> {
        match self.writes.get(key) {
            Some(write) => write.clone(),
            None => self.items.get(key),
        }
    }

    fn read(&mut self, key: &str) -> Result<ReadResult, Refusal> {
        let Some(item) = self.current(key) else { return Ok(ReadResult::Missing) };
        self.read_bytes += item.value.len();
        if self.read_bytes > TRANSACTION_READ_BYTES_MAX {
            return Err(Refusal::ResultTooLong);
        }
        self.count_result(item.value.len())?;
        Ok(ReadResult::Found { revision: item.revision, value: item.value })
    }

    /// Adds `bytes` to the size of the results, and refuses if the outcome could then not be stored.
    fn count_result(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.result_bytes += bytes;
        if self.is_stored && self.result_bytes > IDEMPOTENT_OUTCOME_BYTES_MAX {
            return Err(Refusal::ResultTooLong);
        }
        Ok(())
    }

    /// Deletes the keys with a prefix, and returns their number.
    fn delete_prefix(&mut self, prefix: &str) -> Result<u64, Refusal> {
        self.prefix_keys += self.items.count_with_prefix(prefix);
        if self.prefix_keys > TRANSACTION_PREFIX_KEYS_MAX {
            return Err(Refusal::TooManyToDelete);
        }

        let mut count = 0;
        let from_prefix = self.writes.range_mut::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        for (_, write) in from_prefix.take_while(|(key, _)| key.starts_with(prefix)) {
            if write.take().is_some() {
                count += 1;
            }
        }
        for key in self.items.keys_with_prefix(prefix) {
            let earlier_write = self.writes.insert(key.to_owned(), None);
            if earlier_write.is_none() {
                count += 1;
            }
        }
        Ok(count)
    }
}

/// The position of the first condition that does not hold.
pub(super) fn first_failed(transaction: &Transaction, items: &Items) -> Option<usize> {
    transaction.conditions.iter().position(|(name, requirement)| !requirement.holds(name, items))
}
