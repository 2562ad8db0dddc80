//! Since when a client may read keys. A watch must not replay a value that was gone before then.
//!
//! This need not be stored. The changes for watches begin after the snapshot that the node has loaded, so the node
//! has applied every change of a token that lies among them.

use std::collections::BTreeMap;

use crate::kv::tokens::{StoredToken, Tokens};
use crate::raft::storage::NodeStorage;
use crate::raft::types::Index;
use crate::replica::replica::Replica;

/// When the rights to read were given.
#[derive(Debug, Default)]
pub(super) struct ReadRights {
    /// For the stored tokens that this process has seen change: each prefix, with the entry from which on the
    /// token could read it without a break.
    stored: BTreeMap<String, Vec<(String, Index)>>,
    /// The applied index when this process had first caught up. Rights from keva.toml may be as new as that.
    caught_up_at: Option<Index>,
}

impl ReadRights {
    /// The state up to `index` has changed the tokens from `old` to `new`.
    pub(super) fn on_change(&mut self, index: Index, old: &Tokens, new: &Tokens) {
        for (_, token) in new.missing_from(old) {
            let mut prefixes = Vec::new();
            for prefix in token.read.iter().chain(&token.write) {
                let earlier = old.get(&token.name).and_then(|old| self.since(old, prefix));
                prefixes.push((prefix.clone(), earlier.unwrap_or(index)));
            }
            self.stored.insert(token.name.clone(), prefixes);
        }
        self.stored.retain(|name, _| new.get(name).is_some());
    }

    /// `None`: the token has no right of its own to this prefix.
    fn since(&self, token: &StoredToken, prefix: &str) -> Option<Index> {
        let Some(rights) = self.stored.get(&token.name) else {
            let has_right = token.read.iter().chain(&token.write).any(|right| prefix.starts_with(right));
            return if has_right { Some(Index(0)) } else { None };
        };
        rights.iter().filter(|(right, _)| prefix.starts_with(right)).map(|(_, since)| *since).min()
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Notes when this process has first applied an entry of the present leader, and all that is committed.
    pub(super) fn note_caught_up(&mut self) {
        if self.read_rights.caught_up_at.is_some() || self.raft.leader().is_none() || self.is_catching_up() {
            return;
        }
        let applied = self.store.applied_index();
        if self.raft.storage().term(applied) == Some(self.raft.term()) {
            self.read_rights.caught_up_at = Some(applied);
        }
    }

    /// The revision from which on a client is known to have had its right to read this prefix. `stored_token` is
    /// the name of its token, if the cluster stores that.
    pub(crate) fn readable_since(&self, stored_token: Option<&str>, prefix: &str) -> Index {
        let token = stored_token.and_then(|name| self.store.tokens().get(name));
        let since = token.and_then(|token| self.read_rights.since(token, prefix));
        since.or(self.read_rights.caught_up_at).unwrap_or(self.store.applied_index())
    }
}
