//! Removes forgotten values from the stored outcomes of the transactions that have read them.
//!
//! The rest of such an outcome stays, so a retry is still not executed.

use crate::common::limits::APPLY_BYTES_PER_SCANNED_KEY;
use crate::common::limits::levels::OUTCOMES_FORGET_LEVEL;
use crate::node::kv::command::Command;
use crate::node::kv::key_marks::Keys;
use crate::node::kv::outcome::{Applied, OperationResult, ReadResult, TransactionResult};
use crate::node::kv::store::Store;

impl Store {
    /// If the command forgets keys, removes their values from the transaction results that are stored for retries. One
    /// call does about as much work as a scan of `max` keys. Returns `None` if it must be called again.
    pub(in crate::node::kv) fn forget_stored_values(&mut self, command: &Command, max: usize) -> Option<()> {
        let Some(keys) = self.forgotten_by(command) else { return Some(()) };
        loop {
            let last = self.progress.as_ref().and_then(|progress| progress.last_outcome.as_ref());
            let Some((id, mut outcome)) = self.idempotency.next_with_values(last) else { return Some(()) };
            if self.scanned >= max {
                return None;
            }

            self.scanned += outcome.read_bytes() / APPLY_BYTES_PER_SCANNED_KEY;
            let Applied::Transaction(TransactionResult { results, .. }) = &mut outcome else {
                unreachable!("only transactions read values")
            };
            self.scanned += results.len();
            let has_changed = forget_values(results, keys);
            if has_changed {
                self.idempotency.replace_outcome(&id, &outcome);
            }
            self.progress.get_or_insert_default().last_outcome = Some(id);
        }
    }

    /// An upper bound on the work of [`Store::forget_stored_values`], in bytes.
    pub(in crate::node::kv) fn stored_values_work(&self) -> usize {
        if !self.idempotency.has_values() {
            return 0;
        }
        usize::try_from(self.idempotency.bytes).expect("the stored outcomes are in memory")
    }

    /// The keys whose values this command would remove from the stored outcomes, if it were executed now.
    fn forgotten_by<'a>(&self, command: &'a Command) -> Option<Keys<'a>> {
        if self.level < OUTCOMES_FORGET_LEVEL {
            return None;
        }
        match command {
            Command::Forget { key, condition } => {
                let revision = self.items.get(key).map(|item| item.revision);
                if condition.holds(revision) { Some(Keys::One(key)) } else { None }
            }
            Command::ForgetPrefix { prefix } => Some(Keys::Prefix(prefix)),
            _ => None,
        }
    }
}

/// Removes the values of `keys` from the results of a transaction. Returns whether there were any.
fn forget_values(results: &mut [OperationResult], keys: Keys<'_>) -> bool {
    let mut has_changed = false;
    for result in results {
        if let Some((key, _)) = result.read_value()
            && keys.contains(key)
        {
            *result = OperationResult::Got { key: key.to_owned(), found: ReadResult::Forgotten };
            has_changed = true;
        }
    }
    has_changed
}
