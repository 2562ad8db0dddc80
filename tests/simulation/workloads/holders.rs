//! Holders: clients that keep keys alive by renewals, and wait in line for locks and slots. They take their places over
//! at other nodes, give up, disconnect and die. `holder_requests` checks the responses.

use fastrand::Rng;
use keva::common::limits::WAIT_MS_MAX;
use keva::node::kv::command::{Acquisition, Command, Condition, Matcher, RenewalTarget, Requirement};
use keva::node::raft::types::Index;

use crate::checks::locks::{CLOSED_LOCK, LOCKS, SLOTS_PREFIX};
use crate::checks::renewals::GROUP_PREFIX;
use crate::cluster::env::Env;
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::call::{Call, Progress};
use crate::workloads::holder_requests::{Attempt, Claim, Told};
use crate::workloads::response::Answer;
use crate::workloads::script::attempt_us;
use crate::workloads::users::Load;

/// Keys below it are renewed one by one, and by their prefix.
const SERVICE_PREFIX: &str = "l/service/";
/// Written and renewed through `/v2/`.
const PATRONI_KEY: &str = "l/service/patroni";

/// A key that the holder has written, and renews.
#[derive(Clone, Debug)]
struct Held {
    key: String,
    tag: u64,
    revision: u64,
    ttl_ms: u64,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Holder {
    index: usize,
    host: usize,
    rng: Rng,
    /// The requests in progress, oldest first. There are two while a place is taken over.
    calls: Vec<(Call, Attempt)>,
    held: Option<Held>,
    /// A request with an idempotency key whose outcome is not known yet.
    unsettled: Option<Claim>,
    requests_left: u32,
    next_at: u64,
    pub(crate) alarm: Alarm,
}

impl Holder {
    pub(crate) fn new(number: usize, plan: &Plan) -> Holder {
        let mut rng = stream(plan.seed, 8000 + number as u64);
        let index = plan.first_holder() + number;
        Holder {
            index,
            host: plan.nodes + index,
            calls: Vec::new(),
            held: None,
            unsettled: None,
            requests_left: plan.holder_requests,
            next_at: rng.u64(..=plan.unit() * 4),
            rng,
            alarm: Alarm::new(index),
        }
    }

    /// Sends the next request sooner while an aimed fault is in progress.
    pub(crate) fn speed_up(&mut self, env: &mut Env) {
        if env.now < env.rush_until && self.held.is_some() {
            self.next_at = self.next_at.min(env.now + 1 + self.rng.u64(..env.plan.unit()));
            self.alarm.set(env, self.next_at);
        }
    }

    /// The faults are over: the holder dies. Its keys must end, and its waiters must leave.
    pub(crate) fn start_final(&mut self, env: &mut Env) {
        self.requests_left = 0;
        self.hang_up(env);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.requests_left == 0
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env, load: &mut Load) {
        drop(env.network.borrow_mut().take_ready(self.host));
        for (mut call, attempt) in std::mem::take(&mut self.calls) {
            if !call.is_sent() {
                attempt.on_awaited(env);
            }
            match call.advance(env) {
                Progress::Pending => self.calls.push((call, attempt)),
                Progress::Answered(answer) => self.finish(env, load, &attempt, &answer),
                Progress::Lost => {
                    attempt.on_awaited(env);
                    self.plan_next(env, &attempt);
                }
            }
        }

        if !self.is_done() && self.next_at <= env.now {
            self.take_step(env, load);
        }

        let next_at = if self.is_done() { u64::MAX } else { self.next_at };
        let at = self.calls.iter().map(|(call, _)| call.give_up_at).fold(next_at, u64::min);
        if at < u64::MAX {
            self.alarm.set(env, at.max(env.now + 1));
        }
    }

    fn take_step(&mut self, env: &mut Env, load: &mut Load) {
        // It tries again then, if it sends nothing now.
        self.next_at = env.now + 1 + exponential(&mut self.rng, env.plan.unit());
        if self.calls.len() > 1 || !self.calls.is_empty() && self.unsettled.is_none() {
            return self.hang_up(env);
        }

        let claim = match self.unsettled.clone() {
            Some(claim) => self.repeat(env, claim),
            None => self.choose(env, load),
        };
        if let Some(claim) = claim {
            self.send(env, load, claim);
        }
    }

    fn send(&mut self, env: &mut Env, load: &Load, claim: Claim) {
        let node = load.targets[self.rng.usize(..load.targets.len())];
        env.trace(|| format!("holder{} asks node{}: {claim:?}", self.index, node + 1));
        let request = claim.encode(&mut self.rng, env.plan.timeout_ms);
        let wait_us = claim.wait_ms().unwrap_or(0) * 1500;
        let call = Call::begin(env, self.host, node, request, wait_us + 2 * attempt_us(&env.plan));

        // Some waits are interrupted: by a takeover, or by hanging up.
        let is_interrupted = claim.wait_ms().is_some_and(|wait_ms| wait_ms == WAIT_MS_MAX || self.rng.bool());
        self.next_at = match (is_interrupted, self.rng.u32(..4)) {
            (true, 0) => env.now + exponential(&mut self.rng, 6 * env.plan.delay_mean + env.plan.sync_mean),
            (true, _) => env.now + exponential(&mut self.rng, env.plan.unit() * 2),
            // A holder must not wait long for a node that is in trouble.
            (false, 0 | 1) if self.held.is_some() => env.now + env.plan.unit(),
            (false, _) => u64::MAX,
        };

        if claim.has_idempotency_key() {
            self.unsettled = Some(claim.clone());
        }
        if let Some(tag) = claim.tag() {
            env.checks.record.writers.on_sent(tag, client_address(self.host).to_string());
        }
        self.requests_left -= 1;
        self.calls.push((call, Attempt::begin(env, claim)));
    }

    fn hang_up(&mut self, env: &mut Env) {
        for (call, attempt) in std::mem::take(&mut self.calls) {
            env.trace(|| format!("holder{} hangs up on node{}", self.index, call.node(env) + 1));
            call.hang_up(env);
            attempt.on_awaited(env);
        }
    }

    fn finish(&mut self, env: &mut Env, load: &mut Load, attempt: &Attempt, answer: &Answer) {
        env.trace(|| {
            let body = String::from_utf8_lossy(&answer.body);
            format!("holder{} is told {:?} {body:.120} for {:?}", self.index, answer.head, attempt.claim)
        });
        let told = attempt.check(env, load, answer);
        let is_unsettled = self.unsettled.as_ref().is_some_and(|claim| claim.tag() == attempt.claim.tag());
        if is_unsettled && told != Told::Nothing {
            self.unsettled = None;
        }

        match told {
            Told::Holds { key, tag, revision, ttl_ms } => {
                self.held = Some(Held { key, tag, revision, ttl_ms });
            }
            Told::Refused => self.held = None,
            Told::Done | Told::Nothing => {}
        }
        self.plan_next(env, attempt);
    }

    /// A key is renewed in good time, or just when it expires.
    fn plan_next(&mut self, env: &Env, ended: &Attempt) {
        if !self.calls.is_empty() {
            return;
        }

        let Some(held) = &self.held else {
            self.next_at = env.now + 1 + exponential(&mut self.rng, env.plan.holder_pause);
            return;
        };
        let ttl_us = held.ttl_ms * 1000;
        let after = match self.rng.u32(..8) {
            0 => 0,
            1 => ttl_us + self.rng.u64(..2_000 + 2 * env.plan.sync_mean),
            _ => self.rng.u64(..ttl_us * 2 / 3),
        };
        self.next_at = (ended.sent_at + after).max(env.now + 1);
    }

    // ---- what it asks for -----------------------------------------------------------------------

    /// Sends a request with an idempotency key again: to keep the place, to give it up, or to learn the outcome.
    fn repeat(&mut self, env: &mut Env, claim: Claim) -> Option<Claim> {
        let Claim::Acquire { acquisition, idempotency_key } = claim else {
            unreachable!("only acquisitions have idempotency keys")
        };
        let draw = self.rng.u32(..10);
        if draw < 3 {
            self.hang_up(env);
        }
        if draw == 0 {
            self.unsettled = None;
            return None;
        }

        let wait_ms = if self.rng.u32(..5) == 0 { None } else { Some(self.wait_ms(&env.plan)) };
        Some(Claim::Acquire { acquisition: Acquisition { wait_ms, ..acquisition }, idempotency_key })
    }

    fn choose(&mut self, env: &mut Env, load: &mut Load) -> Option<Claim> {
        if let Some(held) = self.held.clone() {
            return self.keep_or_release(env, held);
        }

        load.next_value += 1;
        let tag = load.next_value;
        let has_leases = env.plan.classes.has(Class::Leases);
        let takes_lock = env.plan.classes.has(Class::Queues) && (!has_leases || self.rng.u32(..3) > 0);
        Some(if takes_lock { self.contend(env, tag) } else { self.register(&env.plan, tag) })
    }

    fn keep_or_release(&mut self, env: &mut Env, held: Held) -> Option<Claim> {
        let is_lock = !held.key.starts_with(SERVICE_PREFIX) && !held.key.starts_with(GROUP_PREFIX);
        let draw = self.rng.u32(..if is_lock { 10 } else { 25 });
        if draw > 4 {
            return Some(self.renew(&env.plan, held));
        }

        self.held = None;
        let command = match draw {
            0 => {
                env.mark(Mark::HolderDied);
                return None;
            }
            1 if held.key.starts_with(SLOTS_PREFIX) => Command::DeletePrefix { prefix: SLOTS_PREFIX.into() },
            1 | 2 if !is_lock => return None,
            _ => Command::Delete { key: held.key, condition: if_revision(held.revision) },
        };
        Some(Claim::Write(command))
    }

    fn renew(&mut self, plan: &Plan, held: Held) -> Claim {
        let Held { key, tag, revision, ttl_ms } = held;
        if key == PATRONI_KEY {
            return self.put_as_patroni(tag);
        }

        let ttl_ms = if self.rng.u32(..12) == 0 { self.ttl_ms(plan) } else { ttl_ms };
        let target = if key.starts_with(GROUP_PREFIX) {
            RenewalTarget::Prefix { prefix: GROUP_PREFIX.into() }
        } else if !key.starts_with(SERVICE_PREFIX) {
            RenewalTarget::Key { key, condition: if_revision(revision) }
        } else {
            match self.rng.u32(..4) {
                0 => RenewalTarget::Prefix { prefix: SERVICE_PREFIX.into() },
                1 => RenewalTarget::Key { key, condition: if_revision(revision) },
                _ => RenewalTarget::Key { key, condition: Condition::default() },
            }
        };
        Claim::renew(target, ttl_ms)
    }

    fn register(&mut self, plan: &Plan, tag: u64) -> Claim {
        let draw = self.rng.u32(..12);
        if draw == 0 {
            return self.put_as_patroni(tag);
        }

        let prefix = if draw < 5 { GROUP_PREFIX } else { SERVICE_PREFIX };
        let key = format!("{prefix}{}", self.rng.u32(..3));
        let ttl_ms = self.ttl_ms(plan);
        if draw > 8 {
            // Two holders then renew the same key.
            let target = RenewalTarget::Key { key, condition: Condition::default() };
            return Claim::renew(target, ttl_ms);
        }

        let ttl_ms = if self.rng.u32(..12) == 0 { None } else { Some(ttl_ms) };
        let value = tag.to_string().into_bytes();
        Claim::Write(Command::Put {
            key,
            value: value.into(),
            content_type: None,
            condition: Condition::default(),
            ttl: ttl_ms.into(),
        })
    }

    fn put_as_patroni(&mut self, tag: u64) -> Claim {
        let value = tag.to_string().into_bytes();
        let requirements = match self.rng.u32(..6) {
            0 => vec![Requirement::Absent],
            1 | 2 => vec![Requirement::Value(value.clone())],
            _ => Vec::new(),
        };
        let target = RenewalTarget::Value { key: PATRONI_KEY.into(), value, requirements };
        Claim::renew(target, 1000)
    }

    fn contend(&mut self, env: &Env, tag: u64) -> Claim {
        let plan = &env.plan;
        let lock = LOCKS[usize::from(self.rng.u32(..4) == 0)];
        let slot = format!("{SLOTS_PREFIX}{}", self.rng.u32(..plan.slots + 2));
        let other_slots = self.rng.u32(1..=plan.slots);
        let (key, slots) = match self.rng.u32(..20) {
            0 => return Claim::Waiters { key: lock.into(), is_json: self.rng.bool() },
            1 => return Claim::Waiters { key: SLOTS_PREFIX.into(), is_json: self.rng.bool() },
            2 | 3 => (CLOSED_LOCK.to_owned(), None),
            _ if self.rng.u32(..100) >= plan.slot_requests => (lock.to_owned(), None),
            4 => (slot, Some(other_slots)),
            _ => (slot, Some(plan.slots)),
        };

        let acquisition = Acquisition {
            ttl_ms: if key == CLOSED_LOCK { None } else { Some(self.ttl_ms(plan)) },
            key,
            value: tag.to_string().into_bytes(),
            content_type: None,
            if_absent: slots.is_none() || self.rng.bool(),
            slots,
            wait_ms: if self.rng.u32(..6) == 0 { None } else { Some(self.wait_ms(plan)) },
        };
        let idempotency_key = if self.rng.u32(..5) < 3 { Some(format!("h{tag}")) } else { None };
        Claim::Acquire { acquisition, idempotency_key }
    }

    /// Mostly the run's usual TTL, so that renewals of different holders meet in the leader's memory.
    fn ttl_ms(&mut self, plan: &Plan) -> u64 {
        match self.rng.u32(..8) {
            0 => self.rng.u64(1..=plan.election_ms),
            1 => plan.lease_ms * 2,
            _ => plan.lease_ms,
        }
    }

    fn wait_ms(&mut self, plan: &Plan) -> u64 {
        match self.rng.u32(..4) {
            0 => WAIT_MS_MAX,
            1 => self.rng.u64(1..=plan.election_ms),
            _ => self.rng.u64(1..=plan.election_ms * 8),
        }
    }
}

fn if_revision(revision: u64) -> Condition {
    Condition { if_match: Some(Matcher::Revisions(vec![Index(revision)])), if_none_match: None }
}
