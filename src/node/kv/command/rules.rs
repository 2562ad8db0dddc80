//! The rules for the parts of commands, and the errors for breaking them.

use thiserror::Error;

use crate::common::limits::{
    CONDITION_REVISIONS_MAX, CONTENT_TYPE_BYTES_MAX, EXPIRIES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX,
    SLOTS_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TRANSACTION_OPERATIONS_MAX,
    TRANSACTION_PREFIX_KEYS_MAX, TTL_MS_MAX, VALUE_BYTES_MAX, VERSIONS_BYTES_MAX,
};
use crate::node::kv::command::condition::{Condition, Matcher, Requirement};
use crate::node::kv::command::coordination::{Acquisition, Renewal, RenewalTarget, slot_prefix};
use crate::node::raft::types::Index;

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
    /// The conditions of a transaction expect more than [`TRANSACTION_PREFIX_KEYS_MAX`] keys below their prefixes.
    #[error("the counts of a transaction's prefixes may total at most {TRANSACTION_PREFIX_KEYS_MAX} keys")]
    TooManyPrefixKeys,
    /// A renewal has a requirement for a prefix.
    #[error("a renewal can have requirements only for its own key")]
    Requirement,
    /// An `Expire` command has no keys, more than [`EXPIRIES_MAX`], or a revision that cannot be encoded.
    #[error("an entry must expire 1 to {EXPIRIES_MAX} keys")]
    Expiries,
    /// A token's name or rights are too long, or the root token is to be limited or removed.
    #[error(
        "a token has a name and at most {TOKEN_PREFIXES_MAX} prefixes of {TOKEN_PREFIX_BYTES_MAX} bytes in \
         total; root takes no prefixes, because it has all rights"
    )]
    Token,
    /// An acquisition is invalid. For slots, their number is out of range or the key has no slash. For a
    /// lock, `if_absent` or `wait_ms` is not set.
    #[error("slots must be from 1 to {SLOTS_MAX}, and need a key with a slash, like reboot/host1")]
    Slots,
    /// The size for versions exceeds [`VERSIONS_BYTES_MAX`].
    #[error("the history can keep at most {} MiB", VERSIONS_BYTES_MAX >> 20)]
    Keep,
    /// The writer or the time is out of range.
    #[error("the writer or the time of the write is invalid")]
    Attribution,
}

/// An upper bound on the encoded size of an operation or requirement, without its key, content type and
/// value. It must be the same on all nodes: see `limits`.
pub(in crate::node::kv) const OPERATION_OVERHEAD_BYTES: usize = 64;

/// Returns `error` unless `holds` is true.
pub(in crate::node::kv) fn ensure<E>(holds: bool, error: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(error) }
}

pub(in crate::node::kv) fn check_value(
    value: &[u8],
    content_type: Option<&str>,
    ttl_ms: Option<u64>,
) -> Result<(), CommandError> {
    check_ttl(ttl_ms)?;
    ensure(value.len() <= VALUE_BYTES_MAX, CommandError::ValueTooLong)?;
    let type_len = content_type.map_or(0, str::len);
    ensure(type_len <= CONTENT_TYPE_BYTES_MAX, CommandError::ContentTypeTooLong)
}

pub(in crate::node::kv) fn check_ttl(ttl_ms: Option<u64>) -> Result<(), CommandError> {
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

/// Checks that a prefix has at most [`KEY_BYTES_MAX`] bytes. It may be empty.
pub(super) fn check_prefix(prefix: &str) -> Result<(), CommandError> {
    ensure(prefix.len() <= KEY_BYTES_MAX, CommandError::KeyTooLong)
}

pub(in crate::node::kv) fn check_condition(condition: &Condition) -> Result<(), CommandError> {
    for matcher in [&condition.if_match, &condition.if_none_match] {
        if let Some(Matcher::Revisions(revisions)) = matcher {
            ensure(revisions.len() <= CONDITION_REVISIONS_MAX, CommandError::TooManyRevisions)?;
        }
    }
    Ok(())
}

/// Checks the names and revisions in a command that expires keys, leases or stored outcomes.
pub(super) fn check_expiries(
    list: &[(String, Index)],
    is_valid_revision: fn(Index) -> bool,
) -> Result<(), CommandError> {
    ensure((1..=EXPIRIES_MAX).contains(&list.len()), CommandError::Expiries)?;
    for (key, revision) in list {
        check_key(key)?;
        ensure(is_valid_revision(*revision), CommandError::Expiries)?;
    }
    Ok(())
}

/// An upper bound on the encoded size of a renewal's value and requirements, in bytes.
pub(in crate::node::kv) fn renewal_bytes(renewal: &Renewal) -> usize {
    let RenewalTarget::Value { value, requirements, .. } = &renewal.target else { return 0 };
    let expected = requirements.iter().map(|requirement| requirement.value_len() + OPERATION_OVERHEAD_BYTES);
    value.len() + expected.sum::<usize>()
}

pub(in crate::node::kv) fn check_renewal(renewal: &Renewal) -> Result<(), CommandError> {
    check_key(renewal.name())?;
    check_ttl(renewal.ttl_ms)?;
    ensure(renewal.ttl_ms.is_some() || renewal.is_rewrite(), CommandError::Ttl)?;
    if let RenewalTarget::Key { condition, .. } = &renewal.target {
        check_condition(condition)?;
    }
    if let RenewalTarget::Value { requirements, .. } = &renewal.target {
        ensure(!requirements.iter().any(Requirement::is_for_prefix), CommandError::Requirement)?;
    }
    ensure(renewal_bytes(renewal) <= VALUE_BYTES_MAX, CommandError::ValueTooLong)
}

pub(in crate::node::kv) fn check_acquisition(acquisition: &Acquisition) -> Result<(), CommandError> {
    let Acquisition { key, value, content_type, ttl_ms, if_absent, slots, wait_ms } = acquisition;
    check_key(key)?;
    check_value(value, content_type.as_deref(), *ttl_ms)?;

    let is_valid = match slots {
        Some(slots) => (1..=SLOTS_MAX).contains(slots) && slot_prefix(key).is_some(),
        None => *if_absent && wait_ms.is_some(),
    };
    ensure(is_valid, CommandError::Slots)
}
