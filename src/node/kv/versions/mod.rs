//! The versions of all keys, and which of them is dropped first when they exceed their budget. A *version*
//! records one change of a key, with the value that the change has replaced.
//!
//! A full history drops a version of the writer that has the most bytes in it. Below format level 6, all versions count
//! as those of one writer. The rest of this text is about the versions of that writer, and its part of the budget.
//!
//! The version that matters is usually the last one of a quiet key. Two kinds of versions must not push it
//! out: the *creations* of an import, and the *earlier* versions of busy keys, which are those that have a
//! newer version with a replaced item. So each of these kinds goes first while it has more than an eighth of
//! the budget. Otherwise the oldest of all goes. The eighth keeps room for them, so that a new key has a
//! history even after a mass deletion has filled the budget.
//!
//! So the last replaced values of all keys have at least three quarters of the budget. With keys of 30 bytes and
//! values of 100, a version costs 320 + 2 * 30 + 100 = 480 bytes: 8 MiB hold 17,400, and three quarters 13,100. That
//! many other keys must be overwritten or deleted to push one out. A job queue with one job per second does so in four
//! to five hours. Its keys should therefore have a TTL, because most changes of such keys leave no version.
//!
//! A permanent value is kept, even if a write with a TTL replaces it. A value with a TTL is kept only on request (see
//! `apply/key_changes.rs`), and only until it would have expired. The version of its deletion then goes too, because
//! nothing is left to undo.
//!
//! From format level 4, a write that changes nothing leaves a *repeat*. It has no value, and only says since when the
//! key has had its present one. The key's next version takes that over and removes the repeat, so the other versions
//! are as if no write had been repeated. Repeats do not count towards the budget. They may use its free part plus half
//! of its size, as far as memory and disks allow. The oldest goes first. A repeat costs 320 bytes and twice its key.
//! When one is dropped, the key's earlier values stay, but its history has a gap, which an undo does not cross.
//!
//! | module | subject |
//! |---|---|
//! | `ledger` | the costs, and that rule; `earlier` ranks the busy keys |
//! | `accounts` | the bytes of each writer |
//! | `losses` | the deletions that were dropped |
//! | `list` | the versions by position, in the chunks of `chunk` |
//! | `index` | the versions by key |
//! | `format` | their bytes; `stored` reads a version with or without them |

mod accounts;
mod chunk;
mod earlier;
pub(super) mod format;
mod index;
mod ledger;
pub(super) mod list;
mod losses;
mod max_set;
pub(super) mod stored;

use std::ops::{Bound, RangeBounds as _};

use arrayvec::ArrayVec;

use crate::common::limits::{
    EXPIRIES_MAX, KEY_BYTES_MAX, KEY_VERSIONS_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6, VERSIONS_BYTES_DEFAULT,
    VERSIONS_BYTES_MAX,
};
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Writer;
use crate::node::kv::version::{After, Position, Version, VersionKind, VersionLimits};
use crate::node::kv::versions::accounts::{SHARED_ACCOUNT, account_name};
use crate::node::kv::versions::index::{NUMBER_MAX, Summary, VersionIndex};
use crate::node::kv::versions::ledger::{Budget, Ledger};
use crate::node::kv::versions::list::{FrozenVersions, Place};
use crate::node::kv::versions::losses::Losses;
use crate::node::kv::versions::stored::StoredVersion;
use crate::node::raft::types::Index;

/// How many numbers the settings have in the section of a snapshot.
const SETTINGS_NUMBERS: usize = 3;
/// Encodes a limit that is not set in a snapshot. As a real limit, this value would have no effect.
const NO_LIMIT: u64 = u64::MAX;

/// All versions, with their settings.
#[derive(Clone, PartialEq, Debug)]
pub struct Versions {
    /// How many bytes of old versions the operator has chosen to keep.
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

/// The memory budget for old versions of keys when no node is short of memory or disk space.
fn budget_for(keep_bytes: u64) -> Budget {
    // The leader logs the limit of memory only when twice `keep_bytes` no longer fit, so this must be less.
    Budget { without_repeats: keep_bytes, with_repeats: keep_bytes + keep_bytes / 2 }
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
        self.by_key.get(key).into_positions()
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

    /// The cost of all versions that count towards the budget, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.ledger.bytes
    }

    /// The cost of the repeats, the versions of writes that changed nothing, in bytes.
    pub(super) fn repeat_bytes(&self) -> u64 {
        self.ledger.repeat_bytes
    }

    /// How many bytes of old versions the operator has chosen to keep.
    #[must_use]
    pub fn keep_bytes(&self) -> u64 {
        self.keep_bytes
    }

    /// The limits of memory and disk space that may lower the budget.
    #[must_use]
    pub fn limits(&self) -> VersionLimits {
        self.limits
    }

    /// How many versions of this log entry were dropped. The count is deleted with the entry's last version, so the
    /// result is 0 from then on.
    #[must_use]
    pub fn dropped_of(&self, revision: Index) -> u64 {
        self.ledger.dropped.get(&revision).copied().unwrap_or(0)
    }

    /// The first revision of format level 6, if the cluster has it.
    #[must_use]
    pub fn level_6_since(&self) -> Option<Index> {
        self.ledger.losses.as_ref().map(|losses| losses.since)
    }

    /// The newest revision at which this key may have had a deletion that the history lacks. `None` below level 6.
    #[must_use]
    pub fn lost_of_key(&self, key: &str) -> Option<Index> {
        self.ledger.losses.as_ref().map(|losses| losses.of_key(key))
    }

    /// Like [`Versions::lost_of_key`], for all keys with a prefix.
    #[must_use]
    pub fn lost_below(&self, prefix: &str) -> Option<Index> {
        self.ledger.losses.as_ref().map(|losses| losses.below(prefix.as_bytes()))
    }

    /// The earliest time at which a kept value would have expired.
    #[must_use]
    pub fn next_deadline(&self) -> Option<LogicalTime> {
        self.ledger.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The most bytes of `budget` that the versions of this token can get, or those of the clients without one.
    pub(super) fn room_of(&self, token: Option<&str>, budget: u64) -> u64 {
        let writer = token.map(Writer::from);
        self.ledger.accounts.room_of(writer.as_ref().map_or(SHARED_ACCOUNT, account_name), budget)
    }

    /// The maximum number of versions of one key.
    pub(super) fn per_key_max(&self) -> usize {
        if self.ledger.losses.is_some() { KEY_VERSIONS_MAX } else { KEY_VERSIONS_MAX_BELOW_LEVEL_6 }
    }

    /// The memory that versions may use while keys and waiters use `used_bytes`.
    pub(super) fn budget(&self, used_bytes: u64) -> Budget {
        let mut with_repeats = budget_for(self.keep_bytes).with_repeats;
        if let Some(memory_bytes) = self.limits.memory_bytes {
            with_repeats = with_repeats.min(memory_bytes.saturating_sub(used_bytes));
        }
        if let Some(disk_bytes) = self.limits.disk_bytes {
            with_repeats = with_repeats.min(disk_bytes);
        }
        Budget { without_repeats: with_repeats.min(self.keep_bytes), with_repeats }
    }

    pub(super) fn fit_in(&self, budget: Budget) -> bool {
        self.ledger.fits(budget)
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
        let versions =
            keys.flat_map(|(key, summaries)| summaries.into_positions().map(move |position| (key, position)));
        versions.skip_while(move |version| Some(*version) <= after)
    }

    /// How many keys with this prefix have versions.
    pub(super) fn count_keys_with_prefix(&self, prefix: &str) -> usize {
        self.by_key.count_with_prefix(prefix)
    }

    // ---- changes --------------------------------------------------------------------------------

    /// Applies the rules of format level 6 to the entries after `applied`, unless they apply already.
    pub(super) fn begin_level_6(&mut self, applied: Index) {
        // Until now, a key's last deletion was dropped only as the oldest version of all.
        let unknown_until = self.ledger.list.oldest().map_or(applied, |oldest| oldest.revision);
        self.ledger.losses.get_or_insert_with(|| Losses::new(applied.next(), unknown_until));
    }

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

    /// Adds the newest version, and drops the key's oldest one if the key has too many. Then it enforces the budget
    /// like [`Versions::trim`], but stops at the first version of another key. Returns how many versions it dropped for
    /// the budget.
    pub(super) fn push(&mut self, key: &str, mut version: Version, budget: Budget) -> usize {
        let applying = version.position.revision;
        if !self.admits(&version, budget) {
            self.drop_repeat(key, applying);
            self.ledger.count_skipped(&version);
            return 0;
        }

        let per_key_max = self.per_key_max();
        let mut count = 0;
        self.by_key.update(key.as_bytes(), |summaries| {
            match summaries.repeat() {
                Some(repeat) => self.ledger.push_over(repeat, &mut version, summaries),
                None => self.ledger.push(&version, summaries),
            }
            if summaries.len() > per_key_max && !version.is_repeat() {
                self.ledger.drop_at(summaries.get(0).position, applying, summaries);
            }
            while let Some(position) = self.ledger.next_to_drop(budget)
                && summaries.row_of(position).is_some()
            {
                self.ledger.drop_at(position, applying, summaries);
                count += 1;
            }
        });
        count
    }

    /// Whether a new version is to be stored. Once the versions of a single log entry fill all that their writer can get,
    /// its further versions are skipped. That keeps the rest of a mass deletion quick.
    fn admits(&mut self, version: &Version, budget: Budget) -> bool {
        let bytes = self.ledger.bytes + version.cost();
        if version.is_repeat() {
            return bytes <= budget.with_repeats;
        }
        bytes <= budget.without_repeats || self.ledger.can_displace(version)
    }

    /// Drops the key's repeat, the version of a write that changed nothing. Call this when a key is written
    /// or deleted without a version.
    pub(super) fn drop_repeat(&mut self, key: &str, applying: Index) {
        if self.ledger.repeat_bytes == 0 {
            return;
        }
        self.by_key.update(key.as_bytes(), |summaries| {
            if let Some(repeat) = summaries.repeat() {
                self.ledger.drop_at(repeat, applying, summaries);
            }
        });
    }

    /// Removes and returns the key's newest version, if the entry that is being applied has created it.
    pub(super) fn take_back(&mut self, key: &str, applying: Index) -> Option<Version> {
        if self.ledger.list.newest()?.revision != applying {
            return None;
        }
        let Summary { position, kind, .. } = self.by_key.get(key).last()?;
        if position.revision != applying || kind == VersionKind::Repeat {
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
        if !stored.has_item() || stored.kind() == VersionKind::Repeat {
            return;
        }
        let version = stored.unpack().without_value();
        self.by_key
            .update(version.key.as_bytes(), |summaries| self.ledger.forget(place, &version, summaries));
    }

    /// Removes up to `EXPIRIES_MAX` values that would have expired by `now`. Returns their number.
    pub(super) fn expire(&mut self, now: LogicalTime, applying: Index) -> usize {
        let mut count = 0;
        while count < EXPIRIES_MAX
            && let Some(&(deadline, position)) = self.ledger.deadlines.first()
            && deadline <= now
        {
            let place = self.ledger.list.place_of(position);
            if self.ledger.list.get(place).after() == After::Deleted {
                self.ledger.keep_or_delete_count(place, position.revision, applying);
                self.remove(place, position);
            } else {
                self.forget(position);
            }
            count += 1;
        }
        count
    }

    /// Drops versions until they fit in the budget, but at most `max`. Returns how many it has dropped.
    pub(super) fn trim(&mut self, budget: Budget, applying: Index, max: usize) -> usize {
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

    /// Forgets the entry's count of dropped versions if none of its versions is left. Call this when an entry
    /// is applied completely.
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
        let mut key = ArrayVec::<u8, KEY_BYTES_MAX>::new();
        key.try_extend_from_slice(self.ledger.list.get(place).key()).expect("keys are checked");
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

    /// Encodes the snapshot section that has everything but the versions themselves: the size to keep, the
    /// two limits, and then each entry that has lost versions, with their count.
    pub(super) fn encode_section(&self) -> Vec<u8> {
        let VersionLimits { memory_bytes, disk_bytes } = self.limits;
        let settings = [self.keep_bytes, memory_bytes.unwrap_or(NO_LIMIT), disk_bytes.unwrap_or(NO_LIMIT)];
        let dropped = self.ledger.dropped.iter().flat_map(|(revision, count)| [revision.0, *count]);
        settings.into_iter().chain(dropped).flat_map(u64::to_le_bytes).collect()
    }

    /// Loads the settings and counts from their snapshot section. Returns whether it is valid.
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

    /// The length of [`Versions::encode_losses`].
    pub(super) fn losses_len(&self) -> usize {
        self.ledger.losses.as_ref().map_or(0, Losses::encoded_len)
    }

    /// Encodes the snapshot section with the dropped deletions. It is empty below format level 6.
    pub(super) fn encode_losses(&self) -> Vec<u8> {
        self.ledger.losses.as_ref().map(Losses::encode).unwrap_or_default()
    }

    /// Loads the dropped deletions from the section of a snapshot up to `applied`. Returns whether it is valid.
    pub(super) fn load_losses(&mut self, bytes: &[u8], applied: Index) -> bool {
        self.ledger.losses = Losses::decode(bytes, applied);
        self.ledger.losses.is_some()
    }

    /// Adds the next version of a snapshot. Returns whether it can follow the present ones.
    pub(super) fn load(&mut self, version: &Version) -> bool {
        let position = version.position;
        let is_newest = self.ledger.list.newest().is_none_or(|newest| newest < position);
        let summaries = self.by_key.get(&version.key);
        let can_follow = summaries.last().is_none_or(|last| {
            last.position.revision < position.revision && last.kind != VersionKind::Repeat
        });
        let is_too_many = summaries.len() == self.per_key_max() && !version.is_repeat();
        if !is_newest || !can_follow || is_too_many || position.number > NUMBER_MAX {
            return false;
        }

        self.by_key.update(version.key.as_bytes(), |summaries| self.ledger.push(version, summaries));
        self.fit_in(budget_for(self.keep_bytes))
    }

    /// Checks a loaded snapshot: each entry that has a count of dropped versions must still have a version.
    pub(super) fn is_consistent(&self) -> bool {
        self.ledger.dropped.keys().all(|revision| self.ledger.list.has_any_of(*revision))
    }
}
