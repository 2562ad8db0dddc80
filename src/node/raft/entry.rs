//! The encoding of a log entry. Proposals, peer frames and records on disk all use the same bytes.
//!
//! ```text
//!  0        4        8               16              24   25   26     28       32
//!  | crc    | len    | index         | term          |kind|flag|version| zero  | payload: len bytes |
//! ```
//!
//! All numbers are little-endian. `crc` is the CRC-32C of everything after it, header and payload. It is
//! computed once, when the entry is created, and verified whenever the bytes are read from a disk or the
//! network. So corruption anywhere on the way is detected before the entry is stored, sent or applied.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::common::limits::{COUNTER_MAX, PAYLOAD_BYTES_MAX};
use crate::common::util::bytes::{u32_at, u64_at};
use crate::node::raft::types::{EntryId, Index, Term};

/// The size of an entry's header, in bytes.
pub const ENTRY_HEADER_BYTES: usize = 32;

const VERSION: u16 = 1;

/// The kind of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// The empty entry that a new leader appends (paper, section 8).
    NoOp = 1,
    /// A command for the state machine.
    Command = 2,
    /// A cluster configuration: see [`members`](crate::node::raft::members). The first entry of a log is of this
    /// kind.
    Configuration = 3,
}

/// A validated view of one encoded entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    bytes: &'a [u8],
}

/// Why bytes are not a valid entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EntryError {
    /// The bytes are shorter than the header, or than the length in the header.
    #[error("the entry is truncated")]
    Truncated,
    /// The length field is over the limit.
    #[error("the entry's length is over the limit")]
    TooLarge,
    /// The checksum does not match.
    #[error("the entry's checksum does not match")]
    Checksum,
    /// The kind, version or flag is unknown, or the index or term is out of range. A newer Keva wrote the
    /// entry, or the bytes are not an entry.
    #[error("the entry has an unknown kind, flag or version")]
    Unknown,
    /// The index does not follow that of the previous entry, or the term decreases.
    #[error("the entry does not follow the one before it")]
    Order,
}

/// Encodes a new entry at the end of `out`, and returns a view of it.
///
/// # Panics
/// When the payload exceeds [`PAYLOAD_BYTES_MAX`]. Callers must reject such payloads earlier.
pub fn encode_entry<'a>(id: EntryId, kind: EntryKind, payload: &[u8], out: &'a mut Vec<u8>) -> Entry<'a> {
    let start = out.len();
    out.extend_from_slice(&encode_header(id, kind, payload));
    out.extend_from_slice(payload);
    fill_crc(&mut out[start..]);
    Entry { bytes: &out[start..] }
}

/// Computes the checksum of an entry that is otherwise complete.
fn fill_crc(entry: &mut [u8]) {
    let crc = crc32c::crc32c(&entry[4..]);
    entry[..4].copy_from_slice(&crc.to_le_bytes());
}

/// The header without its checksum.
fn encode_header(id: EntryId, kind: EntryKind, payload: &[u8]) -> [u8; ENTRY_HEADER_BYTES] {
    assert!(payload.len() <= PAYLOAD_BYTES_MAX, "a payload of {} bytes is over the limit", payload.len());

    let mut header = [0; ENTRY_HEADER_BYTES];
    header[4..8].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    header[8..16].copy_from_slice(&id.index.0.to_le_bytes());
    header[16..24].copy_from_slice(&id.term.0.to_le_bytes());
    header[24] = kind as u8;
    header[26..28].copy_from_slice(&VERSION.to_le_bytes());
    header
}

impl<'a> Entry<'a> {
    /// Validates and returns the entry at the start of `bytes`. Trailing bytes are ignored: [`Entry::bytes`]
    /// gives the entry's length.
    ///
    /// # Errors
    /// When the entry is incomplete, corrupt or of an unknown version.
    pub fn decode(bytes: &'a [u8]) -> Result<Entry<'a>, EntryError> {
        if bytes.len() < ENTRY_HEADER_BYTES {
            return Err(EntryError::Truncated);
        }
        let len = u32_at(bytes, 4) as usize;
        if len > PAYLOAD_BYTES_MAX {
            return Err(EntryError::TooLarge);
        }

        let bytes = bytes.get(..ENTRY_HEADER_BYTES + len).ok_or(EntryError::Truncated)?;
        if crc32c::crc32c(&bytes[4..]) != u32_at(bytes, 0) {
            return Err(EntryError::Checksum);
        }

        let known_kind = matches!(bytes[24], 1..=3);
        let known_version =
            bytes[25] == 0 && bytes[26..28] == VERSION.to_le_bytes() && u32_at(bytes, 28) == 0;
        let counters = 1..=COUNTER_MAX;
        let in_range = counters.contains(&u64_at(bytes, 8)) && counters.contains(&u64_at(bytes, 16));
        if !known_kind || !known_version || !in_range {
            return Err(EntryError::Unknown);
        }
        Ok(Entry { bytes })
    }

    /// The entry's position.
    #[must_use]
    pub fn index(self) -> Index {
        Index(u64_at(self.bytes, 8))
    }

    /// The term of the leader that created the entry.
    #[must_use]
    pub fn term(self) -> Term {
        Term(u64_at(self.bytes, 16))
    }

    /// The entry's term and index.
    #[must_use]
    pub fn id(self) -> EntryId {
        EntryId::new(self.term(), self.index())
    }

    /// The entry's kind.
    #[must_use]
    pub fn kind(self) -> EntryKind {
        match self.bytes[24] {
            1 => EntryKind::NoOp,
            2 => EntryKind::Command,
            _ => EntryKind::Configuration,
        }
    }

    /// The payload. Empty for a no-op.
    #[must_use]
    pub fn payload(self) -> &'a [u8] {
        &self.bytes[ENTRY_HEADER_BYTES..]
    }

    /// The whole entry, header and payload.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The checksum that the entry carries.
    #[must_use]
    pub fn crc(self) -> u32 {
        u32_at(self.bytes, 0)
    }
}

impl fmt::Debug for Entry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} ({} bytes)", self.id(), self.kind(), self.payload().len())
    }
}

/// Zero or more encoded entries. Invariants: indexes are consecutive, terms never decrease, and all checksums
/// are valid.
#[derive(Clone, Default)]
pub struct Entries {
    bytes: EntryBytes,
    last: EntryId,
}

/// The memory that holds a batch of encoded entries.
#[derive(Clone)]
enum EntryBytes {
    Own(Vec<u8>),
    /// Bytes that all clones of the batch share: see [`Entries::shared`].
    Shared(Arc<Vec<u8>>),
}

impl Default for EntryBytes {
    fn default() -> EntryBytes {
        EntryBytes::Own(Vec::new())
    }
}

impl Entries {
    /// Validates bytes that came from a peer.
    ///
    /// # Errors
    /// At the first entry that is invalid or out of order.
    pub fn decode(bytes: Vec<u8>) -> Result<Entries, EntryError> {
        let mut last = EntryId::default();
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let entry = Entry::decode(rest)?;
            check_order(last, entry.id())?;
            last = entry.id();
            rest = &rest[entry.bytes().len()..];
        }
        Ok(Entries { bytes: EntryBytes::Own(bytes), last })
    }

    /// Builds a batch with one new command entry. The batch reuses the allocation of `payload`.
    ///
    /// # Panics
    /// When the payload exceeds [`PAYLOAD_BYTES_MAX`].
    #[must_use]
    pub fn around(id: EntryId, mut payload: Vec<u8>) -> Entries {
        let header = encode_header(id, EntryKind::Command, &payload);
        let payload_len = payload.len();
        payload.reserve_exact(ENTRY_HEADER_BYTES);
        payload.extend_from_slice(&header);
        payload.copy_within(..payload_len, ENTRY_HEADER_BYTES);
        payload[..ENTRY_HEADER_BYTES].copy_from_slice(&header);
        fill_crc(&mut payload);
        Entries { bytes: EntryBytes::Own(payload), last: id }
    }

    /// An empty batch with capacity for `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Entries {
        Entries { bytes: EntryBytes::Own(Vec::with_capacity(bytes)), last: EntryId::default() }
    }

    /// The same batch, in a form whose clones share the bytes. No entry can be added to it.
    #[must_use]
    pub fn shared(self) -> Entries {
        let last = self.last;
        Entries { bytes: EntryBytes::Shared(self.into_shared_bytes()), last }
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// When it does not follow the last one, which means that the log it came from is broken. When the batch
    /// is shared.
    pub fn push(&mut self, entry: Entry<'_>) {
        check_order(self.last, entry.id()).expect("the entries of a log are consecutive");
        self.last = entry.id();
        let EntryBytes::Own(bytes) = &mut self.bytes else { panic!("a shared batch is complete") };
        bytes.extend_from_slice(entry.bytes());
    }

    /// The entries in order.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = self.as_bytes();
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let len = u32_at(rest, 4) as usize;
            let (bytes, after) = rest.split_at(ENTRY_HEADER_BYTES + len);
            rest = after;
            Some(Entry { bytes })
        })
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.as_bytes().is_empty()
    }

    /// The number of entries.
    #[must_use]
    pub fn count(&self) -> u64 {
        if self.is_empty() { 0 } else { self.last.index.0 - self.first().index.0 + 1 }
    }

    /// The first entry's ID, or `0@0` if there are no entries.
    #[must_use]
    pub fn first(&self) -> EntryId {
        self.iter().next().map_or(EntryId::default(), Entry::id)
    }

    /// The last entry's ID, or `0@0` if there are no entries.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// The encoded entries, as they are sent to peers.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.bytes {
            EntryBytes::Own(bytes) => bytes,
            EntryBytes::Shared(bytes) => bytes,
        }
    }

    /// Converts the batch into its encoded bytes, without copying them.
    #[must_use]
    pub(crate) fn into_shared_bytes(self) -> Arc<Vec<u8>> {
        match self.bytes {
            EntryBytes::Own(bytes) => Arc::new(bytes),
            EntryBytes::Shared(bytes) => bytes,
        }
    }
}

fn check_order(before: EntryId, entry: EntryId) -> Result<(), EntryError> {
    let is_first = before == EntryId::default();
    let is_next = entry.index.0.checked_sub(1) == Some(before.index.0);
    let follows = is_next && entry.term >= before.term;
    if is_first || follows { Ok(()) } else { Err(EntryError::Order) }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Entries) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Entries {}

impl Hash for Entries {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(term: u64, index: u64, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_entry(EntryId::new(Term(term), Index(index)), EntryKind::Command, payload, &mut out);
        out
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        let bytes = entry(3, 7, b"hello");
        let entry = Entry::decode(&bytes).expect("just encoded");
        assert_eq!(entry.id().to_string(), "7@3");
        assert_eq!(entry.kind(), EntryKind::Command);
        assert_eq!(entry.payload(), b"hello".as_slice());
        assert_eq!(entry.bytes(), bytes.as_slice());
    }

    #[test]
    fn an_entry_around_its_payload_has_the_same_bytes() {
        for payload in [&b""[..], b"short", &[7; 100]] {
            let entries = Entries::around(EntryId::new(Term(3), Index(7)), payload.to_vec());
            assert_eq!(entries.as_bytes(), entry(3, 7, payload));
            assert_eq!(entries.last().to_string(), "7@3");
        }
    }

    /// Every flipped bit and every truncation is detected.
    #[test]
    fn corruption_and_truncation_are_detected() {
        let bytes = entry(3, 7, b"hello");
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Entry::decode(&damaged).is_err(), "bit {bit} flipped");
        }
        for cut in 0..bytes.len() {
            assert!(Entry::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        assert_eq!(Entry::decode(&[0; 64]), Err(EntryError::Checksum), "zeros are not an entry");
    }

    /// Decoding rejects a gap, a duplicate and a decreasing term.
    #[test]
    fn a_batch_is_contiguous() {
        let batch = |list: &[(u64, u64)]| {
            let bytes = list.iter().flat_map(|(term, index)| entry(*term, *index, b"x")).collect();
            Entries::decode(bytes)
        };
        let good = batch(&[(1, 4), (1, 5), (3, 6)]).expect("contiguous");
        assert_eq!(good.count(), 3);
        assert_eq!(good.first().to_string(), "4@1");
        assert_eq!(good.last().to_string(), "6@3");
        assert_eq!(good.iter().count(), 3);

        assert_eq!(batch(&[(1, 4), (1, 6)]), Err(EntryError::Order));
        assert_eq!(batch(&[(1, 4), (1, 4)]), Err(EntryError::Order));
        assert_eq!(batch(&[(2, 4), (1, 5)]), Err(EntryError::Order));
        assert_eq!(
            batch(&[(1, COUNTER_MAX), (1, 1)]),
            Err(EntryError::Order),
            "nothing follows the largest index"
        );
    }

    /// Indexes and terms that could overflow are rejected.
    #[test]
    fn numbers_out_of_range_are_rejected() {
        let batch =
            |term, index| Entries::decode([entry(term, index, b""), entry(term, index, b"")].concat());
        assert_eq!(batch(1, u64::MAX), Err(EntryError::Unknown));
        assert_eq!(batch(u64::MAX, 1), Err(EntryError::Unknown));
        assert_eq!(batch(1, COUNTER_MAX), Err(EntryError::Order));
    }
}
