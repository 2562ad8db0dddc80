//! Reads the versions: pages of changes, and the item that a key had at a revision.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;

use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::Item;
use crate::node::kv::store::{PAGE_BYTES_MAX, Store};
use crate::node::kv::version::{After, Before, Position, Version, VersionKind};
use crate::node::kv::versions::stored::StoredVersion;
use crate::node::raft::types::Index;

/// The maximum number of versions that one page looks at. That is more than the default budget holds.
pub const SCANNED_VERSIONS_MAX: usize = 32 << 10;
/// The maximum number of keys whose versions a page collects through the index by key, and then sorts. If the query
/// covers more keys, the page scans the list of all versions instead.
const SORTED_KEYS_MAX: usize = 1 << 10;
/// Estimated bytes of metadata for each listed change.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// The keys whose changes are listed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryScope {
    /// One key. Its list also includes writes that have no version record, if the item that they wrote is still stored.
    Key(String),
    /// The keys that have one of these prefixes.
    Prefixes(Vec<String>),
}

/// Which changes a client wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryQuery {
    /// The keys.
    pub scope: HistoryScope,
    /// Only the changes of this entry.
    pub revision: Option<Index>,
    /// Only the changes that are older than this: [`HistoryPage::next`] of the previous page.
    pub after: Option<Position>,
    /// The maximum number of changes.
    pub limit: usize,
    /// Whether the replaced values are sent too. They then count towards the size of the page.
    pub with_values: bool,
    /// Prefixes, each with a revision. Values that were replaced or deleted up to it count as not kept, and their
    /// changes are still listed. For each key, the lowest revision of its prefixes counts. A key with none shows no old
    /// value.
    pub hidden_until: Vec<(String, Index)>,
}

/// Changes, newest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HistoryPage {
    /// The changes. There may be none, although another page follows.
    pub changes: Vec<ListedChange>,
    /// Where the next page starts, if there is one.
    pub next: Option<Position>,
    /// How many changes of the requested revision are no longer kept. Set only if the query names a revision and the
    /// page is not empty.
    pub dropped: u64,
    /// What the history lacks of the selected keys. `None` below format level 6.
    pub lost: Option<Lost>,
}

/// Which deletions of some keys the history may lack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lost {
    /// No deletion after this revision was dropped since `counted_since`. Before that, no key's last deletion after it.
    pub deletion: Index,
    /// The first revision of format level 6.
    pub counted_since: Index,
}

/// A change as a client sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedChange {
    /// The key.
    pub key: Arc<str>,
    /// The revision of the change, and its place in the list.
    pub position: Position,
    /// Who made the change, and when.
    pub attribution: Option<Attribution>,
    /// The length of the new value in bytes. `None`: the key was deleted.
    pub size: Option<u32>,
    /// Whether the value that this change wrote can still be read.
    pub is_kept: bool,
    /// No later change of the key is known.
    pub is_latest: bool,
    /// What the change has replaced. `None`: that is not known.
    pub before: Option<Before>,
}

impl HistoryQuery {
    /// The revision up to which the old values of this key are hidden.
    fn hidden_until_of(&self, key: &[u8]) -> Index {
        let prefixes = self.hidden_until.iter().filter(|(prefix, _)| key.starts_with(prefix.as_bytes()));
        prefixes.map(|(_, revision)| *revision).fold(Index(u64::MAX), Index::min)
    }

    /// The range of version positions that the query covers. `None` if it is empty.
    fn positions(&self) -> Option<(Bound<Position>, Bound<Position>)> {
        let oldest = Position::first_of(self.revision.unwrap_or(Index(0)));
        let newest = Position::last_of(self.revision.unwrap_or(Index(u64::MAX)));
        match self.after {
            Some(after) if after <= oldest => None,
            Some(after) if after <= newest => Some((Bound::Included(oldest), Bound::Excluded(after))),
            _ => Some((Bound::Included(oldest), Bound::Included(newest))),
        }
    }
}

impl ListedChange {
    /// Describes the put that wrote `item`, from the item alone.
    fn of_item(key: &str, item: &Item, is_latest: bool) -> ListedChange {
        ListedChange {
            key: key.into(),
            // Its version may have been listed on an earlier page, and dropped since.
            position: Position::last_of(item.revision),
            attribution: item.attribution.clone(),
            size: Some(item.size()),
            is_kept: true,
            is_latest,
            before: None,
        }
    }

    /// The approximate size in a response, in bytes.
    #[must_use]
    pub fn bytes(&self, with_values: bool) -> usize {
        let value_len = match &self.before {
            Some(Before::Kept(item)) if with_values => item.value.len(),
            _ => 0,
        };
        CHANGE_OVERHEAD_BYTES + self.key.len() + value_len
    }
}

impl HistoryPage {
    /// Builds a page from the first `candidates` that fit. Each candidate has a position, and a change if it
    /// matches the query.
    fn of(
        candidates: impl Iterator<Item = (Position, Option<ListedChange>)>,
        query: &HistoryQuery,
    ) -> HistoryPage {
        let mut page = HistoryPage::default();
        let mut bytes = 0;
        let mut passed = None;
        for (scanned, (position, change)) in candidates.enumerate() {
            let mut is_full = scanned == SCANNED_VERSIONS_MAX;
            if let Some(change) = &change {
                bytes += change.bytes(query.with_values);
                let fits = page.changes.len() < query.limit && bytes <= PAGE_BYTES_MAX;
                is_full |= !fits && !page.changes.is_empty();
            }
            if is_full {
                page.next = passed;
                break;
            }

            page.changes.extend(change);
            passed = Some(position);
        }
        page
    }
}

impl Store {
    /// The item that the key had at a revision, if that is known and kept. If the same value was written several times
    /// in a row, the item may show the revision and the attribution of the first of those writes. A value that was
    /// replaced or deleted up to `hidden_until` counts as not kept.
    #[must_use]
    pub fn item_at(&self, key: &str, revision: Index, hidden_until: Index) -> Option<Item> {
        if revision > self.applied_index {
            return None;
        }

        let first_later_change =
            self.versions.positions_of(key).find(|position| position.revision > revision);
        let item = match first_later_change {
            Some(position) => self.replaced_item(key, self.versions.at(position), hidden_until)?,
            None => self.items.get(key)?,
        };
        // The versions in between may have been dropped.
        if item.revision <= revision { Some(item) } else { None }
    }

    /// The item that a version of this key has replaced, if it is kept and not hidden.
    fn replaced_item(&self, key: &str, version: StoredVersion<'_>, hidden_until: Index) -> Option<Item> {
        let item = version.kept()?;
        if version.kind() != VersionKind::Repeat {
            return if version.position().revision > hidden_until { Some(item) } else { None };
        }
        // The key still has this value, so it is never hidden.
        let Item { value, content_type, .. } = self.items.get(key)?;
        Some(Item { value, content_type, ..item })
    }

    /// One page of changes, newest first.
    #[must_use]
    pub fn changes_page(&self, query: &HistoryQuery) -> HistoryPage {
        let Some(positions) = query.positions() else { return HistoryPage::default() };
        let listed =
            |version: StoredVersion<'_>| self.listed_change(version, query.hidden_until_of(version.key()));
        let mut page = match &query.scope {
            HistoryScope::Key(key) => {
                let mut changes = self.changes_of(key, query.hidden_until_of(key.as_bytes()));
                changes.retain(|change| positions.contains(&change.position));
                HistoryPage::of(changes.into_iter().map(|change| (change.position, Some(change))), query)
            }
            HistoryScope::Prefixes(prefixes) if self.keys_with_versions(prefixes) <= SORTED_KEYS_MAX => {
                let found = prefixes.iter().flat_map(|prefix| self.versions.with_prefix(prefix, None));
                let sorted: BTreeSet<Position> = found.map(|(_, position)| position).collect();
                let versions = sorted.range(positions).rev().map(|position| self.versions.at(*position));
                HistoryPage::of(versions.map(|version| (version.position(), Some(listed(version)))), query)
            }
            HistoryScope::Prefixes(prefixes) => {
                let candidates = self.versions.within(positions).map(|version| {
                    let key = version.key();
                    let is_wanted = prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
                    let change = if is_wanted { Some(listed(version)) } else { None };
                    (version.position(), change)
                });
                HistoryPage::of(candidates, query)
            }
        };

        if let Some(revision) = query.revision
            && !page.changes.is_empty()
        {
            page.dropped = self.versions.dropped_of(revision);
        }
        page.lost = self.lost_in(&query.scope);
        page
    }

    /// The most bytes of the history that this token can get, or the clients without one.
    pub(crate) fn versions_room(&self, token: Option<&str>) -> u64 {
        self.versions.room_of(token, self.versions_budget())
    }

    fn lost_in(&self, scope: &HistoryScope) -> Option<Lost> {
        let deletion = match scope {
            HistoryScope::Key(key) => self.versions.lost_of_key(key),
            HistoryScope::Prefixes(prefixes) => {
                prefixes.iter().filter_map(|prefix| self.versions.lost_below(prefix)).max()
            }
        };
        Some(Lost { deletion: deletion?, counted_since: self.versions.level_6_since()? })
    }

    fn keys_with_versions(&self, prefixes: &[String]) -> usize {
        prefixes.iter().map(|prefix| self.versions.count_keys_with_prefix(prefix)).sum()
    }

    /// The most versions that a page of this query looks at.
    pub(crate) fn versions_scanned_by(&self, query: &HistoryQuery) -> usize {
        let keys = match &query.scope {
            HistoryScope::Key(_) => 1,
            HistoryScope::Prefixes(prefixes) => self.keys_with_versions(prefixes),
        };
        let scanned_max =
            if keys <= SORTED_KEYS_MAX { keys * self.versions.per_key_max() } else { SCANNED_VERSIONS_MAX };
        scanned_max.min(self.versions.count())
    }

    /// All that is known of a key's changes, newest first.
    fn changes_of(&self, key: &str, hidden_until: Index) -> Vec<ListedChange> {
        let versions = || self.versions.positions_of(key).map(|position| self.versions.at(position));
        let mut changes: Vec<ListedChange> =
            versions().map(|version| self.listed_change(version, hidden_until)).collect();
        let replaced = versions().filter_map(|version| self.replaced_item(key, version, hidden_until));
        changes.extend(replaced.map(|item| ListedChange::of_item(key, &item, false)));
        changes.extend(self.items.get(key).map(|item| ListedChange::of_item(key, &item, true)));

        // The sort is stable, so a change that has a version is listed by that.
        changes.sort_by_key(|change| Reverse(change.position.revision));
        changes.dedup_by_key(|change| change.position.revision);
        changes
    }

    fn listed_change(&self, version: StoredVersion<'_>, hidden_until: Index) -> ListedChange {
        let Version { key, position, attribution, after, mut before } = version.unpack();
        let revision = position.revision;
        if version.kind() == VersionKind::Repeat
            && let Some(item) = self.replaced_item(&key, version, hidden_until)
        {
            before = Before::Kept(item);
        } else if revision <= hidden_until
            && let Before::Kept(item) = &before
        {
            before = Before::NotKept(item.revision);
        }

        let current_item = self.items.get(&key);
        let size = match after {
            After::Deleted => None,
            After::Unchanged => current_item.as_ref().map(Item::size),
            After::Value { bytes } | After::Expiring { bytes } => Some(bytes),
        };
        let current = current_item.map(|item| item.revision);
        let left_behind = if size.is_some() { Some(revision) } else { None };
        let is_newest = self.versions.positions_of(&key).next_back() == Some(position);
        let is_latest = is_newest && current == left_behind;
        let is_kept = self.item_at(&key, revision, hidden_until).is_some();
        ListedChange {
            key,
            position,
            attribution: Some(attribution),
            size,
            is_kept,
            is_latest,
            before: Some(before),
        }
    }
}
