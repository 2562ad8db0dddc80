//! Ranks keys by the cost of their *earlier* versions, to choose which version is dropped. A version is
//! earlier if its key has a newer version with a replaced item.

use crate::common::limits::{KEY_VERSIONS_MAX, VALUE_BYTES_MAX};
use crate::node::kv::version::{Position, RANK_BITS};
use crate::node::kv::versions::index::{AccountId, Summaries};
use crate::node::kv::versions::max_set::MaxSet;

const _: () = assert!(KEY_VERSIONS_MAX * 2 * VALUE_BYTES_MAX <= u32::MAX as usize, "their cost has 32 bits");

/// The eviction priority of one key's earlier versions (those before its last replaced value). The high bits hold their
/// memory cost, and the low bits the position of the oldest. So the key with the highest cost loses a version first,
/// and a tie goes to the newer position. That is usually the key that was just written, whose memory is still in the
/// CPU cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Earlier(u128);

/// The eviction priorities of all keys in which one writer has *earlier* versions: those before the key's last replaced value.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct EarlierSet {
    keys: MaxSet<Earlier>,
    bytes: u64,
}

impl Earlier {
    /// The priority of those earlier versions of a key that belong to this account. `None` if it has none.
    pub(super) fn of(summaries: &Summaries, account: AccountId) -> Option<Earlier> {
        let mut replacements = summaries.replacements();
        replacements.next_back()?;

        let mut earlier = replacements.filter(|summary| summary.account == account);
        let oldest = earlier.next()?;
        let others_cost: u32 = earlier.map(|summary| summary.cost).sum();
        Some(Earlier(u128::from(oldest.cost + others_cost) << RANK_BITS | oldest.position.rank()))
    }

    fn cost(self) -> u64 {
        (self.0 >> RANK_BITS) as u64
    }
}

impl EarlierSet {
    /// The memory charged for all *earlier* versions, in bytes: those before each key's last replaced value.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn next_to_drop(&self) -> Option<Position> {
        self.keys.greatest().map(|earlier| Position::of_rank(earlier.0))
    }

    /// Replaces the eviction priority of one key. Call this when the versions of a key have changed.
    #[inline(always)]
    pub(super) fn replace(&mut self, old: Option<Earlier>, new: Option<Earlier>) {
        if let Some(old) = old {
            self.keys.remove(&old);
            self.bytes -= old.cost();
        }
        if let Some(new) = new {
            self.keys.insert(new);
            self.bytes += new.cost();
        }
    }
}
