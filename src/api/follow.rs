//! Requests whose answer begins with a reply of the replica and goes on from there: `?watch` is a stream of changes,
//! and `?wait=` an answer as soon as something changes.
//!
//! Both begin with a question to the replica, so that what is followed is linearizable: nothing that was acknowledged
//! before the request is missed. What comes after it is what this node applies.

use crate::api::action::{Action, ListingForm, Render, Stream, Wait, WaitTarget, Watch};
use crate::api::condition::{parse_since, read_condition, since};
use crate::api::headers::{is_named, preferred};
use crate::api::query::{Query, bad_parameter};
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::Response;
use crate::http::status::Status;
use crate::kv::command::{Condition, Matcher};
use crate::raft::types::Index;
use crate::replica::io::{Consistency, Item, KeyRange, Listing, Request};
use crate::watch::{Format, Kind, Subscription, WaitFor};

/// The forms of a stream, and an older name of the second one.
const FORMATS: [&str; 3] = ["text/event-stream", "application/x-ndjson", "application/ndjson"];

impl Subscription {
    /// Whether the replica need not be asked by a node that has applied everything up to `applied`.
    #[must_use]
    pub fn begins_at_once(&self, applied: Index) -> bool {
        // A revision that this node does not have yet: it has to ask.
        self.consistency == Consistency::Stale && self.since.is_none_or(|since| since <= applied)
    }
}

/// What an EventSource gets instead of a refusal that will pass. After an error it would never come back (WHATWG HTML,
/// section 9.2.3); after a stream that has ended it does, in the time that `retry` says.
#[must_use]
pub fn come_back_later() -> Response {
    let content_type = Format::ServerSentEvents.content_type();
    Response { is_negotiated: true, ..Response::new(Status::OK, content_type, "retry: 1000\n\n") }
}

impl Wait {
    /// Whether a key's state is an answer.
    #[must_use]
    pub fn is_answer(&self, item: Option<&Item>) -> bool {
        let Condition { if_match, if_none_match: known } = &self.condition;
        let current = item.map(|item| item.revision);
        let is_refused = if_match.as_ref().is_some_and(|matcher| !matcher.matches(current));
        is_refused || known.as_ref().map_or(current.is_some(), |known| !known.matches(current))
    }
}

/// What becomes of a `GET` of a key, with `watch`, `wait` or neither.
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
                None => WaitFor::PeerHealth,
                Some(Matcher::Any) => WaitFor::Absence,
                Some(Matcher::Revisions(_)) => WaitFor::Change,
            };
            let subscription =
                Subscription::new(KeyRange::key(&key), Kind::Wait(wait_for), None, consistency);
            let goal = WaitTarget::Key { key: key.clone(), missing_is_error };
            Render::Wait(Box::new(Wait { subscription, wait_ms, goal, condition }))
        }
    };
    Ok(Action::Submit { request: Request::Read { key, consistency }, timeout_ms, render })
}

/// What becomes of a listing, with `watch`, `wait` or neither.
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
            let detail = "with wait, If-None-Match is the revision of a listing, the one in its ETag; * means nothing here";
            return Err(Problem::bad_request("bad-condition", detail));
        }
        Some(Matcher::Any) | None => None,
    };
    let (request, render) = match wait_ms {
        Some(wait_ms) if since.is_some() => {
            let subscription = Subscription::new(range, Kind::Wait(WaitFor::Change), since, consistency);
            let goal = WaitTarget::List { listing, form };
            (Request::Barrier, Render::Wait(Box::new(Wait { subscription, wait_ms, goal, condition })))
        }
        // With nothing to compare with, what there is is news.
        _ => (Request::List { range, listing, consistency }, Render::Listing { form, condition }),
    };
    Ok(Action::Submit { request, timeout_ms, render })
}

fn watch(head: &RequestHead<'_, '_>, query: &Query<'_>, range: KeyRange) -> Result<Action, Problem> {
    for name in ["if-match", "if-none-match"] {
        if head.values(name).next().is_some() {
            let detail =
                format!("the header {name} means nothing with watch; since=R says where the stream begins");
            return Err(Problem::bad_request("bad-condition", detail));
        }
    }
    // Server-sent events, unless JSON lines are liked better.
    let is_json = preferred(head, &FORMATS) > 0;
    let format = if is_json { Format::JsonLines } else { Format::ServerSentEvents };
    let watch = Watch {
        subscription: Subscription::new(
            range,
            Kind::Stream(format),
            beginning(head, query)?,
            query.consistency()?,
        ),
        is_event_source: is_named(head, FORMATS[0]),
        stream: Stream::new(head, format.content_type(), true),
    };
    let (request, timeout_ms) = (Request::Barrier, query.timeout_ms()?);
    Ok(Action::Submit { request, timeout_ms, render: Render::Watch(Box::new(watch)) })
}

fn refuse_with_watch(query: &Query<'_>, names: &[&str]) -> Result<(), Problem> {
    match names.iter().find(|name| query.get(name).is_some()) {
        None => Ok(()),
        Some(name) => Err(bad_parameter(format!("{name} means nothing with watch; leave one of them out"))),
    }
}

/// Where a stream goes on. A browser that lost its connection sends the id of the last event with the first request's
/// address, so the header wins (WHATWG HTML, section 9.2.4).
fn beginning(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let parameter = since(query)?;
    match head.single("last-event-id")? {
        None | Some(b"") => Ok(parameter),
        Some(id) => parse_since(id).map(Some).ok_or_else(|| {
            let detail = "the header Last-Event-ID must be the id of an event: a revision";
            Problem::bad_request("bad-last-event-id", detail)
        }),
    }
}
