//! Access control: which clients may read and write which keys.

use super::settings::CertificateFiles;
use crate::common::limits::ROOT_TOKEN_NAME;
use crate::common::secrets::TokenHash;
use crate::common::util::pack::pack;

/// The name of the token that is derived from the secret and has all rights.
pub const ROOT: &str = ROOT_TOKEN_NAME;

/// The tables `[access]`, `[anonymous]` and `[[token]]`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AccessSettings {
    /// `host_names`: additional names under which browsers may reach a node. Pages from these names may
    /// write.
    pub host_names: Vec<String>,
    /// `plain_http`: clients on other hosts may send tokens without TLS.
    pub allows_plain_http: bool,
    /// `certificate_file` and `key_file`: the operator's own certificate for clients.
    pub certificate_files: Option<CertificateFiles>,
    /// The rights of requests without a token. `None`: no rights.
    pub anonymous: Option<Rights>,
    /// The tokens that nodes accept.
    pub tokens: Vec<TokenSettings>,
}

/// One `[[token]]` table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    /// The name, for messages.
    pub name: String,
    /// The hash of the token. Nodes do not store the token itself.
    pub sha256: TokenHash,
    /// What the token allows.
    pub rights: Rights,
}

/// The key prefixes that a client may read and write. The empty prefix matches every key.
#[derive(serde::Deserialize, Clone, Default, PartialEq, Eq, Debug)]
#[serde(default, deny_unknown_fields)]
pub struct Rights {
    /// Prefixes that may be read.
    pub read: Vec<String>,
    /// Prefixes that may be read and written.
    pub write: Vec<String>,
}

impl AccessSettings {
    /// The SHA-256 of `[anonymous]` and all `[[token]]` tables. `None` if there are none.
    pub(crate) fn rights_digest(&self) -> Option<[u8; 32]> {
        let mut tables = Vec::new();
        if let Some(rights) = &self.anonymous {
            tables.push((None, &rights.read, &rights.write));
        }
        for token in &self.tokens {
            tables.push((Some(token.sha256.0), &token.rights.read, &token.rights.write));
        }

        if tables.is_empty() { None } else { Some(TokenHash::of(&pack(&tables)).0) }
    }
}

impl Rights {
    /// The rights of the root token.
    #[must_use]
    pub fn all() -> Rights {
        Rights { read: Vec::new(), write: vec![String::new()] }
    }

    /// Whether all keys with this prefix may be read, including the key that equals it.
    #[must_use]
    pub fn may_read(&self, prefix: &str) -> bool {
        self.may_write(prefix) || is_within(prefix, &self.read)
    }

    /// Whether all keys with this prefix may be written.
    #[must_use]
    pub fn may_write(&self, prefix: &str) -> bool {
        is_within(prefix, &self.write)
    }
}

/// A hint for a prefix that looks like a pattern. It is not an error, because keys may contain any character.
#[must_use]
pub(crate) fn pattern_hint(prefix: &str) -> Option<String> {
    if prefix.contains("/,") {
        return Some(format!("'{prefix}' is one prefix with a comma in it; give each prefix separately"));
    }
    let name = prefix.strip_suffix('/').unwrap_or(prefix);
    if name.contains("*/") {
        return Some(format!(
            "'{prefix}' is not a pattern, and matches only keys with a * in their name; name each folder in full"
        ));
    }
    if !name.ends_with('*') {
        return None;
    }

    let meant = name.trim_end_matches('*');
    let which = if meant.is_empty() { "" } else { " that begin with it" };
    Some(format!(
        "'{prefix}' is not a pattern, and matches only keys with a * in their name; write '{meant}' for all \
         keys{which}"
    ))
}

fn is_within(prefix: &str, rights: &[String]) -> bool {
    rights.iter().any(|right| right.is_empty() || prefix.starts_with(right))
}
