//! `/v2/`: the requests that Patroni sends to a store of the type `etcd`. The rest of etcd's API v2 is refused.
//!
//! `/v2/keys/PATH` is the ordinary key PATH, a directory is the prefix `PATH/`, and an index is a revision. Every read is
//! linearizable.

use serde_json::{Value, json};

use crate::api::action::{
    Action, PatroniRead, PatroniWrite, Precondition, Render, StatusPage, Stream, Wait, WaitTarget,
};
use crate::api::failure::not_applied;
use crate::api::keys::key::ttl_s;
use crate::api::keys::transaction_json::check_transaction;
use crate::api::request::condition::refuse_conditions;
use crate::api::request::headers::check_body;
use crate::api::request::query::{Query, bad_parameter, shortened};
use crate::api::request::target::{authority, percent_decode};
use crate::api::status::view::NodeView;
use crate::config::host_and_port;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::{PROBLEM_JSON, Problem};
use crate::http::response::{JSON, Response, SANDBOX, TEXT};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Operation, Requirement, Transaction};
use crate::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX, TTL_MS_MAX, WAIT_MS_MAX, WHOLE_RANGE_BYTES_MAX};
use crate::raft::types::Index;
use crate::replica::io::{
    Applied, Consistency, Item, KeyRange, Listed, Listing, MemberStatus, NotApplied, Page, Request,
};
use crate::util::time::LogicalTime;
use crate::watch::{Subscription, WaitFor, WatchKind};

// The values of `errorCode`. Patroni takes the first three as facts about a key.
const KEY_NOT_FOUND: u16 = 100;
const COMPARE_FAILED: u16 = 101;
const KEY_EXISTS: u16 = 105;
const NOT_ALLOWED: u16 = 110;
const INVALID: u16 = 209;
const TRY_AGAIN: u16 = 300;
const WAIT_ENDED: u16 = 400;

/// Parses a request. `path` follows `/v2/`. It and `query` are still percent-encoded.
pub(crate) fn route(
    head: &RequestHead<'_, '_>,
    path: &str,
    query: &str,
    length: BodyLength,
) -> Result<Action, Problem> {
    if (head.method, path, query) == ("GET", "machines", "") {
        let asked = String::from_utf8_lossy(authority(head)).into_owned();
        return Ok(Action::Describe(StatusPage::Machines { asked, is_tls: false, is_local: false }));
    }
    let known = match head.method {
        "GET" => "quorum, recursive, timeout, wait, waitIndex",
        "PUT" => "timeout",
        "DELETE" => "prevIndex, prevValue, recursive, timeout",
        _ => return Err(unsupported("this method")),
    };
    let path =
        percent_decode(path.strip_prefix("keys/").ok_or_else(|| unsupported("this path"))?, "the key")?;
    let query = parameters(query, known)?;
    let is_recursive = boolean(&query, "recursive")? == Some(true);
    let key = path.strip_suffix('/').filter(|_| is_recursive).unwrap_or(&path).to_owned();
    if key.len() >= KEY_BYTES_MAX || key.split('/').any(str::is_empty) {
        return Err(unsupported("a key that is too long or has an empty part"));
    }
    refuse_conditions(head, "use prevIndex")?;
    let (request, render) = match head.method {
        "GET" => read(head, key, &query, is_recursive)?,
        "PUT" => {
            check_body(head, length, "send the value as a form")?;
            // The command has its key already, so a client without the right is refused before it sends the body.
            let put =
                Operation::Put { key: key.clone(), value: Vec::new(), content_type: None, ttl_ms: None };
            write(
                transaction(Vec::new(), put),
                PatroniWrite::Put { key, value: String::new(), is_new: false },
            )
        }
        _ => write(delete(&key, &query, is_recursive)?, PatroniWrite::Delete { key }),
    };
    Ok(Action::Submit { request, timeout_ms: query.timeout_ms()?, render })
}

/// Never 404, which the client would take for a missing key.
fn unsupported(what: &str) -> Problem {
    let detail = format!(
        "{what} is not supported: /v2/ serves only the requests of Patroni (see /help/patroni); other programs use \
         /v1/storage/"
    );
    Problem::bad_request("only-for-patroni", detail)
}

fn parameters<'a>(text: &'a str, known: &str) -> Result<Query<'a>, Problem> {
    Query::parse(text, known).map_err(|problem| unsupported(&format!("this request ({})", problem.detail)))
}

fn boolean(query: &Query<'_>, name: &str) -> Result<Option<bool>, Problem> {
    parsed(query, name, "true or false")
}

fn parsed<T: std::str::FromStr>(query: &Query<'_>, name: &str, form: &str) -> Result<Option<T>, Problem> {
    let bad = |text| bad_parameter(format!("{name} must be {form}, not \"{}\"", shortened(text)));
    query.get(name).map(|text| text.parse().map_err(|_| bad(text))).transpose()
}

fn read(
    head: &RequestHead<'_, '_>,
    key: String,
    query: &Query<'_>,
    is_recursive: bool,
) -> Result<(Request, Render), Problem> {
    let consistency = Consistency::Linearizable;
    let from = parsed(query, "waitIndex", "a number")?.map(Index);
    let render = match (boolean(query, "wait")? == Some(true), from, is_recursive) {
        (false, None, _) => Render::Patroni(Box::new(PatroniRead { key: key.clone(), from })),
        (true, Some(_), false) => Render::Wait(Box::new(Wait {
            subscription: Subscription::new(
                KeyRange::key(&key),
                WatchKind::Wait(WaitFor::Change),
                None,
                consistency,
            ),
            // Patroni ends the wait earlier, by closing the connection.
            wait_ms: WAIT_MS_MAX,
            target: WaitTarget::Key { key: key.clone(), missing_is_error: false },
            condition: Condition::default(),
            from,
            early_head: Some(Stream::new(head, JSON, true)),
        })),
        _ => return Err(unsupported("a wait other than wait=true&waitIndex=N for one key")),
    };
    if !is_recursive {
        return Ok((Request::Read { key, consistency }, render));
    }
    let range = KeyRange::prefix(&(key + "/"));
    Ok((Request::List { range, listing: Listing::Whole, consistency }, render))
}

fn write(command: Command, write: PatroniWrite) -> (Request, Render) {
    let wanted = Some(Box::new(Precondition::Patroni(write)));
    (Request::Write(command.into()), Render::Write { is_put: false, wanted })
}

fn transaction(requirements: Vec<Requirement>, operation: Operation) -> Command {
    let conditions = requirements.into_iter().map(|it| (operation.key().to_owned(), it)).collect();
    Command::Transaction(Transaction { conditions, then: vec![operation], otherwise: None })
}

/// `prevIndex=0` is no condition.
fn requirements(query: &Query<'_>) -> Result<Vec<Requirement>, Problem> {
    let exists =
        boolean(query, "prevExist")?.map(|it| if it { Requirement::Exists } else { Requirement::Absent });
    let revision = parsed(query, "prevIndex", "a number")?.filter(|index| *index != 0).map(Index);
    let value = query.get("prevValue").map(|value| Requirement::Value(value.into()));
    Ok([exists, revision.map(Requirement::Revision), value].into_iter().flatten().collect())
}

fn delete(key: &str, query: &Query<'_>, is_recursive: bool) -> Result<Command, Problem> {
    let mut requirements = requirements(query)?;
    if !is_recursive {
        requirements.push(Requirement::Exists);
        return Ok(transaction(requirements, Operation::Delete { key: key.into() }));
    }
    if !requirements.is_empty() {
        return Err(unsupported("a recursive deletion with a condition"));
    }
    Ok(Command::DeletePrefix { prefix: format!("{key}/") })
}

/// Completes a `PUT` with the form in its body.
pub(crate) fn set_body(
    write: &mut PatroniWrite,
    command: &mut Command,
    body: &[u8],
    value_bytes_max: usize,
) -> Result<(), Problem> {
    let PatroniWrite::Put { key, value, is_new } = write else { return Ok(()) };
    let form = std::str::from_utf8(body).map_err(|_| unsupported("a form that is not UTF-8"))?;
    let form = parameters(form, "prevExist, prevIndex, prevValue, ttl, value")?;
    form.get("value").ok_or_else(|| unsupported("a PUT without a value"))?.clone_into(value);
    if value.len() > value_bytes_max {
        let detail = "the value is larger than max_value_size; raise that setting in keva.toml";
        return Err(Problem::new(Status::CONTENT_TOO_LARGE, "value-too-large", detail));
    }
    let ttl_ms =
        parsed(&form, "ttl", "a number of seconds")?.map(|seconds: u64| seconds.saturating_mul(1000));
    if ttl_ms.is_some_and(|ms| !(1..=TTL_MS_MAX).contains(&ms)) {
        return Err(bad_parameter(format!("ttl must be from 1 to {} seconds", TTL_MS_MAX / 1000)));
    }
    let requirements = requirements(&form)?;
    *is_new = requirements.contains(&Requirement::Absent);
    let put = Operation::Put { key: key.clone(), value: value.clone().into(), content_type: None, ttl_ms };
    *command = transaction(requirements, put);
    check_transaction(command)
}

/// The response to a write that the replica has applied or rejected.
pub(crate) fn done(write: &PatroniWrite, outcome: &Applied, revision: Index) -> Response {
    let (PatroniWrite::Put { key, .. } | PatroniWrite::Delete { key }) = write;
    match (outcome, write) {
        (Applied::RequirementFailed { current: None, .. } | Applied::Deleted(0), _) => not_found(key),
        (Applied::RequirementFailed { .. }, PatroniWrite::Put { is_new: true, .. }) => {
            error(Status::PRECONDITION_FAILED, KEY_EXISTS, "the key exists", key)
        }
        (Applied::RequirementFailed { .. }, _) => {
            error(Status::PRECONDITION_FAILED, COMPARE_FAILED, "the key has another value or index", key)
        }
        (_, PatroniWrite::Put { value, .. }) => {
            answer("set", &node(key, Some(value.as_bytes()), revision, None))
        }
        (_, PatroniWrite::Delete { .. }) => answer("delete", &node(key, None, revision, None)),
    }
}

/// The response to a read of one key, or to a wait. A wait reports the key's state, not each change that led to it.
pub(crate) fn value(read: &PatroniRead, item: Option<&Item>, revision: Index, time: LogicalTime) -> Response {
    let found = |item: &Item| node(&read.key, Some(&item.value), item.revision, ttl_s(item.expires_at, time));
    match (item, read.from) {
        (None, None) => not_found(&read.key),
        (Some(item), None) => answer("get", &found(item)),
        (None, Some(_)) => answer("delete", &node(&read.key, None, revision, None)),
        (Some(item), Some(from)) if item.revision >= from => answer("set", &found(item)),
        (Some(_), Some(_)) => {
            error(Status::BAD_REQUEST, WAIT_ENDED, "no change from waitIndex on", &read.key)
        }
    }
}

/// The response to a recursive read. The client accepts all keys in one flat list.
pub(crate) fn directory(read: &PatroniRead, page: &Page, time: LogicalTime) -> Response {
    let bytes: usize = page.iter().map(|listed| node_bytes_max(&listed)).sum();
    if page.has_more || bytes > WHOLE_RANGE_BYTES_MAX {
        // Patroni would take the keys that are left out for deleted.
        let message = format!(
            "the directory has more than {PAGE_KEYS_MAX} keys or {WHOLE_RANGE_BYTES_MAX} bytes; list it with keva keys --long, \
             and delete the keys that Patroni does not need"
        );
        return error(Status::CONTENT_TOO_LARGE, INVALID, &message, &read.key);
    }
    if page.is_empty() {
        return not_found(&read.key);
    }

    // One buffer of the right size: a tree of JSON values would need the memory several times.
    let key = Value::from(format!("/{}", read.key));
    let mut body = format!(r#"{{"action":"get","node":{{"key":{key},"dir":true,"nodes":["#).into_bytes();
    body.reserve_exact(bytes + "]}}".len());
    for listed in page.iter() {
        let node = node(listed.key, listed.value, listed.revision, ttl_s(listed.expires_at, time));
        serde_json::to_writer(&mut body, &node).expect("writing to memory cannot fail");
        body.push(b',');
    }
    body.pop();
    body.extend_from_slice(b"]}}");
    with_etcd_headers(Response::new(Status::OK, JSON, body))
}

/// An upper bound on the JSON of one key of a directory, in bytes.
fn node_bytes_max(listed: &Listed<'_>) -> usize {
    /// The names of the fields, two numbers, and punctuation.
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

/// The addresses that replace those in Patroni's configuration. See [`StatusPage::Machines`].
pub(crate) fn machines(asked: &str, is_tls: bool, is_local: bool, view: &NodeView<'_>) -> Response {
    // Patroni would forget all other nodes.
    if view.status.member_status == MemberStatus::New {
        return not_applied(NotApplied::NotReady).to_response();
    }
    let scheme = if is_tls { "https" } else { "http" };
    let mut urls = Vec::new();
    for member in &view.members {
        // The address that has just worked is better than this node's own: it may be a forwarded port, or the name in
        // the certificate.
        if member.number == view.status.id && !asked.is_empty() {
            urls.push(format!("{scheme}://{asked}"));
        } else if !is_local || asked.is_empty() {
            urls.push(format!("{scheme}://{}", host_and_port(member.address, member.user_port)));
        }
    }
    Response { policy: Some(SANDBOX), ..Response::new(Status::OK, TEXT, urls.join(", ")) }
}

/// Adds a hint to the error for a path that Patroni requests from a store of the type `etcd3`.
pub(crate) fn no_version_3(problem: Problem) -> Problem {
    let hint = "Keva does not have etcd's API v3: in Patroni's configuration, write etcd: instead of etcd3:";
    Problem { detail: format!("{}. {hint}", problem.detail).into(), ..problem }
}

/// Gives Keva's own errors the form that the client understands.
pub(crate) fn reword(response: Response) -> Response {
    if response.content_type != PROBLEM_JSON {
        return response;
    }
    let problem: Value = serde_json::from_slice(response.body.as_slice()).unwrap_or_default();
    let code = match response.status.code {
        401 | 403 => NOT_ALLOWED,
        500.. => TRY_AGAIN,
        _ => INVALID,
    };
    let body = json!({"errorCode": code, "message": problem["detail"], "cause": problem["code"]});
    // A lack of memory binds all nodes, and an unknown outcome must not look like a refusal.
    let is_for_another_node =
        response.status == Status::SERVICE_UNAVAILABLE || problem["code"] == "disk-full";
    if !is_for_another_node {
        return respond(response.status, &body);
    }
    // After any error status Patroni asks the same node again, even if only that node is cut off. It moves to the next
    // one when its HTTP library gives up, as it does after a redirect to the same URL. A fragment keeps path and query.
    Response { location: Some("#again".into()), ..respond(Status::TEMPORARY_REDIRECT, &body) }
}

fn node(key: &str, value: Option<&[u8]>, revision: Index, ttl_s: Option<u64>) -> Value {
    let mut node = json!({"key": format!("/{key}"), "modifiedIndex": revision.0});
    if let Some(value) = value {
        node["value"] = String::from_utf8_lossy(value).into();
    }
    if let Some(seconds) = ttl_s {
        node["ttl"] = seconds.into();
    }
    node
}

fn answer(action: &str, node: &Value) -> Response {
    respond(Status::OK, &json!({"action": action, "node": node}))
}

fn not_found(key: &str) -> Response {
    error(Status::NOT_FOUND, KEY_NOT_FOUND, "the key does not exist", key)
}

fn error(status: Status, code: u16, message: &str, key: &str) -> Response {
    respond(status, &json!({"errorCode": code, "message": message, "cause": format!("/{key}")}))
}

fn respond(status: Status, body: &Value) -> Response {
    with_etcd_headers(Response::new(status, JSON, body.to_string()))
}

fn with_etcd_headers(response: Response) -> Response {
    Response { policy: Some(SANDBOX), revision_alias: Some("X-Etcd-Index"), ..response }
}
