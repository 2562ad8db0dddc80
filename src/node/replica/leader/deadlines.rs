//! The leader's deadlines of leases.
//!
//! The keys that one entry has renewed share a lease, and expire together. The state knows the keys of each lease,
//! so a deadline needs no copy of them, and renewals fit into the memory of a full node.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::limits::EXPIRIES_MAX;
use crate::common::util::time::LogicalTime;
use crate::node::kv::item::{Item, Lease};
use crate::node::kv::store::Store;
use crate::node::raft::types::Index;

/// When each lease expires, as the current leader tracks it in memory. A lease is identified by the index of the entry
/// that created it. Empty until the node starts leading.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// When this node started leading.
    leading_since: Option<LogicalTime>,
    /// How far a new leader has got in assigning deadlines to the existing leases: the index of the last one done.
    /// `None` unless that is in progress.
    loaded_to: Option<Index>,
    by_lease: BTreeMap<Index, LogicalTime>,
    /// The leases of `by_lease` whose expiry is not proposed.
    by_time: BTreeSet<(LogicalTime, Index)>,
}

impl Deadlines {
    /// Records that this node starts leading at `time`, and begins to load the existing leases.
    pub(crate) fn start(&mut self, time: LogicalTime) {
        self.leading_since = Some(time);
        self.loaded_to = Some(Index(0));
    }

    /// Whether every lease has its deadline.
    pub(crate) fn is_loaded(&self) -> bool {
        self.leading_since.is_some() && self.loaded_to.is_none()
    }

    /// Loads at most `leases_max` further leases. Each gets a deadline that is late enough for any renewal
    /// that an earlier leader may have made.
    pub(crate) fn load(&mut self, store: &Store, leases_max: usize) {
        let Some(since) = self.leading_since else { return };
        for _ in 0..leases_max {
            let Some(after) = self.loaded_to.take() else { return };
            let Some((lease, horizon)) = store.next_leased(after).as_ref().and_then(lease_of) else { return };
            // A lease that is known already is of this term.
            if !self.by_lease.contains_key(&lease.entry) {
                self.set(lease.entry, horizon.min(since.after(lease.ttl_ms)));
            }
            self.loaded_to = Some(lease.entry);
        }
    }

    /// Updates the deadlines for the leases that the last entry has set or ended.
    pub(crate) fn on_applied(&mut self, store: &Store) {
        if self.leading_since.is_none() {
            return;
        }

        let renewed = store.lease_changes().iter().find_map(|key| store.get(key)?.lease);
        if let Some(lease) = renewed {
            let mut at = store.logical_time().after(lease.ttl_ms);
            // A key may have been renewed in memory while the entry was on its way.
            for earlier in store.replaced_leases() {
                if earlier.ttl_ms == lease.ttl_ms
                    && let Some(earlier_at) = self.by_lease.get(&earlier.entry)
                {
                    at = at.max(*earlier_at);
                }
            }
            self.set(lease.entry, at);
        }

        for earlier in store.replaced_leases() {
            if store.leased_by(earlier.entry).next().is_none() {
                self.remove(earlier.entry);
            }
        }
    }

    /// Renews all `keys` at `time` in memory, and returns `true`. Renews none and returns `false` if the renewal needs
    /// a log entry.
    pub(crate) fn extend(
        &mut self,
        store: &Store,
        keys: &[(&str, Item)],
        ttl_ms: u64,
        time: LogicalTime,
    ) -> bool {
        let at = time.after(ttl_ms);
        let Some((lease, horizon)) = keys.first().and_then(|(_, item)| lease_of(item)) else { return false };
        if lease.ttl_ms != ttl_ms || at > horizon {
            return false;
        }

        let is_whole_lease = store.leased_by(lease.entry).eq(keys.iter().map(|(key, _)| *key));
        if !is_whole_lease || self.is_expiring(lease.entry) {
            return false;
        }
        self.set(lease.entry, at);
        true
    }

    /// Whether the expiry of a lease is proposed.
    fn is_expiring(&self, lease: Index) -> bool {
        self.by_lease.get(&lease).is_none_or(|at| !self.by_time.contains(&(*at, lease)))
    }

    /// The earliest deadline whose expiry is not proposed.
    pub(crate) fn next(&self) -> Option<LogicalTime> {
        if !self.is_loaded() {
            return None;
        }
        self.by_time.first().map(|(at, _)| *at)
    }

    /// The keys that have expired at `time`, as many as fit in one log entry, each with the index of its
    /// lease. The keys of a lease are not split up.
    pub(crate) fn expired(&self, store: &Store, time: LogicalTime) -> Vec<(String, Index)> {
        let mut keys = Vec::new();
        if !self.is_loaded() {
            return keys;
        }
        for &(_, lease) in self.by_time.iter().take_while(|(at, _)| *at <= time) {
            let group: Vec<&str> = store.leased_by(lease).take(EXPIRIES_MAX).collect();
            if keys.len() + group.len() > EXPIRIES_MAX {
                break;
            }
            keys.extend(group.into_iter().map(|key| (key.to_owned(), lease)));
        }
        keys
    }

    /// Records that the expiry of these keys is proposed, so that it is not proposed again. [`Deadlines::on_applied`]
    /// cleans up later in either case: when the expiry removes a key, or when an earlier entry changes the key's
    /// lease.
    pub(crate) fn mark_expiring(&mut self, keys: &[(String, Index)]) {
        for (_, lease) in keys {
            self.by_time.remove(&(self.by_lease[lease], *lease));
        }
    }

    fn set(&mut self, lease: Index, at: LogicalTime) {
        self.remove(lease);
        self.by_time.insert((at, lease));
        self.by_lease.insert(lease, at);
    }

    fn remove(&mut self, lease: Index) {
        if let Some(at) = self.by_lease.remove(&lease) {
            self.by_time.remove(&(at, lease));
        }
    }
}

/// An item's lease, and its horizon: the time up to which the leader may extend the lease without a log entry.
fn lease_of(item: &Item) -> Option<(Lease, LogicalTime)> {
    Some((*item.lease.as_deref()?, item.expires_at?))
}
