//! Who may do what with which keys.

use super::settings::CertificateFiles;
use crate::secrets::TokenHash;

/// The name of the token that follows from the secret and may do everything.
pub const ROOT: &str = "root";

/// The tables `[access]`, `[anonymous]` and `[[token]]`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AccessSettings {
    /// `host_names`: names, besides the nodes' own, under which browsers may ask a node, and whose pages may write.
    pub host_names: Vec<String>,
    /// `plain_http`: other hosts may show their tokens without TLS.
    pub allows_plain_http: bool,
    /// `certificate_file` and `key_file`: the operator's own certificate for clients.
    pub certificate_files: Option<CertificateFiles>,
    /// What requests without a token may do. `None`: nothing.
    pub anonymous: Option<Rights>,
    /// Those whom the nodes know.
    pub tokens: Vec<TokenSettings>,
}

/// One `[[token]]` table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    /// Whose it is, for people.
    pub name: String,
    /// Of the token, which is written nowhere.
    pub sha256: TokenHash,
    /// What its owner may do.
    pub rights: Rights,
}

/// Which keys somebody may read and write: those that begin with one of these. An empty one is the beginning of every key.
#[derive(serde::Deserialize, Clone, Default, PartialEq, Eq, Debug)]
#[serde(default, deny_unknown_fields)]
pub struct Rights {
    /// To be read.
    pub read: Vec<String>,
    /// To be written, and read.
    pub write: Vec<String>,
}

impl Rights {
    /// Those of the operator.
    #[must_use]
    pub fn all() -> Rights {
        Rights { read: Vec::new(), write: vec![String::new()] }
    }

    /// Whether all keys that begin with this may be read, and with that also the key of this name.
    #[must_use]
    pub fn may_read(&self, prefix: &str) -> bool {
        self.may_write(prefix) || is_within(prefix, &self.read)
    }

    /// The same for writing.
    #[must_use]
    pub fn may_write(&self, prefix: &str) -> bool {
        is_within(prefix, &self.write)
    }
}

/// What to say about a prefix that looks like a pattern. Nothing is wrong with it: keys can have any character.
#[must_use]
pub fn pattern_hint(prefix: &str) -> Option<String> {
    if prefix.contains("/,") {
        return Some(format!("'{prefix}' is one prefix with a comma in it; name each prefix by itself"));
    }
    let meant = prefix.trim_end_matches('*');
    let which = if meant.is_empty() { "" } else { " that begin with it" };
    (meant.len() < prefix.len()).then(|| {
        format!("'{prefix}' is no pattern, and matches only keys with a * in their name; write '{meant}' for all keys{which}")
    })
}

fn is_within(prefix: &str, rights: &[String]) -> bool {
    rights.iter().any(|right| prefix.starts_with(right))
}
