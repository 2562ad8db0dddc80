//! One stored token, and the names and rights that it may have.

use serde::{Deserialize, Serialize};

use crate::common::limits::{IDENTITY_BYTES_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX};

/// The administrator's token. It has all rights, and can be replaced but not removed.
pub(super) const ROOT: &str = crate::common::limits::ROOT_TOKEN_NAME;

/// One token. The token itself is known only to its client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredToken {
    /// The token's name: 1 to `IDENTITY_BYTES_MAX` bytes.
    pub name: String,
    /// The hash of the token.
    #[serde(with = "serde_bytes")]
    pub sha256: [u8; 32],
    /// Prefixes that may be read.
    pub read: Vec<String>,
    /// Prefixes that may be read and written.
    pub write: Vec<String>,
}

/// The rights of a token, as the lists that are stored.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct StoredRights {
    /// Prefixes that may be read.
    pub read: Vec<String>,
    /// Prefixes that may be read and written.
    pub write: Vec<String>,
}

pub(super) fn is_valid_name(name: &str) -> bool {
    (1..=IDENTITY_BYTES_MAX).contains(&name.len())
}

/// Whether a token may have this name and these rights.
pub(super) fn are_valid_rights(name: &str, read: &[String], write: &[String]) -> bool {
    let count_max = if name == ROOT { 0 } else { TOKEN_PREFIXES_MAX };
    let count = read.len() + write.len();
    let bytes: usize = read.iter().chain(write).map(String::len).sum();
    is_valid_name(name) && count <= count_max && bytes <= TOKEN_PREFIX_BYTES_MAX
}

impl StoredToken {
    pub(super) fn is_valid(&self) -> bool {
        are_valid_rights(&self.name, &self.read, &self.write)
    }
}
