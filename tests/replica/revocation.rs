//! Three whole nodes without real sockets: how soon a removed token stops working, even on a node that misses the removal.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::rc::Rc;

use keva::config::{Config, Rights};
use keva::net::socket::{Network, Readiness, Socket};
use keva::net::source::Source;
use keva::peer::PeerEvent;
use keva::raft::members::Member;
use keva::raft::message::{Envelope, Message};
use keva::raft::types::NodeId;
use keva::replica::replica::Replica;
use keva::secrets::{Keyring, Secret, Token, TokenHash};
use keva::server::node::{Node, Step};
use keva::server::{BatchSizes, NodeSetup};
use keva::util::time::Millis;

use crate::cluster::{ELECTION_TIMEOUT_MS, config};
use support::http::request;
use support::members::{bootstrap, voters};
use support::memory_storage::MemoryStorage;

/// A client's connection. The test and the node each hold a clone.
#[derive(Clone, Default, Debug)]
struct Pipe(Rc<RefCell<Buffers>>);

#[derive(Default, Debug)]
struct Buffers {
    source: Option<Source>,
    input: VecDeque<u8>,
    output: String,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let input = &mut self.0.borrow_mut().input;
        if input.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { input.read(buffer) }
    }
}

impl Socket for Pipe {
    fn register(&mut self, source: Source, _: u64) -> io::Result<()> {
        self.0.borrow_mut().source = Some(source);
        Ok(())
    }

    fn expect_reader(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().output += &String::from_utf8_lossy(bytes);
        Ok(bytes.len())
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// No link comes up: the test carries the messages itself.
impl Network for Pipe {
    fn connect(&self, _: SocketAddr) -> io::Result<Box<dyn Socket>> {
        Err(ErrorKind::NetworkUnreachable.into())
    }
}

impl Pipe {
    fn statuses(&self) -> Vec<u16> {
        let output = &self.0.borrow().output;
        output.split("HTTP/1.1 ").skip(1).map(|response| response[..3].parse().expect("a status")).collect()
    }

    fn is_open(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }
}

struct World {
    nodes: Vec<Node<MemoryStorage>>,
    now: Millis,
    in_transit: Vec<Envelope>,
    /// Chooses the messages from and to `follower` that are lost.
    lose: fn(&Message) -> bool,
    barriers: usize,
    leader: usize,
    follower: usize,
    root: String,
}

fn start(id: NodeId, secret: &Secret) -> Node<MemoryStorage> {
    let mut settings = Config::one_node(&id.to_string()).expect("a good name");
    settings.access.anonymous = Some(Rights::default());
    settings.secrets = Keyring::parse(&secret.to_text()).expect("a secret");
    let (mut config, founders) = (config(id, 3), voters(3, ELECTION_TIMEOUT_MS));
    // Addresses that need no name server.
    let local = |member: &Member| Member { address: format!("127.0.0.{}", member.id.0), ..member.clone() };
    let founders = founders.with_members(founders.members().iter().map(local).collect());
    (config.bootstrap, config.raft.founders, config.raft.seed) =
        (bootstrap(id, &founders), Some(founders), id.0);
    let setup = NodeSetup {
        config: &settings,
        node: &settings.nodes[0],
        storage: MemoryStorage::default(),
        id,
        process_id: config.bootstrap.own.process_id,
        has_lost_data: false,
        seed: id.0,
        batch_sizes: BatchSizes::default(),
    };
    let mut node = Node::new(Millis(0), setup, Box::new(Pipe::default()), 100).expect("memory works");
    node.replica = Replica::new(config, MemoryStorage::default(), Millis(0)).expect("memory works");
    node
}

fn with_token(token: &str, line: &str, body: &str) -> String {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    request(method, target, &format!("Authorization: Bearer {token}\r\n"), body)
}

impl World {
    fn new() -> World {
        let secret = Secret::random();
        let (nodes, root) =
            ((1..=3).map(|id| start(NodeId(id), &secret)).collect(), Token::root(&secret).as_str().into());
        let (now, in_transit) = (Millis(0), Vec::new());
        let mut world =
            World { nodes, now, in_transit, lose: |_| false, barriers: 0, leader: 0, follower: 0, root };
        world.run(1_000);
        world.leader =
            world.nodes.iter().position(|node| node.replica.raft().is_leader()).expect("one leads");
        world.follower = (world.leader + 1) % 3;
        world
    }

    /// A world with the token `web`, which may write `a` and `b`.
    fn with_web() -> World {
        let mut world = World::new();
        world.store("web", "web", &["a", "b"]);
        world
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 5 {
            self.now = self.now.after(5);
            let (now, follower) = (self.now, self.nodes[self.follower].replica.raft().id());
            let mut arrived = std::mem::take(&mut self.in_transit);
            arrived.retain(|it| !([it.from, it.to].contains(&follower) && (self.lose)(&it.message)));
            self.barriers +=
                arrived.iter().filter(|it| matches!(it.message, Message::ReadIndex { .. })).count();
            for node in &mut self.nodes {
                let id = node.replica.raft().id();
                node.do_step(&|| now).expect("memory works");
                node.peers.events =
                    arrived.extract_if(.., |it| it.to == id).map(PeerEvent::Message).collect();
                while node.step() != Step::Read {
                    node.do_step(&|| now).expect("memory works");
                    self.in_transit.append(&mut node.messages);
                }
            }
        }
    }

    fn connect(&mut self, node: usize, text: &str) -> Pipe {
        let pipe = Pipe::default();
        self.nodes[node].clients.accept(self.now, Box::new(pipe.clone()));
        self.send(node, &pipe, text);
        pipe
    }

    fn send(&mut self, node: usize, pipe: &Pipe, text: &str) {
        pipe.0.borrow_mut().input.extend(text.bytes());
        let source = pipe.0.borrow().source.expect("it was accepted");
        self.nodes[node].handle_event(
            self.now,
            source,
            Readiness { is_readable: true, ..Readiness::default() },
        );
        self.run(50);
    }

    /// Sends the requests to the follower, each on its own connection, and waits for their statuses.
    fn ask(&mut self, token: &str, lines: &[&str]) -> Vec<u16> {
        let connect = |line: &&str| self.connect(self.follower, &with_token(token, line, ""));
        let pipes: Vec<Pipe> = lines.iter().map(connect).collect();
        self.run(1_100);
        pipes.iter().flat_map(Pipe::statuses).collect()
    }

    fn administer(&mut self, line: &str, body: &str) {
        assert_eq!(
            self.connect(self.leader, &with_token(&self.root, line, body)).statuses(),
            [200],
            "{line}"
        );
    }

    fn store(&mut self, name: &str, token: &str, write: &[&str]) {
        let body = format!(r#"{{"sha256":"{}","write":{write:?}}}"#, TokenHash::of(token.as_bytes()));
        self.administer(&format!("PUT /v1/access/{name}?replace"), &body);
    }

    fn has_key(&self) -> bool {
        self.nodes[self.leader].replica.store().get("a").is_some()
    }
}

const WRITE: &str = "PUT /v1/storage/key/a?timeout=1s";
const REQUESTS: [&str; 4] =
    [WRITE, "GET /v1/storage/key/a?timeout=1s", "GET /v1/storage/key/a?consistency=stale", "GET /v1/cluster"];

fn is_entries(message: &Message) -> bool {
    matches!(message, Message::AppendEntries { .. })
}

#[test]
fn open_requests_end_with_any_right_of_their_token() {
    for (token, write, statuses) in [
        ("web", &["a", "b", "c"][..], None),
        ("web", &["a"], Some([403, 200])),
        ("new", &["a", "b"], Some([401, 401])),
    ] {
        let mut world = World::with_web();
        let (node, late) = (world.follower, with_token("web", "PUT /v1/storage/key/a2", "1"));
        let [watch, wait] = ["watch", "wait=1m"].map(|query| {
            world.connect(node, &with_token("web", &format!("GET /v1/storage/key/a?{query}"), ""))
        });
        let (head, body) = late.split_at(late.len() - 1);
        let write_with_late_body = world.connect(node, head);
        world.store("web", token, write);
        world.send(node, &write_with_late_body, body);
        assert_eq!((watch.statuses(), watch.is_open()), (vec![200], statuses.is_none()), "{token} {write:?}");
        assert_eq!(
            [wait.statuses(), write_with_late_body.statuses()].concat(),
            statuses.map_or(vec![200], Vec::from)
        );
        assert_eq!(world.nodes[node].hub.count(), if statuses.is_none() { 2 } else { 0 });
    }
}

#[test]
fn a_node_that_lags_does_not_trust_its_tokens() {
    let mut world = World::with_web();
    world.lose = is_entries;
    world.administer("DELETE /v1/access/web", "");
    world.store("new", "new", &["a"]);
    world.run(900);
    assert_eq!(world.ask("web", &REQUESTS), [503; 4]);
    assert_eq!(world.ask("new", &[WRITE]), [503], "it may have been added");
    let early = REQUESTS.map(|line| world.connect(world.follower, &with_token("web", line, "")));
    world.lose = |_| false;
    world.run(1_000);
    assert_eq!(early.map(|pipe| pipe.statuses()), [[401]; 4]);
    assert!(!world.has_key());
}

#[test]
fn a_node_without_a_majority_serves_only_what_it_has() {
    let mut world = World::with_web();
    world.lose = |_| true;
    world.run(1_000);
    assert_eq!(world.ask("web", &REQUESTS), [503, 503, 204, 200]);
    assert_eq!(world.ask("unknown", &[WRITE]), [401]);
}

/// The follower does not even know that the cluster stores tokens.
#[test]
fn a_replaced_root_cannot_write_through_a_node_that_was_away() {
    let mut world = World::new();
    let root = world.root.clone();
    assert_eq!(world.ask(&root, &["PUT /v1/storage/key/b"]), [200]);
    world.lose = |_| true;
    world.store("root", "new", &[]);
    world.run(950);
    let write = world.connect(world.follower, &with_token(&root, WRITE, ""));
    world.lose = |_| false;
    world.run(1_000);
    assert_eq!((write.statuses(), world.has_key()), (vec![401], false));
}

/// Only the first write after a start waits for a barrier, and the writes after it do not overtake it.
#[test]
fn a_cluster_without_stored_tokens_needs_no_more_barriers() {
    let mut world = World::new();
    let writes = ["1", "2", "3"].map(|value| with_token(&world.root, "POST /v1/storage/key/a?append", value));
    let pipe = world.connect(world.follower, &writes[..2].concat());
    world.run(3_000);
    world.send(world.follower, &pipe, &writes[2]);
    assert_eq!((pipe.statuses(), world.barriers), (vec![200; 3], 1));
    assert_eq!(*world.nodes[world.leader].replica.store().get("a").expect("it was written").value, *b"123");
}
