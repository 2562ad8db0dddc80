//! `/v1/storage/key/KEY`: reads and writes of one key.

use std::sync::Arc;

use crate::node::api::action::{Action, Routed, Wait, WaitTarget};
use crate::node::api::keys::coordination::{acquire, list_waiters, renew_key};
use crate::node::api::keys::follow::watch;
use crate::node::api::keys::history::{key_history, read_at};
use crate::node::api::keys::value::ValueResponder;
use crate::node::api::keys::write::{Precondition, PutResponder, WriteResponder};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::{condition, read_condition};
use crate::node::api::request::headers::{
    asks_for_record, check_body, idempotency_key, method_not_allowed, refuse_form, stored_content_type,
};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::{decode_key, parse_key, shortened};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::kv::command::{Command, Condition, Matcher, Write};
use crate::node::replica::io::{KeyRange, Request};
use crate::node::watch::{Subscription, WaitFor, WatchKind};

/// All methods that the API uses.
pub(crate) const ALLOW: &str = "GET, HEAD, POST, PUT, DELETE";

/// Parses a request for a key. `key` and `query` are still percent-encoded.
pub(crate) fn route(request: &HttpRequest<'_>, key: &str, query: &str) -> Result<Routed, Problem> {
    let head = request.head;
    let known: &[&str] = match head.method {
        "GET" | "HEAD" => return read(request, &decode_key(key)?, query).map(Routed::Ready),
        "PUT" => &["if_absent", "if_rev", "slots", "timeout", "ttl", "wait"],
        "DELETE" => &["forget", "if_absent", "if_rev", "timeout"],
        "POST" => &[
            "add",
            "append",
            "delete",
            "forget",
            "if_absent",
            "if_rev",
            "renew",
            "slots",
            "timeout",
            "ttl",
            "wait",
        ],
        other => return Err(method_not_allowed(other, ALLOW)),
    };
    let query = Query::parse(query, known)?;
    if query.flag("forget")? {
        query.refuse_with("forget", &["add", "append", "renew", "slots", "wait"])?;
    }
    if query.flag("renew")? {
        return renew_key(head, parse_key(key)?, &query).map(Routed::Ready);
    }
    if query.get("slots").is_some() || query.get("wait").is_some() {
        return acquire(request, parse_key(key)?, &query);
    }
    write(request, key, &query)
}

fn read(request: &HttpRequest<'_>, key: &str, query: &str) -> Result<Action, Problem> {
    let head = request.head;
    let known = &[
        "after",
        "consistency",
        "history",
        "if_absent",
        "limit",
        "missing",
        "rev",
        "since",
        "timeout",
        "values",
        "wait",
        "waiters",
        "watch",
    ];
    let query = Query::parse(query, known)?;
    if query.flag("history")? {
        return key_history(request, key.to_owned(), &query);
    }
    query.refuse_without("history", &["after", "limit", "values"])?;
    if query.get("rev").is_some() {
        return read_at(request, key.to_owned(), &query);
    }
    if query.flag("waiters")? {
        return list_waiters(head, key.to_owned(), &query);
    }

    if let Some(status) = query.get("missing")
        && status != "404"
    {
        return Err(bad_parameter(format!("missing must be 404, not \"{}\"", shortened(status))));
    }
    let missing_is_error = query.get("missing").is_some();
    let consistency = query.consistency()?;
    let timeout_ms = query.timeout_ms()?;
    let key: Arc<str> = key.into();
    let responder =
        ValueResponder { key: Arc::clone(&key), missing_is_error, condition: read_condition(head, &query)? };

    if query.flag("watch")? {
        query.refuse_with("watch", &["if_absent", "missing", "wait"])?;
        return watch(head, &query, KeyRange::key(&key));
    }
    let Some(wait_ms) = query.wait_ms()? else {
        return Ok(Action::once(Request::Read { key, consistency }, timeout_ms, responder));
    };

    let wait_for = match &responder.condition.if_none_match {
        None => WaitFor::Presence,
        Some(Matcher::Any) => WaitFor::Absence,
        Some(Matcher::Revisions(_)) => WaitFor::Change,
    };
    let wait = Wait {
        subscription: Subscription::new(KeyRange::key(&key), WatchKind::Wait(wait_for), None, consistency),
        wait_ms,
        target: WaitTarget::Key { key: key.to_string(), waiter: Box::new(responder) },
        head: None,
    };
    Ok(Action::wait(Request::Read { key, consistency }, timeout_ms, wait))
}

/// What a write does to its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyOperation {
    Put,
    Append,
    Add(i64),
    Delete,
}

/// Determines the kind of write from the method and the parameters. Only `POST` can have `append`, `add` or `delete`.
fn key_operation(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<KeyOperation, Problem> {
    let deletes = head.method == "DELETE" || query.flag("delete")?;
    let appends = query.flag("append")?;
    let increment = query.get("add");
    let kinds = [deletes, appends, increment.is_some()];
    let given_count = kinds.into_iter().filter(|is_given| *is_given).count();
    if given_count > 1 {
        let detail =
            "append, add and delete cannot be combined; for several operations use POST /v1/storage/txn";
        return Err(bad_parameter(detail));
    }
    if deletes && query.get("ttl").is_some() {
        return Err(bad_parameter("a key that is deleted has no time to live; leave ttl out"));
    }

    if !deletes && query.flag("forget")? {
        return Err(bad_parameter("forget belongs to a deletion; use DELETE, or add ?delete"));
    }

    if let Some(increment) = increment {
        Ok(KeyOperation::Add(parse_increment(increment)?))
    } else if deletes {
        Ok(KeyOperation::Delete)
    } else if appends {
        Ok(KeyOperation::Append)
    } else {
        Ok(KeyOperation::Put)
    }
}

fn parse_increment(text: &str) -> Result<i64, Problem> {
    // In `add=+5`, the plus was decoded as a space.
    let text = text.trim_start();
    text.parse().map_err(|_| {
        bad_parameter(format!(
            "add must be a whole number from {} to {}, like add=1 or add=-5, not \"{}\"",
            i64::MIN,
            i64::MAX,
            shortened(text)
        ))
    })
}

fn write(request: &HttpRequest<'_>, key: &str, query: &Query<'_>) -> Result<Routed, Problem> {
    let HttpRequest { head, length, client_rights, value_bytes_max, .. } = *request;
    let kind = key_operation(head, query)?;
    let key = parse_key(key)?;
    let timeout_ms = query.timeout_ms()?;
    let ttl = query.ttl()?;
    let idempotency_key = idempotency_key(head)?;
    if matches!(kind, KeyOperation::Put | KeyOperation::Append) {
        check_body(head, length, "to store an empty value send Content-Length: 0 (with curl: -d '')")?;
    }
    let condition = condition(head, query)?;

    let mut responder = WriteResponder { is_put: kind != KeyOperation::Delete, precondition: None };
    if condition != Condition::default() {
        let precondition = Precondition::Condition(key.clone(), condition.clone());
        responder.precondition = Some(Box::new(precondition));
    }
    let is_recorded = asks_for_record(head);
    let submit = move |command| {
        let request = Request::Write(Write { is_recorded, ..Write::new(command, idempotency_key) });
        match responder {
            WriteResponder { is_put: true, precondition: None } => {
                Action::once(request, timeout_ms, PutResponder)
            }
            _ => Action::once(request, timeout_ms, responder),
        }
    };

    if let KeyOperation::Add(by) = kind {
        return Ok(submit(Command::Add { key, by, condition, ttl }).into());
    }
    if kind == KeyOperation::Delete {
        if query.flag("forget")? {
            return Ok(submit(Command::Forget { key, condition }).into());
        }
        return Ok(submit(Command::Delete { key, condition }).into());
    }

    let content_type = stored_content_type(head)?;
    client_rights.may_write(&key)?;
    Ok(Routed::needs_body(value_bytes_max, move |value| {
        refuse_form(content_type.as_deref(), &value)?;
        if kind == KeyOperation::Append {
            let value = value.into_owned();
            let bytes_max = value_bytes_max as u64;
            return Ok(submit(Command::Append { key, value, content_type, condition, ttl, bytes_max }));
        }
        Ok(submit(Command::Put { key, value: value.into(), content_type, condition, ttl }))
    }))
}
