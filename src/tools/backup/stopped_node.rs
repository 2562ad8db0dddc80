//! The interface through which `keva backup` and `keva restore` access a stopped node's files. The program
//! supplies the implementation, so that commands do not depend on storage.

use std::io::Read;
use std::path::Path;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer};

use crate::common::limits::TTL_MS_MAX;
use crate::tools::failure::Failure;

/// Reads and creates working directories.
pub trait StoppedNodes {
    /// Reads a stopped node's keys. With `may_lack`, succeeds even if recent writes are unreadable.
    ///
    /// # Errors
    /// The data cannot be read, or a node is running in the directory.
    fn read(&self, directory: &Path, may_lack: bool) -> Result<StoredKeys, Failure>;

    /// Creates a single-node cluster with these keys in a directory without data. The default identity is the host
    /// name.
    ///
    /// # Errors
    /// The directory has data, or `keys` yields an error.
    fn found(
        &self,
        directory: &Path,
        identity: Option<&str>,
        earlier: &EarlierCluster,
        keys: &mut dyn Iterator<Item = Result<SavedKey, Failure>>,
    ) -> Result<Founded, Failure>;
}

/// All keys of a stopped node.
pub struct StoredKeys {
    /// The keys in the format of `GET /v1/snapshot`.
    pub snapshot: Box<dyn Read>,
    /// Messages for the user, one line each. The first says how new the data is; any others are warnings.
    pub notes: Vec<String>,
}

/// What a new cluster takes over from the cluster of a backup, besides the keys. The default stands for no cluster.
#[derive(Default, Debug)]
pub struct EarlierCluster {
    /// A revision that it has reached. The new cluster continues above all that it can have used.
    pub revision: u64,
    /// Its stored tokens.
    pub tokens: Vec<SavedToken>,
    /// Whether its backup says that the node checked tokens.
    pub needs_tokens: bool,
    /// The size of its history in bytes, if that is not the default.
    pub history_keep: Option<u64>,
}

/// A key of a backup.
#[derive(Debug)]
pub struct SavedKey {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
    /// The content type, if the writer gave one.
    pub content_type: Option<String>,
    /// Remaining time to live, in milliseconds.
    pub ttl_ms: Option<u64>,
}

/// A token of a backup.
#[derive(Clone, Debug, Deserialize)]
pub struct SavedToken {
    /// The token's name.
    pub name: String,
    /// The token's SHA-256 hash, in hexadecimal.
    pub sha256: String,
    /// The prefixes that the token may read.
    pub read: Vec<String>,
    /// The prefixes that the token may read and write.
    pub write: Vec<String>,
    /// The token's quota, in bytes.
    pub quota: Option<u64>,
    /// When the token ends.
    #[serde(default, deserialize_with = "date")]
    pub expires: Option<Timestamp>,
}

impl SavedToken {
    /// The time from now until the token ends, in milliseconds. It is at least 1, and at most the longest time to live.
    pub(crate) fn ttl_ms(&self) -> Option<u64> {
        let left_ms = self.expires?.as_millisecond() - Timestamp::now().as_millisecond();
        Some(left_ms.max(1).unsigned_abs().min(TTL_MS_MAX))
    }
}

fn date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    String::deserialize(deserializer)?.parse().map(Some).map_err(serde::de::Error::custom)
}

/// A new single-node cluster that has not been started yet.
#[derive(Debug)]
pub struct Founded {
    /// The node's identity.
    pub identity: String,
    /// The cluster's current revision.
    pub revision: u64,
}
