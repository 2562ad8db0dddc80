//! `/v1/terraform/NAME`: the state of Terraform or OpenTofu and its lock, as their backend `http` requests them.
//!
//! A name has three ordinary keys below `terraform/NAME/`: `state`, `lock` (the holder's JSON) and `lock-id` (the ID in
//! that JSON, for conditions). They differ in their last segment, so two names never share a key.
//!
//! The tools repeat a request whose answer was lost, so every request must be safe to repeat. The exception is
//! Terraform's `force-unlock`, which names no lock: a repetition may release the next holder's lock.
//!
//! The user chooses the methods and addresses for locking. So the body tells a lock from a state, not the method. And
//! `NAME/lock` and `NAME/unlock` are addresses of NAME's lock, unless they name a state themselves.

use serde::Deserialize;

use crate::api::action::{Action, DONE, Precondition, Render, TerraformVerb as Verb, TerraformWrite};
use crate::api::auth::access::Grant;
use crate::api::keys::transaction_json::check_transaction;
use crate::api::request::condition::refuse_conditions;
use crate::api::request::headers::{check_body, check_method};
use crate::api::request::query::{Query, bad_parameter, shortened};
use crate::api::request::target::percent_decode;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, SANDBOX};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Operation, Requirement, Transaction, Write};
use crate::replica::io::{Consistency, OperationResult, Request, Store, TransactionResult};
use crate::secrets::TokenHash;

/// Longest name of a Terraform state, in bytes. Its keys must fit in [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX).
pub const TERRAFORM_NAME_BYTES_MAX: usize = 512;
/// Longest JSON of a Terraform lock, in bytes. The tools send about 200.
pub const TERRAFORM_LOCK_BYTES_MAX: usize = 16 << 10;

/// The fields of a lock's JSON that Keva reads.
#[derive(Deserialize, Default)]
struct Lock {
    #[serde(rename = "ID")]
    id: String,
    /// Empty from `force-unlock`.
    #[serde(rename = "Who", default)]
    who: String,
}

/// Parses a request for a state or its lock. `name` and `query` are still percent-encoded.
pub(crate) fn route(
    head: &RequestHead<'_, '_>,
    name: &str,
    query: &str,
    length: BodyLength,
    grant: &Grant,
) -> Result<Action, Problem> {
    check_method(head, "GET, HEAD, POST, PUT, DELETE, LOCK, UNLOCK")?;
    let takes_id = matches!(head.method, "POST" | "PUT" | "DELETE");
    let query = Query::parse(query, if takes_id { "ID, timeout" } else { "timeout" })?;
    let prefix = prefix(name)?;
    let timeout_ms = query.timeout_ms()?;
    let verb = match head.method {
        "POST" | "PUT" => Verb::Store,
        "DELETE" => Verb::Delete,
        "LOCK" => Verb::Lock,
        "UNLOCK" => Verb::Unlock,
        _ => {
            let request = Request::Read { key: prefix + "state", consistency: Consistency::Linearizable };
            let render = Render::Read { missing_is_error: None, condition: Condition::default() };
            return Ok(Action::Submit { request, timeout_ms, render });
        }
    };
    refuse_conditions(head, "a state is protected by its lock")?;
    if verb == Verb::Store {
        check_body(head, length, "send the state as the body")?;
    }

    let id = query.get("ID").unwrap_or_default().to_owned();
    let checksum = head.single("content-md5")?;
    // The tools never return to an earlier state under one lock. So an attempt that arrives after its repetition is
    // recognized by its checksum, and cannot overwrite a newer state of the same holder.
    let mut idempotency_key = None;
    if let Some(sum) = checksum
        && verb == Verb::Store
        && !id.is_empty()
    {
        idempotency_key = Some(TokenHash::of(format!("{prefix:?}{id:?}{sum:?}").as_bytes()).to_string());
    }

    let verb_if_empty = if query.get("ID").is_none() { forced_unlock(head) } else { None };
    let parent = parent(&prefix, grant);
    let write = TerraformWrite { verb, prefix, id, verb_if_empty, parent };
    // The command has all its keys already, so a client without the right is refused before it sends the body.
    let request = Request::Write(Write { command: command(&write, Vec::new()), idempotency_key });
    let render = Render::Write { is_put: false, wanted: Some(Box::new(Precondition::Terraform(write))) };
    Ok(Action::Submit { request, timeout_ms, render })
}

/// The kind of `force-unlock` that a write with this head is, if it has no body. The tools never delete a state.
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
fn parent(prefix: &str, grant: &Grant) -> Option<String> {
    let parent = prefix.strip_suffix("/lock/").or_else(|| prefix.strip_suffix("/unlock/"))?;
    if parent == "terraform" || grant.may_write(&format!("{parent}/lock")).is_err() {
        return None;
    }
    Some(format!("{parent}/"))
}

fn prefix(name: &str) -> Result<String, Problem> {
    let name = percent_decode(name, "the name")?;
    // A stray slash would silently select another state, which is empty.
    if name.len() > TERRAFORM_NAME_BYTES_MAX || name.split('/').any(str::is_empty) {
        let detail = format!(
            "the name of a state has 1 to {TERRAFORM_NAME_BYTES_MAX} bytes, and slashes only between its parts; use an \
             address like /v1/terraform/home"
        );
        return Err(Problem::bad_request("bad-key", detail));
    }
    Ok(format!("terraform/{name}/"))
}

fn command(write: &TerraformWrite, body: Vec<u8>) -> Command {
    Command::Transaction(transaction(write, body))
}

fn transaction(write: &TerraformWrite, body: Vec<u8>) -> Transaction {
    let key = |name: &str| format!("{}{name}", write.prefix);
    let put = |name, value, content_type: Option<&str>| Operation::Put {
        key: key(name),
        value,
        content_type: content_type.map(String::from),
        ttl_ms: None,
    };
    let delete = |name| Operation::Delete { key: key(name) };
    let id = write.id.as_bytes();
    let conditions = match write.verb {
        // Terraform's `force-unlock` names no lock.
        Verb::Unlock | Verb::GuessedUnlock if id.is_empty() => Vec::new(),
        verb if verb == Verb::Lock || id.is_empty() => vec![(key("lock"), Requirement::Absent)],
        _ => vec![(key("lock"), Requirement::Exists), (key("lock-id"), Requirement::Value(id.into()))],
    };
    let then = match write.verb {
        Verb::Store => vec![put("state", body, None)],
        Verb::Delete => vec![delete("state")],
        Verb::Lock => vec![put("lock", body, Some(JSON)), put("lock-id", id.into(), None)],
        Verb::Unlock | Verb::ForceUnlock | Verb::GuessedUnlock => vec![delete("lock"), delete("lock-id")],
    };
    let otherwise = Some(vec![Operation::Get { key: key("lock") }]);
    Transaction { conditions, then, otherwise }
}

/// The maximum size of the request's body, in bytes.
pub(crate) fn body_bytes_max(write: &TerraformWrite, value_bytes_max: usize) -> usize {
    match write.verb {
        Verb::Store => value_bytes_max,
        _ => value_bytes_max.min(TERRAFORM_LOCK_BYTES_MAX),
    }
}

/// Completes the request with its body.
pub(crate) fn set_body(
    write: &mut TerraformWrite,
    request: &mut Write,
    body: Vec<u8>,
) -> Result<(), Problem> {
    let lock = lock_in(&body);
    let is_for_unlock = write.parent.is_some() && write.prefix.ends_with("/unlock/");
    write.verb = match write.verb {
        Verb::Store | Verb::Delete
            if body.is_empty()
                && let Some(verb) = write.verb_if_empty =>
        {
            verb
        }
        Verb::Store if lock.is_some() && is_for_unlock => Verb::Unlock,
        Verb::Store if lock.is_some() => Verb::Lock,
        Verb::Store if body.is_empty() => {
            return Err(bad_parameter("the state is empty; to remove a state, use DELETE"));
        }
        Verb::Delete if lock.is_some() => Verb::Unlock,
        verb => verb,
    };

    if write.verb == Verb::Lock || write.verb == Verb::Unlock && !body.is_empty() {
        let lock = lock.unwrap_or_default();
        if lock.id.is_empty() {
            let detail =
                "the body must be a JSON object with the lock's ID, like {\"ID\":\"1\",\"Who\":\"me\"}";
            return Err(Problem::bad_request("bad-lock", detail));
        }
        if write.verb == Verb::Unlock && lock.who.is_empty() {
            write.verb = Verb::ForceUnlock;
        }
        write.id = lock.id;
    }
    if write.verb != Verb::Store {
        request.idempotency_key = None;
    }
    request.command = command(write, body);
    check_transaction(&request.command)
}

/// The lock, if the body is one. No state has the field `ID`. The ID of a malformed lock is empty.
fn lock_in(body: &[u8]) -> Option<Lock> {
    if body.len() > TERRAFORM_LOCK_BYTES_MAX {
        return None;
    }
    let object: serde_json::Value = serde_json::from_slice(body).ok()?;
    object.get("ID")?;
    Some(serde_json::from_value(object).unwrap_or_default())
}

/// Whether the meaning of the request depends on which states exist: see [`resolve`].
pub(crate) fn is_ambiguous(write: &TerraformWrite) -> bool {
    write.parent.is_some()
}

/// Turns a request for `NAME/lock` into one for NAME's lock, unless that address is in use for a state of its own.
///
/// `store` may be outdated before the command is applied, so the command checks that the address has no lock of its own.
pub(crate) fn resolve(write: &mut TerraformWrite, request: &mut Write, store: &Store) {
    let Some(parent) = write.parent.take() else { return };
    let own_lock = format!("{}lock", write.prefix);
    // An earlier release stored a lock that was sent to this address as a state.
    let state = store.get(&format!("{}state", write.prefix));
    let is_in_use =
        state.is_some_and(|item| lock_in(&item.value).is_none()) || store.get(&own_lock).is_some();
    let mut held = store.get(&format!("{parent}lock")).map(|item| item.value.to_vec());
    held.take_if(|json| lock_in(json).is_none_or(|lock| lock.id != write.id));

    match (write.verb, held) {
        (Verb::Store, Some(holder)) if !is_in_use => take_over_lock(write, request, parent, holder),
        (Verb::Store, _) => {}
        (Verb::Unlock | Verb::ForceUnlock, Some(_)) => redirect(write, request, parent, own_lock),
        _ if !is_in_use => redirect(write, request, parent, own_lock),
        _ => {}
    }
}

/// Makes the request one for the parent's lock.
fn redirect(write: &mut TerraformWrite, request: &mut Write, parent: String, own_lock: String) {
    let Command::Transaction(redirected) = &mut request.command else { unreachable!("see `command`") };
    let body = match redirected.then.first_mut() {
        Some(Operation::Put { value, .. }) => std::mem::take(value),
        _ => Vec::new(),
    };
    if matches!(write.verb, Verb::Delete | Verb::GuessedUnlock) {
        write.verb = Verb::Unlock;
    }
    write.prefix = parent;
    *redirected = transaction(write, body);
    if write.verb == Verb::Lock {
        redirected.conditions.push((own_lock, Requirement::Absent));
    }
}

/// The first save shows that the address names a state after all. Its run has locked the parent, so that lock moves here.
fn take_over_lock(write: &TerraformWrite, request: &mut Write, parent: String, holder: Vec<u8>) {
    let release =
        transaction(&TerraformWrite { verb: Verb::Unlock, prefix: parent, ..write.clone() }, Vec::new());
    let take = transaction(&TerraformWrite { verb: Verb::Lock, ..write.clone() }, holder);
    let Command::Transaction(save) = &mut request.command else { unreachable!("see `command`") };
    save.conditions = [release.conditions, take.conditions].concat();
    save.then.extend(release.then);
    save.then.extend(take.then);
    // A repetition finds the state, and so is a different command.
    request.idempotency_key = None;
}

/// The response to a write.
pub(crate) fn done(write: &TerraformWrite, result: &TransactionResult) -> Response {
    let json = match result.results.first() {
        Some(OperationResult::Got { found: Some((_, json)), .. }) => Some(&**json),
        _ => None,
    };
    let holder: Lock = json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    let name_holder =
        |status, json: &[u8]| Response { policy: Some(SANDBOX), ..Response::new(status, JSON, json) };
    match (write.verb, json) {
        (Verb::Lock, Some(json)) if holder.id != write.id => name_holder(Status::LOCKED, json),
        (Verb::Lock, None) if !result.succeeded => name_holder(Status::LOCKED, b"{}"),
        (Verb::GuessedUnlock, _)
            if matches!(result.results[0], OperationResult::Deleted { existed: false, .. }) =>
        {
            let detail =
                "the state is not locked, and nothing was changed; to delete it, add ?ID= to the address";
            Problem::new(Status::CONFLICT, "lock-not-held", detail).to_response()
        }
        // A wrong ID is the user's mistake. But a holder that repeats its `UNLOCK` may find the next holder's lock.
        (Verb::ForceUnlock, Some(json)) => name_holder(Status::CONFLICT, json),
        (Verb::Store | Verb::Delete, _) if !result.succeeded => {
            let (who, id) = (shortened(&holder.who), shortened(&holder.id));
            let detail = match json {
                Some(_) => format!(
                    "\"{who}\" holds the lock {id}, so nothing was changed; wait, or use force-unlock"
                ),
                None => String::from("this lock was released, so nothing was changed; lock the state again"),
            };
            Problem::new(Status::CONFLICT, "lock-not-held", detail).to_response()
        }
        _ => Response::new(Status::OK, JSON, DONE),
    }
}

/// Names the setting in the response to a state that is too large.
pub(crate) fn reword(response: Response) -> Response {
    if response.status != Status::CONTENT_TOO_LARGE {
        return response;
    }
    let detail = "the state is larger than max_value_size, so it was not stored; raise max_value_size in keva.toml and \
                  restart the nodes (a node that runs with --join needs --config-file for that), or split the configuration";
    Problem::new(response.status, "value-too-large", detail).to_response()
}
