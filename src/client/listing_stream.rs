//! Lists keys as one stream, with the node's JSON for each.
//!
//! A stream shows one revision, and costs one round trip. The client falls back to pages if the node cannot send a
//! stream, or if the stream ends early. The pages continue after the last key that has arrived.

use std::io::{BufRead as _, BufReader, Read as _};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::listing::{ListedKey, Listing, PageJson};
use crate::client::transport::connection::Connection;
use crate::client::transport::fetch::Opened;
use crate::client::value_json::LINE_BYTES_MAX;

/// The read timeout of a streamed listing. A node sends the next keys as soon as the last ones were read.
const SILENCE: Duration = Duration::from_secs(5);
/// The maximum number of bytes of a stream that are read at once.
const READ_BYTES: usize = 64 << 10;

/// Receives the keys of a listing.
pub trait ListingSink {
    type Error: From<Error>;

    /// Called once, before any key. `revision` is the revision at which the first keys were read.
    fn begin(&mut self, revision: u64);

    /// Called for each key. `json` is the JSON object that `listed` was parsed from. If it has a value, that is its
    /// last field.
    fn key(&mut self, listed: &ListedKey, json: &str);

    /// Called after each page or piece of the stream. An error ends the listing.
    fn flush(&mut self) -> Result<(), Self::Error>;
}

/// The last line of a streamed listing: the number of keys sent.
#[derive(Deserialize)]
struct EndJson {
    count: u64,
}

/// Passes the keys of a listing to a sink, and remembers the last key so that the listing can resume.
struct Reader<'a, S> {
    sink: &'a mut S,
    has_begun: bool,
    last_key: Option<String>,
}

impl Call<'_> {
    /// Gives all keys of the listing to `sink`.
    pub fn stream_keys<S: ListingSink>(
        &mut self,
        listing: Listing<'_>,
        sink: &mut S,
    ) -> Result<(), S::Error> {
        let pages = listing.request();
        let mut reader = Reader { sink, has_begun: false, last_key: listing.after.clone() };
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
                        return Ok(());
                    }
                }
            }
            // Fall back to pages.
            Opened::Refused(reply) if reply.is_out_of_listings() => {}
            Opened::Refused(reply) => return Err(reply.into_error().into()),
        }
        self.each_page(&pages, reader.last_key.clone(), |page| reader.read_page(page))
    }
}

impl<S: ListingSink> Reader<'_, S> {
    fn begin(&mut self, revision: u64) {
        if !self.has_begun {
            self.sink.begin(revision);
            self.has_begun = true;
        }
    }

    /// Passes the keys of a stream to the sink, and returns whether the stream was complete.
    fn read_stream(&mut self, connection: Connection) -> Result<bool, S::Error> {
        let mut input = BufReader::with_capacity(READ_BYTES, connection);
        let mut line = String::new();
        let mut count = 0;
        let mut unflushed_bytes = 0;
        loop {
            line.clear();
            let read = (&mut input).take(LINE_BYTES_MAX as u64).read_line(&mut line);
            if read.is_err() || self.add(line.trim_ascii_end()).is_err() {
                break;
            }
            count += 1;
            unflushed_bytes += line.len();
            if unflushed_bytes >= READ_BYTES || input.buffer().is_empty() {
                self.sink.flush()?;
                unflushed_bytes = 0;
            }
        }

        self.sink.flush()?;
        let end = serde_json::from_str::<EndJson>(&line);
        Ok(end.is_ok_and(|end| end.count == count))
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
        let listed: ListedKey = serde_json::from_str(json)?;
        self.sink.key(&listed, json);
        self.last_key = Some(listed.key);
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
        type Error = Error;

        fn begin(&mut self, revision: u64) {
            self.pending += &format!("{revision}\n");
        }

        fn key(&mut self, _: &ListedKey, json: &str) {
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
        (result.map(|()| recorder.flushed), node.requests().iter().map(query).collect())
    }

    fn stream(body: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n{body}")
    }

    fn page(keys: &str, next: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nKeva-Node: a\r\n\r\n{{\"revision\":9,\"keys\":[{keys}],\"next\":{next}}}")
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
        assert_eq!(output, Ok(format!("9\n{A}\n{B}\n")));
        assert_eq!(queries, ["limit=all&", "", "after=a%0A&"]);
    }

    #[test]
    fn a_missing_right_is_a_failure_before_and_after_a_stream() {
        let forbidden = refusal(403, "forbidden");
        let denied = Err(Error::new(ErrorKind::Refused(Refusal::Forbidden), "why"));
        assert_eq!(list(&[&forbidden]).0, denied);
        assert_eq!(list(&[&stream(&format!("{A}\n")), &forbidden]).0, denied);
    }
}
