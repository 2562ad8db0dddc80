//! Majorities, compared with their definition for every small cluster.

use std::collections::BTreeMap;

use keva::common::limits::NODES_MAX;
use keva::node::raft::quorum::{VoteResult, majority, reached_by_majority, vote_result};
use keva::node::raft::types::NodeId;

/// Voters with IDs that are neither small nor contiguous, like real ones.
fn voters(count: usize) -> Vec<NodeId> {
    (1..=count as u64).map(|node| NodeId(node.wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect()
}

/// One character per voter: `y` granted, `n` refused, `_` no response.
fn result_of(text: &str) -> VoteResult {
    let voters = voters(text.len());
    let heard = voters.iter().zip(text.chars()).filter(|(_, vote)| *vote != '_');
    let votes: BTreeMap<NodeId, bool> = heard.map(|(voter, vote)| (*voter, vote == 'y')).collect();
    vote_result(voters.into_iter(), &votes)
}

/// Every way to give each of `count` voters one of `choices`.
fn every(count: usize, choices: usize) -> impl Iterator<Item = Vec<usize>> {
    (0..choices.pow(count as u32)).map(move |mut number| {
        (0..count)
            .map(|_| {
                let digit = number % choices;
                number /= choices;
                digit
            })
            .collect()
    })
}

/// Whether `members` contains a majority of the voters, found by trying every subset.
fn contains_a_majority(count: usize, members: &[bool]) -> bool {
    (0..1_u32 << count).any(|set| {
        let is_majority = 2 * set.count_ones() as usize > count;
        is_majority && (0..count).all(|voter| set & (1 << voter) == 0 || members[voter])
    })
}

/// The definition: the largest value such that the voters with at least that much contain a majority. All clusters of
/// up to six nodes, all orders of four values.
#[test]
fn commits_of_all_small_clusters() {
    let mut count = 0;
    for size in 1..=6 {
        for values in every(size, 4) {
            let has = |least: usize| values.iter().map(|value| *value >= least).collect::<Vec<_>>();
            let expected = (0..4).filter(|least| contains_a_majority(size, &has(*least))).max();
            assert_eq!(Some(reached_by_majority(&mut values.clone())), expected, "{values:?}");
            count += 1;
        }
    }
    assert_eq!(count, 4 + 16 + 64 + 256 + 1024 + 4096);
}

/// The definition: a vote is won when the granting voters contain a majority, and lost when every majority has a
/// refusing voter. All clusters of up to seven nodes, all states of the vote.
#[test]
fn votes_of_all_small_clusters() {
    for size in 1..=NODES_MAX.min(7) {
        for votes in every(size, 3) {
            let text: String = votes.iter().map(|vote| ['_', 'y', 'n'][*vote]).collect();
            let said = |chars: &[char]| text.chars().map(|vote| chars.contains(&vote)).collect::<Vec<_>>();
            let expected = if contains_a_majority(size, &said(&['y'])) {
                VoteResult::Won
            } else if contains_a_majority(size, &said(&['y', '_'])) {
                VoteResult::Pending
            } else {
                VoteResult::Lost
            };
            assert_eq!(result_of(&text), expected, "{text}");
        }
    }
}

/// Any two majorities share a voter, and a set with one voter less is not a majority.
#[test]
fn majorities_overlap() {
    for size in 1..=NODES_MAX {
        let needed = majority(size);
        assert!(2 * needed > size && 2 * (needed - 1) <= size, "{size}");
        let sets = || (0..1_u32 << size).filter(|set| set.count_ones() as usize == needed);
        assert!(sets().all(|left| sets().all(|right| left & right != 0)), "{size}");
    }
}
