//! The versions with their costs, and the rule for which of them goes next.
//!
//! Each change gets the summaries of the version's key, and keeps them up to date. So the caller looks a key up
//! once, although a write usually adds one version to it and drops another.

use std::collections::BTreeMap;

use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::kv::versions::earlier::{Earlier, EarlierSet};
use crate::node::kv::versions::index::{Summaries, Summary};
use crate::node::kv::versions::list::{Place, VersionList};
use crate::node::raft::types::Index;

/// Two kinds of versions are dropped first while they use more than `1 / SHARES` of the budget each: those that record
/// a key's creation, and those before a key's last replaced value.
const SHARES: u64 = 8;

/// The memory that the old versions of keys may use, in bytes.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::kv) struct Budget {
    pub(in crate::node::kv) without_repeats: u64,
    pub(super) with_repeats: u64,
}

/// All that is known of the versions, except for the index by key.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Ledger {
    pub(super) list: VersionList,
    /// The number of dropped versions of each log entry that still has some versions left.
    pub(super) dropped: BTreeMap<Index, u64>,
    /// The memory charged for all versions, except those of writes that changed nothing.
    pub(super) bytes: u64,
    pub(super) repeat_bytes: u64,
    creation_bytes: u64,
    earlier: EarlierSet,
}

fn row_of(position: Position, summaries: &Summaries) -> usize {
    summaries.iter().position(|summary| summary.position == position).expect("each version has a summary")
}

impl Ledger {
    pub(super) fn fits(&self, budget: Budget) -> bool {
        self.bytes <= budget.without_repeats && self.bytes + self.repeat_bytes <= budget.with_repeats
    }

    /// The position of the version to drop next. `None` if the versions fit in the budget.
    #[inline(always)]
    pub(super) fn next_to_drop(&mut self, budget: Budget) -> Option<Position> {
        if self.fits(budget) {
            return None;
        }

        let share = budget.without_repeats / SHARES;
        let position = if self.bytes <= budget.without_repeats {
            self.list.oldest_of(VersionKind::Repeat)
        } else if self.creation_bytes > share {
            self.list.oldest_of(VersionKind::Creation)
        } else if self.earlier.bytes() > share {
            self.earlier.next_to_drop()
        } else {
            self.list.oldest()
        };
        Some(position.expect("only versions have a cost"))
    }

    /// Adds the newest version.
    pub(super) fn push(&mut self, version: &Version, summaries: &mut Summaries) {
        let summary = Summary::of(version);
        let old = Earlier::of(summaries);
        summaries.push(summary);
        self.earlier.replace(old, Earlier::of(summaries));

        let cost = u64::from(summary.cost);
        match summary.kind {
            VersionKind::Creation => {
                self.bytes += cost;
                self.creation_bytes += cost;
            }
            VersionKind::Replacement => self.bytes += cost,
            VersionKind::Repeat => self.repeat_bytes += cost,
        }
        self.list.push(version);
    }

    pub(super) fn remove(&mut self, place: Place, position: Position, summaries: &mut Summaries) {
        let old = Earlier::of(summaries);
        let summary = summaries.remove(row_of(position, summaries));
        self.earlier.replace(old, Earlier::of(summaries));

        let cost = u64::from(summary.cost);
        match summary.kind {
            VersionKind::Creation => {
                self.bytes -= cost;
                self.creation_bytes -= cost;
            }
            VersionKind::Replacement => self.bytes -= cost,
            VersionKind::Repeat => self.repeat_bytes -= cost,
        }
        self.list.remove(place);
    }

    /// Removes a version, and counts it as lost.
    pub(super) fn drop_at(&mut self, position: Position, applying: Index, summaries: &mut Summaries) {
        let place = self.list.place_of(position);
        self.count_loss(place, position.revision, applying);
        self.remove(place, position, summaries);
    }

    /// Adds the newest version, and removes the key's version at `repeat`, which records a write that changed nothing.
    pub(super) fn push_over(&mut self, repeat: Position, version: &mut Version, summaries: &mut Summaries) {
        let first = self.list.get(self.list.place_of(repeat)).kept();
        version.date_back_to(first.expect("a repeat has an item"));
        // In the other order, each repeat of a single key would free a chunk and allocate the next.
        self.push(version, summaries);
        self.drop_at(repeat, version.position.revision, summaries);
    }

    /// Updates the count of dropped versions of the entry `revision`, before its version at `place` is dropped. The
    /// count is deleted with the entry's last version, unless the entry is still being applied and may add more. The
    /// version of a write that changed nothing is not counted, because there is nothing to undo.
    pub(super) fn count_loss(&mut self, place: Place, revision: Index, applying: Index) {
        let keeps_count = revision == applying || self.list.has_neighbour_of(place, revision);
        if !keeps_count {
            self.dropped.remove(&revision);
        } else if self.list.get(place).kind() != VersionKind::Repeat {
            *self.dropped.entry(revision).or_default() += 1;
        }
    }

    /// Removes the old value from a version, by replacing the version with `without_value`.
    pub(super) fn forget(&mut self, place: Place, without_value: &Version, summaries: &mut Summaries) {
        let row = row_of(without_value.position, summaries);
        self.bytes -= u64::from(summaries[row].cost) - without_value.cost();

        let old = Earlier::of(summaries);
        summaries[row] = Summary::of(without_value);
        self.earlier.replace(old, Earlier::of(summaries));
        self.list.forget(place, without_value);
    }
}
