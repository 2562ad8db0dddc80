//! Finds the end of a request's head (the request line and the headers) in a stream of bytes, and parses the
//! head (RFC 9112, sections 2 to 5).

use std::mem::MaybeUninit;

use crate::common::limits::{REQUEST_HEAD_BYTES_MAX, REQUEST_HEADERS_MAX, REQUEST_LINE_BYTES_MAX};
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::net::buffer::Buffer;

/// The maximum number of empty lines that are skipped before a request line. Some clients send one after a body.
pub(crate) const REQUEST_BLANK_LINES_MAX: usize = 4;

/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// The bit that makes a letter lower case. Digits and the dash have it, and no other byte of a name becomes one of them.
const LOWER_CASE_BIT: u8 = 0x20;

/// Finds the end of a head. Each byte is scanned once, and each error is detected at a fixed position, so the
/// result does not depend on how the input is split into reads.
#[derive(Debug, Default)]
pub(crate) struct HeadScanner {
    /// Where the current line begins.
    line_start: usize,
    /// The number of bytes scanned so far.
    scanned: usize,
    /// Empty lines that the client has sent before the request line.
    blank_lines: usize,
}

/// Storage for the headers of one request.
pub(crate) type HeaderSlots<'b> = [MaybeUninit<httparse::Header<'b>>; REQUEST_HEADERS_MAX];

/// A parsed head that borrows from the input.
#[derive(Debug)]
pub struct RequestHead<'h, 'b> {
    /// The method as sent. Methods are case-sensitive.
    pub method: &'b str,
    /// The request target as sent.
    pub target: &'b str,
    /// Whether the request is HTTP/1.0 rather than HTTP/1.1.
    pub is_http_10: bool,
    /// The header lines in order, values without surrounding white space.
    headers: &'h [httparse::Header<'b>],
    /// The [`name_bit`] of each header. Routes ask for a dozen headers that most requests lack.
    name_bits: u64,
}

impl HeadScanner {
    /// Continues the scan. Between calls, the caller may only append to `input`. Returns the length of the
    /// head, including its empty line, once it is complete. Empty lines before the head are removed from
    /// `input`.
    ///
    /// # Errors
    /// The bytes cannot be the start of a head, or the head is too long.
    pub(crate) fn scan(&mut self, input: &mut Buffer) -> Result<Option<usize>, Problem> {
        if self.line_start == 0 {
            let has_request_line = self.scan_request_line(input)?;
            if !has_request_line {
                return Ok(None);
            }
        }

        let bytes = input.as_slice();
        while let Some(line) = self.scan_line(bytes)? {
            if line.is_empty() {
                return Ok(Some(self.line_start));
            }
        }
        Ok(None)
    }

    /// Returns whether the request line is complete.
    fn scan_request_line(&mut self, input: &mut Buffer) -> Result<bool, Problem> {
        loop {
            check_first_byte(input.as_slice())?;
            let Some(line) = self.scan_line(input.as_slice())? else { return Ok(false) };
            if !line.is_empty() {
                check_version(line)?;
                return Ok(true);
            }

            self.blank_lines += 1;
            if self.blank_lines > REQUEST_BLANK_LINES_MAX {
                return Err(malformed("there are too many empty lines before the request line"));
            }
            input.consume(self.line_start);
            self.line_start = 0;
            self.scanned = 0;
        }
    }

    /// The next line without its end, if it is complete.
    #[inline(always)]
    fn scan_line<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, Problem> {
        let limit = bytes.len().min(REQUEST_HEAD_BYTES_MAX);
        let Some(offset) = memchr::memchr(b'\n', &bytes[self.scanned..limit]) else {
            self.scanned = limit;
            self.check_length(limit)?;
            return Ok(None);
        };

        let end = self.scanned + offset;
        self.check_length(end)?;
        let [line @ .., b'\r'] = &bytes[self.line_start..end] else {
            return Err(malformed("a line of the request's head ends with LF alone instead of CR LF"));
        };
        self.line_start = end + 1;
        self.scanned = end + 1;
        Ok(Some(line))
    }

    #[inline(always)]
    fn check_length(&self, length: usize) -> Result<(), Problem> {
        if self.line_start == 0 && length > REQUEST_LINE_BYTES_MAX + "\r".len() {
            return Err(line_too_long());
        }
        if length >= REQUEST_HEAD_BYTES_MAX {
            return Err(head_too_long());
        }
        Ok(())
    }
}

#[cold]
fn line_too_long() -> Problem {
    let detail = format!("the request line is longer than {REQUEST_LINE_BYTES_MAX} bytes");
    Problem::new(Status::URI_TOO_LONG, "uri-too-long", detail)
}

#[cold]
fn head_too_long() -> Problem {
    let detail = format!("the request's headers are longer than {REQUEST_HEAD_BYTES_MAX} bytes");
    Problem::new(Status::REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large", detail)
}

/// Whether a header has the name `wanted`, which consists of lower-case letters, digits and dashes. Without an early
/// exit, the compiler compares all bytes at once.
#[inline(always)]
fn is_name(given: &str, wanted: &str) -> bool {
    let pairs = given.bytes().zip(wanted.bytes());
    given.len() == wanted.len()
        && pairs.fold(0, |bits, (given, wanted)| bits | ((given | LOWER_CASE_BIT) ^ wanted)) == 0
}

/// One of 64 bits, chosen by the length and the first letter of a header's name, in any case.
#[inline(always)]
fn name_bit(name: &str) -> u64 {
    let letter = name.as_bytes().first().map_or(0, |first| first | LOWER_CASE_BIT);
    1 << ((name.len() + 5 * usize::from(letter)) % 64)
}

/// Rejects other protocols by their first byte, because they may never send a line end.
fn check_first_byte(rest: &[u8]) -> Result<(), Problem> {
    match rest.first() {
        None | Some(b'\r' | b'\n') => Ok(()),
        Some(byte) if is_token_byte(*byte) => Ok(()),
        Some(&TLS_HANDSHAKE) => Err(Problem::bad_request(
            "tls-not-supported",
            "this port speaks plain HTTP, not TLS; use http:// instead of https://",
        )),
        Some(_) => Err(malformed("this is not an HTTP request")),
    }
}

/// Checks the version as soon as the request line is complete: no headers follow an HTTP/0.9 request or the
/// HTTP/2 preface.
fn check_version(line: &[u8]) -> Result<(), Problem> {
    if line.ends_with(b" HTTP/1.1") {
        return Ok(());
    }
    let version = line.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
    if version == b"HTTP/1.1" || version == b"HTTP/1.0" {
        return Ok(());
    }

    let is_version = matches!(version.strip_prefix(b"HTTP/"), Some([b'0'..=b'9', ..]));
    if is_version {
        let detail = "this server speaks HTTP/1.1 and HTTP/1.0 only; with curl use --http1.1";
        return Err(Problem::new(Status::HTTP_VERSION_NOT_SUPPORTED, "http-version", detail));
    }
    Err(malformed("the request line does not end with HTTP/1.1 or HTTP/1.0"))
}

impl<'h, 'b> RequestHead<'h, 'b> {
    /// Parses a complete head.
    ///
    /// # Errors
    /// The head is malformed or has too many headers.
    pub fn parse(bytes: &'b [u8], slots: &'h mut HeaderSlots<'b>) -> Result<RequestHead<'h, 'b>, Problem> {
        let mut request = httparse::Request::new(&mut []);
        match request.parse_with_uninit_headers(bytes, slots) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) => return Err(malformed("the request's head is incomplete")),
            Err(error) => return Err(explain(error)),
        }

        let (Some(method), Some(target), Some(minor)) = (request.method, request.path, request.version)
        else {
            return Err(malformed("the request line is incomplete"));
        };
        let headers: &[httparse::Header<'_>] = request.headers;
        let name_bits = headers.iter().fold(0, |bits, header| bits | name_bit(header.name));
        Ok(RequestHead { method, target, is_http_10: minor == 0, headers, name_bits })
    }

    /// The values of all header lines with this name, which must consist of `a` to `z`, digits and dashes.
    #[inline(always)]
    pub fn values(&self, name: &'static str) -> impl Iterator<Item = &'b [u8]> {
        let candidates = if self.name_bits & name_bit(name) == 0 { &[] } else { self.headers };
        candidates.iter().filter(move |header| is_name(header.name, name)).map(|header| header.value)
    }

    /// The elements of a comma-separated list that may be spread over several lines, without empty elements
    /// (RFC 9110, section 5.6.1). Not for lists with quoted strings.
    #[inline(always)]
    pub fn members(&self, name: &'static str) -> impl Iterator<Item = &'b [u8]> {
        self.values(name)
            .flat_map(|value| value.split(|byte| *byte == b','))
            .map(<[u8]>::trim_ascii)
            .filter(|member| !member.is_empty())
    }

    /// The value of a header that may be given once.
    ///
    /// # Errors
    /// The header is given more than once.
    #[inline(always)]
    pub(crate) fn single(&self, name: &'static str) -> Result<Option<&'b [u8]>, Problem> {
        let mut values = self.values(name);
        let first = values.next();
        let second = values.next();
        if second.is_some() {
            return Err(repeated(name));
        }
        Ok(first)
    }
}

#[cold]
fn repeated(name: &str) -> Problem {
    malformed(format!("the header {name} is given more than once"))
}

/// A 400 for a request that violates the HTTP syntax.
pub(crate) fn malformed(detail: impl Into<std::borrow::Cow<'static, str>>) -> Problem {
    Problem::bad_request("malformed-request", detail)
}

/// Whether the byte may be part of an HTTP token, such as a method or a header name (RFC 9110, section
/// 5.6.2).
#[must_use]
pub(crate) fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

fn explain(error: httparse::Error) -> Problem {
    match error {
        httparse::Error::TooManyHeaders => Problem::new(
            Status::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "headers-too-large",
            format!("the request has more than {REQUEST_HEADERS_MAX} headers"),
        ),
        httparse::Error::HeaderName => malformed(
            "a header's name is malformed: no white space before the colon, no line may begin with white \
             space",
        ),
        httparse::Error::HeaderValue => {
            malformed("a header's value contains a control character or does not end with CR LF")
        }
        httparse::Error::NewLine => malformed("a line of the request's head does not end with CR LF"),
        httparse::Error::Token | httparse::Error::Version | httparse::Error::Status => {
            malformed("the request line is malformed; it is METHOD, one space, target, one space, HTTP/1.1")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_equal_only_apart_from_their_case() {
        for given in (0..=u8::MAX).filter(|byte| is_token_byte(*byte)) {
            for wanted in (b'a'..=b'z').chain(b'0'..=b'9').chain(*b"-") {
                let [given, wanted] = [given, wanted].map(|byte| format!("{}x", char::from(byte)));
                let is_equal = given.eq_ignore_ascii_case(&wanted);
                assert_eq!(is_name(&given, &wanted), is_equal, "{given} and {wanted}");
                assert!(!is_equal || name_bit(&given) == name_bit(&wanted));
            }
        }
        assert!(!is_name("hosts", "host") && !is_name("hos", "host"));
    }
}
