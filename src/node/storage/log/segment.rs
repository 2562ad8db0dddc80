//! A segment: one file of the write-ahead log. It is fully allocated before its first use, and append-only.
//!
//! ```text
//!  0                 48    56            64           72          80           88     96          100
//!  | stamp (KEVASEG) | seq | incarnation | base index | base term | valid from | salt | chain crc | size |
//!  104
//!  | stale end | zeros |
//!  4096
//!  | record | record | ... | anything up to the stale end, then zeros |
//! ```
//!
//! - `stamp` gives the file's type, its format version and its owner (a node ID).
//! - `salt` is a random number that is mixed into the checksum of every record in this segment.
//! - `seq` orders the segments and is never reused.
//! - `base index` is the index of the first record. `base term` and `chain crc` are the term and the record
//!   crc of the entry before it.
//! - `valid from` removes entries: everything at or above it in older segments is invalid. It equals the base
//!   index, or is 0 when the log restarts after a snapshot.
//!
//! A segment is fully durable before its successor is created.
//!
//! The file of an old segment is reused as it is, because zeroing it would cost as much as writing the log.
//! Up to `stale end` it holds bytes from its previous use. They never pass as records, because no two
//! segments have the same salt. In a new file, `stale end` is 0.
//!
//! Recovery must know how far the current use of the file has written. Before `stale end`, only a record
//! whose checksum matches this segment's salt counts as written. After `stale end`, any non-zero byte counts.

use crate::common::limits::{COUNTER_MAX, LOG_BUFFER_BYTES_MAX};
use crate::common::util::bytes::{u32_at, u64_at};
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, Entry};
use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{Incarnation, Index, NodeId, Term};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::region::chunks;
use crate::node::storage::disk::stamp::{put, read_header, stamp};
use crate::node::storage::disk::write_behind::OpenFile;
use crate::node::storage::log::record::{
    Probe, RECORD_ALIGN_BYTES, RECORD_PREFIX_BYTES, Salt, begun_record_bytes, encode_record, probe_record,
    record_bytes,
};

/// Bytes before the first record.
pub(crate) const SEGMENT_HEADER_BYTES: usize = 4096;
const SMALLEST_RECORD_BYTES: usize = RECORD_PREFIX_BYTES + ENTRY_HEADER_BYTES;
const MAGIC: [u8; 8] = *b"KEVASEG\n";
const NAME_PREFIX: &str = "seg-";
const NAME_SUFFIX: &str = ".log";

/// The fields of a segment's header, apart from the owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    /// The segment's number; also in its name.
    pub(crate) seq: u64,
    /// The incarnation of the process that created it.
    pub(crate) incarnation: Incarnation,
    /// The first record's index.
    pub(crate) base_index: Index,
    /// The term of the entry before the first record, 0 at the start of the log.
    pub(crate) base_term: Term,
    /// Entries at or above this index in older segments are invalid.
    pub(crate) valid_from: Index,
    /// The seed of its record checksums.
    pub(crate) salt: Salt,
    /// The crc of the record before the first one, 0 at the start of the log.
    pub(crate) chain_crc: u32,
    /// The file's size in bytes.
    pub(crate) size: u32,
    /// Up to this offset the file may hold bytes from its previous use. The rest was all zeros.
    pub(crate) stale_end: u32,
}

/// What was written to a segment after its last valid record. Old content of a reused file does not count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leftover {
    /// Bytes from the end of the valid records to the last byte that is known to have been written to this segment.
    pub(crate) bytes: usize,
    /// The highest index that any intact record in these bytes reports as durable.
    pub(crate) synced_upto: Index,
}

/// An open segment with the offsets of its records.
#[derive(Debug)]
pub(crate) struct Segment<D: Directory> {
    pub(crate) header: SegmentHeader,
    pub(crate) file: OpenFile<D>,
    /// Where each record begins, in units of [`RECORD_ALIGN_BYTES`].
    offsets: Vec<u32>,
    /// Where the next record goes.
    pub(crate) end: usize,
    /// From here on the file is known to read as zeros.
    pub(crate) used_end: usize,
    /// The crc of the record pushed or accepted last, or of the one before the first.
    pub(crate) last_crc: u32,
    /// The newest records, up to `end`, which are not written to the file yet.
    unwritten: Vec<u8>,
}

/// The file name of segment `seq`.
pub(crate) fn segment_name(seq: u64) -> String {
    format!("{NAME_PREFIX}{seq:010}{NAME_SUFFIX}")
}

/// The number in a segment's file name: `None` for other files, an error for a name that only resembles one.
pub(crate) fn parse_segment_name(name: &str) -> Option<Result<u64, ()>> {
    let digits = name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?;
    match digits.parse() {
        Ok(seq) if segment_name(seq) == name => Some(Ok(seq)),
        _ => Some(Err(())),
    }
}

impl SegmentHeader {
    pub(crate) fn encode(&self, owner: NodeId) -> Vec<u8> {
        let mut block = vec![0; SEGMENT_HEADER_BYTES];
        put(&mut block, 48, &self.seq.to_le_bytes());
        put(&mut block, 56, &self.incarnation.0.to_le_bytes());
        put(&mut block, 64, &self.base_index.0.to_le_bytes());
        put(&mut block, 72, &self.base_term.0.to_le_bytes());
        put(&mut block, 80, &self.valid_from.0.to_le_bytes());
        put(&mut block, 88, &self.salt.0.to_le_bytes());
        put(&mut block, 96, &self.chain_crc.to_le_bytes());
        put(&mut block, 100, &self.size.to_le_bytes());
        put(&mut block, 104, &self.stale_end.to_le_bytes());
        stamp(&mut block, MAGIC, owner);
        block
    }

    /// The size that the file had when it was written. `None` if its header is not intact.
    pub(crate) fn written_size<D: Directory>(file: &OpenFile<D>, owner: NodeId) -> Option<usize> {
        let block = read_header(file, SEGMENT_HEADER_BYTES, MAGIC, owner).ok()??;
        Some(u32_at(block, 100) as usize)
    }

    /// Reads the header of a whole segment file.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when the header is damaged. [`StorageError::Refused`] when the file belongs
    /// to another node or a newer Keva.
    pub(crate) fn read<D: Directory>(
        file: &OpenFile<D>,
        owner: NodeId,
    ) -> Result<SegmentHeader, StorageError> {
        let damaged = || file.damaged(0, "the segment's header or size differs from what was written");
        let Some(block) = read_header(file, SEGMENT_HEADER_BYTES, MAGIC, owner)? else {
            return Err(damaged());
        };

        let header = SegmentHeader {
            seq: u64_at(block, 48),
            incarnation: Incarnation(u64_at(block, 56)),
            base_index: Index(u64_at(block, 64)),
            base_term: Term(u64_at(block, 72)),
            valid_from: Index(u64_at(block, 80)),
            salt: Salt(u64_at(block, 88)),
            chain_crc: u32_at(block, 96),
            size: u32_at(block, 100),
            stale_end: u32_at(block, 104),
        };

        let counts = [header.seq, header.incarnation.0, header.base_index.0, header.base_term.0];
        let is_in_range = header.base_index.0 > 0 && counts.into_iter().all(|number| number <= COUNTER_MAX);
        let has_valid_start = header.valid_from == header.base_index || header.valid_from == Index(0);
        let matches_file = header.size as usize == file.size() && header.stale_end <= header.size;
        let is_sound = is_in_range && has_valid_start && matches_file;
        if is_sound { Ok(header) } else { Err(damaged()) }
    }
}

impl<D: Directory> Segment<D> {
    /// A segment without records, over a file whose header is written already.
    pub(crate) fn new(header: SegmentHeader, file: OpenFile<D>) -> Segment<D> {
        Segment {
            header,
            used_end: file.size(),
            file,
            offsets: Vec::new(),
            end: SEGMENT_HEADER_BYTES,
            last_crc: header.chain_crc,
            unwritten: Vec::new(),
        }
    }

    /// The index of the next record.
    pub(crate) fn next_index(&self) -> Index {
        Index(self.header.base_index.0 + self.offsets.len() as u64)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Bytes of records that still fit.
    pub(crate) fn free_bytes(&self) -> usize {
        self.file.size() - self.end
    }

    /// Adds an entry after the last one, in memory. The caller ensures that it fits.
    pub(crate) fn push(&mut self, entry: Entry<'_>, synced_upto: Index) {
        assert!(record_bytes(entry.bytes().len()) <= self.free_bytes(), "a record never leaves its segment");
        assert_eq!(entry.index(), self.next_index(), "records of a segment leave no gap");
        let crc =
            encode_record(self.header.salt, self.end, self.last_crc, synced_upto, entry, &mut self.unwritten);
        self.accept(crc, entry.bytes().len());
    }

    /// Looks for the record that continues the log at the end. For recovery.
    pub(crate) fn probe_next(&self) -> Probe<'_> {
        let probe = self.probe(self.end);
        let Probe::Valid(record) = probe else { return probe };

        let is_chained = record.prev_crc == self.last_crc;
        let is_next = record.entry.index() == self.next_index();
        if is_chained && is_next { probe } else { Probe::Invalid }
    }

    /// Registers the next record: one that was pushed, or that [`Segment::probe_next`] found.
    pub(crate) fn accept(&mut self, crc: u32, entry_bytes: usize) {
        self.last_crc = crc;
        let units = u32::try_from(self.end / RECORD_ALIGN_BYTES).expect("the size of a segment is a u32");
        self.offsets.push(units);
        self.end += record_bytes(entry_bytes);
        self.used_end = self.used_end.max(self.end);
    }

    fn probe(&self, offset: usize) -> Probe<'_> {
        let rest = self.file.read(offset, self.file.size() - offset);
        probe_record(self.header.salt, offset, rest)
    }

    /// Scans the bytes after the last record. Every aligned offset is probed, because lengths after damage
    /// cannot be trusted.
    pub(crate) fn leftover(&self) -> Leftover {
        let size = self.file.size();
        let stale_end = self.end.max(self.header.stale_end as usize);
        let mut leftover = Leftover::default();

        // After the stale end, any byte that is not zero is from the current use.
        let blank = self.file.read(stale_end, size - stale_end);
        let mut scan_end = stale_end;
        if let Some(last_used) = blank.iter().rposition(|byte| *byte != 0) {
            scan_end = stale_end + last_used + 1;
            leftover.bytes = scan_end - self.end;
        }

        let rest = self.file.read(self.end, size - self.end);
        if let Some(bytes) = begun_record_bytes(self.header.salt, self.end, rest) {
            leftover.bytes = leftover.bytes.max(bytes);
        }

        for offset in (self.end..scan_end).step_by(RECORD_ALIGN_BYTES) {
            let distance = offset - self.end;
            match self.probe(offset) {
                // A record after the damage continues the log, so its index is at least the next one.
                Probe::Valid(record) if record.entry.index() >= self.next_index() => {
                    leftover.synced_upto = leftover.synced_upto.max(record.synced_upto);
                    let record_end = distance + record_bytes(record.entry.bytes().len());
                    leftover.bytes = leftover.bytes.max(record_end);
                }
                Probe::Newer => leftover.bytes = leftover.bytes.max(distance + SMALLEST_RECORD_BYTES),
                Probe::Valid(_) | Probe::Invalid => {}
            }
        }

        leftover.bytes = leftover.bytes.min(rest.len());
        leftover
    }

    /// Zeros the `bytes` after the last record, so that they can never pass as records again.
    pub(crate) fn clear_after_end(&mut self, bytes: usize) -> Result<(), StorageError> {
        self.file.write_zeros(self.end, self.end + bytes)
    }

    /// Rewrites all records from `index` to the end, and returns their size in bytes. They may have been read
    /// from the page cache after the kernel failed to write them to the disk. A sync covers them only if they
    /// are written again.
    pub(crate) fn rewrite_from(&mut self, index: Index) -> Result<usize, StorageError> {
        let start = self.find_offset(index).unwrap_or(self.end);
        for (offset, len) in chunks(start, self.end) {
            let chunk = self.file.read(offset, len).to_vec();
            self.file.write_owned(offset, chunk)?;
        }
        Ok(self.end - start)
    }

    /// The offset of the record of `index`, or of the first record if `index` is before it. `None` when there
    /// is none yet.
    fn find_offset(&self, index: Index) -> Option<usize> {
        let records_before = index.0.saturating_sub(self.header.base_index.0);
        let position = usize::try_from(records_before).ok()?;
        let units = *self.offsets.get(position)?;
        Some(units as usize * RECORD_ALIGN_BYTES)
    }

    /// The offset of the record of `index`, which must be in this segment.
    pub(crate) fn offset(&self, index: Index) -> usize {
        self.find_offset(index).expect("the segment has this entry")
    }

    /// Where the records of entries up to `last` end.
    fn end_of(&self, last: Index) -> usize {
        self.find_offset(last.next()).unwrap_or(self.end)
    }

    /// The encoded entry at `index`, followed by the padding of its record. No checksum is verified.
    pub(crate) fn entry_bytes(&self, index: Index) -> &[u8] {
        let offset = self.offset(index);
        let start = offset + RECORD_PREFIX_BYTES;
        let end = self.end_of(index);
        let written = self.end - self.unwritten.len();

        if offset < written {
            self.file.read(start, end - start)
        } else {
            &self.unwritten[start - written..end - written]
        }
    }

    /// Bytes of the records of entries up to `last`.
    pub(crate) fn bytes_up_to(&self, last: Index) -> usize {
        self.end_of(last) - SEGMENT_HEADER_BYTES
    }

    /// Disk space of the entries after the index `covered`, in bytes. A sealed segment takes no more records,
    /// so its whole file counts if all its entries are after `covered`.
    pub(crate) fn bytes_after(&self, covered: Index, is_sealed: bool) -> usize {
        if is_sealed && self.header.base_index > covered {
            return self.file.size();
        }
        self.end - self.end_of(covered)
    }

    /// Reads and verifies the record of `index`, which must be written to the file.
    pub(crate) fn record(&self, index: Index) -> Probe<'_> {
        let offset = self.offset(index);
        let bytes = self.file.read(offset, self.end_of(index) - offset);
        probe_record(self.header.salt, offset, bytes)
    }

    /// Forgets the entries after `last_kept`. The disk is not changed, and no record may follow in this
    /// segment.
    pub(crate) fn forget_after(&mut self, last_kept: Index) {
        assert!(self.unwritten.is_empty(), "entries are removed from synced segments only");
        self.end = self.end_of(last_kept);
        let kept = (last_kept.0 + 1).saturating_sub(self.header.base_index.0);
        let kept = usize::try_from(kept).expect("the offsets fit in memory");
        self.offsets.truncate(kept);
    }

    /// Writes the buffered records to the file.
    pub(crate) fn write(&mut self) -> Result<(), StorageError> {
        /// The capacity of the next buffer, as a multiple of the last batch. Growing a buffer would copy it.
        const HEADROOM: usize = 2;
        /// The maximum initial capacity of a buffer. It is an eighth above `LOG_BUFFER_BYTES_MAX`, because the last
        /// record added can take the buffer past that limit.
        const CAPACITY_MAX: usize = LOG_BUFFER_BYTES_MAX + LOG_BUFFER_BYTES_MAX / 8;

        let capacity = CAPACITY_MAX.min(HEADROOM * self.unwritten.len());
        let records = std::mem::replace(&mut self.unwritten, Vec::with_capacity(capacity));
        self.file.write_owned(self.end - records.len(), records)
    }

    /// Whether the buffer should be written before the next record is added.
    pub(crate) fn has_much_unwritten(&self) -> bool {
        self.unwritten.len() >= LOG_BUFFER_BYTES_MAX
    }

    /// Declares that no record follows. Everything must be synced.
    pub(crate) fn seal(&mut self) {
        assert!(self.unwritten.is_empty(), "a sealed segment is wholly durable");
        self.unwritten = Vec::new();
        self.offsets.shrink_to_fit();
        self.file.seal();
    }
}

/// The size of a segment for an entry of `entry_bytes`: `usual`, or more if the entry needs it.
pub(crate) fn segment_size_for(entry_bytes: usize, usual: usize) -> usize {
    let needed = SEGMENT_HEADER_BYTES + record_bytes(entry_bytes);
    usual.max(needed.next_multiple_of(SEGMENT_HEADER_BYTES))
}

const _: () =
    assert!(ENTRY_HEADER_BYTES.is_multiple_of(RECORD_ALIGN_BYTES), "an empty entry needs no padding");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_exact() {
        assert_eq!(segment_name(7), "seg-0000000007.log");
        assert_eq!(parse_segment_name("seg-0000000007.log"), Some(Ok(7)));
        assert_eq!(parse_segment_name("seg-7.log"), Some(Err(())));
        assert_eq!(parse_segment_name("seg-0000000007 (copy).log"), Some(Err(())));
        assert_eq!(parse_segment_name("hard-state"), None);
    }

    /// A record larger than a segment gets a file of whole blocks that it just fits in.
    #[test]
    fn a_large_record_gets_a_file_of_its_own_size() {
        assert_eq!(segment_size_for(100, 16 << 10), 16 << 10);
        assert_eq!(segment_size_for(12 * 1024 - 16, 16 << 10), 16 << 10);
        assert_eq!(segment_size_for(12 * 1024 - 15, 16 << 10), 20 << 10);
    }
}
