//! The versions of all keys, and which of them goes first when they exceed their budget.
//!
//! The version that matters is usually the last one of a quiet key. Two kinds of versions must not push it
//! out: the *creations* of an import, and the *earlier* versions of busy keys, which are those that have a
//! newer version with a replaced item. So each of these kinds goes first while it has more than an eighth of
//! the budget. Otherwise the oldest of all goes. The eighth keeps room for them, so that a new key has a
//! history even after a mass deletion has filled the budget.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use crate::kv::max_set::MaxSet;
use crate::kv::version::{Position, Version, VersionLimits};
use crate::kv::version_format::version_bytes;
use crate::kv::version_index::{Summaries, Summary, VersionIndex};
use crate::limits::{KEY_VERSIONS_MAX, VERSIONS_BYTES_DEFAULT, VERSIONS_BYTES_MAX};
use crate::raft::types::Index;

/// Creations and earlier versions each have the budget divided by this.
const SHARES: u64 = 8;
/// How many numbers the settings have in the section of a snapshot.
const SETTINGS_NUMBERS: usize = 3;
/// Stands there for a limit that is not set. As a limit, it would have no effect.
const NO_LIMIT: u64 = u64::MAX;

/// All versions, with their settings.
#[derive(Clone, PartialEq, Debug)]
pub struct Versions {
    /// The budget that the operator has set.
    pub(super) keep_bytes: u64,
    limits: VersionLimits,
    /// The versions are shared with a snapshot in progress. The indexes below refer to this map.
    all: BTreeMap<Position, Arc<Version>>,
    /// For each entry that has lost some of its versions, but not all: how many.
    dropped: BTreeMap<Index, u64>,

    by_key: VersionIndex,
    creations: BTreeSet<Position>,
    /// One element for each key that has earlier versions.
    earlier: MaxSet<Earlier>,
    bytes: u64,
    creation_bytes: u64,
    earlier_bytes: u64,
    snapshot_bytes: u64,
}

/// The earlier versions of one key. The greatest goes first: the most costly, and of those the newest. That is
/// usually the key that was just written, whose memory is still in the processor's cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Earlier {
    cost: u64,
    oldest: Position,
}

impl Earlier {
    fn of(summaries: &[Summary]) -> Option<Earlier> {
        let mut earlier = summaries.iter().filter(|summary| !summary.is_creation);
        earlier.next_back()?;

        let oldest = earlier.clone().next()?.position;
        let cost = earlier.map(|summary| u64::from(summary.cost)).sum();
        Some(Earlier { cost, oldest })
    }
}

impl Default for Versions {
    fn default() -> Versions {
        Versions {
            keep_bytes: VERSIONS_BYTES_DEFAULT,
            limits: VersionLimits::default(),
            all: BTreeMap::new(),
            dropped: BTreeMap::new(),
            by_key: VersionIndex::default(),
            creations: BTreeSet::new(),
            earlier: MaxSet::default(),
            bytes: 0,
            creation_bytes: 0,
            earlier_bytes: 0,
            snapshot_bytes: 0,
        }
    }
}

impl Versions {
    /// All versions, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.within(..)
    }

    /// The versions of one key, oldest first.
    pub fn of(&self, key: &str) -> impl DoubleEndedIterator<Item = &Version> {
        self.by_key.get(key).into_iter().map(|summary| &*self.all[&summary.position])
    }

    /// The number of versions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// The cost of all versions, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The budget that the operator has set, in bytes.
    #[must_use]
    pub fn keep_bytes(&self) -> u64 {
        self.keep_bytes
    }

    /// What else bounds the budget.
    #[must_use]
    pub fn limits(&self) -> VersionLimits {
        self.limits
    }

    /// How many versions of this entry were dropped. 0 if none is left.
    #[must_use]
    pub fn dropped_of(&self, revision: Index) -> u64 {
        self.dropped.get(&revision).copied().unwrap_or(0)
    }

    /// What the versions may cost while keys and waiters use this much memory.
    pub(super) fn budget(&self, used_bytes: u64) -> u64 {
        let mut budget = self.keep_bytes;
        if let Some(memory_bytes) = self.limits.memory_bytes {
            budget = budget.min(memory_bytes.saturating_sub(used_bytes));
        }
        if let Some(disk_bytes) = self.limits.disk_bytes {
            budget = budget.min(disk_bytes);
        }
        budget
    }

    pub(super) fn within(
        &self,
        range: impl RangeBounds<Position>,
    ) -> impl DoubleEndedIterator<Item = &Version> {
        self.all.range(range).map(|(_, version)| &**version)
    }

    pub(super) fn at(&self, position: Position) -> &Version {
        &self.all[&position]
    }

    /// The versions of the keys with a prefix, in the order of key and position, that come after `after`.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<(&'a str, Position)>,
    ) -> impl Iterator<Item = (&'a str, Position)> {
        let first = after.map_or(prefix, |(key, _)| key);
        let keys = self.by_key.iter_from(first).take_while(move |(key, _)| key.starts_with(prefix));
        let versions = keys
            .flat_map(|(key, summaries)| summaries.into_iter().map(move |summary| (key, summary.position)));
        versions.skip_while(move |version| Some(*version) <= after)
    }

    /// How many keys with this prefix have versions.
    pub(super) fn count_keys_with_prefix(&self, prefix: &str) -> usize {
        self.by_key.count_with_prefix(prefix)
    }

    fn oldest(&self) -> Option<Position> {
        self.all.first_key_value().map(|(position, _)| *position)
    }

    fn newest(&self) -> Option<Position> {
        self.all.last_key_value().map(|(position, _)| *position)
    }

    fn has_any_of(&self, revision: Index) -> bool {
        let next = self.all.range(Position::first_of(revision)..).next();
        next.is_some_and(|(position, _)| position.revision == revision)
    }

    // ---- changes --------------------------------------------------------------------------------

    pub(super) fn set_limits(&mut self, limits: VersionLimits) {
        let is_limit = |bytes: &u64| *bytes != NO_LIMIT;
        self.limits.memory_bytes = limits.memory_bytes.filter(is_limit);
        self.limits.disk_bytes = limits.disk_bytes.filter(is_limit);
    }

    /// The position for another version of the entry that is being applied.
    pub(super) fn next_position(&self, revision: Index) -> Position {
        match self.newest() {
            Some(newest) if newest.revision == revision => Position { revision, number: newest.number + 1 },
            _ => Position::first_of(revision),
        }
    }

    /// Adds the newest version. The key loses its oldest one if it has too many.
    ///
    /// An entry that has filled the budget alone keeps its first versions. So the rest of a mass deletion is
    /// quick, and what is kept is not scattered over the memory that it frees.
    pub(super) fn push(&mut self, version: Version, budget: u64) {
        let applying = version.position.revision;
        let has_only_own = self.oldest().is_some_and(|oldest| oldest.revision == applying);
        if has_only_own && self.bytes + version.cost() > budget {
            *self.dropped.entry(applying).or_default() += 1;
            return;
        }

        let surplus = self.insert(version);
        if let Some(position) = surplus {
            self.drop_at(position, applying);
        }
    }

    /// Removes and returns the version that the entry which is being applied has given this key already.
    pub(super) fn take_back(&mut self, key: &str, applying: Index) -> Option<Version> {
        if self.newest()?.revision != applying {
            return None;
        }
        let position = self.by_key.get(key).last()?.position;
        if position.revision != applying {
            return None;
        }
        Some(Arc::unwrap_or_clone(self.remove(position)))
    }

    /// Removes the replaced value from a version.
    pub(super) fn forget(&mut self, position: Position) {
        if self.at(position).kept().is_none() {
            return;
        }
        let version = Arc::unwrap_or_clone(self.remove(position));
        self.insert(version.without_value());
    }

    /// Drops versions until they fit in the budget, but at most `max`. Returns how many it has dropped.
    pub(super) fn trim(&mut self, budget: u64, applying: Index, max: usize) -> usize {
        let mut count = 0;
        while self.bytes > budget && count < max {
            let position = self.next_to_drop(budget).expect("only versions have a cost");
            self.drop_at(position, applying);
            count += 1;
        }
        count
    }

    fn next_to_drop(&self, budget: u64) -> Option<Position> {
        let share = budget / SHARES;
        if self.creation_bytes > share {
            self.creations.first().copied()
        } else if self.earlier_bytes > share {
            self.earlier.greatest().map(|earlier| earlier.oldest)
        } else {
            self.oldest()
        }
    }

    /// The entry that is being applied keeps its count even without a version, because more may follow.
    fn drop_at(&mut self, position: Position, applying: Index) {
        self.remove(position);

        let revision = position.revision;
        if revision == applying || self.has_any_of(revision) {
            *self.dropped.entry(revision).or_default() += 1;
        } else {
            self.dropped.remove(&revision);
        }
    }

    /// Call this when an entry is applied completely.
    pub(super) fn end_entry(&mut self, revision: Index) {
        if self.dropped.contains_key(&revision) && !self.has_any_of(revision) {
            self.dropped.remove(&revision);
        }
    }

    /// Frees at most `max` versions of a state that is no longer used.
    pub(super) fn free(&mut self, max: usize) {
        for _ in 0..max {
            let Some(position) = self.newest() else { return };
            self.remove(position);
        }
    }

    /// Returns the key's oldest version if the key has too many now.
    fn insert(&mut self, version: Version) -> Option<Position> {
        let position = version.position;
        let cost = u32::try_from(version.cost()).expect("values are short enough");
        let summary = Summary { position, cost, is_creation: version.is_creation() };
        let mut surplus = None;
        self.update_key(&version.key, |summaries| {
            let place = summaries.partition_point(|other| other.position < position);
            summaries.insert(place, summary);
            if summaries.len() > KEY_VERSIONS_MAX {
                surplus = Some(summaries[0].position);
            }
        });

        if version.is_creation() {
            self.creations.insert(position);
            self.creation_bytes += version.cost();
        }
        self.bytes += version.cost();
        self.snapshot_bytes += version_bytes(&version);
        self.all.insert(position, Arc::new(version));
        surplus
    }

    fn remove(&mut self, position: Position) -> Arc<Version> {
        let version = self.all.remove(&position).expect("the indexes name only existing versions");
        self.update_key(&version.key, |summaries| {
            summaries.retain(|summary| summary.position != position);
        });

        if version.is_creation() {
            self.creations.remove(&position);
            self.creation_bytes -= version.cost();
        }
        self.bytes -= version.cost();
        self.snapshot_bytes -= version_bytes(&version);
        version
    }

    /// Changes the list of a key, and keeps the index of earlier versions up to date.
    fn update_key(&mut self, key: &str, change: impl FnOnce(&mut Summaries)) {
        let mut old = None;
        let mut new = None;
        self.by_key.update(key, |summaries| {
            old = Earlier::of(summaries);
            change(summaries);
            new = Earlier::of(summaries);
        });

        if let Some(old) = old {
            self.earlier.remove(&old);
            self.earlier_bytes -= old.cost;
        }
        if let Some(new) = new {
            self.earlier.insert(new);
            self.earlier_bytes += new.cost;
        }
    }

    // ---- snapshots ------------------------------------------------------------------------------

    /// The size of all versions in a snapshot, in bytes.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// All versions, oldest first, for a snapshot.
    pub(super) fn shared(&self) -> Vec<Arc<Version>> {
        self.all.values().cloned().collect()
    }

    /// The length of [`Versions::encode_section`].
    pub(super) fn section_len(&self) -> usize {
        let has_defaults =
            self.keep_bytes == VERSIONS_BYTES_DEFAULT && self.limits == VersionLimits::default();
        if has_defaults && self.dropped.is_empty() {
            return 0;
        }
        size_of::<u64>() * (SETTINGS_NUMBERS + 2 * self.dropped.len())
    }

    /// All but the versions themselves, as numbers: the size to keep, the two limits, and then each entry that
    /// has lost versions with their number.
    pub(super) fn encode_section(&self) -> Vec<u8> {
        let VersionLimits { memory_bytes, disk_bytes } = self.limits;
        let settings = [self.keep_bytes, memory_bytes.unwrap_or(NO_LIMIT), disk_bytes.unwrap_or(NO_LIMIT)];
        let dropped = self.dropped.iter().flat_map(|(revision, count)| [revision.0, *count]);
        settings.into_iter().chain(dropped).flat_map(u64::to_le_bytes).collect()
    }

    /// Takes the section of a snapshot. Returns whether it is valid.
    pub(super) fn load_section(&mut self, bytes: &[u8]) -> bool {
        let (words, _) = bytes.as_chunks();
        let numbers: Vec<u64> = words.iter().copied().map(u64::from_le_bytes).collect();
        let Some((&[keep_bytes, memory_bytes, disk_bytes], dropped)) = numbers.split_first_chunk() else {
            return false;
        };

        self.keep_bytes = keep_bytes;
        self.set_limits(VersionLimits { memory_bytes: Some(memory_bytes), disk_bytes: Some(disk_bytes) });
        let (pairs, _) = dropped.as_chunks();
        self.dropped = pairs.iter().map(|&[revision, count]| (Index(revision), count)).collect();

        let has_valid_counts = self.dropped.values().all(|count| (1..=u64::from(u32::MAX)).contains(count));
        let is_canonical = self.section_len() > 0 && self.encode_section() == bytes;
        keep_bytes <= VERSIONS_BYTES_MAX && has_valid_counts && is_canonical
    }

    /// Adds the next version of a snapshot. Returns whether it can follow the present ones.
    pub(super) fn load(&mut self, version: Version) -> bool {
        let position = version.position;
        let is_newest = self.newest().is_none_or(|newest| newest < position);
        let last_of_key = self.by_key.get(&version.key).pop();
        let is_of_new_entry = last_of_key.is_none_or(|last| last.position.revision < position.revision);
        if !is_newest || !is_of_new_entry {
            return false;
        }

        let surplus = self.insert(version);
        surplus.is_none() && self.bytes <= self.keep_bytes
    }

    /// Whether the section of a snapshot fits its versions.
    pub(super) fn is_consistent(&self) -> bool {
        self.dropped.keys().all(|revision| self.has_any_of(*revision))
    }
}
