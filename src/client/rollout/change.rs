//! The hashes that identify a change.

use std::sync::Arc;

use crate::client::watch::{KeySet, Values};
use crate::secrets::sha256_base64;

/// The keys below the prefix.
#[derive(Clone, Debug, Default)]
pub struct RolloutChange {
    pub set: KeySet,
    /// The keys of the set that have no time to live.
    pub permanent: Values,
    /// Of the permanent keys and their values. Hosts see equal keys at different revisions, and a held key that comes
    /// and goes must not end a stop.
    pub hash: String,
    /// Of all keys and values, as the hosts get them.
    pub content_hash: String,
}

impl RolloutChange {
    pub(super) fn new(set: KeySet, is_permanent: impl Fn(&str) -> bool) -> RolloutChange {
        let mut permanent = set.values.clone();
        permanent.retain(|key, _| is_permanent(key));
        RolloutChange {
            hash: hash_of_keys(&permanent),
            content_hash: hash_of_keys(&set.values),
            set,
            permanent,
        }
    }

    pub(super) fn is_held(&self, key: &str) -> bool {
        self.set.values.contains_key(key) && !self.permanent.contains_key(key)
    }
}

pub(super) fn hash_of_keys<'a>(values: impl IntoIterator<Item = (&'a String, &'a Arc<[u8]>)>) -> String {
    let mut lines = String::new();
    for (key, value) in values {
        lines += &format!("{} {}\n", sha256_base64(key.as_bytes()), sha256_base64(value));
    }
    sha256_base64(lines.as_bytes())
}
