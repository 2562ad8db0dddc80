//! A client of a real node that has no sockets and a disk in memory, and a strict reader of responses.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

use std::collections::BTreeSet;
use std::rc::Rc;

use keva::common::config::{Config, LimitSettings};
use keva::common::limits::levels::LEVEL;
use keva::common::limits::{RECENT_CHANGES_BYTES_DEFAULT, WAIT_MS_MAX};
use keva::common::util::time::Millis;
use keva::node::api::request::hosts::HostNames;
use keva::node::api::status::view::{Member, NodeView};
use keva::node::raft::members::{self, Configuration};
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{ClusterId, Index, NodeId};
use keva::node::replica::io::{
    InFlight, Outcome, RaftConfig, ReplicaStatus, Reply, Request, StorageUse, Store, Ticket,
};
use keva::node::replica::replica::ReplicaConfig;
use keva::node::replica::submission::Caller;
use keva::node::server::BatchSizes;
use keva::node::server::client::ClientContext;
use keva::node::server::client::clients::Clients;
use keva::node::server::node::{Node, Step};

use crate::commands;
use crate::members::{bootstrap, member};
use crate::memory_node;
use crate::memory_storage::MemoryStorage;
use crate::metrics::Metrics;
use crate::pipe::Pipe;

/// Longest value in these tests.
pub const VALUE_BYTES_MAX: usize = 200_000;

const ELECTION_TIMEOUT_MS: u64 = 1_000;

/// A node of the cluster, `10.0.0.1`, with the ports 7000 and 8000.
pub fn node(id: u64, name: &str) -> members::Member {
    members::Member {
        name: name.into(),
        address: "10.0.0.1".into(),
        keva_port: 7000,
        user_port: 8000,
        ..member(NodeId(id), ELECTION_TIMEOUT_MS)
    }
}

/// A node's view in which all counters are zero.
pub fn view(status: ReplicaStatus, members: Vec<Member<'_>>) -> NodeView<'_> {
    NodeView {
        members,
        named: Vec::new(),
        relatives: Vec::new(),
        in_flight: InFlight::default(),
        synced_index: status.applied_index,
        is_disk_stalled: false,
        log_bytes: 0,
        client_connections: 1,
        watchers: 0,
        listings: 0,
        aborted_listings: 0,
        responses: Box::leak(Box::default()),
        usage: None,
        token_limits: Vec::new(),
        client_traffic: Box::leak(Box::default()),
        certificate: None,
        second: 0,
        peer_traffic: Box::leak(Box::default()),
        storage: StorageUse::default(),
        turns: Box::leak(Box::default()),
        status,
    }
}

pub fn reply(revision: u64, outcome: Outcome) -> Reply {
    Reply { ticket: Ticket(0), revision: Index(revision), outcome }
}

/// The context of a node with the host name `h`.
pub fn context() -> Rc<ClientContext> {
    let limits = LimitSettings { value_bytes_max: VALUE_BYTES_MAX, ..LimitSettings::default() };
    let hosts = HostNames::new(&["h"], &[]);
    Rc::new(ClientContext { limits, hosts, ..ClientContext::default() })
}

/// Starts `host1`, the only voter of its cluster. `host2` is a read-only member that is never reached.
fn start_node(
    now: Millis,
    context: &Rc<ClientContext>,
    level: u16,
    recent_changes_bytes: usize,
    storage: MemoryStorage,
    snapshot_log_bytes: u64,
) -> Node<MemoryStorage> {
    let own = node(1, "host1");
    let other = members::Member { votes: false, may_vote: false, ..node(2, "host2") };
    let mut founders = Configuration::new(ClusterId(7), None, vec![own.clone(), other]);
    founders.level = level;
    let mut bootstrap = bootstrap(own.id, &founders);
    bootstrap.own.process_id.incarnation = storage.incarnation();
    let config = ReplicaConfig {
        bootstrap,
        raft: RaftConfig {
            id: own.id,
            election_timeout_ms: own.wait_time_ms,
            commit_delay_ms: 0,
            seed: 1,
            founders: Some(founders),
            is_founding_unanimous: false,
            may_suspect: false,
        },
        digest: 0,
        snapshot_log_bytes,
        recent_changes_bytes,
        keys_per_turn: BatchSizes::default().keys,
    };

    let settings = Config::one_node(&own.name).unwrap();
    let mut node = memory_node::start(now, &settings, config, storage);
    node.context = Rc::clone(context);
    node.clients = Clients::new(Rc::clone(context), memory_node::CONNECTIONS_MAX);
    node
}

/// A node, one connection to it, and everything that it has sent there. Time passes only when the test says
/// so, or while a request waits.
pub struct Client {
    pub node: Node<MemoryStorage>,
    pub context: Rc<ClientContext>,
    pub pipe: Pipe,
    pub now: Millis,
    pub sent: Vec<u8>,
    /// The requests that have reached the replica.
    pub calls: BTreeSet<Ticket>,
    /// Replaces the outcome of the replica's next reply.
    pub forged_outcome: Option<Outcome>,
}

impl Client {
    pub fn new() -> Client {
        Client::with(context())
    }

    /// A client of a new cluster. Its first write gets revision 2.
    pub fn with(context: Rc<ClientContext>) -> Client {
        Client::at_level(LEVEL, context)
    }

    /// A client of a cluster that begins at this format level, as one that an earlier release has founded.
    pub fn at_level(level: u16, context: Rc<ClientContext>) -> Client {
        Client::start(level, context, RECENT_CHANGES_BYTES_DEFAULT)
    }

    /// A client of a node that keeps this many bytes of changes for watches.
    pub fn with_history(recent_changes_bytes: usize) -> Client {
        Client::start(LEVEL, context(), recent_changes_bytes)
    }

    fn start(level: u16, context: Rc<ClientContext>, recent_changes_bytes: usize) -> Client {
        let now = Millis(1_000);
        let mut client = Client {
            node: start_node(now, &context, level, recent_changes_bytes, MemoryStorage::default(), u64::MAX),
            context,
            pipe: Pipe::default(),
            now,
            sent: Vec::new(),
            calls: BTreeSet::new(),
            forged_outcome: None,
        };
        client.pass(2 * ELECTION_TIMEOUT_MS);
        assert!(client.node.replica.raft().is_leader());
        client.reconnect();
        client
    }

    /// Puts a key as an earlier release did: without a writer, and so without a version. Returns its revision.
    pub fn put_without_writer(&mut self, key: &str, value: &str) -> u64 {
        let ticket = Ticket(u64::MAX);
        let write = Request::Write(commands::put(key, value).into());
        self.node.replica.submit(Caller::default(), self.now, ticket, write, Millis::NEVER);
        self.node.replica.drain_immediate(self.now, &mut Vec::new()).expect("memory works");
        self.node.replica.cancel(ticket);
        self.pass(1);
        self.revision()
    }

    /// Starts the node again, with a new context. Its state comes from the log, or from a snapshot and the log after it.
    pub fn restart(&mut self, context: &Rc<ClientContext>, from_snapshot: bool) {
        if from_snapshot {
            self.replace_node(context, 1);
            let replica = &mut self.node.replica;
            replica.maintain().expect("memory works");
            while replica.has_snapshot_to_write() {
                replica.prepare(usize::MAX).expect("memory works");
            }
            assert!(replica.raft().storage().snapshot().is_some(), "a snapshot was due");
        }
        self.replace_node(context, u64::MAX);
    }

    fn replace_node(&mut self, context: &Rc<ClientContext>, snapshot_log_bytes: u64) {
        let storage = self.node.replica.raft().storage().clone().crash();
        self.node =
            start_node(self.now, context, LEVEL, RECENT_CHANGES_BYTES_DEFAULT, storage, snapshot_log_bytes);
        self.context = Rc::clone(context);
        self.pass(2 * ELECTION_TIMEOUT_MS);
        self.reconnect();
    }

    /// Continues on a new connection.
    pub fn reconnect(&mut self) {
        self.pipe = Pipe::default();
        self.node.clients.accept(self.now, Box::new(self.pipe.clone()));
    }

    /// Sends requests on a connection of their own, which keeps what the node sends. No time passes.
    pub fn open(&mut self, requests: &str) -> Pipe {
        let pipe = Pipe::default();
        self.node.clients.accept(self.now, Box::new(pipe.clone()));
        pipe.send(&mut self.node, self.now, requests.as_bytes());
        self.run();
        pipe
    }

    /// Takes all regular connections with watches, and continues on a connection beyond the limit.
    pub fn exceed_connection_limit(&mut self) {
        self.feed(request("GET", "/v1/storage/key/k?watch", "", ""));
        while self.node.clients.count() < memory_node::CONNECTIONS_MAX {
            self.open(&request("GET", "/v1/storage/key/k?watch", "", ""));
        }
        self.sent.clear();
        self.reconnect();
    }

    /// Closes the writing half of a connection from [`Client::open`].
    pub fn hang_up(&mut self, pipe: &Pipe) {
        pipe.state().is_input_ended = true;
        pipe.send(&mut self.node, self.now, b"");
        self.run();
    }

    /// The current value of a sample of `/metrics`.
    pub fn metric(&mut self, name: &str) -> f64 {
        Metrics::parse(self.tell("GET", "/metrics", "", "").text()).value(name)
    }

    pub fn store(&self) -> &Store {
        self.node.replica.store()
    }

    pub fn revision(&self) -> u64 {
        self.store().applied_index().0
    }

    /// Gives the bytes to the node, and takes all that it can send without time passing.
    pub fn feed(&mut self, bytes: impl AsRef<[u8]>) -> &mut Client {
        self.pipe.send(&mut self.node, self.now, bytes.as_ref());
        self.run()
    }

    /// Closes the writing half.
    pub fn end(&mut self) -> &mut Client {
        self.pipe.state().is_input_ended = true;
        self.feed("")
    }

    /// The node wakes at each of its deadlines. It would take a jump for a suspension.
    pub fn pass(&mut self, millis: u64) -> &mut Client {
        let until = self.now.after(millis);
        while self.now < until {
            self.now = self.node.next_deadline().clamp(self.now.after(1), until);
            self.run();
        }
        self
    }

    /// Lets time pass until the node sends something, or the longest wait is over.
    pub fn await_output(&mut self) -> &mut Client {
        let until = self.now.after(WAIT_MS_MAX);
        while self.sent.is_empty() && self.now <= until {
            self.pass((self.node.next_deadline() - self.now).max(1));
        }
        self
    }

    /// Runs turns until the node would sleep.
    fn run(&mut self) -> &mut Client {
        const TURNS_MAX: usize = 1_000;
        for _ in 0..TURNS_MAX {
            self.turn();
            if !self.node.has_work() && self.node.next_deadline() > self.now {
                self.sent.append(&mut self.pipe.state().output);
                return self;
            }
        }
        panic!("the node does not come to rest");
    }

    fn turn(&mut self) {
        let now = self.now;
        loop {
            self.node.do_step(&|| now).unwrap();
            self.calls.extend(self.node.clients.waiting().map(|(ticket, _)| ticket));
            if let Some(reply) = self.node.replies.first_mut()
                && let Some(outcome) = self.forged_outcome.take()
            {
                reply.outcome = outcome;
            }
            if self.node.step() == Step::Read {
                return;
            }
        }
    }

    /// Whether the last response was sent and the connection ends.
    pub fn is_closing(&self) -> bool {
        !self.pipe.is_open() || self.pipe.state().is_output_ended
    }

    /// The responses sent so far. None of the requests may be a `HEAD`.
    pub fn responses(&self) -> Vec<Answer> {
        parse(&self.sent, |_| false)
    }

    pub fn statuses(&self) -> Vec<u16> {
        self.responses().iter().map(|answer| answer.status).collect()
    }

    /// Sends one request, and takes its response out of `sent`.
    pub fn ask(&mut self, request: impl AsRef<[u8]>) -> Answer {
        let is_head = request.as_ref().starts_with(b"HEAD ");
        self.sent.clear();
        self.feed(request).await_output();
        let mut answers = parse(&self.sent, |_| is_head);
        assert_eq!(answers.len(), 1, "{}", String::from_utf8_lossy(&self.sent));
        self.sent.clear();
        answers.remove(0)
    }

    /// One request in parts, one response.
    pub fn tell(&mut self, method: &str, target: &str, headers: &str, body: &str) -> Answer {
        self.ask(request(method, target, headers, body))
    }

    /// The response to a request that does not reach the replica, and leaves the connection open.
    #[track_caller]
    pub fn refusal(method: &str, target: &str, headers: &str, body: &str) -> Answer {
        let mut client = Client::new();
        let answer = client.tell(method, target, headers, body);
        assert!(client.calls.is_empty() && !client.is_closing(), "{method} {target} {headers}");
        answer
    }

    /// The response to a request to which the replica replies with this outcome.
    pub fn answer_to(outcome: Outcome, method: &str, target: &str, body: &str) -> Answer {
        let mut client = Client::new();
        client.forged_outcome = Some(outcome);
        let answer = client.tell(method, target, "", body);
        assert_eq!(client.forged_outcome, None, "{method} {target} gets no reply");
        answer
    }
}

/// Gives each request of a long table a node in the same state. Starting a node costs much more than a request, so
/// a node is replaced only after a request has reached its replica.
pub struct FreshClients<F> {
    start: F,
    used: Option<Client>,
}

impl<F: Fn() -> Client> FreshClients<F> {
    pub fn new(start: F) -> FreshClients<F> {
        FreshClients { start, used: None }
    }

    /// A client on a new connection.
    pub fn connect(&mut self) -> &mut Client {
        let mut client = match self.used.take() {
            Some(client) if client.calls.is_empty() => client,
            _ => (self.start)(),
        };
        client.end();
        assert!(!client.pipe.is_open(), "connections would pile up, and the node would refuse new ones");
        client.sent.clear();
        client.calls.clear();
        client.reconnect();
        self.used.insert(client)
    }
}

/// A response as a client sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut values = self.headers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        let value = values.next().map(|(_, value)| value.as_str());
        assert!(values.next().is_none(), "the header {name} is there twice");
        value
    }

    /// The revision in `ETag`.
    pub fn etag(&self) -> Option<u64> {
        self.header("etag").map(|tag| tag.trim_matches('"').parse().unwrap())
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        assert!(self.header("content-type").unwrap().contains("json"));
        serde_json::from_slice(&self.body).unwrap()
    }

    /// The status and code of a problem.
    pub fn problem(&self) -> (u16, String) {
        (self.status, self.member("code"))
    }

    /// A member of a problem.
    pub fn member(&self, name: &str) -> String {
        assert_eq!(self.header("content-type"), Some("application/problem+json"));
        let json: serde_json::Value = serde_json::from_slice(&self.body).unwrap();
        json[name].as_str().unwrap_or_else(|| panic!("no {name} in {json}")).to_owned()
    }
}

/// Reads a stream of responses to its end. `is_head` tells which of the final ones answer a `HEAD`.
pub fn parse(mut bytes: &[u8], is_head: impl Fn(usize) -> bool) -> Vec<Answer> {
    let mut answers: Vec<Answer> = Vec::new();
    let mut finals = 0;
    while !bytes.is_empty() {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n").expect("a complete head");
        let head = std::str::from_utf8(&bytes[..end]).unwrap();
        bytes = &bytes[end + 4..];
        let mut lines = head.split("\r\n");
        let status: u16 = lines.next().unwrap().strip_prefix("HTTP/1.1 ").unwrap()[..3].parse().unwrap();
        let headers: Vec<(String, String)> = lines
            .map(|line| line.split_once(": ").expect("a colon in a header"))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let mut answer = Answer { status, headers, body: Vec::new() };
        let length = answer.header("content-length").map(|text| text.parse::<usize>().unwrap());
        let bodiless = status < 200 || status == 204 || status == 304;
        assert_eq!(length.is_none(), bodiless, "Content-Length with {status}");
        let sends_body = !bodiless && !is_head(finals);
        if sends_body {
            let length = length.unwrap();
            answer.body = bytes[..length].to_vec();
            bytes = &bytes[length..];
        }
        finals += usize::from(status >= 200);
        answers.push(answer);
    }
    answers
}

/// `GET` of a key.
pub fn get(key: &str) -> String {
    format!("GET /v1/storage/key/{key} HTTP/1.1\r\nHost: h\r\n\r\n")
}

/// `PUT` of a key.
pub fn put(key: &str, value: &str) -> String {
    let length = value.len();
    format!("PUT /v1/storage/key/{key} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{value}")
}

/// Any request. A body, even an empty one, goes with `PUT` and `POST`.
pub fn request(method: &str, target: &str, headers: &str, body: &str) -> String {
    let length = if body.is_empty() && method != "PUT" && method != "POST" {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    format!("{method} {target} HTTP/1.1\r\nHost: h\r\n{headers}{length}\r\n{body}")
}
