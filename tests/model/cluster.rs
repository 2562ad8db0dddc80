//! A cluster as a model: its state, what may happen next, and what must always hold.

use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use keva::node::raft::members::{Configuration, Member};
use keva::node::raft::message::{Envelope, Message, ReadContext};
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::{Purpose, Storage};
use keva::node::raft::types::{EntryId, Index, NodeId, RoleName, Term};
use stateright::{Model, Property};

use crate::disk::{Bytes, Disk};
use crate::founding::{Hosts, host_actions};
use crate::membership;
use crate::node::{Ending, Node, Turn};
use crate::wire::Wire;

/// A unique context for the read that starts when this many are left.
fn context_of(reads_left: u8) -> ReadContext {
    ReadContext(100 - u64::from(reads_left))
}

/// A named predicate on a state.
pub(crate) type Sight = (&'static str, fn(&State) -> bool);

/// What may happen, and how often.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Budget {
    pub(crate) crashes: u8,
    pub(crate) proposals: u8,
    pub(crate) reads: u8,
    pub(crate) heartbeats: u8,
    /// How often a follower suspects the first leader. A node that has crashed suspects no more.
    pub(crate) suspicions: u8,
    /// How many configurations are written.
    pub(crate) lists: u8,
    /// With hosts: how many disks are lost, and how often nodes campaign without entries and with entries.
    pub(crate) disks: u8,
    pub(crate) foundings: u8,
    pub(crate) elections: u8,
}

impl Budget {
    pub(crate) fn endings(self) -> &'static [Ending] {
        if self.crashes > 0 { &[Ending::Whole, Ending::CrashBeforeSync] } else { &[Ending::Whole] }
    }
}

/// A small cluster and the bounds of what happens to it.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) disks: Vec<Disk>,
    /// With these members the cluster begins.
    pub(crate) founders: Configuration,
    /// The hosts of a `--join` list, if the cluster has one: see `founding`.
    pub(crate) hosts: Hosts,
    /// The other nodes, as they ask to join.
    pub(crate) newcomers: Vec<Member>,
    /// Which nodes may campaign, and for which terms.
    pub(crate) campaigns: Vec<(NodeId, Term)>,
    /// Whether pre-votes are exchanged. If not, every candidate gets a majority of them. That reaches a superset of the
    /// states, because pre-votes can only delay an election.
    pub(crate) pre_votes: bool,
    /// The leader at the start, if any. It leads the term after the one on the disks, with no messages in flight.
    pub(crate) leader: Option<NodeId>,
    /// This node is silent from the start, and is the only one that an operator removes.
    pub(crate) dead: Option<NodeId>,
    /// The nodes that may accept a write.
    pub(crate) writers: Vec<NodeId>,
    /// The nodes that may start reads.
    pub(crate) readers: Vec<NodeId>,
    pub(crate) budget: Budget,
    /// States that must be reachable, in addition to one with a leader.
    pub(crate) reachable: &'static [Sight],
}

/// The nodes, the messages and what an observer remembers.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) hosts: Hosts,
    pub(crate) wire: Wire,
    pub(crate) budget: Budget,
    pub(crate) observer: Observer,
}

/// The history that is needed to detect a contradiction later.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Observer {
    /// The leader of each term.
    leaders: Vec<Option<NodeId>>,
    /// Every entry that any node knew to be committed.
    pub(crate) committed: Vec<Bytes>,
    /// For each pending read: its node, its context, and the highest committed index when it began.
    pending_reads: Vec<(NodeId, ReadContext, Index)>,
    pub(crate) reads_done: u8,
    /// All disks that had a committed entry were lost.
    pub(crate) has_lost_cluster: bool,
    /// The rule that was broken.
    pub(crate) broken: Option<String>,
}

/// Something happens to one node, which then takes its turn.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Action {
    Deliver(Arc<Envelope>, Ending),
    Timeout(NodeId),
    Suspect(NodeId),
    Heartbeat(NodeId),
    Propose(NodeId),
    Read(NodeId),
    Crash(NodeId),
    /// These are described in `founding`.
    Ready(Vec<NodeId>, Box<Action>),
    Lose(NodeId, NodeId),
    /// These are described in `membership`.
    Elect(NodeId, Vec<NodeId>),
    Meet(NodeId, NodeId),
    Reconsider {
        leader: NodeId,
        silent: Option<NodeId>,
        leaving: Option<NodeId>,
        heir: Option<NodeId>,
    },
}

impl State {
    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[position(id)]
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.nodes.iter().for_each(|node| node.hash().hash(hasher));
        self.wire.hash().hash(hasher);
        (self.budget, &self.observer, &self.hosts).hash(hasher);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        let hashes = |state: &State| state.nodes.iter().map(|node| node.hash()).collect::<Vec<_>>();
        hashes(self) == hashes(other)
            && self.wire.hash() == other.wire.hash()
            && (self.budget, &self.observer, &self.hosts) == (other.budget, &other.observer, &other.hosts)
    }
}

pub(crate) fn position(id: NodeId) -> usize {
    id.0 as usize - 1
}

impl Cluster {
    fn has_early_elections(&self) -> bool {
        self.budget.suspicions > 0
    }

    /// The state after an election in which everything arrives, and what is late is lost.
    fn settled(&self, mut state: State, leader: NodeId) -> State {
        let mut next = self.act(&state, &Action::Timeout(leader));
        while let Some(reached) = next {
            state = reached;
            let mut arrivals =
                state.wire.messages().cloned().map(|message| Action::Deliver(message, Ending::Whole));
            next = arrivals.find_map(|arrival| self.act(&state, &arrival));
        }
        state.wire.retain(|_| false);
        state
    }

    /// Carries out an action on a copy. `None` when nothing changes.
    pub(crate) fn act(&self, before: &State, action: &Action) -> Option<State> {
        let id = action.node();
        let mut node = (*before.nodes[position(id)]).clone();
        let mut ending = Ending::Whole;
        let mut budget = before.budget;
        let mut pre_votes = Vec::new();
        match action {
            Action::Deliver(envelope, how) if self.has_early_elections() => {
                node.step_early((**envelope).clone());
                ending = *how;
            }
            Action::Suspect(_) => {
                pre_votes = node.suspect();
                budget.suspicions -= 1;
            }
            Action::Deliver(envelope, how) => {
                node.step((**envelope).clone());
                ending = *how;
            }
            Action::Timeout(_) if self.pre_votes => node.at_deadline(),
            Action::Timeout(_) => node.campaign(),
            Action::Heartbeat(_) => {
                node.at_deadline();
                budget.heartbeats -= 1;
            }
            Action::Propose(_) => {
                node.raft.propose(b"write", Purpose::Growth).ok()?;
                budget.proposals -= 1;
            }
            Action::Read(_) => {
                if !node.raft.read_index(context_of(budget.reads)) {
                    return None;
                }
                budget.reads -= 1;
            }
            Action::Crash(_) => node.restart(),
            Action::Elect(..) | Action::Meet(..) | Action::Reconsider { .. } => {
                return self.change(before, action);
            }
            Action::Ready(..) | Action::Lose(..) => unreachable!("only hosts do this"),
        }
        let crashes = ending == Ending::CrashBeforeSync || matches!(action, Action::Crash(_));
        budget.crashes -= u8::from(crashes);
        let Turn { mut sent, reads } = node.finish(ending);
        sent.extend(pre_votes);
        sent.retain(|envelope| {
            let is_wanted = self.pre_votes || !matches!(envelope.message, Message::PreVote { .. });
            let is_heard = !before.hosts.is_lost(envelope.to) && !is_dead(envelope, before.node(envelope.to));
            is_wanted && is_heard && !before.wire.has(envelope)
        });
        if sent.is_empty()
            && node.hash() == before.node(id).hash()
            && budget == before.budget
            && reads.is_empty()
        {
            return None;
        }
        let mut state = State { budget, ..before.clone() };
        sent.into_iter().for_each(|envelope| state.wire.send(envelope));
        // A repeated request would be another read, and their number is bounded.
        let is_request = |envelope: &Envelope| {
            let is_this = matches!(action, Action::Deliver(this, _) if **this == *envelope);
            is_this && matches!(envelope.message, Message::ReadIndex { .. })
        };
        state
            .wire
            .retain(|envelope| envelope.to != id || !(is_dead(envelope, &node) || is_request(envelope)));
        state.nodes[position(id)] = Arc::new(node);
        if crashes {
            state.observer.forget_reads(id);
        }
        if matches!(action, Action::Read(_)) {
            state.observer.begin_read(id, context_of(before.budget.reads));
        }
        for (context, index) in reads {
            state.observer.end_read(id, context, index);
        }
        let rafts: Vec<&Raft<Disk>> = state.nodes.iter().map(|node| &node.raft).collect();
        state.observer.observe(&rafts);
        Some(state)
    }
}

/// Whether a message can never affect its receiver again: it is a response for a past term, or for a role (candidate or
/// leader) that the receiver cannot have again in this term.
fn is_dead(envelope: &Envelope, receiver: &Node) -> bool {
    let (term, role) = (receiver.raft.term(), receiver.raft.role());
    let is_over = envelope.term < term;
    match envelope.message {
        Message::RequestVoteResponse { .. } => {
            is_over || (envelope.term == term && role != RoleName::Candidate)
        }
        Message::AppendEntriesResponse { .. }
        | Message::HeartbeatResponse { .. }
        | Message::InstallSnapshotResponse { .. } => {
            let is_follower = matches!(role, RoleName::Follower | RoleName::PreCandidate);
            is_over || (envelope.term == term && is_follower)
        }
        Message::PreVoteResponse { campaign_term, .. } => campaign_term <= term && envelope.term <= term,
        _ => false,
    }
}

impl Action {
    pub(crate) fn node(&self) -> NodeId {
        match self {
            Action::Deliver(envelope, _) => envelope.to,
            Action::Ready(_, action) => action.node(),
            Action::Timeout(node)
            | Action::Suspect(node)
            | Action::Heartbeat(node)
            | Action::Propose(node)
            | Action::Read(node)
            | Action::Crash(node)
            | Action::Lose(node, _)
            | Action::Elect(node, _)
            | Action::Meet(node, _)
            | Action::Reconsider { leader: node, .. } => *node,
        }
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let start = |(id, disk): (u64, &Disk)| {
            let founders = self.founders.get(NodeId(id)).map(|_| self.founders.clone());
            let is_unanimous = !self.hosts.is_empty();
            let may_suspect = self.has_early_elections();
            let clock = keva::common::util::time::Millis(1);
            Arc::new(Node::start(NodeId(id), founders, is_unanimous, may_suspect, disk.clone(), clock))
        };
        let nodes: Vec<Arc<Node>> = (1..).zip(&self.disks).map(start).collect();
        let mut observer = Observer::default();
        observer.observe(&nodes.iter().map(|node| &node.raft).collect::<Vec<_>>());
        let state =
            State { nodes, hosts: self.hosts.clone(), wire: Wire::default(), budget: self.budget, observer };
        let mut state = match self.leader {
            Some(leader) => self.settled(state, leader),
            None => state,
        };
        if self.has_changes() {
            state.nodes.iter_mut().for_each(|node| Arc::make_mut(node).part());
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.observer.broken.is_some() {
            return;
        }
        if self.has_changes() {
            return self.changes(state, actions);
        }
        if !self.hosts.is_empty() {
            return host_actions(state, actions);
        }
        let (budget, endings) = (state.budget, state.budget.endings());
        for envelope in state.wire.messages() {
            actions.extend(endings.iter().map(|ending| Action::Deliver(envelope.clone(), *ending)));
        }
        for node in &state.nodes {
            let (id, is_leader) = (node.raft.id(), node.raft.is_leader());
            let may_campaign = self.campaigns.contains(&(id, node.raft.term().next()));
            if !is_leader && may_campaign {
                actions.push(Action::Timeout(id));
            }
            if budget.suspicions > 0 && !is_leader && node.raft.leader() == self.leader {
                actions.push(Action::Suspect(id));
            }
            if is_leader && budget.heartbeats > 0 {
                actions.push(Action::Heartbeat(id));
            }
            if is_leader && budget.proposals > 0 && self.writers.contains(&id) {
                actions.push(Action::Propose(id));
            }
            if budget.reads > 0 && self.readers.contains(&id) {
                actions.push(Action::Read(id));
            }
            if budget.crashes > 0 {
                actions.push(Action::Crash(id));
            }
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let act = if self.hosts.is_empty() { Cluster::act } else { Cluster::act_on_host };
        let state = match catch_unwind(AssertUnwindSafe(|| act(self, before, &action))) {
            Ok(state) => state?,
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
                let mut state = before.clone();
                state.observer.broken = Some(format!("an assertion of the node: {text}"));
                state
            }
        };
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Cluster>> {
        let mut properties = vec![
            Property::always("safety", |cluster: &Cluster, state: &State| {
                state.observer.broken.is_none() && (!cluster.has_changes() || membership::can_go_on(state))
            }),
            Property::sometimes("a leader", |_, state: &State| {
                state.nodes.iter().any(|node| node.raft.is_leader())
            }),
        ];
        for (name, _) in self.reachable {
            // A property is a plain function, so it finds its predicate by position.
            let property = match properties.len() {
                2 => Property::sometimes(name, |cluster: &Cluster, state: &State| {
                    (cluster.reachable[0].1)(state)
                }),
                3 => Property::sometimes(name, |cluster: &Cluster, state: &State| {
                    (cluster.reachable[1].1)(state)
                }),
                _ => Property::sometimes(name, |cluster: &Cluster, state: &State| {
                    (cluster.reachable[2].1)(state)
                }),
            };
            properties.push(property);
        }
        properties
    }
}

impl Observer {
    fn begin_read(&mut self, id: NodeId, context: ReadContext) {
        let latest = Index(self.committed.len() as u64);
        self.pending_reads.retain(|(asker, name, _)| (*asker, *name) != (id, context));
        self.pending_reads.push((id, context, latest));
        self.pending_reads.sort_unstable();
    }

    /// No disk has an entry any more, so the hosts may begin again.
    pub(crate) fn forget_cluster(&mut self) {
        let has_lost_cluster = self.has_lost_cluster || !self.committed.is_empty();
        *self = Observer { has_lost_cluster, ..Observer::default() };
    }

    /// The node has restarted, and lost its pending reads.
    fn forget_reads(&mut self, id: NodeId) {
        self.pending_reads.retain(|(asker, _, _)| *asker != id);
    }

    fn end_read(&mut self, id: NodeId, context: ReadContext, index: Index) {
        let is_this = |(asker, name, _): &(NodeId, ReadContext, Index)| (*asker, *name) == (id, context);
        let Some(position) = self.pending_reads.iter().position(is_this) else { return };
        let (_, _, needed) = self.pending_reads.remove(position);
        self.reads_done += 1;
        if index < needed {
            self.broken =
                Some(format!("a stale read at {id}: at {index}, but {needed} was committed before"));
        }
    }

    pub(crate) fn observe(&mut self, nodes: &[&Raft<Disk>]) {
        for raft in nodes {
            self.observe_leader(raft);
            self.observe_committed(raft);
        }
        for (position, left) in nodes.iter().enumerate() {
            for right in &nodes[position + 1..] {
                self.observe_logs(left, right);
            }
        }
    }

    /// Election Safety.
    fn observe_leader(&mut self, raft: &Raft<Disk>) {
        if !raft.is_leader() {
            return;
        }
        let term = raft.term().0 as usize;
        if self.leaders.len() <= term {
            self.leaders.resize(term + 1, None);
        }
        let first = *self.leaders[term].get_or_insert(raft.id());
        if first != raft.id() {
            self.broken = Some(format!("{first} and {} both led term {term}", raft.id()));
        }
        // The last committed entry was committed in its own term.
        let last = self.committed.last().map(|bytes| bytes.entry().id());
        if last.is_some_and(|last| last.term < raft.term() && raft.storage().is_behind(last)) {
            self.broken = Some(format!("{} leads term {term} without all that is committed", raft.id()));
        }
    }

    /// State Machine Safety.
    fn observe_committed(&mut self, raft: &Raft<Disk>) {
        // What a snapshot covers is seen on the nodes that have the entries.
        let first = raft.storage().log_start().index.next();
        for index in first.0..=raft.commit_index().0 {
            let bytes = raft.storage().bytes(Index(index));
            match self.committed.get(index as usize - 1) {
                None if index as usize > self.committed.len() + 1 => {}
                None => self.committed.push(bytes.clone()),
                Some(first) if first == bytes => {}
                Some(_) => self.broken = Some(format!("two different entries were committed at {index}")),
            }
        }
    }

    /// Log Matching.
    fn observe_logs(&mut self, left: &Raft<Disk>, right: &Raft<Disk>) {
        let mut is_common = false;
        let first = left.storage().log_start().index.max(right.storage().log_start().index).next();
        for index in (first.0..=left.last_index().min(right.last_index()).0).rev().map(Index) {
            is_common |= left.storage().term(index) == right.storage().term(index);
            if is_common && left.storage().bytes(index) != right.storage().bytes(index) {
                self.broken = Some(format!("{} and {} differ at {index}", left.id(), right.id()));
            }
        }
    }
}

/// Figure 8 of the paper: an entry is durable on a majority, and yet a leader is about to replace it.
pub(crate) fn is_figure_8(state: &State) -> bool {
    state.nodes.iter().filter(|node| node.raft.is_leader()).any(|leader| {
        let log = leader.raft.storage();
        (log.log_start().index.0 + 1..=log.last_index().0).map(Index).any(|index| {
            let own = EntryId::new(log.term(index).expect("it is in the log"), index);
            let others = state.nodes.iter().filter(|node| node.raft.id() != leader.raft.id());
            let mut terms = others.map(|node| node.raft.storage().durable_term(index));
            let first = terms.next().flatten();
            first.is_some_and(|term| term != own.term && leader.raft.term() > term)
                && terms.all(|term| term == first)
        })
    })
}

/// Two nodes both believe that they lead.
pub(crate) fn has_two_leaders(state: &State) -> bool {
    state.nodes.iter().filter(|node| node.raft.is_leader()).count() >= 2
}

/// The last node has replaced its conflicting entries by a snapshot.
pub(crate) fn has_installed(state: &State) -> bool {
    state.nodes.last().is_some_and(|node| node.raft.storage().snapshot().is_some())
}

/// A read was answered.
pub(crate) fn has_read(state: &State) -> bool {
    state.observer.reads_done > 0
}

/// A committed configuration has three voters, differs from the first one, and includes the last node.
pub(crate) fn has_other_voters(state: &State) -> bool {
    let last = NodeId(state.nodes.len() as u64);
    state.nodes.iter().map(|node| &node.raft).filter(|raft| raft.is_leader()).any(|raft| {
        let (index, list) = (raft.configuration_index(), raft.configuration());
        (Index(2)..=raft.commit_index()).contains(&index) && list.is_voter(last) && list.voters().count() == 3
    })
}

/// A committed configuration has five voters.
pub(crate) fn has_five_voters(state: &State) -> bool {
    state.nodes.iter().any(|node| {
        let raft = &node.raft;
        raft.configuration_index() <= raft.commit_index() && raft.configuration().voters().count() == 5
    })
}
