//! The conditions of commands and transactions.

use serde::{Deserialize, Deserializer, Serialize};

use crate::node::kv::items::Items;
use crate::node::raft::types::Index;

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

/// Deserializes the revisions of a condition, and accepts any number, unlike [`Index`]. A client may name a
/// revision that no log can reach; it simply never matches.
fn named_revisions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Index>, D::Error> {
    Vec::<u64>::deserialize(deserializer).map(|list| list.into_iter().map(Index).collect())
}

fn named_revision<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Index, D::Error> {
    u64::deserialize(deserializer).map(Index)
}

/// A transaction's condition on one key, or on a prefix.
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
    /// The keys with the prefix are the same as at some revision. A write would have left a newer key, and a deletion
    /// alone a lower count.
    PrefixUnchanged {
        /// No key has a higher revision.
        #[serde(deserialize_with = "named_revision")]
        revision: Index,
        /// The number of keys.
        count: u64,
    },
}

impl Condition {
    /// The condition that the key does not exist.
    #[must_use]
    pub fn if_absent() -> Condition {
        Condition { if_match: None, if_none_match: Some(Matcher::Any) }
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
    /// Whether the requirement is for a prefix, and not for a key.
    #[must_use]
    pub fn is_for_prefix(&self) -> bool {
        matches!(self, Requirement::PrefixUnchanged { .. })
    }

    /// Whether the requirement holds for the key or prefix `name`.
    pub(in crate::node::kv) fn holds(&self, name: &str, items: &Items) -> bool {
        match self {
            Requirement::Revision(revision) => items.get(name).is_some_and(|item| item.revision == *revision),
            Requirement::Absent => !items.contains(name),
            Requirement::Exists => items.contains(name),
            Requirement::Value(value) => items.get(name).is_some_and(|item| *item.value == **value),
            Requirement::PrefixUnchanged { revision, count } => {
                // The count comes first, because it bounds the search.
                items.count_with_prefix(name) as u64 == *count
                    && items.revisions_with_prefix(name).all(|current| current <= *revision)
            }
        }
    }

    /// The size of the expected value, in bytes.
    pub(in crate::node::kv) fn value_len(&self) -> usize {
        match self {
            Requirement::Value(value) => value.len(),
            Requirement::Revision(_)
            | Requirement::Absent
            | Requirement::Exists
            | Requirement::PrefixUnchanged { .. } => 0,
        }
    }
}
