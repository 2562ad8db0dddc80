//! Reads the keys of a range: as one stream, or page by page.
//!
//! A stream shows one revision, and costs one round trip. Pages take over if the node cannot send a stream,
//! or if it ends early. They continue after the last key that has arrived, each at its own revision.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::cli::backup::snapshot_file::LINE_BYTES_MAX;
use crate::cli::client::connection::Connection;
use crate::cli::client::request::{KEYS_PATH, Request};
use crate::cli::client::{Client, Opened};
use crate::cli::failure::Failure;
use crate::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX};

/// Longest pause in a stream. A node sends the next keys as soon as the last ones were read.
const SILENCE: Duration = Duration::from_secs(5);
/// Most bytes of a stream that are read at once.
const READ_BYTES: usize = 64 << 10;

/// One page of a listing.
#[derive(Deserialize)]
pub(crate) struct PageJson<K> {
    revision: u64,
    pub(crate) keys: Vec<K>,
    /// The last key of this page, if more pages follow.
    next: Option<String>,
}

/// A key of a page.
#[derive(Deserialize, Debug)]
pub(crate) struct ListedJson {
    pub(crate) key: String,
    pub(crate) revision: u64,
    pub(crate) size: u64,
    pub(crate) ttl: Option<u64>,
    pub(crate) writer: Option<String>,
    pub(crate) written: Option<String>,
}

/// One key of a listing, without its value.
#[derive(Deserialize)]
pub(super) struct KeyJson<'a> {
    #[serde(borrow)]
    pub(super) key: Cow<'a, str>,
    pub(super) revision: u64,
    pub(super) size: u64,
    /// Remaining time to live, in seconds.
    pub(super) ttl: Option<u64>,
    pub(super) writer: Option<String>,
    pub(super) written: Option<String>,
}

/// The last line of a stream.
#[derive(Deserialize)]
struct EndJson {
    count: u64,
}

/// Turns the keys of a listing into the output of a command.
pub(super) trait Format {
    /// Appends what comes before the keys. `revision` is that of the first keys.
    fn begin(&mut self, _revision: u64, _out: &mut Vec<u8>) {}

    /// Appends a key. `json` is the object that `fields` come from. A value is its last field.
    fn key(&mut self, fields: &KeyJson<'_>, json: &str, out: &mut Vec<u8>);

    /// Prints what was appended.
    fn print(&mut self, out: &[u8]) -> Result<(), Failure>;
}

/// A listing while it is printed.
struct Printer<'a, F> {
    format: &'a mut F,
    /// The output that is not printed yet.
    out: Vec<u8>,
    has_begun: bool,
    /// Empty before the first key.
    last_key: String,
}

/// Prints all keys that `request` selects. Only a page of them is in memory at a time.
pub(super) fn print_listing(
    client: &mut Client,
    request: Request,
    format: &mut impl Format,
) -> Result<(), Failure> {
    let mut printer = Printer { format, out: Vec::new(), has_begun: false, last_key: String::new() };

    let stream = request.clone().parameter("limit", "all").header("Accept", "application/x-ndjson");
    match client.try_open(&stream, SILENCE)? {
        Opened::Stream(head, connection) => {
            if let Some(revision) = head.number("keva-revision") {
                printer.begin(revision);
                let is_complete = printer.print_stream(connection)?;
                if is_complete {
                    return Ok(());
                }
            }
        }
        // An older node knows only numbers as a limit. Any other mistake shows again in the first page.
        Opened::Refused(reply) if reply.head.status == 400 || reply.is_out_of_listings() => {}
        Opened::Refused(reply) => return Err(reply.into_failure()),
    }

    let after = if printer.last_key.is_empty() { None } else { Some(printer.last_key.clone()) };
    each_page_after(client, request, after, |page| printer.print_page(page))
}

impl<F: Format> Printer<'_, F> {
    fn begin(&mut self, revision: u64) {
        if !self.has_begun {
            self.format.begin(revision, &mut self.out);
            self.has_begun = true;
        }
    }

    /// Returns whether the stream was complete.
    fn print_stream(&mut self, connection: Connection) -> Result<bool, Failure> {
        let mut input = BufReader::with_capacity(READ_BYTES, connection);
        let mut line = String::new();
        let mut count = 0;
        loop {
            line.clear();
            let read = (&mut input).take(LINE_BYTES_MAX as u64).read_line(&mut line);
            if read.is_err() || self.add(line.trim_ascii_end()).is_err() {
                break;
            }
            count += 1;
            if self.out.len() >= READ_BYTES || input.buffer().is_empty() {
                self.flush()?;
            }
        }

        self.flush()?;
        let end = serde_json::from_str::<EndJson>(&line);
        Ok(end.is_ok_and(|end| end.count == count))
    }

    fn print_page(&mut self, page: PageJson<Map<String, Value>>) -> Result<(), Failure> {
        self.begin(page.revision);
        for fields in page.keys {
            let added = self.add(&with_value_last(fields));
            added.map_err(|error| Failure::failed(format!("cannot parse a key of the reply ({error})")))?;
        }
        self.flush()
    }

    fn add(&mut self, json: &str) -> serde_json::Result<()> {
        let fields: KeyJson<'_> = serde_json::from_str(json)?;
        self.format.key(&fields, json, &mut self.out);
        self.last_key.clear();
        self.last_key.push_str(&fields.key);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.format.print(&self.out)?;
        self.out.clear();
        Ok(())
    }
}

/// A key of a page as a stream has it. The value is the last field, because scripts cut it out with `sed`.
fn with_value_last(mut fields: Map<String, Value>) -> String {
    let name = if fields.contains_key("value") { "value" } else { "value_base64" };
    let value = fields.remove(name);
    let others = Value::Object(fields).to_string();
    let Some(value) = value else { return others };

    let unclosed = others.strip_suffix('}').expect("it is an object");
    format!("{unclosed},\"{name}\":{value}}}")
}

/// The listing from the first of these keys to the last. `None` without keys.
pub(crate) fn range_of(prefix: &str, keys: &BTreeSet<&str>) -> Option<Request> {
    let first = keys.first()?;
    let last = keys.last()?;
    let listing = Request::get(KEYS_PATH).parameter("prefix", prefix).parameter("limit", PAGE_KEYS_MAX);
    let mut request = listing.parameter("start", first);
    // The end is exclusive, and may be no longer than a key.
    if last.len() < KEY_BYTES_MAX {
        request = request.parameter("end", format!("{last} "));
    }
    Some(request)
}

/// Calls `take` with each page of a listing.
pub(crate) fn each_page<K: DeserializeOwned>(
    client: &mut Client,
    request: Request,
    take: impl FnMut(PageJson<K>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    each_page_after(client, request, None, take)
}

fn each_page_after<K: DeserializeOwned>(
    client: &mut Client,
    request: Request,
    mut after: Option<String>,
    mut take: impl FnMut(PageJson<K>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let request = request.header("Accept", "application/json");
    loop {
        let page_request = request.clone().maybe_parameter("after", after);
        let reply = client.execute(&page_request)?;
        let page: PageJson<K> = reply.parse()?;
        after = page.next.clone();
        take(page)?;
        if after.is_none() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client::ClientOptions;
    use crate::cli::client::connection::fake_node::FakeNode;

    const A: &str = r#"{"key":"a\n","revision":2,"size":1,"writer":"w","value":"1"}"#;
    const B: &str = r#"{"key":"b","revision":3,"size":1,"ttl":5,"written":"now","value_base64":"/w=="}"#;

    /// Records the revision and the objects, as lines.
    #[derive(Default)]
    struct Recorder(String);

    impl Format for Recorder {
        fn begin(&mut self, revision: u64, out: &mut Vec<u8>) {
            out.extend(format!("{revision}\n").bytes());
        }

        fn key(&mut self, _: &KeyJson<'_>, json: &str, out: &mut Vec<u8>) {
            out.extend(format!("{json}\n").bytes());
        }

        fn print(&mut self, out: &[u8]) -> Result<(), Failure> {
            self.0 += str::from_utf8(out).expect("it is text");
            Ok(())
        }
    }

    /// The output, and the query of each request without its timeout.
    fn list(replies: &[&str]) -> (Result<String, Failure>, Vec<String>) {
        let node = FakeNode::start(replies);
        let endpoint = vec![node.address().to_owned()];
        let options = ClientOptions { endpoint, access_file: None, timeout: Duration::from_secs(60) };
        let mut client = Client::new(&options).expect("an address");
        let mut recorder = Recorder::default();
        let result = print_listing(&mut client, Request::get("/"), &mut recorder);

        let query =
            |head: &String| head["GET /?".len()..head.find("timeout").expect("it is sent")].to_owned();
        (result.map(|()| recorder.0), node.requests().iter().map(query).collect())
    }

    fn stream(body: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nKeva-Revision: 7\r\n\r\n{body}")
    }

    fn page(keys: &str, next: &str) -> String {
        format!("HTTP/1.1 200 OK\r\n\r\n{{\"revision\":9,\"keys\":[{keys}],\"next\":{next}}}")
    }

    fn refusal(status: u16, code: &str) -> String {
        format!("HTTP/1.1 {status} x\r\n\r\n{{\"code\":\"{code}\",\"detail\":\"why\"}}")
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
        for refusal in [refusal(400, "bad-parameter"), refusal(503, "too-many-listings")] {
            let (output, queries) = list(&[&refusal, &page(A, "\"a\\n\""), &page(B, "null")]);
            assert_eq!(output, Ok(format!("9\n{A}\n{B}\n")));
            assert_eq!(queries, ["limit=all&", "", "after=a%0A&"]);
        }
    }

    #[test]
    fn a_missing_right_is_a_failure_before_and_after_a_stream() {
        let forbidden = refusal(403, "forbidden");
        assert_eq!(list(&[&forbidden]).0, Err(Failure::failed("why")));
        assert_eq!(list(&[&stream(&format!("{A}\n")), &forbidden]).0, Err(Failure::failed("why")));
    }
}
