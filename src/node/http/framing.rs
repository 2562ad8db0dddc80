//! The headers that determine the length of a body and the reuse of a connection (RFC 9112, sections 3.2, 6
//! and 9).

use crate::node::http::head::{RequestHead, malformed};
use crate::node::http::problem::Problem;
use crate::node::http::response::Persistence;
use crate::node::http::status::Status;

/// How the end of a body is found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BodyLength {
    /// Neither `Content-Length` nor `Transfer-Encoding` is present, so there is no body.
    None,
    /// `Content-Length`.
    Bytes(u64),
    /// `Transfer-Encoding: chunked`.
    Chunked,
}

/// How to read a request and what to do with its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Framing {
    /// Where the body ends.
    pub length: BodyLength,
    /// Whether the connection stays open.
    pub persistence: Persistence,
    /// `Expect`: the client may wait for `100 Continue` before it sends the body (RFC 9110, section 10.1.1).
    pub expects_continue: bool,
}

impl BodyLength {
    /// Whether the body is known to be empty.
    #[must_use]
    pub(crate) fn is_empty(self) -> bool {
        matches!(self, BodyLength::None | BodyLength::Bytes(0))
    }
}

impl Framing {
    /// Reads the headers.
    ///
    /// # Errors
    /// The end of the request is ambiguous, or a header is malformed. The connection must be closed.
    pub(crate) fn of(head: &RequestHead<'_, '_>) -> Result<Framing, Problem> {
        check_host(head)?;
        let length = body_length(head)?;
        // HTTP/1.0 has no `100 Continue`, so a client that asks for it does not wait. With any other
        // expectation, the client may be waiting; that request is refused later with 417.
        let expects_continue = head.members("expect").any(|member| !head.is_http_10 || !is_continue(member));
        Ok(Framing { length, persistence: persistence(head), expects_continue })
    }
}

/// Checks that there is exactly one `Host` in HTTP/1.1, and at most one in HTTP/1.0 (RFC 9112, section 3.2).
fn check_host(head: &RequestHead<'_, '_>) -> Result<(), Problem> {
    match head.single("host")? {
        Some(host) if host.iter().all(|byte| is_host_byte(*byte)) => Ok(()),
        Some(_) => Err(malformed("the header Host is malformed; it must be HOST or HOST:PORT")),
        None if head.is_http_10 => Ok(()),
        None => Err(malformed("the header Host is missing; HTTP/1.1 requires it")),
    }
}

/// Whether the byte may be part of a host and port (RFC 3986, section 3.2.2).
pub(crate) fn is_host_byte(byte: u8) -> bool {
    matches!(byte, b'!' | b'$'..=b'+' | b'-' | b'.' | b'0'..=b';' | b'=' | b'A'..=b'[' | b']' | b'_' | b'a'..=b'z' | b'~')
}

/// Determines the body's length from `Content-Length` and `Transfer-Encoding`. This is stricter than RFC 9112,
/// section 6.3: both headers together, or a repeated `Content-Length`, are an error.
fn body_length(head: &RequestHead<'_, '_>) -> Result<BodyLength, Problem> {
    let content_length = head.single("content-length")?;
    let has_coding = head.values("transfer-encoding").next().is_some();
    if content_length.is_some() && has_coding {
        return Err(malformed("Content-Length and Transfer-Encoding must not both be given"));
    }

    if let Some(value) = content_length {
        Ok(BodyLength::Bytes(parse_content_length(value)?))
    } else if has_coding {
        check_transfer_coding(head)?;
        Ok(BodyLength::Chunked)
    } else {
        Ok(BodyLength::None)
    }
}

fn parse_content_length(value: &[u8]) -> Result<u64, Problem> {
    if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
        return Err(malformed("Content-Length is not a number"));
    }

    // A length beyond 64 bits saturates, and is then refused as too large.
    let mut length: u64 = 0;
    for digit in value {
        length = length.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    }
    Ok(length)
}

/// Checks that `chunked` is the only transfer coding. RFC 9112, section 6.1 requires it to be the last one, and Keva
/// supports no other.
fn check_transfer_coding(head: &RequestHead<'_, '_>) -> Result<(), Problem> {
    if head.is_http_10 {
        return Err(malformed("Transfer-Encoding does not exist in HTTP/1.0"));
    }

    let codings = || head.members("transfer-encoding");
    let is_chunked = |coding: &&[u8]| coding.eq_ignore_ascii_case(b"chunked");
    let ends_with_chunked = codings().last().as_ref().is_some_and(is_chunked);
    if !ends_with_chunked {
        return Err(malformed("Transfer-Encoding does not end with chunked, so the body's end is unknown"));
    }
    if codings().filter(is_chunked).count() > 1 {
        return Err(malformed("Transfer-Encoding says chunked more than once"));
    }
    if codings().count() > 1 {
        let detail = "the only supported Transfer-Encoding is chunked; send the body without compression";
        return Err(Problem::new(Status::NOT_IMPLEMENTED, "unknown-transfer-coding", detail));
    }
    Ok(())
}

/// Decides whether the connection stays open (RFC 9112, section 9.3). `close` takes precedence. An HTTP/1.0 connection
/// stays open only with `keep-alive`.
fn persistence(head: &RequestHead<'_, '_>) -> Persistence {
    let says = |name: &[u8]| head.members("connection").any(|option| option.eq_ignore_ascii_case(name));
    if says(b"close") {
        Persistence::Close
    } else if !head.is_http_10 {
        Persistence::Implied
    } else if says(b"keep-alive") {
        Persistence::KeepAlive
    } else {
        Persistence::Close
    }
}

/// Whether this is `100-continue`, the only supported expectation.
pub(crate) fn is_continue(expectation: &[u8]) -> bool {
    expectation.eq_ignore_ascii_case(b"100-continue")
}
