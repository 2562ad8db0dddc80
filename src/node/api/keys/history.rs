//! The past of keys: `?history`, `?rev=`, and `/v1/cluster/history`.

use std::io::Write as _;

use crate::common::config::units::{parse_bytes, show_bytes};
use crate::common::content_type::{JSON, TEXT};
use crate::common::limits::VERSIONS_BYTES_MAX;
use crate::common::util::percent::{percent_encode, percent_encode_value};
use crate::common::util::time::LogicalTime;
use crate::common::util::time_text::write_time;
use crate::node::api::action::Action;
use crate::node::api::keys::listing_format::check_complete;
use crate::node::api::keys::value::{ValueResponder, ttl_s};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::{parse_since, refuse_conditions};
use crate::node::api::request::headers::{check_method, prefers_json};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::shortened;
use crate::node::api::responder::{Answer, NodeState, Responder};
use crate::node::http::head::RequestHead;
use crate::node::http::json::{WRITE_TO_MEMORY, write_attribution, write_string, write_value};
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::Command;
use crate::node::raft::types::Index;
use crate::node::replica::io::{
    Before, HistoryPage, HistoryQuery, HistoryScope, Item, ListedChange, Outcome, Position, Reply, Request,
};

/// The parameters that apply only to reads of current values, not to reads of the history.
const OF_THE_PRESENT: [&str; 9] =
    ["count", "end", "if_absent", "missing", "since", "start", "wait", "waiters", "watch"];

/// The route for `GET /v1/storage/key/KEY?history`.
pub(super) fn key_history(
    request: &HttpRequest<'_>,
    key: String,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    list(request, HistoryScope::Key(key), query)
}

/// The route for `GET /v1/storage/keys?history`. Without a prefix, it lists all that the client may write. So a token
/// with limited rights can find and undo its own writes.
pub(super) fn prefix_history(
    request: &HttpRequest<'_>,
    prefix: Option<String>,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    let allowed = request.client_rights.write_prefixes();
    let prefixes = match prefix {
        None if !allowed.is_empty() => allowed.to_vec(),
        _ => vec![prefix.unwrap_or_default()],
    };
    list(request, HistoryScope::Prefixes(prefixes), query)
}

fn list(request: &HttpRequest<'_>, scope: HistoryScope, query: &Query<'_>) -> Result<Action, Problem> {
    let head = request.head;
    query.refuse_with("history", &OF_THE_PRESENT)?;
    refuse_conditions(head, "leave them out to list the history")?;
    let with_values = query.flag("values")?;
    let is_json = with_values || prefers_json(head);

    let revision = revision(query)?;
    let responder = HistoryResponder {
        is_json,
        with_values,
        is_of_one_write: revision.is_some(),
        is_paged: query.is_paged(),
    };
    let hidden_until = hidden_until(request);
    let wanted = HistoryQuery {
        scope,
        revision,
        after: cursor(query)?,
        limit: query.limit()?,
        with_values,
        hidden_until,
    };
    let request = Request::History { query: Box::new(wanted), consistency: query.consistency()? };
    Ok(Action::once(request, query.timeout_ms()?, responder))
}

/// For each of the client's rights to write, the revision up to which old values are hidden.
fn hidden_until(request: &HttpRequest<'_>) -> Vec<(String, Index)> {
    let prefixes = request.client_rights.write_prefixes().iter();
    prefixes
        .map(|prefix| (prefix.clone(), request.access.hidden_until(request.client_rights, prefix)))
        .collect()
}

fn revision(query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let Some(text) = query.get("rev") else { return Ok(None) };
    let Some(revision) = parse_since(text.as_bytes()) else {
        return Err(bad_parameter(format!(
            "rev must be a revision, like rev=12, not \"{}\"",
            shortened(text)
        )));
    };
    Ok(Some(revision))
}

/// Parses the parameter `after`: the position at which a page continues. An empty cursor is ignored, so that
/// `after=$next` also works for the first page.
fn cursor(query: &Query<'_>) -> Result<Option<Position>, Problem> {
    let text = query.get("after").unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }

    if let Some((revision, number)) = text.split_once('.')
        && let Some(revision) = parse_since(revision.as_bytes())
        && let Ok(number) = number.parse()
    {
        return Ok(Some(Position { revision, number }));
    }
    let text = shortened(text);
    Err(bad_parameter(format!(
        "after must be the \"next\" of the previous page, like 345.17, not \"{text}\""
    )))
}

/// Formats a position as the cursor for the next page. It names no key, because the page may end at a change that the
/// client may not see.
fn cursor_text(position: Position) -> String {
    format!("{}.{}", position.revision, position.number)
}

/// Answers with a page of changes.
#[derive(Debug)]
struct HistoryResponder {
    is_json: bool,
    with_values: bool,
    is_of_one_write: bool,
    is_paged: bool,
}

impl Responder for HistoryResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let Outcome::History(page) = &reply.outcome else { unreachable!("{reply:?} is not of a history") };
        let response = if self.is_json {
            Response::new(Status::OK, JSON, self.json(page, &reply, node))
        } else {
            Response { next: page.next.map(cursor_text), ..Response::new(Status::OK, TEXT, text(page)) }
        };
        check_complete(&response, self.is_paged)?;
        Ok(Response { policy: Some(SANDBOX), is_negotiated: true, ..response.at(reply.revision) })
    }
}

impl HistoryResponder {
    fn json(&self, page: &HistoryPage, reply: &Reply, node: &dyn NodeState) -> Vec<u8> {
        let mut body = format!("{{\"revision\":{},\"changes\":[", reply.revision).into_bytes();
        for (position, change) in page.changes.iter().enumerate() {
            if position > 0 {
                body.push(b',');
            }
            self.write_change(change, node.time(), &mut body);
        }
        body.push(b']');

        if self.is_of_one_write {
            write!(body, ",\"dropped\":{}", page.dropped).expect(WRITE_TO_MEMORY);
        }
        if let Some(lost) = page.lost {
            let room = node.history_room(reply.ticket);
            write!(
                body,
                ",\"lost\":{{\"deletion\":{},\"counted_since\":{}}},\"room\":{room}",
                lost.deletion, lost.counted_since
            )
            .expect(WRITE_TO_MEMORY);
        }
        body.extend_from_slice(b",\"next\":");
        match page.next {
            Some(position) => write_string(&cursor_text(position), &mut body),
            None => body.extend_from_slice(b"null"),
        }
        body.extend_from_slice(b"}\n");
        body
    }

    fn write_change(&self, change: &ListedChange, time: LogicalTime, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"key\":");
        write_string(&change.key, out);
        let revision = change.position.revision;
        write!(out, ",\"revision\":{revision},\"event\":\"{}\"", event(change)).expect(WRITE_TO_MEMORY);
        if let Some(attribution) = &change.attribution {
            write_attribution(Some(&attribution.writer), attribution.time_s, out);
        }
        if let Some(size) = change.size {
            write!(out, ",\"size\":{size},\"kept\":{}", change.is_kept).expect(WRITE_TO_MEMORY);
        }
        write!(out, ",\"latest\":{}", change.is_latest).expect(WRITE_TO_MEMORY);

        if let Some(before) = &change.before {
            out.extend_from_slice(b",\"previous\":");
            self.write_before(before, time, out);
        }
        out.push(b'}');
    }

    /// Writes what a change has replaced. A value with a time to live has a field of its own, and `kept` is false: a
    /// client that writes kept values again would make it permanent.
    fn write_before(&self, before: &Before, time: LogicalTime, out: &mut Vec<u8>) {
        match before {
            Before::Absent => return out.extend_from_slice(b"null"),
            Before::NotKept(revision) => {
                write!(out, "{{\"revision\":{revision},\"kept\":false").expect(WRITE_TO_MEMORY);
            }
            Before::Kept(item) if let Some(ttl) = ttl_s(item.ms_left(time)) => {
                write!(out, "{{\"revision\":{},\"kept\":false,\"expiring\":{{\"ttl\":{ttl},", item.revision)
                    .expect(WRITE_TO_MEMORY);
                self.write_content(item, out);
                out.push(b'}');
            }
            Before::Kept(item) => {
                write!(out, "{{\"revision\":{},\"kept\":true,", item.revision).expect(WRITE_TO_MEMORY);
                self.write_content(item, out);
            }
        }
        out.push(b'}');
    }

    fn write_content(&self, item: &Item, out: &mut Vec<u8>) {
        write!(out, "\"size\":{}", item.value.len()).expect(WRITE_TO_MEMORY);
        if let Some(content_type) = &item.content_type {
            out.extend_from_slice(b",\"content_type\":");
            write_string(content_type, out);
        }
        if self.with_values {
            write_value(&item.value, out);
        }
    }
}

fn event(change: &ListedChange) -> &'static str {
    if change.size.is_some() { "put" } else { "delete" }
}

/// One line for each change: revision, time, writer, event, size and key.
fn text(page: &HistoryPage) -> Vec<u8> {
    let mut body = Vec::new();
    for change in &page.changes {
        write!(body, "{} ", change.position.revision).expect(WRITE_TO_MEMORY);
        if let Some(attribution) = &change.attribution {
            write_time(attribution.time_s, &mut body);
            body.push(b' ');
            percent_encode_value(attribution.writer.as_bytes(), &mut body);
        } else {
            body.extend_from_slice(b"- -");
        }

        match change.size {
            Some(size) => write!(body, " put {size} ").expect(WRITE_TO_MEMORY),
            None => body.extend_from_slice(b" delete - "),
        }
        percent_encode(&change.key, &mut body);
        body.push(b'\n');
    }
    body
}

/// The route for `GET /v1/storage/key/KEY?rev=R`.
pub(super) fn read_at(request: &HttpRequest<'_>, key: String, query: &Query<'_>) -> Result<Action, Problem> {
    query.refuse_with("rev", &OF_THE_PRESENT)?;
    refuse_conditions(request.head, "leave them out to read an earlier value")?;
    let revision = revision(query)?.expect("the parameter selects this route");

    let responder = PastValueResponder { value: ValueResponder::new(&key), revision };
    let hidden_until = request.access.hidden_until(request.client_rights, &key);
    let request = Request::ReadAt { key, revision, hidden_until, consistency: query.consistency()? };
    Ok(Action::once(request, query.timeout_ms()?, responder))
}

/// Answers with the value that a key had at a revision, or with 410.
#[derive(Debug)]
struct PastValueResponder {
    value: ValueResponder,
    revision: Index,
}

impl Responder for PastValueResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        if reply.outcome != Outcome::Value(None) {
            return self.value.respond(reply, node);
        }

        let wanted = self.revision;
        let detail = if wanted > reply.revision {
            format!("there is no revision {wanted} yet; the newest is {}", reply.revision)
        } else {
            format!(
                "no value of key \"{}\" at revision {wanted} is kept: the key did not exist then, or its value \
                 was dropped or forgotten, or was gone before this token got its right; ?history or keva history shows what is kept",
                self.value.key
            )
        };
        Err(Problem::new(Status::GONE, "version-gone", detail).at(reply.revision))
    }
}

/// The route for `POST /v1/cluster/history?keep=SIZE`.
pub(crate) fn keep(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, "POST")?;
    let query = Query::parse(query, &["keep", "timeout"])?;
    let Some(text) = query.get("keep") else {
        return Err(bad_parameter("the size is missing; add keep=32MiB, for example"));
    };
    let Some(bytes) = parse_keep(text) else {
        let max = show_bytes(VERSIONS_BYTES_MAX);
        let text = shortened(text);
        return Err(bad_parameter(format!(
            "keep must be a size like 32MiB, from 0 to {max}, not \"{text}\""
        )));
    };

    let request = Request::Write(Command::KeepVersions { bytes }.into());
    Ok(Action::once(request, query.timeout_ms()?, KeepResponder { bytes }))
}

/// Parses the size in `?keep`, which must have a unit. A user who writes a bare 20 means 20 changes, but 20 bytes would
/// drop the whole history.
fn parse_keep(text: &str) -> Option<u64> {
    let bytes = parse_bytes(text).ok()?;
    let has_unit = text.contains(char::is_alphabetic);
    if bytes == 0 || (has_unit && bytes <= VERSIONS_BYTES_MAX) { Some(bytes) } else { None }
}

/// Answers a request to set the size of the history.
#[derive(Debug)]
struct KeepResponder {
    bytes: u64,
}

impl Responder for KeepResponder {
    fn respond(&self, reply: Reply, _node: &dyn NodeState) -> Answer {
        Ok(Response::new(Status::OK, JSON, format!("{{\"keep\":{}}}", self.bytes)).at(reply.revision))
    }
}
