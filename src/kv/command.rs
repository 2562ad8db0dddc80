//! The commands of the state machine, and their validation.

use serde::{Deserialize, Deserializer, Serialize};
use thiserror::Error;

use crate::kv::items::Item;
use crate::kv::tokens::{TOKENS_LEVEL, TokenChange};
use crate::limits::{
    CONDITION_REVISIONS_MAX, CONTENT_TYPE_BYTES_MAX, EXPIRIES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX,
    TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TRANSACTION_OPERATIONS_MAX, TTL_MS_MAX, VALUE_BYTES_MAX,
};
use crate::raft::types::Index;

/// A command with its optional idempotency key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The command.
    pub command: Command,
    /// The client's ID for this request: 1 to `IDEMPOTENCY_KEY_BYTES_MAX` bytes. Only the first write with
    /// this key is executed. Later ones get its outcome.
    pub idempotency_key: Option<String>,
}

impl From<Command> for Write {
    fn from(command: Command) -> Write {
        Write { command, idempotency_key: None }
    }
}

/// A change to the state. Conditions are evaluated when the command is applied, never earlier.
///
/// A time to live (TTL) is 1 to `TTL_MS_MAX` milliseconds of logical time, counted from the entry's time. A
/// key that is written without a TTL never expires.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Set the value of a key.
    Put {
        /// 1 to `KEY_BYTES_MAX` bytes of UTF-8.
        key: String,
        /// Any bytes.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The value's content type, if the client gave one.
        content_type: Option<String>,
        /// Apply only if this holds.
        condition: Condition,
        /// The key's time to live.
        ttl_ms: Option<u64>,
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
        ttl_ms: Option<u64>,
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
        ttl_ms: Option<u64>,
    },
    /// Delete all keys that start with a prefix. The empty prefix matches all keys.
    DeletePrefix {
        /// At most `KEY_BYTES_MAX` bytes.
        prefix: String,
    },
    /// Run several writes and reads atomically, depending on conditions.
    Transaction(Transaction),
    /// Delete expired keys. Only the leader proposes this.
    Expire {
        /// At most `EXPIRIES_MAX` keys, each with the revision that the leader saw expire. A key that was
        /// written again since then is kept.
        keys: Vec<(String, Index)>,
    },
    /// Only advance the logical time. Only the leader proposes this.
    Tick,
    /// Change the stored tokens.
    Token(Box<TokenChange>),
}

/// Runs `then` if all `conditions` hold, and `otherwise` if not. It is atomic: if one operation is refused,
/// none takes effect.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Transaction {
    /// At most `TRANSACTION_OPERATIONS_MAX`.
    pub conditions: Vec<(String, Requirement)>,
    /// At most `TRANSACTION_OPERATIONS_MAX`, together with `otherwise`. Each operation sees the effects of
    /// earlier ones.
    pub then: Vec<Operation>,
    /// With `None`, the transaction fails if a condition does not hold.
    pub otherwise: Option<Vec<Operation>>,
}

/// A transaction's condition on one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Requirement {
    /// The key has this revision.
    Revision(#[serde(deserialize_with = "named_revision")] Index),
    /// The key does not exist.
    Absent,
    /// The key exists.
    Exists,
    /// The key has exactly this value.
    Value(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// One step of a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// See [`Command::Put`].
    Put {
        /// The key.
        key: String,
        /// Any bytes.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The value's content type.
        content_type: Option<String>,
        /// The key's time to live.
        ttl_ms: Option<u64>,
    },
    /// See [`Command::Add`].
    Add {
        /// The key.
        key: String,
        /// The amount to add.
        by: i64,
        /// The key's time to live.
        ttl_ms: Option<u64>,
    },
    /// See [`Command::Delete`].
    Delete {
        /// The key.
        key: String,
    },
    /// Read a key.
    Get {
        /// The key.
        key: String,
    },
}

/// What must be true of a key for a command to take effect: RFC 9110, section 13.1. Both parts must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Condition {
    /// `If-Match`.
    pub if_match: Option<Matcher>,
    /// `If-None-Match`: holds when the matcher does not match.
    pub if_none_match: Option<Matcher>,
}

/// The value of a conditional header.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Matcher {
    /// `*`: any existing key.
    Any,
    /// Matches a key that has one of these revisions. An empty list matches nothing.
    Revisions(#[serde(deserialize_with = "named_revisions")] Vec<Index>),
}

/// Accepts any number, unlike [`Index`]. A client may name a revision that no log can reach; it simply never
/// matches.
fn named_revisions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Index>, D::Error> {
    Vec::<u64>::deserialize(deserializer).map(|list| list.into_iter().map(Index).collect())
}

fn named_revision<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Index, D::Error> {
    u64::deserialize(deserializer).map(Index)
}

/// Why a command is rejected before it is proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CommandError {
    /// The key is empty.
    #[error("the key is empty; it needs at least one byte")]
    KeyEmpty,
    /// The key has more than [`KEY_BYTES_MAX`] bytes.
    #[error("the key is longer than {KEY_BYTES_MAX} bytes")]
    KeyTooLong,
    /// The value has more than [`VALUE_BYTES_MAX`] bytes.
    #[error("the value is longer than {VALUE_BYTES_MAX} bytes")]
    ValueTooLong,
    /// The content type has more than [`CONTENT_TYPE_BYTES_MAX`] bytes.
    #[error("the content type is longer than {CONTENT_TYPE_BYTES_MAX} bytes")]
    ContentTypeTooLong,
    /// A condition lists more than [`CONDITION_REVISIONS_MAX`] revisions.
    #[error("a condition lists more than {CONDITION_REVISIONS_MAX} revisions")]
    TooManyRevisions,
    /// The idempotency key is empty or has more than [`IDEMPOTENCY_KEY_BYTES_MAX`] bytes.
    #[error("an idempotency key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes")]
    IdempotencyKey,
    /// A time to live is 0, or longer than [`TTL_MS_MAX`].
    #[error("a time to live must be from 1 ms to {TTL_MS_MAX} ms (ten years)")]
    Ttl,
    /// A transaction has more than [`TRANSACTION_OPERATIONS_MAX`] conditions or operations.
    #[error("a transaction has at most {TRANSACTION_OPERATIONS_MAX} conditions and as many operations")]
    TooManyOperations,
    /// The keys and values of a transaction total more than [`VALUE_BYTES_MAX`] bytes.
    #[error("the keys and values of the transaction are longer than {VALUE_BYTES_MAX} bytes")]
    TransactionTooLong,
    /// An `Expire` command has no keys, or more than [`EXPIRIES_MAX`].
    #[error("an entry must expire 1 to {EXPIRIES_MAX} keys")]
    Expiries,
    /// A token's name or rights are too long, or the root token is to be limited or removed.
    #[error(
        "a token has a name and at most {TOKEN_PREFIXES_MAX} prefixes of {TOKEN_PREFIX_BYTES_MAX} bytes in \
         total; root takes no prefixes, because it has all rights"
    )]
    Token,
}

/// An upper bound on the encoded size of an operation or requirement, without its key, content type and
/// value. It must be the same on all nodes: see `limits`.
pub(super) const OPERATION_OVERHEAD_BYTES: usize = 64;

impl Write {
    /// Checks every rule that the types do not express. Only a write that passes may be proposed.
    ///
    /// # Errors
    /// With the first rule that is broken.
    pub fn check(&self) -> Result<(), CommandError> {
        if let Some(key) = &self.idempotency_key {
            ensure((1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()), CommandError::IdempotencyKey)?;
        }
        self.command.check()
    }
}

impl Command {
    /// The key and condition of a single-key command.
    fn target(&self) -> Option<(&str, &Condition)> {
        match self {
            Command::Put { key, condition, .. }
            | Command::Delete { key, condition }
            | Command::Append { key, condition, .. }
            | Command::Add { key, condition, .. } => Some((key, condition)),
            Command::DeletePrefix { .. }
            | Command::Transaction(_)
            | Command::Expire { .. }
            | Command::Tick
            | Command::Token(_) => None,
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
        matches!(self, Command::Expire { .. } | Command::Tick)
    }

    /// The format level that a cluster needs for this command.
    #[must_use]
    pub fn level(&self) -> u16 {
        if let Command::Token(_) = self { TOKENS_LEVEL } else { 1 }
    }

    /// The size of the command's value in bytes. For a transaction, an upper bound on the size of its keys
    /// and values.
    #[must_use]
    pub fn value_len(&self) -> usize {
        match self {
            Command::Put { value, .. } | Command::Append { value, .. } => value.len(),
            Command::Transaction(transaction) => transaction.bytes(),
            Command::Delete { .. }
            | Command::Add { .. }
            | Command::DeletePrefix { .. }
            | Command::Expire { .. }
            | Command::Tick
            | Command::Token(_) => 0,
        }
    }

    /// Checks every rule that the types do not express.
    ///
    /// # Errors
    /// With the first rule that is broken.
    pub fn check(&self) -> Result<(), CommandError> {
        if let Some((key, condition)) = self.target() {
            check_key(key)?;
            condition.check()?;
        }

        match self {
            Command::Put { value, content_type, ttl_ms, .. } => {
                check_value(value, content_type.as_deref(), *ttl_ms)
            }
            Command::Append { value, content_type, ttl_ms, bytes_max, .. } => {
                ensure(*bytes_max <= VALUE_BYTES_MAX as u64, CommandError::ValueTooLong)?;
                check_value(value, content_type.as_deref(), *ttl_ms)
            }
            Command::Add { ttl_ms, .. } => check_ttl(*ttl_ms),
            Command::DeletePrefix { prefix } => {
                ensure(prefix.len() <= KEY_BYTES_MAX, CommandError::KeyTooLong)
            }
            Command::Transaction(transaction) => transaction.check(),
            Command::Expire { keys } => {
                ensure((1..=EXPIRIES_MAX).contains(&keys.len()), CommandError::Expiries)?;
                keys.iter().try_for_each(|(key, _)| check_key(key))
            }
            Command::Token(change) => ensure(change.is_valid(), CommandError::Token),
            Command::Delete { .. } | Command::Tick => Ok(()),
        }
    }
}

impl Transaction {
    /// The operations of both branches.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        let otherwise = self.otherwise.as_deref().unwrap_or_default();
        self.then.iter().chain(otherwise)
    }

    /// An upper bound on the encoded size of the conditions and operations, in bytes.
    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|(key, requirement)| match requirement {
            Requirement::Value(value) => key.len() + value.len(),
            Requirement::Revision(_) | Requirement::Absent | Requirement::Exists => key.len(),
        });
        let operations = self.operations().map(|operation| match operation {
            Operation::Put { key, value, content_type, .. } => {
                let type_len = content_type.as_ref().map_or(0, String::len);
                key.len() + value.len() + type_len
            }
            Operation::Add { key, .. } | Operation::Delete { key } | Operation::Get { key } => key.len(),
        });
        conditions.chain(operations).map(|bytes| bytes + OPERATION_OVERHEAD_BYTES).sum()
    }

    fn check(&self) -> Result<(), CommandError> {
        let count = self.conditions.len().max(self.operations().count());
        ensure(count <= TRANSACTION_OPERATIONS_MAX, CommandError::TooManyOperations)?;
        ensure(self.bytes() <= VALUE_BYTES_MAX, CommandError::TransactionTooLong)?;

        self.conditions.iter().try_for_each(|(key, _)| check_key(key))?;
        self.operations().try_for_each(Operation::check)
    }
}

impl Operation {
    /// The operation's key.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Operation::Put { key, .. }
            | Operation::Add { key, .. }
            | Operation::Delete { key }
            | Operation::Get { key } => key,
        }
    }

    fn check(&self) -> Result<(), CommandError> {
        check_key(self.key())?;
        match self {
            Operation::Put { value, content_type, ttl_ms, .. } => {
                check_value(value, content_type.as_deref(), *ttl_ms)
            }
            Operation::Add { ttl_ms, .. } => check_ttl(*ttl_ms),
            Operation::Delete { .. } | Operation::Get { .. } => Ok(()),
        }
    }
}

/// Returns `error` unless `holds` is true.
pub(super) fn ensure<E>(holds: bool, error: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(error) }
}

fn check_value(value: &[u8], content_type: Option<&str>, ttl_ms: Option<u64>) -> Result<(), CommandError> {
    check_ttl(ttl_ms)?;
    ensure(value.len() <= VALUE_BYTES_MAX, CommandError::ValueTooLong)?;
    let type_len = content_type.map_or(0, str::len);
    ensure(type_len <= CONTENT_TYPE_BYTES_MAX, CommandError::ContentTypeTooLong)
}

fn check_ttl(ttl_ms: Option<u64>) -> Result<(), CommandError> {
    let Some(ttl_ms) = ttl_ms else { return Ok(()) };
    ensure((1..=TTL_MS_MAX).contains(&ttl_ms), CommandError::Ttl)
}

/// Checks that a key has 1 to [`KEY_BYTES_MAX`] bytes.
///
/// # Errors
/// When it is empty or too long.
pub fn check_key(key: &str) -> Result<(), CommandError> {
    ensure(!key.is_empty(), CommandError::KeyEmpty)?;
    ensure(key.len() <= KEY_BYTES_MAX, CommandError::KeyTooLong)
}

impl Condition {
    fn check(&self) -> Result<(), CommandError> {
        for matcher in [&self.if_match, &self.if_none_match] {
            if let Some(Matcher::Revisions(revisions)) = matcher {
                ensure(revisions.len() <= CONDITION_REVISIONS_MAX, CommandError::TooManyRevisions)?;
            }
        }
        Ok(())
    }

    /// Whether the condition holds for a key with revision `current`. `None` means that the key does not
    /// exist.
    #[must_use]
    pub fn holds(&self, current: Option<Index>) -> bool {
        let is_included = self.if_match.as_ref().is_none_or(|matcher| matcher.matches(current));
        let is_excluded = self.if_none_match.as_ref().is_some_and(|matcher| matcher.matches(current));
        is_included && !is_excluded
    }
}

impl Matcher {
    /// Whether a key with revision `current` matches. A missing key (`None`) never matches.
    #[must_use]
    pub fn matches(&self, current: Option<Index>) -> bool {
        let Some(revision) = current else { return false };
        match self {
            Matcher::Any => true,
            Matcher::Revisions(list) => list.contains(&revision),
        }
    }
}

impl Requirement {
    /// Whether the requirement holds for `current`. `None` means that the key does not exist.
    pub(super) fn holds(&self, current: Option<&Item>) -> bool {
        match self {
            Requirement::Revision(revision) => current.is_some_and(|item| item.revision == *revision),
            Requirement::Absent => current.is_none(),
            Requirement::Exists => current.is_some(),
            Requirement::Value(value) => current.is_some_and(|item| *item.value == **value),
        }
    }
}
