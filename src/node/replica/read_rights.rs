//! Tracks since when each client has had its right to read. A watch must not replay a value that was overwritten or
//! deleted before then.
//!
//! For tokens in the replicated state, this needs no record on disk. A watch can replay only changes after the
//! snapshot that the node has loaded, and the node has itself applied every change of a token since then.
//!
//! Rights from keva.toml count from the start of this process, or from earlier if the directly preceding process had
//! the same rights. A match with an older process is not enough: a process in between may have had other rights, and a
//! watch would then reveal the values of that time.

use std::collections::BTreeMap;

use crate::node::kv::tokens::{StoredToken, Tokens};
use crate::node::raft::storage::{FileRights, NodeStorage};
use crate::node::raft::types::Index;
use crate::node::replica::replica::Replica;

/// When the rights to read were given.
#[derive(Debug, Default)]
pub(super) struct ReadRights {
    /// For the stored tokens that this process has seen change: each prefix, with the entry from which on the
    /// token could read it without a break.
    stored: BTreeMap<String, Vec<(String, Index)>>,
    /// The index from which the rights in keva.toml count: the applied index when this node first caught up with the
    /// cluster under those rights.
    caught_up_at: Option<Index>,
    /// The hash of the access rights in keva.toml: see [`FileRights::digest`]. `None`: the file gives no rights.
    digest: Option<[u8; 32]>,
}

impl ReadRights {
    /// Records the read rights that begin at `index`, where the stored tokens have changed from `old` to `new`.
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

    /// The index since which the token may read this prefix. `None`: the token has no right of its own to this prefix.
    fn since(&self, token: &StoredToken, prefix: &str) -> Option<Index> {
        let Some(rights) = self.stored.get(&token.name) else {
            let has_right = token.read.iter().chain(&token.write).any(|right| prefix.starts_with(right));
            return if has_right { Some(Index(0)) } else { None };
        };
        rights.iter().filter(|(right, _)| prefix.starts_with(right)).map(|(_, since)| *since).min()
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Sets the hash of the access rights in keva.toml. Call it before the first turn.
    pub(crate) fn set_file_rights(&mut self, digest: [u8; 32]) {
        self.read_rights.digest = Some(digest);
        if let Some(previous) = self.raft.storage().previous_rights()
            && self.file_rights(previous.since) == Some(previous)
        {
            self.set_caught_up(previous.since);
        }
    }

    fn file_rights(&self, since: Index) -> Option<FileRights> {
        Some(FileRights { digest: self.read_rights.digest?, cluster: self.membership()?.cluster, since })
    }

    fn set_caught_up(&mut self, index: Index) {
        self.read_rights.caught_up_at = Some(index);
        if let Some(rights) = self.file_rights(index) {
            self.raft.storage_mut().hint_rights(rights);
        }
    }

    /// Records the applied index when this process first catches up: it has applied all committed entries, including
    /// one of the current term. The rights in keva.toml count from that index.
    pub(super) fn note_caught_up(&mut self) {
        if self.read_rights.caught_up_at.is_some() || self.raft.leader().is_none() || self.is_catching_up() {
            return;
        }
        let applied = self.store.applied_index();
        if self.raft.storage().term(applied) == Some(self.raft.term()) && self.membership().is_some() {
            self.set_caught_up(applied);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The node has not seen the token change, so the token comes from the snapshot.
    #[test]
    fn a_token_from_a_snapshot_has_always_had_only_its_own_prefixes() {
        let read = vec![String::from("app/public/")];
        let token = StoredToken { name: String::from("web"), sha256: [0; 32], read, write: Vec::new() };
        let rights = ReadRights::default();
        assert_eq!(rights.since(&token, "app/public/images/"), Some(Index(0)));
        assert_eq!(rights.since(&token, "app/"), None);
    }
}
