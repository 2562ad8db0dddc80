//! The *change buffer*: the recent changes to keys, in log order, for watches. `history_size` in keva.toml sets its size.
//!
//! Each change has a sequence number, counted from 1 in each process. Sequence numbers are local to a node,
//! while revisions are the same across the cluster. All changes of one entry have the same revision. The last
//! of them is marked, so a reader knows when it has the whole entry. An entry yields at most one change per
//! key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::Drain;

use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::Item;
use crate::node::kv::key_marks::{KeyMarks, Keys};
use crate::node::kv::range::KeyRange;
use crate::node::raft::types::Index;

/// The maximum number of gaps that the buffer remembers. A gap is a log entry whose changes were too many to
/// keep. When there is one gap more, the buffer is cut so that it begins after the oldest gap.
const GAPS_MAX: usize = 16;
/// The maximum number of bytes in the list of forgotten keys and prefixes whose values are still in the buffer. Above
/// this, one pass over the buffer erases all those values.
const FORGOTTEN_BYTES_MAX: usize = 128 << 10;

/// A change to one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The index of the entry.
    pub revision: Index,
    /// The key.
    pub key: Arc<str>,
    /// What happened.
    pub kind: ChangeKind,
    /// Who made the change, and when. An expiry has no attribution.
    pub attribution: Option<Attribution>,
    /// Whether this is the entry's last change.
    pub is_last: bool,
}

/// What happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// The key was set to this item.
    Put(Item),
    /// The key was deleted.
    Delete,
    /// The key expired.
    Expire,
    /// The key was set to a value that was forgotten since. No client gets this change: the key's watchers must
    /// restart.
    Forgotten,
    /// The buffer has freed the key and the value, and keeps only the sequence number. A later entry had too many
    /// changes to keep, in a range that includes the key, so its watchers must restart anyway.
    Erased,
}

impl Change {
    /// Frees the value of this change, and returns the bytes freed.
    fn forget(&mut self) -> usize {
        let bytes_before = self.bytes();
        self.kind = ChangeKind::Forgotten;
        bytes_before - self.bytes()
    }

    /// Frees the key and the value of this change, and returns the bytes freed.
    fn erase(&mut self) -> usize {
        let bytes_before = self.bytes();
        self.kind = ChangeKind::Erased;
        self.key = Arc::default();
        bytes_before - self.bytes()
    }

    /// The length of the new value, in bytes.
    pub(crate) fn value_len(&self) -> usize {
        match &self.kind {
            ChangeKind::Put(item) => item.value.len(),
            ChangeKind::Delete | ChangeKind::Expire | ChangeKind::Forgotten | ChangeKind::Erased => 0,
        }
    }

    /// The size that counts towards limits, in bytes: the struct, its key, its value and its content type.
    fn bytes(&self) -> usize {
        let content = match &self.kind {
            ChangeKind::Put(item) => item.bytes(),
            ChangeKind::Delete | ChangeKind::Expire | ChangeKind::Forgotten | ChangeKind::Erased => 0,
        };
        size_of::<Change>() + self.key.len() + content
    }
}

/// The changes of the last entry, until the caller takes them. They can be limited, because one entry may
/// delete millions of keys.
#[derive(Clone, Default, Debug)]
pub(super) struct Changes {
    list: Vec<Change>,
    /// The size of all changes of the entry, including discarded ones.
    pub(super) bytes: usize,
    /// If the changes exceed this size, all of them are discarded.
    pub(super) bytes_max: Option<usize>,
    /// The number of changes, including discarded ones.
    pub(super) count: usize,
    /// The lowest and the highest key of the discarded changes.
    discarded: Option<(Arc<str>, Arc<str>)>,
}

impl Changes {
    /// Resets the list for the next entry.
    pub(super) fn clear(&mut self) {
        /// The capacity that the list keeps between entries. Most entries change a few keys, and should not
        /// allocate for that.
        const CAPACITY_KEPT: usize = 4;
        self.list.clear();
        self.list.shrink_to(CAPACITY_KEPT);
        self.count = 0;
        self.discarded = None;
        self.bytes = 0;
    }

    /// Adds a change. It replaces an earlier one of the same key: a grant follows the deletion that freed it.
    pub(super) fn push(&mut self, change: Change) {
        self.bytes = self.bytes.saturating_add(change.bytes());
        self.count += 1;
        if let Some((lowest, highest)) = &mut self.discarded {
            if change.key > *highest {
                *highest = change.key;
            } else if change.key < *lowest {
                *lowest = change.key;
            }
            return;
        }

        match self.list.binary_search_by(|earlier| earlier.key.cmp(&change.key)) {
            Ok(position) => self.list[position] = change,
            Err(position) => self.list.insert(position, change),
        }
        if self.bytes_max.is_some_and(|bytes_max| self.bytes > bytes_max) {
            let list = std::mem::take(&mut self.list);
            self.discarded = Some((Arc::clone(&list[0].key), Arc::clone(&list[list.len() - 1].key)));
        }
    }

    /// Takes the changes of the completed entry. Returns `None` if they exceeded the limit.
    pub(super) fn take(&mut self) -> Option<Drain<'_, Change>> {
        let is_over_limit = self.discarded.is_some() && self.bytes > 0;
        self.bytes = 0;
        if let Some(last) = self.list.last_mut() {
            last.is_last = true;
        }

        if is_over_limit {
            return None;
        }
        Some(self.list.drain(..))
    }

    pub(super) fn take_discarded_range(&mut self) -> Option<KeyRange> {
        let (lowest, highest) = self.discarded.take()?;
        Some(KeyRange {
            start: Some(lowest.to_string()),
            end: Some(format!("{highest}\0")),
            ..KeyRange::default()
        })
    }
}

/// The changes of recent entries, limited by their total size in bytes.
#[derive(Debug)]
pub struct RecentChanges {
    changes: VecDeque<Change>,
    /// The sequence number of the first element of `changes`.
    first: u64,
    bytes: usize,
    bytes_max: usize,
    /// Every change above this revision is in `changes`, except those of `gaps`.
    floor: Index,
    /// The entries that had too many changes to keep, oldest first, each with the range of its keys.
    gaps: VecDeque<(Index, KeyRange)>,
    /// The keys that were forgotten since the last [`RecentChanges::erase_forgotten`], and when.
    forgotten: KeyMarks,
}

impl RecentChanges {
    /// An empty history that starts after revision `floor`.
    #[must_use]
    pub fn new(floor: Index, bytes_max: usize) -> RecentChanges {
        RecentChanges {
            changes: VecDeque::new(),
            first: 1,
            bytes: 0,
            bytes_max,
            floor,
            gaps: VecDeque::new(),
            forgotten: KeyMarks::default(),
        }
    }

    /// Adds the changes of one entry, in key order. If the limit is exceeded, the oldest changes are dropped,
    /// one whole entry at a time. If this entry alone exceeds the limit, its changes are dropped too.
    ///
    /// # Panics
    /// When the changes have different revisions, or are not newer than all earlier ones.
    pub fn push(&mut self, changes: impl IntoIterator<Item = Change> + AsRef<[Change]>) {
        let list = changes.as_ref();
        let Some(last) = list.last() else { return };
        let revision = last.revision;
        let newest = self.changes.back().map_or(self.floor, |change| change.revision);
        assert!(revision > newest, "changes must come in log order");
        let is_one_entry = list.iter().all(|change| change.revision == revision);
        assert!(is_one_entry, "all changes must be of one entry");

        let bytes: usize = list.iter().map(Change::bytes).sum();
        if bytes > self.bytes_max {
            self.clear(revision);
            self.first += list.len() as u64;
            return;
        }

        while self.bytes > self.bytes_max - bytes {
            self.drop_oldest();
        }
        self.bytes += bytes;
        // A ring touches all of its capacity in time, so doubling it would waste up to half.
        if self.changes.capacity() - self.changes.len() < list.len() {
            self.changes.reserve_exact(list.len().max(self.changes.len() / 8));
        }
        self.changes.extend(changes);
    }

    /// Hides from watchers the values that these keys had before `revision`. The values stay in memory until
    /// `erase_forgotten` runs, so that one pass over the buffer serves many calls.
    pub(crate) fn withhold(&mut self, keys: Keys<'_>, revision: Index) {
        self.forgotten.mark(keys, revision);
        if self.forgotten.bytes() > FORGOTTEN_BYTES_MAX {
            self.erase_forgotten();
        }
    }

    /// Whether a change must be hidden from clients because its value was forgotten.
    pub(crate) fn is_withheld(&self, change: &Change) -> bool {
        change.kind == ChangeKind::Forgotten || is_forgotten(change, &self.forgotten)
    }

    /// Frees the forgotten values, which `withhold` has only hidden from watchers.
    pub(crate) fn erase_forgotten(&mut self) {
        let forgotten = std::mem::take(&mut self.forgotten);
        if forgotten.bytes() == 0 {
            return;
        }
        for change in &mut self.changes {
            if is_forgotten(change, &forgotten) {
                self.bytes -= change.forget();
            }
        }
    }

    /// Records that the changes of an entry were too many to keep. All were in `range`.
    pub(crate) fn push_gap(&mut self, revision: Index, range: KeyRange) {
        if self.gaps.len() == GAPS_MAX
            && let Some((oldest, _)) = self.gaps.pop_front()
        {
            while self.changes.front().is_some_and(|change| change.revision < oldest) {
                self.drop_oldest();
            }
            self.floor = self.floor.max(oldest);
        }
        self.erase_range(&range);
        self.gaps.push_back((revision, range));
    }

    /// Frees the keys and values of the changes in `range`, after an entry changed too many keys there to record.
    /// Watchers of that range must restart, so none needs these changes. After a mass deletion, their small allocations
    /// would keep much more heap memory from being released.
    fn erase_range(&mut self, range: &KeyRange) {
        for change in &mut self.changes {
            if range.contains(&change.key) {
                self.bytes -= change.erase();
            }
        }
    }

    /// The revision of the newest gap: an entry that had too many changes to keep.
    pub(crate) fn last_gap(&self) -> Index {
        self.gaps.back().map_or(Index(0), |(revision, _)| *revision)
    }

    /// Whether changes in this range may be missing, because an entry after the revision `after` had too many to keep.
    pub(crate) fn has_gap(&self, after: Index, range: &KeyRange) -> bool {
        self.gaps.iter().any(|(revision, gap)| *revision > after && gap.overlaps(range))
    }

    /// The size of the changes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Drops the oldest changes up to the revision `last`, until at most `bytes` are left.
    pub(crate) fn shrink_to(&mut self, bytes: usize, last: Index) {
        if self.bytes <= bytes {
            return;
        }
        while self.bytes > bytes && self.changes.front().is_some_and(|change| change.revision <= last) {
            self.drop_oldest();
        }
        if self.changes.capacity() > 3 * self.changes.len() {
            self.changes.shrink_to_fit();
        }
    }

    /// Drops the changes of the oldest entry.
    fn drop_oldest(&mut self) {
        let oldest = self.changes.front().expect("a history with bytes has changes").revision;
        while let Some(change) = self.changes.pop_front_if(|change| change.revision == oldest) {
            self.bytes -= change.bytes();
            self.first += 1;
        }
        self.floor = oldest;
    }

    /// Drops all changes, and restarts after revision `floor`. Used when a snapshot has replaced the state.
    pub fn clear(&mut self, floor: Index) {
        self.first = self.next_number();
        self.changes.clear();
        self.bytes = 0;
        self.gaps.clear();
        self.floor = floor;
    }

    /// The sequence number of the next change.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The sequence number of the oldest change, or [`RecentChanges::next_number`] if the buffer is empty.
    #[must_use]
    pub fn first_number(&self) -> u64 {
        self.first
    }

    /// The revision after which the buffer is complete.
    #[must_use]
    pub fn floor(&self) -> Index {
        self.floor
    }

    /// The sequence number of the first change after `revision`. `None` if some changes after it were
    /// dropped.
    #[must_use]
    pub fn number_after(&self, revision: Index) -> Option<u64> {
        if revision < self.floor {
            return None;
        }
        let before = self.changes.partition_point(|change| change.revision <= revision);
        Some(self.first + before as u64)
    }

    /// The change with this sequence number. `None` if it was dropped or has not happened yet.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<&Change> {
        let offset = number.checked_sub(self.first)?;
        let offset = usize::try_from(offset).ok()?;
        self.changes.get(offset)
    }
}

fn is_forgotten(change: &Change, forgotten: &KeyMarks) -> bool {
    matches!(change.kind, ChangeKind::Put(_)) && forgotten.latest(&change.key) > Some(change.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_frees_the_older_changes_in_its_range() {
        let mut recent_changes = RecentChanges::new(Index(0), usize::MAX);
        for (key, revision) in [("a/1", 1), ("b/1", 2)] {
            let kind = ChangeKind::Expire;
            recent_changes.push([Change {
                revision: Index(revision),
                key: key.into(),
                kind,
                attribution: None,
                is_last: true,
            }]);
        }
        let bytes = recent_changes.bytes();
        recent_changes.push_gap(Index(3), KeyRange::prefix("a/"));

        let key_of = |number| &*recent_changes.get(number).expect("it keeps its number").key;
        assert_eq!([1, 2].map(key_of), ["", "b/1"]);
        assert_eq!((recent_changes.bytes(), recent_changes.floor()), (bytes - "a/1".len(), Index(0)));
    }

    #[test]
    fn only_the_earlier_values_of_forgotten_keys_are_withheld_and_freed() {
        let mut recent_changes = RecentChanges::new(Index(0), usize::MAX);
        for (key, revision) in [("a/1", Index(1)), ("b/1", Index(2)), ("a/1", Index(4))] {
            let value = Arc::from(&b"secret"[..]);
            let item = Item {
                value,
                content_type: None,
                revision,
                expires_at: None,
                lease: None,
                attribution: None,
            };
            let kind = ChangeKind::Put(item);
            recent_changes.push([Change {
                revision,
                key: key.into(),
                kind,
                attribution: None,
                is_last: true,
            }]);
        }
        let withheld = |recent_changes: &RecentChanges| {
            [1, 2, 3].map(|number| {
                recent_changes.is_withheld(recent_changes.get(number).expect("it keeps its number"))
            })
        };
        let bytes = recent_changes.bytes();

        recent_changes.withhold(Keys::Prefix("a/"), Index(3));
        assert_eq!(withheld(&recent_changes), [true, false, false]);
        recent_changes.erase_forgotten();
        assert_eq!(withheld(&recent_changes), [true, false, false]);
        assert_eq!(recent_changes.bytes(), bytes - "secret".len());
    }
}
