//! A script that knows all nodes, and repeats each request at the next node until it succeeds. In each round it stores a
//! new token, uses it for keys, as Terraform and as Patroni, and removes it. No node may give it a false final answer.

use fastrand::Rng;
use keva::common::secrets::TokenHash;

use crate::checks::writers::ADMINISTRATOR;
use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::response::Answer;
use support::http::request;

const LOCK: &str = r#"{"ID":"s","Who":"s"}"#;

/// Whose token a request has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Caller {
    Administrator,
    /// The token of this round.
    Stored,
    /// The same, after its removal.
    Removed,
}

/// One round: the caller, the request, its body, and the status that lets the script go on. `#` is the round's number.
/// Each round has names of its own, so an attempt that takes effect late harms no later round.
const STEPS: [(Caller, &str, &str, u16); 10] = [
    (Caller::Administrator, "PUT /v1/access/t#", r#"{"sha256":"HASH"}"#, 200),
    (Caller::Stored, "PUT /v1/storage/key/c/#/k", "v", 200),
    (Caller::Stored, "GET /v1/storage/key/c/#/k", "", 200),
    (Caller::Stored, "POST /v1/terraform/c#/lock", LOCK, 200),
    (Caller::Stored, "POST /v1/terraform/c#?ID=s", "{}", 200),
    (Caller::Stored, "DELETE /v1/terraform/c#/lock", LOCK, 200),
    (Caller::Stored, "PUT /v2/keys/c/#/leader", "value=v", 200),
    (Caller::Stored, "GET /v2/keys/c/#/?recursive=true", "", 200),
    (Caller::Administrator, "DELETE /v1/access/t#", "", 200),
    (Caller::Removed, "GET /v1/storage/key/c/#/k", "", 401),
];

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Script {
    /// Its number among the users, watchers and operators.
    pub(crate) index: usize,
    host: usize,
    rng: Rng,
    /// How many requests have succeeded.
    done: usize,
    /// When the current request was first tried.
    pub(crate) trying_since: u64,
    /// It stops after this many successes.
    goal: usize,
    /// Set while a majority is healthy: each request goes to this node first, and the script makes no pauses.
    first_node: Option<usize>,
    node: usize,
    socket: Option<Socket>,
    output: Vec<u8>,
    input: Vec<u8>,
    /// When the next attempt begins, or the current one is given up.
    due_at: u64,
    pub(crate) alarm: Alarm,
}

/// How long the script waits for one node, in microseconds.
pub(crate) fn attempt_us(plan: &Plan) -> u64 {
    plan.timeout_ms * 1500 + plan.unit() * 2
}

impl Script {
    pub(crate) fn new(plan: &Plan) -> Script {
        let index = plan.users + plan.watchers + plan.operators;
        Script {
            index,
            host: plan.nodes + index,
            rng: stream(plan.seed, 7000),
            done: 0,
            trying_since: 0,
            goal: if plan.classes.has(Class::Scripts) { usize::MAX } else { 0 },
            first_node: None,
            node: 0,
            socket: None,
            output: Vec::new(),
            input: Vec::new(),
            due_at: 0,
            alarm: Alarm::new(index),
        }
    }

    pub(crate) fn wake(&mut self, env: &mut Env, at: u64) {
        if !self.is_satisfied() {
            self.alarm.set(env, at);
        }
    }

    /// The faults are over: the current round must be completed.
    pub(crate) fn start_final(&mut self) {
        self.goal = self.goal.min((self.done + 1).next_multiple_of(STEPS.len()));
    }

    /// Begins one more round, in which each request is tried at `node` first.
    pub(crate) fn start_round(&mut self, env: &mut Env, node: usize) {
        self.goal = self.done + STEPS.len();
        self.first_node = Some(node);
        self.begin_step(env);
        self.wake(env, env.now);
    }

    pub(crate) fn is_satisfied(&self) -> bool {
        self.done >= self.goal
    }

    /// The current request.
    pub(crate) fn line(&self) -> String {
        STEPS[self.done % STEPS.len()].1.replace('#', &self.round())
    }

    fn round(&self) -> String {
        (self.done / STEPS.len()).to_string()
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env) {
        drop(env.network.borrow_mut().take_ready(self.host));
        match self.socket {
            Some(socket) => self.advance_attempt(env, socket),
            None if self.due_at <= env.now => self.begin_attempt(env),
            None => {}
        }
        self.wake(env, self.due_at.max(env.now + 1));
    }

    fn begin_step(&mut self, env: &Env) {
        let pause = exponential(&mut self.rng, env.plan.unit() / 2);
        let is_hurried = self.first_node.is_some() || self.rng.bool();
        self.trying_since = if is_hurried { env.now } else { env.now + pause };
        self.due_at = self.trying_since;
        self.node = self.first_node.unwrap_or(self.rng.usize(..env.plan.nodes));
    }

    fn begin_attempt(&mut self, env: &mut Env) {
        let (caller, _, body, _) = STEPS[self.done % STEPS.len()];
        let stored = format!("token{}", self.round());
        let token = if caller == Caller::Administrator { ADMINISTRATOR } else { &stored };
        let headers = format!("Authorization: Bearer {token}\r\nIdempotency-Key: script{}\r\n", self.done);
        let body = body.replace("HASH", &TokenHash::of(stored.as_bytes()).to_string());
        let line = self.line();
        let (method, target) = line.split_once(' ').expect("a method and a target");
        let separator = if target.contains('?') { '&' } else { '?' };
        let target = format!("{target}{separator}timeout={}ms", env.plan.timeout_ms);

        env.trace(|| format!("the script asks node{}: {line}", self.node + 1));
        self.output = request(method, &target, &headers, &body).into_bytes();
        self.socket = Some(env.network.borrow_mut().dial(self.host, self.node));
        self.due_at = env.now + attempt_us(&env.plan);
    }

    fn advance_attempt(&mut self, env: &mut Env, socket: Socket) {
        let mut network = env.network.borrow_mut();
        if network.status(socket) == Status::Open {
            let count = network.write(socket, &self.output);
            self.output.drain(..count);
        }
        let end = network.read(socket, &mut self.input);
        let answer = Answer::take(&mut self.input);
        if answer.is_none() && end == ReadEnd::Empty && env.now < self.due_at {
            return;
        }
        network.close(socket);
        drop(network);
        self.socket = None;
        self.input.clear();

        env.trace(|| format!("the script is told {answer:?}"));
        if answer.is_some_and(|answer| self.is_success(env, &answer)) {
            self.done += 1;
            return self.begin_step(env);
        }
        self.node = (self.node + 1) % env.plan.nodes;
        self.due_at = env.now + env.plan.unit() / 10;
    }

    /// `false`: the client is sent on.
    ///
    /// # Panics
    /// When the answer is final, and wrong.
    fn is_success(&self, env: &mut Env, answer: &Answer) -> bool {
        let (caller, line, _, wanted) = STEPS[self.done % STEPS.len()];
        let status = answer.head.status;
        // A node of an old cluster says this until it has the leader's raise of the level.
        if answer.code() == "upgrade-needed" && env.plan.classes.has(Class::Upgrade) {
            return false;
        }
        if line.contains("/v1/access/") && matches!(status, 200 | 404 | 409) {
            assert!(status == 200, "{} is refused: {answer:?}", self.line());
            return true;
        }
        if answer.code() == "tokens-unconfirmed" && caller == Caller::Stored {
            env.mark(Mark::TokenUnconfirmed);
        }
        let text = String::from_utf8_lossy(&answer.body);
        let is_patroni = line.contains("/v2/");
        let is_sent_on = match status {
            307 => is_patroni,
            503 => !is_patroni,
            507 => !is_patroni || text.contains("out-of-memory"),
            408 | 504 => true,
            _ => false,
        };
        assert!(
            is_sent_on || status == wanted,
            "{} as {caller:?} gets a final {status}: {text}",
            self.line()
        );
        status == wanted
    }
}
