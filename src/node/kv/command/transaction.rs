//! Transactions: their conditions and operations, and their validation.

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::{LEVEL_FIRST, PREFIX_LEVEL};
use crate::common::limits::{TRANSACTION_OPERATIONS_MAX, TRANSACTION_PREFIX_KEYS_MAX, VALUE_BYTES_MAX};
use crate::node::kv::command::condition::Requirement;
use crate::node::kv::command::rules::{
    CommandError, OPERATION_OVERHEAD_BYTES, check_key, check_prefix, check_ttl, check_value, ensure,
};
use crate::node::kv::command::ttl::Ttl;

/// Runs `then` if all `conditions` hold, and `otherwise` if not. It is atomic: if one operation is refused,
/// none takes effect.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions, each with its key or prefix. At most `TRANSACTION_OPERATIONS_MAX`.
    pub conditions: Vec<(String, Requirement)>,
    /// The operations to run if all conditions hold. At most `TRANSACTION_OPERATIONS_MAX`, together with
    /// `otherwise`. Each operation sees the effects of earlier ones.
    pub then: Vec<Operation>,
    /// The operations to run if a condition does not hold. With `None`, the transaction fails instead.
    pub otherwise: Option<Vec<Operation>>,
}

/// One step of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Set the value of a key: see [`Command::Put`](super::Command::Put).
    Put {
        /// The key.
        key: String,
        /// The value, which may be any bytes.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The value's content type.
        content_type: Option<String>,
        /// The key's time to live.
        ttl: Ttl,
    },
    /// Add to a key's number: see [`Command::Add`](super::Command::Add).
    Add {
        /// The key.
        key: String,
        /// The amount to add.
        by: i64,
        /// The key's time to live.
        ttl: Ttl,
    },
    /// Delete a key: see [`Command::Delete`](super::Command::Delete).
    Delete {
        /// The key.
        key: String,
    },
    /// Delete all keys that start with a prefix: see [`Command::DeletePrefix`](super::Command::DeletePrefix).
    DeletePrefix {
        /// The prefix, of at most `KEY_BYTES_MAX` bytes.
        prefix: String,
    },
    /// Read a key.
    Get {
        /// The key.
        key: String,
    },
}

impl Transaction {
    /// The operations of both branches.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        let otherwise = self.otherwise.as_deref().unwrap_or_default();
        self.then.iter().chain(otherwise)
    }

    /// Whether one of the branches deletes a prefix.
    pub(crate) fn deletes_prefix(&self) -> bool {
        self.operations().any(|operation| matches!(operation, Operation::DeletePrefix { .. }))
    }

    /// The number of keys that the conditions expect below their prefixes. Checking them visits no more keys.
    pub(crate) fn expected_prefix_keys(&self) -> usize {
        let counts = self.conditions.iter().map(|(_, requirement)| match requirement {
            Requirement::PrefixUnchanged { count, .. } => usize::try_from(*count).unwrap_or(usize::MAX),
            _ => 0,
        });
        counts.fold(0, usize::saturating_add)
    }

    /// The format level that a cluster needs for this transaction.
    pub(super) fn level(&self) -> u16 {
        let mut level = self.operations().map(Operation::level).fold(LEVEL_FIRST, u16::max);
        if self.conditions.iter().any(|(_, requirement)| requirement.is_for_prefix()) {
            level = level.max(PREFIX_LEVEL);
        }
        level
    }

    /// An upper bound on the encoded size of the conditions and operations, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|(key, requirement)| key.len() + requirement.value_len());
        let operations = self.operations().map(|operation| match operation {
            Operation::Put { key, value, content_type, .. } => {
                let type_len = content_type.as_ref().map_or(0, String::len);
                key.len() + value.len() + type_len
            }
            _ => operation.name().len(),
        });
        conditions.chain(operations).map(|bytes| bytes + OPERATION_OVERHEAD_BYTES).sum()
    }

    pub(super) fn check(&self) -> Result<(), CommandError> {
        let count = self.conditions.len().max(self.operations().count());
        ensure(count <= TRANSACTION_OPERATIONS_MAX, CommandError::TooManyOperations)?;
        ensure(self.bytes() <= VALUE_BYTES_MAX, CommandError::TransactionTooLong)?;
        ensure(self.expected_prefix_keys() <= TRANSACTION_PREFIX_KEYS_MAX, CommandError::TooManyPrefixKeys)?;

        for (name, requirement) in &self.conditions {
            if requirement.is_for_prefix() {
                check_prefix(name)?;
            } else {
                check_key(name)?;
            }
        }
        self.operations().try_for_each(Operation::check)
    }
}

impl Operation {
    /// The operation's key or prefix.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Operation::Put { key, .. }
            | Operation::Add { key, .. }
            | Operation::Delete { key }
            | Operation::Get { key } => key,
            Operation::DeletePrefix { prefix } => prefix,
        }
    }

    fn level(&self) -> u16 {
        match self {
            Operation::Put { ttl, .. } | Operation::Add { ttl, .. } => ttl.level(),
            Operation::DeletePrefix { .. } => PREFIX_LEVEL,
            Operation::Delete { .. } | Operation::Get { .. } => LEVEL_FIRST,
        }
    }

    fn check(&self) -> Result<(), CommandError> {
        match self {
            Operation::Put { key, value, content_type, ttl } => {
                check_key(key)?;
                check_value(value, content_type.as_deref(), ttl.ms())
            }
            Operation::Add { key, ttl, .. } => {
                check_key(key)?;
                check_ttl(ttl.ms())
            }
            Operation::Delete { key } | Operation::Get { key } => check_key(key),
            Operation::DeletePrefix { prefix } => check_prefix(prefix),
        }
    }
}
