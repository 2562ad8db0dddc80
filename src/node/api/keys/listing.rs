//! `/v1/storage/keys`: listings as text or JSON, and deletion and renewal by prefix.

use crate::common::content_type::{JSON, JSON_LINES, TEXT};
use crate::common::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX};
use crate::common::util::time::LogicalTime;
use crate::node::api::action::{Action, Stream, StreamHead, StreamSource, Wait, WaitTarget};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::keys::coordination::{list_queues, renew_prefix};
use crate::node::api::keys::follow::watch;
use crate::node::api::keys::history::prefix_history;
use crate::node::api::keys::listing_format::{
    ListingForm, StreamedListing, check_complete, json_page, tagged, text_page, write_count, write_key,
};
use crate::node::api::keys::selection::{self, SELECTING};
use crate::node::api::keys::write::WriteResponder;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::{check_read_conditions, read_condition, refuse_conditions};
use crate::node::api::request::headers::{check_method, idempotency_key, preferred, prefers_json};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::responder::{Answer, ListWaiter, NodeState, Responder};
use crate::node::http::head::RequestHead;
use crate::node::http::json::write_list;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, Condition, Matcher, Write};
use crate::node::raft::types::Index;
use crate::node::replica::io::{KeyRange, Listing, Outcome, Page, Reply, Request};
use crate::node::watch::{Subscription, WaitFor, WatchKind};

const ALLOW: &str = "GET, HEAD, POST, DELETE";
const PARAMETERS: &[&str] = &[
    "after",
    "consistency",
    "contains",
    "count",
    "end",
    "folders",
    "has_ttl",
    "history",
    "limit",
    "prefix",
    "preview",
    "rev",
    "since",
    "start",
    "timeout",
    "values",
    "wait",
    "waiters",
    "watch",
];

/// The media types of `?limit=all`. All but the first select JSON lines.
const STREAM_FORMATS: [&str; 3] = ["text/plain", "application/x-ndjson", "application/json"];

/// Parses a request to list, renew or delete keys. `query` is still percent-encoded.
pub(crate) fn route(request: &HttpRequest<'_>, query: &str) -> Result<Action, Problem> {
    let head = request.head;
    check_method(head, ALLOW)?;
    match head.method {
        "POST" => renew(head, query),
        "DELETE" => delete(head, query),
        _ => list(request, query),
    }
}

fn list(request: &HttpRequest<'_>, query: &str) -> Result<Action, Problem> {
    let head = request.head;
    let query = Query::parse(query, PARAMETERS)?;
    if query.flag("history")? {
        query.refuse_with("history", SELECTING)?;
        query.refuse_with("history", &["waiters"])?;
        return prefix_history(request, bound(&query, "prefix")?, &query);
    }
    query.refuse_without("history", &["rev"])?;

    let range = KeyRange {
        prefix: bound(&query, "prefix")?.unwrap_or_default(),
        start: bound(&query, "start")?,
        end: bound(&query, "end")?,
        after: bound(&query, "after")?,
    };
    if query.flag("waiters")? {
        query.refuse_with("waiters", SELECTING)?;
        return list_queues(head, range, &query);
    }
    if query.get("limit") == Some("all") {
        return list_all(head, &query, range);
    }

    let mut listing = listing(&query)?;
    let form = form(head, &query)?;
    let consistency = query.consistency()?;
    let timeout_ms = query.timeout_ms()?;
    let condition = read_condition(head, &query)?;
    let is_paged = query.is_paged();
    let can_stream = matches!(listing, Listing::Page { .. }) && form == ListingForm::Text && !head.is_http_10;
    let mut if_long = None;
    if can_stream && !is_paged {
        if_long = Some(stream(head, &query, range.clone(), form)?);
        // A node has few streams, and one write can wake all long polls. So only the bytes of a page limit the keys.
        listing = Listing::Page { limit: PAGE_KEYS_MAX, with_values: false };
    }
    let responder = ListingResponder { listing: listing.clone(), form, condition, is_paged };

    if query.flag("watch")? {
        query.refuse_with("watch", &["count", "limit", "values", "wait"])?;
        query.refuse_with("watch", SELECTING)?;
        return watch(head, &query, range);
    }
    // A client without a revision to compare with gets the current listing at once.
    if let Some(wait_ms) = query.wait_ms()?
        && let Some(since) = known_revision(&responder.condition)?
    {
        let kind = WatchKind::Wait(WaitFor::Change);
        let wait = Wait {
            subscription: Subscription::new(range, kind, Some(since), consistency),
            wait_ms,
            target: WaitTarget::List { listing, waiter: Box::new(responder) },
            head: None,
        };
        return Ok(Action::wait(Request::Barrier, timeout_ms, wait).or_if_long(if_long));
    }
    Ok(Action::once(Request::List { range, listing, consistency }, timeout_ms, responder).or_if_long(if_long))
}

/// Parses a request for all keys of a range, as a stream.
fn list_all(head: &RequestHead<'_, '_>, query: &Query<'_>, range: KeyRange) -> Result<Action, Problem> {
    query.refuse_with("limit=all", &["count", "wait", "watch"])?;
    query.refuse_with("limit=all", SELECTING)?;
    let is_json = query.flag("values")? || preferred(head, &STREAM_FORMATS) > 0;
    if head.is_http_10 && !is_json {
        return Err(bad_parameter(
            "over HTTP/1.0, text that ends early would look complete; use HTTP/1.1, also in a proxy, or send \
             Accept: application/x-ndjson",
        ));
    }

    stream(head, query, range, if is_json { ListingForm::Json } else { ListingForm::Text })
}

/// The action that sends all keys of a range as a stream.
fn stream(
    head: &RequestHead<'_, '_>,
    query: &Query<'_>,
    range: KeyRange,
    form: ListingForm,
) -> Result<Action, Problem> {
    let content_type = match form {
        ListingForm::Text => TEXT,
        ListingForm::Json => JSON_LINES,
    };
    let with_values = query.flag("values")?;
    let request = Request::before_scan(&range, query.consistency()?);
    let listing = StreamedListing { range, form, with_values, condition: read_condition(head, query)? };
    let head = StreamHead::new(head, content_type, false);
    let stream = Stream { head, source: StreamSource::Listing(listing), error_form: None };
    Ok(Action::stream(request, query.timeout_ms()?, stream))
}

fn listing(query: &Query<'_>) -> Result<Listing, Problem> {
    let with_values = query.flag("values")?;
    if !query.flag("count")? {
        if let Some(selection) = selection::parse(query, bound(query, "contains")?)? {
            return Ok(Listing::Selected(Box::new(selection)));
        }
        return Ok(Listing::Page { limit: query.limit()?, with_values });
    }

    query.refuse_with("count", SELECTING)?;
    if with_values || query.get("limit").is_some() {
        return Err(bad_parameter("count gives a number and no keys; leave limit and values out"));
    }
    Ok(Listing::Count)
}

/// Chooses the format of a listing. Values and previews need JSON.
fn form(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<ListingForm, Problem> {
    let is_json = query.flag("values")? || query.flag("preview")? || prefers_json(head);
    Ok(if is_json { ListingForm::Json } else { ListingForm::Text })
}

/// The newest revision in a long poll's `If-None-Match`: the version of the listing that the client already has.
fn known_revision(condition: &Condition) -> Result<Option<Index>, Problem> {
    match &condition.if_none_match {
        None => Ok(None),
        Some(Matcher::Revisions(revisions)) => Ok(revisions.iter().max().copied()),
        Some(Matcher::Any) => {
            let detail =
                "with wait, If-None-Match must be the revision from the ETag of a listing; * is not allowed";
            Err(Problem::bad_request("bad-condition", detail))
        }
    }
}

/// A bound of the key range. An empty one is ignored, so that `after=$next` also works for the first page.
fn bound(query: &Query<'_>, name: &'static str) -> Result<Option<String>, Problem> {
    let text = query.get(name).unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    if text.len() > KEY_BYTES_MAX {
        let detail = format!("{name} has {} bytes; no key has more than {KEY_BYTES_MAX}", text.len());
        return Err(bad_parameter(detail));
    }
    Ok(Some(text.to_owned()))
}

fn renew(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, &["prefix", "renew", "timeout", "ttl"])?;
    if !query.flag("renew")? {
        return Err(bad_parameter("POST to the keys needs ?renew, which renews the keys below a prefix"));
    }
    let Some(prefix) = bound(&query, "prefix")? else {
        return Err(bad_parameter("the prefix is missing or empty; add prefix=web/, for example"));
    };
    renew_prefix(head, prefix, &query)
}

fn delete(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, &["all", "forget", "prefix", "timeout"])?;
    refuse_conditions(head, "to delete several keys under conditions use POST /v1/storage/txn")?;
    let prefix = deleted_prefix(&query)?;
    let command = if query.flag("forget")? {
        Command::ForgetPrefix { prefix }
    } else {
        Command::DeletePrefix { prefix }
    };
    let write = Write::new(command, idempotency_key(head)?);
    let timeout_ms = query.timeout_ms()?;
    Ok(Action::once(Request::Write(write), timeout_ms, WriteResponder::default()))
}

fn deleted_prefix(query: &Query<'_>) -> Result<String, Problem> {
    if query.flag("all")? {
        if query.get("prefix").is_some() {
            return Err(bad_parameter("prefix and all cannot be combined; give one of them"));
        }
        return Ok(String::new());
    }
    bound(query, "prefix")?.ok_or_else(|| {
        bad_parameter("the prefix is missing or empty; to delete every key use DELETE /v1/storage/keys?all")
    })
}

/// Answers with a page or a count of keys.
#[derive(Debug)]
struct ListingResponder {
    listing: Listing,
    form: ListingForm,
    /// The request's `If-Match` and `If-None-Match`, which are compared with the revision of the listing.
    condition: Condition,
    is_paged: bool,
}

impl Responder for ListingResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let revision = reply.revision;
        if let Some(response) = check_read_conditions(&self.condition, Some(revision), "listing") {
            return Ok(tagged(response, revision));
        }
        let response = match (&reply.outcome, self.form) {
            (Outcome::Page(page), ListingForm::Text) => {
                text_page(page.iter().map(|listed| listed.key), next(page))
            }
            (Outcome::Page(page), ListingForm::Json) => {
                json(page, revision, node.time(), &node.client_rights(reply.ticket))
            }
            (Outcome::Selected(page), ListingForm::Text) => selection::text(page),
            (Outcome::Selected(page), ListingForm::Json)
                if let Listing::Selected(selection) = &self.listing =>
            {
                selection::json(page, selection, revision, node.time(), &node.client_rights(reply.ticket))
            }
            (Outcome::Count(keys), form) => count(*keys, form, revision),
            _ => unreachable!("{reply:?} is not of a listing"),
        };
        check_complete(&response, self.is_paged)?;
        Ok(tagged(response, revision))
    }
}

impl ListWaiter for ListingResponder {
    /// Answers a long poll during which no listed key has changed. The client's listing is still right, although writes
    /// to other keys may have raised the revision. Only `If-Match` can make this anything but 304.
    fn unchanged(&self, revision: Index) -> Response {
        if let Some(refusal) = check_read_conditions(&self.condition, Some(revision), "listing") {
            return tagged(refusal, revision);
        }
        tagged(Response::empty(Status::NOT_MODIFIED), revision)
    }
}

/// The last key of this page, if another page follows.
fn next(page: &Page) -> Option<&str> {
    if page.has_more { page.last_key() } else { None }
}

/// Builds a page of a listing as JSON. `time` is the logical time, from which the remaining TTLs are computed.
fn json(page: &Page, revision: Index, time: LogicalTime, client_rights: &ClientRights) -> Response {
    json_page(revision, next(page), |body| {
        write_list("keys", page.iter(), body, |listed, body| write_key(&listed, time, client_rights, body));
    })
}

/// The response to `?count`.
fn count(count: u64, form: ListingForm, revision: Index) -> Response {
    match form {
        ListingForm::Text => Response::new(Status::OK, TEXT, format!("{count}\n")),
        ListingForm::Json => {
            let mut body = Vec::new();
            write_count(revision, count, &mut body);
            Response { policy: Some(SANDBOX), ..Response::new(Status::OK, JSON, body) }
        }
    }
}
