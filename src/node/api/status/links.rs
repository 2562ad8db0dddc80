//! Computes how missing links between the voters reduce the number of failures that the cluster survives.
//!
//! A cluster certainly survives if a majority of healthy voters is left in which each is linked to each. One
//! voter that reaches a majority is not enough: its log may be too old to win an election.

use std::ops::Range;

use crate::common::limits::NODES_MAX;
use crate::node::api::status::view::{Member, NodeView};

/// Voters, with one bit for each.
type VoterSet = u16;

const _: () = assert!(NODES_MAX < VoterSet::BITS as usize, "each voter has one bit");

/// The pairs of running voters that lack a link, at least in one direction.
pub(super) fn missing_links<'a>(view: &NodeView<'a>) -> Vec<[&'a str; 2]> {
    let is_running_voter = |member: &&Member<'_>| member.votes && member.is_up();
    let running: Vec<&Member<'a>> = view.members.iter().filter(is_running_voter).collect();

    let mut pairs = Vec::new();
    for (position, one) in running.iter().enumerate() {
        for other in &running[position + 1..] {
            if !one.is_linked_with(other) {
                let mut pair = [one.identity, other.identity];
                pair.sort_unstable();
                pairs.push(pair);
            }
        }
    }
    pairs
}

/// How many more voters may fail, whichever they are.
pub(super) fn failures_tolerated(view: &NodeView<'_>) -> usize {
    let healthy: Vec<&Member<'_>> = view.voters().filter(|voter| voter.counts()).take(NODES_MAX).collect();
    let all_sets: Range<VoterSet> = 0..1 << healthy.len();

    let quorum = view.quorum();
    let is_majority = |set: &VoterSet| set.count_ones() as usize == quorum;
    let majorities = all_sets.clone().filter(is_majority);
    let linked: Vec<VoterSet> = majorities.filter(|set| is_fully_linked(&healthy, *set)).collect();

    let is_fatal = |lost: &VoterSet| linked.iter().all(|majority| majority & lost != 0);
    let fewest_fatal = all_sets.filter(is_fatal).map(VoterSet::count_ones).min().unwrap_or(0);
    fewest_fatal.saturating_sub(1) as usize
}

fn is_fully_linked(voters: &[&Member<'_>], set: VoterSet) -> bool {
    let positions = (0..voters.len()).filter(|position| set & (1 << position) != 0);
    positions.clone().all(|one| {
        let mut later = positions.clone().filter(|other| *other > one);
        later.all(|other| voters[one].is_linked_with(voters[other]))
    })
}
