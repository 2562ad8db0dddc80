//! Tracks each rich request across all its attempts. A request with an idempotency key is retried, through any node,
//! until its outcome is known, and sometimes even after that.

use std::collections::VecDeque;

use fastrand::Rng;
use keva::node::kv::command::{Command, Operation, Ttl, Write};
use serde_json::Value;

use crate::checks::Record;
use crate::checks::model::Decision;
use crate::checks::order::Span;
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, exponential, stream};
use crate::workloads::listings::List;
use crate::workloads::requests::{Chooser, RichRequest, Verdict};
use crate::workloads::response::Answer;
use crate::workloads::users::{Load, User, What};

/// The revision, the status and the body of an answer.
type Told = (u64, u16, Vec<u8>);

/// One request.
#[derive(Debug)]
pub(crate) struct TrackedRequest {
    ask: RichRequest,
    /// Identifies the request in the log.
    tag: u64,
    /// When it was first sent, in ticks.
    call: u64,
    /// The latest definite answer.
    told: Option<Told>,
    /// An attempt ended without a definite answer.
    is_outcome_unknown: bool,
    attempts: u32,
}

/// A user's state for rich requests.
#[derive(Debug)]
pub(crate) struct Rich {
    rng: Rng,
    /// The revisions of the keys, as far as known.
    known: Vec<Option<u64>>,
    /// Planned retries: the time and the request's index.
    again: VecDeque<(u64, usize)>,
    page: Option<List>,
    /// The last request with an idempotency key.
    last: Option<Write>,
}

impl Rich {
    pub(crate) fn new(index: usize, plan: &Plan) -> Rich {
        Rich {
            rng: stream(plan.seed, 4000 + index as u64),
            known: vec![None; plan.rich_keys],
            again: VecDeque::new(),
            page: None,
            last: None,
        }
    }
}

impl TrackedRequest {
    /// The request's tag, if it is a write.
    pub(crate) fn write_number(&self) -> Option<u64> {
        self.ask.is_write().then_some(self.tag)
    }

    /// What the log says must agree with everything that the user was told.
    pub(crate) fn settle(&self, record: &Record) {
        let RichRequest::Write(write) = &self.ask else { return };
        if record.model.dropped.was_executed_again(write) {
            return;
        }
        let executed = record.executed(self.tag);
        let is_known_by_number =
            !matches!(write.command, Command::Delete { .. } | Command::DeletePrefix { .. });
        match &self.told {
            None if !self.is_outcome_unknown => {
                assert_eq!(executed, None, "reported as not applied, but it was: {self:?}");
            }
            Some((revision, ..)) if is_known_by_number => {
                let is_done = matches!(
                    record.get(*revision).decision,
                    Decision::Written | Decision::Counted(_) | Decision::Transaction(..)
                );
                let expected = is_done.then_some(*revision);
                assert_eq!(executed, expected, "not what the user was told: {self:?}");
            }
            None | Some(_) => {}
        }
    }
}

impl User {
    /// Sends a rich request with some probability. Returns whether it did.
    pub(crate) fn begin_rich(&mut self, env: &mut Env, load: &mut Load) -> bool {
        if env.plan.rich == 0 || self.rich.rng.u32(..100) >= env.plan.rich {
            return false;
        }
        let due = self.rich.again.front().is_some_and(|(at, _)| *at <= env.now);
        let number = match self.rich.again.pop_front_if(|_| due) {
            Some((_, number)) => {
                env.mark(Mark::RepeatedElsewhere);
                number
            }
            None => self.new_request(env, load),
        };
        self.count(env, load);
        self.expect(env, load, What::Rich(number));
        let tracked = &mut load.rich_requests[number];
        tracked.attempts += 1;
        tracked.ask.write(&mut self.rich.rng, env.plan.timeout_ms, &mut self.output);
        env.trace(|| format!("user{} asks, time {}: {:?}", self.index + 1, tracked.attempts, tracked.ask));
        self.maybe_hang_up(env, load);
        true
    }

    fn new_request(&mut self, env: &mut Env, load: &mut Load) -> usize {
        load.next_value += 1;
        let tag = load.next_value;
        let rich = &mut self.rich;
        let mut ask = match rich.page.take() {
            Some(page) => {
                env.mark(Mark::PageContinued);
                RichRequest::List(page)
            }
            None => Chooser {
                rng: &mut rich.rng,
                plan: &env.plan,
                record: &env.checks.record,
                tag,
                known: &rich.known,
            }
            .choose(),
        };
        if let RichRequest::Write(write) = &mut ask {
            env.checks.record.ttls.on_ask(tag);
            if env.plan.classes.has(Class::Retries) && rich.rng.u32(..10) < 7 {
                // Sometimes reuse the last key for a different command. The cluster must refuse that.
                let last =
                    rich.last.take().filter(|last| rich.rng.u32(..10) == 0 && last.command != write.command);
                let is_new = last.is_none();
                let key = last.and_then(|last| last.idempotency_key);
                write.idempotency_key = Some(key.unwrap_or_else(|| format!("u{}-{tag}", self.index)));
                // Reuse a key only once, so that the command never equals the first one again.
                rich.last = is_new.then(|| write.clone());
            }
        }
        let call = env.checks.next_tick();
        load.rich_requests.push(TrackedRequest {
            ask,
            tag,
            call,
            told: None,
            is_outcome_unknown: false,
            attempts: 0,
        });
        load.rich_requests.len() - 1
    }

    /// Checks the response to a rich request.
    pub(crate) fn finish_rich(
        &mut self,
        env: &mut Env,
        load: &mut Load,
        call: u64,
        number: usize,
        answer: &Answer,
    ) {
        let tracked = &mut load.rich_requests[number];
        let verdict = tracked.ask.check(&env.checks.record, env.checks.record.anonymous, answer);
        env.trace(|| {
            format!(
                "user{} is told {verdict:?}, {}, for {:?}",
                self.index + 1,
                answer.head.status,
                tracked.ask
            )
        });
        let revision = match verdict {
            Verdict::Placed(revision) => revision,
            Verdict::NotApplied => return self.try_again(env, load, number, 7),
            Verdict::Unknown => return self.on_unknown_outcome(env, load, number),
        };
        self.owed = self.owed.saturating_sub(1);
        let end = env.checks.next_tick();
        note_answer(env, &tracked.ask, answer);
        let told = (revision, answer.head.status, answer.body.clone());
        let is_stale = match &tracked.ask {
            RichRequest::Write(_) => false,
            RichRequest::Read { is_stale, .. } => *is_stale,
            RichRequest::List(list) => list.is_stale,
        };
        let is_reused = answer.head.status == 422;
        let dropped = &env.checks.record.model.dropped;
        let may_differ =
            matches!(&tracked.ask, RichRequest::Write(write) if dropped.was_executed_again(write));
        match &tracked.told {
            _ if is_stale => {}
            // Every refusal is an entry of its own.
            _ if is_reused => load.spans.push(Span { call, end, revision, is_logged: true }),
            Some(_) if may_differ => {}
            Some(first) => {
                assert_same_answer(first, &told, &tracked.ask);
                if *first != told {
                    env.mark(Mark::RepeatedAnswerLostValue);
                }
            }
            None => {
                let is_logged = tracked.ask.is_write();
                load.spans.push(Span { call: tracked.call, end, revision, is_logged });
            }
        }
        if !is_reused || tracked.told.is_none() {
            tracked.told = Some(told);
        }
        self.learn(number, load, answer);
        if let RichRequest::List(list) = &load.rich_requests[number].ask {
            self.rich.page = list.next_page(answer);
        }
        if self.rich.rng.u32(..4) == 0 {
            self.try_again(env, load, number, 10);
        }
    }

    /// Remembers the key's revision.
    fn learn(&mut self, number: usize, load: &Load, answer: &Answer) {
        let (key, revision) = match &load.rich_requests[number].ask {
            RichRequest::Read { key, .. } => (key.as_str(), answer.head.etag),
            RichRequest::Write(Write { command: Command::Transaction(transaction), .. }) => {
                let put = transaction.then.last().map(Operation::name);
                (put.unwrap_or_default(), answer.head.revision)
            }
            RichRequest::Write(Write { command, .. }) => {
                (command.key().unwrap_or_default(), answer.head.etag.or(answer.head.revision))
            }
            RichRequest::List(_) => return,
        };
        let place =
            (0..self.rich.known.len()).find(|place| crate::workloads::requests::rich_key(*place) == key);
        if let Some(place) = place {
            self.rich.known[place] = revision;
        }
    }

    /// The user gives up, or was told that the outcome is unknown.
    pub(crate) fn on_unknown_outcome(&mut self, env: &mut Env, load: &mut Load, number: usize) {
        load.rich_requests[number].is_outcome_unknown = true;
        env.trace(|| {
            format!(
                "user{} does not know what became of {:?}",
                self.index + 1,
                load.rich_requests[number].ask
            )
        });
        self.try_again(env, load, number, 9);
    }

    /// Plans a retry, with a probability of `of_ten` in ten.
    fn try_again(&mut self, env: &mut Env, load: &mut Load, number: usize, of_ten: u32) {
        let RichRequest::Write(Write { idempotency_key: Some(_), .. }) = &load.rich_requests[number].ask
        else {
            return;
        };
        if self.rich.rng.u32(..10) >= of_ten {
            return;
        }
        let at = env.now + exponential(&mut self.rich.rng, env.plan.unit());
        self.rich.again.push_back((at, number));
        if self.pending.is_empty() && self.rich.rng.bool() {
            self.give_up(env, load);
        }
    }
}

/// A later answer may lack values. [`RichRequest::check`] has seen that a write has forgotten them.
fn assert_same_answer(earlier: &Told, later: &Told, ask: &RichRequest) {
    if earlier == later {
        return;
    }
    let parse = |(revision, status, body): &Told| {
        let Ok(json) = serde_json::from_slice::<Value>(body) else {
            panic!("two answers to {ask:?}: {earlier:?} and {later:?}");
        };
        (*revision, *status, json)
    };
    let (mut earlier, later) = (parse(earlier), parse(later));

    for (position, result) in later.2["results"].as_array().into_iter().flatten().enumerate() {
        if result["forgotten"] == true
            && let Some(earlier_result) = earlier.2.pointer_mut(&format!("/results/{position}"))
        {
            *earlier_result = result.clone();
        }
    }
    assert_eq!(earlier, later, "two answers to {ask:?}");
}

fn note_answer(env: &mut Env, ask: &RichRequest, answer: &Answer) {
    match ask {
        RichRequest::List(_) => env.mark(Mark::Listed),
        RichRequest::Read { is_stale: true, .. } => env.mark(Mark::StaleRead),
        RichRequest::Write(Write { command: Command::Put { ttl: Ttl::Ms(_), condition, .. }, .. })
            if condition.if_match.is_some() =>
        {
            let mark = if answer.head.status == 200 { Mark::Renewed } else { Mark::RenewedTooLate };
            env.mark(mark);
        }
        RichRequest::Read { .. } | RichRequest::Write(_) => {}
    }
}
