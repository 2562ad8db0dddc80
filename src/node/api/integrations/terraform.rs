//! `/v1/terraform/NAME`: the state of Terraform or OpenTofu and its lock, for their backend `http`.
//!
//! A name has three ordinary keys below `terraform/NAME/`: `state`, `lock` (the holder's JSON) and `lock-id`
//! (the ID in that JSON, for conditions). They differ in their last segment, so two names never share a key.
//!
//! The tools retry a request whose answer was lost, so every request must be safe to retry. The exception
//! is Terraform's `force-unlock`, which names no lock: a repetition may release the next holder's lock.
//!
//! The user chooses the methods and addresses for locking. So the body tells a lock from a state, not the
//! method. And `NAME/lock` and `NAME/unlock` are addresses of NAME's lock, unless they name a state
//! themselves. So a backend block that was written for GitLab also works.
//!
//! OpenTofu before 1.10 names no lock in `force-unlock` either. The tools report a 401 as `requires auth`,
//! and a 403 as `invalid auth`. Without a `username`, they do not send the password.

use serde::Deserialize;

use crate::common::content_type::JSON;
use crate::common::secrets::TokenHash;
use crate::node::api::action::{Action, DONE, Routed};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::keys::transaction_json::check_transaction;
use crate::node::api::keys::value::ValueResponder;
use crate::node::api::keys::write::WriteResponder;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::refuse_conditions;
use crate::node::api::request::headers::{check_body, check_method};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::{Target, percent_decode, shortened};
use crate::node::api::responder::{Answer, ErrorForm, NodeState, Responder};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, Operation, Requirement, Transaction, Ttl, Write};
use crate::node::replica::io::{
    Applied, Consistency, OperationResult, Outcome, ReadResult, Reply, Request, Store, TransactionResult,
};

/// Longest name of a Terraform state, in bytes. Its keys must fit in
/// [`KEY_BYTES_MAX`](crate::common::limits::KEY_BYTES_MAX).
pub(crate) const TERRAFORM_NAME_BYTES_MAX: usize = 512;
/// Longest JSON of a Terraform lock, in bytes. The tools send about 200.
pub(crate) const TERRAFORM_LOCK_BYTES_MAX: usize = 16 << 10;

const PATH: &str = "/v1/terraform/";

/// A change to a state or its lock.
#[derive(Clone, Debug)]
struct StateChange {
    verb: Verb,
    /// The prefix of the state's keys: `terraform/NAME/`.
    prefix: String,
    /// The ID of the client's lock. Empty if it names none.
    id: String,
    /// The key prefix of the state NAME, if the request's address is `NAME/lock` or `NAME/unlock` and so may mean that
    /// state's lock.
    parent: Option<String>,
}

/// What a request does to a state or its lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verb {
    Store,
    Delete,
    Lock,
    Unlock,
    /// An unlock with an ID that the user has typed.
    ForceUnlock,
    /// A request without a body that is taken for OpenTofu's `force-unlock`, although it could also be meant to delete
    /// the state.
    GuessedUnlock,
}

/// The fields of a lock's JSON that Keva reads.
#[derive(Deserialize, Default)]
struct Lock {
    #[serde(rename = "ID")]
    id: String,
    /// The holder of the lock. Empty in a request from `force-unlock`.
    #[serde(rename = "Who", default)]
    who: String,
}

pub(super) fn serves(path: &str) -> bool {
    path.starts_with(PATH)
}

pub(super) fn route(request: &HttpRequest<'_>, target: Target<'_>) -> Result<Routed, Problem> {
    let head = request.head;
    check_method(head, "GET, HEAD, POST, PUT, DELETE, LOCK, UNLOCK")?;
    let takes_id = matches!(head.method, "POST" | "PUT" | "DELETE");
    let known: &[&str] = if takes_id { &["ID", "timeout"] } else { &["timeout"] };
    let query = Query::parse(target.query, known)?;
    let prefix = prefix(&target.path[PATH.len()..])?;

    if matches!(head.method, "GET" | "HEAD") {
        let timeout_ms = query.timeout_ms()?;
        let key = prefix + "state";
        let responder = ValueResponder::new(&key);
        let read = Request::Read { key: key.into(), consistency: Consistency::Linearizable };
        return Ok(Action::once(read, timeout_ms, responder).into());
    }

    let verb = match head.method {
        "POST" | "PUT" => Verb::Store,
        "DELETE" => Verb::Delete,
        "LOCK" => Verb::Lock,
        "UNLOCK" => Verb::Unlock,
        other => unreachable!("the method {other} is refused above"),
    };
    let id = query.get("ID").unwrap_or_default().to_owned();
    let parent = parent(&prefix, request.client_rights);
    route_change(request, &query, StateChange { verb, prefix, id, parent })
}

fn route_change(
    request: &HttpRequest<'_>,
    query: &Query<'_>,
    mut change: StateChange,
) -> Result<Routed, Problem> {
    let HttpRequest { head, length, client_rights, value_bytes_max, .. } = *request;
    let timeout_ms = query.timeout_ms()?;
    refuse_conditions(head, "a state is protected by its lock")?;
    let is_save = change.verb == Verb::Store;
    if is_save {
        check_body(head, length, "send the state as the body")?;
    }

    let bytes_max = if is_save { value_bytes_max } else { value_bytes_max.min(TERRAFORM_LOCK_BYTES_MAX) };
    let checksum = head.single("content-md5")?;
    let save_key = save_key(&change, checksum);
    let verb_if_empty = if query.get("ID").is_none() { forced_unlock(head) } else { None };
    let without_body = transaction(&change, Vec::new());
    client_rights.check_transaction(&without_body)?;

    Ok(Routed::needs_body(bytes_max, move |body| {
        change.interpret(&body, verb_if_empty)?;
        let command = Command::Transaction(transaction(&change, body.into_owned()));
        check_transaction(&command)?;
        let idempotency_key = if change.verb == Verb::Store { save_key } else { None };
        let write = Write::new(command, idempotency_key);
        Ok(Action::once(Request::Write(write), timeout_ms, change))
    }))
}

/// The idempotency key for saving a state, derived from the state's name, the lock's ID and the body's checksum. The
/// key keeps a delayed attempt, which arrives after its own retry, from overwriting a newer state. This is safe because
/// Terraform and OpenTofu never return to an earlier state while they hold one lock.
fn save_key(change: &StateChange, checksum: Option<&[u8]>) -> Option<String> {
    let StateChange { prefix, id, .. } = change;
    let sum = checksum?;
    if id.is_empty() {
        return None;
    }
    let attempt = format!("{prefix:?}{id:?}{sum:?}");
    Some(TokenHash::of(attempt.as_bytes()).to_string())
}

/// Recognizes a `force-unlock` by its headers, for a write that turns out to have no body. Such a write can look like a
/// deletion, but Terraform and OpenTofu never delete a state.
fn forced_unlock(head: &RequestHead<'_, '_>) -> Option<Verb> {
    let header = |name| head.single(name).unwrap_or_default();
    // Terraform sends a checksum even with an empty lock.
    if header("content-md5").is_some() {
        return Some(Verb::Unlock);
    }
    // OpenTofu 1.9 sends nothing that tells it from a deletion, except the name of its HTTP library.
    if header("user-agent").is_some_and(|agent| agent.starts_with(b"Go-http-client/")) {
        return Some(Verb::GuessedUnlock);
    }
    None
}

/// The prefix of NAME, if `prefix` is that of `NAME/lock` or `NAME/unlock` and the client may lock NAME.
fn parent(prefix: &str, client_rights: &ClientRights) -> Option<String> {
    let parent = prefix.strip_suffix("/lock/").or_else(|| prefix.strip_suffix("/unlock/"))?;
    let has_name = parent != "terraform";
    let may_lock = client_rights.may_write(&format!("{parent}/lock")).is_ok();
    if !has_name || !may_lock {
        return None;
    }
    Some(format!("{parent}/"))
}

fn prefix(name: &str) -> Result<String, Problem> {
    let name = percent_decode(name, "the name")?;
    // A stray slash would silently select another state, which is empty.
    let has_stray_slash = name.split('/').any(str::is_empty);
    if name.len() > TERRAFORM_NAME_BYTES_MAX || has_stray_slash {
        let detail = format!(
            "the name of a state has 1 to {TERRAFORM_NAME_BYTES_MAX} bytes, and slashes only between its \
             parts; use an address like /v1/terraform/home"
        );
        return Err(Problem::bad_request("bad-key", detail));
    }
    Ok(format!("terraform/{name}/"))
}

fn transaction(change: &StateChange, body: Vec<u8>) -> Transaction {
    let key = |name: &str| format!("{}{name}", change.prefix);
    let put = |name, value, content_type: Option<&str>| Operation::Put {
        key: key(name),
        value,
        content_type: content_type.map(String::from),
        ttl: Ttl::Unset,
    };
    let delete = |name| Operation::Delete { key: key(name) };
    let id = change.id.as_bytes();

    let is_unlock = matches!(change.verb, Verb::Unlock | Verb::GuessedUnlock);
    let conditions = if is_unlock && id.is_empty() {
        // Terraform's `force-unlock` names no lock.
        Vec::new()
    } else if change.verb == Verb::Lock || id.is_empty() {
        vec![(key("lock"), Requirement::Absent)]
    } else {
        vec![(key("lock"), Requirement::Exists), (key("lock-id"), Requirement::Value(id.into()))]
    };
    let then = match change.verb {
        Verb::Store => vec![put("state", body, None)],
        Verb::Delete => vec![delete("state")],
        Verb::Lock => vec![put("lock", body, Some(JSON)), put("lock-id", id.into(), None)],
        Verb::Unlock | Verb::ForceUnlock | Verb::GuessedUnlock => vec![delete("lock"), delete("lock-id")],
    };
    let otherwise = Some(vec![Operation::Get { key: key("lock") }]);
    Transaction { conditions, then, otherwise }
}

impl StateChange {
    /// Determines the request's verb and the lock's ID from the body. `verb_if_empty` is the verb for an empty body,
    /// from [`forced_unlock`].
    fn interpret(&mut self, body: &[u8], verb_if_empty: Option<Verb>) -> Result<(), Problem> {
        let lock = lock_in(body);
        let may_mean_other_verb = matches!(self.verb, Verb::Store | Verb::Delete);
        if may_mean_other_verb && body.is_empty() {
            if let Some(verb) = verb_if_empty {
                self.verb = verb;
            } else if self.verb == Verb::Store {
                return Err(bad_parameter("the state is empty; to remove a state, use DELETE"));
            }
        } else if may_mean_other_verb && lock.is_some() {
            let is_unlock_address = self.parent.is_some() && self.prefix.ends_with("/unlock/");
            let releases = self.verb == Verb::Delete || is_unlock_address;
            self.verb = if releases { Verb::Unlock } else { Verb::Lock };
        }

        let is_unlock_with_body = self.verb == Verb::Unlock && !body.is_empty();
        let names_lock = self.verb == Verb::Lock || is_unlock_with_body;
        if !names_lock {
            return Ok(());
        }
        let lock = lock.unwrap_or_default();
        if lock.id.is_empty() {
            let detail =
                "the body must be a JSON object with the lock's ID, like {\"ID\":\"1\",\"Who\":\"me\"}";
            return Err(Problem::bad_request("bad-lock", detail));
        }
        if self.verb == Verb::Unlock && lock.who.is_empty() {
            self.verb = Verb::ForceUnlock;
        }
        self.id = lock.id;
        Ok(())
    }
}

/// Parses the body as a lock, if it has the field `ID`, which a Terraform state never has. A malformed lock is returned
/// with an empty ID.
fn lock_in(body: &[u8]) -> Option<Lock> {
    if body.len() > TERRAFORM_LOCK_BYTES_MAX {
        return None;
    }
    let object: serde_json::Value = serde_json::from_slice(body).ok()?;
    let has_id = object.get("ID").is_some();
    if !has_id {
        return None;
    }
    Some(serde_json::from_value(object).unwrap_or_default())
}

impl Responder for StateChange {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        match &reply.outcome {
            Outcome::Applied(Applied::Transaction(result)) => Ok(done(self, result).at(reply.revision)),
            _ => WriteResponder::default().respond(reply, node),
        }
    }

    /// Whether the request needs up-to-date keys. The meaning of `NAME/lock` depends on which states exist.
    fn depends_on_state(&self, _node: &dyn NodeState) -> bool {
        self.parent.is_some()
    }

    /// Turns a request for `NAME/lock` into one for NAME's lock, unless that address is in use for a state of
    /// its own. The store may be outdated before the command is applied, so the command checks that the
    /// address has no lock of its own.
    fn resolve(
        &mut self,
        request: &mut Request,
        store: &Store,
        _node: &dyn NodeState,
    ) -> Result<(), Problem> {
        let Some(parent) = self.parent.take() else { return Ok(()) };
        let Request::Write(Write { command: Command::Transaction(transaction), idempotency_key, .. }) =
            request
        else {
            unreachable!("{request:?} is not of `route_change`");
        };

        let own_lock = format!("{}lock", self.prefix);
        // An earlier release stored a lock that was sent to this address as a state.
        let state = store.get(&format!("{}state", self.prefix));
        let has_state = state.is_some_and(|item| lock_in(&item.value).is_none());
        let is_in_use = has_state || store.get(&own_lock).is_some();
        let parent_lock = store.get(&format!("{parent}lock"));
        let held = parent_lock.filter(|item| lock_in(&item.value).is_some_and(|lock| lock.id == self.id));

        if self.verb == Verb::Store {
            if !is_in_use && let Some(holder) = held {
                take_over_lock(self, transaction, parent, holder.value.to_vec());
                // A repetition finds the state, and so is a different command.
                *idempotency_key = None;
            }
            return Ok(());
        }

        let releases_parent = matches!(self.verb, Verb::Unlock | Verb::ForceUnlock) && held.is_some();
        if releases_parent || !is_in_use {
            redirect(self, transaction, parent, own_lock);
        }
        Ok(())
    }
}

/// Rewrites a request for `NAME/lock` or `NAME/unlock`, so that it acts on the lock of the state NAME.
fn redirect(change: &mut StateChange, redirected: &mut Transaction, parent: String, own_lock: String) {
    let body = match redirected.then.first_mut() {
        Some(Operation::Put { value, .. }) => std::mem::take(value),
        _ => Vec::new(),
    };
    if matches!(change.verb, Verb::Delete | Verb::GuessedUnlock) {
        change.verb = Verb::Unlock;
    }
    change.prefix = parent;
    *redirected = transaction(change, body);
    if change.verb == Verb::Lock {
        redirected.conditions.push((own_lock, Requirement::Absent));
    }
}

/// Adds operations to `save` that move a lock from the state NAME to the state `NAME/lock` (or `NAME/unlock`). When the
/// client locked that address, Keva assumed that it meant the lock of NAME. Saving a state there shows that the address
/// is a state of its own.
fn take_over_lock(change: &StateChange, save: &mut Transaction, parent: String, holder: Vec<u8>) {
    let unlock_parent = StateChange { verb: Verb::Unlock, prefix: parent, ..change.clone() };
    let release = transaction(&unlock_parent, Vec::new());
    let lock_here = StateChange { verb: Verb::Lock, ..change.clone() };
    let take = transaction(&lock_here, holder);

    save.conditions = [release.conditions, take.conditions].concat();
    save.then.extend(release.then);
    save.then.extend(take.then);
}

/// The response to a write.
fn done(change: &StateChange, result: &TransactionResult) -> Response {
    let json = match result.results.first() {
        Some(OperationResult::Got { found: ReadResult::Found { value: json, .. }, .. }) => Some(&**json),
        _ => None,
    };
    let holder: Lock = json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();

    if change.verb == Verb::Lock {
        if let Some(json) = json
            && holder.id != change.id
        {
            return name_holder(Status::LOCKED, json);
        }
        if json.is_none() && !result.succeeded {
            return name_holder(Status::LOCKED, b"{}");
        }
    }

    if change.verb == Verb::GuessedUnlock
        && let OperationResult::Deleted { existed: false, .. } = result.results[0]
    {
        let detail =
            "the state is not locked, and nothing was changed; to delete it, add ?ID= to the address";
        return Problem::new(Status::CONFLICT, "lock-not-held", detail).to_response();
    }

    // A wrong ID is the user's mistake. But a holder that retries its `UNLOCK` may find the next holder's
    // lock.
    if change.verb == Verb::ForceUnlock
        && let Some(json) = json
    {
        return name_holder(Status::CONFLICT, json);
    }

    let changes_state = matches!(change.verb, Verb::Store | Verb::Delete);
    if changes_state && !result.succeeded {
        let detail = if json.is_some() {
            let who = shortened(&holder.who);
            let id = shortened(&holder.id);
            format!("\"{who}\" holds the lock {id}, so nothing was changed; wait, or use force-unlock")
        } else {
            String::from("this lock was released, so nothing was changed; lock the state again")
        };
        return Problem::new(Status::CONFLICT, "lock-not-held", detail).to_response();
    }
    Response::new(Status::OK, JSON, DONE)
}

/// A refusal whose body is the lock's JSON, which the tools show to the user.
fn name_holder(status: Status, json: &[u8]) -> Response {
    Response { policy: Some(SANDBOX), ..Response::new(status, JSON, json) }
}

pub(super) fn error_form(head: &RequestHead<'_, '_>) -> Option<ErrorForm> {
    let is_save = head.target.starts_with(PATH) && matches!(head.method, "POST" | "PUT");
    if is_save { Some(error_of_save) } else { None }
}

/// The error response for saving a state. If the state is too large, it tells the user to raise `max_value_size`.
fn error_of_save(problem: &Problem) -> Response {
    if problem.status != Status::CONTENT_TOO_LARGE {
        return problem.to_response();
    }
    let detail = "the state is larger than max_value_size, so it was not stored; raise max_value_size in \
                  keva.toml and restart the nodes (a node that runs with --join needs --config-file for \
                  that), or split the configuration";
    Problem::new(problem.status, "value-too-large", detail).to_response()
}
