//! Users: HTTP clients that read and write a few shared keys through changing nodes. They reuse connections, pipeline
//! requests, disconnect, and record the responses in the history.

use std::collections::VecDeque;

use fastrand::Rng;

use crate::checks::order::Span;
use crate::checks::record::value_number;
use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::requests::check_read;
use crate::workloads::response::Answer;
use crate::workloads::retries::{Rich, TrackedRequest};
use support::history::{Action, History, Operation, Outcome, Version};

/// Most concurrent operations on one key. More would make the search for a linearization too slow.
const OPERATIONS_PER_KEY_MAX: u32 = 5;

/// What all users share.
#[derive(Debug)]
pub(crate) struct Load {
    /// Operations still to begin.
    left: u32,
    pub(crate) next_value: u64,
    in_flight: Vec<u32>,
    pub(crate) history: History,
    /// Requests on rich keys.
    pub(crate) rich_requests: Vec<TrackedRequest>,
    /// All requests that have a position in the log.
    pub(crate) spans: Vec<Span>,
    /// Nodes that users talk to.
    pub(crate) targets: Vec<usize>,
    /// In the final phase, every user needs a few more successful operations.
    pub(crate) is_final: bool,
    /// Every response must arrive within this time.
    prompt_us: u64,
}

/// The kind of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum What {
    /// An operation on a plain key.
    Plain(u32, Action),
    /// An index into [`Load::rich_requests`].
    Rich(usize),
}

/// A request without an answer.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) what: What,
    pub(crate) call: u64,
    asked_at: u64,
    give_up_at: u64,
}

/// One user.
#[derive(Debug)]
pub(crate) struct User {
    pub(crate) index: usize,
    host: usize,
    rng: Rng,
    socket: Option<Socket>,
    pub(crate) output: Vec<u8>,
    input: Vec<u8>,
    pub(crate) pending: VecDeque<Pending>,
    /// The latest revisions of a read and of a write on this connection.
    seen: (u64, u64),
    versions: Vec<Option<Version>>,
    next_at: u64,
    pub(crate) alarm: Alarm,
    pub(crate) owed: u32,
    pub(crate) rich: Rich,
}

impl What {
    /// The request's tag, if it is a write that has one.
    fn tag(self, load: &Load) -> Option<u64> {
        match self {
            What::Plain(_, action) => action.value(),
            What::Rich(tracked) => load.rich_requests[tracked].write_number(),
        }
    }
}

impl Load {
    pub(crate) fn new(plan: &Plan) -> Load {
        Load {
            left: plan.operations,
            next_value: 0,
            in_flight: vec![0; plan.keys as usize],
            history: History::default(),
            rich_requests: Vec::new(),
            spans: Vec::new(),
            targets: (0..plan.nodes).collect(),
            is_final: false,
            prompt_us: u64::MAX,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.left == 0
    }

    /// Allows this many more operations. They may fail, but each must be answered within `micros`.
    pub(crate) fn ask_promptly(&mut self, micros: u64, operations: u32) {
        (self.is_final, self.left, self.prompt_us) = (false, operations, micros);
    }
}

impl User {
    pub(crate) fn new(index: usize, plan: &Plan) -> User {
        let mut rng = stream(plan.seed, 2000 + index as u64);
        User {
            index,
            host: plan.nodes + index,
            next_at: rng.u64(..=plan.unit() * 2),
            rng,
            socket: None,
            output: Vec::new(),
            input: Vec::new(),
            pending: VecDeque::new(),
            seen: (0, 0),
            versions: vec![None; plan.keys as usize],
            alarm: Alarm::new(index),
            owed: 0,
            rich: Rich::new(index, plan),
        }
    }

    /// The faults are over: a few more operations must succeed.
    pub(crate) fn start_final(&mut self, env: &mut Env, load: &mut Load) {
        load.is_final = true;
        load.left = 0;
        self.owed = 3;
        let is_outside = self
            .socket
            .is_some_and(|socket| !load.targets.contains(&env.network.borrow_mut().host_of(socket ^ 1)));
        if is_outside {
            self.give_up(env, load);
        }
        self.next_at = env.now;
        self.alarm.set(env, env.now);
    }

    /// Sends the next request sooner while an aimed fault is in progress.
    pub(crate) fn speed_up(&mut self, env: &mut Env) {
        if env.now < env.rush_until {
            let soon = env.now + 1 + exponential(&mut self.rng, env.plan.unit() / 10);
            self.next_at = self.next_at.min(soon);
            self.alarm.set(env, soon);
        }
    }

    pub(crate) fn is_satisfied(&self) -> bool {
        self.owed == 0 && self.pending.is_empty()
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env, load: &mut Load) {
        drop(env.network.borrow_mut().take_ready(self.host));
        self.receive(env, load);
        if self.pending.front().is_some_and(|oldest| oldest.give_up_at <= env.now) {
            self.give_up(env, load);
        }
        let wants_more = if load.is_final { self.owed > self.pending.len() as u32 } else { load.left > 0 };
        if wants_more && self.next_at <= env.now {
            self.begin(env, load);
        }
        self.flush(env);
        let give_up_at = self.pending.front().map_or(u64::MAX, |oldest| oldest.give_up_at);
        let next_at = if wants_more { self.next_at } else { u64::MAX };
        let at = give_up_at.min(next_at);
        if at < u64::MAX {
            self.alarm.set(env, at.max(env.now + 1));
        }
    }

    fn begin(&mut self, env: &mut Env, load: &mut Load) {
        let Some(socket) = self.socket else {
            let target = load.targets[self.rng.usize(..load.targets.len())];
            self.socket = Some(env.network.borrow_mut().dial(self.host, target));
            self.next_at = env.now;
            // An unanswered connection attempt times out too.
            self.next_at += env.plan.unit();
            return;
        };
        let status = env.network.borrow().status(socket);
        match status {
            Status::Open => {}
            _ => return self.give_up(env, load),
        }
        let think = match load.is_final {
            true => env.plan.unit() / 10,
            false if env.now < env.rush_until => env.plan.think.min(env.plan.unit() / 10),
            false => env.plan.think,
        };
        self.next_at = env.now + 1 + exponential(&mut self.rng, think);
        if self.pending.len() >= env.plan.pipeline {
            return;
        }
        if self.begin_rich(env, load) {
            return;
        }
        let key = self.rng.u32(..env.plan.keys);
        if load.in_flight[key as usize] >= OPERATIONS_PER_KEY_MAX {
            return;
        }
        load.in_flight[key as usize] += 1;
        self.count(env, load);
        let action = self.choose(env, load, key);
        self.expect(env, load, What::Plain(key, action));
        self.write_request(env, key, action);
        env.trace(|| format!("user{} asks: {action:?} of k{key}", self.index + 1));
        self.maybe_hang_up(env, load);
    }

    /// Records that a request is sent.
    pub(crate) fn expect(&mut self, env: &mut Env, load: &Load, what: What) {
        let call = env.checks.next_tick();
        let timeout_us = env.plan.timeout_ms * 1500 + env.plan.unit() * 2;
        await_write(env, load, what);
        if let Some(tag) = what.tag(load) {
            env.checks.record.writers.on_sent(tag, client_address(self.host).to_string());
            if !self.pending.is_empty() {
                env.checks.record.late.on_queued(tag);
            }
        }
        self.pending.push_back(Pending { what, call, asked_at: env.now, give_up_at: env.now + timeout_us });
    }

    pub(crate) fn maybe_hang_up(&mut self, env: &mut Env, load: &mut Load) {
        if env.plan.classes.has(Class::HangUp) && !load.is_final && self.rng.u32(..40) == 0 {
            // Send part or all of the request, and disconnect.
            let half = self.rng.usize(..=self.output.len());
            self.output.truncate(half);
            self.flush(env);
            env.mark(Mark::HungUp);
            self.give_up(env, load);
        }
        if self.rng.u32(..60) == 0 && self.pending.is_empty() {
            self.give_up(env, load);
        }
    }

    /// An operation begins.
    pub(crate) fn count(&mut self, env: &mut Env, load: &mut Load) {
        load.left = load.left.saturating_sub(1);
        if !self.pending.is_empty() {
            env.mark(Mark::Pipelined);
        }
    }

    fn choose(&mut self, env: &Env, load: &mut Load, key: u32) -> Action {
        load.next_value += 1;
        let value = load.next_value;
        let draw = self.rng.u32(..100);
        let (reads, puts) = (env.plan.reads, env.plan.puts);
        match (draw, self.versions[key as usize]) {
            (draw, _) if draw < reads => Action::Get,
            (draw, _) if draw < reads + puts => Action::Put { value },
            (draw, _) if draw % 8 == 0 => Action::Delete,
            (_, Some(expected)) => Action::CompareAndSet { expected, value },
            (_, None) => Action::Create { value },
        }
    }

    fn write_request(&mut self, env: &Env, key: u32, action: Action) {
        use std::io::Write;
        let method = match action {
            Action::Get => "GET",
            Action::Delete => "DELETE",
            Action::Put { .. } | Action::Create { .. } | Action::CompareAndSet { .. } => "PUT",
        };
        let out = &mut self.output;
        let timeout = env.plan.timeout_ms;
        write!(out, "{method} /v1/storage/key/k{key}?timeout={timeout}ms HTTP/1.1\r\nHost: localhost\r\n")
            .expect("memory");
        match action {
            Action::Create { .. } => out.extend_from_slice(b"If-None-Match: *\r\n"),
            Action::CompareAndSet { expected, .. } => {
                write!(out, "If-Match: \"{}\"\r\n", expected.revision).expect("memory");
            }
            _ => {}
        }
        let Some(value) = action.value() else {
            out.extend_from_slice(b"\r\n");
            return;
        };
        let mut body = value.to_string();
        if env.plan.classes.has(Class::LargeSnapshot) && key.is_multiple_of(2) {
            let padding = self.rng.usize(20_000..60_000);
            body.extend(std::iter::repeat_n('y', padding));
        } else if env.plan.classes.has(Class::LargeValues) {
            let padding =
                if self.rng.u32(..20) == 0 { self.rng.usize(..12_000) } else { self.rng.usize(..300) };
            body.extend(std::iter::repeat_n('x', padding));
        }
        write!(out, "Content-Length: {}\r\n\r\n{body}", body.len()).expect("memory");
    }

    fn flush(&mut self, env: &mut Env) {
        if let Some(socket) = self.socket
            && !self.output.is_empty()
        {
            let count = env.network.borrow_mut().write(socket, &self.output);
            self.output.drain(..count);
        }
    }

    fn receive(&mut self, env: &mut Env, load: &mut Load) {
        let Some(socket) = self.socket else { return };
        let end = env.network.borrow_mut().read(socket, &mut self.input);
        while let Some(answer) = Answer::take(&mut self.input) {
            let pending = self.pending.pop_front().expect("an answer answers a request");
            if let Some(next) = self.pending.front() {
                await_write(env, load, next.what);
            }
            let took = env.now - pending.asked_at;
            assert!(
                took <= load.prompt_us,
                "{:?} is answered after {took} us with {}",
                pending.what,
                answer.head.status
            );
            self.finish(env, load, &pending, &answer);
            if answer.head.is_last {
                return self.give_up(env, load);
            }
        }
        if end != ReadEnd::Empty {
            self.give_up(env, load);
        }
    }

    fn finish(&mut self, env: &mut Env, load: &mut Load, pending: &Pending, answer: &Answer) {
        let (key, action) = match pending.what {
            What::Plain(key, action) => (key, action),
            What::Rich(tracked) => return self.finish_rich(env, load, pending.call, tracked, answer),
        };
        let head = &answer.head;
        if action == Action::Get && matches!(head.status, 200 | 204) {
            let revision = head.revision.expect("an answer has a revision");
            let record = &env.checks.record;
            let name = format!("k{key}");
            if let Err(complaint) =
                check_read(record.anonymous, &name, record.model.at(&name, revision), answer)
            {
                panic!("{complaint}: k{key} was read at {revision} as {answer:?}");
            }
        }
        let outcome = match (head.status, action) {
            (200, Action::Get) => Outcome::Found(Version {
                value: value_number(&answer.body).expect("values are numbers"),
                revision: head.etag.expect("a value has a revision"),
            }),
            (204, Action::Get) => Outcome::Missing,
            (200, _) => Outcome::Done,
            (412, Action::Create { .. } | Action::CompareAndSet { .. }) => {
                Outcome::ConditionFailed(head.etag)
            }
            // A clock that leapt may cut a request off.
            (408 | 503 | 507, _) => Outcome::NotApplied,
            (504, action) if action != Action::Get => Outcome::Unknown,
            (status, action) => panic!("{action:?} must not be answered by {status}"),
        };
        let is_success = !matches!(outcome, Outcome::NotApplied | Outcome::Unknown);
        if is_success {
            self.owed = self.owed.saturating_sub(1);
        } else if action == Action::Get {
            env.mark(Mark::ReadTimedOut);
        }
        if let Some(revision) = head.revision.filter(|_| is_success) {
            self.check_order(action, revision);
        }
        self.versions[key as usize] = match (outcome, action.value(), head.revision) {
            (Outcome::Found(version), ..) => Some(version),
            (Outcome::Done, Some(value), Some(revision)) => Some(Version { value, revision }),
            _ => None,
        };
        env.trace(|| format!("user{} is told: {outcome:?} for {action:?} of k{key}", self.index + 1));
        self.record(env, load, pending.call, (key, action), outcome, head.revision);
    }

    /// Pipelined requests must take effect in the order in which they were sent (RFC 9112, section 9.3.2).
    fn check_order(&mut self, action: Action, revision: u64) {
        let (read, written) = &mut self.seen;
        if action == Action::Get {
            assert!(
                revision >= *written,
                "a read at {revision} has overtaken the write before it, {written}"
            );
            *read = revision.max(*read);
        } else {
            let before = (*read).max(*written);
            assert!(
                revision > before,
                "write {revision} has overtaken what was asked before it, at {before}"
            );
            *written = revision;
        }
    }

    fn record(
        &self,
        env: &mut Env,
        load: &mut Load,
        call: u64,
        (key, action): (u32, Action),
        outcome: Outcome,
        revision: Option<u64>,
    ) {
        load.in_flight[key as usize] -= 1;
        let failed = matches!(outcome, Outcome::NotApplied | Outcome::Unknown);
        if failed && action == Action::Get {
            return;
        }
        let (end, revision) = (env.checks.next_tick(), revision.filter(|_| !failed));
        if let Some(revision) = revision {
            load.spans.push(Span { call, end, revision, is_logged: action != Action::Get });
        }
        let client = self.index as u32;
        load.history.operations.push(Operation { client, key, call, end, action, outcome, revision });
    }

    /// Disconnects. The outcome of pending requests is unknown: they may still take effect.
    pub(crate) fn give_up(&mut self, env: &mut Env, load: &mut Load) {
        if let Some(socket) = self.socket.take() {
            env.network.borrow_mut().close(socket);
        }
        for pending in std::mem::take(&mut self.pending) {
            await_write(env, load, pending.what);
            match pending.what {
                What::Plain(key, action) => {
                    self.record(env, load, pending.call, (key, action), Outcome::Unknown, None);
                }
                What::Rich(tracked) => self.on_unknown_outcome(env, load, tracked),
            }
        }
        self.output.clear();
        self.input.clear();
        self.seen = (0, 0);
        self.next_at = self.next_at.max(env.now + 1 + exponential(&mut self.rng, env.plan.unit() / 20));
    }
}

/// Records that a user is still waiting for this request, if it is a write.
fn await_write(env: &mut Env, load: &Load, what: What) {
    if let Some(tag) = what.tag(load) {
        env.checks.record.late.on_awaited(tag, env.now);
    }
}
