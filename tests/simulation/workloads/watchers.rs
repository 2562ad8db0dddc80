//! Clients that wait for changes: watches, which resume through another node when they break, and long polls. Some read
//! slowly, and some disconnect in the middle of an event.

use fastrand::Rng;
use keva::node::server::node::WATCH_READ_BARRIER_ELECTIONS;
use serde_json::Value;

use crate::checks::locks::{HOLDERS_PREFIX, LOCKS};
use crate::checks::order::Span;
use crate::checks::stream::{Event as WatchEvent, Stream, Subject};
use crate::checks::writers::{AUDITED_PREFIX, Caller};
use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::runner::marks::Mark;
use crate::runner::plan::{Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::requests::{check_read, rich_key};
use crate::workloads::response::{Answer, Head, encode_percent, take_chunks};
use crate::workloads::users::Load;

/// A watcher reconnects when its stream has been silent for this long.
const SILENCE_US: u64 = 30_000_000;

/// The request in progress on a connection.
#[derive(Clone, Debug)]
enum WatchRequest {
    Nothing,
    /// A watch, as JSON lines or as server-sent events.
    Watch {
        is_json: bool,
        is_stale: bool,
    },
    /// A long poll until the key's revision is not `known`; `None` means absent.
    WaitKey {
        key: String,
        known: Option<u64>,
    },
    /// A long poll for a listing that has changed after revision `above`.
    WaitList {
        prefix: String,
        above: u64,
    },
}

/// One such client.
#[derive(Debug)]
pub(crate) struct Watcher {
    index: usize,
    host: usize,
    rng: Rng,
    socket: Option<Socket>,
    /// The node of the last stream.
    last_node: Option<usize>,
    output: Vec<u8>,
    input: Vec<u8>,
    /// The decoded content of the chunks.
    text: Vec<u8>,
    request: WatchRequest,
    is_streaming: bool,
    call: u64,
    stream: Stream,
    /// The last known revision of the subject, for long polls.
    known: u64,
    next_at: u64,
    give_up_at: u64,
    asleep_until: u64,
    /// A long poll does not time out before this, unless clocks leap. `leapt` is the sum of all leaps when it began.
    waits_until: u64,
    leapt: u64,
    is_final: bool,
    /// Its node has permanently lost the majority, and so must end the watch.
    is_stranded: bool,
    pub(crate) alarm: Alarm,
}

impl Watcher {
    pub(crate) fn new(number: usize, plan: &Plan) -> Watcher {
        let mut rng = stream(plan.seed, 5000 + number as u64);
        let stream = Stream::new(draw_subject(&mut rng, plan), Caller::new(plan, None));
        let index = plan.users + number;
        Watcher {
            index,
            host: plan.nodes + plan.users + number,
            next_at: rng.u64(..=plan.unit() * 2),
            rng,
            socket: None,
            last_node: None,
            output: Vec::new(),
            input: Vec::new(),
            text: Vec::new(),
            request: WatchRequest::Nothing,
            is_streaming: false,
            call: 0,
            stream,
            known: 0,
            give_up_at: u64::MAX,
            asleep_until: 0,
            waits_until: 0,
            leapt: 0,
            is_final: false,
            is_stranded: false,
            alarm: Alarm::new(index),
        }
    }

    /// The faults are over: the watcher must now receive all changes.
    pub(crate) fn start_final(&mut self, env: &mut Env, load: &Load) {
        self.is_final = true;
        self.asleep_until = 0;
        let is_outside = self
            .socket
            .is_some_and(|socket| !load.targets.contains(&env.network.borrow_mut().host_of(socket ^ 1)));
        let has_node =
            self.socket.is_some_and(|socket| env.network.borrow_mut().status(socket ^ 1) == Status::Open);
        let is_watching = matches!(self.request, WatchRequest::Watch { is_stale: false, .. });
        self.is_stranded = is_outside && has_node && is_watching && self.is_streaming;
        if !self.is_stranded && (is_outside || !is_watching) {
            self.leave(env);
        }
        self.next_at = self.next_at.min(env.now);
        self.alarm.set(env, env.now);
    }

    pub(crate) fn is_satisfied(&mut self, env: &Env) -> bool {
        !self.is_stranded
            && self.is_streaming
            && self.text.is_empty()
            && self.stream.is_current(&env.checks.record.model)
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env, load: &mut Load) {
        drop(env.network.borrow_mut().take_ready(self.host));
        if env.now < self.asleep_until {
            return self.alarm.set(env, self.asleep_until);
        }
        self.receive(env, load);
        if self.give_up_at <= env.now {
            assert!(!self.is_stranded, "a node without a majority does not end its watches");
            self.leave(env);
        }
        if self.next_at <= env.now {
            self.advance(env, load);
        }
        if let Some(socket) = self.socket
            && !self.output.is_empty()
        {
            let count = env.network.borrow_mut().write(socket, &self.output);
            self.output.drain(..count);
        }
        let at = self.give_up_at.min(self.next_at);
        if at < u64::MAX {
            self.alarm.set(env, at.max(env.now + 1));
        }
    }

    /// Connects, or sends a request.
    fn advance(&mut self, env: &mut Env, load: &Load) {
        let Some(socket) = self.socket else {
            let target = load.targets[self.rng.usize(..load.targets.len())];
            self.socket = Some(env.network.borrow_mut().dial(self.host, target));
            // An unanswered connection attempt times out too.
            self.next_at = env.now + env.plan.unit();
            return;
        };
        self.next_at = u64::MAX;
        let status = env.network.borrow().status(socket);
        match status {
            Status::Open if matches!(self.request, WatchRequest::Nothing) => self.ask(env),
            Status::Open => {}
            _ => self.leave(env),
        }
    }

    fn ask(&mut self, env: &mut Env) {
        if self.rng.u32(..12) == 0 && !self.is_final {
            self.stream = Stream::new(draw_subject(&mut self.rng, &env.plan), env.checks.record.anonymous);
            (self.last_node, self.known) = (None, 0);
        }
        let wait_ms = self.rng.u64(1..env.plan.election_ms * 6);
        self.request = match (self.rng.u32(..10), self.stream.subject()) {
            (0..3, Subject::Key(key)) if !self.is_final => {
                let known =
                    (self.known > 0 || self.rng.bool()).then_some(self.known).filter(|known| *known > 0);
                WatchRequest::WaitKey { key: key.clone(), known }
            }
            (0..3, Subject::Prefix(prefix)) if !self.is_final && self.known > 0 => {
                WatchRequest::WaitList { prefix: prefix.clone(), above: self.known }
            }
            _ => WatchRequest::Watch {
                is_json: self.rng.bool(),
                is_stale: !self.is_final && self.rng.u32(..6) == 0,
            },
        };
        self.call = env.checks.next_tick();
        let mut query = vec![format!("timeout={}ms", env.plan.timeout_ms)];
        let mut headers = String::from("Host: localhost\r\n");
        let path = match self.stream.subject() {
            Subject::Key(key) => format!("/v1/storage/key/{}", encode_percent(key)),
            Subject::Prefix(prefix) => {
                query.extend((!prefix.is_empty()).then(|| format!("prefix={}", encode_percent(prefix))));
                "/v1/storage/keys".to_owned()
            }
        };
        let mut timeout_us = env.plan.timeout_ms * 1500 + env.plan.unit() * 2;
        // The node's clock may be fast.
        self.waits_until = env.now + wait_ms * 1000 * 5 / 6;
        self.leapt = env.checks.record.ttls.leapt;
        match &self.request {
            WatchRequest::Watch { is_json, is_stale } => {
                query.push("watch".to_owned());
                query.extend(is_stale.then(|| "consistency=stale".to_owned()));
                headers.push_str(if *is_json { "Accept: application/x-ndjson\r\n" } else { "" });
                if self.rng.u32(..20) == 0 {
                    // Ask for all changes from the beginning.
                    self.stream.since = Some(0);
                }
                if env.plan.auditors > 0 && self.rng.bool() {
                    // Ask again for recent changes, whose values may have been forgotten since.
                    self.stream.since =
                        self.stream.since.map(|since| since.saturating_sub(self.rng.u64(..30)));
                }
                match self.stream.since {
                    Some(since) if self.rng.bool() => {
                        headers.push_str(&format!("Last-Event-ID: {since}\r\n"));
                    }
                    Some(since) => query.push(format!("since={since}")),
                    None => {}
                }
            }
            WatchRequest::WaitKey { known, .. } => {
                query.push(format!("wait={wait_ms}ms"));
                timeout_us += wait_ms * 1500 + env.plan.unit() * WATCH_READ_BARRIER_ELECTIONS * 3 / 2;
                if let Some(known) = known {
                    headers.push_str(&format!("If-None-Match: \"{known}\"\r\n"));
                }
            }
            WatchRequest::WaitList { above, .. } => {
                query.push(format!("wait={wait_ms}ms"));
                timeout_us += wait_ms * 1500 + env.plan.unit() * WATCH_READ_BARRIER_ELECTIONS * 3 / 2;
                headers.push_str(&format!("If-None-Match: \"{above}\"\r\n"));
            }
            WatchRequest::Nothing => unreachable!("it was just chosen"),
        }
        env.trace(|| {
            let (request, stream) = (&self.request, &self.stream);
            format!(
                "watcher{} asks {:?}, {request:?}, {stream:?}",
                self.index,
                env.network.borrow_mut().host_of(self.socket.unwrap_or(0) ^ 1)
            )
        });
        self.output = format!("GET {path}?{} HTTP/1.1\r\n{headers}\r\n", query.join("&")).into_bytes();
        self.give_up_at = env.now + timeout_us;
    }

    /// Closes the connection, and plans the next one.
    fn leave(&mut self, env: &mut Env) {
        if let Some(socket) = self.socket.take() {
            env.network.borrow_mut().close(socket);
        }
        if self.is_streaming && !self.input.is_empty() {
            env.mark(Mark::WatchCut);
        }
        self.input.clear();
        self.output.clear();
        self.text.clear();
        (self.request, self.is_streaming, self.give_up_at) = (WatchRequest::Nothing, false, u64::MAX);
        self.is_stranded = false;
        self.next_at = env.now + 1 + exponential(&mut self.rng, env.plan.unit() / 5);
    }

    fn receive(&mut self, env: &mut Env, load: &mut Load) {
        let Some(socket) = self.socket else { return };
        let end = env.network.borrow_mut().read(socket, &mut self.input);
        if self.next_at < u64::MAX
            && env.network.borrow_mut().status(socket) == Status::Open
            && matches!(self.request, WatchRequest::Nothing)
        {
            self.next_at = env.now;
        }
        match self.request {
            WatchRequest::Nothing => {}
            WatchRequest::Watch { .. } => self.read_stream(env, load),
            WatchRequest::WaitKey { .. } | WatchRequest::WaitList { .. } => {
                if let Some(answer) = Answer::take(&mut self.input) {
                    self.finish_wait(env, load, &answer);
                    self.request = WatchRequest::Nothing;
                    (self.next_at, self.give_up_at) = (env.now + 1, u64::MAX);
                    if answer.head.is_last || self.rng.u32(..3) == 0 {
                        return self.leave(env);
                    }
                }
            }
        }
        if end != ReadEnd::Empty && self.socket.is_some() {
            self.leave(env);
        }
    }

    // ---- streams --------------------------------------------------------------------------------

    fn read_stream(&mut self, env: &mut Env, load: &mut Load) {
        if !self.is_streaming {
            let Some(head) = Head::parse(&self.input) else { return };
            if head.status != 200 {
                let Some(answer) = Answer::take(&mut self.input) else { return };
                assert!(matches!(head.status, 408 | 503), "unexpected refusal of a watch: {answer:?}");
                return self.leave(env);
            }
            self.begin_stream(env, load, &head);
        }
        let WatchRequest::Watch { is_json, .. } = self.request else { unreachable!("it is a stream") };
        let before = self.text.len();
        let is_over = take_chunks(&mut self.input, &mut self.text);
        if self.text.len() > before {
            self.give_up_at = env.now + SILENCE_US;
        }
        while let Some(end) = end_of_event(&self.text, is_json) {
            let event: Vec<u8> = self.text.drain(..end).collect();
            self.take_event(env, std::str::from_utf8(&event).expect("events are text"), is_json);
        }
        if is_over {
            if self.is_stranded {
                env.mark(Mark::WatchUnsure);
            }
            assert!(self.text.is_empty(), "a stream ended cleanly in the middle of an event");
            return self.leave(env);
        }
        if self.is_final {
            return;
        }
        if self.text.len() + before > 0 && self.rng.u32(..40) == 0 {
            return self.leave(env);
        }
        if self.rng.u32(..15) == 0 {
            let factor = if self.rng.u32(..4) == 0 { 20 } else { 1 };
            self.asleep_until = env.now + exponential(&mut self.rng, env.plan.unit() * factor);
            self.give_up_at = self.give_up_at.max(self.asleep_until + 1);
        }
    }

    fn begin_stream(&mut self, env: &mut Env, load: &mut Load, head: &Head) {
        assert!(head.is_chunked, "{head:?}");
        self.input.drain(..head.len);
        let applied = head.revision.expect("a stream begins somewhere");
        assert!(applied <= env.checks.record.len(), "{head:?} is not committed");
        let node = self.socket.map(|socket| env.network.borrow_mut().host_of(socket ^ 1));
        let mark = if self.stream.since.is_some() { Mark::WatchResumed } else { Mark::WatchStarted };
        env.mark(mark);
        if self.last_node.is_some() && self.last_node != node {
            env.mark(Mark::WatchElsewhere);
        }
        self.last_node = node;
        if let WatchRequest::Watch { is_stale: false, .. } = self.request {
            let end = env.checks.next_tick();
            load.spans.push(Span { call: self.call, end, revision: applied, is_logged: false });
        }
        self.stream.begin(&env.checks.record.model, applied);
        if self.stream.has_forgotten_ahead(&env.checks.record.model) {
            env.mark(Mark::WatchResumedBeforeForget);
        }
        self.is_streaming = true;
        self.give_up_at = env.now + SILENCE_US;
    }

    fn take_event(&mut self, env: &mut Env, text: &str, is_json: bool) {
        env.trace(|| format!("watcher{} gets {text:?}", self.index));
        let committed = env.checks.record.len();
        if let Some(comment) = text.strip_prefix(": ") {
            let revision = comment.trim().parse().expect("a comment says a revision");
            self.stream.on_bookmark(&env.checks.record.model, committed, revision);
            return env.mark(Mark::WatchBookmark);
        }
        let event = if is_json { parse_line(text) } else { parse_event(text) };
        if event.name == "bookmark" {
            let revision = event.data["revision"].as_u64().expect("a bookmark says a revision");
            self.stream.on_bookmark(&env.checks.record.model, committed, revision);
            return env.mark(Mark::WatchBookmark);
        }
        if event.name == "reset" {
            env.mark(Mark::WatchReset);
        }
        if self.stream.on_event(&env.checks.record.model, committed, &event) {
            env.mark(Mark::WatchSynced);
        } else if event.id.is_none() && self.stream.is_within_entry() {
            env.mark(Mark::WatchOfMany);
        }
        if let Some(revision) = event.id {
            self.known = revision;
        }
    }

    // ---- requests that wait ---------------------------------------------------------------------

    fn finish_wait(&mut self, env: &mut Env, load: &mut Load, answer: &Answer) {
        env.trace(|| format!("watcher{} is told {answer:?} for {:?}", self.index, self.request));
        let head = &answer.head;
        if matches!(head.status, 408 | 503) {
            return;
        }
        env.mark(if head.status == 200 { Mark::PollAnswered } else { Mark::PollTimedOut });
        let revision = head.revision.unwrap_or_else(|| panic!("no revision: {answer:?}"));
        let record = &env.checks.record;
        assert!(revision <= record.len(), "answered before it was committed: {answer:?}");
        match &self.request {
            WatchRequest::WaitKey { key, known } => {
                let content = record.model.at(key, revision);
                let current = content.map(|content| content.revision);
                match head.status {
                    304 => assert_eq!(current, *known, "{key} was said to be unchanged: {answer:?}"),
                    _ => {
                        if let Err(complaint) = check_read(record.anonymous, key, content, answer) {
                            panic!("{complaint}: {key}, at {revision}: {answer:?}");
                        }
                        let is_news = current != *known;
                        let is_time_up = known.is_none() && current.is_none();
                        assert!(is_news || is_time_up, "{key} has not changed: {answer:?}");
                    }
                }
                if current == *known {
                    self.check_nothing_new(env, head);
                }
                self.known = current.unwrap_or(0);
            }
            WatchRequest::WaitList { prefix, above } => {
                let changes = &record.model.changes[record.model.change_after(*above)..];
                let change = changes
                    .iter()
                    .find(|change| change.revision <= revision && change.key.starts_with(prefix.as_str()));
                match head.status {
                    304 => {
                        assert!(change.is_none(), "said to be unchanged: {change:?}, {answer:?}");
                        self.check_nothing_new(env, head);
                    }
                    200 => {
                        let mut keys = record.model.range(prefix, revision).map(|(key, _)| &**key);
                        let text = std::str::from_utf8(&answer.body).expect("a listing is text");
                        let listed = text.lines().map(crate::workloads::response::decode_percent);
                        for key in listed {
                            assert_eq!(Some(key.as_str()), keys.next(), "at {revision}: {answer:?}");
                        }
                        assert!(keys.next().is_none() || head.next.is_some(), "at {revision}: {answer:?}");
                    }
                    _ => panic!("unexpected response to a long poll: {answer:?}"),
                }
                self.known = revision;
            }
            WatchRequest::Nothing | WatchRequest::Watch { .. } => unreachable!("it waited"),
        }
        // A 304 for a listing only says that the node knows of no change yet, so it has no position in the order.
        if head.status != 304 || matches!(self.request, WatchRequest::WaitKey { .. }) {
            let end = env.checks.next_tick();
            load.spans.push(Span { call: self.call, end, revision, is_logged: false });
        }
    }
}

impl Watcher {
    /// A long poll that times out must not miss a change that was committed before its end.
    fn check_nothing_new(&self, env: &Env, head: &Head) {
        let record = &env.checks.record;
        // A node ends long polls early when it stops, and when its clock leaps.
        if head.is_last || record.ttls.leapt != self.leapt {
            return;
        }
        let told = head.revision.expect("the caller has checked");
        let missed = record.model.changes[record.model.change_after(told)..]
            .iter()
            .find(|change| self.stream.subject().contains(&change.key))
            .filter(|change| record.get(change.revision).at < self.waits_until);
        assert!(missed.is_none(), "said at {told} that there is nothing new: {missed:?} came before the end");
    }
}

fn draw_subject(rng: &mut Rng, plan: &Plan) -> Subject {
    if plan.auditors > 0 && rng.bool() {
        return Subject::Prefix(AUDITED_PREFIX.to_owned());
    }
    if plan.holders > 0 && rng.bool() {
        let lock = Subject::Key(LOCKS[0].to_owned());
        return if rng.u32(..3) == 0 { lock } else { Subject::Prefix(HOLDERS_PREFIX.to_owned()) };
    }
    match rng.u32(..7) {
        0 => Subject::Key(format!("k{}", rng.u32(..plan.keys))),
        1 => Subject::Key(rich_key(rng.usize(..plan.rich_keys))),
        2 => Subject::Prefix(String::new()),
        3 => Subject::Prefix("k".to_owned()),
        4 => Subject::Prefix("r/1".to_owned()),
        _ => Subject::Prefix("r".to_owned()),
    }
}

fn end_of_event(text: &[u8], is_json: bool) -> Option<usize> {
    if is_json {
        return text.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
    }
    text.windows(2).position(|window| window == b"\n\n").map(|end| end + 2)
}

fn parse_event(text: &str) -> WatchEvent {
    let (mut name, mut id, mut data) = (String::new(), None, Value::Null);
    for line in text.lines().filter(|line| !line.is_empty()) {
        match line.split_once(": ") {
            Some(("event", value)) => name = value.to_owned(),
            Some(("id", value)) => id = Some(value.parse().expect("an id is a revision")),
            Some(("data", value)) => data = serde_json::from_str(value).expect("data is JSON"),
            _ => panic!("not a line of an event: {line}"),
        }
    }
    WatchEvent { name, id, data }
}

fn parse_line(text: &str) -> WatchEvent {
    let data: Value = serde_json::from_str(text).expect("a line is JSON");
    let name = data["event"].as_str().expect("an event has a name").to_owned();
    let has_more = data["more"].as_bool().unwrap_or(false);
    WatchEvent { name, id: data["revision"].as_u64().filter(|_| !has_more), data }
}
