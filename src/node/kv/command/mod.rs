//! The commands of the state machine, and their validation.

mod condition;
mod coordination;
pub(super) mod expiry;
mod rejection;
mod rules;
mod transaction;
mod ttl;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::{
    COORDINATION_LEVEL, FAIR_HISTORY_LEVEL, HISTORY_LEVEL, KEPT_TTL_LEVEL, LEVEL_FIRST, OUTCOME_EXPIRY_LEVEL,
    REJECT_LEVEL,
};
use crate::common::limits::{IDEMPOTENCY_KEY_BYTES_MAX, VALUE_BYTES_MAX, VERSIONS_BYTES_MAX};
use crate::common::util::pack::shared_bytes;
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
pub use crate::node::kv::command::condition::{Condition, Matcher, Requirement};
pub(crate) use crate::node::kv::command::coordination::slot_prefix;
pub use crate::node::kv::command::coordination::{Acquisition, Renewal, RenewalTarget};
pub use crate::node::kv::command::rejection::Rejection;
#[cfg(test)]
pub(super) use crate::node::kv::command::rules::OPERATION_OVERHEAD_BYTES;
pub use crate::node::kv::command::rules::{CommandError, check_key};
pub(super) use crate::node::kv::command::rules::{check_acquisition, ensure};
use crate::node::kv::command::rules::{
    check_condition, check_expiries, check_prefix, check_renewal, check_ttl, check_value, renewal_bytes,
};
pub use crate::node::kv::command::transaction::{Operation, Transaction};
pub use crate::node::kv::command::ttl::Ttl;
use crate::node::kv::tokens::TokenChange;
use crate::node::kv::version::VersionLimits;
use crate::node::raft::types::{Incarnation, Index, NodeId};

/// A command with its optional idempotency key and attribution.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The command.
    pub command: Command,
    /// The client's ID for this request: 1 to `IDEMPOTENCY_KEY_BYTES_MAX` bytes. Only the first write with
    /// this key is executed. Later ones get its outcome.
    pub idempotency_key: Option<String>,
    /// Who writes, and when. The client's node names the writer, and the leader sets the time. A write without
    /// an attribution leaves no versions.
    pub attribution: Option<Attribution>,
    /// Whether the client asks for versions even of keys with a time to live.
    pub is_recorded: bool,
}

impl From<Command> for Write {
    fn from(command: Command) -> Write {
        Write::new(command, None)
    }
}

/// A change to the state. Conditions are evaluated when the command is applied, never earlier.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Set the value of a key.
    Put {
        /// The key: 1 to `KEY_BYTES_MAX` bytes of UTF-8.
        key: String,
        /// The value, which may be any bytes. The item keeps this allocation.
        #[serde(with = "shared_bytes")]
        value: Arc<[u8]>,
        /// The value's content type, if the client gave one.
        content_type: Option<String>,
        /// Apply only if this holds.
        condition: Condition,
        /// The key's time to live.
        ttl: Ttl,
    },
    /// Delete a key. Succeeds even if the key does not exist.
    Delete {
        /// The key.
        key: String,
        /// Apply only if this holds.
        condition: Condition,
    },
    /// Append bytes to a key's value. A missing key counts as empty.
    Append {
        /// The key.
        key: String,
        /// The bytes to append.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The new content type of the whole value. `None` keeps the current one.
        content_type: Option<String>,
        /// Apply only if this holds.
        condition: Condition,
        /// The key's time to live.
        ttl: Ttl,
        /// The command is refused if the whole value would be longer than this. At most `VALUE_BYTES_MAX`.
        bytes_max: u64,
    },
    /// Add to a key's value, which must be a decimal integer. A missing key counts as 0.
    Add {
        /// The key.
        key: String,
        /// The amount to add.
        by: i64,
        /// Apply only if this holds.
        condition: Condition,
        /// The key's time to live.
        ttl: Ttl,
    },
    /// Delete all keys that start with a prefix. The empty prefix matches all keys.
    DeletePrefix {
        /// The prefix, of at most `KEY_BYTES_MAX` bytes.
        prefix: String,
    },
    /// Run several writes and reads atomically, depending on conditions.
    Transaction(Transaction),
    /// Delete expired keys. Only the leader proposes this.
    Expire {
        /// At most `EXPIRIES_MAX` keys, each with the revision that the leader saw expire. A key that was
        /// written again since then is kept, unless it was due by `due_by`.
        keys: Vec<(String, Index)>,
        /// The time up to which the leader has decided that keys expire. Without it, a series of writes that keep a
        /// key's time to live could keep that key forever. `None` in entries from below [`KEPT_TTL_LEVEL`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        due_by: Option<LogicalTime>,
    },
    /// Only advance the logical time. Only the leader proposes this.
    Tick,
    /// Change the stored tokens.
    Token(Box<TokenChange>),
    /// Do nothing. The leader raises the cluster's format level for this command.
    Upgrade,
    /// Extend the time to live of keys, and give them a lease. With a lease, the leader handles most further renewals
    /// in memory, without a log entry: see `replica/renewal`.
    Renew(Box<Renewal>),
    /// Delete renewed keys, whose deadlines only the leader knows. Only the leader proposes this.
    ExpireLeases {
        /// At most `EXPIRIES_MAX` keys, each with the [entry](crate::node::kv::item::Lease::entry) of the lease
        /// that the leader saw expire. A key that was written or renewed by an entry since then is kept.
        keys: Vec<(String, Index)>,
    },
    /// Take a lock or a slot, or wait in a queue for it.
    Acquire(Box<Acquisition>),
    /// Leave the queue for a lock or a slot. The waiter's node sends this.
    Leave {
        /// The sequence number of the [`Command::Acquire`], which came from the same process.
        seq: u64,
        /// Whether the waiter leaves because its client is gone, and not because its time is up. A grant is
        /// then undone, since no client would learn of it.
        is_client_gone: bool,
    },
    /// Remove from the lock and slot queues all writes that came through one incarnation (run) of a node. Only the
    /// leader proposes this.
    DropWaiters {
        /// The node.
        origin: NodeId,
        /// The node's start counter, which identifies the process.
        incarnation: Incarnation,
    },
    /// Like [`Command::Delete`], but also removes the key's old values from its version history.
    Forget {
        /// The key.
        key: String,
        /// Apply only if this holds.
        condition: Condition,
    },
    /// Like [`Command::DeletePrefix`], but also removes the old values of those keys from their version history.
    ForgetPrefix {
        /// The prefix, of at most `KEY_BYTES_MAX` bytes.
        prefix: String,
    },
    /// Set how many bytes the old versions of keys may take.
    KeepVersions {
        /// The budget in bytes, at most `VERSIONS_BYTES_MAX`. 0 keeps no versions.
        bytes: u64,
    },
    /// Limit the old versions of keys to the memory and disk space that the nodes have. Only the leader proposes this.
    LimitVersions(VersionLimits),
    /// Do nothing. The leader logs this with the ID of a write that it rejects: see `replica/rejection.rs`.
    Reject(Rejection),
    /// Drop stored outcomes early, to free memory. Only the leader proposes this. `expiry.rs` has its encoding.
    #[serde(rename = "Expire", skip_deserializing)]
    ExpireOutcomes {
        /// At most `EXPIRIES_MAX` idempotency keys, each with the revision of its outcome.
        #[serde(serialize_with = "expiry::serialize_outcomes")]
        outcomes: Vec<(String, Index)>,
    },
}

impl Write {
    /// A write of a client. Its node adds the attribution.
    #[must_use]
    pub fn new(command: Command, idempotency_key: Option<String>) -> Write {
        Write { command, idempotency_key, attribution: None, is_recorded: false }
    }

    /// The format level that a cluster needs for this write.
    #[must_use]
    pub fn level(&self) -> u16 {
        let level = self.command.level();
        if self.is_recorded {
            level.max(FAIR_HISTORY_LEVEL)
        } else if self.attribution.is_some() {
            level.max(HISTORY_LEVEL)
        } else {
            level
        }
    }

    /// Checks every rule that the types do not express. Only a write that passes may be proposed.
    ///
    /// # Errors
    /// With the first rule that is broken.
    pub fn check(&self) -> Result<(), CommandError> {
        if let Some(key) = &self.idempotency_key {
            ensure((1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()), CommandError::IdempotencyKey)?;
            // A stored outcome would confirm a renewal without renewing.
            ensure(!matches!(self.command, Command::Renew(_)), CommandError::IdempotencyKey)?;
        }
        ensure(self.attribution.as_ref().is_none_or(Attribution::is_valid), CommandError::Attribution)?;
        self.command.check()
    }
}

impl Command {
    /// The key and condition of a single-key command.
    fn target(&self) -> Option<(&str, &Condition)> {
        match self {
            Command::Put { key, condition, .. }
            | Command::Delete { key, condition }
            | Command::Forget { key, condition }
            | Command::Append { key, condition, .. }
            | Command::Add { key, condition, .. } => Some((key, condition)),
            Command::DeletePrefix { .. }
            | Command::Transaction(_)
            | Command::Expire { .. }
            | Command::Tick
            | Command::Token(_)
            | Command::Upgrade
            | Command::Reject(_)
            | Command::Renew(_)
            | Command::ExpireLeases { .. }
            | Command::Acquire(_)
            | Command::Leave { .. }
            | Command::DropWaiters { .. }
            | Command::ForgetPrefix { .. }
            | Command::KeepVersions { .. }
            | Command::LimitVersions(_)
            | Command::ExpireOutcomes { .. } => None,
        }
    }

    /// The key of a single-key command.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.target().map(|(key, _)| key)
    }

    /// The condition of a single-key command.
    #[must_use]
    pub fn condition(&self) -> Option<&Condition> {
        self.target().map(|(_, condition)| condition)
    }

    /// Whether the leader proposes this command on its own, so that no client waits for it.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        match self {
            Command::Expire { .. }
            | Command::Tick
            | Command::ExpireLeases { .. }
            | Command::DropWaiters { .. }
            | Command::LimitVersions(_)
            | Command::ExpireOutcomes { .. } => true,
            Command::Put { .. }
            | Command::Delete { .. }
            | Command::Append { .. }
            | Command::Add { .. }
            | Command::DeletePrefix { .. }
            | Command::Transaction(_)
            | Command::Token(_)
            | Command::Upgrade
            | Command::Reject(_)
            | Command::Renew(_)
            | Command::Acquire(_)
            | Command::Leave { .. }
            | Command::Forget { .. }
            | Command::ForgetPrefix { .. }
            | Command::KeepVersions { .. } => false,
        }
    }

    /// Whether the command leaves versions of keys with a time to live without being asked. No lock is released in this way.
    pub(super) fn is_always_recorded(&self) -> bool {
        match self {
            Command::DeletePrefix { .. } | Command::ForgetPrefix { .. } | Command::Forget { .. } => true,
            Command::Transaction(transaction) => transaction.deletes_prefix(),
            _ => false,
        }
    }

    /// How long the command's client waits for a lock or a slot, if it does.
    #[must_use]
    pub fn wait_ms(&self) -> Option<u64> {
        let Command::Acquire(acquisition) = self else { return None };
        acquisition.wait_ms
    }

    /// The command that takes the same lock or slot without waiting.
    #[must_use]
    pub fn without_wait(acquisition: Acquisition) -> Command {
        if acquisition.slots.is_some() {
            return Command::Acquire(Box::new(Acquisition { wait_ms: None, ..acquisition }));
        }
        let Acquisition { key, value, content_type, ttl_ms, .. } = acquisition;
        Command::Put {
            key,
            value: value.into(),
            content_type,
            condition: Condition::if_absent(),
            ttl: ttl_ms.into(),
        }
    }

    /// The format level that a cluster needs for this command.
    #[must_use]
    pub fn level(&self) -> u16 {
        match self {
            Command::Put { ttl, .. } | Command::Append { ttl, .. } | Command::Add { ttl, .. } => ttl.level(),
            Command::Transaction(transaction) => transaction.level(),
            Command::Expire { due_by: Some(_), .. } => KEPT_TTL_LEVEL,
            Command::Delete { .. }
            | Command::DeletePrefix { .. }
            | Command::Expire { due_by: None, .. }
            | Command::Tick => LEVEL_FIRST,
            Command::Token(change) => change.level(),
            Command::Upgrade
            | Command::Renew(_)
            | Command::ExpireLeases { .. }
            | Command::Acquire(_)
            | Command::Leave { .. }
            | Command::DropWaiters { .. } => COORDINATION_LEVEL,
            Command::Forget { .. }
            | Command::ForgetPrefix { .. }
            | Command::KeepVersions { .. }
            | Command::LimitVersions(_) => HISTORY_LEVEL,
            Command::ExpireOutcomes { .. } => OUTCOME_EXPIRY_LEVEL,
            Command::Reject(_) => REJECT_LEVEL,
        }
    }

    /// The size of the command's value in bytes. For a transaction, an upper bound on the size of its keys
    /// and values.
    #[must_use]
    pub fn value_len(&self) -> usize {
        match self {
            Command::Put { value, .. } => value.len(),
            Command::Append { value, .. } => value.len(),
            Command::Transaction(transaction) => transaction.bytes(),
            Command::Renew(renewal) => renewal_bytes(renewal),
            Command::Acquire(acquisition) => acquisition.value.len(),
            Command::Delete { .. }
            | Command::Add { .. }
            | Command::DeletePrefix { .. }
            | Command::Expire { .. }
            | Command::Tick
            | Command::Token(_)
            | Command::Upgrade
            | Command::Reject(_)
            | Command::ExpireLeases { .. }
            | Command::Leave { .. }
            | Command::DropWaiters { .. }
            | Command::Forget { .. }
            | Command::ForgetPrefix { .. }
            | Command::KeepVersions { .. }
            | Command::LimitVersions(_)
            | Command::ExpireOutcomes { .. } => 0,
        }
    }

    /// Checks every rule that the types do not express.
    ///
    /// # Errors
    /// With the first rule that is broken.
    pub fn check(&self) -> Result<(), CommandError> {
        if let Some((key, condition)) = self.target() {
            check_key(key)?;
            check_condition(condition)?;
        }

        match self {
            Command::Put { value, content_type, ttl, .. } => {
                check_value(value, content_type.as_deref(), ttl.ms())
            }
            Command::Append { value, content_type, ttl, bytes_max, .. } => {
                ensure(*bytes_max <= VALUE_BYTES_MAX as u64, CommandError::ValueTooLong)?;
                check_value(value, content_type.as_deref(), ttl.ms())
            }
            Command::Add { ttl, .. } => check_ttl(ttl.ms()),
            Command::DeletePrefix { prefix } | Command::ForgetPrefix { prefix } => check_prefix(prefix),
            Command::Transaction(transaction) => transaction.check(),
            Command::Expire { keys, .. } => check_expiries(keys, expiry::is_encodable),
            Command::ExpireLeases { keys } => check_expiries(keys, |_| true),
            Command::ExpireOutcomes { outcomes } => check_expiries(outcomes, expiry::is_encodable),
            Command::Token(change) => ensure(change.is_valid(), CommandError::Token),
            Command::Renew(renewal) => check_renewal(renewal),
            Command::Acquire(acquisition) => check_acquisition(acquisition),
            Command::KeepVersions { bytes } => ensure(*bytes <= VERSIONS_BYTES_MAX, CommandError::Keep),
            Command::Delete { .. }
            | Command::Tick
            | Command::Upgrade
            | Command::Reject(_)
            | Command::Leave { .. }
            | Command::DropWaiters { .. }
            | Command::Forget { .. }
            | Command::LimitVersions(_) => Ok(()),
        }
    }
}
