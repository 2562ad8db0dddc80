//! `/v1/storage/key/KEY`: parses requests for one key, and builds the response to a read.

use std::borrow::Cow;

use crate::api::action::{Action, Precondition, Render};
use crate::api::keys::follow::follow_key;
use crate::api::request::condition::{check_read_conditions, condition};
use crate::api::request::headers::{
    check_body, check_method, guessed_content_type, idempotency_key, stored_content_type,
};
use crate::api::request::query::{Query, bad_parameter, shortened};
use crate::api::request::target::parse_key;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{Body, Response, SANDBOX};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Write};
use crate::replica::io::{Item, Request};
use crate::util::time::LogicalTime;

/// All methods that the API uses.
pub(crate) const ALLOW: &str = "GET, HEAD, POST, PUT, DELETE";

/// Parses a request for a key. `key` and `query` are still percent-encoded.
pub(crate) fn route(
    head: &RequestHead<'_, '_>,
    key: &str,
    query: &str,
    length: BodyLength,
) -> Result<Action, Problem> {
    check_method(head, ALLOW)?;
    let known = match head.method {
        "PUT" => "if_absent, if_rev, timeout, ttl",
        "DELETE" => "if_absent, if_rev, timeout",
        "POST" => "add, append, delete, if_absent, if_rev, timeout, ttl",
        _ => return read(head, parse_key(key)?, query),
    };
    write(head, key, &Query::parse(query, known)?, length)
}

fn read(head: &RequestHead<'_, '_>, key: String, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, "consistency, if_absent, missing, since, timeout, wait, watch")?;
    let missing = query.get("missing");
    if let Some(other) = missing.filter(|status| *status != "404") {
        return Err(bad_parameter(format!("missing must be 404, not \"{}\"", shortened(other))));
    }
    follow_key(head, &query, key, missing.is_some())
}

fn parse_increment(text: &str) -> Result<i64, Problem> {
    // In `add=+5`, the plus was decoded as a space.
    let text = text.trim_start();
    text.parse().map_err(|_| {
        let (min, max, text) = (i64::MIN, i64::MAX, shortened(text));
        bad_parameter(format!(
            "add must be a whole number from {min} to {max}, like add=1 or add=-5, not \"{text}\""
        ))
    })
}

fn write(
    head: &RequestHead<'_, '_>,
    key: &str,
    query: &Query<'_>,
    length: BodyLength,
) -> Result<Action, Problem> {
    // Only `POST` can have the parameters that select an operation.
    let deletes = head.method == "DELETE" || query.flag("delete")?;
    let (appends, add) = (query.flag("append")?, query.get("add"));
    if u8::from(deletes) + u8::from(appends) + u8::from(add.is_some()) > 1 {
        let detail =
            "append, add and delete cannot be combined; for several operations use POST /v1/storage/txn";
        return Err(bad_parameter(detail));
    }
    if deletes && query.get("ttl").is_some() {
        return Err(bad_parameter("a key that is deleted has no time to live; leave ttl out"));
    }
    let (add, key) = (add.map(parse_increment).transpose()?, parse_key(key)?);
    let (timeout_ms, ttl_ms) = (query.timeout_ms()?, query.ttl_ms()?);
    let idempotency_key = idempotency_key(head)?;
    let takes_body = !deletes && add.is_none();
    if takes_body {
        check_body(head, length, "to store an empty value send Content-Length: 0 (with curl: -d '')")?;
    }
    let condition = condition(head, query)?;
    let content_type = if takes_body { stored_content_type(head)? } else { None };
    let wanted = (condition != Condition::default())
        .then(|| Box::new(Precondition::Condition(key.clone(), condition.clone())));
    let render = Render::Write { is_put: !deletes, wanted };
    // The body has not been read yet. `Action::set_body` fills in `value` and `bytes_max` later.
    let value = Vec::new();
    let command = match add {
        Some(by) => Command::Add { key, by, condition, ttl_ms },
        None if deletes => Command::Delete { key, condition },
        None if appends => Command::Append { key, value, content_type, condition, ttl_ms, bytes_max: 0 },
        None => Command::Put { key, value, content_type, condition, ttl_ms },
    };
    Ok(Action::Submit { request: Request::Write(Write { command, idempotency_key }), timeout_ms, render })
}

/// The response to a read: the value, 204 or 404 for a missing key, or 304 or 412 from the conditions.
pub(crate) fn value(
    item: Option<Item>,
    missing_is_error: Option<String>,
    condition: &Condition,
    time: LogicalTime,
) -> Response {
    let current = item.as_ref().map(|item| item.revision);
    let ttl_s = item.as_ref().and_then(|item| ttl_s(item.expires_at, time));
    let response = match (item, missing_is_error) {
        // Conditions apply only to a request that would succeed without them (RFC 9110, section 13.2.1).
        (None, Some(key)) => {
            let detail = format!("key \"{key}\" does not exist");
            Problem::new(Status::NOT_FOUND, "key-not-found", detail).to_response()
        }
        (item, _) => check_read_conditions(condition, current, "key")
            .unwrap_or_else(|| item.map_or_else(|| Response::empty(Status::NO_CONTENT), found)),
    };
    Response { etag: current, ttl_s, ..response }
}

/// The remaining time to live in seconds. It is rounded up, so it is never 0 before the key expires.
pub(crate) fn ttl_s(expires_at: Option<LogicalTime>, time: LogicalTime) -> Option<u64> {
    expires_at.map(|expires_at| (expires_at - time).div_ceil(1000))
}

fn found(item: Item) -> Response {
    let content_type = match item.content_type {
        Some(name) => Cow::Owned(name.to_string()),
        None => Cow::Borrowed(guessed_content_type(&item.value)),
    };
    let (body, policy) = (Body::Value(item.value), Some(SANDBOX));
    Response { content_type, body, policy, ..Response::empty(Status::OK) }
}
