//! Auditors: clients that overwrite, delete and forget keys, read their history and their past values, and change how much
//! of it is kept. They use different tokens, also for keys that those do not allow. `auditor_requests` checks the history.

use fastrand::Rng;
use keva::common::limits::VERSIONS_BYTES_DEFAULT;
use keva::node::kv::command::{Command, Condition, Matcher, Operation, Transaction, Ttl, Write};
use keva::node::kv::range::KeyRange;
use keva::node::raft::types::Index;
use serde_json::Value;

use crate::checks::order::Span;
use crate::checks::record::tag_of;
use crate::checks::stream::Subject;
use crate::checks::writers::{ADMINISTRATOR, AUDITED_PREFIX, Caller, OWNERS};
use crate::cluster::env::Env;
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::runner::plan::{Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::auditor_requests::{Audit, check_past_read};
use crate::workloads::call::{Call, Progress};
use crate::workloads::holder_requests::on_upgrade_needed;
use crate::workloads::listings::List;
use crate::workloads::requests::{Request, RichRequest, rich_key, write_command};
use crate::workloads::response::Answer;
use crate::workloads::script::attempt_us;
use crate::workloads::users::Load;

/// One request.
#[derive(Clone, Debug)]
enum Task {
    Rich(RichRequest),
    History(Audit),
    ReadAt { key: String, revision: u64 },
    Keep { bytes: u64 },
}

/// A request that was sent.
#[derive(Debug)]
struct Attempt {
    task: Task,
    caller: Caller,
    /// When it was sent, in ticks.
    call: u64,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Auditor {
    index: usize,
    host: usize,
    rng: Rng,
    pending: Option<(Call, Attempt)>,
    /// A request that the last response has suggested.
    planned: Option<(Task, Caller)>,
    requests_left: u32,
    next_at: u64,
    pub(crate) alarm: Alarm,
}

impl Task {
    fn tag(&self) -> Option<u64> {
        let Task::Rich(RichRequest::Write(write)) = self else { return None };
        tag_of(&write.command)
    }

    fn is_allowed(&self, caller: Caller) -> bool {
        match self {
            Task::Rich(RichRequest::Write(write)) => match &write.command {
                Command::DeletePrefix { prefix } | Command::ForgetPrefix { prefix } => {
                    caller.may_write(prefix)
                }
                Command::Transaction(transaction) => {
                    transaction.operations().all(|operation| caller.may_write(operation.name()))
                }
                command => caller.may_write(command.key().expect("the other writes have one key")),
            },
            Task::History(audit) => audit.is_allowed(caller),
            Task::ReadAt { key, .. } => caller.may_write(key),
            Task::Keep { .. } => caller.may_write(""),
            Task::Rich(RichRequest::Read { .. } | RichRequest::List(_)) => true,
        }
    }

    fn to_request(&self, rng: &mut Rng) -> Request {
        match self {
            Task::Rich(request) => request.to_request(rng),
            Task::History(audit) => audit.to_request(),
            Task::ReadAt { key, revision } => {
                let mut request = Request::on_key("GET", key);
                request.query.push(format!("rev={revision}"));
                request
            }
            Task::Keep { bytes } => write_command(rng, &Command::KeepVersions { bytes: *bytes }),
        }
    }
}

impl Auditor {
    pub(crate) fn new(number: usize, plan: &Plan) -> Auditor {
        let mut rng = stream(plan.seed, 9000 + number as u64);
        let index = plan.first_auditor() + number;
        Auditor {
            index,
            host: plan.nodes + index,
            pending: None,
            planned: None,
            requests_left: plan.auditor_requests,
            next_at: rng.u64(..=plan.unit() * 4),
            rng,
            alarm: Alarm::new(index),
        }
    }

    /// The faults are over: the auditor disconnects, and sends nothing more.
    pub(crate) fn start_final(&mut self, env: &mut Env) {
        self.requests_left = 0;
        if let Some((call, attempt)) = self.pending.take() {
            call.hang_up(env);
            attempt.on_awaited(env);
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.requests_left == 0
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env, load: &mut Load) {
        drop(env.network.borrow_mut().take_ready(self.host));
        if let Some((mut call, attempt)) = self.pending.take() {
            attempt.on_awaited(env);
            match call.advance(env) {
                Progress::Pending => self.pending = Some((call, attempt)),
                Progress::Answered(answer) => self.finish(env, load, &attempt, &answer),
                Progress::Lost => {}
            }
        }
        if self.pending.is_none() && !self.is_done() && self.next_at <= env.now {
            self.send(env, load);
        }

        match &self.pending {
            Some((call, _)) => self.alarm.set(env, call.give_up_at.max(env.now + 1)),
            None if self.is_done() => {}
            None => self.alarm.set(env, self.next_at),
        }
    }

    fn send(&mut self, env: &mut Env, load: &mut Load) {
        let (task, caller) = self.planned.take().unwrap_or_else(|| self.choose(env, load));
        let node = load.targets[self.rng.usize(..load.targets.len())];
        env.trace(|| format!("auditor{} asks node{} as {:?}: {task:?}", self.index, node + 1, caller.token));

        let mut request = task.to_request(&mut self.rng);
        request.query.push(format!("timeout={}ms", env.plan.timeout_ms));
        request.headers.extend(caller.token.map(|token| format!("Authorization: Bearer {token}")));
        let mut bytes = Vec::new();
        request.encode(&mut bytes);

        if let Some(tag) = task.tag() {
            env.checks.record.ttls.on_ask(tag);
            env.checks.record.writers.on_sent(tag, self.name(caller));
        }

        let attempt = Attempt { task, caller, call: env.checks.next_tick() };
        attempt.on_awaited(env);
        self.pending = Some((Call::begin(env, self.host, node, bytes, attempt_us(&env.plan)), attempt));
        self.requests_left -= 1;
        let pause = env.plan.duration / u64::from(env.plan.auditor_requests) / 2;
        self.next_at = env.now + 1 + exponential(&mut self.rng, pause);
    }

    /// The writer of its changes.
    fn name(&self, caller: Caller) -> String {
        caller.token.map_or_else(|| client_address(self.host).to_string(), str::to_owned)
    }

    // ---- responses ------------------------------------------------------------------------------

    fn finish(&mut self, env: &mut Env, load: &mut Load, attempt: &Attempt, answer: &Answer) {
        let body = String::from_utf8_lossy(&answer.body);
        env.trace(|| format!("auditor{} is told {:?} {body:.400}", self.index, answer.head));
        if let Err(complaint) = self.check(env, load, attempt, answer) {
            panic!("{complaint}: {attempt:?} was answered with {:?}, {body:.2000}", answer.head);
        }
    }

    fn check(
        &mut self,
        env: &mut Env,
        load: &mut Load,
        attempt: &Attempt,
        answer: &Answer,
    ) -> Result<(), String> {
        let Attempt { task, caller, call } = attempt;
        let status = answer.head.status;
        if matches!(status, 408 | 503 | 504 | 507) {
            return Ok(());
        }
        if matches!(status, 401 | 403) == task.is_allowed(*caller) {
            return Err("the client has other rights".to_owned());
        }
        if !task.is_allowed(*caller) {
            env.mark(Mark::HistoryRefused);
            return Ok(());
        }
        if answer.code() == "upgrade-needed" {
            return on_upgrade_needed(env, *call);
        }

        let revision = answer.head.revision.ok_or("an answer has a revision")?;
        let is_logged = matches!(task, Task::Keep { .. } | Task::Rich(RichRequest::Write(_)));
        load.spans.push(Span { call: *call, end: env.checks.next_tick(), revision, is_logged });
        if is_logged {
            self.check_writer(env, *caller, revision)?;
        }
        self.check_content(env, attempt, revision, answer)
    }

    /// Deletions have no tag, so their writer is checked only here.
    fn check_writer(&self, env: &Env, caller: Caller, revision: u64) -> Result<(), String> {
        let logged = env.checks.record.get(revision).write.as_ref();
        match logged.and_then(|write| write.attribution.as_ref()) {
            Some(attribution) if *attribution.writer != self.name(caller) => {
                Err(format!("the entry has {attribution:?}"))
            }
            _ => Ok(()),
        }
    }

    fn check_content(
        &mut self,
        env: &mut Env,
        Attempt { task, caller, .. }: &Attempt,
        revision: u64,
        answer: &Answer,
    ) -> Result<(), String> {
        let record = &env.checks.record;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match task {
            Task::Rich(request) => {
                request.check(record, *caller, answer);
                self.plan_after_forget(env, request, *caller, revision);
            }
            Task::Keep { bytes } => {
                let command = record.get(revision).write.as_ref().map(|write| &write.command);
                if command != Some(&Command::KeepVersions { bytes: *bytes }) || body["keep"] != *bytes {
                    return Err(format!("the log has {command:?}"));
                }
            }
            Task::History(audit) => {
                audit.check(&record.model, *caller, revision, &body)?;
                self.planned = audit.next_page(&body).map(|page| (Task::History(page), *caller));
                note_page(env, audit, &body);
            }
            Task::ReadAt { key, revision: wanted } => {
                check_past_read(&record.model, *caller, (key, *wanted), revision, answer)?;
                let current = record.model.at(key, revision).map(|content| content.revision);
                if answer.head.status == 410 {
                    env.mark(Mark::VersionGone);
                } else if answer.head.etag != current {
                    env.mark(Mark::PastValueRead);
                }
            }
        }
        Ok(())
    }

    /// Asks at once for the value that it has just had forgotten, probably at another node.
    fn plan_after_forget(&mut self, env: &Env, request: &RichRequest, caller: Caller, revision: u64) {
        let RichRequest::Write(write) = request else { return };
        let Command::Forget { key, .. } = &write.command else { return };
        let task = if self.rng.bool() {
            Task::ReadAt { key: key.clone(), revision: revision - 1 }
        } else {
            Task::History(Audit { with_values: true, ..self.audit(env, Subject::Key(key.clone())) })
        };
        self.planned = Some((task, caller));
        self.next_at = env.now;
    }

    // ---- what it asks for -----------------------------------------------------------------------

    fn choose(&mut self, env: &Env, load: &mut Load) -> (Task, Caller) {
        let plan = &env.plan;
        let is_first = self.requests_left == plan.auditor_requests;
        if self.rng.u32(..if is_first { 2 } else { 40 }) == 0 {
            return (Task::Keep { bytes: self.keep_bytes() }, administrator(plan));
        }

        let (owner, prefix) = OWNERS[self.rng.usize(..OWNERS.len())];
        let token = match self.rng.u32(..12) {
            _ if !plan.has_private_keys() => None,
            0 => None,
            1 => Some(OWNERS[self.rng.usize(..OWNERS.len())].0),
            2 => Some(ADMINISTRATOR),
            _ => Some(owner),
        };
        load.next_value += 1;
        let task = if self.rng.bool() {
            let command = self.command(env, prefix, load.next_value);
            let is_recorded = load.next_value.is_multiple_of(2);
            Task::Rich(RichRequest::Write(Write { is_recorded, ..command.into() }))
        } else {
            self.question(env, prefix)
        };
        (task, Caller::new(plan, token))
    }

    /// Mostly room for a few versions, so that many are dropped.
    fn keep_bytes(&mut self) -> u64 {
        match self.rng.u32(..10) {
            0 => 0,
            1 => VERSIONS_BYTES_DEFAULT,
            2 | 3 => self.rng.u64(300..2_000),
            _ => self.rng.u64(2_000..20_000),
        }
    }

    /// Some keys are much busier than others.
    fn own_key(&mut self, plan: &Plan, prefix: &str) -> String {
        let among = self.rng.u32(1..=plan.audited_keys);
        format!("{prefix}{}", self.rng.u32(..among))
    }

    fn any_key(&mut self, plan: &Plan, prefix: &str) -> String {
        if self.rng.u32(..5) == 0 {
            rich_key(self.rng.usize(..plan.rich_keys))
        } else {
            self.own_key(plan, prefix)
        }
    }

    fn value(&mut self, tag: u64) -> Vec<u8> {
        let padding = if self.rng.u32(..6) == 0 { self.rng.usize(..16) } else { 0 };
        format!("{tag};{}", "v".repeat(padding)).into_bytes()
    }

    fn command(&mut self, env: &Env, prefix: &str, tag: u64) -> Command {
        let key = self.any_key(&env.plan, prefix);
        let mut condition = Condition::default();
        if self.rng.u32(..6) == 0 {
            condition.if_match = Some(Matcher::Revisions(vec![Index(self.revision_of(env, &key))]));
        }

        match self.rng.u32(..24) {
            0..3 => Command::Forget { key, condition },
            3 => Command::ForgetPrefix { prefix: [prefix, "r/1"][self.rng.usize(..2)].into() },
            4 => Command::DeletePrefix { prefix: prefix.into() },
            5 | 6 => Command::Delete { key, condition },
            7..11 => Command::Transaction(self.transaction(&env.plan, prefix, tag)),
            draw => {
                let ttl_ms =
                    if draw == 11 { Some(self.rng.u64(1..=env.plan.election_ms * 10)) } else { None };
                let content_type = if draw == 12 { Some(format!("text/x-{tag}")) } else { None };
                Command::Put {
                    key,
                    value: self.value(tag).into(),
                    content_type,
                    condition,
                    ttl: ttl_ms.into(),
                }
            }
        }
    }

    /// One write with several versions. Only its first value needs the tag, so the others can change nothing.
    fn transaction(&mut self, plan: &Plan, prefix: &str, tag: u64) -> Transaction {
        let mut then = Vec::new();
        for _ in 0..self.rng.usize(2..8) {
            let mut key = self.own_key(plan, prefix);
            // Other writes leave these keys alone, so their values are repeated often.
            if !then.is_empty() && tag % 2 == 1 {
                key.push('s');
            }
            if !then.is_empty() && self.rng.u32(..5) == 0 {
                then.push(Operation::Delete { key });
            } else {
                let mut value = self.value(tag);
                if !then.is_empty() && !tag.is_multiple_of(4) {
                    value = b"same".to_vec();
                }
                then.push(Operation::Put { key, value, content_type: None, ttl: Ttl::Unset });
            }
        }
        Transaction { conditions: Vec::new(), then, otherwise: None }
    }

    fn question(&mut self, env: &Env, prefix: &str) -> Task {
        let key = match self.rng.u32(..6) {
            0 => format!("k{}", self.rng.u32(..env.plan.keys)),
            _ => self.any_key(&env.plan, prefix),
        };
        match self.rng.u32(..12) {
            0 => Task::Rich(RichRequest::Read { key, is_stale: false }),
            1 => Task::Rich(RichRequest::List(List {
                range: KeyRange::prefix(AUDITED_PREFIX),
                limit: None,
                with_values: false,
                is_count: false,
                is_json: true,
                is_stale: false,
            })),
            2..6 => {
                let revision = self.revision_of(env, &key) + self.rng.u64(..3) - 1;
                Task::ReadAt { key, revision: revision.max(1) }
            }
            6..9 => Task::History(self.audit(env, Subject::Key(key))),
            _ => {
                let prefix = [prefix, prefix, "", "", AUDITED_PREFIX, "r"][self.rng.usize(..6)];
                Task::History(self.audit(env, Subject::Prefix(prefix.into())))
            }
        }
    }

    fn audit(&mut self, env: &Env, subject: Subject) -> Audit {
        let revision = if self.rng.u32(..3) == 0 { Some(self.recent_change(env, &subject)) } else { None };
        let limit = if self.rng.u32(..3) == 0 { Some(self.rng.usize(1..12)) } else { None };
        Audit { subject, revision, limit, with_values: self.rng.bool(), cursor: None, last: None }
    }

    fn revision_of(&mut self, env: &Env, key: &str) -> u64 {
        self.recent_change(env, &Subject::Key(key.into()))
    }

    /// The revision of one of the last changes. It is taken from the model, to aim at what the nodes may still have.
    fn recent_change(&mut self, env: &Env, subject: &Subject) -> u64 {
        let changes = env.checks.record.model.changes.iter().rev();
        let own = changes.filter(|change| subject.contains(&change.key));
        let count = self.rng.usize(1..=12);
        own.take(self.rng.usize(1..=count)).last().map_or(1, |change| change.revision)
    }
}

impl Attempt {
    /// The auditor has been sending the request, or waiting for the response, until now.
    fn on_awaited(&self, env: &mut Env) {
        if let Some(tag) = self.task.tag() {
            env.checks.record.late.on_awaited(tag, env.now);
        }
    }
}

fn administrator(plan: &Plan) -> Caller {
    Caller::new(plan, if plan.has_private_keys() { Some(ADMINISTRATOR) } else { None })
}

fn note_page(env: &mut Env, audit: &Audit, body: &Value) {
    if body["changes"].as_array().is_some_and(|changes| !changes.is_empty()) {
        env.mark(if audit.cursor.is_some() { Mark::HistoryContinued } else { Mark::HistoryListed });
    }
    if body["dropped"].as_u64().is_some_and(|dropped| dropped > 0) {
        env.mark(Mark::WritePartlyDropped);
    }
}
