//! A cluster of Raft nodes on one thread: disks that lose unsynced data, a network that the test controls, and a clock
//! that only the test moves. It is deterministic. Events are recorded as lines of text, and [`Checks`] examines the
//! whole cluster after every step.

pub mod disks;
mod network;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keva::common::util::time::Millis;
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, JoinError, Message, ReadContext, RemoveError};
use keva::node::raft::raft::{Config, ProposeError, Raft, Synced};
use keva::node::raft::storage::{Purpose, Storage, StorageError};
use keva::node::raft::types::{EntryId, Index, NodeId, RoleName, Term};

use super::members::{member, voters};
use super::memory_storage::MemoryStorage;
use super::raft_checks::Checks;
use super::raft_text::{hard_state_text, log_text, role_text, status_text};

pub use network::Filter;

/// T of every node, in milliseconds.
pub const ELECTION_TIMEOUT_MS: u64 = 1000;
/// More rounds than any test needs to come to rest.
const ROUNDS_MAX: usize = 1000;

/// Nodes, the messages between them and the time.
pub struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    /// On their way, oldest first, with the time of arrival under [`Cluster::run`].
    wire: VecDeque<(Millis, Envelope)>,
    /// Set aside by the test.
    held: Vec<Envelope>,
    /// Links that lose everything, by sender and receiver.
    cut: BTreeSet<(NodeId, NodeId)>,
    now: Millis,
    contexts: u64,
    /// How many messages of each kind were sent since the last [`Cluster::take_traffic`].
    traffic: BTreeMap<String, u64>,
    checks: Checks,
    lines: Vec<String>,
}

struct Node {
    config: Config,
    process: Process,
    /// What was last noted about it.
    noted: Option<(RoleName, Term, Option<NodeId>)>,
    noted_commit: Index,
    /// What a state machine would have applied.
    applied: Index,
}

enum Process {
    Running(Box<Raft<MemoryStorage>>),
    Crashed(Box<MemoryStorage>),
}

/// The settings of node `id` of `count` nodes.
pub fn config(id: u64, count: u64) -> Config {
    Config {
        id: NodeId(id),
        election_timeout_ms: ELECTION_TIMEOUT_MS,
        seed: id,
        commit_delay_ms: 0,
        // Nodes after `count` are new, and have to join.
        founders: (id <= count).then(|| voters(count, ELECTION_TIMEOUT_MS)),
        is_founding_unanimous: false,
        may_suspect: false,
    }
}

impl Cluster {
    /// Starts these nodes of a cluster of `count`, each on its disk or on an empty one. The others are down, and the
    /// test may speak for them. Besides there are `spare` new nodes, which belong to no cluster.
    pub fn new(
        count: u64,
        spare: u64,
        is_founding_unanimous: bool,
        started: &[NodeId],
        mut disks: BTreeMap<NodeId, MemoryStorage>,
    ) -> Result<Cluster, StorageError> {
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            wire: VecDeque::new(),
            held: Vec::new(),
            cut: BTreeSet::new(),
            now: Millis(0),
            contexts: 0,
            traffic: BTreeMap::new(),
            checks: Checks::default(),
            lines: Vec::new(),
        };
        for id in (1..=count + spare).map(NodeId) {
            let disk = disks.remove(&id).unwrap_or_default();
            let process = Process::Crashed(Box::new(disk));
            let node = Node {
                config: Config { is_founding_unanimous, ..config(id.0, count) },
                process,
                noted: None,
                noted_commit: Index(0),
                applied: Index(0),
            };
            cluster.nodes.insert(id, node);
        }
        for id in started {
            cluster.restart(*id)?;
        }
        cluster.lines.clear();
        Ok(cluster)
    }

    /// What happened since the last call.
    pub fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// The nodes that run.
    pub fn running(&self) -> Vec<NodeId> {
        let running = self.nodes.iter().filter(|(_, node)| matches!(node.process, Process::Running(_)));
        running.map(|(id, _)| *id).collect()
    }

    /// A running node.
    ///
    /// # Panics
    /// When the node is down.
    pub fn raft(&self, id: NodeId) -> &Raft<MemoryStorage> {
        match &self.nodes.get(&id).expect("the node exists").process {
            Process::Running(raft) => raft,
            Process::Crashed(_) => panic!("{id} is down"),
        }
    }

    fn raft_mut(&mut self, id: NodeId) -> &mut Raft<MemoryStorage> {
        match &mut self.nodes.get_mut(&id).expect("the node exists").process {
            Process::Running(raft) => raft,
            Process::Crashed(_) => panic!("{id} is down"),
        }
    }

    // ---- a node's turn, part by part ------------------------------------------------------------

    /// Delivers one message to its receiver.
    pub fn step(&mut self, envelope: Envelope) -> Result<(), StorageError> {
        let (now, to) = (self.now, envelope.to);
        // In a node, `Replica` does this.
        if matches!(envelope.message, Message::Forward { .. }) {
            self.raft_mut(to).handle_forwarded_request(now, envelope.from);
        }
        match self.raft_mut(to).step(now, envelope) {
            Err(StorageError::StartOver(_)) => {
                // Its ID is never used again.
                self.crash(to);
                self.replace_disk(to, MemoryStorage::default());
                self.note(format!("{to} starts over"));
            }
            result => result?,
        }
        self.after_step();
        Ok(())
    }

    /// The node notices that its deadline has come.
    pub fn handle_deadline(&mut self, id: NodeId) -> Result<(), StorageError> {
        let now = self.now;
        self.raft_mut(id).handle_deadline(now)?;
        self.after_step();
        Ok(())
    }

    /// Sends what need not wait for the disk.
    pub fn drain(&mut self, id: NodeId) -> Result<(), StorageError> {
        let now = self.now;
        let mut out = Vec::new();
        self.raft_mut(id).drain_immediate(now, &mut out)?;
        for envelope in out {
            assert!(!envelope.message.requires_sync(), "a promise left before the sync: {envelope:?}");
            self.send(envelope);
        }
        self.after_step();
        Ok(())
    }

    /// Syncs the node's disk and sends the promises.
    pub fn sync(&mut self, id: NodeId) -> Result<(), StorageError> {
        let now = self.now;
        let raft = self.raft_mut(id);
        let Synced { messages, reads, restore } = raft.sync(now)?;
        let committed = raft.commit_index();
        assert!(committed <= raft.synced_index(), "applied before it is certain");
        if let Some(snapshot) = restore {
            assert_eq!(raft.storage().snapshot(), Some(snapshot), "restored from what is there");
            self.note(format!("{id}: restored from the snapshot up to {}", snapshot.last));
        }
        self.apply(id, restore.map_or(Index(0), |snapshot| snapshot.last.index), committed);
        for envelope in messages {
            let Process::Running(raft) = &self.nodes[&id].process else { unreachable!("it just synced") };
            self.checks.check_promise(raft.storage(), &envelope);
            self.send(envelope);
        }
        for (context, index) in reads {
            self.checks.check_read(context, index);
            self.note(format!("{id}: read {} at {index}", context.0));
        }
        self.after_step();
        Ok(())
    }

    /// Applies entries without a gap.
    fn apply(&mut self, id: NodeId, restored: Index, committed: Index) {
        let log_start = self.raft(id).storage().log_start().index;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        assert!(
            restored == Index(0) || restored > node.applied,
            "{id} has applied {} and must not go back to {restored}",
            node.applied
        );
        node.applied = node.applied.max(restored);
        assert!(committed >= node.applied, "{id} has applied {}, more than is committed", node.applied);
        assert!(node.applied >= log_start, "{id} cannot apply what follows {}: it is gone", node.applied);
        node.applied = committed;
    }

    /// The part of a turn that follows the input: drain, sync, drain.
    pub fn turn(&mut self, id: NodeId) -> Result<(), StorageError> {
        self.drain(id)?;
        self.sync(id)?;
        self.drain(id)
    }

    // ---- clients --------------------------------------------------------------------------------

    /// Proposes a command.
    pub fn propose(&mut self, id: NodeId, payload: &[u8]) -> Result<EntryId, ProposeError> {
        self.propose_for(id, payload, Purpose::Growth)
    }

    /// Proposes a command for growth, or an essential one.
    pub fn propose_for(
        &mut self,
        id: NodeId,
        payload: &[u8],
        purpose: Purpose,
    ) -> Result<EntryId, ProposeError> {
        let proposed = self.raft_mut(id).propose(payload, purpose)?;
        self.after_step();
        Ok(proposed)
    }

    /// Asks for a read index. Returns the read's number, if the node takes it.
    pub fn read(&mut self, id: NodeId) -> Option<u64> {
        self.contexts += 1;
        let context = ReadContext(self.contexts);
        self.checks.on_read(context);
        self.raft_mut(id).read_index(context).then_some(self.contexts)
    }

    /// A new node, under this name, asks the leader to join. Says whether it may.
    pub fn join(
        &mut self,
        leader: NodeId,
        id: NodeId,
        name: Option<&str>,
        may_vote: bool,
    ) -> Result<(), JoinError> {
        let (now, mut new) = (self.now, Member { may_vote, ..member(id, ELECTION_TIMEOUT_MS) });
        if let Some(name) = name {
            // At the same address.
            (new.name, new.address) = (name.into(), format!("host-{name}"));
        }
        self.raft_mut(leader).apply_for_membership(now, new)
    }

    /// An operator asks the leader to remove a node.
    pub fn remove(&mut self, leader: NodeId, name: &str) -> Result<(), RemoveError> {
        let now = self.now;
        self.raft_mut(leader).remove(now, name)
    }

    /// Asks the node to transfer leadership.
    pub fn transfer(&mut self, id: NodeId) {
        let now = self.now;
        self.raft_mut(id).transfer_leadership(now, None);
    }

    // ---- processes and hints about them ---------------------------------------------------------

    /// Power off: what was not synced is gone.
    pub fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let process = std::mem::replace(&mut node.process, Process::Crashed(Box::default()));
        let Process::Running(raft) = process else { panic!("{id} is down already") };
        (node.noted, node.noted_commit) = (None, Index(0));
        node.process = Process::Crashed(Box::new(raft.into_storage().crash()));
    }

    /// Power on, on the disk as it is.
    pub fn restart(&mut self, id: NodeId) -> Result<(), StorageError> {
        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Process::Crashed(disk) = &node.process else { panic!("{id} runs already") };
        let raft = Raft::new(node.config.clone(), (**disk).clone(), now)?;
        node.applied = raft.storage().snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        node.process = Process::Running(Box::new(raft));
        self.after_step();
        Ok(())
    }

    /// The node learns that it has a new connection to the peer.
    pub fn connected(&mut self, id: NodeId, peer: NodeId) {
        self.raft_mut(id).handle_peer_connected(peer);
    }

    /// The node learns that the peer has an older copy of its disk. What the peer said before is lost.
    pub fn rolled_back(&mut self, id: NodeId, peer: NodeId) {
        let now = self.now;
        self.drop_messages(&Filter { to: vec![id], from: Some(peer), ..Filter::default() });
        self.raft_mut(id).handle_peer_rolled_back(now, peer);
    }

    /// The node learns that the peer knows that it has lost the end of its log.
    pub fn lost_tail(&mut self, id: NodeId, peer: NodeId) {
        let now = self.now;
        self.raft_mut(id).handle_peer_lost_tail(now, peer);
    }

    /// The node learns that the peer's process has ended.
    pub fn lost(&mut self, id: NodeId, peer: NodeId) {
        let now = self.now;
        self.raft_mut(id).handle_peer_lost(now, peer);
        self.after_step();
    }

    /// Tells the node that a long message from the peer is still arriving.
    pub fn sending(&mut self, id: NodeId, peer: NodeId) {
        let now = self.now;
        self.raft_mut(id).handle_peer_sending(now, peer);
        self.after_step();
    }

    // ---- time -----------------------------------------------------------------------------------

    /// Moves the clock. No node handles its deadline.
    pub fn advance(&mut self, millis: u64) {
        self.now = self.now.after(millis);
    }

    /// Time passes until the node's deadline, and the node notices.
    ///
    /// # Panics
    /// When the node has work left that needs no time: it must take its turn first.
    pub fn timeout(&mut self, id: NodeId) -> Result<(), StorageError> {
        let deadline = self.raft(id).next_deadline();
        assert_ne!(deadline, Millis(0), "{id} must take its turn before time can pass");
        self.now = self.now.max(deadline);
        self.handle_deadline(id)
    }

    /// The nodes take turns and messages arrive at once, until nothing is left to do. No time passes.
    pub fn stabilize(&mut self, nodes: &[NodeId]) -> Result<(), StorageError> {
        for _ in 0..ROUNDS_MAX {
            let mut is_active = false;
            for id in nodes.iter().copied() {
                is_active |= self.deliver(&Filter { to: vec![id], ..Filter::default() })? > 0;
                let sent_before = self.wire.len();
                self.turn(id)?;
                let is_left_over = self.raft(id).next_deadline() == Millis(0);
                is_active |= is_left_over || self.wire.len() > sent_before;
            }
            if !is_active {
                return Ok(());
            }
        }
        panic!("the cluster does not come to rest")
    }

    /// Time passes, deadlines are noticed when they come, and each message travels for a millisecond.
    pub fn run(&mut self, millis: u64) -> Result<(), StorageError> {
        let end = self.now.after(millis);
        while self.now < end {
            self.now = self.now.after(1);
            for id in self.running() {
                let mut is_due = false;
                for envelope in self.take_arrived(id) {
                    self.step(envelope)?;
                    is_due = true;
                }
                if is_due || self.raft(id).next_deadline() <= self.now {
                    self.handle_deadline(id)?;
                    self.turn(id)?;
                }
            }
            let running = self.running();
            self.wire.retain(|(_, envelope)| running.contains(&envelope.to));
        }
        Ok(())
    }

    // ---- looking --------------------------------------------------------------------------------

    fn is_running(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| matches!(node.process, Process::Running(_)))
    }

    fn note(&mut self, line: String) {
        self.lines.push(line);
    }

    /// Checks the cluster and notes what has changed.
    fn after_step(&mut self) {
        let rafts: Vec<&Raft<MemoryStorage>> = self.nodes.values().filter_map(Node::raft).collect();
        self.checks.check(&rafts);
        let mut lines = Vec::new();
        for node in self.nodes.values_mut() {
            node.note_changes(&mut lines);
        }
        lines.into_iter().for_each(|line| self.note(line));
    }

    /// One line about a node.
    pub fn status(&self, id: NodeId) -> String {
        match &self.nodes.get(&id).expect("the node exists").process {
            Process::Running(raft) => status_text(raft),
            Process::Crashed(disk) => format!("{id}: down, {}", hard_state_text(&disk.durable_hard_state())),
        }
    }

    /// One line about a node's log.
    pub fn log(&self, id: NodeId) -> String {
        log_text(self.raft(id))
    }
}

impl Node {
    fn raft(&self) -> Option<&Raft<MemoryStorage>> {
        match &self.process {
            Process::Running(raft) => Some(raft),
            Process::Crashed(_) => None,
        }
    }

    fn note_changes(&mut self, lines: &mut Vec<String>) {
        let Process::Running(raft) = &self.process else { return };
        let state = (raft.role(), raft.term(), raft.leader());
        if self.noted.replace(state).is_some_and(|noted| noted != state) {
            lines.push(format!("{}: {}", raft.id(), role_text(raft)));
        }
        if std::mem::replace(&mut self.noted_commit, raft.commit_index()) != raft.commit_index() {
            lines.push(format!("{}: commit {}", raft.id(), raft.commit_index()));
        }
    }
}
