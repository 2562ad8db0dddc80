//! A record: an entry as it is stored in a segment.
//!
//! ```text
//!  0            4          8             16                                        padded to 16
//!  | record crc | prev crc | synced upto | entry: 32-byte header, then its payload | zeros |
//! ```
//!
//! All numbers are little-endian. The entry has the same bytes as on the wire, with its own checksum over
//! header and payload.
//!
//! - `record crc` is CRC-32C over the segment's salt, the record's offset in the file, the next two fields
//!   and the entry's header. That header contains the entry's checksum, so the payload is covered without a
//!   second pass. Salt and offset ensure that bytes from another file, from a previous use of this file or
//!   from another offset never pass as a record, whatever a client puts into its values.
//! - `prev crc` is the record crc of the previous record, in this segment or the one before. A hole or a
//!   changed order breaks this chain.
//! - `synced upto` is the last index known to be durable when the record was written. Damage at or below the
//!   highest such index is data loss, not a torn write.

use crate::common::limits::COUNTER_MAX;
use crate::common::util::bytes::{u32_at, u64_at};
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, Entry, EntryError};
use crate::node::raft::types::Index;

/// Records begin at multiples of this.
pub(crate) const RECORD_ALIGN_BYTES: usize = 16;
/// Bytes before the entry.
pub(crate) const RECORD_PREFIX_BYTES: usize = 16;

/// The seed of all record checksums in one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Salt(pub(crate) u64);

impl Salt {
    /// The checksum salt of segment `seq`: half segment number, half random. Segment numbers are never reused, so old
    /// records in a reused file fail their checksums even if the random numbers repeat. The random half keeps a client
    /// from crafting a value that looks like a valid record.
    pub(crate) fn new(seq: u64, random: u64) -> Salt {
        Salt((random << 32) | (seq & u64::from(u32::MAX)))
    }
}

/// A verified record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) crc: u32,
    pub(crate) prev_crc: u32,
    pub(crate) synced_upto: Index,
    pub(crate) entry: Entry<'a>,
}

/// What is found at an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Probe<'a> {
    /// An intact record that was written to this offset in the current use of the file.
    Valid(Record<'a>),
    /// An intact record whose entry has a kind or version that only a newer Keva knows.
    Newer,
    /// Bytes that are not an intact record for this offset and segment.
    Invalid,
}

/// Bytes that a record with an entry of `entry_bytes` takes.
pub(crate) fn record_bytes(entry_bytes: usize) -> usize {
    (RECORD_PREFIX_BYTES + entry_bytes).next_multiple_of(RECORD_ALIGN_BYTES)
}

fn record_crc(salt: Salt, offset: usize, prev_crc: u32, synced_upto: u64, entry_header: &[u8]) -> u32 {
    let mut covered = [0; 28 + ENTRY_HEADER_BYTES];
    covered[..8].copy_from_slice(&salt.0.to_le_bytes());
    covered[8..16].copy_from_slice(&(offset as u64).to_le_bytes());
    covered[16..20].copy_from_slice(&prev_crc.to_le_bytes());
    covered[20..28].copy_from_slice(&synced_upto.to_le_bytes());
    covered[28..].copy_from_slice(&entry_header[..ENTRY_HEADER_BYTES]);
    crc32c::crc32c(&covered)
}

/// Appends the record for `entry` at `offset` of its segment to `out`, and returns its crc.
pub(crate) fn encode_record(
    salt: Salt,
    offset: usize,
    prev_crc: u32,
    synced_upto: Index,
    entry: Entry<'_>,
    out: &mut Vec<u8>,
) -> u32 {
    let crc = record_crc(salt, offset, prev_crc, synced_upto.0, entry.bytes());
    let end = out.len() + record_bytes(entry.bytes().len());

    // Growing again for the padding would copy a large entry.
    out.reserve(end - out.len());
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&prev_crc.to_le_bytes());
    out.extend_from_slice(&synced_upto.0.to_le_bytes());
    out.extend_from_slice(entry.bytes());
    out.resize(end, 0);
    crc
}

/// Checks only the prefix and entry header of the record at `offset`; an interrupted write can leave just
/// these. Returns the prefix, and the rest of `bytes`.
fn begun_record(salt: Salt, offset: usize, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (prefix, rest) = bytes.split_at_checked(RECORD_PREFIX_BYTES)?;
    if rest.len() < ENTRY_HEADER_BYTES {
        return None;
    }

    let prev_crc = u32_at(prefix, 4);
    let synced_upto = u64_at(prefix, 8);
    let stored_crc = u32_at(prefix, 0);
    if record_crc(salt, offset, prev_crc, synced_upto, rest) != stored_crc {
        return None;
    }
    Some((prefix, rest))
}

/// How many of `bytes` belong to the record that begins at `offset`, if its beginning is intact.
pub(crate) fn begun_record_bytes(salt: Salt, offset: usize, bytes: &[u8]) -> Option<usize> {
    let (_, rest) = begun_record(salt, offset, bytes)?;
    // The record's checksum covers this length. Without the bound, the sums could still overflow 32 bits.
    let payload_bytes = (u32_at(rest, 4) as usize).min(rest.len());
    Some(record_bytes(ENTRY_HEADER_BYTES + payload_bytes).min(bytes.len()))
}

/// Looks for a record at `offset` of its segment. `bytes` is the rest of the segment from there. No length is
/// trusted before it is checked against `bytes`.
pub(crate) fn probe_record(salt: Salt, offset: usize, bytes: &[u8]) -> Probe<'_> {
    let Some((prefix, rest)) = begun_record(salt, offset, bytes) else { return Probe::Invalid };
    let crc = u32_at(prefix, 0);
    let prev_crc = u32_at(prefix, 4);
    let synced_upto = u64_at(prefix, 8);
    if synced_upto > COUNTER_MAX {
        return Probe::Invalid;
    }

    match Entry::decode(rest) {
        Ok(entry) => Probe::Valid(Record { crc, prev_crc, synced_upto: Index(synced_upto), entry }),
        Err(EntryError::Unknown) => Probe::Newer,
        Err(_) => Probe::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::entry::{EntryKind, encode_entry};
    use crate::node::raft::types::{EntryId, Term};

    fn sample(payload: &[u8]) -> Vec<u8> {
        let mut entry = Vec::new();
        encode_entry(EntryId::new(Term(3), Index(7)), EntryKind::Command, payload, &mut entry);
        let entry = Entry::decode(&entry).unwrap();

        let mut out = Vec::new();
        encode_record(Salt(99), 4096, 5, Index(6), entry, &mut out);
        out
    }

    #[test]
    fn a_record_round_trips() {
        let bytes = sample(b"hello");
        assert_eq!(bytes.len(), 64);
        assert_eq!(record_bytes(32 + 5), 64);

        let Probe::Valid(record) = probe_record(Salt(99), 4096, &bytes) else { panic!("no record") };
        assert_eq!(record.prev_crc, 5);
        assert_eq!(record.synced_upto, Index(6));
        assert_eq!(record.entry.payload(), b"hello".as_slice());
    }

    /// A record is valid only at its own offset and with its own salt. Zeros are never a record.
    #[test]
    fn a_record_is_bound_to_its_offset_and_salt() {
        let bytes = sample(b"hello");
        assert!(matches!(probe_record(Salt(98), 4096, &bytes), Probe::Invalid), "another use of the file");
        assert!(matches!(probe_record(Salt(99), 4112, &bytes), Probe::Invalid), "another offset");
        assert!(matches!(probe_record(Salt(0), 0, &[0; 128]), Probe::Invalid), "zeros");
    }

    /// Two segments of a directory never have the same salt, even if a machine started from an image draws
    /// the same random numbers again. Two segments with the same number almost never do.
    #[test]
    fn salts_are_never_used_twice() {
        let salts = [(7, 1), (8, 1), (9, 1), (7, 2)].map(|(seq, random)| Salt::new(seq, random).0);
        for (position, salt) in salts.iter().enumerate() {
            assert!(!salts[..position].contains(salt), "{salts:?}");
        }

        let sample = sample(b"hello");
        let crcs = salts.map(|salt| record_crc(Salt(salt), 4096, 5, 6, &sample[RECORD_PREFIX_BYTES..]));
        assert!(crcs[0] != crcs[1] && crcs[1] != crcs[2] && crcs[0] != crcs[2], "{crcs:?}");
    }

    /// A partly written record is recognized, with its full length, if its prefix and entry header are intact.
    #[test]
    fn a_begun_record_is_noticed() {
        let mut bytes = sample(b"hello, world, and much more");
        let whole = bytes.len();
        assert_eq!(begun_record_bytes(Salt(99), 4096, &bytes), Some(whole));

        bytes[RECORD_PREFIX_BYTES + ENTRY_HEADER_BYTES..].fill(9);
        assert_eq!(begun_record_bytes(Salt(99), 4096, &bytes), Some(whole));
        assert_eq!(begun_record_bytes(Salt(98), 4096, &bytes), None);
        assert_eq!(begun_record_bytes(Salt(99), 4096, &bytes[..40]), None);

        bytes[RECORD_PREFIX_BYTES] ^= 1;
        assert_eq!(begun_record_bytes(Salt(99), 4096, &bytes), None);
    }

    #[test]
    fn a_begun_record_ends_with_its_segment() {
        let mut bytes = sample(b"hello");
        bytes[RECORD_PREFIX_BYTES + 4..][..4].copy_from_slice(&u32::MAX.to_le_bytes());
        let crc = record_crc(Salt(99), 4096, 5, 6, &bytes[RECORD_PREFIX_BYTES..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());

        assert_eq!(begun_record_bytes(Salt(99), 4096, &bytes), Some(bytes.len()));
    }

    /// No flipped bit and no truncation passes, and none causes a read out of bounds.
    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let bytes = sample(b"hello, world");
        let used = RECORD_PREFIX_BYTES + ENTRY_HEADER_BYTES + 12;
        for bit in 0..used * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(probe_record(Salt(99), 4096, &damaged), Probe::Invalid), "bit {bit}");
        }

        for cut in 0..used {
            assert!(matches!(probe_record(Salt(99), 4096, &bytes[..cut]), Probe::Invalid), "cut at {cut}");
        }
    }
}
