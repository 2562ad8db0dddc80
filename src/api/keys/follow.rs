//! Reads that follow changes: `?watch` is a stream of changes, and `?wait=` is a long poll.
//!
//! Both start with a linearizable request to the replica, so they miss no write that was acknowledged before they
//! began. After that they follow the entries that this node applies.

use crate::api::action::{Action, ListingForm, Render, Stream, Wait, WaitTarget, Watch};
use crate::api::request::condition::{parse_since, read_condition, since};
use crate::api::request::headers::{is_named, preferred};
use crate::api::request::query::{Query, bad_parameter};
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::Response;
use crate::http::status::Status;
use crate::kv::command::{Condition, Matcher};
use crate::raft::types::Index;
use crate::replica::io::{Consistency, Item, KeyRange, Listing, Request};
use crate::watch::{Format, Subscription, WaitFor, WatchKind};

/// The media types of a stream. The third is an older name for the second.
const FORMATS: [&str; 3] = ["text/event-stream", "application/x-ndjson", "application/ndjson"];

impl Subscription {
    /// Whether a node that has applied all entries up to `applied` can start without a read barrier.
    #[must_use]
    pub fn begins_at_once(&self, applied: Index) -> bool {
        // A `since` that this node has not applied yet needs a barrier, even for a stale read.
        self.consistency == Consistency::Stale && self.since.is_none_or(|since| since <= applied)
    }
}

/// The response to an EventSource in place of a temporary error. After an error status it would never reconnect (WHATWG
/// HTML, section 9.2.3). After the end of a stream it reconnects in `retry` milliseconds.
#[must_use]
pub fn reconnect_later() -> Response {
    let content_type = Format::ServerSentEvents.content_type();
    Response { is_negotiated: true, ..Response::new(Status::OK, content_type, "retry: 1000\n\n") }
}

impl Wait {
    /// A wait of `?wait=`: `condition` decides when it ends, and the whole response is sent then.
    fn new(subscription: Subscription, wait_ms: u64, target: WaitTarget, condition: Condition) -> Wait {
        Wait { subscription, wait_ms, target, condition, from: None, early_head: None }
    }

    /// Whether this state of the key ends the wait.
    #[must_use]
    pub fn is_answer(&self, item: Option<&Item>) -> bool {
        let Condition { if_match, if_none_match: known } = &self.condition;
        let current = item.map(|item| item.revision);
        if let Some(from) = self.from {
            return current.is_none_or(|current| current >= from);
        }
        let is_refused = if_match.as_ref().is_some_and(|matcher| !matcher.matches(current));
        is_refused || known.as_ref().map_or(current.is_some(), |known| !known.matches(current))
    }
}

/// Parses the `GET` of a key, with `watch`, `wait` or neither.
///
/// # Errors
/// The parameters are malformed or contradict one another.
pub fn follow_key(
    head: &RequestHead<'_, '_>,
    query: &Query<'_>,
    key: String,
    missing_is_error: bool,
) -> Result<Action, Problem> {
    let (consistency, timeout_ms) = (query.consistency()?, query.timeout_ms()?);
    let condition = read_condition(head, query)?;
    if query.flag("watch")? {
        refuse_with_watch(query, &["if_absent", "missing", "wait"])?;
        return watch(head, query, KeyRange::key(&key));
    }
    let render = match query.wait_ms()? {
        None => Render::Read { missing_is_error: missing_is_error.then(|| key.clone()), condition },
        Some(wait_ms) => {
            let wait_for = match &condition.if_none_match {
                None => WaitFor::Presence,
                Some(Matcher::Any) => WaitFor::Absence,
                Some(Matcher::Revisions(_)) => WaitFor::Change,
            };
            let subscription =
                Subscription::new(KeyRange::key(&key), WatchKind::Wait(wait_for), None, consistency);
            let target = WaitTarget::Key { key: key.clone(), missing_is_error };
            Render::Wait(Box::new(Wait::new(subscription, wait_ms, target, condition)))
        }
    };
    Ok(Action::Submit { request: Request::Read { key, consistency }, timeout_ms, render })
}

/// Parses a listing, with `watch`, `wait` or neither.
///
/// # Errors
/// The parameters are malformed or contradict one another.
pub fn follow_listing(
    head: &RequestHead<'_, '_>,
    query: &Query<'_>,
    range: KeyRange,
    listing: Listing,
    form: ListingForm,
) -> Result<Action, Problem> {
    let (consistency, timeout_ms) = (query.consistency()?, query.timeout_ms()?);
    let condition = read_condition(head, query)?;
    if query.flag("watch")? {
        refuse_with_watch(query, &["count", "limit", "values", "wait"])?;
        return watch(head, query, range);
    }
    let wait_ms = query.wait_ms()?;
    let since = match &condition.if_none_match {
        Some(Matcher::Revisions(revisions)) => revisions.iter().max().copied(),
        Some(Matcher::Any) if wait_ms.is_some() => {
            let detail =
                "with wait, If-None-Match must be the revision from the ETag of a listing; * is not allowed";
            return Err(Problem::bad_request("bad-condition", detail));
        }
        Some(Matcher::Any) | None => None,
    };
    let (request, render) = match wait_ms {
        Some(wait_ms) if since.is_some() => {
            let subscription = Subscription::new(range, WatchKind::Wait(WaitFor::Change), since, consistency);
            let target = WaitTarget::List { listing, form };
            (Request::Barrier, Render::Wait(Box::new(Wait::new(subscription, wait_ms, target, condition))))
        }
        // The client has no revision to compare with, so it gets the current listing at once.
        _ => (Request::List { range, listing, consistency }, Render::Listing { form, condition }),
    };
    Ok(Action::Submit { request, timeout_ms, render })
}

fn watch(head: &RequestHead<'_, '_>, query: &Query<'_>, range: KeyRange) -> Result<Action, Problem> {
    let is_given = |name: &&'static str| head.values(name).next().is_some();
    if let Some(name) = ["if-match", "if-none-match"].into_iter().find(is_given) {
        let detail =
            format!("the header {name} cannot be used with watch; since=R sets the start of the stream");
        return Err(Problem::bad_request("bad-condition", detail));
    }
    // Server-sent events, unless the client prefers JSON lines.
    let is_json = preferred(head, &FORMATS) > 0;
    let format = if is_json { Format::JsonLines } else { Format::ServerSentEvents };
    let (since, consistency) = (stream_start(head, query)?, query.consistency()?);
    let subscription = Subscription::new(range, WatchKind::Stream(format), since, consistency);
    let stream = Stream::new(head, format.content_type(), true);
    let watch = Watch { subscription, is_event_source: is_named(head, FORMATS[0]), stream };
    let (request, timeout_ms) = (Request::Barrier, query.timeout_ms()?);
    Ok(Action::Submit { request, timeout_ms, render: Render::Watch(Box::new(watch)) })
}

fn refuse_with_watch(query: &Query<'_>, names: &[&str]) -> Result<(), Problem> {
    let Some(name) = names.iter().find(|name| query.get(name).is_some()) else { return Ok(()) };
    Err(bad_parameter(format!("{name} cannot be used with watch; leave one of them out")))
}

/// The revision after which a stream starts. A browser reconnects with the original URL and the ID of the last event,
/// so the header takes precedence over `since` (WHATWG HTML, section 9.2.4).
fn stream_start(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let parameter = since(query)?;
    match head.single("last-event-id")? {
        None | Some(b"") => Ok(parameter),
        Some(id) => parse_since(id).map(Some).ok_or_else(|| {
            let detail = "the header Last-Event-ID must be the id of an event: a revision";
            Problem::bad_request("bad-last-event-id", detail)
        }),
    }
}
