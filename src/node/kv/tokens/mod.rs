//! The tokens that the cluster stores (`keva access`): their names, hashes and rights.

mod change;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::common::limits::TOKENS_MAX;
use crate::common::limits::levels::RIGHTS_AGE_LEVEL;
use crate::common::util::pack::{pack, unpack_compact};
use crate::common::util::time::LogicalTime;
use crate::node::kv::outcome::Refusal;
use crate::node::kv::token_limits::{LimitsTable, TokenLimits};
use crate::node::raft::types::Index;

pub use change::TokenChange;
use stored::ROOT;
pub use stored::{StoredRights, StoredToken};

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
    /// For the tokens that got a right to write after they were added: the revision from which they have each of their
    /// `write` prefixes.
    write_since: BTreeMap<String, Vec<Index>>,
    /// The encoded size of `write_since`.
    write_since_bytes: usize,
    limits: LimitsTable,
}

impl Table {
    fn insert(&mut self, added: AddedToken) {
        let (_, token) = &added;
        let name = token.name.clone();
        self.remove(&name);
        self.bytes += pack(&added).len();
        self.by_name.insert(name, Arc::new(added));
    }

    /// Records since when a token has each of its rights to write. `None`: since it was added.
    fn set_write_since(&mut self, name: &str, since: Option<Vec<Index>>) {
        let old = match since {
            Some(since) => self.write_since.insert(name.to_owned(), since),
            None => self.write_since.remove(name),
        };
        if old.as_ref() != self.write_since.get(name) {
            self.write_since_bytes = self.encode_write_since().len();
        }
    }

    fn encode_write_since(&self) -> Vec<u8> {
        if self.write_since.is_empty() { Vec::new() } else { pack(&self.write_since) }
    }

    fn remove(&mut self, name: &str) {
        if let Some(old) = self.by_name.remove(name) {
            self.bytes -= pack(&*old).len();
        }
    }

    /// Removes these tokens with all that belongs to their names.
    fn remove_names(&mut self, names: &[String]) {
        for name in names {
            self.remove(name);
            self.write_since.remove(name);
        }
        self.write_since_bytes = self.encode_write_since().len();
        self.limits.retain(|name| self.by_name.contains_key(name));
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

    /// The limits of the token with this name.
    #[must_use]
    pub fn limits(&self, name: &str) -> TokenLimits {
        self.0.limits.get(name)
    }

    /// The names of the tokens that have a limit, in order, with their limits.
    pub fn all_limits(&self) -> impl Iterator<Item = (&str, TokenLimits)> {
        self.0.limits.iter()
    }

    /// The earliest end of any token.
    #[must_use]
    pub fn next_end(&self) -> Option<LogicalTime> {
        self.0.limits.next_end
    }

    /// Whether an entry with this time removes a token.
    pub(crate) fn has_ended_by(&self, time: LogicalTime) -> bool {
        // Times are rounded down, so the whole millisecond of the end must have passed.
        self.next_end().is_some_and(|end| end < time)
    }

    /// Removes the tokens whose end is before `time`.
    pub(super) fn remove_ended(&mut self, time: LogicalTime) {
        let ended = self.all_limits().filter(|(_, limits)| limits.ends_at.is_some_and(|end| end < time));
        let names: Vec<String> = ended.map(|(name, _)| name.to_owned()).collect();
        Arc::make_mut(&mut self.0).remove_names(&names);
    }

    /// For each of a token's `write` prefixes, the revision from which it has had that right without a break. A right
    /// that it got below [`RIGHTS_AGE_LEVEL`] counts from when the token was added.
    #[must_use]
    pub fn write_since(&self, name: &str) -> Vec<Index> {
        let Some((added_at, token)) = self.0.by_name.get(name).map(Arc::as_ref) else { return Vec::new() };
        match self.0.write_since.get(name) {
            Some(since) => since.clone(),
            None => vec![*added_at; token.write.len()],
        }
    }

    /// The revision from which a token may write all keys with this prefix, if it has that right.
    fn writable_since(&self, name: &str, prefix: &str) -> Option<Index> {
        let rights = self.get(name)?.write.iter().zip(self.write_since(name));
        rights.filter(|(right, _)| prefix.starts_with(*right)).map(|(_, since)| since).min()
    }

    /// The tokens that `other` lacks, or has in another form.
    pub(crate) fn missing_from<'a>(&'a self, other: &'a Tokens) -> impl Iterator<Item = &'a AddedToken> {
        // `Arc` compares the pointers first.
        let differs = |(name, added): &(&String, &Arc<AddedToken>)| {
            other.0.by_name.get(*name) != Some(*added)
                || other.0.write_since.get(*name) != self.0.write_since.get(*name)
        };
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
            TokenChange::Put { token, replace } | TokenChange::PutWithLimits { token, replace, .. } => {
                self.check_put(token, *replace)
            }
            TokenChange::SetRights { name, .. }
            | TokenChange::SetLimits { name, .. }
            | TokenChange::Remove { name } => self.check_exists(name),
            TokenChange::SwapRights { name, expected, .. } => self.check_rights(name, expected),
        }
    }

    fn check_rights(&self, name: &str, expected: &StoredRights) -> Result<(), Refusal> {
        let Some(token) = self.get(name) else { return Err(Refusal::NoSuchToken { name: name.into() }) };
        if token.read != expected.read || token.write != expected.write {
            return Err(Refusal::OtherRights { name: name.into() });
        }
        Ok(())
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

    /// Applies the change of the entry at `index` with the time `now`, by the rules of this format level.
    pub(super) fn apply(
        &mut self,
        index: Index,
        now: LogicalTime,
        change: TokenChange,
        level: u16,
    ) -> Result<(), Refusal> {
        self.check(&change)?;

        match change {
            TokenChange::Put { token, .. } => self.put(index, token, level),
            TokenChange::SetRights { name, read, write } => {
                self.set_rights(index, name, StoredRights { read, write }, level);
            }
            TokenChange::SwapRights { name, new, .. } => self.set_rights(index, name, new, level),
            TokenChange::Remove { name } => Arc::make_mut(&mut self.0).remove_names(&[name]),
            TokenChange::PutWithLimits { token, limits, .. } => {
                Arc::make_mut(&mut self.0).limits.change(&token.name, limits, now);
                self.put(index, token, level);
            }
            TokenChange::SetLimits { name, rights, limits } => {
                Arc::make_mut(&mut self.0).limits.change(&name, limits, now);
                if let Some(rights) = rights {
                    self.set_rights(index, name, rights, level);
                }
            }
        }
        Ok(())
    }

    fn set_rights(
        &mut self,
        index: Index,
        name: String,
        StoredRights { read, write }: StoredRights,
        level: u16,
    ) {
        let (_, old) = self.0.by_name[&name].as_ref();
        self.put(index, StoredToken { name, sha256: old.sha256, read, write }, level);
    }

    /// Stores a token. If its name exists, it keeps its age, and so does each right that an earlier one includes.
    fn put(&mut self, index: Index, token: StoredToken, level: u16) {
        let added_at = match self.0.by_name.get(&token.name).map(Arc::as_ref) {
            Some((added_at, _)) => *added_at,
            None => index,
        };
        let since_of = |prefix: &String| self.writable_since(&token.name, prefix).unwrap_or(index);
        let since: Vec<Index> = token.write.iter().map(since_of).collect();
        let is_recorded = level >= RIGHTS_AGE_LEVEL && since.iter().any(|since| *since > added_at);

        let table = Arc::make_mut(&mut self.0);
        table.set_write_since(&token.name, if is_recorded { Some(since) } else { None });
        table.insert((added_at, token));
    }

    /// The ages of the rights as a snapshot holds them: a MessagePack map. Empty if all rights are as old as their
    /// tokens.
    pub(super) fn encode_ages(&self) -> Vec<u8> {
        self.0.encode_write_since()
    }

    /// The length of [`Tokens::encode_ages`].
    pub(super) fn ages_len(&self) -> usize {
        self.0.write_since_bytes
    }

    /// Loads the ages of the rights from a snapshot up to `applied`. Returns whether a valid log could have produced
    /// these bytes.
    pub(super) fn load_ages(&mut self, bytes: &[u8], applied: Index) -> bool {
        let Ok(Some(write_since)) = unpack_compact::<BTreeMap<String, Vec<Index>>>(bytes) else {
            return false;
        };
        for (name, since) in &write_since {
            let Some((added_at, token)) = self.0.by_name.get(name).map(Arc::as_ref) else { return false };
            let are_in_range = since.iter().all(|since| (*added_at..=applied).contains(since));
            let has_later_right = since.iter().any(|since| since > added_at);
            if since.len() != token.write.len() || !are_in_range || !has_later_right {
                return false;
            }
        }

        let table = Arc::make_mut(&mut self.0);
        table.write_since = write_since;
        table.write_since_bytes = bytes.len();
        self.encode_ages() == bytes
    }

    /// The limits as a snapshot holds them. Empty if no token has any.
    pub(super) fn encode_limits(&self) -> Vec<u8> {
        self.0.limits.encode()
    }

    /// The length of [`Tokens::encode_limits`].
    pub(super) fn limits_len(&self) -> usize {
        self.0.limits.encoded_len
    }

    /// Loads the limits from a snapshot. Returns whether a valid log could have produced these bytes.
    pub(super) fn load_limits(&mut self, bytes: &[u8]) -> bool {
        let Some(limits) = LimitsTable::decode(bytes, |name| name != ROOT && self.get(name).is_some()) else {
            return false;
        };
        Arc::make_mut(&mut self.0).limits = limits;
        true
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
