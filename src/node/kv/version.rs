//! A version: the record of one change of one key, with what the key was before.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::{VERSION_DEADLINE_BYTES, VERSION_OVERHEAD_BYTES};
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::Item;
use crate::node::raft::types::Index;

/// How many bits [`Position::rank`] uses.
pub(super) const RANK_BITS: u32 = u64::BITS + u32::BITS;

/// One change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The key.
    pub key: Arc<str>,
    /// The revision of the change, and its place among all versions.
    pub position: Position,
    /// Who made the change, and when.
    pub attribution: Attribution,
    /// What the change has made of the key.
    pub after: After,
    /// What the change has replaced.
    pub before: Before,
}

/// The order of versions, from the oldest to the newest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    /// The entry that made the change.
    pub revision: Index,
    /// Orders the changes of one entry.
    pub number: u32,
}

/// What a key is after a change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum After {
    /// The change has deleted the key.
    Deleted,
    /// The write has left the value as it was.
    Unchanged,
    /// The key has a new value.
    Value {
        /// The length of the value.
        bytes: u32,
    },
    /// The key has a new value with a time to live. Below format level 6, that is a [`After::Value`] too.
    Expiring {
        /// The length of the value.
        bytes: u32,
    },
}

/// What a key was before a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Before {
    /// The change has created the key.
    Absent,
    /// The key had this item, from the item's revision until the change. An item with a time to live is kept only until
    /// that ends.
    Kept(Item),
    /// The key had an item with this revision, whose value is not kept: it had a time to live, was too large,
    /// or was forgotten.
    NotKept(Index),
}

/// The kinds of versions. Each has its own rule for when it is dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum VersionKind {
    Creation,
    /// The key was overwritten or deleted.
    Replacement,
    /// The latest of a series of writes that left the value unchanged. Its item has the revision and the attribution
    /// of the write before the series. It stores neither value nor content type, because the key still has those.
    Repeat,
}

impl After {
    /// Whether a version of this `kind` may be the last trace of a key that existed before it. An expiry leaves no version.
    pub(super) fn ends_key(self, kind: VersionKind) -> bool {
        matches!(self, After::Deleted | After::Expiring { .. }) && kind != VersionKind::Creation
    }
}

impl VersionKind {
    pub(super) const COUNT: usize = 3;
}

/// What the leader has logged about the space that the nodes have for versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VersionLimits {
    /// The memory that keys, waiters and versions may use together. `None`: there is plenty.
    pub memory_bytes: Option<u64>,
    /// The most bytes that old versions may use while a node's disk is full. `None`: no disk is full.
    pub disk_bytes: Option<u64>,
}

impl Position {
    /// The lowest position of an entry.
    #[must_use]
    pub(crate) fn first_of(revision: Index) -> Position {
        Position { revision, number: 0 }
    }

    /// The highest position of an entry.
    #[must_use]
    pub(crate) fn last_of(revision: Index) -> Position {
        Position { revision, number: u32::MAX }
    }

    /// The position as a single number that sorts in the same order, and is quicker to compare.
    pub(super) fn rank(self) -> u128 {
        u128::from(self.revision.0) << u32::BITS | u128::from(self.number)
    }

    /// The position whose rank is in the lowest [`RANK_BITS`].
    pub(super) fn of_rank(rank: u128) -> Position {
        Position { revision: Index((rank >> u32::BITS) as u64), number: rank as u32 }
    }
}

impl Version {
    /// What the version takes of the budget: its approximate memory, in bytes.
    #[must_use]
    pub fn cost(&self) -> u64 {
        let kept_bytes = self.kept().map_or(0, Item::bytes);
        let deadline_bytes = if self.deadline().is_some() { VERSION_DEADLINE_BYTES } else { 0 };
        // The index of the versions has a copy of the key.
        VERSION_OVERHEAD_BYTES + deadline_bytes + (2 * self.key.len() + kept_bytes) as u64
    }

    /// When the replaced value would have expired, if it is kept and had a time to live.
    #[must_use]
    pub fn deadline(&self) -> Option<LogicalTime> {
        self.kept()?.expires_at
    }

    /// The replaced item, if it is kept.
    #[must_use]
    pub fn kept(&self) -> Option<&Item> {
        match &self.before {
            Before::Kept(item) => Some(item),
            Before::Absent | Before::NotKept(_) => None,
        }
    }

    /// Whether the change has created its key.
    #[must_use]
    pub fn is_creation(&self) -> bool {
        matches!(self.before, Before::Absent)
    }

    /// Whether the change has written what the key had already. Then the kept item has no value.
    #[must_use]
    pub fn is_repeat(&self) -> bool {
        self.after == After::Unchanged
    }

    pub(super) fn kind(&self) -> VersionKind {
        if self.is_creation() {
            VersionKind::Creation
        } else if self.is_repeat() {
            VersionKind::Repeat
        } else {
            VersionKind::Replacement
        }
    }

    /// Converts this version to a [`VersionKind::Repeat`], the form for a write that left the value unchanged.
    pub(super) fn into_repeat(mut self) -> Version {
        self.after = After::Unchanged;
        if let Before::Kept(item) = &mut self.before {
            item.value = Arc::default();
            item.content_type = None;
        }
        self
    }

    /// Gives the replaced item the revision and the attribution of `first`. All writes since `first` had the
    /// same value.
    pub(super) fn date_back_to(&mut self, first: Item) {
        match &mut self.before {
            Before::Kept(item) => {
                item.revision = first.revision;
                item.attribution = first.attribution;
            }
            Before::NotKept(revision) => *revision = first.revision,
            Before::Absent => {}
        }
    }

    /// The same change without the replaced value.
    pub(super) fn without_value(mut self) -> Version {
        if let Before::Kept(item) = &self.before {
            self.before = Before::NotKept(item.revision);
        }
        self
    }
}
