//! Membership changes. In a real cluster, the next configuration depends on which nodes answer, and since when. The
//! model allows every such situation at any time.
//!
//! Conversations replace single messages: two nodes connect, exchange all their messages, and disconnect. Messages to
//! other nodes are lost. A late or repeated message then has the same effect as an earlier conversation. The scenarios
//! without membership changes explore each message.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use keva::node::raft::members::Configuration;
use keva::node::raft::message::Envelope;
use keva::node::raft::quorum::majority;
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::Storage;
use keva::node::raft::types::{NodeId, Term};

use crate::cluster::{Action, Cluster, State, position};
use crate::disk::Disk;
use crate::node::{Ending, Node};

impl Cluster {
    pub(crate) fn has_changes(&self) -> bool {
        self.budget.lists > 0
    }

    /// What may happen in a cluster whose members change:
    ///
    /// - `Elect`: these nodes elect a leader. Any of them that leads is restarted first.
    /// - `Meet`: a leader brings a member up to date.
    /// - `Reconsider`: a leader writes the next configuration, if one is due while at most one node is silent, or when an
    ///   operator removes a node. With an `heir`, the leader loses power before its sync, and only the heir has the entry.
    pub(crate) fn changes(&self, state: &State, actions: &mut Vec<Action>) {
        let is_alive = |id: &NodeId| Some(*id) != self.dead;
        for node in state.nodes.iter().filter(|node| is_alive(&node.raft.id())) {
            let (leader, list) = (node.raft.id(), node.raft.configuration());
            let others: Vec<NodeId> = list.voters().filter(|it| *it != leader && is_alive(it)).collect();
            let needed = majority(list.voters().count()) - usize::from(list.is_voter(leader));
            let voters = groups(&others).into_iter().filter(|voters| voters.len() == needed);
            let voters = voters.filter(|voters| self.may_elect(state, leader, voters));
            actions.extend(voters.map(|voters| Action::Elect(leader, voters)));
            if !node.raft.is_leader() {
                continue;
            }
            let peers: Vec<NodeId> = node.raft.peers().map(|(peer, _)| peer).filter(is_alive).collect();
            actions.extend(peers.iter().map(|peer| Action::Meet(leader, *peer)));
            if state.budget.lists == 0 {
                continue;
            }
            let has_successor = |peer: &&NodeId| {
                let name = list.get(**peer).map(|member| &member.name);
                let all = || list.members().iter().chain(&self.newcomers);
                all().any(|other| other.id != **peer && Some(&other.name) == name)
            };
            let silent = peers.iter().filter(has_successor).map(|peer| (Some(*peer), None));
            let leaving =
                list.members().iter().filter(|member| self.dead.is_none_or(|dead| member.id == dead));
            let leaving = leaving.map(|member| (None, Some(member.id)));
            let heirs = peers.iter().copied().map(Some).filter(|_| state.budget.crashes > 0);
            let heirs: Vec<Option<NodeId>> = heirs.chain([None]).collect();
            for (silent, leaving) in silent.chain(leaving).chain([(None, None)]) {
                let all =
                    heirs.iter().map(|heir| Action::Reconsider { leader, silent, leaving, heir: *heir });
                actions.extend(all);
            }
        }
    }

    /// Whether the bounds leave a term for an election in this group.
    fn may_elect(&self, state: &State, candidate: NodeId, voters: &[NodeId]) -> bool {
        let latest = voters.iter().map(|voter| state.node(*voter).raft.term()).max().unwrap_or_default();
        let own = state.node(candidate).raft.term();
        self.campaigns.iter().any(|(id, term)| *id == candidate && *term >= latest && *term > own)
    }

    /// Carries out one of these actions. `None` when it has no effect.
    pub(crate) fn change(&self, before: &State, action: &Action) -> Option<State> {
        let mut state = before.clone();
        let own = action.node();
        match action {
            Action::Elect(_, voters) => {
                depose(&mut state.nodes, voters);
                depose(&mut state.nodes, &[own]);
                let is_elected = elect(&mut state.nodes, own, voters);
                if !is_elected || !self.campaigns.contains(&(own, state.node(own).raft.term())) {
                    return None;
                }
            }
            Action::Meet(_, peer) => {
                let sent = Arc::make_mut(&mut state.nodes[position(own)]).reconnect(Ending::Whole);
                converse(&mut state.nodes, sent, &[own, *peer], |_| false);
                if !state.node(own).raft.is_leader() {
                    return None;
                }
            }
            Action::Reconsider { silent, leaving, heir, .. } => {
                let applicants = self.newcomers.iter().filter(|it| before.node(it.id).is_new()).cloned();
                let silent: Vec<NodeId> = silent.iter().chain(&self.dead).copied().collect();
                let node = Arc::make_mut(&mut state.nodes[position(own)]);
                if !node.reconsider(&silent, applicants, *leaving) {
                    return None;
                }
                if !is_sound_step(before.node(own).raft.configuration(), node.raft.configuration(), &silent) {
                    state.observer.broken =
                        Some(String::from("a newcomer's vote lets the next failure stop the cluster"));
                }
                state.budget.lists -= 1;
                if let Some(heir) = heir {
                    state.budget.crashes -= 1;
                    let sent = node.reconnect(Ending::CrashBeforeSync);
                    converse(&mut state.nodes, sent, &[*heir], |_| false);
                }
            }
            _ => unreachable!("only the other scenarios deliver single messages"),
        }
        let changed = state.nodes.iter_mut().zip(&before.nodes).filter(|(node, old)| !Arc::ptr_eq(node, old));
        changed.for_each(|(node, _)| Arc::make_mut(node).part());
        let rafts: Vec<&Raft<Disk>> = state.nodes.iter().map(|node| &node.raft).collect();
        state.observer.observe(&rafts);
        Some(state)
    }
}

/// Whether the old voters that answer are a majority without the new voters. If the number of voters becomes even,
/// another one must be ready to follow. A single voter is exempt: it depends on one of its two new voters.
fn is_sound_step(before: &Configuration, after: &Configuration, silent: &[NodeId]) -> bool {
    let count = after.voters().count();
    let is_larger = count > before.voters().count() && before.voters().count() > 1;
    let there = before.voters().filter(|voter| !silent.contains(voter)).count();
    let follows = |count: usize| count % 2 == 1 || after.members().iter().any(|it| it.may_vote && !it.votes);
    !is_larger || there >= majority(count) && follows(count)
}

/// Whether a leader can be elected after all leaders have crashed and at most one disk is lost. This is required only
/// if the remaining nodes are a majority of every configuration that one of them uses.
pub(crate) fn can_go_on(state: &State) -> bool {
    let mut all: Vec<NodeId> = state.nodes.iter().map(|node| node.raft.id()).collect();
    let mut nodes = state.nodes.clone();
    depose(&mut nodes, &all);
    // Try the node with the newest log first.
    all.sort_by_key(|id| {
        let disk = nodes[position(*id)].raft.storage();
        Reverse((disk.term(disk.last_index()), disk.last_index()))
    });
    groups(&all).iter().filter(|left| left.len() + 1 >= all.len()).all(|left| {
        let lists = left.iter().map(|id| nodes[position(*id)].raft.configuration());
        let lists: Vec<&Configuration> = lists.filter(|list| !list.members().is_empty()).collect();
        let is_enough = |list: &&Configuration| {
            list.voters().filter(|voter| left.contains(voter)).count() >= majority(list.voters().count())
        };
        let can_win = |candidate: &NodeId| elect(&mut nodes.clone(), *candidate, left);
        lists.is_empty() || !lists.iter().all(is_enough) || left.iter().any(can_win)
    })
}

/// Restarts every leader in the group.
fn depose(nodes: &mut [Arc<Node>], group: &[NodeId]) {
    for id in group {
        let node = &mut nodes[position(*id)];
        if node.raft.is_leader() {
            Arc::make_mut(node).restart();
        }
    }
}

/// The candidate asks these nodes until it leads, or learns no later term from their refusals. Returns whether it leads.
fn elect(nodes: &mut [Arc<Node>], candidate: NodeId, voters: &[NodeId]) -> bool {
    let group: Vec<NodeId> = voters.iter().copied().chain([candidate]).collect();
    let mut term = Term(0);
    while nodes[position(candidate)].raft.term() > term {
        let node = Arc::make_mut(&mut nodes[position(candidate)]);
        term = node.raft.term();
        node.at_deadline();
        let sent = node.finish(Ending::Whole).sent;
        converse(nodes, sent, &group, |nodes| nodes[position(candidate)].raft.is_leader());
        if nodes[position(candidate)].raft.is_leader() {
            return true;
        }
    }
    false
}

/// Delivers messages between these nodes until none are left.
fn converse(
    nodes: &mut [Arc<Node>],
    sent: Vec<Envelope>,
    group: &[NodeId],
    is_over: impl Fn(&[Arc<Node>]) -> bool,
) {
    let mut sent = VecDeque::from(sent);
    while let Some(envelope) = sent.pop_front().filter(|_| !is_over(nodes)) {
        if group.contains(&envelope.to) {
            let node = Arc::make_mut(&mut nodes[position(envelope.to)]);
            node.step(envelope);
            sent.extend(node.finish(Ending::Whole).sent);
        }
    }
}

/// All subsets of a few nodes.
fn groups(nodes: &[NodeId]) -> Vec<Vec<NodeId>> {
    let group = |mask: u32| (0..).zip(nodes).filter(move |(bit, _)| mask >> bit & 1 == 1).map(|(_, id)| *id);
    (0..1 << nodes.len()).map(|mask| group(mask).collect()).collect()
}
