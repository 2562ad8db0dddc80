//! The recent changes to keys, in log order, for watches.
//!
//! Each change has a sequence number, counted from 1 in each process. Sequence numbers are local to a node,
//! while revisions are the same across the cluster. All changes of one entry have the same revision. The last
//! of them is marked, so a reader knows when it has the whole entry. An entry yields at most one change per
//! key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::Drain;

use crate::kv::attribution::Attribution;
use crate::kv::item::Item;
use crate::kv::range::KeyRange;
use crate::raft::types::Index;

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
}

impl Change {
    /// The size that counts towards limits, in bytes: the struct, its key, its value and its content type.
    fn bytes(&self) -> usize {
        let content = match &self.kind {
            ChangeKind::Put(item) => item.bytes(),
            ChangeKind::Delete | ChangeKind::Expire => 0,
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
}

impl Changes {
    /// Resets the list for the next entry.
    pub(super) fn clear(&mut self) {
        /// Most entries change a few keys, and should not allocate for that.
        const CAPACITY_KEPT: usize = 4;
        self.list.clear();
        self.list.shrink_to(CAPACITY_KEPT);
        self.bytes = 0;
    }

    /// Adds a change. It replaces an earlier one of the same key: a grant follows the deletion that freed it.
    pub(super) fn push(&mut self, change: Change) {
        self.bytes = self.bytes.saturating_add(change.bytes());
        match self.list.binary_search_by(|earlier| earlier.key.cmp(&change.key)) {
            Ok(position) => self.list[position] = change,
            Err(position) => self.list.insert(position, change),
        }
        if self.is_over_limit() {
            self.list = Vec::new();
        }
    }

    /// Takes the changes of the completed entry. Returns `None` if they exceeded the limit.
    pub(super) fn take(&mut self) -> Option<Drain<'_, Change>> {
        let is_over_limit = self.is_over_limit();
        self.bytes = 0;
        if let Some(last) = self.list.last_mut() {
            last.is_last = true;
        }

        if is_over_limit {
            return None;
        }
        Some(self.list.drain(..))
    }

    fn is_over_limit(&self) -> bool {
        self.bytes_max.is_some_and(|bytes_max| self.bytes > bytes_max)
    }
}

/// The changes of recent entries, limited by their total size in bytes.
#[derive(Debug)]
pub struct History {
    changes: VecDeque<Change>,
    /// The sequence number of the first element of `changes`.
    first: u64,
    bytes: usize,
    bytes_max: usize,
    /// Every change above this revision is in `changes`.
    floor: Index,
}

impl History {
    /// An empty history that starts after revision `floor`.
    #[must_use]
    pub fn new(floor: Index, bytes_max: usize) -> History {
        History { changes: VecDeque::new(), first: 1, bytes: 0, bytes_max, floor }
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
        self.changes.extend(changes);
    }

    /// Drops the changes up to the last one that has a value of a key in the range. Returns how many changes
    /// it has looked at.
    pub fn forget(&mut self, range: &KeyRange) -> usize {
        let count = self.changes.len();
        let has_value =
            |change: &&Change| matches!(change.kind, ChangeKind::Put(_)) && range.contains(&change.key);
        let Some(last) = self.changes.iter().rfind(has_value) else { return count };

        let revision = last.revision;
        while self.floor < revision {
            self.drop_oldest();
        }
        count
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

    /// Drops all changes, and restarts after revision `floor`. Used when a snapshot has replaced the state,
    /// or when an entry had too many changes to keep.
    pub fn clear(&mut self, floor: Index) {
        self.first = self.next_number();
        self.changes.clear();
        self.bytes = 0;
        self.floor = floor;
    }

    /// The sequence number of the next change.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The sequence number of the oldest change, or [`History::next_number`] if the history is empty.
    #[must_use]
    pub fn first_number(&self) -> u64 {
        self.first
    }

    /// The revision after which the history is complete.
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
