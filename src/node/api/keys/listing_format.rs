//! Serializes listings: a single key, a page, and the stream of all keys of a range.
//!
//! ```text
//! {"key":"app/x","revision":8419,"size":4,"value":"text"}
//! {"revision":8421,"count":1}
//! ```
//!
//! A key has the same form in a stream as on a page. JSON lines end with the line that `?count` would give,
//! so a stream without it is incomplete. Text has no such line, because scripts take each line for a key.
//! There, only the last chunk of HTTP/1.1 shows the end.

use std::io::Write as _;
use std::rc::Rc;

use crate::common::content_type::{JSON, TEXT};
use crate::common::limits::PAGE_KEYS_DEFAULT;
use crate::common::util::percent::{percent_encode, percent_encoded};
use crate::common::util::time::LogicalTime;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::keys::value::ttl_s;
use crate::node::api::request::condition::check_read_conditions;
use crate::node::api::request::query::bad_parameter;
use crate::node::http::json::{
    WRITE_TO_MEMORY, write_attribution, write_optional, write_string, write_value,
};
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::Condition;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Item, KeyRange, Listed};

/// The format of a listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ListingForm {
    /// One percent-encoded key per line.
    Text,
    /// A JSON object, or in a stream one for each key.
    Json,
}

/// A request for all keys of a range.
#[derive(Debug)]
pub struct StreamedListing {
    /// The keys.
    pub range: KeyRange,
    pub(super) form: ListingForm,
    pub(super) with_values: bool,
    /// The request's `If-Match` and `If-None-Match`, which are compared with the revision of the listing.
    pub(super) condition: Condition,
}

impl StreamedListing {
    /// The 304 or 412 that replaces the stream, if its condition is false at `revision`.
    #[must_use]
    pub fn refusal(&self, revision: Index) -> Option<Response> {
        let refusal = check_read_conditions(&self.condition, Some(revision), "listing")?;
        Some(tagged(refusal, revision))
    }
}

/// Adds the `ETag` to the response for a listing. The `ETag` of a listing is the store's revision, so every write
/// changes it. It is weak, because text and JSON share it and because remaining TTLs decrease without a write.
#[must_use]
pub(crate) fn tagged(response: Response, revision: Index) -> Response {
    Response { etag: Some(revision), is_negotiated: true, ..response.at(revision) }
}

/// A page as text. `next` is where the next page continues.
pub(super) fn text_page<'a>(names: impl Iterator<Item = &'a str>, next: Option<&str>) -> Response {
    let mut body = Vec::new();
    for name in names {
        percent_encode(name, &mut body);
        body.push(b'\n');
    }
    let next = next.map(percent_encoded);
    Response { next, policy: Some(SANDBOX), ..Response::new(Status::OK, TEXT, body) }
}

/// Refuses a page of text that has a successor, unless the client has asked for pages. Only a header shows that such
/// text is incomplete, and a script would take it for the whole listing.
pub(super) fn check_complete(page: &Response, is_paged: bool) -> Result<(), Problem> {
    if page.next.is_none() || is_paged {
        return Ok(());
    }
    Err(bad_parameter(format!(
        "this listing has more than one page; add limit={PAGE_KEYS_DEFAULT}, and repeat the request with the header \
         Keva-Next as after, until that header is missing"
    )))
}

/// A page as JSON. `write_fields` writes what stands between `revision` and `next`.
pub(super) fn json_page(
    revision: Index,
    next: Option<&str>,
    write_fields: impl FnOnce(&mut Vec<u8>),
) -> Response {
    let mut body = format!("{{\"revision\":{revision}").into_bytes();
    write_fields(&mut body);
    body.extend_from_slice(b",\"next\":");
    write_optional(next, &mut body);
    body.extend_from_slice(b"}\n");
    Response { policy: Some(SANDBOX), ..Response::new(Status::OK, JSON, body) }
}

/// Writes the stream of a [`StreamedListing`] in pieces.
#[derive(Debug)]
pub(crate) struct ListingWriter {
    form: ListingForm,
    with_values: bool,
    revision: Index,
    /// The cluster time at the start of the stream.
    time: LogicalTime,
    client_rights: Rc<ClientRights>,
    count: u64,
}

impl ListingWriter {
    /// Creates a writer for the state at `revision` and `time`, and a client with these rights.
    #[must_use]
    pub(crate) fn new(
        listing: &StreamedListing,
        revision: Index,
        time: LogicalTime,
        client_rights: Rc<ClientRights>,
    ) -> ListingWriter {
        ListingWriter {
            form: listing.form,
            with_values: listing.with_values,
            revision,
            time,
            client_rights,
            count: 0,
        }
    }

    /// Writes the line of one key and returns its length in bytes.
    pub(crate) fn item(&mut self, key: &str, item: &Item, out: &mut Vec<u8>) -> usize {
        let start = out.len();
        match self.form {
            ListingForm::Text => percent_encode(key, out),
            ListingForm::Json => {
                write_key(&Listed::of(key, item, self.with_values), self.time, &self.client_rights, out);
            }
        }
        out.push(b'\n');
        self.count += 1;
        out.len() - start
    }

    /// Writes what follows the last key.
    pub(crate) fn end(&self, out: &mut Vec<u8>) {
        if self.form == ListingForm::Json {
            write_count(self.revision, self.count, out);
        }
    }
}

/// Writes a key as a JSON object. `time` is the logical time, from which the remaining TTL is computed.
///
/// The commands print these objects unchanged, so the order of the fields is part of their output.
pub(super) fn write_key(
    listed: &Listed<'_>,
    time: LogicalTime,
    client_rights: &ClientRights,
    out: &mut Vec<u8>,
) {
    begin_key(listed, time, client_rights, out);
    if let Some(value) = listed.value {
        write_value(value, out);
    }
    out.push(b'}');
}

/// Like [`write_key`], for a key that is listed with the beginning of its value.
pub(super) fn write_key_with_preview(
    listed: &Listed<'_>,
    time: LogicalTime,
    client_rights: &ClientRights,
    out: &mut Vec<u8>,
) {
    begin_key(listed, time, client_rights, out);
    if listed.lease.is_some() {
        out.extend_from_slice(b",\"renewed\":true");
    }
    out.extend_from_slice(b",\"preview\":");
    write_optional(preview(listed.value.unwrap_or_default(), listed.size), out);
    out.push(b'}');
}

/// The whole characters in the `beginning` of a value of `size` bytes. `None` if they are not text. The rest of the
/// value is not examined, because it may be long.
fn preview(beginning: &[u8], size: u64) -> Option<&str> {
    if beginning.contains(&0) {
        return None;
    }

    let is_cut = size > beginning.len() as u64;
    match std::str::from_utf8(beginning) {
        Ok(text) => Some(text),
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&beginning[..error.valid_up_to()]).ok()
        }
        Err(_) => None,
    }
}

/// Writes the object of a key up to its value.
fn begin_key(listed: &Listed<'_>, time: LogicalTime, client_rights: &ClientRights, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"key\":");
    write_string(listed.key, out);
    write_number(b",\"revision\":", listed.revision.0, out);
    write_number(b",\"size\":", listed.size, out);
    if let Some(seconds) = ttl_s(listed.ms_left(time)) {
        write_number(b",\"ttl\":", seconds, out);
    }
    if let Some(attribution) = listed.attribution {
        write_attribution(client_rights.visible_writer(listed.key, attribution), attribution.time_s, out);
    }
    if let Some(content_type) = listed.content_type {
        out.extend_from_slice(b",\"content_type\":");
        write_string(content_type, out);
    }
}

fn write_number(label: &[u8], number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(label);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Writes a number of keys as a line of JSON.
pub(super) fn write_count(revision: Index, count: u64, out: &mut Vec<u8>) {
    writeln!(out, "{{\"revision\":{revision},\"count\":{count}}}").expect(WRITE_TO_MEMORY);
}
