//! The body of a request: where it ends, and its bytes without the chunked coding (RFC 9112, sections 6 and 7.1).

use crate::http::framing::BodyLength;
use crate::http::head::{is_token_byte, malformed};
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::limits::{CHUNK_EXTENSION_BYTES_MAX, CHUNK_LINE_BYTES_MAX, TRAILER_BYTES_MAX};

/// Memory taken for a body before its bytes come, in bytes: a client that only announces much must not cost much.
const RESERVE_BYTES: usize = 16 << 10;

/// Takes the bytes of one body out of the input.
#[derive(Debug)]
pub struct BodyDecoder {
    state: State,
    /// Longest body, in bytes.
    limit: u64,
    /// Bytes of the body so far, announced ones of the current chunk included.
    total: u64,
    /// Bytes that are missing, of the body or of the current chunk. While the size of a chunk is read, that size.
    left: u64,
    /// Bytes of the line before a chunk so far.
    line: usize,
    extension_bytes: usize,
    trailer_bytes: usize,
    /// Whether to keep the bytes, or only to find the end.
    keeps: bool,
    bytes: Vec<u8>,
}

/// Where in the body the decoder is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// In a body with a known length.
    Plain,
    /// In the digits of a chunk's size.
    Size,
    /// In the white space between a chunk's size and its extensions.
    SizeSpace,
    /// In a chunk's extensions.
    Extension,
    /// Behind the CR of a chunk's size.
    SizeLf,
    /// In a chunk.
    Data,
    /// Behind a chunk's bytes.
    DataCr,
    DataLf,
    /// At the beginning of a trailer, or of the empty line that ends the body.
    TrailerStart,
    TrailerName,
    TrailerValue,
    TrailerLf,
    /// Behind the CR of the empty line.
    EndLf,
    Done,
}

impl BodyDecoder {
    /// A decoder for a body of at most `limit` bytes; `keeps` says whether the bytes are wanted.
    ///
    /// # Errors
    /// The announced length is above the limit.
    pub fn new(length: BodyLength, limit: usize, keeps: bool) -> Result<BodyDecoder, Problem> {
        let limit = limit as u64;
        let (state, left) = match length {
            BodyLength::None | BodyLength::Bytes(0) => (State::Done, 0),
            BodyLength::Bytes(count) if count > limit => return Err(too_large(limit)),
            BodyLength::Bytes(count) => (State::Plain, count),
            BodyLength::Chunked => (State::Size, 0),
        };
        let (line, extension_bytes, trailer_bytes) = (0, 0, 0);
        let (total, bytes) = (left, Vec::new());
        Ok(BodyDecoder { state, limit, total, left, line, extension_bytes, trailer_bytes, keeps, bytes })
    }

    /// Whether the end was found.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.state == State::Done
    }

    /// Memory held for the body, in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// The body's bytes, if they were to be kept.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Takes bytes from the front of `input` and says how many; the rest belongs to the next request.
    ///
    /// # Errors
    /// The body is malformed or too large. The connection must be closed.
    pub fn decode(&mut self, input: &[u8]) -> Result<usize, Problem> {
        let mut used = 0;
        while used < input.len() && self.state != State::Done {
            if matches!(self.state, State::Plain | State::Data) {
                used += self.take(&input[used..]);
            } else {
                self.state = self.step(input[used])?;
                used += 1;
            }
        }
        Ok(used)
    }

    /// Takes content, and says how much.
    fn take(&mut self, input: &[u8]) -> usize {
        let count = usize::try_from(self.left).map_or(input.len(), |left| left.min(input.len()));
        if self.keeps {
            self.reserve(count);
            self.bytes.extend_from_slice(&input[..count]);
        }
        self.left -= count as u64;
        if self.left == 0 {
            self.state = if self.state == State::Plain { State::Done } else { State::DataCr };
        }
        count
    }

    /// Doubles, but never beyond what was announced.
    fn reserve(&mut self, count: usize) {
        let needed = self.bytes.len() + count;
        if needed > self.bytes.capacity() {
            let announced = usize::try_from(self.total).unwrap_or(usize::MAX);
            let wanted = announced.min((2 * self.bytes.capacity()).max(RESERVE_BYTES)).max(needed);
            self.bytes.reserve_exact(wanted - self.bytes.len());
        }
    }

    /// One byte of the chunked coding.
    fn step(&mut self, byte: u8) -> Result<State, Problem> {
        match (self.state, byte) {
            (State::Size, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => self.add_digit(byte),
            (State::Size, b'\r') if self.line > 0 => Ok(State::SizeLf),
            (State::Size | State::SizeSpace, b';') if self.line > 0 => self.add_extension(),
            (State::Size | State::SizeSpace, b' ' | b'\t') if self.line > 0 => {
                self.add_to_line().map(|()| State::SizeSpace)
            }
            (State::Size | State::SizeSpace, _) => {
                Err(malformed("the size of a chunk is not a hexadecimal number"))
            }
            (State::Extension, b'\r') => Ok(State::SizeLf),
            (State::Extension, b'\t' | b' '..=b'~' | 0x80..) => self.add_extension(),
            (State::Extension, _) => {
                Err(malformed("a chunk's extension contains a control character or ends with LF alone"))
            }
            (State::SizeLf, b'\n') => self.begin_chunk(),
            (State::DataCr, b'\r') => Ok(State::DataLf),
            (State::DataCr, _) => Err(malformed("a chunk is longer than its size says")),
            (State::DataLf, b'\n') => {
                self.line = 0;
                Ok(State::Size)
            }
            (State::TrailerStart | State::TrailerName | State::TrailerValue | State::TrailerLf, byte) => {
                self.step_trailer(byte)
            }
            (State::EndLf, b'\n') => Ok(State::Done),
            _ => Err(malformed(LF_MISSING)),
        }
    }

    fn add_digit(&mut self, byte: u8) -> Result<State, Problem> {
        // Sixteen digits are 64 bits: the shift below loses nothing.
        if self.line == 16 {
            return Err(malformed("the size of a chunk has more than 16 digits"));
        }
        let digit = char::from(byte).to_digit(16).expect("the caller has looked");
        self.left = self.left << 4 | u64::from(digit);
        self.line += 1;
        Ok(State::Size)
    }

    fn add_extension(&mut self) -> Result<State, Problem> {
        self.extension_bytes += 1;
        if self.extension_bytes > CHUNK_EXTENSION_BYTES_MAX {
            return Err(malformed(format!(
                "the body has more than {CHUNK_EXTENSION_BYTES_MAX} bytes of extensions"
            )));
        }
        self.add_to_line().map(|()| State::Extension)
    }

    fn add_to_line(&mut self) -> Result<(), Problem> {
        if self.line == CHUNK_LINE_BYTES_MAX {
            return Err(malformed(format!(
                "the line before a chunk is longer than {CHUNK_LINE_BYTES_MAX} bytes"
            )));
        }
        self.line += 1;
        Ok(())
    }

    fn begin_chunk(&mut self) -> Result<State, Problem> {
        if self.left == 0 {
            return Ok(State::TrailerStart);
        }
        // At most `limit` so far, so the difference cannot be negative.
        if self.left > self.limit - self.total {
            return Err(too_large(self.limit));
        }
        self.total += self.left;
        Ok(State::Data)
    }

    /// Trailers are checked like headers and thrown away.
    fn step_trailer(&mut self, byte: u8) -> Result<State, Problem> {
        self.trailer_bytes += 1;
        if self.trailer_bytes > TRAILER_BYTES_MAX {
            let detail = format!("the body's trailers are longer than {TRAILER_BYTES_MAX} bytes");
            return Err(Problem::new(Status::REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large", detail));
        }
        match (self.state, byte) {
            (State::TrailerStart, b'\r') => Ok(State::EndLf),
            (State::TrailerStart | State::TrailerName, byte) if is_token_byte(byte) => Ok(State::TrailerName),
            (State::TrailerName, b':') => Ok(State::TrailerValue),
            (State::TrailerValue, b'\r') => Ok(State::TrailerLf),
            (State::TrailerValue, b'\t' | b' '..=b'~' | 0x80..) => Ok(State::TrailerValue),
            (State::TrailerLf, b'\n') => Ok(State::TrailerStart),
            (State::TrailerLf, _) => Err(malformed(LF_MISSING)),
            _ => Err(malformed("a trailer after the body is malformed")),
        }
    }
}

const LF_MISSING: &str = "a CR in the chunked body is not followed by LF";

fn too_large(limit: u64) -> Problem {
    Problem::new(
        Status::CONTENT_TOO_LARGE,
        "value-too-large",
        format!("the body is longer than {limit} bytes, the most that this server takes"),
    )
}
