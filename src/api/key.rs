//! `/v1/storage/key/KEY`: what a request asks for, and the answer to one that reads.

use std::borrow::Cow;

use crate::api::action::{Action, Render, Wanted};
use crate::api::condition::{condition, precluded};
use crate::api::follow::follow_key;
use crate::api::headers::{
    check_body, check_method, guessed_content_type, idempotency_key, stored_content_type,
};
use crate::api::query::{Query, bad_parameter, shortened};
use crate::api::target::parse_key;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{Body, FOREIGN, Response};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Write};
use crate::replica::io::{Item, Request};
use crate::util::time::LogicalTime;

/// All methods that there are.
pub(super) const ALLOW: &str = "GET, HEAD, POST, PUT, DELETE";

/// What a write does to the key.
enum Change {
    Put,
    Append,
    Add(i64),
    Delete,
}

/// What a request for a key asks for. `key` and `query` are still encoded.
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
    let query = Query::parse(query, known)?;
    // `PUT` and `DELETE` have none of these parameters.
    let deletes = head.method == "DELETE" || query.flag("delete")?;
    let change = match (deletes, query.flag("append")?, query.get("add")) {
        (false, false, None) => Change::Put,
        (false, true, None) => Change::Append,
        (false, false, Some(by)) => Change::Add(parse_summand(by)?),
        (true, false, None) if query.get("ttl").is_some() => {
            return Err(bad_parameter("a key that is deleted has no time to live; leave ttl out"));
        }
        (true, false, None) => Change::Delete,
        _ => {
            return Err(bad_parameter(
                "append, add and delete exclude one another; to do several things at once use POST /v1/storage/txn",
            ));
        }
    };
    write(head, parse_key(key)?, &query, length, &change)
}

fn read(head: &RequestHead<'_, '_>, key: String, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, "consistency, if_absent, missing, since, timeout, wait, watch")?;
    let missing_is_error = match query.get("missing") {
        None => false,
        Some("404") => true,
        Some(other) => {
            return Err(bad_parameter(format!("missing must be 404, not \"{}\"", shortened(other))));
        }
    };
    follow_key(head, &query, key, missing_is_error)
}

fn parse_summand(text: &str) -> Result<i64, Problem> {
    // `add=+5` has a space there.
    let text = text.trim_start();
    text.parse().map_err(|_| {
        let (least, most) = (i64::MIN, i64::MAX);
        bad_parameter(format!(
            "add must be a whole number from {least} to {most}, like add=1 or add=-5, not \"{}\"",
            shortened(text)
        ))
    })
}

fn write(
    head: &RequestHead<'_, '_>,
    key: String,
    query: &Query<'_>,
    length: BodyLength,
    change: &Change,
) -> Result<Action, Problem> {
    let (timeout_ms, ttl_ms) = (query.timeout_ms()?, query.ttl_ms()?);
    let idempotency_key = idempotency_key(head)?;
    let takes_body = matches!(change, Change::Put | Change::Append);
    if takes_body {
        check_body(head, length, "to store an empty value send Content-Length: 0 (with curl: -d '')")?;
    }
    let condition = condition(head, query)?;
    let content_type = if takes_body { stored_content_type(head)? } else { None };
    let wanted = (condition != Condition::default())
        .then(|| Box::new(Wanted::Condition(key.clone(), condition.clone())));
    let render = Render::Write { is_put: !matches!(change, Change::Delete), wanted };
    let value = Vec::new();
    let command = match *change {
        Change::Put => Command::Put { key, value, content_type, condition, ttl_ms },
        Change::Append => Command::Append { key, value, content_type, condition, ttl_ms, bytes_max: 0 },
        Change::Add(by) => Command::Add { key, by, condition, ttl_ms },
        Change::Delete => Command::Delete { key, condition },
    };
    Ok(Action::Submit { request: Request::Write(Write { command, idempotency_key }), timeout_ms, render })
}

/// The key's value, or why there is none. What the conditions say is said for them.
pub(super) fn value(
    item: Option<Item>,
    missing_is_error: Option<String>,
    condition: &Condition,
    time: LogicalTime,
) -> Response {
    let current = item.as_ref().map(|item| item.revision);
    let ttl_s = item.as_ref().and_then(|item| ttl_s(item.expires_at, time));
    let response = match (item, missing_is_error) {
        // Conditions are for what would succeed without them (RFC 9110, section 13.2.1).
        (None, Some(key)) => {
            let detail = format!("key \"{key}\" does not exist");
            Problem::new(Status::NOT_FOUND, "key-not-found", detail).to_response()
        }
        (item, _) => precluded(condition, current, "key")
            .unwrap_or_else(|| item.map_or_else(|| Response::empty(Status::NO_CONTENT), found)),
    };
    Response { etag: current, ttl_s, ..response }
}

/// Whole seconds that a key has left: rounded up, so that one that is there never has 0 before its time.
pub(super) fn ttl_s(expires_at: Option<LogicalTime>, time: LogicalTime) -> Option<u64> {
    expires_at.map(|expires_at| (expires_at - time).div_ceil(1000))
}

fn found(item: Item) -> Response {
    let content_type = match item.content_type {
        Some(name) => Cow::Owned(name.to_string()),
        None => Cow::Borrowed(guessed_content_type(&item.value)),
    };
    let (body, policy) = (Body::Value(item.value), Some(FOREIGN));
    Response { content_type, body, policy, ..Response::empty(Status::OK) }
}
