//! `/v2/`: the requests that Patroni sends to a store of the type `etcd`.
//!
//! The rest of etcd's API v2 is refused. `/v2/keys/PATH` is the ordinary key PATH, a directory is the prefix
//! `PATH/`, and an index is a revision. Every read is linearizable. A `PUT` that changes only the time to
//! live is a renewal.
//!
//! Without `use_proxies: true`, Patroni replaces its list of hosts with the nodes' own addresses. Those may
//! be missing from the user's certificate, or unreachable behind a proxy.

use serde_json::{Value, json};

use crate::common::config::host_and_port;
use crate::common::content_type::{JSON, TEXT};
use crate::common::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX, TTL_MS_MAX, WAIT_MS_MAX, WHOLE_RANGE_BYTES_MAX};
use crate::common::util::time::LogicalTime;
use crate::node::api::action::{Action, Routed, StreamHead, Wait, WaitTarget};
use crate::node::api::failure::{DISK_FULL, not_applied};
use crate::node::api::keys::transaction_json::check_transaction;
use crate::node::api::keys::value::ttl_s;
use crate::node::api::keys::write::WriteResponder;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::refuse_conditions;
use crate::node::api::request::headers::check_body;
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::{Target, authority, no_such_path, percent_decode, shortened};
use crate::node::api::responder::{self, Answer, ErrorForm, KeyWaiter, NodeState, Responder};
use crate::node::api::status::view::NodeView;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, Operation, Renewal, RenewalTarget, Requirement, Transaction};
use crate::node::raft::types::Index;
use crate::node::replica::io::{
    Applied, Consistency, Item, KeyRange, Listed, Listing, MemberStatus, NotApplied, Outcome, Page, Reply,
    Request,
};
use crate::node::watch::{Subscription, WaitFor, WatchKind};

const PATH: &str = "/v2/";

// The values of `errorCode`. Patroni takes the first three as facts about a key.
const KEY_NOT_FOUND: u16 = 100;
const COMPARE_FAILED: u16 = 101;
const KEY_EXISTS: u16 = 105;
const NOT_ALLOWED: u16 = 110;
const INVALID: u16 = 209;
const TRY_AGAIN: u16 = 300;
const WAIT_ENDED: u16 = 400;

/// Whether this module handles the path. That includes `/version` and `/v3`, which Patroni requests if it is configured
/// for `etcd3`. They get an error that tells the user to configure `etcd` instead.
pub(super) fn serves(path: &str) -> bool {
    path.starts_with(PATH) || path == "/version" || path.starts_with("/v3")
}

pub(super) fn route(request: &HttpRequest<'_>, target: Target<'_>) -> Result<Routed, Problem> {
    let head = request.head;
    let Some(path) = target.path.strip_prefix(PATH) else { return Err(no_version_3(target.path)) };
    if head.method == "GET" && path == "machines" && target.query.is_empty() {
        return Ok(Action::Describe(Box::new(Machines::new(request))).into());
    }

    let known: &[&str] = match head.method {
        "GET" => &["quorum", "recursive", "timeout", "wait", "waitIndex"],
        "PUT" => &["timeout"],
        "DELETE" => &["prevIndex", "prevValue", "recursive", "timeout"],
        _ => return Err(unsupported("this method")),
    };
    let path = path.strip_prefix("keys/").ok_or_else(|| unsupported("this path"))?;
    let path = percent_decode(path, "the key")?;
    let query = parameters(target.query, known)?;
    let is_recursive = boolean(&query, "recursive")? == Some(true);
    let key = key_of(&path, is_recursive)?;
    refuse_conditions(head, "use prevIndex")?;

    match head.method {
        "GET" => read(head, key, &query, is_recursive).map(Routed::Ready),
        "PUT" => put(request, key, &query),
        _ => delete(request, key, &query, is_recursive),
    }
}

/// The key, or the directory without its last slash.
fn key_of(path: &str, is_recursive: bool) -> Result<String, Problem> {
    let key = if is_recursive { path.strip_suffix('/').unwrap_or(path) } else { path };
    let has_empty_part = key.split('/').any(str::is_empty);
    if key.len() >= KEY_BYTES_MAX || has_empty_part {
        return Err(unsupported("a key that is too long or has an empty part"));
    }
    Ok(key.to_owned())
}

/// The error for a part of etcd's API that Keva lacks. It is never 404, which the client would take for a missing key.
fn unsupported(what: &str) -> Problem {
    let detail = format!(
        "{what} is not supported: /v2/ serves only the requests of Patroni (see /help/patroni); other \
         programs use /v1/storage/"
    );
    Problem::bad_request("only-for-patroni", detail)
}

fn parameters<'a>(text: &'a str, known: &[&str]) -> Result<Query<'a>, Problem> {
    Query::parse(text, known).map_err(|problem| unsupported(&format!("this request ({})", problem.detail)))
}

fn boolean(query: &Query<'_>, name: &str) -> Result<Option<bool>, Problem> {
    parsed(query, name, "true or false")
}

fn parsed<T: std::str::FromStr>(query: &Query<'_>, name: &str, expected: &str) -> Result<Option<T>, Problem> {
    let Some(text) = query.get(name) else { return Ok(None) };
    match text.parse() {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(bad_parameter(format!("{name} must be {expected}, not \"{}\"", shortened(text)))),
    }
}

fn read(
    head: &RequestHead<'_, '_>,
    key: String,
    query: &Query<'_>,
    is_recursive: bool,
) -> Result<Action, Problem> {
    let wait_index = parsed(query, "waitIndex", "a number")?.map(Index);
    let waits = boolean(query, "wait")? == Some(true);
    let is_incomplete_wait = waits != wait_index.is_some();
    let is_recursive_wait = waits && is_recursive;
    if is_incomplete_wait || is_recursive_wait {
        return Err(unsupported("a wait other than wait=true&waitIndex=N for one key"));
    }
    let timeout_ms = query.timeout_ms()?;

    if let Some(from) = wait_index {
        return Ok(wait_for_change(head, key, from, timeout_ms));
    }

    let consistency = Consistency::Linearizable;
    let request = if is_recursive {
        let range = KeyRange::prefix(&format!("{key}/"));
        Request::List { range, listing: Listing::Whole, consistency }
    } else {
        Request::Read { key: key.as_str().into(), consistency }
    };
    Ok(Action::once(request, timeout_ms, Read { key }))
}

/// Waits until the key is missing, has the revision `from` or a later one, or is renewed. A renewal must end the wait,
/// or Patroni would conclude that the node has failed.
fn wait_for_change(head: &RequestHead<'_, '_>, key: String, from: Index, timeout_ms: Option<u64>) -> Action {
    let consistency = Consistency::Linearizable;
    let request = Request::Read { key: key.as_str().into(), consistency };
    let waiter = Box::new(WaitIndex { key: key.clone(), from });

    let kind = WatchKind::Wait(WaitFor::Write);
    let wait = Wait {
        subscription: Subscription::new(KeyRange::key(&key), kind, None, consistency),
        // Patroni ends the wait earlier, by closing the connection.
        wait_ms: WAIT_MS_MAX,
        target: WaitTarget::Key { key, waiter },
        // Patroni takes silence before the head as a failure.
        head: Some(StreamHead::new(head, JSON, true)),
    };
    Action::wait(request, timeout_ms, wait)
}

fn transaction(requirements: Vec<Requirement>, operation: Operation) -> Command {
    let with_key = |requirement| (operation.name().to_owned(), requirement);
    let conditions = requirements.into_iter().map(with_key).collect();
    Command::Transaction(Transaction { conditions, then: vec![operation], otherwise: None })
}

fn requirements(query: &Query<'_>) -> Result<Vec<Requirement>, Problem> {
    let mut requirements = Vec::new();
    match boolean(query, "prevExist")? {
        Some(true) => requirements.push(Requirement::Exists),
        Some(false) => requirements.push(Requirement::Absent),
        None => {}
    }
    // `prevIndex=0` is no condition.
    if let Some(index) = parsed(query, "prevIndex", "a number")?
        && index != 0
    {
        requirements.push(Requirement::Revision(Index(index)));
    }
    if let Some(value) = query.get("prevValue") {
        requirements.push(Requirement::Value(value.into()));
    }
    Ok(requirements)
}

fn delete(
    request: &HttpRequest<'_>,
    key: String,
    query: &Query<'_>,
    is_recursive: bool,
) -> Result<Routed, Problem> {
    let mut requirements = requirements(query)?;
    let change = PatroniChange { key: key.clone(), value: None, is_new: false };
    if is_recursive {
        if !requirements.is_empty() {
            return Err(unsupported("a recursive deletion with a condition"));
        }
        let timeout_ms = query.timeout_ms()?;
        let command = Command::DeletePrefix { prefix: format!("{key}/") };
        let action = Action::once(Request::Write(command.into()), timeout_ms, change);
        return Ok(Routed::Ready(action));
    }

    let timeout_ms = query.timeout_ms()?;
    requirements.push(Requirement::Exists);
    let command = transaction(requirements, Operation::Delete { key });
    let action = Action::once(Request::Write(command.into()), timeout_ms, change);
    request.client_rights.check(&action)?;

    // A body means nothing here, but it may be as long as that of a `PUT`.
    let bytes_max = request.transaction_bytes_max;
    Ok(Routed::needs_body(bytes_max, |_| Ok(action)))
}

fn put(request: &HttpRequest<'_>, key: String, query: &Query<'_>) -> Result<Routed, Problem> {
    let HttpRequest { head, length, client_rights, value_bytes_max, .. } = *request;
    check_body(head, length, "send the value as a form")?;
    let timeout_ms = query.timeout_ms()?;
    client_rights.may_write(&key)?;

    Ok(Routed::needs_body(request.transaction_bytes_max, move |body| {
        let (command, change) = parse_form(key, &body, value_bytes_max)?;
        Ok(Action::once(Request::Write(command.into()), timeout_ms, change))
    }))
}

/// Parses the body of a `PUT`.
fn parse_form(key: String, body: &[u8], value_bytes_max: usize) -> Result<(Command, PatroniChange), Problem> {
    let text = std::str::from_utf8(body).map_err(|_| unsupported("a form that is not UTF-8"))?;
    let form = parameters(text, &["prevExist", "prevIndex", "prevValue", "ttl", "value"])?;
    let value = form.get("value").ok_or_else(|| unsupported("a PUT without a value"))?;
    if value.len() > value_bytes_max {
        let detail = "the value is larger than max_value_size; raise that setting in keva.toml";
        return Err(Problem::new(Status::CONTENT_TOO_LARGE, "value-too-large", detail));
    }
    let ttl_ms = parse_ttl_ms(&form)?;
    let requirements = requirements(&form)?;

    let is_new = requirements.contains(&Requirement::Absent);
    let put =
        Operation::Put { key: key.clone(), value: value.into(), content_type: None, ttl: ttl_ms.into() };
    let mut command = transaction(requirements.clone(), put);
    check_transaction(&command)?;

    // Before version 3.1, Patroni also writes its unchanged status in every loop, without any condition.
    if ttl_ms.is_some() || requirements.is_empty() {
        let target = RenewalTarget::Value { key: key.clone(), value: value.into(), requirements };
        command = Command::Renew(Box::new(Renewal { target, ttl_ms }));
    }
    Ok((command, PatroniChange { key, value: Some(value.to_owned()), is_new }))
}

/// Parses the form's `ttl`, which is in seconds, into milliseconds.
fn parse_ttl_ms(form: &Query<'_>) -> Result<Option<u64>, Problem> {
    let Some(seconds) = parsed::<u64>(form, "ttl", "a number of seconds")? else { return Ok(None) };
    let ttl_ms = seconds.saturating_mul(1000);
    if !(1..=TTL_MS_MAX).contains(&ttl_ms) {
        return Err(bad_parameter(format!("ttl must be from 1 to {} seconds", TTL_MS_MAX / 1000)));
    }
    Ok(Some(ttl_ms))
}

/// Answers a write.
#[derive(Debug)]
struct PatroniChange {
    /// The key, or the directory without its last slash.
    key: String,
    /// The new value, which the response echoes. `None`: a deletion.
    value: Option<String>,
    /// The key must not exist yet.
    is_new: bool,
}

impl Responder for PatroniChange {
    fn respond(&self, reply: Reply, state: &dyn NodeState) -> Answer {
        let key = &self.key;
        let revision = reply.revision;
        let Outcome::Applied(outcome) = &reply.outcome else { unreachable!("{reply:?} is not of a write") };
        let response = match outcome {
            Applied::RequirementFailed { current: None, .. } | Applied::Deleted(0) => not_found(key),
            Applied::RequirementFailed { .. } if self.is_new => {
                error(Status::PRECONDITION_FAILED, KEY_EXISTS, "the key exists", key)
            }
            Applied::RequirementFailed { .. } => {
                error(Status::PRECONDITION_FAILED, COMPARE_FAILED, "the key has another value or index", key)
            }
            Applied::Renewed(kept) => {
                success("set", &key_json(key, self.value.as_deref().map(str::as_bytes), *kept, None))
            }
            Applied::Written | Applied::Transaction(_) | Applied::Deleted(_) => {
                let action = if self.value.is_some() { "set" } else { "delete" };
                let value = self.value.as_deref().map(str::as_bytes);
                success(action, &key_json(key, value, revision, None))
            }
            _ => return WriteResponder::default().respond(reply, state),
        };
        Ok(with_index(response, revision))
    }
}

/// Answers a read of a key or a directory.
#[derive(Debug)]
struct Read {
    /// The key, or the directory without its last slash.
    key: String,
}

impl Responder for Read {
    fn respond(&self, reply: Reply, state: &dyn NodeState) -> Answer {
        let response = match &reply.outcome {
            Outcome::Value(None) => not_found(&self.key),
            Outcome::Value(Some(item)) => success("get", &item_json(&self.key, item, state.time())),
            Outcome::Page(page) => directory(&self.key, page, state.time()),
            _ => unreachable!("{reply:?} is not of a read"),
        };
        Ok(with_index(response, reply.revision))
    }
}

/// Answers Patroni's long poll for a key. It reports the key's state, not each change that led to it.
#[derive(Debug)]
struct WaitIndex {
    key: String,
    /// The wait ends when the key is missing, or has this revision or a later one.
    from: Index,
}

impl KeyWaiter for WaitIndex {
    fn is_answer(&self, item: Option<&Item>) -> bool {
        item.is_none_or(|item| item.revision >= self.from)
    }

    fn renewed(&self, reply: Reply, state: &dyn NodeState) -> Answer {
        WaitIndex { key: self.key.clone(), from: Index(0) }.respond(reply, state)
    }
}

impl Responder for WaitIndex {
    fn respond(&self, reply: Reply, state: &dyn NodeState) -> Answer {
        let key = &self.key;
        let Outcome::Value(item) = &reply.outcome else { unreachable!("{reply:?} is not of a read") };
        let response = match item {
            None => success("delete", &key_json(key, None, reply.revision, None)),
            Some(item) if self.is_answer(Some(item)) => success("set", &item_json(key, item, state.time())),
            Some(_) => error(Status::BAD_REQUEST, WAIT_ENDED, "no change from waitIndex on", key),
        };
        Ok(with_index(response, reply.revision))
    }
}

/// The response to a recursive read. Patroni does not need nested directories, so all keys are in one flat list.
fn directory(key: &str, page: &Page, time: LogicalTime) -> Response {
    let bytes: usize = page.iter().map(|listed| key_json_bytes_max(&listed)).sum();
    if page.has_more || bytes > WHOLE_RANGE_BYTES_MAX {
        // Patroni would take the keys that are left out for deleted.
        let message = format!(
            "the directory has more than {PAGE_KEYS_MAX} keys or {WHOLE_RANGE_BYTES_MAX} bytes; list it with \
             keva keys --long, and delete the keys that Patroni does not need"
        );
        return error(Status::CONTENT_TOO_LARGE, INVALID, &message, key);
    }
    if page.is_empty() {
        return not_found(key);
    }

    // One buffer of the right size: a tree of JSON values would need the memory several times.
    let key = Value::from(format!("/{key}"));
    let mut body = format!(r#"{{"action":"get","node":{{"key":{key},"dir":true,"nodes":["#).into_bytes();
    body.reserve_exact(bytes + "]}}".len());
    for listed in page.iter() {
        let ttl_s = ttl_s(listed.ms_left(time));
        let json = key_json(listed.key, listed.value, listed.revision, ttl_s);
        serde_json::to_writer(&mut body, &json).expect("writing to memory cannot fail");
        body.push(b',');
    }
    body.pop();
    body.extend_from_slice(b"]}}");
    json_response(Status::OK, body)
}

/// An upper bound on the JSON of one key of a directory, in bytes.
fn key_json_bytes_max(listed: &Listed<'_>) -> usize {
    /// Bytes of JSON around a key and its value: the field names, two numbers, and punctuation.
    const FRAME_BYTES: usize = 96;
    let mut bytes = FRAME_BYTES;
    for text in [listed.key.as_bytes(), listed.value.unwrap_or_default()] {
        for chunk in text.utf8_chunks() {
            bytes += chunk.valid().bytes().map(escaped_len).sum::<usize>();
            bytes += chunk.invalid().len() * char::REPLACEMENT_CHARACTER.len_utf8();
        }
    }
    bytes
}

fn escaped_len(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' => 2,
        ..b' ' => r"\u0000".len(),
        _ => 1,
    }
}

/// Answers Patroni's request for the members' URLs. Patroni then uses those instead of the addresses in its
/// configuration.
#[derive(Debug)]
struct Machines {
    /// The host and port that the client has used.
    used_address: String,
    scheme: &'static str,
    /// The client sends its token without TLS, which is accepted only from the node's own host. So the response must
    /// not direct the client to other hosts.
    must_stay_on_host: bool,
}

impl Machines {
    fn new(request: &HttpRequest<'_>) -> Machines {
        let is_token_exposed = request.client_rights.has_token() && !request.is_tls;
        Machines {
            used_address: String::from_utf8_lossy(authority(request.head)).into_owned(),
            scheme: if request.is_tls { "https" } else { "http" },
            must_stay_on_host: is_token_exposed && request.access.tokens_need_tls(),
        }
    }
}

impl responder::Page for Machines {
    fn describe(self: Box<Self>, view: &NodeView<'_>) -> Answer {
        // Patroni would forget all other nodes.
        if view.status.member_status == MemberStatus::New {
            return Err(not_applied(NotApplied::NotReady));
        }

        let Machines { used_address, scheme, must_stay_on_host } = *self;
        let has_used_address = !used_address.is_empty();
        let lists_only_used_address = must_stay_on_host && has_used_address;

        let mut urls = Vec::new();
        for member in &view.members {
            // The address that has just worked is better than this node's own: it may be a forwarded port, or
            // the name in the certificate.
            if member.number == view.status.id && has_used_address {
                urls.push(format!("{scheme}://{used_address}"));
            } else if !lists_only_used_address {
                let address = host_and_port(member.address, member.user_port);
                urls.push(format!("{scheme}://{address}"));
            }
        }
        Ok(Response { policy: Some(SANDBOX), ..Response::new(Status::OK, TEXT, urls.join(", ")) })
    }
}

/// With `etcd3:` in its configuration, Patroni only logs `waiting on etcd`.
fn no_version_3(path: &str) -> Problem {
    let problem = no_such_path(path);
    let hint = "Keva does not have etcd's API v3: in Patroni's configuration, write etcd: instead of etcd3:";
    Problem { detail: format!("{}. {hint}", problem.detail).into(), ..problem }
}

pub(super) fn error_form(head: &RequestHead<'_, '_>) -> Option<ErrorForm> {
    if head.target.starts_with(PATH) { Some(etcd_error) } else { None }
}

/// Converts one of Keva's own errors to etcd's format, which Patroni understands.
fn etcd_error(problem: &Problem) -> Response {
    let code = match problem.status.code {
        401 | 403 => NOT_ALLOWED,
        500.. => TRY_AGAIN,
        _ => INVALID,
    };
    let body = json!({"errorCode": code, "message": problem.detail, "cause": problem.code}).to_string();

    // Another node may serve a request that this node cannot serve now, or has no disk space for. A lack of
    // memory is not such a case, because every node refuses then. Nor is an unknown outcome: the write may
    // have taken effect, so it must not look like a refusal.
    let is_for_another_node = problem.status == Status::SERVICE_UNAVAILABLE || problem.code == DISK_FULL;
    if !is_for_another_node {
        return json_response(problem.status, body);
    }
    // After any error status Patroni asks the same node again, even if only that node is cut off. It moves to
    // the next one when its HTTP library gives up, as it does after a redirect to the same URL. A fragment
    // keeps path and query.
    Response { location: Some("#again".into()), ..json_response(Status::TEMPORARY_REDIRECT, body) }
}

/// A key as JSON. etcd calls this object a node.
fn key_json(key: &str, value: Option<&[u8]>, revision: Index, ttl_s: Option<u64>) -> Value {
    let mut json = json!({"key": format!("/{key}"), "modifiedIndex": revision.0});
    if let Some(value) = value {
        json["value"] = String::from_utf8_lossy(value).into();
    }
    if let Some(seconds) = ttl_s {
        json["ttl"] = seconds.into();
    }
    json
}

fn item_json(key: &str, item: &Item, time: LogicalTime) -> Value {
    let ttl_s = ttl_s(item.ms_left(time));
    key_json(key, Some(&item.value), item.revision, ttl_s)
}

fn success(action: &str, key_json: &Value) -> Response {
    let body = json!({"action": action, "node": key_json});
    json_response(Status::OK, body.to_string())
}

fn not_found(key: &str) -> Response {
    error(Status::NOT_FOUND, KEY_NOT_FOUND, "the key does not exist", key)
}

fn error(status: Status, code: u16, message: &str, key: &str) -> Response {
    let body = json!({"errorCode": code, "message": message, "cause": format!("/{key}")});
    json_response(status, body.to_string())
}

fn json_response(status: Status, body: impl Into<Vec<u8>>) -> Response {
    Response { policy: Some(SANDBOX), ..Response::new(status, JSON, body) }
}

fn with_index(response: Response, revision: Index) -> Response {
    let index = Box::new(("X-Etcd-Index", revision.to_string()));
    Response { other_header: Some(index), ..response.at(revision) }
}
