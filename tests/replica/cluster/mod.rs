//! A small cluster of replicas on one thread, with ordered links, nodes that can crash, and a clock that only the test
//! moves. `requests` has the client operations, and `faults` has the failures.

mod faults;
mod requests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keva::common::limits::RECENT_CHANGES_BYTES_DEFAULT;
use keva::common::limits::levels::LEVEL;
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::command::Command;
use keva::node::kv::payload::Payload;
use keva::node::raft::members::Configuration;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::raft::Config;
use keva::node::raft::storage::Storage;
use keva::node::raft::types::{Incarnation, Index, NodeId, ProcessId};
use keva::node::replica::io::{ReplicaStatus, Reply, Ticket};
use keva::node::replica::replica::{Replica, ReplicaConfig};
use keva::node::server::setup::COMMIT_NEWS_PAUSE_MS;

use support::members::{bootstrap, voters};
use support::memory_storage::MemoryStorage;

pub(crate) use requests::{
    WRITER, WRITTEN, attributed, not_applied, put, put_with_ttl, read_of, value_in, write_of,
};

/// Election timeout of every node, unless a test says otherwise.
pub(crate) const ELECTION_TIMEOUT_MS: u64 = 100;
/// How long requests may take unless a test says otherwise.
pub(crate) const TIMEOUT_MS: u64 = 5_000;

#[derive(Default)]
struct Node {
    incarnation: Incarnation,
    /// When the process began. Its clock counts from there.
    started_at: Millis,
    /// How often the node was started.
    starts: u64,
    /// `None` while the node is down; then its disk is in `storage`.
    replica: Option<Replica<MemoryStorage>>,
    storage: MemoryStorage,
    /// The node needs a turn even if no deadline is due.
    woken: bool,
}

impl Node {
    fn process_id(&self) -> ProcessId {
        ProcessId { incarnation: self.incarnation, process: self.starts }
    }
}

type Filter = Box<dyn FnMut(&Envelope) -> bool>;

/// The nodes are `n1`, `n2`, ...
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) now: Millis,
    seed: u64,
    nodes: BTreeMap<NodeId, Node>,
    links: BTreeMap<(NodeId, NodeId), VecDeque<(Millis, Envelope)>>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Messages to these nodes wait.
    paused: BTreeSet<NodeId>,
    lose: Option<Filter>,
    /// For each slow link: its bytes per millisecond, and until when it is busy.
    narrow: BTreeMap<(NodeId, NodeId), (u64, Millis)>,
    /// Every message that was sent and not lost, for tests that want to see them.
    pub(crate) sent: Vec<Envelope>,
    pub(crate) replies: BTreeMap<Ticket, Reply>,
    asked: BTreeSet<Ticket>,
    cancelled: BTreeSet<Ticket>,
    last_ticket: u64,
    /// Bytes of log after which a snapshot is due. Takes effect when a node starts.
    pub(crate) snapshot_log_bytes: u64,
    /// Bytes of past changes that a node keeps. Takes effect when a node starts.
    pub(crate) recent_changes_bytes: usize,
    /// Bytes of a snapshot that each node writes per millisecond. `None` turns maintenance off.
    pub(crate) maintenance_budget: Option<usize>,
    /// The format level at which the cluster begins. Takes effect when the nodes first start.
    pub(crate) first_level: u16,
    /// The nodes with `leads = false`. Takes effect when a node starts.
    pub(crate) tiebreakers: Vec<NodeId>,
    /// The nodes with `votes = false`. Takes effect when the nodes first start.
    pub(crate) read_only: Vec<NodeId>,
    /// The nodes that take part in early elections. Takes effect when a node starts.
    pub(crate) suspecting: Vec<NodeId>,
    /// Takes effect when the nodes first start.
    pub(crate) election_timeout_ms: u64,
}

pub(crate) fn node(n: u64) -> NodeId {
    NodeId(n)
}

/// Bytes of entries or snapshot data in a message.
pub(crate) fn bulk(message: &Message) -> u64 {
    let bytes = match message {
        Message::AppendEntries { entries, .. } => entries.as_bytes().len(),
        Message::AppendAbridged { parts, .. } => parts.iter().map(Vec::len).sum(),
        Message::InstallSnapshot { chunk, .. } => chunk.len(),
        _ => 0,
    };
    bytes as u64
}

impl Cluster {
    pub(crate) fn new(size: u64, seed: u64) -> Cluster {
        let mut cluster = Cluster::of(vec![MemoryStorage::default(); size as usize], seed);
        cluster.start_all();
        cluster
    }

    /// Nodes on these disks, none of them started.
    pub(crate) fn of(disks: Vec<MemoryStorage>, seed: u64) -> Cluster {
        let mut cluster = Cluster {
            now: Millis(1_000),
            seed,
            snapshot_log_bytes: u64::MAX,
            recent_changes_bytes: RECENT_CHANGES_BYTES_DEFAULT,
            first_level: LEVEL,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            ..Cluster::default()
        };
        for (mut storage, n) in disks.into_iter().zip(1..) {
            // Clones of a disk share their fault switches.
            storage.faults = Default::default();
            cluster.nodes.insert(NodeId(n), Node { storage, ..Node::default() });
        }
        cluster
    }

    pub(crate) fn start_all(&mut self) {
        for id in self.ids() {
            self.start(id);
        }
    }

    /// A cluster with a leader. Its nodes take a snapshot after `log_bytes` of log, and write `budget` bytes of it per
    /// millisecond.
    pub(crate) fn with_snapshots(size: u64, seed: u64, log_bytes: u64, budget: usize) -> (Cluster, NodeId) {
        let mut cluster = Cluster::of(vec![MemoryStorage::default(); size as usize], seed);
        (cluster.snapshot_log_bytes, cluster.maintenance_budget) = (log_bytes, Some(budget));
        cluster.start_all();
        let leader = cluster.await_leader();
        (cluster, leader)
    }

    /// A cluster whose leader is known to all nodes and can commit.
    pub(crate) fn with_leader(size: u64, seed: u64) -> (Cluster, NodeId) {
        let mut cluster = Cluster::new(size, seed);
        let leader = cluster.await_leader();
        (cluster, leader)
    }

    /// Three nodes, and their IDs with the leader first.
    pub(crate) fn of_three(seed: u64) -> (Cluster, [NodeId; 3]) {
        let (cluster, leader) = Cluster::with_leader(3, seed);
        let others = cluster.others(leader);
        (cluster, [leader, others[0], others[1]])
    }

    /// Like [`Cluster::of_three`], after all nodes have applied the log. `configure` runs before the nodes start.
    pub(crate) fn settled(seed: u64, configure: impl FnOnce(&mut Cluster)) -> (Cluster, [NodeId; 3]) {
        let mut cluster = Cluster::of(vec![MemoryStorage::default(); 3], seed);
        configure(&mut cluster);
        cluster.start_all();

        let leader = cluster.await_leader();
        cluster.settle();
        let others = cluster.others(leader);
        (cluster, [leader, others[0], others[1]])
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.ids().into_iter().filter(|other| *other != id).collect()
    }

    pub(crate) fn up(&self) -> Vec<NodeId> {
        self.ids().into_iter().filter(|id| self.nodes[id].replica.is_some()).collect()
    }

    pub(crate) fn replica(&self, id: NodeId) -> &Replica<MemoryStorage> {
        self.nodes[&id].replica.as_ref().expect("the node is up")
    }

    pub(crate) fn status(&self, id: NodeId) -> ReplicaStatus {
        self.replica(id).status()
    }

    pub(crate) fn replica_mut(&mut self, id: NodeId) -> &mut Replica<MemoryStorage> {
        let node = self.nodes.get_mut(&id).expect("a known node");
        node.woken = true;
        node.replica.as_mut().expect("the node is up")
    }

    /// What the node's own clock shows: milliseconds since its process began.
    pub(crate) fn clock(&self, id: NodeId) -> Millis {
        Millis(self.now - self.nodes[&id].started_at)
    }

    pub(crate) fn incarnation(&self, id: NodeId) -> Incarnation {
        self.nodes[&id].incarnation
    }

    fn founders(&self) -> Configuration {
        let mut founders = voters(self.nodes.len() as u64, self.election_timeout_ms);
        founders.level = self.first_level;
        let mut members = founders.members().to_vec();
        for member in members.iter_mut().filter(|member| self.read_only.contains(&member.id)) {
            member.votes = false;
            member.may_vote = false;
        }
        founders.with_members(members)
    }

    /// Starts a node on its disk, in a new incarnation, and connects it.
    pub(crate) fn start(&mut self, id: NodeId) {
        let (seed, now) = (self.seed, self.now);
        let founders = self.founders();
        let (recent_changes_bytes, snapshot_log_bytes) = (self.recent_changes_bytes, self.snapshot_log_bytes);
        let node = self.nodes.get_mut(&id).expect("a known node");
        assert!(node.replica.is_none(), "{id} is up already");
        node.starts += 1;
        node.incarnation = Incarnation(node.incarnation.0 + 1).max(node.storage.incarnation());
        let seed = seed.wrapping_mul(1_000_003) + id.0 * 31 + node.incarnation.0;
        let mut config =
            ReplicaConfig { snapshot_log_bytes, recent_changes_bytes, ..config_among(id, founders) };
        (config.raft.seed, config.bootstrap.own.process_id) = (seed, node.process_id());
        config.raft.may_suspect = self.suspecting.contains(&id);
        config.bootstrap.own.leads = !self.tiebreakers.contains(&id);
        let storage = std::mem::take(&mut node.storage);
        node.started_at = now;
        node.replica = Some(Replica::new(config, storage, Millis(0)).expect("a good disk"));

        for other in self.others(id) {
            self.connect(id, other);
        }
    }

    /// Tells two nodes that they have new links to one another, if both are up and nothing is cut.
    pub(crate) fn connect(&mut self, one: NodeId, other: NodeId) {
        for (here, peer) in [(one, other), (other, one)] {
            self.links.remove(&(here, peer));
        }
        for (here, peer) in [(one, other), (other, one)] {
            let both_up = self.nodes[&here].replica.is_some() && self.nodes[&peer].replica.is_some();
            if both_up && !self.cut.contains(&(here, peer)) && !self.cut.contains(&(peer, here)) {
                let (now, process_id) = (self.clock(here), self.nodes[&peer].process_id());
                self.replica_mut(here).handle_peer_connected(now, peer, process_id);
            }
        }
    }

    // ---- time -----------------------------------------------------------------------------------

    /// Lets this many milliseconds pass. Skips those in which no node has work.
    pub(crate) fn run(&mut self, millis: u64) {
        let until = self.now.after(millis);
        while self.now < until {
            self.now = self.next_work(until);
            for id in self.up() {
                // Work that is left over is done without waiting, as the loop does.
                let mut turns = 0;
                while self.turn_if_due(id) {
                    turns += 1;
                    assert!(turns < 1_000, "{id} keeps asking for turns without progress");
                }
                self.maintain(id);
            }
        }
    }

    /// The next millisecond in which a node may have work, or `until` if that is earlier.
    fn next_work(&self, until: Millis) -> Millis {
        let soonest = self.now.after(1);
        let has_messages = self.links.values().any(|link| !link.is_empty());
        if soonest == until || has_messages || self.maintenance_budget.is_some() {
            return soonest;
        }

        let mut next = until;
        for node in self.nodes.values() {
            let Some(replica) = &node.replica else { continue };
            if node.woken {
                return soonest;
            }
            next = next.min(node.started_at.after(replica.next_deadline().0));
        }
        next.max(soonest)
    }

    /// Runs until the condition holds.
    #[track_caller]
    pub(crate) fn run_until(&mut self, what: &str, mut condition: impl FnMut(&Cluster) -> bool) {
        for _ in 0..20_000 {
            if condition(self) {
                return;
            }
            self.run(1);
        }
        panic!("timed out after 20 seconds of waiting until {what}");
    }

    fn maintain(&mut self, id: NodeId) {
        let Some(budget) = self.maintenance_budget.filter(|_| !self.paused.contains(&id)) else { return };
        let replica = self.replica_mut(id);
        replica.prepare(budget).and_then(|()| replica.maintain()).expect("memory works");
    }

    /// Runs one turn of a node if it has something to do. Returns whether it had.
    pub(crate) fn turn_if_due(&mut self, id: NodeId) -> bool {
        let now = self.now;
        let node = &self.nodes[&id];
        let Some(replica) = &node.replica else { return false };
        if self.paused.contains(&id) {
            return false;
        }
        let arrived = |link: &VecDeque<(Millis, Envelope)>| link.front().is_some_and(|(due, _)| *due <= now);
        let has_input = self.links.iter().any(|((_, to), link)| *to == id && arrived(link));
        let due = has_input || node.woken || replica.next_deadline() <= self.clock(id);
        if due {
            self.turn(id);
        }
        due
    }

    fn turn(&mut self, id: NodeId) {
        let now = self.now;
        let mut input = Vec::new();
        for ((_, to), link) in &mut self.links {
            while *to == id && link.front().is_some_and(|(due, _)| *due <= now) {
                input.extend(link.pop_front().map(|(_, envelope)| envelope));
            }
        }
        let now = self.clock(id);
        let replica = self.replica_mut(id);
        for envelope in input {
            replica.handle_envelope(now, envelope).expect("memory works");
        }
        let mut out = Vec::new();
        replica.handle_deadline(now).expect("memory works");
        replica.drain_immediate(now, &mut out).expect("memory works");
        let output = replica.sync(now).expect("memory works");
        out.extend(output.messages);
        replica.drain_immediate(now, &mut out).expect("memory works");
        for envelope in out {
            self.send(envelope);
        }
        for reply in output.replies {
            assert!(self.asked.contains(&reply.ticket), "{reply:?} answers nothing");
            assert!(!self.cancelled.contains(&reply.ticket), "{reply:?} answers a client that is gone");
            let other = self.replies.insert(reply.ticket, reply.clone());
            assert!(other.is_none(), "two answers to one request: {other:?} and {reply:?}");
        }
        self.nodes.get_mut(&id).expect("a known node").woken = false;
    }

    fn send(&mut self, envelope: Envelope) {
        self.check_time(&envelope);
        let link = (envelope.from, envelope.to);
        let lost = self.lose.as_mut().is_some_and(|lose| lose(&envelope));
        if lost || self.cut.contains(&link) || self.nodes[&envelope.to].replica.is_none() {
            return;
        }
        let mut due = self.now.after(1);
        if let Some((rate, busy)) = self.narrow.get_mut(&link) {
            *busy = (*busy).max(self.now).after(bulk(&envelope.message) / *rate);
            due = due.max(*busy);
        }
        self.sent.push(envelope.clone());
        self.links.entry(link).or_default().push_back((due, envelope));
    }

    /// A leader announces the logical time only after it has applied an entry of its own term.
    fn check_time(&self, envelope: &Envelope) {
        let Message::Heartbeat { time, .. } = &envelope.message else { return };
        let status = self.status(envelope.from);
        let storage = self.replica(envelope.from).raft().storage();
        let is_leading = storage.term(status.applied_index) >= Some(envelope.term);
        assert!(is_leading || time.0 == 0, "{} must not announce the time yet", envelope.from);
    }

    // ---- what the test wants to know ------------------------------------------------------------

    /// Waits until a node leads, a majority follows it, and it can commit.
    #[track_caller]
    pub(crate) fn await_leader(&mut self) -> NodeId {
        self.run_until("a leader is followed by all and can commit", |cluster| cluster.leader().is_some());
        self.leader().expect("just seen")
    }

    /// The leader, if all nodes that are up and not cut off agree on it, and its term has a committed entry.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let cut_off = |id: &NodeId| self.others(*id).iter().all(|other| self.cut.contains(&(*id, *other)));
        let reachable: Vec<NodeId> =
            self.up().into_iter().filter(|id| self.ids().len() == 1 || !cut_off(id)).collect();
        let leader = self.status(*reachable.first()?).leader?;
        let agreed = reachable.iter().all(|id| self.status(*id).leader == Some(leader));
        let replica = self.nodes[&leader].replica.as_ref()?;
        let status = replica.status();
        let ready = replica.raft().is_leader()
            && replica.raft().storage().term(status.commit_index) == Some(status.term);
        (agreed && ready).then_some(leader)
    }

    /// Waits until all nodes that are up have applied everything that is committed, and nothing waits anywhere.
    #[track_caller]
    pub(crate) fn settle(&mut self) {
        self.run_until("everything is applied everywhere", |cluster| {
            let up = cluster.up();
            let applied = |id: &NodeId| cluster.status(*id).applied_index;
            let last = |id: &NodeId| cluster.status(*id).last_index;
            up.iter().all(|id| applied(id) == applied(&up[0]) && last(id) == applied(id))
                && up.iter().all(|id| cluster.replica(*id).in_flight() == Default::default())
        });
    }

    /// The commands in the node's log, with their revisions and times.
    pub(crate) fn commands(&self, id: NodeId) -> Vec<(Index, LogicalTime, Command)> {
        let storage = self.replica(id).raft().storage();
        let decode = |index: u64| {
            let entry = storage.entry(Index(index)).expect("memory works");
            let Payload { time, write, .. } = Payload::decode(entry.payload()).ok()?;
            Some((Index(index), time, write.command))
        };
        (storage.log_start().index.0 + 1..=storage.last_index().0).filter_map(decode).collect()
    }

    /// How many entries of the node's log are about the key.
    pub(crate) fn copies_in_log(&self, id: NodeId, key: &str) -> usize {
        self.commands(id).iter().filter(|(_, _, command)| command.key() == Some(key)).count()
    }
}

pub(crate) fn is_forward(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::Forward { .. })
}

pub(crate) fn is_append_response(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::AppendEntriesResponse { .. })
}

/// The settings of node `id` in a cluster of `founders` nodes that takes no snapshots.
pub(crate) fn config(id: NodeId, founders: u64) -> ReplicaConfig {
    config_among(id, voters(founders, ELECTION_TIMEOUT_MS))
}

/// The same for a cluster with these members.
pub(crate) fn config_among(id: NodeId, founders: Configuration) -> ReplicaConfig {
    ReplicaConfig {
        bootstrap: bootstrap(id, &founders),
        raft: Config {
            id,
            election_timeout_ms: founders.get(id).expect("it is a founder").wait_time_ms,
            commit_delay_ms: COMMIT_NEWS_PAUSE_MS,
            seed: 1,
            founders: Some(founders),
            is_founding_unanimous: false,
            may_suspect: false,
        },
        digest: 0,
        snapshot_log_bytes: u64::MAX,
        recent_changes_bytes: RECENT_CHANGES_BYTES_DEFAULT,
        // Work on many keys then takes several turns.
        keys_per_turn: 1,
    }
}
