//! The hashes that identify a change.

use std::sync::Arc;

use crate::client::watch::{KeySet, Values};
use crate::common::secrets::sha256_base64;

/// The configuration to roll out: all keys below the prefix at one revision, with the hashes that identify them.
#[derive(Clone, Debug, Default)]
pub struct RolloutChange {
    pub set: KeySet,
    /// The keys of the set that have no time to live.
    pub permanent: Values,
    /// The hash of the permanent keys and their values, by which the stop key names a change. Revisions are left out,
    /// because hosts read equal keys at different revisions. Keys with a TTL are left out, because a lock that comes
    /// and goes must not resume a stopped rollout.
    pub hash: String,
    /// The hash of all keys and values, including those with a TTL. A host's report names its keys by this hash.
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
