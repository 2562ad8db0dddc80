//! `/v1/terraform/NAME`: the state of Terraform or OpenTofu and its lock, as their backend `http` requests them.
//!
//! A name has three ordinary keys below `terraform/NAME/`: `state`, `lock` (the holder's JSON) and `lock-id` (the ID in
//! that JSON, for conditions). They differ in their last segment, so two names never share a key.
//!
//! The tools repeat a request whose answer was lost, so every request must be safe to repeat. The exception is
//! Terraform's `force-unlock`, which names no lock: a repetition may release the next holder's lock.

use serde::Deserialize;

use crate::api::action::{Action, DONE, Precondition, Render, TerraformVerb, TerraformWrite};
use crate::api::condition::refuse_conditions;
use crate::api::headers::{check_body, check_method};
use crate::api::query::{Query, bad_parameter, shortened};
use crate::api::target::percent_decode;
use crate::api::transaction_json::check_transaction;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, SANDBOX};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Operation, Requirement, Transaction, Write};
use crate::limits::{TERRAFORM_LOCK_BYTES_MAX, TERRAFORM_NAME_BYTES_MAX};
use crate::replica::io::{Consistency, OperationResult, Request, TransactionResult};
use crate::secrets::TokenHash;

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
pub(super) fn route(
    head: &RequestHead<'_, '_>,
    name: &str,
    query: &str,
    length: BodyLength,
) -> Result<Action, Problem> {
    check_method(head, "GET, HEAD, POST, DELETE, LOCK, UNLOCK")?;
    let takes_id = matches!(head.method, "POST" | "DELETE");
    let query = Query::parse(query, if takes_id { "ID, timeout" } else { "timeout" })?;
    let (prefix, timeout_ms) = (prefix(name)?, query.timeout_ms()?);
    let verb = match head.method {
        "POST" => TerraformVerb::Store,
        "DELETE" => TerraformVerb::Delete,
        "LOCK" => TerraformVerb::Lock,
        "UNLOCK" => TerraformVerb::Unlock,
        _ => {
            let request = Request::Read { key: prefix + "state", consistency: Consistency::Linearizable };
            let render = Render::Read { missing_is_error: None, condition: Condition::default() };
            return Ok(Action::Submit { request, timeout_ms, render });
        }
    };
    refuse_conditions(head, "a state is protected by its lock")?;
    if verb == TerraformVerb::Store {
        check_body(head, length, "send the state as the body")?;
    }
    let id = query.get("ID").unwrap_or_default().to_owned();
    // The tools send the state's checksum, and never return to an earlier state under one lock. So an attempt that
    // arrives after its repetition is recognized, and cannot overwrite a newer state of the same holder.
    let checksum = head.single("content-md5")?.filter(|_| verb == TerraformVerb::Store && !id.is_empty());
    let idempotency_key =
        checksum.map(|sum| TokenHash::of(format!("{prefix:?}{id:?}{sum:?}").as_bytes()).to_string());
    let write = TerraformWrite { verb, prefix, id };
    // The command has all its keys already, so a client without the right is refused before it sends the body.
    let request = Request::Write(Write { command: command(&write, Vec::new()), idempotency_key });
    let render = Render::Write { is_put: false, wanted: Some(Box::new(Precondition::Terraform(write))) };
    Ok(Action::Submit { request, timeout_ms, render })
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
        TerraformVerb::Unlock | TerraformVerb::ForceUnlock if id.is_empty() => Vec::new(),
        verb if verb == TerraformVerb::Lock || id.is_empty() => vec![(key("lock"), Requirement::Absent)],
        _ => vec![(key("lock"), Requirement::Exists), (key("lock-id"), Requirement::Value(id.into()))],
    };
    let then = match write.verb {
        TerraformVerb::Store => vec![put("state", body, None)],
        TerraformVerb::Delete => vec![delete("state")],
        TerraformVerb::Lock => vec![put("lock", body, Some(JSON)), put("lock-id", id.into(), None)],
        TerraformVerb::Unlock | TerraformVerb::ForceUnlock => vec![delete("lock"), delete("lock-id")],
    };
    let otherwise = Some(vec![Operation::Get { key: key("lock") }]);
    Command::Transaction(Transaction { conditions, then, otherwise })
}

/// The maximum size of the request's body, in bytes.
pub(super) fn body_bytes_max(write: &TerraformWrite, value_bytes_max: usize) -> usize {
    match write.verb {
        TerraformVerb::Store => value_bytes_max,
        _ => value_bytes_max.min(TERRAFORM_LOCK_BYTES_MAX),
    }
}

/// The command for the request with its body.
pub(super) fn parse(write: &mut TerraformWrite, body: Vec<u8>) -> Result<Command, Problem> {
    match write.verb {
        TerraformVerb::Store if body.is_empty() => {
            return Err(bad_parameter("the state is empty; to remove a state, use DELETE"));
        }
        TerraformVerb::Lock | TerraformVerb::Unlock
            if write.verb == TerraformVerb::Lock || !body.is_empty() =>
        {
            let lock = serde_json::from_slice(&body).ok().filter(|lock: &Lock| !lock.id.is_empty());
            let detail =
                "the body must be a JSON object with the lock's ID, like {\"ID\":\"1\",\"Who\":\"me\"}";
            let lock = lock.ok_or_else(|| Problem::bad_request("bad-lock", detail))?;
            if write.verb == TerraformVerb::Unlock && lock.who.is_empty() {
                write.verb = TerraformVerb::ForceUnlock;
            }
            write.id = lock.id;
        }
        _ => {}
    }
    let command = command(write, body);
    check_transaction(&command).map(|()| command)
}

/// The response to a write.
pub(super) fn done(write: &TerraformWrite, result: &TransactionResult) -> Response {
    let json = match result.results.first() {
        Some(OperationResult::Got { found: Some((_, json)), .. }) => Some(&**json),
        _ => None,
    };
    let holder: Lock = json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
    let name_holder =
        |status, json: &[u8]| Response { policy: Some(SANDBOX), ..Response::new(status, JSON, json) };
    match (write.verb, json) {
        (TerraformVerb::Lock, Some(json)) if holder.id != write.id => name_holder(Status::LOCKED, json),
        // A wrong ID is the user's mistake. But a holder that repeats its `UNLOCK` may find the next holder's lock.
        (TerraformVerb::ForceUnlock, Some(json)) => name_holder(Status::CONFLICT, json),
        (TerraformVerb::Store | TerraformVerb::Delete, _) if !result.succeeded => {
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
pub(super) fn reword(response: Response) -> Response {
    if response.status != Status::CONTENT_TOO_LARGE {
        return response;
    }
    let detail = "the state is larger than max_value_size, so it was not stored; raise max_value_size in keva.toml and \
                  restart the nodes, or split the configuration";
    Problem::new(response.status, "value-too-large", detail).to_response()
}
