//! The encoding of messages on a link.
//!
//! ```text
//!  0     4        8            12
//!  | len | crc    | header_len | header          | tail                       |
//!          crc: CRC-32C over len, header_len and header; len: bytes of header and tail
//! ```
//!
//! All numbers are little-endian `u32`. The header is the envelope. Frequent messages have a short form
//! (`short_header.rs`), and the others are MessagePack with field names. Bulk data (log entries, forwarded payloads,
//! snapshot chunks) goes into the tail unchanged, so that no encoder copies it. Entries have their own checksums.
//! Payloads and chunks get one each: `| len | crc | payload |`.
//!
//! The decoder trusts nothing. It checks lengths before it allocates, rejects extra bytes in the header and
//! unexpected tails, and verifies each entry.

use std::sync::Arc;

use arrayvec::ArrayVec;
use serde::Serialize;

use crate::common::limits::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES_MAX, PAYLOAD_BYTES_MAX, SNAPSHOT_CHUNK_BYTES, WRITES_IN_FLIGHT_MAX,
};
use crate::common::util::bytes::u32_at;
use crate::common::util::pack::unpack_compact;
use crate::node::peer::send_queue::{SEND_SLICE_BYTES, SendQueue};
use crate::node::peer::short_header::{decode_short_header, encode_short_header, is_short_header};
use crate::node::raft::entry::{Entries, EntryError};
use crate::node::raft::message::{Envelope, Message};
use crate::node::raft::types::NodeId;

/// Bytes before a frame's header.
pub const FRAME_PREFIX_BYTES: usize = 12;
const PAYLOAD_PREFIX_BYTES: usize = 8;
/// The maximum number of bytes of a frame's length fields and header that are copied into one buffer, so that a single
/// call computes their checksum. This is enough for any header in the short form.
const JOINED_CRC_BYTES_MAX: usize = 64;

/// Why bytes are not a valid frame. The link must be closed, because the start of the next frame is unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// The frame or its header is longer than allowed, or the header is longer than the frame.
    #[error("a frame of {len} bytes with a header of {header_len} bytes is over the limit")]
    Length {
        /// The length field.
        len: usize,
        /// The header's length field.
        header_len: usize,
    },
    /// The header's checksum does not match.
    #[error("a frame's checksum does not match")]
    Checksum,
    /// The header is not an envelope: it was written by a newer Keva, or is damaged.
    #[error("a frame's header cannot be read: {0}")]
    Header(String),
    /// The frame has a tail, but its kind of message has none.
    #[error("a frame has unexpected bytes after its message")]
    UnexpectedTail,
    /// The entries in the tail are invalid.
    #[error("a frame contains invalid entries: {0}")]
    Entries(EntryError),
    /// The payloads in the tail are invalid.
    #[error("a frame contains invalid forwarded payloads")]
    Payloads,
}

/// Appends the frame of `envelope` to `out`.
///
/// # Panics
/// If the message exceeds [`FRAME_BYTES_MAX`]. The code that builds a batch limits its size.
pub fn encode_frame(envelope: &Envelope, out: &mut Vec<u8>) {
    let start = out.len();
    let header_len = encode_header(envelope, out);
    encode_tail(&envelope.message, out);
    fill_prefix(&mut out[start..], header_len, 0);
}

/// Like [`encode_frame`], but a large tail is queued without a copy.
pub(super) fn queue_frame(mut envelope: Envelope, queue: &mut SendQueue) {
    let out = queue.tail();
    let Some(shared) = take_large_tail(&mut envelope.message) else {
        return encode_frame(&envelope, out);
    };

    let start = out.len();
    let header_len = encode_header(&envelope, out);
    if matches!(envelope.message, Message::Forward { .. }) {
        encode_payload_prefix(&shared, out);
    }
    fill_prefix(&mut out[start..], header_len, shared.len());
    queue.share(shared);
}

/// The message's entries or its only payload, if they are large.
fn take_large_tail(message: &mut Message) -> Option<Arc<Vec<u8>>> {
    match message {
        Message::AppendEntries { entries, .. } if entries.as_bytes().len() > SEND_SLICE_BYTES => {
            Some(std::mem::take(entries).into_shared_bytes())
        }
        Message::Forward { payloads } if payloads.len() == 1 && payloads[0].len() > SEND_SLICE_BYTES => {
            payloads.pop().map(Arc::new)
        }
        _ => None,
    }
}

/// Appends an empty prefix and the header. Returns the header's length.
fn encode_header(envelope: &Envelope, out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; FRAME_PREFIX_BYTES]);
    let start = out.len();
    let is_encoded = encode_short_header(envelope, out);
    if !is_encoded {
        let mut serializer = rmp_serde::Serializer::new(&mut *out).with_struct_map();
        envelope.serialize(&mut serializer).expect("an envelope can always be encoded into a Vec");
    }
    out.len() - start
}

/// Writes the lengths and the checksum at the start of a frame. The frame's last `shared_len` bytes are not in `frame`,
/// because they are queued separately without a copy.
fn fill_prefix(frame: &mut [u8], header_len: usize, shared_len: usize) {
    let len = frame.len() - FRAME_PREFIX_BYTES + shared_len;
    assert!(
        len <= FRAME_BYTES_MAX && header_len <= FRAME_HEADER_BYTES_MAX,
        "a message of {len} bytes ({header_len} of them header) does not fit in a frame"
    );

    frame[..4].copy_from_slice(&(len as u32).to_le_bytes());
    frame[8..12].copy_from_slice(&(header_len as u32).to_le_bytes());
    let crc = frame_crc(&frame[..4], &frame[8..FRAME_PREFIX_BYTES + header_len]);
    frame[4..8].copy_from_slice(&crc.to_le_bytes());
}

fn frame_crc(len: &[u8], header_len_and_header: &[u8]) -> u32 {
    // For so few bytes, a second call of the checksum costs more than a copy.
    if len.len() + header_len_and_header.len() <= JOINED_CRC_BYTES_MAX {
        let mut covered = ArrayVec::<u8, JOINED_CRC_BYTES_MAX>::new();
        for part in [len, header_len_and_header] {
            covered.try_extend_from_slice(part).expect("both parts fit");
        }
        return crc32c::crc32c(&covered);
    }
    crc32c::crc32c_append(crc32c::crc32c(len), header_len_and_header)
}

/// Appends the fields that the header leaves out.
fn encode_tail(message: &Message, out: &mut Vec<u8>) {
    match message {
        Message::AppendEntries { entries, .. } => out.extend_from_slice(entries.as_bytes()),
        Message::Forward { payloads } | Message::AppendAbridged { parts: payloads, .. } => {
            for payload in payloads {
                encode_payload(payload, out);
            }
        }
        Message::Renew { payload } => encode_payload(payload, out),
        Message::InstallSnapshot { chunk, .. } if chunk.is_empty() => {}
        Message::InstallSnapshot { chunk, .. } => encode_payload(chunk, out),
        _ => {}
    }
}

fn decode_tail(message: &mut Message, tail: &[u8]) -> Result<(), FrameError> {
    match message {
        Message::AppendEntries { entries, .. } => {
            *entries = Entries::decode(tail.to_vec()).map_err(FrameError::Entries)?;
        }
        Message::Forward { payloads } | Message::AppendAbridged { parts: payloads, .. } => {
            *payloads = decode_payloads(tail)?;
        }
        Message::Renew { payload } => {
            [*payload] = decode_payloads(tail)?.try_into().map_err(|_| FrameError::Payloads)?;
        }
        Message::InstallSnapshot { chunk, .. } => {
            let mut payloads = decode_payloads(tail)?;
            let is_too_long = payloads.first().is_some_and(|chunk| chunk.len() > SNAPSHOT_CHUNK_BYTES);
            if payloads.len() > 1 || is_too_long {
                return Err(FrameError::Payloads);
            }
            *chunk = payloads.pop().unwrap_or_default();
        }
        _ if tail.is_empty() => {}
        _ => return Err(FrameError::UnexpectedTail),
    }
    Ok(())
}

fn encode_payload(payload: &[u8], out: &mut Vec<u8>) {
    encode_payload_prefix(payload, out);
    out.extend_from_slice(payload);
}

fn encode_payload_prefix(payload: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    out.extend_from_slice(&crc32c::crc32c(payload).to_le_bytes());
}

/// Decodes payloads, and checks their count, sizes and checksums.
fn decode_payloads(mut rest: &[u8]) -> Result<Vec<Vec<u8>>, FrameError> {
    let mut payloads = Vec::new();
    while !rest.is_empty() {
        if rest.len() < PAYLOAD_PREFIX_BYTES {
            return Err(FrameError::Payloads);
        }
        let len = u32_at(rest, 0) as usize;
        let crc = u32_at(rest, 4);
        if len > PAYLOAD_BYTES_MAX || payloads.len() == WRITES_IN_FLIGHT_MAX {
            return Err(FrameError::Payloads);
        }

        let end = PAYLOAD_PREFIX_BYTES + len;
        let payload = rest.get(PAYLOAD_PREFIX_BYTES..end).ok_or(FrameError::Payloads)?;
        if crc32c::crc32c(payload) != crc {
            return Err(FrameError::Payloads);
        }
        payloads.push(payload.to_vec());
        rest = &rest[end..];
    }
    Ok(payloads)
}

/// Decodes the frame at the start of `bytes`, which came on a link between `from` and `to`. Returns the
/// message and the frame's length, or `None` if the frame is incomplete.
///
/// # Errors
/// If the bytes cannot be the start of a valid frame. The link must then be closed.
pub fn decode_frame(bytes: &[u8], from: NodeId, to: NodeId) -> Result<Option<(Envelope, usize)>, FrameError> {
    if bytes.len() < FRAME_PREFIX_BYTES {
        return Ok(None);
    }
    let len = u32_at(bytes, 0) as usize;
    let crc = u32_at(bytes, 4);
    let header_len = u32_at(bytes, 8) as usize;
    let is_over_limit = len > FRAME_BYTES_MAX || header_len > FRAME_HEADER_BYTES_MAX;
    if is_over_limit || header_len > len {
        return Err(FrameError::Length { len, header_len });
    }

    let header_end = FRAME_PREFIX_BYTES + header_len;
    let Some(header) = bytes.get(FRAME_PREFIX_BYTES..header_end) else { return Ok(None) };
    if frame_crc(&bytes[..4], &bytes[8..header_end]) != crc {
        return Err(FrameError::Checksum);
    }

    let end = FRAME_PREFIX_BYTES + len;
    let Some(tail) = bytes.get(header_end..end) else { return Ok(None) };
    let mut envelope = decode_header(header, from, to)?;
    decode_tail(&mut envelope.message, tail)?;
    Ok(Some((envelope, end)))
}

fn decode_header(header: &[u8], from: NodeId, to: NodeId) -> Result<Envelope, FrameError> {
    if is_short_header(header) {
        let decoded = decode_short_header(header, from, to);
        return decoded.ok_or_else(|| FrameError::Header("it is no valid short header".into()));
    }

    let decoded = unpack_compact(header).map_err(|error| FrameError::Header(error.to_string()))?;
    decoded.ok_or_else(|| FrameError::Header("it has trailing bytes".into()))
}
