//! The unanimous founding of a cluster by the hosts of a `--join` list, while hosts lose their disks.
//!
//! Greetings may be stale, so a node's founders may name each other host by any ID that the host has ever had. Founders
//! matter only when a node campaigns, votes or counts votes. A node gets them at that moment, and a follower drops them
//! afterwards. That reaches the same elections with far fewer states.
//!
//! The rules are those of every scenario: one leader per term, one committed entry per index, and no failed assertion. A
//! second cluster breaks them with its first entry. The observer forgets a cluster only when no disk has any entry left.
//!
//! One thing is assumed about time: the messages of a lost node do not outlast the pause between the greeting of its
//! successor and the founding. Otherwise a leader of a cluster that has lost all its entries could still reach a host of
//! the next cluster, in a term that both have used.

use std::sync::Arc;

use keva::node::raft::members::Configuration;
use keva::node::raft::message::Message;
use keva::node::raft::quorum::majority;
use keva::node::raft::types::{ClusterId, Index, NodeId, RoleName, Term};

use crate::cluster::{Action, Cluster, State, position};
use crate::members::member;
use crate::node::{Node, WAIT_TIME_MS};

/// The hosts of the list.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Hosts {
    /// For each host, the IDs that it has had. The last one is the current one.
    ids: Arc<Vec<Vec<NodeId>>>,
    /// How many hosts are past their turn to lose a disk before the next campaign. 0: no disk was just lost.
    passed: usize,
}

impl Hosts {
    pub(crate) fn new(ids: impl Iterator<Item = NodeId>) -> Hosts {
        Hosts { ids: Arc::new(ids.map(|id| vec![id]).collect()), passed: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(crate) fn is_lost(&self, id: NodeId) -> bool {
        self.ids.iter().any(|ids| ids.contains(&id) && ids.last() != Some(&id))
    }

    fn current(&self) -> impl Iterator<Item = NodeId> {
        self.ids.iter().filter_map(|ids| ids.last().copied())
    }

    /// Whether `earlier` was on the same host before `id`.
    fn precedes(&self, earlier: NodeId, id: NodeId) -> bool {
        self.ids.iter().any(|ids| ids.iter().skip_while(|it| **it != earlier).skip(1).any(|it| *it == id))
    }

    /// IDs are random, and the lowest one campaigns. So a new ID may be below or above all others.
    fn new_ids(&self) -> [NodeId; 2] {
        let all = || self.ids.iter().flatten().map(|id| id.0);
        [all().min().map(|id| id - 1), all().max().map(|id| id + 1)].map(|id| NodeId(id.expect("a host")))
    }

    /// All founders that greetings can suggest to this node.
    fn lists(&self, own: NodeId) -> Vec<Vec<NodeId>> {
        self.ids.iter().filter(|ids| !ids.contains(&own)).fold(vec![vec![own]], |lists, ids| {
            lists.iter().flat_map(|list| ids.iter().map(move |id| [&list[..], &[*id]].concat())).collect()
        })
    }
}

/// What may happen to hosts, in addition to messages, elections and crashes:
///
/// - `Ready`: a node without entries gets these founders, and then acts.
/// - `Lose`: a host loses its disk, and starts again with a new ID.
pub(crate) fn host_actions(state: &State, actions: &mut Vec<Action>) {
    let (budget, hosts) = (state.budget, &state.hosts);
    // Until a campaign names the successor, a lost node only looks silent. So disks are lost right before a campaign, in
    // the order of the hosts. Before the first campaign, a loss would only rename a node.
    if budget.disks > 0 && budget.foundings > 0 && state.nodes.iter().any(|node| node.raft.term() > Term(0)) {
        for id in hosts.current().skip(hosts.passed) {
            actions.extend(hosts.new_ids().map(|successor| Action::Lose(id, successor)));
        }
    }
    for id in hosts.current().filter(|id| is_empty(state.node(*id)) && budget.foundings > 0) {
        let lists = hosts.lists(id).into_iter();
        actions.extend(lists.map(|list| Action::Ready(list, Box::new(Action::Timeout(id)))));
    }
    if hosts.passed > 0 {
        return;
    }
    for envelope in state.wire.messages() {
        let lists = || hosts.lists(envelope.to).into_iter();
        let lists: Vec<Vec<NodeId>> = match envelope.message {
            _ if !is_empty(state.node(envelope.to)) => Vec::new(),
            // A voter only looks at the first founder. It is ready whenever some greetings would make it grant.
            Message::RequestVote { .. } => {
                Vec::from_iter(lists().find(|list| list.iter().min() == Some(&envelope.from)))
            }
            Message::RequestVoteResponse { .. } => lists().collect(),
            _ => Vec::new(),
        };
        for action in budget.endings().iter().map(|ending| Action::Deliver(envelope.clone(), *ending)) {
            actions.extend(lists.iter().map(|list| Action::Ready(list.clone(), Box::new(action.clone()))));
            actions.extend(lists.is_empty().then_some(action));
        }
    }
    for id in hosts.current() {
        let node = state.node(id);
        if !is_empty(node) && !node.raft.is_leader() && budget.elections > 0 {
            actions.push(Action::Timeout(id));
        }
        if budget.crashes > 0 {
            actions.push(Action::Crash(id));
        }
    }
}

impl Cluster {
    /// Carries out one of these actions. `None` when it has no effect.
    pub(crate) fn act_on_host(&self, before: &State, action: &Action) -> Option<State> {
        let id = action.node();
        let (mut state, action) = match action {
            Action::Lose(_, successor) => return Some(lose(before, id, *successor)),
            Action::Ready(list, action) => (self.act(&ready(before, id, list), action)?, &**action),
            _ => (self.act(before, action)?, action),
        };
        if matches!(action, Action::Timeout(_)) {
            if state.node(id).raft.term() == before.node(id).raft.term() {
                return None;
            }
            state.hosts.passed = 0;
            let budget = &mut state.budget;
            *(if is_empty(before.node(id)) { &mut budget.foundings } else { &mut budget.elections }) -= 1;
        }
        if state.node(id).raft.role() == RoleName::Follower && is_empty(state.node(id)) {
            Arc::make_mut(&mut state.nodes[position(id)]).set_founders(None);
        }
        Some(state)
    }
}

fn lose(before: &State, id: NodeId, successor: NodeId) -> State {
    let mut state = before.clone();
    state.budget.disks -= 1;
    let host = before.hosts.current().position(|it| it == id).expect("the node has a host");
    Arc::make_mut(&mut state.hosts.ids)[host].push(successor);
    state.hosts.passed = host + 1;
    Arc::make_mut(&mut state.nodes[position(id)]).erase();
    state.wire.retain(|envelope| envelope.to != id);
    if state.nodes.iter().all(|node| is_empty(node)) {
        state.observer.forget_cluster();
    }
    state
}

/// The state in which the pause has passed, and the node has these founders and a cluster ID of its own.
fn ready(before: &State, id: NodeId, list: &[NodeId]) -> State {
    let mut state = before.clone();
    let members = list.iter().map(|id| member(*id, WAIT_TIME_MS)).collect();
    let founders = Configuration::new(ClusterId(id.0), None, members);
    Arc::make_mut(&mut state.nodes[position(id)]).set_founders(Some(founders));
    state.wire.retain(|envelope| !list.iter().any(|id| before.hosts.precedes(envelope.from, *id)));
    state
}

fn is_empty(node: &Node) -> bool {
    node.raft.last_index() == Index(0)
}

/// A first entry is committed.
pub(crate) fn is_founded(state: &State) -> bool {
    !state.observer.committed.is_empty()
}

/// A cluster is founded with a host that has lost a disk before.
pub(crate) fn is_founded_after_loss(state: &State) -> bool {
    state.nodes.iter().filter(|node| node.raft.commit_index() > Index(0)).any(|node| {
        node.raft.configuration().voters().any(|id| state.hosts.ids.iter().any(|ids| ids[1..].contains(&id)))
    })
}

/// A cluster is founded after another one has lost all disks that had its entries.
pub(crate) fn is_founded_again(state: &State) -> bool {
    state.observer.has_lost_cluster && is_founded(state)
}

/// A majority of the hosts has voted for a second cluster, while a disk of the first one is left.
pub(crate) fn has_majority_for_second(state: &State) -> bool {
    let new = || state.hosts.current().filter(|id| is_empty(state.node(*id)));
    let votes = |candidate| new().filter(|id| state.node(*id).raft.vote() == Some(candidate)).count();
    is_founded(state) && new().any(|id| votes(id) >= majority(state.hosts.ids.len()))
}
