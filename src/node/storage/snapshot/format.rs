//! A snapshot file: the state after all entries up to some index. The storage does not interpret the content.
//!
//! ```text
//!  0                  48           56          64              72            76          80
//!  | stamp (KEVASNAP) | last index | last term | content bytes | content crc | table crc | zeros |
//!  4096
//!  | content | zeros to a multiple of 8 | table: the crc of each chunk of the content | anything |
//! ```
//!
//! All numbers are little-endian, and all checksums are CRC-32C. The file may be longer than needed. Bytes
//! from its previous use may follow the table, where they are never read. Inside the content or the table
//! they would be detected, because the header covers the table and the table covers the content. The header
//! is written last, and only then is the file renamed.

use crate::common::limits::{COUNTER_MAX, SCRUB_BYTES_PER_SECOND, SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use crate::common::util::bytes::{u32_at, u64_at};
use crate::node::raft::storage::{SnapshotMeta, StorageError};
use crate::node::raft::types::{EntryId, Index, NodeId, Term};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::stamp::{put, read_header, stamp};
use crate::node::storage::disk::write_behind::OpenFile;

/// Bytes before the content.
pub(crate) const SNAPSHOT_HEADER_BYTES: usize = 4096;
const MAGIC: [u8; 8] = *b"KEVASNAP";
const NAME_PREFIX: &str = "snap-";
const NAME_SUFFIX: &str = ".snap";
/// A snapshot's table of checksums begins at a multiple of this.
const TABLE_ALIGN_BYTES: usize = 8;
const CRC_BYTES: usize = 4;

/// The fields of a snapshot's header, apart from the owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SnapshotHeader {
    pub(crate) meta: SnapshotMeta,
    /// The crc of the table of crcs.
    pub(crate) table_crc: u32,
}

/// A complete snapshot. It was verified once in full, and each chunk is verified again when it is read.
#[derive(Debug)]
pub(crate) struct SnapshotFile<D: Directory> {
    pub(crate) meta: SnapshotMeta,
    pub(crate) file: OpenFile<D>,
}

/// The file name of the snapshot up to `last`.
pub(crate) fn snapshot_name(last: EntryId) -> String {
    format!("{NAME_PREFIX}{:020}-{:020}{NAME_SUFFIX}", last.index.0, last.term.0)
}

/// The last entry in a snapshot's file name: `None` for other files, an error for a name that only resembles
/// one.
pub(crate) fn parse_snapshot_name(name: &str) -> Option<Result<EntryId, ()>> {
    let numbers = name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?;
    match parse_last(numbers) {
        Some(last) if snapshot_name(last) == name => Some(Ok(last)),
        _ => Some(Err(())),
    }
}

/// Parses `<index>-<term>`.
fn parse_last(numbers: &str) -> Option<EntryId> {
    let (index, term) = numbers.split_once('-')?;
    let index = Index(index.parse().ok()?);
    let term = Term(term.parse().ok()?);
    Some(EntryId::new(term, index))
}

/// The offset of the table of crcs, after a content of `bytes`.
fn table_offset(bytes: u64) -> usize {
    assert!(bytes <= SNAPSHOT_BYTES_MAX, "sizes are checked where they come in");
    let content = usize::try_from(bytes).expect("a file that is mapped fits in the address space");
    (SNAPSHOT_HEADER_BYTES + content).next_multiple_of(TABLE_ALIGN_BYTES)
}

/// How many chunks a content of `bytes` has.
fn chunks(bytes: u64) -> usize {
    let count = bytes.div_ceil(SNAPSHOT_CHUNK_BYTES as u64);
    usize::try_from(count).expect("fewer than there are bytes")
}

/// Bytes of the chunk at `offset` in a content of `bytes`.
pub(crate) fn chunk_bytes(offset: u64, bytes: u64) -> usize {
    let rest = usize::try_from(bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
    rest.min(SNAPSHOT_CHUNK_BYTES)
}

/// The size of the smallest file that a content of `bytes` fits in.
pub(crate) fn snapshot_file_bytes(bytes: u64) -> usize {
    table_offset(bytes) + chunks(bytes) * CRC_BYTES
}

/// The file offset of an offset in the content.
pub(crate) fn content_offset(offset: u64) -> usize {
    let offset = usize::try_from(offset).expect("a file that is mapped fits in the address space");
    SNAPSHOT_HEADER_BYTES + offset
}

/// Encodes the checksums of a snapshot's chunks, and returns them with their file offset. `bytes` is the size of the
/// snapshot's content.
pub(crate) fn encode_table(crcs: &[u32], bytes: u64) -> (usize, Vec<u8>) {
    let table = crcs.iter().flat_map(|crc| crc.to_le_bytes()).collect();
    (table_offset(bytes), table)
}

impl SnapshotHeader {
    pub(crate) fn encode(&self, owner: NodeId) -> Vec<u8> {
        let mut block = vec![0; SNAPSHOT_HEADER_BYTES];
        put(&mut block, 48, &self.meta.last.index.0.to_le_bytes());
        put(&mut block, 56, &self.meta.last.term.0.to_le_bytes());
        put(&mut block, 64, &self.meta.bytes.to_le_bytes());
        put(&mut block, 72, &self.meta.crc.to_le_bytes());
        put(&mut block, 76, &self.table_crc.to_le_bytes());
        stamp(&mut block, MAGIC, owner);
        block
    }

    /// Reads the header of a whole snapshot file.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when the header is damaged. [`StorageError::Refused`] when the file belongs
    /// to another node or a newer Keva.
    pub(crate) fn read<D: Directory>(
        file: &OpenFile<D>,
        owner: NodeId,
    ) -> Result<SnapshotHeader, StorageError> {
        let damaged = || file.damaged(0, "the snapshot's header differs from what was written");
        let Some(block) = read_header(file, SNAPSHOT_HEADER_BYTES, MAGIC, owner)? else {
            return Err(damaged());
        };

        let index = u64_at(block, 48);
        let term = u64_at(block, 56);
        let bytes = u64_at(block, 64);
        let has_valid_last = (1..=COUNTER_MAX).contains(&index) && term <= COUNTER_MAX;
        let has_valid_size = (1..=SNAPSHOT_BYTES_MAX).contains(&bytes);
        if !has_valid_last || !has_valid_size {
            return Err(damaged());
        }
        if snapshot_file_bytes(bytes) > file.size() {
            return Err(damaged());
        }

        let last = EntryId::new(Term(term), Index(index));
        let meta = SnapshotMeta { last, bytes, crc: u32_at(block, 72) };
        Ok(SnapshotHeader { meta, table_crc: u32_at(block, 76) })
    }
}

impl<D: Directory> SnapshotFile<D> {
    /// Seals the file and verifies all of it.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when it is damaged. [`StorageError::Refused`] when it belongs to another
    /// node or a newer Keva, or has the name of another snapshot.
    pub(crate) fn open(
        mut file: OpenFile<D>,
        last: EntryId,
        owner: NodeId,
        others: &[EntryId],
    ) -> Result<SnapshotFile<D>, StorageError> {
        file.seal();
        let SnapshotHeader { meta, table_crc } = SnapshotHeader::read(&file, owner)?;
        if meta.last != last {
            let what = format!("snapshot up to {}", meta.last);
            return Err(file.misplaced(&what, others.contains(&meta.last), "snap-*.snap"));
        }

        let snapshot = SnapshotFile { meta, file };
        let offset = table_offset(meta.bytes);
        let table = snapshot.file.read(offset, chunks(meta.bytes) * CRC_BYTES);
        if crc32c::crc32c(table) != table_crc {
            return Err(snapshot.damaged(offset, "the table of checksums"));
        }

        for chunk in 0..chunks(meta.bytes) {
            snapshot.chunk((chunk * SNAPSHOT_CHUNK_BYTES) as u64)?;
        }
        Ok(snapshot)
    }

    /// Reads and verifies a part of the content. `offset` must be the start of a chunk.
    ///
    /// # Panics
    /// When there is no such part.
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<&[u8], StorageError> {
        let bytes = self.meta.bytes;
        let is_inside = offset < bytes && len <= chunk_bytes(offset, bytes);
        assert!(
            is_inside && offset.is_multiple_of(SNAPSHOT_CHUNK_BYTES as u64),
            "{len} bytes at {offset} are no part of a chunk of a snapshot of {bytes} bytes"
        );

        // Read ahead: the file may have left the cache, and the caller will want the next chunks soon.
        self.file.will_read(content_offset(offset) + SNAPSHOT_CHUNK_BYTES, SCRUB_BYTES_PER_SECOND);
        let chunk = self.chunk(offset)?;
        Ok(&chunk[..len])
    }

    fn chunk(&self, offset: u64) -> Result<&[u8], StorageError> {
        let file_offset = content_offset(offset);
        let chunk = self.file.read(file_offset, chunk_bytes(offset, self.meta.bytes));

        let number = (file_offset - SNAPSHOT_HEADER_BYTES) / SNAPSHOT_CHUNK_BYTES;
        let crc_offset = table_offset(self.meta.bytes) + number * CRC_BYTES;
        let crc = self.file.read(crc_offset, CRC_BYTES);
        if crc32c::crc32c(chunk) != u32_at(crc, 0) {
            return Err(self.damaged(file_offset, &format!("the chunk at byte {offset} of the content")));
        }
        Ok(chunk)
    }

    fn damaged(&self, offset: usize, what: &str) -> StorageError {
        let last = self.meta.last.index;
        let detail = format!("{what} differs from what was written, in the snapshot up to entry {last}");
        self.file.damaged(offset, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_exact() {
        let last = EntryId::new(Term(3), Index(1200));
        let name = "snap-00000000000000001200-00000000000000000003.snap";
        assert_eq!(snapshot_name(last), name);
        assert_eq!(parse_snapshot_name(name), Some(Ok(last)));
        assert_eq!(parse_snapshot_name("snap-1200-3.snap"), Some(Err(())));
        assert_eq!(parse_snapshot_name("snap-x.snap"), Some(Err(())));
        assert_eq!(parse_snapshot_name("seg-0000000007.log"), None);
    }

    #[test]
    fn the_last_chunk_may_be_short() {
        let chunk = SNAPSHOT_CHUNK_BYTES as u64;
        assert_eq!(chunks(1), 1);
        assert_eq!(chunks(chunk), 1);
        assert_eq!(chunks(chunk + 1), 2);
        assert_eq!(chunk_bytes(0, 1), 1);
        assert_eq!(chunk_bytes(chunk, chunk + 7), 7);
        assert_eq!(snapshot_file_bytes(1), 4096 + 8 + 4);
        assert_eq!(snapshot_file_bytes(2 * chunk), 4096 + 2 * SNAPSHOT_CHUNK_BYTES + 8);
    }
}
