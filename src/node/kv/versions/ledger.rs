//! The versions with their costs, and the rule for which of them goes next.
//!
//! Each change gets the summaries of the version's key, and keeps them up to date. So the caller looks a key up
//! once, although a write usually adds one version to it and drops another.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::util::time::LogicalTime;
use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::kv::versions::accounts::{Accounts, SHARED_ACCOUNT, account_name};
use crate::node::kv::versions::earlier::Earlier;
use crate::node::kv::versions::index::{AccountId, Summaries, Summary};
use crate::node::kv::versions::list::{Place, VersionList};
use crate::node::kv::versions::losses::Losses;
use crate::node::raft::types::Index;

/// Two kinds of a writer's versions are dropped first while they have more than `1 / SHARES` of its bytes each: those
/// that record a key's creation, and those before a key's last replaced value.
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
    pub(super) accounts: Accounts,
    /// The versions whose value had a time to live, by its end.
    pub(super) deadlines: BTreeSet<(LogicalTime, Position)>,
    /// `None` below format level 6.
    pub(super) losses: Option<Losses>,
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
        let position = if self.bytes <= budget.without_repeats {
            self.list.oldest_repeat()
        } else {
            self.next_of_largest_account(budget)
        };
        Some(position.expect("only versions have a cost"))
    }

    fn next_of_largest_account(&mut self, budget: Budget) -> Option<Position> {
        let id = self.accounts.largest()?;
        let account = &mut self.accounts[id];
        let share = account.bytes().min(budget.without_repeats) / SHARES;
        if account.creation_bytes() > share {
            self.list.oldest_creation_of(id, &mut account.creations_from)
        } else if account.earlier.bytes() > share {
            account.earlier.next_to_drop()
        } else {
            self.list.oldest_of(id, &mut account.oldest_from)
        }
    }

    /// The name of the account that pays for a version.
    fn payer<'a>(&self, version: &'a Version) -> &'a str {
        if self.losses.as_ref().is_some_and(|losses| losses.since <= version.position.revision) {
            account_name(&version.attribution.writer)
        } else {
            SHARED_ACCOUNT
        }
    }

    /// Whether a full history has something to drop for this new version, besides other versions of its own entry.
    pub(super) fn can_displace(&mut self, version: &Version) -> bool {
        let applying = version.position.revision;
        let mut own_bytes = version.cost();
        if let Some(id) = self.accounts.find(self.payer(version)) {
            let is_first_of_entry = self.list.newest().is_some_and(|newest| newest.revision != applying);
            let account = &mut self.accounts[id];
            if is_first_of_entry
                || self.list.oldest_of(id, &mut account.oldest_from) < Some(Position::first_of(applying))
            {
                return true;
            }
            own_bytes += account.bytes();
        }
        self.accounts.largest().is_some_and(|largest| self.accounts[largest].bytes() > own_bytes)
    }

    /// Adds the newest version.
    pub(super) fn push(&mut self, version: &Version, summaries: &mut Summaries) {
        let kind = version.kind();
        let cost = version.cost();
        let account = self.accounts.add(self.payer(version), version.position, kind, cost);
        // The key's last replaced value becomes an earlier one.
        let ranked =
            if kind == VersionKind::Replacement { summaries.replacements().next_back() } else { None };
        self.rank_after(ranked, summaries, |summaries| summaries.push(Summary::of(version, account)));

        if kind == VersionKind::Repeat {
            self.repeat_bytes += cost;
        } else {
            self.bytes += cost;
        }
        if let Some(deadline) = version.deadline() {
            self.deadlines.insert((deadline, version.position));
        }
        self.list.push(version, account);
    }

    pub(super) fn remove(&mut self, place: Place, position: Position, summaries: &mut Summaries) {
        let row = summaries.row_of(position).expect("each version has a summary");
        let summary = summaries.get(row);
        // If the key's last replaced value goes, the one before it is no longer an earlier one.
        let ranked = if summary.kind == VersionKind::Replacement {
            let mut newest_first = summaries.replacements().rev();
            if newest_first.next() == Some(summary) { newest_first.next() } else { Some(summary) }
        } else {
            None
        };
        self.rank_after(ranked, summaries, |summaries| summaries.remove(row));

        let cost = u64::from(summary.cost);
        if summary.kind == VersionKind::Repeat {
            self.repeat_bytes -= cost;
        } else {
            self.bytes -= cost;
        }
        self.accounts.remove(summary.account, summary.kind, cost);
        self.cancel_deadline(place, position);
        self.list.remove(place);
    }

    /// Changes the summaries of a key, and ranks that key again in the account of the version `ranked`.
    #[inline(always)]
    fn rank_after(
        &mut self,
        ranked: Option<Summary>,
        summaries: &mut Summaries,
        change: impl FnOnce(&mut Summaries),
    ) {
        let account: Option<AccountId> = ranked.map(|summary| summary.account);
        let old = account.and_then(|account| Earlier::of(summaries, account));
        change(summaries);
        if let Some(account) = account {
            self.accounts[account].earlier.replace(old, Earlier::of(summaries, account));
        }
    }

    fn cancel_deadline(&mut self, place: Place, position: Position) {
        if !self.deadlines.is_empty()
            && let Some(deadline) = self.list.get(place).deadline()
        {
            self.deadlines.remove(&(deadline, position));
        }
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

    /// Notes that the version at `place`, of the entry `revision`, is about to be dropped. The version of a write that
    /// changed nothing is not counted, because there is nothing to undo.
    pub(super) fn count_loss(&mut self, place: Place, revision: Index, applying: Index) {
        let keeps_count = self.keep_or_delete_count(place, revision, applying);
        let version = self.list.get(place);
        if keeps_count && version.kind() != VersionKind::Repeat {
            *self.dropped.entry(revision).or_default() += 1;
        }
        if let Some(losses) = &mut self.losses
            && version.ends_key()
        {
            losses.add(version.key(), revision);
        }
    }

    /// Deletes an entry's count of dropped versions if the one at `place` is its last, unless the entry is still being
    /// applied and may add more. Returns whether the count stays.
    pub(super) fn keep_or_delete_count(&mut self, place: Place, revision: Index, applying: Index) -> bool {
        let keeps_count = revision == applying || self.list.has_neighbour_of(place, revision);
        if !keeps_count {
            self.dropped.remove(&revision);
        }
        keeps_count
    }

    /// Counts a version as lost that was never added.
    pub(super) fn count_skipped(&mut self, version: &Version) {
        let revision = version.position.revision;
        if !version.is_repeat() {
            *self.dropped.entry(revision).or_default() += 1;
        }
        if let Some(losses) = &mut self.losses
            && version.after.ends_key(version.kind())
        {
            losses.add(version.key.as_bytes(), revision);
        }
    }

    /// Removes the old value from a version, by replacing the version with `without_value`.
    pub(super) fn forget(&mut self, place: Place, without_value: &Version, summaries: &mut Summaries) {
        let row = summaries.row_of(without_value.position).expect("each version has a summary");
        let old = summaries.get(row);
        let freed_bytes = u64::from(old.cost) - without_value.cost();
        self.bytes -= freed_bytes;
        self.accounts.set_bytes(old.account, self.accounts[old.account].bytes() - freed_bytes);

        let new = Summary::of(without_value, old.account);
        self.rank_after(Some(old), summaries, |summaries| summaries.set(row, new));
        self.cancel_deadline(place, old.position);
        self.list.forget(place, without_value);
    }
}
