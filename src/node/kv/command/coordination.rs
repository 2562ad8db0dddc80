//! The arguments of the commands that renew keys and wait in a queue.

use serde::{Deserialize, Serialize};

use crate::node::kv::command::condition::{Condition, Requirement};
use crate::node::kv::key_marks::Keys;

/// Gives keys a new time to live. They keep their values and revisions, and watches see nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Renewal {
    /// The keys.
    pub target: RenewalTarget,
    /// Their new time to live. Only a [`RenewalTarget::Value`] may have none: that key is to be permanent.
    pub ttl_ms: Option<u64>,
}

/// The keys that a [`Renewal`] applies to. A permanent key stays permanent, unless the target is `Value`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RenewalTarget {
    /// One key, which must exist.
    Key {
        /// The key.
        key: String,
        /// Renew only if this holds.
        condition: Condition,
    },
    /// The keys that start with a prefix. They expire together.
    Prefix {
        /// The prefix. It is not empty.
        prefix: String,
    },
    /// One key that must have this value. It is written like a put, unless it has the value already and a renewal would
    /// give the same result.
    Value {
        /// The key.
        key: String,
        /// The value, which may be any bytes.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// Renew or write only if all of these hold for the key.
        requirements: Vec<Requirement>,
    },
}

/// A put that takes a lock or one of the slots of a semaphore, and may wait in a queue for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Acquisition {
    /// The key.
    pub key: String,
    /// The value, which may be any bytes.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The value's content type, if the client gave one.
    pub content_type: Option<String>,
    /// The key's time to live, from the grant on.
    pub ttl_ms: Option<u64>,
    /// The key must not exist. Always set for a lock.
    pub if_absent: bool,
    /// The size of the semaphore, or `None` for a plain lock. The write gets a slot if its key exists already, or if
    /// fewer than this many keys share its [`slot_prefix`].
    pub slots: Option<u32>,
    /// How long the client waits. Always set for a lock. The state machine does not count this time: the
    /// client's node leaves the queue when it is up.
    pub wait_ms: Option<u64>,
}

impl Renewal {
    /// The key or the prefix.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.target {
            RenewalTarget::Key { key, .. } | RenewalTarget::Value { key, .. } => key,
            RenewalTarget::Prefix { prefix } => prefix,
        }
    }

    /// The keys that the renewal may renew or write.
    pub(crate) fn keys(&self) -> Keys<'_> {
        match &self.target {
            RenewalTarget::Key { key, .. } | RenewalTarget::Value { key, .. } => Keys::One(key),
            RenewalTarget::Prefix { prefix } => Keys::Prefix(prefix),
        }
    }

    /// Whether the client sent this renewal as a write of a value. Long polls that wait for any write of the
    /// key are told of it.
    #[must_use]
    pub(crate) fn is_rewrite(&self) -> bool {
        matches!(self.target, RenewalTarget::Value { .. })
    }
}

/// The part of a key up to its last slash, including that slash.
#[must_use]
pub(crate) fn slot_prefix(key: &str) -> Option<&str> {
    let slash = key.rfind('/')?;
    Some(&key[..=slash])
}
