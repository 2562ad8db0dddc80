//! The tokens that the cluster stores (`keva access`): their names, hashes and rights.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::{RIGHTS_LEVEL, TOKENS_LEVEL};
use crate::common::limits::{IDENTITY_BYTES_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TOKENS_MAX};
use crate::common::util::pack::{pack, unpack_compact};
use crate::node::kv::outcome::Refusal;
use crate::node::raft::types::Index;

/// The hash that marks a logged `Put` as a [`TokenChange::SetRights`]. No token may have it.
const STORED_HASH: [u8; 32] = *b"the hash that the cluster stores";
/// The administrator's token. It has all rights, and can be replaced but not removed.
const ROOT: &str = crate::common::limits::ROOT_TOKEN_NAME;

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

/// A change to the stored tokens.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "LoggedChange", into = "LoggedChange")]
pub enum TokenChange {
    /// Add a token, or set the rights of the one with this name and hash.
    Put {
        /// The token.
        token: StoredToken,
        /// Whether a stored token with this name and another hash may be replaced.
        replace: bool,
    },
    /// Set the rights of an existing token. This change does not carry the token's hash, so it cannot bring back a
    /// token that was removed in the meantime.
    SetRights {
        /// The token's name.
        name: String,
        /// Prefixes that may be read.
        read: Vec<String>,
        /// Prefixes that may be read and written.
        write: Vec<String>,
    },
    /// Remove a token.
    Remove {
        /// Its name.
        name: String,
    },
}

/// A [`TokenChange`] as the log has it. A change of rights is a `Put` with [`STORED_HASH`].
#[derive(Serialize, Deserialize)]
enum LoggedChange {
    Put { token: StoredToken, replace: bool },
    Remove { name: String },
}

impl From<TokenChange> for LoggedChange {
    fn from(change: TokenChange) -> LoggedChange {
        match change {
            TokenChange::Put { token, replace } => LoggedChange::Put { token, replace },
            TokenChange::SetRights { name, read, write } => {
                let token = StoredToken { name, sha256: STORED_HASH, read, write };
                LoggedChange::Put { token, replace: false }
            }
            TokenChange::Remove { name } => LoggedChange::Remove { name },
        }
    }
}

impl From<LoggedChange> for TokenChange {
    fn from(logged: LoggedChange) -> TokenChange {
        match logged {
            LoggedChange::Put { token: StoredToken { name, sha256: STORED_HASH, read, write }, .. } => {
                TokenChange::SetRights { name, read, write }
            }
            LoggedChange::Put { token, replace } => TokenChange::Put { token, replace },
            LoggedChange::Remove { name } => TokenChange::Remove { name },
        }
    }
}

/// A token with the index of the entry that added its name, which tells it from an earlier token that had
/// this name and was removed.
pub(crate) type AddedToken = (Index, StoredToken);

/// All stored tokens. A clone is cheap, and later changes do not affect it. Clones share the tokens that did
/// not change.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Tokens(Arc<Table>);

/// The tokens that clones of `Tokens` share.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Table {
    by_name: BTreeMap<String, Arc<AddedToken>>,
    /// The encoded size of all values of `by_name`.
    bytes: usize,
}

impl Table {
    fn insert(&mut self, added: AddedToken) {
        let (_, token) = &added;
        let name = token.name.clone();
        self.remove(&name);
        self.bytes += pack(&added).len();
        self.by_name.insert(name, Arc::new(added));
    }

    fn remove(&mut self, name: &str) {
        if let Some(old) = self.by_name.remove(name) {
            self.bytes -= pack(&*old).len();
        }
    }
}

fn is_valid_name(name: &str) -> bool {
    (1..=IDENTITY_BYTES_MAX).contains(&name.len())
}

/// Whether a token may have this name and these rights.
fn are_valid_rights(name: &str, read: &[String], write: &[String]) -> bool {
    let count_max = if name == ROOT { 0 } else { TOKEN_PREFIXES_MAX };
    let count = read.len() + write.len();
    let bytes: usize = read.iter().chain(write).map(String::len).sum();
    is_valid_name(name) && count <= count_max && bytes <= TOKEN_PREFIX_BYTES_MAX
}

impl StoredToken {
    fn is_valid(&self) -> bool {
        are_valid_rights(&self.name, &self.read, &self.write)
    }
}

impl TokenChange {
    /// The format level that a cluster needs for this change.
    pub(super) fn level(&self) -> u16 {
        match self {
            TokenChange::SetRights { .. } => RIGHTS_LEVEL,
            TokenChange::Put { .. } | TokenChange::Remove { .. } => TOKENS_LEVEL,
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        match self {
            // The log would give this hash back as another change.
            TokenChange::Put { token, .. } => token.is_valid() && token.sha256 != STORED_HASH,
            TokenChange::SetRights { name, read, write } => are_valid_rights(name, read, write),
            TokenChange::Remove { name } => is_valid_name(name) && name != ROOT,
        }
    }
}

impl Tokens {
    /// The tokens, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &AddedToken> {
        self.0.by_name.values().map(Arc::as_ref)
    }

    /// The token with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&StoredToken> {
        let (_, token) = self.0.by_name.get(name)?.as_ref();
        Some(token)
    }

    /// The tokens that `other` lacks, or has in another form.
    pub(crate) fn missing_from<'a>(&'a self, other: &'a Tokens) -> impl Iterator<Item = &'a AddedToken> {
        // `Arc` compares the pointers first.
        let differs =
            |(name, added): &(&String, &Arc<AddedToken>)| other.0.by_name.get(*name) != Some(*added);
        self.0.by_name.iter().filter(differs).map(|(_, added)| added.as_ref())
    }

    /// Whether one is an unchanged clone of the other. Takes constant time.
    #[must_use]
    pub(crate) fn is_clone_of(&self, other: &Tokens) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Checks that the change can be applied.
    ///
    /// # Errors
    /// With the reason why it cannot.
    pub fn check(&self, change: &TokenChange) -> Result<(), Refusal> {
        match change {
            TokenChange::Put { token, replace } => self.check_put(token, *replace),
            TokenChange::SetRights { name, .. } | TokenChange::Remove { name } => self.check_exists(name),
        }
    }

    fn check_exists(&self, name: &str) -> Result<(), Refusal> {
        if self.get(name).is_some() { Ok(()) } else { Err(Refusal::NoSuchToken { name: name.into() }) }
    }

    fn check_put(&self, token: &StoredToken, replace: bool) -> Result<(), Refusal> {
        let mut others = self.iter().map(|(_, other)| other).filter(|other| other.name != token.name);
        if let Some(other) = others.find(|other| other.sha256 == token.sha256) {
            return Err(Refusal::TokenHashInUse { name: other.name.clone() });
        }

        if let Some(old) = self.get(&token.name) {
            if old.sha256 != token.sha256 && !replace {
                return Err(Refusal::TokenNameInUse { name: token.name.clone() });
            }
        } else if token.name != ROOT && self.count_without_root() >= TOKENS_MAX {
            return Err(Refusal::TooManyTokens);
        }
        Ok(())
    }

    fn count_without_root(&self) -> usize {
        let count = self.0.by_name.len();
        if self.get(ROOT).is_some() { count - 1 } else { count }
    }

    /// Applies the change of the entry at `index`.
    pub(super) fn apply(&mut self, index: Index, change: TokenChange) -> Result<(), Refusal> {
        self.check(&change)?;

        let table = Arc::make_mut(&mut self.0);
        match change {
            TokenChange::Put { token, .. } => {
                let added_at = match table.by_name.get(&token.name).map(Arc::as_ref) {
                    Some((added_at, _)) => *added_at,
                    None => index,
                };
                table.insert((added_at, token));
            }
            TokenChange::SetRights { name, read, write } => {
                let (added_at, old) = table.by_name[&name].as_ref();
                let token = StoredToken { name, sha256: old.sha256, read, write };
                table.insert((*added_at, token));
            }
            TokenChange::Remove { name } => table.remove(&name),
        }
        Ok(())
    }

    /// The tokens as a snapshot holds them: a MessagePack list. Empty if there are none.
    pub(super) fn encode(&self) -> Vec<u8> {
        if self.0.by_name.is_empty() {
            return Vec::new();
        }
        let list: Vec<&AddedToken> = self.iter().collect();
        pack(&list)
    }

    /// The length of [`Tokens::encode`].
    pub(super) fn encoded_len(&self) -> usize {
        // MessagePack has the length of a short list in its first byte, and otherwise in the two bytes after
        // it.
        match self.0.by_name.len() {
            0 => 0,
            1..16 => 1 + self.0.bytes,
            _ => 3 + self.0.bytes,
        }
    }

    /// Decodes the tokens of a snapshot up to `applied`. Returns `None` if no valid log could have produced these
    /// bytes.
    pub(super) fn decode(bytes: &[u8], applied: Index) -> Option<Tokens> {
        let list: Vec<AddedToken> = unpack_compact(bytes).ok()??;
        let mut hashes = BTreeSet::new();
        let mut table = Table::default();
        for (added_at, token) in list {
            let is_new_hash = hashes.insert(token.sha256);
            let was_applied = Index(1) <= added_at && added_at <= applied;
            if !is_new_hash || !was_applied || !token.is_valid() {
                return None;
            }
            table.insert((added_at, token));
        }

        let tokens = Tokens(Arc::new(table));
        if tokens.count_without_root() > TOKENS_MAX || tokens.encode() != bytes {
            return None;
        }
        Some(tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_rights_keeps_its_bytes() {
        let change = TokenChange::SetRights { name: "web".into(), read: vec!["a".into()], write: Vec::new() };
        let bytes = b"\x81\xa3Put\x92\x94\xa3web\xc4\x20the hash that the cluster stores\x91\xa1a\x90\xc2";
        assert_eq!(pack(&change), bytes);
        assert_eq!(unpack_compact(bytes).unwrap(), Some(change));
    }

    #[test]
    fn no_token_may_have_the_hash_that_marks_a_change_of_rights() {
        let token =
            StoredToken { name: "web".into(), sha256: STORED_HASH, read: Vec::new(), write: Vec::new() };
        assert!(!TokenChange::Put { token, replace: false }.is_valid());
    }
}
