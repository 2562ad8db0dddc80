//! Every write and deletion of a key goes through this file. It notifies everything that depends on the keys:
//! watches, queues, the leader's deadlines, the readers in progress, and the versions.
//!
//! The versions are trimmed after each single key. So they never exceed their budget, and the result does not
//! depend on the size of the steps in which a node applies an entry.
//!
//! Changes of keys with a time to live usually leave no version, because locks and heartbeats would push out all else.
//! A node cannot tell those from a certificate, so from format level 6 on a write can ask to be recorded.

use std::sync::Arc;

use crate::common::limits::levels::{FAIR_HISTORY_LEVEL, REPEATS_LEVEL};
use crate::node::kv::item::Item;
use crate::node::kv::outcome::Applied;
use crate::node::kv::range::KeyRange;
use crate::node::kv::recent_changes::{Change, ChangeKind};
use crate::node::kv::store::Store;
use crate::node::kv::version::{After, Before, Version};
use crate::node::raft::types::Index;

/// Whether a version may keep the value that a change replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::kv) enum OldValue {
    Keep,
    Forget,
}

impl Store {
    pub(in crate::node::kv) fn put(&mut self, key: &str, item: Item) {
        let old = self.items.put(key, &item);
        let change = Change {
            revision: item.revision,
            key: Arc::from(key),
            attribution: item.attribution.clone(),
            kind: ChangeKind::Put(item),
            is_last: false,
        };
        self.on_change(change, old, OldValue::Keep);
    }

    pub(in crate::node::kv) fn remove(&mut self, revision: Index, key: &str, kind: ChangeKind) {
        self.remove_key(revision, key.into(), kind, OldValue::Keep);
    }

    /// Deletes a key, and the values in its versions.
    pub(in crate::node::kv) fn forget(&mut self, revision: Index, key: &str) {
        let positions = self.versions.positions_of(key);
        for position in positions {
            self.versions.forget(position);
        }
        self.remove_key(revision, key.into(), ChangeKind::Delete, OldValue::Forget);
        self.views.forget(&KeyRange::key(key));
        // The stored outcomes may have taken several steps.
        self.progress = None;
    }

    /// Deletes a key, and records the change. Deleting a missing key is no change.
    fn remove_key(&mut self, revision: Index, key: Arc<str>, kind: ChangeKind, old_value: OldValue) {
        let Some(old) = self.items.remove(&key) else { return };
        let change = Change { revision, key, kind, attribution: self.attribution.clone(), is_last: false };
        self.on_change(change, Some(old), old_value);
    }

    /// Deletes keys with the prefix, until `max` keys or versions are gone. Returns `None` if there may be
    /// more.
    pub(in crate::node::kv) fn remove_prefix(
        &mut self,
        revision: Index,
        prefix: &str,
        old_value: OldValue,
        max: usize,
    ) -> Option<Applied> {
        let mut progress = self.progress.take().unwrap_or_default();
        for _ in 0..max {
            let Some(key) = self.items.keys_with_prefix(prefix).next().map(Arc::from) else {
                return Some(Applied::Deleted(progress.deleted));
            };
            self.remove_key(revision, key, ChangeKind::Delete, old_value);
            progress.deleted += 1;
            // One large value can push out thousands of versions.
            if self.scanned >= max {
                break;
            }
        }

        self.progress = Some(progress);
        None
    }

    /// Removes the values from up to `max` versions of keys with the prefix. When none is left, deletes up to
    /// `max` such keys. Returns `None` if there may be more to do.
    pub(in crate::node::kv) fn forget_prefix(
        &mut self,
        revision: Index,
        prefix: &str,
        max: usize,
    ) -> Option<Applied> {
        let progress = self.progress.get_or_insert_default();
        // The versions that the deletions add have no values.
        if progress.deleted == 0 {
            let mut found = Vec::new();
            let mut last = None;
            let after = progress.searched.as_ref().map(|(key, position)| (key.as_str(), *position));
            for (key, position) in self.versions.with_prefix(prefix, after).take(max) {
                found.push(position);
                last = Some((key, position));
            }
            if let Some((key, position)) = last {
                progress.searched = Some((key.to_owned(), position));
            }

            self.scanned += found.len();
            for position in &found {
                self.versions.forget(*position);
            }
            if found.len() == max {
                return None;
            }
        }

        let outcome = self.remove_prefix(revision, prefix, OldValue::Forget, max)?;
        self.views.forget(&KeyRange::prefix(prefix));
        Some(outcome)
    }

    /// Drops up to `max` versions that exceed a new budget. Returns `None` if there are more.
    pub(in crate::node::kv) fn fit_versions(&mut self, revision: Index, max: usize) -> Option<Applied> {
        self.trim_versions(revision, max);
        if !self.versions.fit_in(self.versions.budget(self.memory_bytes())) {
            self.progress.get_or_insert_default();
            return None;
        }

        self.progress = None;
        Some(Applied::Written)
    }

    #[inline(always)]
    pub(in crate::node::kv) fn trim_versions(&mut self, revision: Index, max: usize) {
        let budget = self.versions.budget(self.memory_bytes());
        if !self.versions.fit_in(budget) {
            self.scanned += self.versions.trim(budget, revision, max);
        }
    }

    fn on_change(&mut self, change: Change, old: Option<Item>, old_value: OldValue) {
        let new = if let ChangeKind::Put(item) = &change.kind { Some(item) } else { None };
        self.scanned += self.views.on_change(&change.key, old.as_ref(), new.is_some());
        if !self.quotas.is_empty() {
            self.quotas.on_change(&change.key, old.as_ref(), new);
        }
        self.queues.find_affected(&change.key, &mut self.due_queues);
        if let Some(lease) = old.as_ref().and_then(|old| old.lease.as_deref())
            && !has_lease(&change)
        {
            self.replaced_leases.push(*lease);
            self.lease_changes.push(Arc::clone(&change.key));
        }

        self.record_version(&change, old, old_value);
        self.trim_versions(change.revision, usize::MAX);
        self.changes.push(change);
    }

    fn record_version(&mut self, change: &Change, old: Option<Item>, old_value: OldValue) {
        let Some(attribution) = change.attribution.clone() else {
            if is_permanent(old.as_ref()) {
                self.versions.drop_repeat(&change.key, change.revision);
            }
            return;
        };
        let new = match &change.kind {
            ChangeKind::Put(item) => Some(item),
            ChangeKind::Delete | ChangeKind::Expire => None,
            ChangeKind::Forgotten | ChangeKind::Erased => {
                unreachable!("only the buffer of recent changes frees a change")
            }
        };

        // A grant may follow the deletion that has freed its key. For clients, the two are one change.
        let deletion = self.versions.take_back(&change.key, change.revision);
        let is_repeat = self.level >= REPEATS_LEVEL && deletion.is_none() && is_unchanged(old.as_ref(), new);
        let before = match deletion {
            Some(deletion) => before_grant(deletion, new),
            None => self.before_change(old, new),
        };
        let Some(before) = before else { return };

        let after = match new {
            Some(item) if item.expires_at.is_some() && self.level >= FAIR_HISTORY_LEVEL => {
                After::Expiring { bytes: item.size() }
            }
            Some(item) => After::Value { bytes: item.size() },
            None => After::Deleted,
        };
        let position = self.versions.next_position(change.revision);
        let mut version = Version { key: Arc::clone(&change.key), position, attribution, after, before };
        let budget = self.versions.budget(self.memory_bytes());
        if is_repeat {
            version = version.into_repeat();
        } else if old_value == OldValue::Forget || version.cost() > budget.without_repeats {
            version = version.without_value();
        }
        self.scanned += self.versions.push(&change.key, version, budget);
    }

    /// What a version keeps of the item `old`. `None` if the change leaves no version.
    fn before_change(&self, old: Option<Item>, new: Option<&Item>) -> Option<Before> {
        if is_permanent(old.as_ref()) || self.records_expiring {
            Some(old.map_or(Before::Absent, |old| Before::Kept(old.without_lease(self.logical_time))))
        } else if is_permanent(new) {
            Some(old.map_or(Before::Absent, |old| Before::NotKept(old.revision)))
        } else {
            None
        }
    }
}

/// What the version of a grant keeps of the item that `deletion` has removed. `None` if it leaves no version. A lock
/// with a time to live that has a new holder is not kept, even on request: an undo would give it a second one.
fn before_grant(deletion: Version, new: Option<&Item>) -> Option<Before> {
    if deletion.deadline().is_none() {
        Some(deletion.before)
    } else if is_permanent(new) {
        Some(deletion.without_value().before)
    } else {
        None
    }
}

/// Whether the key has a lease after this change. Only a write that keeps the time to live leaves one.
fn has_lease(change: &Change) -> bool {
    matches!(&change.kind, ChangeKind::Put(item) if item.lease.is_some())
}

/// Whether a write has left a permanent key with the value and the content type that it had.
fn is_unchanged(old: Option<&Item>, new: Option<&Item>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return false };
    let are_permanent = old.expires_at.is_none() && new.expires_at.is_none();
    are_permanent && old.content_type == new.content_type && old.value == new.value
}

/// Whether the key exists, and has no time to live.
fn is_permanent(item: Option<&Item>) -> bool {
    item.is_some_and(|item| item.expires_at.is_none())
}
