//! The bytes that each writer has in the history. A full history drops a version of the writer with the most, so one
//! team's cleanup cannot erase the changes of another.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use crate::node::kv::attribution::Writer;
use crate::node::kv::version::{Position, VersionKind};
use crate::node::kv::versions::earlier::EarlierSet;
use crate::node::kv::versions::index::AccountId;
use crate::node::kv::versions::max_set::MaxSet;

/// The name of the account that all clients without a token share. It also has the versions from below format level 6.
pub(super) const SHARED_ACCOUNT: &str = "";

/// The versions of one writer.
#[derive(Clone, Debug)]
pub(super) struct Account {
    name: Writer,
    /// The number of versions, including repeats.
    count: usize,
    /// The cost of the versions, without repeats.
    bytes: u64,
    creation_bytes: u64,
    pub(super) earlier: EarlierSet,
    /// A lower bound on the position of the oldest version, at which a search begins.
    pub(super) oldest_from: Position,
    /// The same for the oldest creation.
    pub(super) creations_from: Position,
}

/// The accounts of all writers that have versions.
#[derive(Clone, Debug, Default)]
pub(super) struct Accounts {
    by_id: Vec<Option<Account>>,
    unused_ids: Vec<AccountId>,
    by_name: BTreeMap<Box<str>, AccountId>,
    /// The accounts by their bytes. A tie goes to the later name.
    ranking: MaxSet<(u64, Writer, AccountId)>,
}

/// The name of a writer's account. A client without a token is named by its address, and can have many.
pub(super) fn account_name(writer: &Writer) -> &str {
    if writer.is_address() { SHARED_ACCOUNT } else { writer }
}

impl Account {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn creation_bytes(&self) -> u64 {
        self.creation_bytes
    }
}

impl Accounts {
    pub(super) fn find(&self, name: &str) -> Option<AccountId> {
        self.by_name.get(name).copied()
    }

    /// The account with the most bytes.
    pub(super) fn largest(&self) -> Option<AccountId> {
        self.ranking.greatest().map(|(_, _, id)| *id)
    }

    /// The most bytes that this account can get of `budget`. Larger accounts shrink until they are equal to it.
    pub(super) fn room_of(&self, name: &str, budget: u64) -> u64 {
        let others = self.in_order().filter(|account| *account.name != *name);
        let mut others: Vec<u64> = others.map(Account::bytes).collect();
        others.sort_unstable();

        let mut left = budget;
        let mut claimants = others.len() as u64 + 1;
        for bytes in others {
            if bytes > left / claimants {
                break;
            }
            left -= bytes;
            claimants -= 1;
        }
        left / claimants
    }

    fn in_order(&self) -> impl Iterator<Item = &Account> {
        self.by_name.values().map(|id| &self[*id])
    }

    /// Counts a new version, and returns the number of its account.
    pub(super) fn add(&mut self, name: &str, position: Position, kind: VersionKind, cost: u64) -> AccountId {
        let id = self.find(name).unwrap_or_else(|| self.open(name, position));
        let account = &mut self[id];
        account.count += 1;
        // An entry that has lost its newest versions uses their positions again.
        account.oldest_from = account.oldest_from.min(position);
        if kind == VersionKind::Creation {
            account.creation_bytes += cost;
            account.creations_from = account.creations_from.min(position);
        }
        if kind != VersionKind::Repeat {
            self.set_bytes(id, self[id].bytes + cost);
        }
        id
    }

    /// Stops counting a version. An account is closed with its last one.
    pub(super) fn remove(&mut self, id: AccountId, kind: VersionKind, cost: u64) {
        let account = &mut self[id];
        account.count -= 1;
        if kind == VersionKind::Creation {
            account.creation_bytes -= cost;
        }
        if account.count == 0 {
            self.close(id);
        } else if kind != VersionKind::Repeat {
            self.set_bytes(id, self[id].bytes - cost);
        }
    }

    pub(super) fn set_bytes(&mut self, id: AccountId, bytes: u64) {
        let old_bytes = std::mem::replace(&mut self[id].bytes, bytes);
        let mut rank = (old_bytes, self[id].name.clone(), id);
        self.ranking.remove(&rank);
        rank.0 = bytes;
        self.ranking.insert(rank);
    }

    fn open(&mut self, name: &str, first: Position) -> AccountId {
        let id = self.unused_ids.pop().unwrap_or_else(|| {
            self.by_id.push(None);
            AccountId(u32::try_from(self.by_id.len() - 1).expect("each account has a version"))
        });
        let account = Account {
            name: name.into(),
            count: 0,
            bytes: 0,
            creation_bytes: 0,
            earlier: EarlierSet::default(),
            oldest_from: first,
            creations_from: first,
        };
        self.ranking.insert((0, account.name.clone(), id));
        self.by_name.insert(name.into(), id);
        self.by_id[id.0 as usize] = Some(account);
        id
    }

    fn close(&mut self, id: AccountId) {
        let Account { name, bytes, .. } = self.by_id[id.0 as usize].take().expect("the account is open");
        self.by_name.remove(&*name);
        self.ranking.remove(&(bytes, name, id));
        self.unused_ids.push(id);
    }
}

impl Index<AccountId> for Accounts {
    type Output = Account;

    fn index(&self, id: AccountId) -> &Account {
        self.by_id[id.0 as usize].as_ref().expect("each version has an open account")
    }
}

impl IndexMut<AccountId> for Accounts {
    fn index_mut(&mut self, id: AccountId) -> &mut Account {
        self.by_id[id.0 as usize].as_mut().expect("each version has an open account")
    }
}

/// Equality ignores where searches begin.
impl PartialEq for Account {
    fn eq(&self, other: &Account) -> bool {
        self.name == other.name
            && self.count == other.count
            && self.bytes == other.bytes
            && self.creation_bytes == other.creation_bytes
            && self.earlier == other.earlier
    }
}

/// Equality ignores the numbers of the accounts.
impl PartialEq for Accounts {
    fn eq(&self, other: &Accounts) -> bool {
        self.in_order().eq(other.in_order())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::Index;

    #[test]
    fn a_writer_can_take_what_smaller_ones_leave_and_an_equal_part_of_the_rest() {
        let mut accounts = Accounts::default();
        for (name, cost) in [("small", 100), ("large", 800), ("own", 50)] {
            accounts.add(name, Position::first_of(Index(1)), VersionKind::Replacement, cost);
        }
        assert_eq!([240, 1_000, 2_000].map(|budget| accounts.room_of("own", budget)), [80, 450, 1_100]);
    }
}
