//! The versions of all keys, and which of them goes first when they exceed their budget.
//!
//! The version that matters is usually the last one of a quiet key. Two kinds of versions must not push it
//! out: the *creations* of an import, and the *earlier* versions of busy keys, which are those that have a
//! newer version with a replaced item. So each of these kinds goes first while it has more than an eighth of
//! the budget. Otherwise the oldest of all goes. The eighth keeps room for them, so that a new key has a
//! history even after a mass deletion has filled the budget.
//!
//! | module | subject |
//! |---|---|
//! | `ledger` | the costs, and that rule; `earlier` ranks the busy keys |
//! | `list` | the versions by position, in the chunks of `chunk` |
//! | `index` | the versions by key |
//! | `format` | their bytes; `stored` reads a version with or without them |

mod chunk;
mod earlier;
pub(super) mod format;
mod index;
mod ledger;
pub(super) mod list;
mod max_set;
pub(super) mod stored;

use std::ops::{Bound, RangeBounds as _};

use crate::kv::version::{Position, Version, VersionLimits};
use crate::kv::versions::index::VersionIndex;
use crate::kv::versions::ledger::Ledger;
use crate::kv::versions::list::{FrozenVersions, Place};
use crate::kv::versions::stored::StoredVersion;
use crate::limits::{KEY_VERSIONS_MAX, VERSIONS_BYTES_DEFAULT, VERSIONS_BYTES_MAX};
use crate::raft::types::Index;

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
    ledger: Ledger,
    by_key: VersionIndex,
}

impl Default for Versions {
    fn default() -> Versions {
        Versions {
            keep_bytes: VERSIONS_BYTES_DEFAULT,
            limits: VersionLimits::default(),
            ledger: Ledger::default(),
            by_key: VersionIndex::default(),
        }
    }
}

impl Versions {
    /// All versions, oldest first. Their unpacked copies stay in memory, so this is meant for tests and
    /// simulators.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.ledger.list.unpacked()
    }

    /// The versions of one key, oldest first. Like [`Versions::iter`], it is meant for tests and simulators.
    pub fn of(&self, key: &str) -> impl DoubleEndedIterator<Item = &Version> {
        let list = &self.ledger.list;
        self.positions_of(key).map(|position| list.unpacked_at(list.place_of(position)))
    }

    /// The positions of one key's versions, oldest first.
    pub(super) fn positions_of(&self, key: &str) -> impl DoubleEndedIterator<Item = Position> + use<> {
        self.by_key.get(key).into_iter().map(|summary| summary.position)
    }

    /// All versions, oldest first.
    pub(super) fn stored(&self) -> impl Iterator<Item = StoredVersion<'_>> {
        self.ledger.list.iter()
    }

    /// A copy of the oldest version.
    pub(crate) fn first(&self) -> Option<Version> {
        self.stored().next().map(StoredVersion::unpack)
    }

    /// The number of versions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.ledger.list.len()
    }

    /// The cost of all versions, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.ledger.bytes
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
        self.ledger.dropped.get(&revision).copied().unwrap_or(0)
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

    /// The versions in a range, newest first.
    pub(super) fn within(
        &self,
        range: (Bound<Position>, Bound<Position>),
    ) -> impl Iterator<Item = StoredVersion<'_>> {
        let newest = match range.end_bound() {
            Bound::Included(end) | Bound::Excluded(end) => *end,
            Bound::Unbounded => Position::last_of(Index(u64::MAX)),
        };
        self.ledger
            .list
            .back_from(newest)
            .skip_while(move |version| range.end_bound() == Bound::Excluded(&version.position()))
            .take_while(move |version| range.contains(&version.position()))
    }

    pub(super) fn at(&self, position: Position) -> StoredVersion<'_> {
        self.ledger.list.get(self.ledger.list.place_of(position))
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

    // ---- changes --------------------------------------------------------------------------------

    pub(super) fn set_limits(&mut self, limits: VersionLimits) {
        let is_limit = |bytes: &u64| *bytes != NO_LIMIT;
        self.limits.memory_bytes = limits.memory_bytes.filter(is_limit);
        self.limits.disk_bytes = limits.disk_bytes.filter(is_limit);
    }

    /// The position for another version of the entry that is being applied.
    pub(super) fn next_position(&self, revision: Index) -> Position {
        match self.ledger.list.newest() {
            Some(newest) if newest.revision == revision => Position { revision, number: newest.number + 1 },
            _ => Position::first_of(revision),
        }
    }

    /// Adds the newest version. The key loses its oldest one if it has too many. This also begins the
    /// work of [`Versions::trim`], as long as that concerns the same key, and returns how many that has dropped.
    ///
    /// An entry that has filled the budget alone keeps its first versions. So the rest of a mass deletion is
    /// quick.
    pub(super) fn push(&mut self, version: &Version, budget: u64) -> usize {
        let applying = version.position.revision;
        let has_only_own = self.ledger.list.oldest().is_none_or(|oldest| oldest.revision == applying);
        if has_only_own && self.ledger.bytes + version.cost() > budget {
            *self.ledger.dropped.entry(applying).or_default() += 1;
            return 0;
        }

        let mut count = 0;
        self.by_key.update(version.key.as_bytes(), |summaries| {
            self.ledger.push(version, summaries);
            if summaries.len() > KEY_VERSIONS_MAX {
                self.ledger.drop_at(summaries[0].position, applying, summaries);
            }
            while let Some(position) = self.ledger.next_to_drop(budget)
                && summaries.iter().any(|summary| summary.position == position)
            {
                self.ledger.drop_at(position, applying, summaries);
                count += 1;
            }
        });
        count
    }

    /// Removes and returns the version that the entry which is being applied has given this key already.
    pub(super) fn take_back(&mut self, key: &str, applying: Index) -> Option<Version> {
        if self.ledger.list.newest()?.revision != applying {
            return None;
        }
        let position = self.by_key.get(key).last()?.position;
        if position.revision != applying {
            return None;
        }
        let place = self.ledger.list.place_of(position);
        let version = self.ledger.list.get(place).unpack();
        self.remove(place, position);
        Some(version)
    }

    /// Removes the replaced value from a version.
    pub(super) fn forget(&mut self, position: Position) {
        let place = self.ledger.list.place_of(position);
        let stored = self.ledger.list.get(place);
        if !stored.has_item() {
            return;
        }
        let version = stored.unpack().without_value();
        self.by_key
            .update(version.key.as_bytes(), |summaries| self.ledger.forget(place, &version, summaries));
    }

    /// Drops versions until they fit in the budget, but at most `max`. Returns how many it has dropped.
    pub(super) fn trim(&mut self, budget: u64, applying: Index, max: usize) -> usize {
        let mut count = 0;
        while count < max
            && let Some(position) = self.ledger.next_to_drop(budget)
        {
            let place = self.ledger.list.place_of(position);
            self.ledger.count_loss(place, position.revision, applying);
            self.remove(place, position);
            count += 1;
        }
        count
    }

    /// Call this when an entry is applied completely.
    pub(super) fn end_entry(&mut self, revision: Index) {
        if self.ledger.dropped.contains_key(&revision) && !self.ledger.list.has_any_of(revision) {
            self.ledger.dropped.remove(&revision);
        }
    }

    /// Frees at most `max` versions of a state that is no longer used.
    pub(super) fn free(&mut self, max: usize) {
        for _ in 0..max {
            let Some(position) = self.ledger.list.newest() else { return };
            self.remove(self.ledger.list.place_of(position), position);
        }
    }

    fn remove(&mut self, place: Place, position: Position) {
        let key = self.ledger.list.get(place).key().to_vec();
        self.by_key.update(&key, |summaries| self.ledger.remove(place, position, summaries));
    }

    // ---- snapshots ------------------------------------------------------------------------------

    /// The size of all versions in a snapshot, in bytes.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        self.ledger.list.snapshot_bytes()
    }

    /// All versions, oldest first, for a snapshot.
    pub(super) fn freeze(&self) -> FrozenVersions {
        self.ledger.list.freeze()
    }

    /// The length of [`Versions::encode_section`].
    pub(super) fn section_len(&self) -> usize {
        let has_defaults =
            self.keep_bytes == VERSIONS_BYTES_DEFAULT && self.limits == VersionLimits::default();
        if has_defaults && self.ledger.dropped.is_empty() {
            return 0;
        }
        size_of::<u64>() * (SETTINGS_NUMBERS + 2 * self.ledger.dropped.len())
    }

    /// All but the versions themselves, as numbers: the size to keep, the two limits, and then each entry that
    /// has lost versions with their number.
    pub(super) fn encode_section(&self) -> Vec<u8> {
        let VersionLimits { memory_bytes, disk_bytes } = self.limits;
        let settings = [self.keep_bytes, memory_bytes.unwrap_or(NO_LIMIT), disk_bytes.unwrap_or(NO_LIMIT)];
        let dropped = self.ledger.dropped.iter().flat_map(|(revision, count)| [revision.0, *count]);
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
        self.ledger.dropped = pairs.iter().map(|&[revision, count]| (Index(revision), count)).collect();

        let has_valid_counts =
            self.ledger.dropped.values().all(|count| (1..=u64::from(u32::MAX)).contains(count));
        let is_canonical = self.section_len() > 0 && self.encode_section() == bytes;
        keep_bytes <= VERSIONS_BYTES_MAX && has_valid_counts && is_canonical
    }

    /// Adds the next version of a snapshot. Returns whether it can follow the present ones.
    pub(super) fn load(&mut self, version: &Version) -> bool {
        let position = version.position;
        let is_newest = self.ledger.list.newest().is_none_or(|newest| newest < position);
        let summaries = self.by_key.get(&version.key);
        let is_of_new_entry = summaries.last().is_none_or(|last| last.position.revision < position.revision);
        if !is_newest || !is_of_new_entry || summaries.len() == KEY_VERSIONS_MAX {
            return false;
        }

        self.by_key.update(version.key.as_bytes(), |summaries| self.ledger.push(version, summaries));
        self.ledger.bytes <= self.keep_bytes
    }

    /// Whether the section of a snapshot fits its versions.
    pub(super) fn is_consistent(&self) -> bool {
        self.ledger.dropped.keys().all(|revision| self.ledger.list.has_any_of(*revision))
    }
}
