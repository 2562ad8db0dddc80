//! The leader's deadlines of the keys that have a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::kv::item::{Item, Lease};
use crate::kv::store::Store;
use crate::limits::EXPIRIES_MAX;
use crate::raft::types::Index;
use crate::util::time::LogicalTime;

/// The deadlines of one leadership. Empty until the node starts leading.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// When this node started leading.
    leading_since: Option<LogicalTime>,
    /// While the leases of earlier leaders are loaded: the last key that is done.
    loaded_to: Option<String>,
    by_key: BTreeMap<Arc<str>, Deadline>,
    /// The keys of `by_key` whose expiry is not proposed. Keys that were renewed together are neighbours.
    by_time: BTreeSet<(LogicalTime, Index, Arc<str>)>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at: LogicalTime,
    lease: Lease,
    /// The key's expiry is proposed.
    is_expiring: bool,
}

impl Deadlines {
    /// This node starts leading at `time`.
    pub(crate) fn start(&mut self, time: LogicalTime) {
        self.leading_since = Some(time);
        self.loaded_to = Some(String::new());
    }

    /// Whether every key with a lease has its deadline.
    pub(crate) fn is_loaded(&self) -> bool {
        self.leading_since.is_some() && self.loaded_to.is_none()
    }

    /// Gives at most `keys_max` further keys the deadline that no renewal by an earlier leader exceeds.
    pub(crate) fn load(&mut self, store: &Store, keys_max: usize) {
        let Some(since) = self.leading_since else { return };
        let Some(after) = self.loaded_to.take() else { return };

        let keys: Vec<&str> = store.leased_after(&after).take(keys_max).collect();
        for &key in &keys {
            let (lease, horizon) = store.get(key).as_ref().and_then(lease_of).expect("the key has a lease");
            // A key that is known already was renewed in this term.
            if !self.by_key.contains_key(key) {
                self.set(key, horizon.min(since.after(lease.ttl_ms)), lease);
            }
        }
        if keys.len() == keys_max {
            self.loaded_to = keys.last().map(ToString::to_string);
        }
    }

    /// Follows the leases that the last entry has set or ended.
    pub(crate) fn on_applied(&mut self, store: &Store) {
        if self.leading_since.is_none() {
            return;
        }

        // The keys of one renewal get the same deadline, so that they expire together.
        let mut at = LogicalTime(0);
        let mut renewed = Vec::new();
        for key in store.lease_changes() {
            let earlier = self.remove(key);
            let Some((lease, _)) = store.get(key).as_ref().and_then(lease_of) else { continue };
            at = at.max(store.logical_time().after(lease.ttl_ms));
            // The key may have been renewed in memory while the entry was on its way.
            if let Some(earlier) = earlier
                && earlier.lease.ttl_ms == lease.ttl_ms
            {
                at = at.max(earlier.at);
            }
            renewed.push((key, lease));
        }

        for (key, lease) in renewed {
            self.set(key, at, lease);
        }
    }

    /// Renews all `keys` at `time`, or none if that needs an entry. Returns whether it did.
    pub(crate) fn extend(&mut self, keys: &[(&str, Item)], ttl_ms: u64, time: LogicalTime) -> bool {
        let at = time.after(ttl_ms);
        let Some((lease, horizon)) = keys.first().and_then(|(_, item)| lease_of(item)) else { return false };
        if lease.ttl_ms != ttl_ms || at > horizon {
            return false;
        }

        // Only keys that share their lease are certain to expire together.
        let is_extensible = |deadline: &Deadline| deadline.lease == lease && !deadline.is_expiring;
        if !keys.iter().all(|(key, _)| self.by_key.get(*key).is_some_and(is_extensible)) {
            return false;
        }

        for (key, _) in keys {
            self.set(key, at, lease);
        }
        true
    }

    /// The earliest deadline whose expiry is not proposed.
    pub(crate) fn next(&self) -> Option<LogicalTime> {
        if !self.is_loaded() {
            return None;
        }
        self.by_time.first().map(|(at, ..)| *at)
    }

    /// The keys for one entry that have expired at `time`, each with the entry of its lease. Keys that were
    /// renewed together are not split up.
    pub(crate) fn expired(&self, time: LogicalTime) -> Vec<(String, Index)> {
        if !self.is_loaded() {
            return Vec::new();
        }

        let due = self.by_time.iter().take_while(|(at, ..)| *at <= time);
        let due: Vec<_> = due.take(EXPIRIES_MAX + 1).collect();
        let mut keys = Vec::new();
        for group in
            due.chunk_by(|(at, entry, _), (next_at, next_entry, _)| at == next_at && entry == next_entry)
        {
            if keys.len() + group.len() > EXPIRIES_MAX && !keys.is_empty() {
                break;
            }
            keys.extend(group.iter().map(|(_, entry, key)| (key.to_string(), *entry)));
        }
        keys.truncate(EXPIRIES_MAX);
        keys
    }

    /// Records that the expiry of these keys is proposed. Either it removes a key, or an entry before it has
    /// changed the key's lease. Both reach [`Deadlines::on_applied`].
    pub(crate) fn mark_expiring(&mut self, keys: &[(String, Index)]) {
        for (key, _) in keys {
            let (key, deadline) = self.by_key.remove_entry(key.as_str()).expect("it was just due");
            self.by_time.remove(&(deadline.at, deadline.lease.entry, Arc::clone(&key)));
            self.by_key.insert(key, Deadline { is_expiring: true, ..deadline });
        }
    }

    fn set(&mut self, key: &str, at: LogicalTime, lease: Lease) {
        self.remove(key);
        let key = Arc::<str>::from(key);
        self.by_time.insert((at, lease.entry, Arc::clone(&key)));
        self.by_key.insert(key, Deadline { at, lease, is_expiring: false });
    }

    fn remove(&mut self, key: &str) -> Option<Deadline> {
        let (key, deadline) = self.by_key.remove_entry(key)?;
        self.by_time.remove(&(deadline.at, deadline.lease.entry, key));
        Some(deadline)
    }
}

/// An item's lease and horizon.
fn lease_of(item: &Item) -> Option<(Lease, LogicalTime)> {
    Some((*item.lease.as_deref()?, item.expires_at?))
}
