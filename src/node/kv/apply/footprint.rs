//! What is known of a command before it is applied: the keys that it may change, and its work.

use crate::common::limits::{
    APPLY_BYTES_PER_CHANGED_KEY, APPLY_BYTES_PER_SCANNED_KEY, APPLY_BYTES_PER_TURN_MAX,
    RENEWED_PREFIX_KEYS_MAX, TRANSACTION_PREFIX_KEYS_MAX,
};
use crate::node::kv::apply::transaction::first_failed;
use crate::node::kv::command::{Acquisition, Command, Operation, RenewalTarget, Transaction};
use crate::node::kv::item::Item;
use crate::node::kv::key_marks::Keys;
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;

impl Store {
    /// Calls `name` with each key that a write in the queue for a lock or a slot may later get.
    ///
    /// Together with [`Store::name_changes`], this tells which keys a series of unapplied commands can affect. A key
    /// that neither function reports is the same after those commands as it is now.
    pub(crate) fn name_grants(&self, mut name: impl FnMut(Keys<'_>)) {
        for acquisition in self.queues.acquisitions() {
            self.name_grant(acquisition, &mut name);
        }
    }

    /// Calls `name` with the key that an acquisition may write. A lock that is held is left out: another command must
    /// free it first, and the key is reported for that command.
    fn name_grant(&self, acquisition: &Acquisition, mut name: impl FnMut(Keys<'_>)) {
        if !acquisition.if_absent || !self.items.contains(&acquisition.key) {
            name(Keys::One(&acquisition.key));
        }
    }

    /// Calls `name` with the keys that `command` may write, renew or delete when it is applied later.
    /// [`Store::name_grants`] reports the keys that waiters may get as a result.
    pub(crate) fn name_changes(&self, id: WriteId, command: &Command, mut name: impl FnMut(Keys<'_>)) {
        match command {
            Command::Put { key, condition, .. }
            | Command::Delete { key, condition }
            | Command::Append { key, condition, .. }
            | Command::Add { key, condition, .. }
            | Command::Forget { key, condition } => {
                // A false condition becomes true only after another command that names the key.
                if condition.holds(self.items.get(key).map(|item| item.revision)) {
                    name(Keys::One(key));
                }
            }
            Command::DeletePrefix { prefix } | Command::ForgetPrefix { prefix } => name(Keys::Prefix(prefix)),
            Command::Transaction(transaction) => {
                for operation in transaction.operations() {
                    match operation {
                        Operation::Put { key, .. }
                        | Operation::Add { key, .. }
                        | Operation::Delete { key } => {
                            name(Keys::One(key));
                        }
                        Operation::DeletePrefix { prefix } => name(Keys::Prefix(prefix)),
                        Operation::Get { .. } => {}
                    }
                }
            }
            Command::Expire { keys, .. } | Command::ExpireLeases { keys } => {
                for (key, _) in keys {
                    name(Keys::One(key));
                }
            }
            Command::Renew(renewal) => name(renewal.keys()),
            Command::Acquire(acquisition) => self.name_grant(acquisition, name),
            Command::Leave { seq, .. } => {
                if let Some(grant) = self.queues.grant_to(WriteId { seq: *seq, ..id }) {
                    name(Keys::One(&grant.key));
                }
            }
            Command::Tick
            | Command::Token(_)
            | Command::Upgrade
            | Command::Reject(_)
            | Command::DropWaiters { .. }
            | Command::KeepVersions { .. }
            | Command::LimitVersions(_)
            | Command::ExpireOutcomes { .. } => {}
        }
    }

    /// Estimates the work of applying a command to the present state, beyond the fixed cost of any entry. The
    /// unit is bytes, as in [`APPLY_BYTES_PER_TURN_MAX`].
    pub(crate) fn work_of(&self, command: &Command) -> usize {
        let value_len = |key: &str| self.items.get(key).map_or(0, |item| item.value.len());
        let work = match command {
            Command::Append { key, .. } => value_len(key),
            Command::DeletePrefix { prefix } => {
                self.items.count_with_prefix(prefix).saturating_mul(APPLY_BYTES_PER_CHANGED_KEY)
            }
            Command::ForgetPrefix { prefix } => {
                let keys =
                    self.items.count_with_prefix(prefix) + self.versions.count_keys_with_prefix(prefix);
                // Earlier entries may add versions, and each repetition searches all of them again.
                let work = keys.saturating_mul(APPLY_BYTES_PER_CHANGED_KEY).max(APPLY_BYTES_PER_TURN_MAX);
                work.saturating_add(self.stored_values_work())
            }
            Command::Forget { .. } => self.stored_values_work(),
            Command::Transaction(transaction) => {
                let works = transaction.operations().map(|operation| match operation {
                    Operation::Get { key } => value_len(key),
                    Operation::DeletePrefix { prefix } => {
                        let keys = self.items.count_with_prefix(prefix).clamp(1, TRANSACTION_PREFIX_KEYS_MAX);
                        keys * APPLY_BYTES_PER_CHANGED_KEY
                    }
                    _ => APPLY_BYTES_PER_CHANGED_KEY,
                });
                let checking = transaction.expected_prefix_keys().saturating_mul(APPLY_BYTES_PER_SCANNED_KEY);
                works.fold(checking, usize::saturating_add)
            }
            // The usual renewal needs no entry, and the leader serves the renewals of clients round robin.
            Command::Renew(_) => return 0,
            _ => 0,
        };
        work.saturating_add(command.value_len())
    }

    /// The existing items that a transaction would read if it ran now.
    pub(crate) fn reads_of(&self, transaction: &Transaction) -> Vec<Item> {
        let is_read = |operation: &&Operation| matches!(operation, Operation::Get { .. });
        if !transaction.operations().any(|operation| is_read(&operation)) {
            return Vec::new();
        }
        let holds = first_failed(transaction, &self.items).is_none();
        let branch =
            if holds { &transaction.then } else { transaction.otherwise.as_deref().unwrap_or_default() };
        branch.iter().filter(is_read).filter_map(|read| self.items.get(read.name())).collect()
    }

    /// The existing keys below the prefixes that these operations delete, up to as many as a transaction may delete.
    pub(crate) fn keys_below_deleted_prefixes<'a>(
        &'a self,
        operations: &'a [Operation],
    ) -> impl Iterator<Item = &'a str> {
        let prefixes = operations.iter().filter_map(|operation| match operation {
            Operation::DeletePrefix { prefix } => Some(prefix),
            _ => None,
        });
        prefixes.flat_map(|prefix| self.items.keys_with_prefix(prefix)).take(TRANSACTION_PREFIX_KEYS_MAX)
    }

    /// How many keys a renewal looks at.
    pub(crate) fn keys_scanned_by(&self, target: &RenewalTarget) -> usize {
        let RenewalTarget::Prefix { prefix } = target else { return 1 };
        self.items.count_with_prefix(prefix).clamp(1, RENEWED_PREFIX_KEYS_MAX)
    }
}
