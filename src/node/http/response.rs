//! Responses and their serialization.
//!
//! Keva sends a small, fixed set of headers, so they are fields and not a map.

use std::borrow::Cow;
use std::sync::Arc;

use crate::common::content_type::TEXT;
use crate::common::util::time_text::write_time;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;

/// The header that keeps caches and proxies from interfering. `no-store`: a browser would revalidate a cached response
/// with its `ETag`. A `?wait=` request would then block, although the web page set no condition. `no-transform`: a
/// proxy that compresses a stream delays its events.
const CACHE_CONTROL: &[u8] = b"Cache-Control: no-store, no-transform\r\n";

/// The authentication schemes, sent with 401 (RFC 9110, section 11.6.1). `Basic` makes browsers prompt for a
/// password.
const CHALLENGE: &[u8] = b"WWW-Authenticate: Basic realm=\"keva\", charset=\"UTF-8\"\r\n\
                           WWW-Authenticate: Bearer realm=\"keva\"\r\n";

/// The [`Response::policy`] for data written by clients: browsers must not run it as a script or guess its
/// type.
pub(crate) const SANDBOX: &str = "sandbox";

/// A response before serialization. The common headers (`Content-Length`, `Connection`, `Date`, `Keva-Node`,
/// `Keva-Leader`) are added when it is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The status code.
    pub status: Status,
    /// `Content-Type`. Only sent with a body.
    pub content_type: Cow<'static, str>,
    /// The body. Not sent for `HEAD`, 204 and 304.
    pub body: Body,
    /// `ETag`: the revision in double quotes.
    pub etag: Option<Index>,
    /// `Keva-Revision`.
    pub revision: Option<Index>,
    /// The name and value of a header that has no field here.
    pub other_header: Option<Box<(&'static str, String)>>,
    /// `Keva-TTL`: the key's remaining time to live, in seconds.
    pub ttl_s: Option<u64>,
    /// `Keva-Writer`: who wrote the key.
    pub writer: Option<Arc<str>>,
    /// `Keva-Written`: when the key was written, in seconds since 1970.
    pub written_s: Option<u64>,
    /// `Keva-Next`: the last key of the page, percent-encoded, if another page follows.
    pub next: Option<String>,
    /// `Location`, with 307.
    pub location: Option<String>,
    /// `Allow`, with 405.
    pub allow: Option<&'static str>,
    /// `Content-Security-Policy`: [`SANDBOX`], or the policy of one of Keva's own pages.
    pub policy: Option<&'static str>,
    /// The format of the body depends on `Accept`, so `Vary` is sent. All formats share one `ETag`, which is
    /// therefore weak (RFC 9110, section 8.8.1).
    pub is_negotiated: bool,
}

/// The bytes of a response's body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Bytes that belong to this response. If empty, `Content-Length: 0` is sent.
    Owned(Vec<u8>),
    /// A value of the store, shared with it.
    Value(Arc<[u8]>),
    /// A body of unknown length that is sent piece by piece. The connection closes after it.
    Stream(StreamOptions),
}

/// How a stream is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamOptions {
    /// Each piece is a chunk (RFC 9112, section 7.1). Otherwise, for HTTP/1.0, closing the connection ends
    /// the body.
    pub is_chunked: bool,
    /// The stream has no end of its own: it lasts until the client disconnects or the node stops.
    pub is_endless: bool,
}

/// The `Connection` header of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Persistence {
    /// No header: an HTTP/1.1 connection stays open by default.
    Implied,
    /// An HTTP/1.0 client sent `Connection: keep-alive`, and the response must confirm it.
    KeepAlive,
    /// This is the last response.
    Close,
}

impl Response {
    /// A response with a body that Keva itself wrote.
    #[must_use]
    pub fn new(status: Status, content_type: &'static str, body: impl Into<Vec<u8>>) -> Response {
        Response {
            status,
            content_type: content_type.into(),
            body: Body::Owned(body.into()),
            etag: None,
            revision: None,
            other_header: None,
            ttl_s: None,
            writer: None,
            written_s: None,
            next: None,
            location: None,
            allow: None,
            policy: None,
            is_negotiated: false,
        }
    }

    /// A response without a body.
    #[must_use]
    pub fn empty(status: Status) -> Response {
        Response::new(status, TEXT, "")
    }

    /// Adds the revision of the state that the response comes from.
    #[must_use]
    pub fn at(self, revision: Index) -> Response {
        Response { revision: Some(revision), ..self }
    }

    /// Writes the head, including its empty line. `date` is the `Date` header line, or empty. `names` holds
    /// the header lines `Keva-Node` and `Keva-Leader`.
    pub(crate) fn write_head(&self, persistence: Persistence, date: &str, names: &[u8], out: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        if self.status.code == Status::OK.code {
            write_all(["HTTP/1.1 200 OK\r\n", date], out);
        } else {
            write_all(
                ["HTTP/1.1 ", digits.format(self.status.code), " ", self.status.reason, "\r\n", date],
                out,
            );
        }
        if !self.status.is_bodiless() {
            self.write_content_headers(out);
        }

        if let Some(etag) = self.etag {
            if self.is_negotiated {
                write_all(["ETag: W/\"", digits.format(etag.0), "\"\r\n"], out);
            } else {
                write_all(["ETag: \"", digits.format(etag.0), "\"\r\n"], out);
            }
        }
        if let Some(revision) = self.revision {
            write_line("Keva-Revision: ", digits.format(revision.0), out);
        }
        if let Some((name, value)) = self.other_header.as_deref() {
            write_all([name, ": ", value, "\r\n"], out);
        }
        if let Some(seconds) = self.ttl_s {
            write_line("Keva-TTL: ", digits.format(seconds), out);
        }
        if let Some(writer) = &self.writer {
            write_line("Keva-Writer: ", writer, out);
        }
        if let Some(time_s) = self.written_s {
            out.extend_from_slice(b"Keva-Written: ");
            write_time(time_s, out);
            out.extend_from_slice(b"\r\n");
        }
        if let Some(next) = &self.next {
            write_line("Keva-Next: ", next, out);
        }

        // A client that fails authentication must not learn the names of nodes.
        if self.status == Status::UNAUTHORIZED {
            out.extend_from_slice(CHALLENGE);
        } else {
            out.extend_from_slice(names);
        }
        self.write_advice_headers(out);

        match persistence {
            Persistence::Implied => out.extend_from_slice(b"\r\n"),
            Persistence::KeepAlive => out.extend_from_slice(b"Connection: keep-alive\r\n\r\n"),
            Persistence::Close => out.extend_from_slice(b"Connection: close\r\n\r\n"),
        }
    }

    /// The headers that tell a client or a cache what to do next.
    #[inline]
    fn write_advice_headers(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(CACHE_CONTROL);
        if self.is_negotiated {
            write_line("Vary: ", "Accept", out);
        }
        if let Some(location) = &self.location {
            write_line("Location: ", location, out);
        }
        if let Some(allow) = self.allow {
            write_line("Allow: ", allow, out);
        }
        // A 503 is temporary.
        if self.status == Status::SERVICE_UNAVAILABLE {
            write_line("Retry-After: ", "1", out);
        }
    }

    fn write_content_headers(&self, out: &mut Vec<u8>) {
        let length = self.body.as_slice().len();
        // An empty value and a stream have a content type too; they are recognized by their `policy`. Other
        // empty responses have no content type.
        if length > 0 || self.policy.is_some() {
            write_line("Content-Type: ", &self.content_type, out);
        }

        if let Body::Stream(stream) = self.body {
            if stream.is_chunked {
                write_line("Transfer-Encoding: ", "chunked", out);
            }
            // Proxies must pass every piece on at once.
            write_line("X-Accel-Buffering: ", "no", out);
        } else {
            write_line("Content-Length: ", itoa::Buffer::new().format(length), out);
        }

        if let Some(policy) = self.policy {
            write_line("X-Content-Type-Options: nosniff\r\nContent-Security-Policy: ", policy, out);
        }
    }
}

#[inline(always)]
fn write_line(start: &str, value: &str, out: &mut Vec<u8>) {
    write_all([start, value, "\r\n"], out);
}

/// Appends the strings to `out`. This avoids `write!`, which would take a twelfth of all instructions of a read
/// request.
#[inline(always)]
fn write_all<const COUNT: usize>(parts: [&str; COUNT], out: &mut Vec<u8>) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

impl Body {
    /// The memory used by this body, in bytes. A shared value is divided among its holders.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        match self {
            Body::Owned(bytes) => bytes.capacity(),
            Body::Value(bytes) => bytes.len().div_ceil(Arc::strong_count(bytes)),
            Body::Stream(_) => 0,
        }
    }

    /// The bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        match self {
            Body::Owned(bytes) => bytes,
            Body::Value(bytes) => bytes,
            Body::Stream(_) => &[],
        }
    }
}
