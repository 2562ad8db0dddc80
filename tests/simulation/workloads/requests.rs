//! Rich requests: counters, appends, transactions, TTLs and listings, with or without idempotency keys. They use keys
//! of their own, the rich keys. Every response is compared with the reference log.

use std::io::Write as _;

use fastrand::Rng;
use keva::common::secrets::TokenHash;
use keva::node::kv::command::{Command, Condition, Matcher, Operation, Requirement, Transaction, Ttl, Write};
use keva::node::kv::range::KeyRange;
use keva::node::raft::types::Index;
use serde_json::{Value, json};

use crate::checks::Record;
use crate::checks::model::{Content, Decision};
use crate::checks::writers::{Caller, Shown};
use crate::runner::plan::{Class, Plan};
use crate::workloads::listings::List;
use crate::workloads::response::{Answer, encode_percent};
use crate::workloads::transaction_json::transaction_json;

/// A TTL that is longer than any run.
const LONG_TTL_MS: u64 = 48 * 3600 * 1000;

/// One request.
#[derive(Clone, Debug)]
pub(crate) enum RichRequest {
    Write(Write),
    Read { key: String, is_stale: bool },
    List(List),
}

/// What a response says about the request's position in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The request was executed, or its condition failed, at this revision.
    Placed(u64),
    /// This attempt had no effect.
    NotApplied,
    Unknown,
}

/// The longest TTL whose expiry a run waits for, in milliseconds.
pub(crate) fn ttl_ms_max(plan: &Plan) -> u64 {
    plan.election_ms * 20
}

/// The name of a rich key.
pub(crate) fn rich_key(number: usize) -> String {
    ["r/0", "r/1", "r/10", "r/\u{e4} 1", "r", "r/2?x=1&y", "s%41", "r/1/#"][number % 8].to_owned()
}

/// Draws random requests.
pub(crate) struct Chooser<'a> {
    pub(crate) rng: &'a mut Rng,
    pub(crate) plan: &'a Plan,
    pub(crate) record: &'a Record,
    /// The request's unique tag, which a write puts into its value.
    pub(crate) tag: u64,
    /// The revisions of the rich keys, as far as the user knows them.
    pub(crate) known: &'a [Option<u64>],
}

impl Chooser<'_> {
    pub(crate) fn choose(&mut self) -> RichRequest {
        let has = |class| self.plan.classes.has(class);
        if has(Class::Listings) && self.rng.u32(..4) == 0 {
            return RichRequest::List(self.list());
        }
        if self.rng.u32(..100) < 25 {
            let is_plain = self.rng.u32(..4) == 0;
            let key = if is_plain { format!("k{}", self.rng.u32(..self.plan.keys)) } else { self.key().1 };
            return RichRequest::Read { key, is_stale: has(Class::Listings) && self.rng.u32(..3) == 0 };
        }
        let draw = if has(Class::Transactions) { self.rng.u32(..20) } else { self.rng.u32(..6) };
        let command = match draw {
            ..5 => self.put(),
            5 => self.delete(),
            6..10 => self.add(),
            10..14 => self.append(),
            14 => Command::DeletePrefix { prefix: self.prefix() },
            _ => Command::Transaction(self.transaction()),
        };
        RichRequest::Write(Write::new(command, None))
    }

    fn key(&mut self) -> (usize, String) {
        let number = self.rng.usize(..self.plan.rich_keys);
        (number, rich_key(number))
    }

    fn prefix(&mut self) -> String {
        // The keys of a rollout begin with "r", too.
        let widest = if self.plan.classes.has(Class::Rollout) { "r/" } else { "r" };
        [widest, "r/", "r/1", "s", "none"][self.rng.usize(..5)].into()
    }

    /// Whether to use something of format level 5, in one of `cases`.
    fn picks_level_5(&mut self, cases: u32) -> bool {
        self.plan.classes.has(Class::Prefixes) && self.rng.u32(..cases) == 0
    }

    /// A condition on a prefix, as a user would take it from a listing a moment ago.
    fn unchanged_prefix(&mut self) -> (String, Requirement) {
        let prefix = self.prefix();
        let revision = self.record.len().saturating_sub(self.rng.u64(..8));
        let count = self.record.model.range(&prefix, revision).count() as u64;
        (prefix, Requirement::PrefixUnchanged { revision: Index(revision), count })
    }

    fn ttl(&mut self) -> Ttl {
        if !self.plan.classes.has(Class::Ttls) || self.rng.u32(..3) == 0 {
            return Ttl::Unset;
        }
        if self.picks_level_5(3) {
            return Ttl::Keep;
        }
        Ttl::Ms(match self.rng.u32(..8) {
            0 => LONG_TTL_MS,
            1 => self.rng.u64(1..10),
            2 => self.rng.u64(1..=ttl_ms_max(self.plan)),
            _ => self.rng.u64(1..=self.plan.election_ms * 3),
        })
    }

    fn condition(&mut self, number: usize) -> Condition {
        let mut condition = Condition::default();
        match (self.rng.u32(..10), self.known[number]) {
            (0..4, Some(revision)) => condition.if_match = Some(Matcher::Revisions(vec![Index(revision)])),
            (4, _) => condition.if_none_match = Some(Matcher::Any),
            (5, _) => condition.if_match = Some(Matcher::Any),
            _ => {}
        }
        condition
    }

    fn value(&mut self) -> Vec<u8> {
        let mut value = self.tag.to_string().into_bytes();
        match self.rng.u32(..6) {
            0 => value.push(b'\n'),
            1 | 2 => {}
            _ => value.extend_from_slice(b";x"),
        }
        if self.plan.classes.has(Class::LargeSnapshot) && self.rng.u32(..4) == 0 {
            value.push(b';');
            value.resize(self.rng.usize(10_000..40_000), b'z');
        }
        value
    }

    fn put(&mut self) -> Command {
        let (number, key) = self.key();
        let condition = self.condition(number);
        let (value, content_type) = (self.value(), self.content_type());
        Command::Put { key, value: value.into(), content_type, condition, ttl: self.ttl() }
    }

    /// Derived from the tag, so that it does not affect other random draws.
    fn content_type(&self) -> Option<String> {
        let is_given = self.plan.classes.has(Class::Backups) && self.tag.is_multiple_of(3);
        is_given.then(|| format!("text/x-{}", self.tag % 7))
    }

    fn delete(&mut self) -> Command {
        let (number, key) = self.key();
        Command::Delete { key, condition: self.condition(number) }
    }

    fn by(&mut self) -> i64 {
        let tag = i64::try_from(self.tag).expect("few requests");
        match self.rng.u32(..12) {
            0 => i64::MAX - tag,
            1..4 => -tag,
            _ => tag,
        }
    }

    fn add(&mut self) -> Command {
        let (number, key) = self.key();
        let condition = if self.rng.u32(..4) == 0 { self.condition(number) } else { Condition::default() };
        Command::Add { key, by: self.by(), condition, ttl: self.ttl() }
    }

    fn append(&mut self) -> Command {
        let (number, key) = self.key();
        let condition = if self.rng.u32(..4) == 0 { self.condition(number) } else { Condition::default() };
        let mut value = self.value();
        if value.last().is_some_and(u8::is_ascii_digit) {
            value.push(b'.');
        }
        let bytes_max = self.plan.value_bytes_max as u64;
        let (content_type, ttl) = (self.content_type(), self.ttl());
        Command::Append { key, value, content_type, condition, ttl, bytes_max }
    }

    fn transaction(&mut self) -> Transaction {
        let mut conditions = Vec::new();
        for _ in 0..self.rng.usize(..3) {
            let (number, key) = self.key();
            let requirement = match (self.rng.u32(..8), self.known[number]) {
                (0..4, Some(revision)) => Requirement::Revision(Index(revision)),
                (4, _) => Requirement::Absent,
                (5, _) => Requirement::Value(b"7".to_vec()),
                _ => Requirement::Exists,
            };
            conditions.push((key, requirement));
        }
        if self.picks_level_5(2) {
            conditions.push(self.unchanged_prefix());
        }
        let then = self.operations();
        let otherwise = (self.rng.u32(..3) == 0).then(|| self.operations());
        Transaction { conditions, then, otherwise }
    }

    /// At least one operation writes the request's tag, so that the log entry can be recognized.
    fn operations(&mut self) -> Vec<Operation> {
        let mut operations = Vec::new();
        for _ in 0..=self.rng.usize(..5) {
            if self.picks_level_5(5) {
                operations.push(Operation::DeletePrefix { prefix: self.prefix() });
            }
            let key = self.key().1;
            operations.push(match self.rng.u32(..4) {
                0 => Operation::Get { key },
                1 => Operation::Delete { key },
                2 => Operation::Add { key, by: self.by(), ttl: self.ttl() },
                _ => Operation::Put { key, value: self.value(), content_type: None, ttl: self.ttl() },
            });
        }
        let key = self.key().1;
        operations.push(Operation::Put { key, value: self.value(), content_type: None, ttl: self.ttl() });
        operations
    }

    fn list(&mut self) -> List {
        let mut range = KeyRange::prefix(["", "r", "r/", "r/1", "k", "k1"][self.rng.usize(..6)]);
        if self.rng.u32(..4) == 0 {
            range.start = Some(self.key().1);
        }
        if self.rng.u32(..4) == 0 {
            range.end = Some(["k3", "r/1", "r/2"][self.rng.usize(..3)].to_owned());
        }
        if self.rng.u32(..4) == 0 {
            range.after = Some(self.key().1);
        }
        let is_json = self.rng.bool();
        List {
            range,
            limit: self.rng.bool().then(|| self.rng.usize(1..5)),
            with_values: is_json && self.rng.bool(),
            is_count: self.rng.u32(..6) == 0,
            is_json,
            is_stale: self.rng.u32(..4) == 0,
        }
    }
}

/// An HTTP request.
pub(crate) struct Request {
    method: &'static str,
    path: String,
    pub(crate) query: Vec<String>,
    pub(crate) headers: Vec<String>,
    pub(crate) body: Option<Vec<u8>>,
}

impl RichRequest {
    /// Whether it may be repeated under an idempotency key.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, RichRequest::Write(_))
    }

    /// The format level that the request needs.
    fn level(&self) -> u16 {
        if let RichRequest::Write(write) = self { write.command.level() } else { 1 }
    }

    /// The request in a random one of its equivalent forms.
    pub(crate) fn to_request(&self, rng: &mut Rng) -> Request {
        match self {
            RichRequest::Write(write) => {
                let mut request = write_command(rng, &write.command);
                request
                    .headers
                    .extend(write.idempotency_key.iter().map(|key| format!("Idempotency-Key: {key}")));
                if write.is_recorded {
                    request.headers.push("Keva-Record: ?1".to_owned());
                }
                request
            }
            RichRequest::Read { key, is_stale } => {
                let mut request = Request::on_key("GET", key);
                if *is_stale {
                    request.query.push("consistency=stale".to_owned());
                }
                request
            }
            RichRequest::List(list) => list.to_request(),
        }
    }

    /// Writes the request to `out`.
    pub(crate) fn write(&self, rng: &mut Rng, timeout_ms: u64, out: &mut Vec<u8>) {
        let mut request = self.to_request(rng);
        request.query.push(format!("timeout={timeout_ms}ms"));
        request.encode(out);
    }

    /// Compares a response with the reference log.
    pub(crate) fn check(&self, record: &Record, caller: Caller, answer: &Answer) -> Verdict {
        let head = &answer.head;
        match (head.status, answer.code().as_str()) {
            (408 | 503 | 507, _) => return Verdict::NotApplied,
            (409, "upgrade-needed") if self.level() > record.first_level.unwrap_or_default() => {
                return Verdict::NotApplied;
            }
            (504, _) if self.is_write() => return Verdict::Unknown,
            _ => {}
        }
        let revision = head.revision.unwrap_or_else(|| panic!("no revision: {answer:?} to {self:?}"));
        assert!(revision <= record.len(), "answered before it was committed: {answer:?} to {self:?}");
        let result = match self {
            RichRequest::Write(write) => check_write(record, write, revision, answer),
            RichRequest::Read { key, .. } => check_read(caller, key, record.model.at(key, revision), answer),
            RichRequest::List(list) => list.check(record, caller, revision, answer),
        };
        if let Err(complaint) = result {
            panic!("{complaint}: {self:?} was answered at revision {revision} with {answer:?}");
        }
        Verdict::Placed(revision)
    }
}

/// A read must return the key's content at the response's revision.
pub(crate) fn check_read(
    caller: Caller,
    key: &str,
    content: Option<&Content>,
    answer: &Answer,
) -> Result<(), String> {
    let head = &answer.head;
    let Some(content) = content else {
        let is_absent = matches!(head.status, 204 | 404) && head.etag.is_none();
        return if is_absent { Ok(()) } else { Err("the key is absent".to_owned()) };
    };
    let is_same = head.status == 200 && head.etag == Some(content.revision) && *answer.body == *content.value;
    let is_type_right =
        content.content_type.is_none() || head.content_type.as_deref() == content.content_type.as_deref();
    let most = content.ttl_ms.map(|ttl_ms| ttl_ms.div_ceil(1000));
    let is_ttl_right = match (head.ttl, most) {
        (None, None) => true,
        (Some(left), Some(most)) => left <= most,
        _ => false,
    };
    let is_writer_right = Shown::in_head(head) == caller.view(key, content.attribution.as_deref());
    if is_same && is_type_right && is_ttl_right && is_writer_right {
        return Ok(());
    }
    Err(format!("the key holds {content:?}"))
}

fn check_write(record: &Record, write: &Write, revision: u64, answer: &Answer) -> Result<(), String> {
    let entry = record.get(revision);
    if !entry.write.as_ref().is_some_and(|logged| is_same_write(logged, write)) {
        return Err(format!("the log has a different entry: {entry:?}"));
    }
    let head = &answer.head;
    let body = || serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
    let is_right = match &entry.decision {
        Decision::Written => head.status == 200 && *answer.body == *b"{\"done\":\"true\"}",
        Decision::Counted(sum) => {
            head.status == 200 && *answer.body == *sum.to_string().as_bytes() && head.etag == Some(revision)
        }
        Decision::Deleted(count) => head.status == 200 && body()["deleted"] == *count,
        Decision::Transaction(succeeded, results) => {
            let body = body();
            head.status == 200
                && body["succeeded"] == *succeeded
                && body["revision"] == revision
                && are_results_right(record, revision, results, &body["results"])
        }
        Decision::Failed(current) => head.status == 412 && head.etag == *current,
        Decision::RequirementFailed(_) => head.status == 412,
        Decision::Refused(code) => matches!(head.status, 409 | 413) && answer.code() == *code,
        Decision::KeyReused => head.status == 422 && answer.code() == "idempotency-key-reused",
        Decision::NoOp | Decision::Internal | Decision::Skipped | Decision::Repeated(_) => false,
        Decision::Renewed | Decision::Waiting => false,
    };
    if is_right { Ok(()) } else { Err(format!("the entry did {:?}", entry.decision)) }
}

impl Request {
    pub(crate) fn new(method: &'static str, path: &str) -> Request {
        Request { method, path: path.to_owned(), query: Vec::new(), headers: Vec::new(), body: None }
    }

    pub(crate) fn on_key(method: &'static str, key: &str) -> Request {
        Request::new(method, &format!("/v1/storage/key/{}", encode_percent(key)))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Request { method, path, query, headers, body } = self;
        write!(out, "{method} {path}?{} HTTP/1.1\r\nHost: localhost\r\n", query.join("&")).expect("memory");
        for header in headers {
            write!(out, "{header}\r\n").expect("memory");
        }
        if let Some(body) = body {
            write!(out, "Content-Length: {}\r\n", body.len()).expect("memory");
        }
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(body.as_deref().unwrap_or_default());
    }
}

pub(crate) fn write_command(rng: &mut Rng, command: &Command) -> Request {
    match command {
        Command::Put { key, value, content_type, condition, ttl } => {
            let mut request = Request::on_key(if rng.bool() { "PUT" } else { "POST" }, key);
            request.headers.extend(content_type.iter().map(|name| format!("Content-Type: {name}")));
            request.body = Some(value.to_vec());
            with_options(rng, request, condition, *ttl)
        }
        Command::Append { key, value, content_type, condition, ttl, .. } => {
            let mut request = Request::on_key("POST", key);
            request.headers.extend(content_type.iter().map(|name| format!("Content-Type: {name}")));
            request.query.push("append".to_owned());
            request.body = Some(value.clone());
            with_options(rng, request, condition, *ttl)
        }
        Command::Add { key, by, condition, ttl } => {
            let mut request = Request::on_key("POST", key);
            request.query.push(format!("add={by}"));
            request.body = rng.bool().then(Vec::new);
            with_options(rng, request, condition, *ttl)
        }
        Command::Delete { key, condition } => {
            let mut request = Request::on_key("DELETE", key);
            if rng.u32(..3) == 0 {
                request.method = "POST";
                request.query.push("delete".to_owned());
                request.body = Some(Vec::new());
            }
            with_options(rng, request, condition, Ttl::Unset)
        }
        Command::DeletePrefix { prefix } => {
            let mut request = Request::new("DELETE", "/v1/storage/keys");
            request.query.push(format!("prefix={}", encode_percent(prefix)));
            request
        }
        Command::Forget { key, condition } => {
            let mut request =
                write_command(rng, &Command::Delete { key: key.clone(), condition: condition.clone() });
            request.query.push("forget".to_owned());
            request
        }
        Command::ForgetPrefix { prefix } => {
            let mut request = write_command(rng, &Command::DeletePrefix { prefix: prefix.clone() });
            request.query.push("forget".to_owned());
            request
        }
        Command::KeepVersions { bytes } => {
            let mut request = Request::new("POST", "/v1/cluster/history");
            request.query.push(if *bytes == 0 { "keep=0".to_owned() } else { format!("keep={bytes}B") });
            request
        }
        Command::Transaction(transaction) => {
            let mut request = Request::new("POST", "/v1/storage/txn");
            request.body = Some(transaction_json(transaction).to_string().into_bytes());
            request
        }
        _ => unreachable!("users do not ask for it"),
    }
}

pub(crate) fn with_options(rng: &mut Rng, mut request: Request, condition: &Condition, ttl: Ttl) -> Request {
    let is_short = rng.bool();
    match &condition.if_match {
        None => {}
        Some(Matcher::Any) => request.headers.push("If-Match: *".to_owned()),
        Some(Matcher::Revisions(list)) if is_short => request.query.push(format!("if_rev={}", list[0])),
        Some(Matcher::Revisions(list)) => request.headers.push(format!("If-Match: \"{}\"", list[0])),
    }
    match &condition.if_none_match {
        None => {}
        Some(_) if is_short => request.query.push("if_absent".to_owned()),
        Some(_) => request.headers.push("If-None-Match: *".to_owned()),
    }
    match ttl {
        Ttl::Unset => {}
        Ttl::Ms(ms) => request.query.push(format!("ttl={}", duration(rng, ms))),
        Ttl::Keep => request.query.push("ttl=keep".to_owned()),
    }
    request
}

fn duration(rng: &mut Rng, ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (1000, "s")];
    let whole: Vec<_> = units.into_iter().filter(|(unit, _)| ms.is_multiple_of(*unit)).collect();
    match whole.get(rng.usize(..=whole.len())) {
        Some((unit, name)) => format!("{}{name}", ms / unit),
        None => format!("{ms}ms"),
    }
}

/// A node that checks tokens logs a hash of the idempotency key.
fn is_same_write(logged: &Write, sent: &Write) -> bool {
    let hashed =
        sent.idempotency_key.as_ref().map(|key| TokenHash::of(format!("\0{key}").as_bytes()).to_string());
    logged.command == sent.command && [&sent.idempotency_key, &hashed].contains(&&logged.idempotency_key)
}

/// A retry may lack the values that an entry after `revision` has forgotten.
fn are_results_right(record: &Record, revision: u64, expected: &[Value], told: &Value) -> bool {
    let is_forgotten = |key: &str| {
        let mut later = (revision + 1..=record.len()).filter_map(|index| record.get(index).write.as_ref());
        later.any(|write| match &write.command {
            Command::Forget { key: forgotten, .. } => forgotten == key,
            Command::ForgetPrefix { prefix } => key.starts_with(prefix),
            _ => false,
        })
    };
    let is_right = |(expected, told): (&Value, &Value)| match expected["get"].as_str() {
        Some(key) if *told == json!({"get": key, "forgotten": true}) => {
            expected.get("value").is_some() && is_forgotten(key)
        }
        _ => expected == told,
    };
    told.as_array()
        .is_some_and(|told| told.len() == expected.len() && expected.iter().zip(told).all(is_right))
}
