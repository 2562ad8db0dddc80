//! `?watch`: a stream of the changes of a key or a range.
//!
//! Like a long poll, it starts with a linearizable request to the replica, so it misses no write that was
//! acknowledged before it began. After that it follows the entries that this node applies.

use crate::node::api::action::{Action, Stream, StreamHead, StreamSource};
use crate::node::api::request::condition::{parse_since, since};
use crate::node::api::request::headers::{has_heartbeat, is_named, preferred};
use crate::node::api::request::query::Query;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Consistency, KeyRange, Request};
use crate::node::watch::{Format, Subscription, WatchKind};

/// The media types of a stream.
const FORMATS: [&str; 2] = ["text/event-stream", "application/x-ndjson"];

impl Subscription {
    /// Whether this subscription can start without a read barrier, on a node that has applied all entries up to
    /// `applied`.
    #[must_use]
    pub(crate) fn begins_at_once(&self, applied: Index) -> bool {
        // A `since` that this node has not applied yet needs a barrier, even for a stale read.
        self.consistency == Consistency::Stale && self.since.is_none_or(|since| since <= applied)
    }
}

/// Parses the parameters and headers of a stream.
pub(crate) fn watch(
    head: &RequestHead<'_, '_>,
    query: &Query<'_>,
    range: KeyRange,
) -> Result<Action, Problem> {
    for name in ["if-match", "if-none-match"] {
        if head.values(name).next().is_some() {
            let detail =
                format!("the header {name} cannot be used with watch; since=R sets the start of the stream");
            return Err(Problem::bad_request("bad-condition", detail));
        }
    }

    let is_json = preferred(head, &FORMATS) > 0;
    let format = if is_json { Format::JsonLines } else { Format::ServerSentEvents };
    let since = stream_start(head, query)?;
    let consistency = query.consistency()?;
    let timeout_ms = query.timeout_ms()?;

    let subscription = Subscription::new(range, WatchKind::Stream(format), since, consistency);
    let mut stream = Stream {
        head: StreamHead::new(head, format.content_type(), true),
        source: StreamSource::Changes(subscription),
        error_form: None,
    };
    if has_heartbeat(head) {
        stream.head.promise_heartbeats();
    }
    // A browser's EventSource names `text/event-stream` in `Accept`.
    if is_named(head, FORMATS[0]) {
        stream.head.is_event_source = !is_json;
        let has_id = head.values("last-event-id").next().is_some();
        stream.error_form =
            Some(if has_id { error_for_resuming_event_source } else { error_for_event_source });
    }
    Ok(Action::stream(Request::Barrier, timeout_ms, stream))
}

fn error_for_event_source(problem: &Problem) -> Response {
    if problem.status == Status::SERVICE_UNAVAILABLE { reconnect_later() } else { problem.to_response() }
}

/// The error response for a browser's `EventSource` that reconnects with `Last-Event-ID`. Unlike
/// [`error_for_event_source`], it sends no empty line after `retry`. In a stream that has had no `id`, that line would
/// clear the browser's last event ID (WHATWG HTML, section 9.2.6).
fn error_for_resuming_event_source(problem: &Problem) -> Response {
    if problem.status == Status::SERVICE_UNAVAILABLE {
        ended_stream("retry: 1000\n")
    } else {
        problem.to_response()
    }
}

/// An event stream that ends at once, sent to a browser's `EventSource` in place of a temporary error. The browser then
/// reconnects after `retry` milliseconds, whereas after an error status it would never reconnect
/// (WHATWG HTML, section 9.2.3).
#[must_use]
pub(crate) fn reconnect_later() -> Response {
    ended_stream("retry: 1000\n\n")
}

fn ended_stream(text: &'static str) -> Response {
    let content_type = Format::ServerSentEvents.content_type();
    Response { is_negotiated: true, ..Response::new(Status::OK, content_type, text) }
}

/// The revision after which a stream starts. The header `Last-Event-ID` takes precedence over the parameter `since`,
/// because a browser reconnects with the original URL, whose `since` is then outdated (WHATWG HTML, section 9.2.4).
fn stream_start(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let parameter = since(query)?;
    let last_event = head.single("last-event-id")?.unwrap_or_default();
    if last_event.is_empty() {
        return Ok(parameter);
    }
    let Some(revision) = parse_since(last_event) else {
        let detail = "the header Last-Event-ID must be the id of an event: a revision";
        return Err(Problem::bad_request("bad-last-event-id", detail));
    };
    Ok(Some(revision))
}
