//! The tokens that the cluster stores (`keva access`): their names, hashes and rights.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::kv::outcome::Refusal;
use crate::limits::levels::RIGHTS_LEVEL;
pub use crate::limits::levels::TOKENS_LEVEL;
use crate::limits::{IDENTITY_BYTES_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TOKENS_MAX};
use crate::raft::types::Index;
use crate::util::pack::{pack, unpack_compact};

/// A placeholder hash that means "keep the hash that is stored". No token has this hash.
const STORED_HASH: [u8; 32] = *b"the hash that the cluster stores";
/// The administrator's token. It has all rights, and can be replaced but not removed.
const ROOT: &str = crate::limits::ROOT_TOKEN_NAME;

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
pub enum TokenChange {
    /// Add a token, or set the rights of the one with this name and hash.
    Put {
        /// The token.
        token: StoredToken,
        /// Whether a stored token with this name and another hash may be replaced.
        replace: bool,
    },
    /// Remove a token.
    Remove {
        /// Its name.
        name: String,
    },
}

/// The decoded meaning of a [`TokenChange`]. That public type cannot get a new variant, so it encodes a
/// change of rights as a `Put` with a special hash.
enum TokenAction<'a> {
    Put { token: &'a StoredToken, replace: bool },
    SetRights { name: &'a str, read: &'a [String], write: &'a [String] },
    Remove { name: &'a str },
}

/// A token with the index of the entry that added its name, which tells it from an earlier token that had
/// this name and was removed.
pub type AddedToken = (Index, StoredToken);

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

impl StoredToken {
    fn is_valid(&self) -> bool {
        let count_max = if self.name == ROOT { 0 } else { TOKEN_PREFIXES_MAX };
        let count = self.read.len() + self.write.len();
        let bytes: usize = self.read.iter().chain(&self.write).map(String::len).sum();
        is_valid_name(&self.name) && count <= count_max && bytes <= TOKEN_PREFIX_BYTES_MAX
    }
}

impl TokenChange {
    /// A change that sets the rights of an existing token. It does not carry the token's hash, so it cannot bring back
    /// a token that was removed in the meantime.
    #[doc(hidden)]
    #[must_use]
    pub fn set_rights(name: String, read: Vec<String>, write: Vec<String>) -> TokenChange {
        TokenChange::Put { token: StoredToken { name, sha256: STORED_HASH, read, write }, replace: false }
    }

    fn action(&self) -> TokenAction<'_> {
        match self {
            TokenChange::Put { token: StoredToken { name, sha256: STORED_HASH, read, write }, .. } => {
                TokenAction::SetRights { name, read, write }
            }
            TokenChange::Put { token, replace } => TokenAction::Put { token, replace: *replace },
            TokenChange::Remove { name } => TokenAction::Remove { name },
        }
    }

    /// The format level that a cluster needs for this change.
    pub(super) fn level(&self) -> u16 {
        match self.action() {
            TokenAction::SetRights { .. } => RIGHTS_LEVEL,
            TokenAction::Put { .. } | TokenAction::Remove { .. } => TOKENS_LEVEL,
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        match self {
            TokenChange::Put { token, .. } => token.is_valid(),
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
    pub fn missing_from<'a>(&'a self, other: &'a Tokens) -> impl Iterator<Item = &'a AddedToken> {
        // `Arc` compares the pointers first.
        let differs =
            |(name, added): &(&String, &Arc<AddedToken>)| other.0.by_name.get(*name) != Some(*added);
        self.0.by_name.iter().filter(differs).map(|(_, added)| added.as_ref())
    }

    /// Whether one is an unchanged clone of the other. Takes constant time.
    #[must_use]
    pub fn is_clone_of(&self, other: &Tokens) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Checks that the change can be applied.
    ///
    /// # Errors
    /// With the reason why it cannot.
    pub fn check(&self, change: &TokenChange) -> Result<(), Refusal> {
        match change.action() {
            TokenAction::Put { token, replace } => self.check_put(token, replace),
            TokenAction::SetRights { name, .. } | TokenAction::Remove { name } => self.check_exists(name),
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
        match change.action() {
            TokenAction::Put { token, .. } => {
                let added_at = match table.by_name.get(&token.name).map(Arc::as_ref) {
                    Some((added_at, _)) => *added_at,
                    None => index,
                };
                table.insert((added_at, token.clone()));
            }
            TokenAction::SetRights { name, read, write } => {
                let (added_at, old) = table.by_name[name].as_ref();
                let token = StoredToken {
                    name: name.into(),
                    sha256: old.sha256,
                    read: read.into(),
                    write: write.into(),
                };
                table.insert((*added_at, token));
            }
            TokenAction::Remove { name } => table.remove(name),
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
