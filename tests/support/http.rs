//! A client connection with a tiny one-node store behind it, and a strict reader of responses.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

use std::rc::Rc;

use keva::api::action::{Wait, WaitTarget};
use keva::api::{
    Access, Action, HostNames, Member, NodeView, Render, describe, no_such_node, render, render_ready,
    render_remove, render_tokens, render_transfer,
};
use keva::config::LimitSettings;
use keva::http::response::Response;
use keva::kv::command::{Condition, Matcher, Write};
use keva::kv::payload::Payload;
use keva::kv::session::WriteId;
use keva::kv::store::Store;
use keva::metrics::StorageUse;
use keva::raft::members;
use keva::raft::types::{ClusterId, EntryId, Incarnation, Index, NodeId, Term};
use keva::replica::io::{
    Applied, InFlight, Listing, MemberStatus, Outcome, ReplicaStatus, Reply, Request, RoleName, Ticket,
};
use keva::server::client::{Call, ClientConnection, ClientContext};
use keva::util::time::{LogicalTime, Millis};

use super::members::member;

/// Longest value in these tests.
pub const VALUE_BYTES_MAX: usize = 200_000;

/// A state machine that applies writes at once.
#[derive(Default)]
pub struct TestNode {
    pub store: Store,
    pub time: LogicalTime,
}

/// A node of the cluster, `10.0.0.1`, with the ports 7000 and 8000.
pub fn node(id: u64, name: &str) -> members::Member {
    members::Member {
        name: name.into(),
        address: "10.0.0.1".into(),
        keva_port: 7000,
        user_port: 8000,
        ..member(NodeId(id), 1_000)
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
        responses: Box::leak(Box::default()),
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

impl TestNode {
    pub fn revision(&self) -> u64 {
        self.store.applied_index().0
    }

    pub fn answer(&mut self, mut action: Action) -> Response {
        action.resolve(&self.store);
        let status = self.status();
        let nodes = [node(1, "host1"), node(2, "host2")];
        let members = nodes.iter().map(|node| Member::new(Millis(0), &status, &nodes, node, None)).collect();
        let view = view(status, members);
        match action {
            Action::Describe(page) => describe(page, &view),
            Action::Submit { request, render: how, .. } => self.submit(request, how, &view),
            Action::TransferLeader { to, .. } => match to {
                Some(name) if name != "host1" => no_such_node(&name, &view).to_response(),
                _ => render_transfer(Outcome::Transferred(NodeId(1)), &view),
            },
            Action::Answer(response) => response,
            Action::Deny(denial) => denial.problem.to_response(),
        }
    }

    /// A stream begins, and a long poll times out at once.
    fn submit(&mut self, request: Request, how: Render, view: &NodeView<'_>) -> Response {
        let (revision, outcome) = match &how {
            Render::Watch(watch) => return watch.stream.response(self.store.applied_index()),
            Render::Backup(stream) => return stream.response(self.store.applied_index()),
            // As in `keva::server`.
            Render::Wait(wait) if matches!(wait.target, WaitTarget::List { .. }) => {
                let condition = Condition { if_none_match: Some(Matcher::Any), ..wait.condition.clone() };
                let how = Wait { condition, ..(**wait).clone() }.into_render();
                let reply =
                    Reply { revision: wait.subscription.since.unwrap(), ..reply(0, Outcome::Count(0)) };
                return render(how, reply, None, self.time);
            }
            _ => self.carry_out(request),
        };
        let reply = reply(revision.0, outcome);
        match how {
            Render::Tokens => render_tokens(&Access::default(), self.store.tokens()),
            Render::Remove { name } => render_remove(&name, reply.outcome, view),
            Render::Ready { verbose } => render_ready(verbose, &reply, view),
            Render::Wait(wait) => render(wait.into_render(), reply, None, self.time),
            how => render(how, reply, None, self.time),
        }
    }

    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            id: NodeId(1),
            role: RoleName::Leader,
            term: Term(3),
            leader: Some(NodeId(2)),
            commit_index: self.store.applied_index(),
            applied_index: self.store.applied_index(),
            last_index: self.store.applied_index(),
            log_start: EntryId::default(),
            snapshot: None,
            snapshot_draft: None,
            member_status: MemberStatus::Voter,
            cluster: Some(ClusterId(7)),
            configuration_index: Index(1),
            is_full: false,
            falls_behind: false,
            join_error: None,
            separated: Vec::new(),
            founding_obstacle: None,
            awaits: Vec::new(),
            leader_is_full: false,
            keys: self.store.key_count(),
            data_bytes: self.store.data_bytes(),
            data_memory_bytes: self.store.memory_bytes(),
            memory: None,
            peers: Vec::new(),
        }
    }

    fn carry_out(&mut self, request: Request) -> (Index, Outcome) {
        let applied = self.store.applied_index();
        match request {
            Request::Barrier | Request::OwnBarrier => (applied, Outcome::Reached),
            Request::TransferLeader { .. } => {
                unreachable!("HTTP requests name the target, and do not give its ID")
            }
            Request::Remove { .. } => (applied, Outcome::Removed),
            Request::Read { key, .. } => (applied, Outcome::Value(self.store.get(&key).cloned())),
            Request::List { range, listing: Listing::Count, .. } => {
                (applied, Outcome::Count(self.store.range(&range).count() as u64))
            }
            Request::List { range, listing: Listing::Page { limit, with_values }, .. } => {
                (applied, Outcome::Page(self.store.page(&range, limit, with_values)))
            }
            Request::List { range, listing: Listing::Whole, .. } => {
                (applied, Outcome::Page(self.store.whole(&range)))
            }
            Request::Write(write) => self.apply(write),
        }
    }

    fn apply(&mut self, write: Write) -> (Index, Outcome) {
        assert_eq!(write.check(), Ok(()), "only valid writes reach the node");
        let index = self.store.applied_index().next();
        let id = WriteId { origin: NodeId(1), incarnation: Incarnation(1), seq: index.0 };
        match self.store.apply(index, Payload { id, time: self.time, write }) {
            Applied::Repeated { revision, first } => (revision, Outcome::Applied(*first)),
            outcome => (index, Outcome::Applied(outcome)),
        }
    }
}

/// The context of a node with the host name `h`.
pub fn context() -> Rc<ClientContext> {
    let limits = LimitSettings { value_bytes_max: VALUE_BYTES_MAX, ..LimitSettings::default() };
    let hosts = HostNames::new(&["h"], &[]);
    let context = ClientContext { limits, hosts, ..ClientContext::default() };
    context.set_names("host1", Some("host2"));
    Rc::new(context)
}

/// A connection, its node and everything it sent.
pub struct Client {
    pub connection: ClientConnection,
    pub context: Rc<ClientContext>,
    pub node: TestNode,
    pub now: Millis,
    pub sent: Vec<u8>,
    /// What was asked of the node, as text.
    pub calls: Vec<String>,
}

impl Client {
    pub fn new() -> Client {
        Client::with(context())
    }

    pub fn with(context: Rc<ClientContext>) -> Client {
        let now = Millis(1_000);
        Client {
            connection: ClientConnection::new(now, Rc::clone(&context)),
            context,
            node: TestNode::default(),
            now,
            sent: Vec::new(),
            calls: Vec::new(),
        }
    }

    /// Gives the bytes to the connection, answers every call at once and takes all output.
    pub fn feed(&mut self, bytes: impl AsRef<[u8]>) -> &mut Client {
        self.connection.receive(self.now, bytes.as_ref());
        self.run()
    }

    pub fn end(&mut self) -> &mut Client {
        self.connection.receive_end(self.now);
        self.run()
    }

    /// Answers and sends until nothing happens any more.
    pub fn run(&mut self) -> &mut Client {
        loop {
            self.answer_calls();
            if self.drain() == 0 {
                return self;
            }
        }
    }

    /// Answers every call that the connection makes, and takes no output.
    pub fn answer_calls(&mut self) {
        while let Some(Call { id, action, .. }) = self.connection.next_call(self.now) {
            if !matches!(action, Action::Deny(_)) {
                self.calls.push(format!("{action:?}"));
            }
            let response = self.node.answer(action);
            self.context.access.set_stored(self.node.store.tokens());
            self.connection.respond(self.now, id, response);
        }
    }

    /// Gives the bytes to the connection, and returns its calls without answering them.
    pub fn receive(&mut self, bytes: impl AsRef<[u8]>) -> Vec<Call> {
        self.connection.receive(self.now, bytes.as_ref());
        std::iter::from_fn(|| self.next_call()).collect()
    }

    /// Takes all output; gives the number of bytes.
    pub fn drain(&mut self) -> usize {
        let before = self.sent.len();
        while !self.connection.output().is_empty() {
            let output = self.connection.output();
            let count = output.len();
            self.sent.extend_from_slice(output);
            self.connection.sent(self.now, count);
        }
        self.sent.len() - before
    }

    pub fn next_call(&mut self) -> Option<Call> {
        self.connection.next_call(self.now)
    }

    pub fn at(&mut self, millis: u64) -> &mut Client {
        self.now = Millis(millis);
        self.connection.handle_deadline(self.now);
        self.run()
    }

    /// Whether the last response was sent and the connection ends.
    pub fn is_closing(&self) -> bool {
        self.connection.wants_shutdown_write() || self.connection.is_finished()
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
        self.feed(request);
        let mut answers = parse(&self.sent, |_| is_head);
        assert_eq!(answers.len(), 1, "{}", String::from_utf8_lossy(&self.sent));
        self.sent.clear();
        answers.remove(0)
    }

    /// One request in parts, one response.
    pub fn tell(&mut self, method: &str, target: &str, headers: &str, body: &str) -> Answer {
        self.ask(request(method, target, headers, body))
    }

    /// The response to a request that does not reach the node, and leaves the connection open.
    #[track_caller]
    pub fn refusal(method: &str, target: &str, headers: &str, body: &str) -> Answer {
        let mut client = Client::new();
        let answer = client.tell(method, target, headers, body);
        assert!(client.calls.is_empty() && !client.is_closing(), "{method} {target} {headers}");
        answer
    }

    /// The action that a valid request becomes.
    pub fn understood(method: &str, target: &str, headers: &str, body: &str) -> Action {
        let mut client = Client::new();
        client.connection.receive(client.now, request(method, target, headers, body).as_bytes());
        client.next_call().unwrap_or_else(|| panic!("{method} {target} is no call")).action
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
