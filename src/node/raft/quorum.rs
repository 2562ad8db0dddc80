//! Majority calculations, as pure functions.

use std::collections::BTreeMap;

use crate::node::raft::types::NodeId;

/// The state of an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VoteResult {
    /// A majority granted its vote.
    Won,
    /// So many voters refused that a majority is no longer possible.
    Lost,
    /// Not decided yet.
    Pending,
}

/// The smallest number of voters that is more than half of `voters`.
#[must_use]
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The largest value that a majority has reached, given each voter's value.
///
/// # Panics
/// When `values` is empty.
#[must_use]
pub fn reached_by_majority<T: Ord + Copy>(values: &mut [T]) -> T {
    assert!(!values.is_empty(), "a quorum needs at least one voter");
    values.sort_unstable();
    // This value and those after it are exactly a majority.
    values[values.len() - majority(values.len())]
}

/// Tallies `votes`. Votes from nodes that are not in `voters` do not count.
#[must_use]
pub fn vote_result(voters: impl Iterator<Item = NodeId>, votes: &BTreeMap<NodeId, bool>) -> VoteResult {
    let mut granted = 0;
    let mut refused = 0;
    let mut pending = 0;
    for voter in voters {
        match votes.get(&voter) {
            Some(true) => granted += 1,
            Some(false) => refused += 1,
            None => pending += 1,
        }
    }

    let needed = majority(granted + refused + pending);
    if granted >= needed {
        VoteResult::Won
    } else if granted + pending < needed {
        VoteResult::Lost
    } else {
        VoteResult::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster-size rows of etcd's majority tables: the value that more than half have reached.
    #[test]
    fn reached_by_more_than_half() {
        for (mut values, expected) in [
            (vec![5], 5),
            (vec![0, 5], 0),
            (vec![5, 7], 5),
            (vec![0, 0, 9], 0),
            (vec![1, 5, 9], 5),
            (vec![9, 1, 5], 5),
            (vec![5, 5, 5], 5),
            (vec![1, 2, 3, 4], 2),
            (vec![4, 4, 1, 1, 9], 4),
            (vec![100, 101, 102, 103, 104], 102),
        ] {
            assert_eq!(reached_by_majority(&mut values), expected, "{values:?}");
        }
    }

    /// Only voters count.
    #[test]
    fn only_votes_of_voters_count() {
        let voters = [NodeId(1), NodeId(2), NodeId(3)];
        let votes = |list: &[(u64, bool)]| list.iter().map(|(node, vote)| (NodeId(*node), *vote)).collect();
        assert_eq!(
            vote_result(voters.into_iter(), &votes(&[(1, true), (8, true), (9, true)])),
            VoteResult::Pending
        );
        assert_eq!(vote_result(voters.into_iter(), &votes(&[(1, true), (3, true)])), VoteResult::Won);
        assert_eq!(vote_result(voters.into_iter(), &votes(&[(1, true), (2, false)])), VoteResult::Pending);
        assert_eq!(
            vote_result(voters.into_iter(), &votes(&[(1, true), (2, false), (3, false)])),
            VoteResult::Lost
        );

        let four = [NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
        assert_eq!(vote_result(four.into_iter(), &votes(&[(1, true), (2, true)])), VoteResult::Pending);
        assert_eq!(vote_result(four.into_iter(), &votes(&[(1, false), (2, false)])), VoteResult::Lost);
    }
}
