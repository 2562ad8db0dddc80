//! A script that knows all nodes, and repeats each request at the next node until it succeeds. In each round it stores a
//! new token, uses it for keys, as Terraform and as Patroni, and removes it. With `TokenEnds` it then stores a token with an end, and uses
//! that until it is refused. No node may give it a false final answer.

use fastrand::Rng;
use keva::common::secrets::TokenHash;

use crate::checks::record::seen_terms;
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
    /// The token of this round that has an end.
    Expiring,
}

/// One round: the caller, the request, its body, and the status that lets the script go on. `#` is the round's number.
/// Each round has names of its own, so an attempt that takes effect late harms no later round.
const STEPS: [(Caller, &str, &str, u16); 12] = [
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
    (Caller::Administrator, "PUT /v1/access/e#", r#"{"sha256":"ENDING","ttl":"TTLms"}"#, 200),
    (Caller::Expiring, "GET /v1/storage/key/c/#/k", "", 401),
];
/// The number of steps at the end of a round that only `TokenEnds` has.
const TOKEN_END_STEPS: usize = 2;
/// The tags under which the checks know the requests for tokens with an end count down from here.
const TAG_MAX: u64 = u64::MAX / 2;

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Script {
    /// Its number among the users, watchers and operators.
    pub(crate) index: usize,
    host: usize,
    rng: Rng,
    /// How many of the steps a round has.
    steps: usize,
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
    /// The logical time of the newest committed entry when the current attempt began.
    logged_time: u64,
    pub(crate) alarm: Alarm,
}

/// How long the script waits for one node, in microseconds.
pub(crate) fn attempt_us(plan: &Plan) -> u64 {
    plan.timeout_ms * 1500 + plan.unit() * 2
}

/// The time to live of a token with an end.
fn token_ttl_ms(plan: &Plan) -> u64 {
    plan.unit() / 1000
}

impl Script {
    pub(crate) fn new(plan: &Plan) -> Script {
        let index = plan.users + plan.watchers + plan.operators;
        Script {
            index,
            host: plan.nodes + index,
            rng: stream(plan.seed, 7000),
            steps: if plan.classes.has(Class::TokenEnds) {
                STEPS.len()
            } else {
                STEPS.len() - TOKEN_END_STEPS
            },
            done: 0,
            trying_since: 0,
            goal: if plan.classes.has(Class::Scripts) { usize::MAX } else { 0 },
            first_node: None,
            node: 0,
            socket: None,
            output: Vec::new(),
            input: Vec::new(),
            due_at: 0,
            logged_time: 0,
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
        self.goal = self.goal.min((self.done + 1).next_multiple_of(self.steps));
    }

    /// Begins one more round, in which each request is tried at `node` first.
    pub(crate) fn start_round(&mut self, env: &mut Env, node: usize) {
        self.goal = self.done + self.steps;
        self.first_node = Some(node);
        self.begin_step(env);
        self.wake(env, env.now);
    }

    pub(crate) fn is_satisfied(&self) -> bool {
        self.done >= self.goal
    }

    /// The current request.
    pub(crate) fn line(&self) -> String {
        STEPS[self.done % self.steps].1.replace('#', &self.round())
    }

    fn round(&self) -> String {
        (self.done / self.steps).to_string()
    }

    fn tag(&self) -> u64 {
        TAG_MAX - (self.done / self.steps) as u64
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
        let (caller, _, body, _) = STEPS[self.done % self.steps];
        let stored = format!("token{}", self.round());
        let expiring = format!("expiring{}", self.round());
        let token = match caller {
            Caller::Administrator => ADMINISTRATOR,
            Caller::Stored | Caller::Removed => &stored,
            Caller::Expiring => &expiring,
        };
        if body.contains("TTL") {
            env.checks.record.ttls.on_ask(self.tag());
        }
        self.logged_time = env.checks.record.model.time;
        let headers = format!("Authorization: Bearer {token}\r\nIdempotency-Key: script{}\r\n", self.done);
        let body = body.replace("HASH", &TokenHash::of(stored.as_bytes()).to_string());
        let body = body.replace("ENDING", &TokenHash::of(expiring.as_bytes()).to_string());
        let body = body.replace("TTL", &token_ttl_ms(&env.plan).to_string());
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
        if answer.as_ref().is_some_and(|answer| answer.code() == "upgrade-needed")
            && self.line().contains("/access/e")
        {
            // Below format level 6, no token has an end.
            self.done = self.done.next_multiple_of(self.steps);
            return self.begin_step(env);
        }
        if answer.is_some_and(|answer| self.is_success(env, &answer)) {
            self.done += 1;
            return self.begin_step(env);
        }
        self.node = (self.node + 1) % env.plan.nodes;
        self.due_at = env.now + env.plan.unit() / 10;
    }

    /// Checks that this round's token is not refused early, and not accepted once a key with its end could have expired.
    fn check_end(&self, env: &mut Env, is_refused: bool) {
        let record = &env.checks.record;
        let end = record.model.token_ends[&format!("e{}", self.round())];
        if !is_refused {
            return assert!(
                self.logged_time <= end,
                "a token that ends at {end} is accepted at {}",
                self.logged_time
            );
        }

        assert!(record.model.time > end, "a token that ends at {end} is refused at {}", record.model.time);
        record.ttls.check_spent(
            self.tag(),
            token_ttl_ms(&env.plan),
            record.ttls.now,
            seen_terms(&record.log),
        );
        if record.ttls.leapt > 0 {
            env.mark(Mark::TokenExpiredAfterLeap);
        }
        env.mark(Mark::TokenExpired);
    }

    /// `false`: the client is sent on.
    ///
    /// # Panics
    /// When the answer is final, and wrong.
    fn is_success(&self, env: &mut Env, answer: &Answer) -> bool {
        let (caller, line, _, wanted) = STEPS[self.done % self.steps];
        let status = answer.head.status;
        // A node of an old cluster says this until it has the leader's raise of the level.
        if answer.code() == "upgrade-needed" && env.plan.classes.has(Class::Upgrade) {
            return false;
        }
        if line.contains("/v1/access/") && matches!(status, 200 | 404 | 409) {
            assert!(status == 200, "{} is refused: {answer:?}", self.line());
            return true;
        }
        if caller == Caller::Expiring && matches!(status, 200 | 401) {
            self.check_end(env, status == 401);
            return status == 401;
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
