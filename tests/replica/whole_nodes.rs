//! Whole nodes, from HTTP to a disk in memory. The test carries the messages between them, and moves their clock.

use keva::common::config::{Config, Rights};
use keva::common::limits::levels::LEVEL;
use keva::common::secrets::{Keyring, Secret, Token, TokenHash};
use keva::common::util::time::Millis;
use keva::node::peer::PeerEvent;
use keva::node::raft::members::{Configuration, Member};
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::NodeId;
use keva::node::replica::replica::ReplicaConfig;
use keva::node::server::node::{Node, Step};

use crate::cluster::{ELECTION_TIMEOUT_MS, config_among};
use support::http::request;
use support::members::{member, voters};
use support::memory_node;
use support::memory_storage::{Faults, MemoryStorage};
pub(crate) use support::pipe::Pipe;

/// Milliseconds between two turns, and the delay of each message.
pub(crate) const TURN_MS: u64 = 5;

/// How a cluster is set up.
#[derive(Clone, Copy)]
pub(crate) struct Setup {
    /// The nodes check no tokens.
    pub(crate) is_open: bool,
    /// There is a fourth member without a vote. `true`: it is a spare; `false`: it is read-only.
    pub(crate) fourth_may_vote: Option<bool>,
    /// The format level at which the cluster begins.
    pub(crate) level: u16,
    pub(crate) election_timeout_ms: u64,
    /// The nodes take part in early elections.
    pub(crate) may_suspect: bool,
    pub(crate) keys_per_turn: usize,
    /// The setting `memory_max`.
    pub(crate) memory_bytes_max: Option<u64>,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup {
            is_open: false,
            fourth_may_vote: None,
            level: LEVEL,
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            may_suspect: false,
            keys_per_turn: 1,
            memory_bytes_max: None,
        }
    }
}

pub(crate) struct World {
    pub(crate) nodes: Vec<Node<MemoryStorage>>,
    pub(crate) now: Millis,
    in_transit: Vec<Envelope>,
    /// Chooses the messages from and to `troubled` that are lost.
    pub(crate) lose: Box<dyn Fn(&Envelope) -> bool>,
    /// Chooses those that stay in transit.
    pub(crate) delay: fn(&Message) -> bool,
    /// These nodes reach only one another.
    pub(crate) minority: Vec<NodeId>,
    /// How many read barriers of `troubled` have reached the leader.
    pub(crate) barriers: usize,
    /// The node that the test is about. At first it is a follower.
    pub(crate) troubled: usize,
    /// The milliseconds between its turns: a multiple of [`TURN_MS`].
    pub(crate) troubled_turn_ms: u64,
    pub(crate) root: String,
    /// `None`: the nodes check no tokens.
    secret: Option<Secret>,
    founders: Configuration,
    may_suspect: bool,
    keys_per_turn: usize,
    memory_bytes_max: Option<u64>,
}

/// A request in the form of `METHOD TARGET`. An empty token is left out.
pub(crate) fn with_token(token: &str, line: &str, body: &str) -> String {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let header = if token.is_empty() { String::new() } else { format!("Authorization: Bearer {token}\r\n") };
    request(method, target, &header, body).replacen("Host: h", "Host: localhost", 1)
}

pub(crate) fn is_entries(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::AppendEntries { .. })
}

/// A member at an address that needs no name server.
fn local(member: &Member) -> Member {
    Member { address: format!("127.0.0.{}", member.id.0), ..member.clone() }
}

impl World {
    pub(crate) fn new(setup: Setup) -> World {
        let election_ms = 10 * setup.election_timeout_ms;
        let mut world = World::without_leader(setup);
        world.run(election_ms);
        world.troubled = (world.leader() + 1) % 3;
        world
    }

    /// Nodes that have just started.
    pub(crate) fn without_leader(setup: Setup) -> World {
        let mut founders = voters(3, setup.election_timeout_ms);
        founders.level = setup.level;
        let mut members: Vec<Member> = founders.members().iter().map(local).collect();
        if let Some(may_vote) = setup.fourth_may_vote {
            let fourth = local(&member(NodeId(4), setup.election_timeout_ms));
            members.push(Member { votes: false, may_vote, ..fourth });
        }
        let secret = Secret::random();
        let mut world = World {
            nodes: Vec::new(),
            now: Millis(0),
            in_transit: Vec::new(),
            lose: Box::new(|_| false),
            delay: |_| false,
            minority: Vec::new(),
            barriers: 0,
            may_suspect: setup.may_suspect,
            keys_per_turn: setup.keys_per_turn,
            memory_bytes_max: setup.memory_bytes_max,
            troubled: 0,
            troubled_turn_ms: TURN_MS,
            root: Token::root(&secret).as_str().into(),
            secret: if setup.is_open { None } else { Some(secret) },
            founders: founders.with_members(members.clone()),
        };
        for member in members {
            let node = world.start(world.config_of(member.id), MemoryStorage::default());
            world.nodes.push(node);
        }
        world
    }

    fn config_of(&self, id: NodeId) -> ReplicaConfig {
        let mut config = config_among(id, self.founders.clone());
        config.keys_per_turn = self.keys_per_turn;
        config.raft.may_suspect = self.may_suspect;
        config.raft.seed = id.0 + self.now.0;
        config
    }

    fn start(&self, config: ReplicaConfig, storage: MemoryStorage) -> Node<MemoryStorage> {
        let own = &config.bootstrap.own;
        let mut settings = Config::one_node(&own.name).expect("a good name");
        settings.limits.memory_bytes_max = self.memory_bytes_max;
        if let Some(secret) = &self.secret {
            settings.access.anonymous = Some(Rights::default());
            settings.secrets = Keyring::parse(&secret.to_text()).expect("a secret");
        }
        memory_node::start(self.now, &settings, config, storage)
    }

    /// Cuts the power of the troubled node, and starts it again.
    pub(crate) fn restart(&mut self) {
        let raft = self.nodes[self.troubled].replica.raft();
        let mut config = self.config_of(raft.id());
        config.bootstrap.own.process_id.incarnation.0 += 1;
        self.nodes[self.troubled] = self.start(config, raft.storage().clone().crash());
    }

    /// Gives the troubled node an empty disk, and with it a new ID.
    pub(crate) fn replace_disk(&mut self) {
        let mut config = self.config_of(self.id(self.troubled));
        config.raft.id = NodeId(9);
        config.raft.founders = None;
        config.bootstrap.own.id = NodeId(9);
        self.nodes[self.troubled] = self.start(config, MemoryStorage::default());
    }

    pub(crate) fn id(&self, node: usize) -> NodeId {
        self.nodes[node].replica.raft().id()
    }

    /// The leader of the latest term that has one.
    pub(crate) fn leader(&self) -> usize {
        let leaders = (0..self.nodes.len()).filter(|node| self.nodes[*node].replica.raft().is_leader());
        leaders.max_by_key(|node| self.nodes[*node].replica.raft().term()).expect("one node leads")
    }

    /// The switches that make the disk of the troubled node fail.
    pub(crate) fn faults(&self) -> Faults {
        self.nodes[self.troubled].replica.raft().storage().faults.clone()
    }

    pub(crate) fn run(&mut self, millis: u64) {
        for _ in 0..millis / TURN_MS {
            self.now = self.now.after(TURN_MS);
            let mut arrived = self.take_arrived();
            let now = self.now;
            let busy = self.busy_node();
            for node in self.nodes.iter_mut().filter(|node| !node.is_done(now)) {
                let id = node.replica.raft().id();
                if busy == Some(id) {
                    continue;
                }
                node.do_step(&|| now).expect("memory works");
                let own = arrived.extract_if(.., |envelope| envelope.to == id);
                node.peers.events = own.map(PeerEvent::Message).collect();
                while node.step() != Step::Read {
                    node.do_step(&|| now).expect("memory works");
                    self.in_transit.append(&mut node.messages);
                }
            }
        }
    }

    /// The node that takes no turn now.
    fn busy_node(&self) -> Option<NodeId> {
        if self.now.0 % self.troubled_turn_ms < TURN_MS { None } else { Some(self.id(self.troubled)) }
    }

    fn take_arrived(&mut self) -> Vec<Envelope> {
        let troubled = self.id(self.troubled);
        let mut arrived = Vec::new();
        for envelope in std::mem::take(&mut self.in_transit) {
            if self.minority.contains(&envelope.from) != self.minority.contains(&envelope.to) {
                continue;
            }
            let is_troubled = envelope.from == troubled || envelope.to == troubled;
            let is_delayed = is_troubled && (self.delay)(&envelope.message);
            if is_delayed || self.busy_node() == Some(envelope.to) {
                self.in_transit.push(envelope);
            } else if !is_troubled || !(self.lose)(&envelope) {
                let is_barrier = matches!(envelope.message, Message::ReadIndex { .. });
                self.barriers += usize::from(is_barrier && envelope.from == troubled);
                arrived.push(envelope);
            }
        }
        arrived
    }

    /// Sends a request on a new connection. No time passes.
    pub(crate) fn open(&mut self, node: usize, text: &str) -> Pipe {
        let pipe = Pipe::default();
        self.nodes[node].clients.accept(self.now, Box::new(pipe.clone()));
        self.write(node, &pipe, text);
        pipe
    }

    pub(crate) fn write(&mut self, node: usize, pipe: &Pipe, text: &str) {
        pipe.send(&mut self.nodes[node], self.now, text.as_bytes());
    }

    /// Sends a request on a new connection, and gives a healthy node the time to answer.
    pub(crate) fn connect(&mut self, node: usize, text: &str) -> Pipe {
        let pipe = self.open(node, text);
        self.run(50);
        pipe
    }

    pub(crate) fn send(&mut self, node: usize, pipe: &Pipe, text: &str) {
        self.write(node, pipe, text);
        self.run(50);
    }

    /// Runs until each connection has an answer, but at most this long.
    pub(crate) fn await_answers(&mut self, pipes: &[Pipe], millis: u64) {
        let until = self.now.after(millis);
        while self.now < until && pipes.iter().any(|pipe| pipe.is_open() && pipe.state().output.is_empty()) {
            self.run(TURN_MS);
        }
    }

    /// Sends root's request on a new connection, and gives a healthy node the time to answer.
    pub(crate) fn connect_as_root(&mut self, node: usize, line: &str, body: &str) -> Pipe {
        self.connect(node, &with_token(&self.root, line, body))
    }

    /// Sends root's request to the leader, where it must succeed.
    pub(crate) fn administer(&mut self, line: &str, body: &str) {
        let pipe = self.connect_as_root(self.leader(), line, body);
        assert_eq!(pipe.statuses(), [200], "{line}: {}", pipe.output());
    }

    pub(crate) fn store(&mut self, name: &str, token: &str, write: &[&str]) {
        let body = format!(r#"{{"sha256":"{}","write":{write:?}}}"#, TokenHash::of(token.as_bytes()));
        self.administer(&format!("PUT /v1/access/{name}?replace"), &body);
    }
}
