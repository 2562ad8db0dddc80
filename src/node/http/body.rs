//! Decodes request bodies, with a known length or chunked (RFC 9112, sections 6 and 7.1).

use crate::node::http::framing::BodyLength;
use crate::node::http::head::{is_token_byte, malformed};
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;

/// Longest chunk-size line including extensions, in bytes.
pub(crate) const CHUNK_LINE_BYTES_MAX: usize = 256;
/// The maximum number of bytes of chunk extensions in one body. They do not count as body, so they need their own
/// limit.
pub(crate) const CHUNK_EXTENSION_BYTES_MAX: usize = 16 << 10;
/// The maximum number of bytes of trailers after one body. They do not count as body, so they need their own limit.
pub(crate) const TRAILER_BYTES_MAX: usize = 4 << 10;

/// The initial size of a body's buffer. It is small, so that a client cannot use up memory by announcing a large body
/// without sending it.
const RESERVE_BYTES: usize = 2 << 10;

/// Decodes one body incrementally.
#[derive(Debug)]
pub(crate) struct BodyDecoder {
    state: BodyState,
    /// The maximum size of the body, in bytes.
    limit: u64,
    /// The size of the body so far, including the announced size of the current chunk.
    total: u64,
    /// Bytes still to come in the body or the current chunk. While a chunk size is parsed, its value so far.
    left: u64,
    /// Bytes read of the current chunk-size line.
    line: usize,
    extension_bytes: usize,
    trailer_bytes: usize,
    /// Whether to keep the bytes or to skip them.
    keeps_bytes: bool,
    bytes: Vec<u8>,
}

/// The decoder's position in the body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BodyState {
    /// In a body with a known length.
    Plain,
    /// In the digits of a chunk's size.
    Size,
    /// In the white space between a chunk's size and its extensions.
    SizeSpace,
    /// In a chunk's extensions.
    Extension,
    /// After the CR of a chunk's size.
    SizeLf,
    /// In a chunk.
    Data,
    /// After a chunk's bytes.
    DataCr,
    DataLf,
    /// At the beginning of a trailer, or of the empty line that ends the body.
    TrailerStart,
    TrailerName,
    TrailerValue,
    TrailerLf,
    /// After the CR of the empty line.
    EndLf,
    Done,
}

impl BodyDecoder {
    /// A decoder for a body of at most `limit` bytes; `keeps_bytes` says whether the bytes are kept.
    ///
    /// # Errors
    /// The announced length is above the limit.
    pub(crate) fn new(length: BodyLength, limit: usize, keeps_bytes: bool) -> Result<BodyDecoder, Problem> {
        let limit = limit as u64;
        let (state, left) = match length {
            BodyLength::None | BodyLength::Bytes(0) => (BodyState::Done, 0),
            BodyLength::Bytes(count) if count > limit => return Err(too_large(limit)),
            BodyLength::Bytes(count) => (BodyState::Plain, count),
            BodyLength::Chunked => (BodyState::Size, 0),
        };

        Ok(BodyDecoder {
            state,
            limit,
            total: left,
            left,
            line: 0,
            extension_bytes: 0,
            trailer_bytes: 0,
            keeps_bytes,
            bytes: Vec::new(),
        })
    }

    /// Whether the whole body was read.
    #[must_use]
    pub(crate) fn is_complete(&self) -> bool {
        self.state == BodyState::Done
    }

    /// The body, if it has a known length, and `input` begins with all of it. It then needs no decoding.
    #[inline]
    pub(crate) fn whole_in<'a>(&self, input: &'a [u8]) -> Option<&'a [u8]> {
        if matches!(self.state, BodyState::Plain | BodyState::Done) { input.get(..self.left()) } else { None }
    }

    /// Memory used for the body, in bytes.
    #[must_use]
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Bytes still to come in the body or the current chunk.
    pub(crate) fn left(&self) -> usize {
        usize::try_from(self.left).unwrap_or(usize::MAX)
    }

    /// The size of the body as far as the client has announced it, in bytes.
    pub(crate) fn announced(&self) -> u64 {
        self.total
    }

    /// The body's bytes. Empty if the decoder skipped them.
    #[must_use]
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Consumes bytes from the start of `input` and returns their number. The rest belongs to the next
    /// request.
    ///
    /// # Errors
    /// The body is malformed or too large. The connection must be closed.
    pub(crate) fn decode(&mut self, input: &[u8]) -> Result<usize, Problem> {
        let mut used = 0;
        while used < input.len() && self.state != BodyState::Done {
            if matches!(self.state, BodyState::Plain | BodyState::Data) {
                used += self.take(&input[used..]);
            } else {
                self.state = self.step(input[used])?;
                used += 1;
            }
        }
        Ok(used)
    }

    /// Consumes content bytes and returns their number.
    fn take(&mut self, input: &[u8]) -> usize {
        let count = self.left().min(input.len());
        if self.keeps_bytes {
            self.reserve(count);
            self.bytes.extend_from_slice(&input[..count]);
        }

        self.left -= count as u64;
        if self.left == 0 {
            self.state = if self.state == BodyState::Plain { BodyState::Done } else { BodyState::DataCr };
        }
        count
    }

    /// Doubles the buffer, but never beyond the announced size.
    fn reserve(&mut self, count: usize) {
        let needed = self.bytes.len() + count;
        if needed > self.bytes.capacity() {
            let announced = usize::try_from(self.total).unwrap_or(usize::MAX);
            let doubled = (2 * self.bytes.capacity()).max(RESERVE_BYTES);
            let wanted = doubled.min(announced).max(needed);
            self.bytes.reserve_exact(wanted - self.bytes.len());
        }
    }

    /// Processes one byte of the chunk framing.
    fn step(&mut self, byte: u8) -> Result<BodyState, Problem> {
        match (self.state, byte) {
            (BodyState::Size, b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => self.add_digit(byte),
            (BodyState::Size, b'\r') if self.line > 0 => Ok(BodyState::SizeLf),
            (BodyState::Size | BodyState::SizeSpace, b';') if self.line > 0 => self.add_extension(),
            (BodyState::Size | BodyState::SizeSpace, b' ' | b'\t') if self.line > 0 => {
                self.add_to_line()?;
                Ok(BodyState::SizeSpace)
            }
            (BodyState::Size | BodyState::SizeSpace, _) => {
                Err(malformed("a chunk size is not a hexadecimal number"))
            }
            (BodyState::Extension, b'\r') => Ok(BodyState::SizeLf),
            (BodyState::Extension, b'\t' | b' '..=b'~' | 0x80..) => self.add_extension(),
            (BodyState::Extension, _) => {
                Err(malformed("a chunk extension has a control character or a bare LF"))
            }
            (BodyState::SizeLf, b'\n') => self.begin_chunk(),
            (BodyState::DataCr, b'\r') => Ok(BodyState::DataLf),
            (BodyState::DataCr, _) => Err(malformed("a chunk is longer than its size says")),
            (BodyState::DataLf, b'\n') => {
                self.line = 0;
                Ok(BodyState::Size)
            }
            (
                BodyState::TrailerStart
                | BodyState::TrailerName
                | BodyState::TrailerValue
                | BodyState::TrailerLf,
                byte,
            ) => self.step_trailer(byte),
            (BodyState::EndLf, b'\n') => Ok(BodyState::Done),
            _ => Err(malformed(LF_MISSING)),
        }
    }

    fn add_digit(&mut self, byte: u8) -> Result<BodyState, Problem> {
        // Sixteen digits are 64 bits: the shift below loses nothing.
        if self.line == 16 {
            return Err(malformed("the size of a chunk has more than 16 digits"));
        }

        let digit = char::from(byte).to_digit(16).expect("the caller matched a hex digit");
        self.left = self.left << 4 | u64::from(digit);
        self.line += 1;
        Ok(BodyState::Size)
    }

    fn add_extension(&mut self) -> Result<BodyState, Problem> {
        self.extension_bytes += 1;
        if self.extension_bytes > CHUNK_EXTENSION_BYTES_MAX {
            return Err(malformed(format!("the chunk extensions exceed {CHUNK_EXTENSION_BYTES_MAX} bytes")));
        }
        self.add_to_line()?;
        Ok(BodyState::Extension)
    }

    fn add_to_line(&mut self) -> Result<(), Problem> {
        if self.line == CHUNK_LINE_BYTES_MAX {
            return Err(malformed(format!("a chunk-size line is longer than {CHUNK_LINE_BYTES_MAX} bytes")));
        }
        self.line += 1;
        Ok(())
    }

    fn begin_chunk(&mut self) -> Result<BodyState, Problem> {
        if self.left == 0 {
            return Ok(BodyState::TrailerStart);
        }
        // `total` is at most `limit`, so this cannot underflow.
        if self.left > self.limit - self.total {
            return Err(too_large(self.limit));
        }
        self.total += self.left;
        Ok(BodyState::Data)
    }

    /// Trailers are validated like headers and then discarded.
    fn step_trailer(&mut self, byte: u8) -> Result<BodyState, Problem> {
        self.trailer_bytes += 1;
        if self.trailer_bytes > TRAILER_BYTES_MAX {
            let detail = format!("the body's trailers are longer than {TRAILER_BYTES_MAX} bytes");
            return Err(Problem::new(Status::REQUEST_HEADER_FIELDS_TOO_LARGE, "headers-too-large", detail));
        }

        match (self.state, byte) {
            (BodyState::TrailerStart, b'\r') => Ok(BodyState::EndLf),
            (BodyState::TrailerStart | BodyState::TrailerName, byte) if is_token_byte(byte) => {
                Ok(BodyState::TrailerName)
            }
            (BodyState::TrailerName, b':') => Ok(BodyState::TrailerValue),
            (BodyState::TrailerValue, b'\r') => Ok(BodyState::TrailerLf),
            (BodyState::TrailerValue, b'\t' | b' '..=b'~' | 0x80..) => Ok(BodyState::TrailerValue),
            (BodyState::TrailerLf, b'\n') => Ok(BodyState::TrailerStart),
            (BodyState::TrailerLf, _) => Err(malformed(LF_MISSING)),
            _ => Err(malformed("a trailer after the body is malformed")),
        }
    }
}

const LF_MISSING: &str = "a CR in the chunked body is not followed by LF";

fn too_large(limit: u64) -> Problem {
    let detail = format!(
        "the body is longer than {limit} bytes, the limit for this request; split a transaction, and for a value raise \
         max_value_size in keva.toml"
    );
    Problem::new(Status::CONTENT_TOO_LARGE, "value-too-large", detail)
}
