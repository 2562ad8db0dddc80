//! The latest changes of keys, in the order of the log, for those who follow them.
//!
//! Every change has a number, counted from 1 in the life of a process; numbers are a node's own, revisions are the
//! cluster's. All changes of one entry have its revision, and the last one of them says so: whoever got that one has
//! all of the entry. Changes of one entry to the same key are one change.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec::Drain;

use crate::kv::items::Item;
use crate::raft::types::Index;

/// One key's change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The index of the entry.
    pub revision: Index,
    /// The key.
    pub key: Arc<str>,
    /// What happened.
    pub kind: ChangeKind,
    /// Whether no further change of the same entry follows.
    pub is_last: bool,
}

/// What happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// It has this value.
    Put(Item),
    /// It was removed.
    Delete,
    /// Its life was over.
    Expire,
}

impl Change {
    /// What it is reckoned as: its own size, its key, its value and its type.
    fn bytes(&self) -> usize {
        let content = if let ChangeKind::Put(item) = &self.kind { item.bytes() } else { 0 };
        size_of::<Change>() + self.key.len() + content
    }
}

/// What the last entry changed, until somebody takes it. Bounded, if a bound was given: one entry may remove millions
/// of keys.
#[derive(Clone, Default, Debug)]
pub(super) struct Changes {
    list: Vec<Change>,
    /// Of all of them, also when they are not kept.
    pub(super) bytes: usize,
    /// More than this is not kept: what is beyond it takes all of its entry along.
    pub(super) bytes_max: Option<usize>,
}

impl Changes {
    /// The next entry begins.
    pub(super) fn clear(&mut self) {
        /// Most entries change a few keys, and should not allocate for that.
        const CAPACITY_KEPT: usize = 4;
        self.list.clear();
        self.list.shrink_to(CAPACITY_KEPT);
        self.bytes = 0;
    }

    /// Adds one, behind all others in the order of the keys.
    pub(super) fn push(&mut self, change: Change) {
        self.bytes = self.bytes.saturating_add(change.bytes());
        self.list.push(change);
        if self.are_too_many() {
            self.list = Vec::new();
        }
    }

    /// The entry is done. `None`: they are more than are kept.
    pub(super) fn take(&mut self) -> Option<Drain<'_, Change>> {
        let are_kept = !self.are_too_many();
        self.bytes = 0;
        if let Some(last) = self.list.last_mut() {
            last.is_last = true;
        }
        are_kept.then(|| self.list.drain(..))
    }

    fn are_too_many(&self) -> bool {
        self.bytes_max.is_some_and(|bytes_max| self.bytes > bytes_max)
    }
}

/// The changes of many entries. Bounded by the bytes of keys and values that it keeps.
#[derive(Debug)]
pub struct History {
    changes: VecDeque<Change>,
    /// The number of the first of `changes`.
    first: u64,
    bytes: usize,
    bytes_max: usize,
    /// Every change above this revision is in `changes`.
    floor: Index,
}

impl History {
    /// Nothing has happened since `floor`.
    #[must_use]
    pub fn new(floor: Index, bytes_max: usize) -> History {
        History { changes: VecDeque::new(), first: 1, bytes: 0, bytes_max, floor }
    }

    /// Adds the changes of one entry, all of the same revision, in the order of their keys. The oldest changes go when
    /// there are too many, whole entries at a time; even those of this entry when they alone are too many.
    ///
    /// # Panics
    /// When the changes are not of one entry, or of one that is not behind all others.
    pub fn push(&mut self, changes: impl IntoIterator<Item = Change> + AsRef<[Change]>) {
        let list = changes.as_ref();
        let Some(revision) = list.last().map(|change| change.revision) else { return };
        let newest = self.changes.back().map_or(self.floor, |change| change.revision);
        assert!(revision > newest, "changes come in the order of the log");
        let is_one = list.iter().all(|change| change.revision == revision);
        assert!(is_one, "changes are pushed entry by entry");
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

    /// Forgets the changes of the oldest entry that there is.
    fn drop_oldest(&mut self) {
        let oldest = self.changes.front().expect("bytes are those of changes").revision;
        while let Some(change) = self.changes.pop_front_if(|change| change.revision == oldest) {
            self.bytes -= change.bytes();
            self.first += 1;
        }
        self.floor = oldest;
    }

    /// What happened up to `floor` is not known: the state was replaced by a snapshot, or an entry had more changes
    /// than are kept.
    pub fn clear(&mut self, floor: Index) {
        self.first = self.next_number();
        self.changes.clear();
        self.bytes = 0;
        self.floor = floor;
    }

    /// The number that the next change will have.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// The number of the oldest change that is kept; [`History::next_number`] when none is.
    #[must_use]
    pub fn first_number(&self) -> u64 {
        self.first
    }

    /// Every change with a higher revision is kept.
    #[must_use]
    pub fn floor(&self) -> Index {
        self.floor
    }

    /// The number of the first change with a higher revision than `revision`. `None`: some of them are not kept.
    #[must_use]
    pub fn number_after(&self, revision: Index) -> Option<u64> {
        if revision < self.floor {
            return None;
        }
        let before = self.changes.partition_point(|change| change.revision <= revision);
        Some(self.first + before as u64)
    }

    /// A change by its number, `None` when it is not kept (any more, or yet).
    #[must_use]
    pub fn get(&self, number: u64) -> Option<&Change> {
        let offset = number.checked_sub(self.first)?;
        self.changes.get(usize::try_from(offset).ok()?)
    }
}
