//! `/v1/storage/keys`: parses requests for a range of keys, and writes listings as text or JSON.

use std::io::Write as _;

use crate::api::action::{Action, ListingForm, Render};
use crate::api::keys::follow::follow_listing;
use crate::api::keys::key::ttl_s;
use crate::api::request::condition::refuse_conditions;
use crate::api::request::headers::{check_method, idempotency_key, preferred};
use crate::api::request::query::{Query, bad_parameter, shortened};
use crate::http::head::RequestHead;
use crate::http::json::{write_string, write_value};
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, SANDBOX, TEXT};
use crate::http::status::Status;
use crate::kv::command::{Command, Write};
use crate::limits::{KEY_BYTES_MAX, PAGE_KEYS_DEFAULT, PAGE_KEYS_MAX};
use crate::raft::types::Index;
use crate::replica::io::{KeyRange, Listing, Page, Request};
use crate::util::percent::{percent_encode, percent_encoded};
use crate::util::time::LogicalTime;

const ALLOW: &str = "GET, HEAD, DELETE";
/// The media types of a listing. The default comes first.
const MEDIA_TYPES: [&str; 2] = ["text/plain", "application/json"];
const PARAMETERS: &str =
    "after, consistency, count, end, limit, prefix, since, start, timeout, values, wait, watch";

/// Parses a request to list or delete keys. `query` is still percent-encoded.
pub(crate) fn route(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW)?;
    if head.method == "DELETE" { delete(head, query) } else { list(head, query) }
}

fn list(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, PARAMETERS)?;
    let range = KeyRange {
        prefix: bound(&query, "prefix")?.unwrap_or_default(),
        start: bound(&query, "start")?,
        end: bound(&query, "end")?,
        after: bound(&query, "after")?,
    };
    let with_values = query.flag("values")?;
    let listing = if query.flag("count")? {
        if with_values || query.get("limit").is_some() {
            return Err(bad_parameter("count gives a number and no keys; leave limit and values out"));
        }
        Listing::Count
    } else {
        Listing::Page { limit: limit(&query)?, with_values }
    };
    let form = match preferred(head, &MEDIA_TYPES) {
        // With `watch`, `follow_listing` refuses `values` in every format.
        0 if with_values && query.get("watch").is_none() => {
            return Err(bad_parameter("values are listed as JSON only; send Accept: application/json"));
        }
        0 => ListingForm::Text,
        _ => ListingForm::Json,
    };
    follow_listing(head, &query, range, listing, form)
}

/// A bound of the key range. An empty one is ignored, so that `after=$next` also works for the first page.
fn bound(query: &Query<'_>, name: &'static str) -> Result<Option<String>, Problem> {
    let Some(text) = query.get(name).filter(|text| !text.is_empty()) else { return Ok(None) };
    if text.len() > KEY_BYTES_MAX {
        let detail = format!("{name} has {} bytes; no key has more than {KEY_BYTES_MAX}", text.len());
        return Err(bad_parameter(detail));
    }
    Ok(Some(text.to_owned()))
}

fn limit(query: &Query<'_>) -> Result<usize, Problem> {
    let Some(text) = query.get("limit") else { return Ok(PAGE_KEYS_DEFAULT) };
    let limit = text.parse().ok().filter(|limit| (1..=PAGE_KEYS_MAX).contains(limit));
    limit.ok_or_else(|| {
        let text = shortened(text);
        bad_parameter(format!(
            "limit must be a number from 1 to {PAGE_KEYS_MAX}, not \"{text}\"; get the next page with after"
        ))
    })
}

fn delete(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, "all, prefix, timeout")?;
    refuse_conditions(head, "to delete several keys under conditions use POST /v1/storage/txn")?;
    let prefix = match (query.flag("all")?, query.get("prefix")) {
        (true, None) => String::new(),
        (true, Some(_)) => return Err(bad_parameter("prefix and all cannot be combined; give one of them")),
        (false, _) => bound(&query, "prefix")?.ok_or_else(|| {
            bad_parameter(
                "the prefix is missing or empty; to delete every key use DELETE /v1/storage/keys?all",
            )
        })?,
    };
    let write = Write { command: Command::DeletePrefix { prefix }, idempotency_key: idempotency_key(head)? };
    let render = Render::Write { is_put: false, wanted: None };
    Ok(Action::Submit { request: Request::Write(write), timeout_ms: query.timeout_ms()?, render })
}

/// A page of keys. `time` is the cluster time, from which the remaining TTLs are computed.
pub(crate) fn page(page: &Page, form: ListingForm, revision: Index, time: LogicalTime) -> Response {
    // The last key of this page, if another page follows.
    let next = page.last_key().filter(|_| page.has_more);
    match form {
        ListingForm::Text => text(page, next),
        ListingForm::Json => json(page, next, revision, time),
    }
}

fn text(page: &Page, next: Option<&str>) -> Response {
    let mut body = Vec::with_capacity(page.key_bytes() + page.len());
    for listed in page.iter() {
        percent_encode(listed.key, &mut body);
        body.push(b'\n');
    }
    let next = next.map(percent_encoded);
    Response { next, policy: Some(SANDBOX), ..Response::new(Status::OK, TEXT, body) }
}

fn json(page: &Page, next: Option<&str>, revision: Index, time: LogicalTime) -> Response {
    const WRITE_TO_MEMORY: &str = "writing to a Vec cannot fail";
    let mut body = format!("{{\"revision\":{revision},\"keys\":[").into_bytes();
    for (position, listed) in page.iter().enumerate() {
        body.extend_from_slice(if position == 0 { b"{\"key\":" } else { b",{\"key\":" });
        write_string(listed.key, &mut body);
        write!(body, ",\"revision\":{},\"size\":{}", listed.revision, listed.size).expect(WRITE_TO_MEMORY);
        if let Some(seconds) = ttl_s(listed.expires_at, time) {
            write!(body, ",\"ttl\":{seconds}").expect(WRITE_TO_MEMORY);
        }
        if let Some(value) = listed.value {
            write_value(value, &mut body);
        }
        body.push(b'}');
    }
    body.extend_from_slice(b"],\"next\":");
    match next {
        Some(key) => write_string(key, &mut body),
        None => body.extend_from_slice(b"null"),
    }
    body.extend_from_slice(b"}\n");
    Response { policy: Some(SANDBOX), ..Response::new(Status::OK, JSON, body) }
}

/// The response to `?count`.
pub(crate) fn count(count: u64, form: ListingForm, revision: Index) -> Response {
    let (content_type, policy, body) = match form {
        ListingForm::Text => (TEXT, None, format!("{count}\n")),
        ListingForm::Json => {
            (JSON, Some(SANDBOX), format!("{{\"revision\":{revision},\"count\":{count}}}\n"))
        }
    };
    Response { policy, ..Response::new(Status::OK, content_type, body) }
}
