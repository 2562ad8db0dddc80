//! Lists keys as one stream, with the node's JSON for each.
//!
//! A stream shows one revision, and costs one round trip. The client falls back to pages if the node cannot send a
//! stream, or if the stream ends early. The pages continue after the last key that has arrived. They can show newer
//! revisions, so the client then proves that the keys which it has received have existed together.

use std::io::{BufRead as _, BufReader, Read as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::listing::{ListedKey, Listing, PageJson};
use crate::client::transport::connection::Connection;
use crate::client::transport::fetch::Opened;
use crate::client::value_json::LINE_BYTES_MAX;
use crate::common::limits::PAGE_KEYS_MAX;

/// The read timeout of a streamed listing. A node sends the next keys as soon as the last ones were read.
const SILENCE: Duration = Duration::from_secs(5);
/// The maximum number of bytes of a stream that are read at once.
const READ_BYTES: usize = 64 << 10;

/// What a sink reads from the JSON of one key.
pub trait ListingLine: DeserializeOwned {
    fn key(&self) -> &str;
}

impl ListingLine for ListedKey {
    fn key(&self) -> &str {
        &self.key
    }
}

/// Receives the keys of a listing.
pub trait ListingSink {
    type Line: ListingLine;
    type Error: From<Error>;

    /// Called once, before any key. `revision` is the revision at which the first keys were read.
    fn begin(&mut self, revision: u64);

    /// Called for each key. `json` is the JSON object that `line` was parsed from. If it has a value, that is its
    /// last field.
    fn key(&mut self, line: Self::Line, json: &str);

    /// Called after each page or piece of the stream. An error ends the listing.
    fn flush(&mut self) -> Result<(), Self::Error>;
}

/// The number of keys in a listing: the last line of a stream, or the reply to `?count`.
#[derive(Deserialize)]
struct CountJson {
    revision: u64,
    count: u64,
}

/// Passes the keys of a listing to a sink, and remembers the last key so that the listing can resume.
struct Reader<'a, S> {
    sink: &'a mut S,
    received: Received,
    last_key: Option<String>,
}

/// What a sink has received.
#[derive(Default)]
pub(super) struct Received {
    /// The lowest and the highest revision at which keys were read. A stale read can go back to a lower one.
    revisions: Option<RangeInclusive<u64>>,
    count: u64,
}

impl Call<'_> {
    /// Gives `sink` all keys of the listing as they were at one revision, and returns that revision. Fails after the
    /// last key if the listing needed several requests, and its keys have changed between them.
    pub fn stream_keys<S: ListingSink>(
        &mut self,
        listing: Listing<'_>,
        sink: &mut S,
    ) -> Result<u64, S::Error> {
        let received = self.stream_or_page_keys(listing.clone(), sink)?;
        let revisions = received.revisions.expect("each stream and each page has one");
        if revisions.start() == revisions.end() {
            return Ok(*revisions.end());
        }
        Ok(self.prove_unchanged(listing, revisions, received.count)?)
    }

    /// Returns a revision at which the listing had exactly the `count` keys that were received at `revisions`.
    ///
    /// A key that is no newer than the lowest of them has existed all the time. So it was received, and it existed when
    /// the node counted. If there are `count` such keys, and the node has counted as many, there was no other key.
    fn prove_unchanged(
        &mut self,
        listing: Listing<'_>,
        revisions: RangeInclusive<u64>,
        count: u64,
    ) -> Result<u64, Error> {
        let names = Listing { limit: None, with_values: false, ..listing };
        let request = names.request().maybe_parameter("after", names.after.as_ref()).flag("count");
        let counted: CountJson = self.execute(request.header("Accept", "application/json"))?.parse()?;

        let mut unchanged = 0;
        self.each_key(Listing { limit: Some(PAGE_KEYS_MAX), ..names }, |key| {
            if key.revision <= *revisions.start() {
                unchanged += 1;
            }
            Ok::<(), Error>(())
        })?;
        if counted.revision >= *revisions.end() && counted.count == count && unchanged == count {
            return Ok(counted.revision);
        }
        let reason = "no node could send the listing in one piece, and its keys have changed meanwhile; discard \
                      the output, and try again";
        Err(Error::new(ErrorKind::NotApplied, reason))
    }

    /// Like [`Call::stream_keys`], for a caller that accepts keys of different revisions.
    pub(super) fn stream_or_page_keys<S: ListingSink>(
        &mut self,
        listing: Listing<'_>,
        sink: &mut S,
    ) -> Result<Received, S::Error> {
        let pages = listing.request();
        let mut reader = Reader { sink, received: Received::default(), last_key: listing.after.clone() };
        let stream = Listing { limit: None, ..listing }
            .request()
            .maybe_parameter("after", reader.last_key.as_ref())
            .parameter("limit", "all")
            .header("Accept", "application/x-ndjson");

        match self.try_open(stream, SILENCE)? {
            Opened::Stream(head, connection) => {
                if let Some(revision) = head.number("keva-revision") {
                    reader.begin(revision);
                    let is_complete = reader.read_stream(connection)?;
                    if is_complete {
                        return Ok(reader.received);
                    }
                }
            }
            // Fall back to pages.
            Opened::Refused(reply) if reply.is_out_of_listings() => {}
            Opened::Refused(reply) => return Err(reply.into_error().into()),
        }
        self.each_page(&pages, reader.last_key.clone(), |page| reader.read_page(page))?;
        Ok(reader.received)
    }
}

impl<S: ListingSink> Reader<'_, S> {
    fn begin(&mut self, revision: u64) {
        if let Some(known) = &mut self.received.revisions {
            *known = revision.min(*known.start())..=revision.max(*known.end());
        } else {
            self.sink.begin(revision);
            self.received.revisions = Some(revision..=revision);
        }
    }

    /// Passes the keys of a stream to the sink, and returns whether the stream was complete.
    fn read_stream(&mut self, connection: Connection) -> Result<bool, S::Error> {
        let mut input = BufReader::with_capacity(READ_BYTES, connection);
        let mut line = String::new();
        let mut unflushed_bytes = 0;
        loop {
            line.clear();
            let read = (&mut input).take(LINE_BYTES_MAX as u64).read_line(&mut line);
            if read.is_err() || self.add(line.trim_ascii_end()).is_err() {
                break;
            }
            unflushed_bytes += line.len();
            if unflushed_bytes >= READ_BYTES || input.buffer().is_empty() {
                self.sink.flush()?;
                unflushed_bytes = 0;
            }
        }

        self.sink.flush()?;
        let end = serde_json::from_str::<CountJson>(&line);
        Ok(end.is_ok_and(|end| end.count == self.received.count))
    }

    fn read_page(&mut self, page: PageJson<Map<String, Value>>) -> Result<(), S::Error> {
        self.begin(page.revision);
        for fields in page.keys {
            let added = self.add(&with_value_last(fields));
            added.map_err(|error| Error::bad_reply(format!("cannot parse a key of the reply ({error})")))?;
        }
        self.sink.flush()
    }

    fn add(&mut self, json: &str) -> serde_json::Result<()> {
        let line: S::Line = serde_json::from_str(json)?;
        line.key().clone_into(self.last_key.get_or_insert_default());
        self.sink.key(line, json);
        self.received.count += 1;
        Ok(())
    }
}

/// Formats a key from a page like a line of a stream. The value is the last field, because scripts cut it out with
/// `sed`.
fn with_value_last(mut fields: Map<String, Value>) -> String {
    let name = if fields.contains_key("value") { "value" } else { "value_base64" };
    let value = fields.remove(name);
    let others = Value::Object(fields).to_string();
    let Some(value) = value else { return others };

    let unclosed = others.strip_suffix('}').expect("it is an object");
    format!("{unclosed},\"{name}\":{value}}}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::error::{ErrorKind, Refusal};
    use crate::client::transport::fake_node::{FakeNode, client_of};

    const A: &str = r#"{"key":"a\n","revision":2,"size":1,"writer":"w","value":"1"}"#;
    const B: &str = r#"{"key":"b","revision":3,"size":1,"ttl":5,"written":"now","value_base64":"/w=="}"#;

    /// A sink for tests, which records the listing's revision and each key's JSON object as lines of text.
    #[derive(Default)]
    struct Recorder {
        pending: String,
        flushed: String,
    }

    impl ListingSink for Recorder {
        type Line = ListedKey;
        type Error = Error;

        fn begin(&mut self, revision: u64) {
            self.pending += &format!("{revision}\n");
        }

        fn key(&mut self, _: ListedKey, json: &str) {
            self.pending += &format!("{json}\n");
        }

        fn flush(&mut self) -> Result<(), Error> {
            self.flushed += &std::mem::take(&mut self.pending);
            Ok(())
        }
    }

    /// Lists keys from a node with these replies. Returns the output, and the query of each request without its prefix
    /// and timeout.
    fn list(replies: &[&str]) -> (Result<String, Error>, Vec<String>) {
        let node = FakeNode::start(replies);
        let mut client = client_of(&[node.address().to_owned()], 60_000);
        let mut recorder = Recorder::default();
        let result = client.call().stream_keys(Listing::of(""), &mut recorder);

        let start = "GET /v1/storage/keys?prefix=&".len();
        let query = |head: &String| head[start..head.find("timeout").expect("it is sent")].to_owned();
        (result.map(|_| recorder.flushed), node.requests().iter().map(query).collect())
    }

    fn stream(body: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n{body}")
    }

    fn page(keys: &str, next: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nKeva-Node: a\r\n\r\n{{\"revision\":7,\"keys\":[{keys}],\"next\":{next}}}")
    }

    fn refusal(status: u16, code: &str) -> String {
        format!("HTTP/1.1 {status} x\r\n\r\n{{\"code\":\"{code}\",\"detail\":\"why\",\"applied\":\"no\"}}")
    }

    #[test]
    fn a_complete_stream_needs_no_page() {
        let (output, queries) = list(&[&stream(&format!("{A}\n{B}\n{{\"revision\":7,\"count\":2}}\n"))]);
        assert_eq!(output, Ok(format!("7\n{A}\n{B}\n")));
        assert_eq!(queries, ["limit=all&"]);
    }

    #[test]
    fn pages_continue_a_stream_that_ends_at_any_byte() {
        let body = format!("{A}\n{B}\n{{\"revision\":7,\"count\":2}}");
        let both = format!("{A},{B}");
        for length in 0..body.len() {
            let (rest, after) = if length < A.len() {
                (both.as_str(), "")
            } else if length <= A.len() + B.len() {
                (B, "after=a%0A&")
            } else {
                ("", "after=b&")
            };
            let (output, queries) = list(&[&stream(&body[..length]), &page(rest, "null")]);
            assert_eq!(output, Ok(format!("7\n{A}\n{B}\n")), "{length}");
            assert_eq!(queries, ["limit=all&", after], "{length}");
        }
    }

    #[test]
    fn pages_replace_a_stream_that_the_node_cannot_send() {
        let refusal = refusal(503, "too-many-listings");
        let (output, queries) = list(&[&refusal, &page(A, "\"a\\n\""), &page(B, "null")]);
        assert_eq!(output, Ok(format!("7\n{A}\n{B}\n")));
        assert_eq!(queries, ["limit=all&", "", "after=a%0A&"]);
    }

    #[test]
    fn pages_of_a_newer_revision_need_a_proof() {
        let rewritten = A.replace("\"revision\":2", "\"revision\":8");
        for (revision, count, keys, is_proven) in [
            (9, 2, format!("{A},{B}"), true),
            // A key was created, and has moved before the last pages reached it.
            (9, 3, format!("{A},{B}"), false),
            (9, 2, format!("{rewritten},{B}"), false),
            (9, 2, B.to_owned(), false),
            // A node that is behind proves nothing.
            (8, 2, format!("{A},{B}"), false),
        ] {
            let newer_page = page(B, "null").replace("\"revision\":7", "\"revision\":9");
            let counted = stream(&format!("{{\"revision\":{revision},\"count\":{count}}}"));
            let (output, _) =
                list(&[&stream(&format!("{A}\n")), &newer_page, &counted, &page(&keys, "null")]);
            let expected = if is_proven { Ok(format!("7\n{A}\n{B}\n")) } else { Err(ErrorKind::NotApplied) };
            assert_eq!(output.map_err(|error| error.kind), expected, "{count} {keys}");
        }
    }

    #[test]
    fn a_missing_right_is_a_failure_before_and_after_a_stream() {
        let forbidden = refusal(403, "forbidden");
        let denied = Err(Error::new(ErrorKind::Refused(Refusal::Forbidden), "why"));
        assert_eq!(list(&[&forbidden]).0, denied);
        assert_eq!(list(&[&stream(&format!("{A}\n")), &forbidden]).0, denied);
    }
}
