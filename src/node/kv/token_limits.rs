//! The limits of stored tokens: a quota of memory, and an end.
//!
//! They belong to a token's name. So a change that does not name them keeps them, even if it replaces the token.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::common::limits::{QUOTA_BYTES_MAX, TTL_MS_MAX};
use crate::common::util::pack::{pack, unpack_compact};
use crate::common::util::time::LogicalTime;

/// What a change does with one limit.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Setting {
    /// The limit stays as it is.
    #[default]
    Keep,
    /// The token no longer has this limit.
    Unset,
    /// The limit gets this value.
    Set(u64),
}

/// A change of a token's limits.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct LimitsChange {
    /// The quota, in bytes.
    pub quota: Setting,
    /// The time from this change until the token ends, in milliseconds.
    pub ttl_ms: Setting,
}

/// The limits of one token.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct TokenLimits {
    /// The most memory that the token's writes may give to the keys below its write prefixes, in bytes.
    pub quota: Option<u64>,
    /// The token is removed by the first entry with a later time.
    pub ends_at: Option<LogicalTime>,
}

/// The limits of all tokens that have any.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct LimitsTable {
    by_name: BTreeMap<String, TokenLimits>,
    /// The length of [`LimitsTable::encode`].
    pub(super) encoded_len: usize,
    /// The earliest end of any token.
    pub(super) next_end: Option<LogicalTime>,
}

impl Setting {
    fn is_within(self, max: u64) -> bool {
        match self {
            Setting::Keep | Setting::Unset => true,
            Setting::Set(value) => (1..=max).contains(&value),
        }
    }

    fn applied_to<T>(self, old: Option<T>, convert: impl FnOnce(u64) -> T) -> Option<T> {
        match self {
            Setting::Keep => old,
            Setting::Unset => None,
            Setting::Set(value) => Some(convert(value)),
        }
    }
}

impl LimitsChange {
    /// Whether the change keeps all limits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == LimitsChange::default()
    }

    pub(super) fn is_valid(&self) -> bool {
        self.quota.is_within(QUOTA_BYTES_MAX) && self.ttl_ms.is_within(TTL_MS_MAX)
    }
}

impl LimitsTable {
    pub(super) fn get(&self, name: &str) -> TokenLimits {
        self.by_name.get(name).copied().unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, TokenLimits)> {
        self.by_name.iter().map(|(name, limits)| (name.as_str(), *limits))
    }

    pub(super) fn change(&mut self, name: &str, change: LimitsChange, now: LogicalTime) {
        let old = self.get(name);
        let new = TokenLimits {
            quota: change.quota.applied_to(old.quota, |bytes| bytes),
            ends_at: change.ttl_ms.applied_to(old.ends_at, |ttl_ms| now.after(ttl_ms)),
        };
        self.by_name.insert(name.to_owned(), new);
        self.retain(|_| true);
    }

    /// Keeps only the tokens that have a limit, and for whose name `exists` holds.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.by_name.retain(|name, limits| *limits != TokenLimits::default() && exists(name));
        self.encoded_len = self.encode().len();
        self.next_end = self.by_name.values().filter_map(|limits| limits.ends_at).min();
    }

    /// The section of a snapshot: a MessagePack map. Empty if no token has a limit.
    pub(super) fn encode(&self) -> Vec<u8> {
        if self.by_name.is_empty() { Vec::new() } else { pack(&self.by_name) }
    }

    /// Decodes the section of a snapshot. `None` if it is invalid, or has a name for which `may_have_limits` is false.
    pub(super) fn decode(bytes: &[u8], may_have_limits: impl Fn(&str) -> bool) -> Option<LimitsTable> {
        let mut table = LimitsTable { by_name: unpack_compact(bytes).ok()??, ..LimitsTable::default() };
        table.retain(may_have_limits);
        let is_valid =
            |limits: &TokenLimits| limits.quota.is_none_or(|quota| (1..=QUOTA_BYTES_MAX).contains(&quota));
        if table.by_name.values().all(is_valid) && table.encode() == bytes { Some(table) } else { None }
    }
}
