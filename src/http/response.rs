//! A response and how it is written. The headers Keva sends are few and known, so they are fields, not a map.

use std::borrow::Cow;
use std::sync::Arc;

use crate::http::status::Status;
use crate::raft::types::Index;

/// JSON that Keva itself wrote.
pub const JSON: &str = "application/json; charset=utf-8";
/// Text, and values that are UTF-8.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// Every answer is of its moment. A browser that may keep one asks with its tag from then on, so that even a plain
/// request waits for a change; and a proxy that compresses a stream holds its events back.
const CACHE_CONTROL: &[u8] = b"Cache-Control: no-store, no-transform\r\n";

/// How a client can show who it is: with 401 (RFC 9110, section 11.6.1). Browsers ask for a name and a password.
const CHALLENGE: &[u8] =
    b"WWW-Authenticate: Basic realm=\"keva\", charset=\"UTF-8\"\r\nWWW-Authenticate: Bearer realm=\"keva\"\r\n";

/// The [`Response::policy`] of what a client wrote: it must not be run as a script, nor guessed to be anything else.
pub const FOREIGN: &str = "sandbox";

/// A response before it is bytes. What every response has (`Content-Length`, `Connection`, `Date`, who answers) is
/// added when it is written.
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
    /// `Keva-TTL`: whole seconds that the key has left.
    pub ttl_s: Option<u64>,
    /// `Keva-Next`: the last key of a page that is not the last one, percent-encoded.
    pub next: Option<String>,
    /// `Location`, with 307.
    pub location: Option<String>,
    /// `Allow`, with 405.
    pub allow: Option<&'static str>,
    /// `Content-Security-Policy`: [`FOREIGN`], or that of a page which Keva itself wrote.
    pub policy: Option<&'static str>,
    /// The form of the body was chosen by `Accept`: caches must keep the forms apart. They share their tag, which is
    /// weak therefore (RFC 9110, section 8.8.1).
    pub is_negotiated: bool,
}

/// The bytes of a response's body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// Made for this response. Empty means no body, with `Content-Length: 0`.
    Owned(Vec<u8>),
    /// A value of the store, shared with it.
    Value(Arc<[u8]>),
    /// Pieces that follow one by one, of a number and length that is not known. The connection ends with them.
    Stream(Pieces),
}

/// How a stream is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pieces {
    /// Each piece is a chunk (RFC 9112, section 7.1). Otherwise, for HTTP/1.0, the end of the connection is the end of the
    /// body.
    pub is_chunked: bool,
    /// The stream ends when the client goes or the node stops, and not when everything was said.
    pub is_endless: bool,
}

/// What is said about the connection in a response's head.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Persistence {
    /// HTTP/1.1 without a word: the connection stays.
    Implied,
    /// HTTP/1.0 with `Connection: keep-alive`: the answer must say so too.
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
            ttl_s: None,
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

    /// Writes everything up to the empty line before the body. `date`: the line with the `Date`, if it is known. `names`:
    /// those that say who answers, `Keva-Node` and `Keva-Leader`.
    pub fn write_head(&self, persistence: Persistence, date: &str, names: &[u8], out: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        write_all(["HTTP/1.1 ", digits.format(self.status.code), " ", self.status.reason, "\r\n", date], out);
        if !self.status.is_bodiless() {
            self.write_content_headers(out);
        }
        if let Some(etag) = self.etag {
            let weak = if self.is_negotiated { "W/" } else { "" };
            write_all(["ETag: ", weak, "\"", digits.format(etag.0), "\"\r\n"], out);
        }
        write_header("Keva-Revision", self.revision.map(|revision| digits.format(revision.0)), out);
        write_header("Keva-TTL", self.ttl_s.map(|seconds| digits.format(seconds)), out);
        write_header("Keva-Next", self.next.as_deref(), out);
        // Whoever is sent away learns nothing of the cluster.
        out.extend_from_slice(if self.status == Status::UNAUTHORIZED { CHALLENGE } else { names });
        out.extend_from_slice(CACHE_CONTROL);
        write_header("Vary", self.is_negotiated.then_some("Accept"), out);
        write_header("Location", self.location.as_deref(), out);
        write_header("Allow", self.allow, out);
        // The reason is a passing one.
        write_header("Retry-After", (self.status == Status::SERVICE_UNAVAILABLE).then_some("1"), out);
        out.extend_from_slice(match persistence {
            Persistence::Implied => b"\r\n",
            Persistence::KeepAlive => b"Connection: keep-alive\r\n\r\n",
            Persistence::Close => b"Connection: close\r\n\r\n",
        });
    }

    fn write_content_headers(&self, out: &mut Vec<u8>) {
        let length = self.body.as_slice().len();
        // An empty value and a stream have a type, too; a response that only has no body does not.
        let has_type = length > 0 || self.policy.is_some();
        write_header("Content-Type", has_type.then_some(&self.content_type), out);
        match self.body {
            // Proxies must pass every piece on at once.
            Body::Stream(Pieces { is_chunked, .. }) => {
                write_header("Transfer-Encoding", is_chunked.then_some("chunked"), out);
                write_header("X-Accel-Buffering", Some("no"), out);
            }
            _ => write_header("Content-Length", Some(itoa::Buffer::new().format(length)), out),
        }
        write_header("X-Content-Type-Options", self.policy.map(|_| "nosniff"), out);
        write_header("Content-Security-Policy", self.policy, out);
    }
}

/// Adds a header, if it has a value.
#[inline]
fn write_header(name: &str, value: Option<&str>, out: &mut Vec<u8>) {
    if let Some(value) = value {
        write_all([name, ": ", value, "\r\n"], out);
    }
}

/// Not with `write!`: that took a twelfth of all instructions of a read.
#[inline]
fn write_all<const COUNT: usize>(parts: [&str; COUNT], out: &mut Vec<u8>) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

impl Body {
    /// Memory that would be free without this body, in bytes. Of a value that others hold too, this one's share.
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
