//! HTTP answers as a client sees them, and their parser.

use std::io::{self, ErrorKind};

/// A complete answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The header fields in their order.
    pub headers: Vec<(String, String)>,
    /// The body, without its framing.
    pub body: Vec<u8>,
}

impl Answer {
    /// The first field with this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(field, _)| field.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// `Keva-Revision`: the Raft index that the answer reflects.
    pub fn revision(&self) -> Option<u64> {
        self.header("Keva-Revision")?.parse().ok()
    }

    /// `ETag`: the Raft index of the write that gave the key its value.
    pub fn etag(&self) -> Option<u64> {
        self.header("ETag")?.trim_start_matches("W/").strip_prefix('"')?.strip_suffix('"')?.parse().ok()
    }

    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }
}

/// Takes one complete answer from the front of `bytes`, `None` when there is none yet. An answer to `HEAD` has no body,
/// whatever its header fields say (RFC 9112, section 6.3).
pub fn take_answer(bytes: &mut Vec<u8>, is_head: bool) -> io::Result<Option<Answer>> {
    let mut fields = [httparse::EMPTY_HEADER; 64];
    let mut head = httparse::Response::new(&mut fields);
    let httparse::Status::Complete(start) = head.parse(bytes).map_err(malformed)? else { return Ok(None) };
    let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
    let headers = head.headers.iter().map(|field| (field.name.to_owned(), text(field.value))).collect();
    let mut answer = Answer { status: head.code.expect("the head is complete"), headers, body: Vec::new() };
    let length = if is_head || matches!(answer.status, 204 | 304) {
        Some(0)
    } else if answer.header("Transfer-Encoding") == Some("chunked") {
        parse_chunks(&bytes[start..], &mut answer.body)?
    } else {
        let length: usize = answer.header("Content-Length").unwrap_or_default().parse().map_err(malformed)?;
        let body = bytes.get(start..start + length);
        answer.body = body.unwrap_or_default().to_vec();
        body.map(<[u8]>::len)
    };
    let Some(length) = length else { return Ok(None) };
    bytes.drain(..start + length);
    Ok(Some(answer))
}

/// Takes a chunked body apart. Returns how many bytes it had, framing included, or `None` when it is not complete.
fn parse_chunks(bytes: &[u8], body: &mut Vec<u8>) -> io::Result<Option<usize>> {
    let mut position = 0;
    loop {
        let (digits, size) = match httparse::parse_chunk_size(&bytes[position..]) {
            Ok(httparse::Status::Complete(parsed)) => parsed,
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(_) => return Err(malformed("bad chunk size")),
        };
        let size = usize::try_from(size).map_err(malformed)?;
        let start = position + digits;
        let end = start + size;
        if bytes.len() < end + 2 {
            return Ok(None);
        }
        if &bytes[end..end + 2] != b"\r\n" {
            return Err(malformed("no line end after a chunk"));
        }
        body.extend_from_slice(&bytes[start..end]);
        position = end + 2;
        if size == 0 {
            return Ok(Some(position));
        }
    }
}

fn malformed(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("malformed answer: {error}"))
}
