//! Requests of the final phases, which are sent from the host of the first holder or auditor.

use keva::common::limits::levels::COORDINATION_LEVEL;
use keva::node::kv::command::Acquisition;
use keva::node::server::system::clock::STANDSTILL_ECHO_MS;

use crate::checks::writers::ADMINISTRATOR;
use crate::cluster::node::CLOCK_RATE_MIN;
use crate::cluster::world::World;
use crate::runner::plan::{Class, stream};
use crate::workloads::call::{Call, Progress};
use crate::workloads::holder_requests::{Attempt, Claim, Told};
use crate::workloads::requests::Request;
use crate::workloads::response::Answer;

/// How long their client waits for a response, in election timeouts.
const CALL_TIMEOUTS: u64 = 50;
/// How often it is tried.
const ATTEMPTS_MAX: u32 = 20;

impl World {
    /// Whether all nodes are healthy and will stay so, and the cluster has leases and lines.
    pub(crate) fn is_quiet_at_level_3(&mut self, core: &[usize]) -> bool {
        if core.len() < self.nodes.len() || self.env.checks.is_removing() {
            return false;
        }

        self.await_fresh_input(core);
        self.nodes.iter().all(|node| {
            let Some(process) = &node.process else { return false };
            let has_level = process.node.replica.cluster_level() >= COORDINATION_LEVEL;
            has_level && self.env.checks.harms.is_sound(node.index)
        })
    }

    /// After a standstill, a node takes requests for late ones for a while, by its own clock.
    pub(crate) fn await_fresh_input(&mut self, core: &[usize]) {
        let echo_us = STANDSTILL_ECHO_MS * 1000 * 1000 / CLOCK_RATE_MIN;
        self.run_for(echo_us + self.env.plan.unit());
        self.await_recovery(core);
    }

    /// Empty if the nodes have no tokens.
    pub(crate) fn administrator_token(&self) -> &'static str {
        if self.env.plan.classes.has(Class::Scripts) { ADMINISTRATOR } else { "" }
    }

    /// Sends a request to any node. `token` may be empty.
    pub(crate) fn begin_request(
        &mut self,
        method: &'static str,
        target: &str,
        token: &str,
        body: &str,
    ) -> Call {
        self.begin_request_at(self.any_node(), method, target, token, body)
    }

    pub(crate) fn begin_request_at(
        &mut self,
        node: usize,
        method: &'static str,
        target: &str,
        token: &str,
        body: &str,
    ) -> Call {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut request = Request::new(method, path);
        request.query.extend(query.split_terminator('&').map(str::to_owned));
        request.query.push(format!("timeout={}ms", self.env.plan.timeout_ms));
        if !token.is_empty() {
            request.headers.push(format!("Authorization: Bearer {token}"));
        }
        if !body.is_empty() {
            request.body = Some(body.into());
        }

        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        self.begin_call(node, bytes)
    }

    fn any_node(&self) -> usize {
        stream(self.env.plan.seed, self.env.events).usize(..self.nodes.len())
    }

    fn begin_call(&mut self, node: usize, request: Vec<u8>) -> Call {
        let host = self.env.plan.nodes + self.env.plan.first_holder();
        let call = Call::begin(&self.env, host, node, request, CALL_TIMEOUTS * self.env.plan.unit());
        self.settle_network();
        call
    }

    pub(crate) fn begin_claim(&mut self, claim: Claim) -> (Call, Attempt) {
        self.begin_claim_at(self.any_node(), claim)
    }

    pub(crate) fn begin_claim_at(&mut self, node: usize, claim: Claim) -> (Call, Attempt) {
        self.env.trace(|| format!("a client asks: {claim:?}"));
        let mut rng = stream(self.env.plan.seed, self.env.events);
        let request = claim.encode(&mut rng, self.env.plan.timeout_ms);
        (self.begin_call(node, request), Attempt::begin(&mut self.env, claim))
    }

    /// Runs until a request that must wait is on its way.
    pub(crate) fn send_all(&mut self, call: &mut Call) {
        while !call.is_sent() {
            self.keep_waiting(call);
        }
    }

    /// Sends a request as early as its connection allows. If the call ends before that, it counts as lost.
    pub(crate) fn send_now(&mut self, call: &mut Call) {
        loop {
            let progress = call.advance(&self.env);
            self.settle_network();
            if call.is_sent() || !matches!(progress, Progress::Pending) {
                return;
            }
            self.do_next();
        }
    }

    /// Runs one event, during which the call must not end.
    pub(crate) fn keep_waiting(&mut self, call: &mut Call) {
        self.do_next();
        let progress = call.advance(&self.env);
        assert!(matches!(progress, Progress::Pending), "a request does not wait: {progress:?}");
        self.settle_network();
    }

    /// `None`: there is none.
    pub(crate) fn await_answer(&mut self, mut call: Call) -> Option<Answer> {
        loop {
            let progress = call.advance(&self.env);
            self.settle_network();
            match progress {
                Progress::Pending => self.do_next(),
                Progress::Answered(answer) => return Some(answer),
                Progress::Lost => return None,
            }
        }
    }

    /// `None`: the request may have had no effect. Even a healthy node says so if a snapshot overtakes its write.
    pub(crate) fn confirm(
        &mut self,
        node: usize,
        method: &'static str,
        target: &str,
        body: &str,
    ) -> Option<()> {
        let call = self.begin_request_at(node, method, target, "", body);
        match self.await_answer(call)?.head.status {
            200 => Some(()),
            408 | 503 | 504 | 507 => None,
            status => panic!("{method} {target} must not be answered by {status}"),
        }
    }

    /// Waits for the response, and checks it.
    pub(crate) fn finish_claim(&mut self, call: Call, attempt: &Attempt) -> Told {
        let answer = self.await_answer(call);
        attempt.on_awaited(&mut self.env);
        match answer {
            Some(answer) => attempt.check(&mut self.env, &mut self.load, &answer),
            None => Told::Nothing,
        }
    }

    /// Repeats a request until it has an outcome.
    pub(crate) fn claim(&mut self, claim: &Claim) -> Told {
        for _ in 0..ATTEMPTS_MAX {
            let (call, attempt) = self.begin_claim(claim.clone());
            match self.finish_claim(call, &attempt) {
                Told::Nothing => self.run_for(self.env.plan.unit()),
                told => return told,
            }
        }
        panic!("a healthy cluster does not answer {claim:?}");
    }

    /// A put with `if_absent` and a new tag.
    pub(crate) fn new_acquisition(&mut self, key: &str, ttl_ms: Option<u64>) -> Acquisition {
        self.load.next_value += 1;
        let value = self.load.next_value.to_string().into_bytes();
        Acquisition {
            key: key.into(),
            value,
            content_type: None,
            ttl_ms,
            if_absent: true,
            slots: None,
            wait_ms: None,
        }
    }

    /// Writes a key that does not exist.
    pub(crate) fn take_key(&mut self, key: &str, ttl_ms: Option<u64>) {
        let acquisition = self.new_acquisition(key, ttl_ms);
        let idempotency_key = Some(format!("h{}", self.load.next_value));
        let told = self.claim(&Claim::Acquire { acquisition, idempotency_key });
        assert_ne!(told, Told::Refused, "{key} is still there");
    }
}
