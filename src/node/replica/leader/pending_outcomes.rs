//! Predicts whether the leader's unapplied entries may evict the stored outcome that a retry needs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::node::kv::store::Store;
use crate::node::raft::types::Index;

/// The stored outcomes that the leader's unapplied entries will add or remove.
#[derive(Default, Debug)]
pub(super) struct PendingOutcomes {
    /// The entries that have an idempotency key, oldest first.
    entries: VecDeque<(Index, Arc<str>)>,
    /// The unapplied attempts for each idempotency key. All attempts of a write leave one outcome, so a
    /// client that keeps retrying counts once.
    by_key: BTreeMap<Arc<str>, Attempts>,
    /// The sum of all [`Attempts::bytes_max`].
    bytes_max: u64,
    /// The revisions of the outcomes that the entries up to `last_expiry` remove.
    expiring: BTreeSet<Index>,
    last_expiry: Index,
}

/// The unapplied entries that have one idempotency key.
#[derive(Default, Debug)]
struct Attempts {
    last: Index,
    /// An upper bound on the size of the outcome that these attempts store, in bytes.
    bytes_max: u64,
}

impl PendingOutcomes {
    pub(super) fn add(&mut self, index: Index, key: &str, bytes_max: u64) {
        let key = Arc::from(key);
        self.entries.push_back((index, Arc::clone(&key)));
        let attempts = self.by_key.entry(key).or_default();
        let growth = bytes_max.saturating_sub(attempts.bytes_max);
        attempts.last = index;
        attempts.bytes_max += growth;
        self.bytes_max += growth;
    }

    /// The entry at `index` removes the outcomes with these keys and revisions.
    pub(super) fn add_expiry(&mut self, index: Index, outcomes: &[(&str, Index)]) {
        self.expiring.extend(outcomes.iter().map(|(_, revision)| *revision));
        self.last_expiry = index;
    }

    pub(super) fn free_to(&mut self, applied: Index) {
        while let Some((index, key)) = self.entries.pop_front_if(|(index, _)| *index <= applied) {
            let attempts = &self.by_key[&key];
            if attempts.last == index {
                self.bytes_max -= attempts.bytes_max;
                self.by_key.remove(&key);
            }
        }
        if self.last_expiry <= applied {
            self.expiring.clear();
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// Whether the unapplied entries may evict the outcome for this idempotency key, which is stored already
    /// or will be stored by one of them.
    pub(super) fn may_drop(&self, store: &Store, key: &str) -> bool {
        let is_expiring =
            store.outcome_revision(key).is_some_and(|revision| self.expiring.contains(&revision));
        is_expiring || store.may_evict_outcome(key, self.by_key.len(), self.bytes_max)
    }
}
