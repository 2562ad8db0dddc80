//! A snapshot in progress. It is written from front to back, synced piece by piece, and each piece is read
//! back from the disk. A helper does all of that, so the poll loop does not wait.

use crate::common::limits::SNAPSHOT_CHUNK_BYTES;
use crate::node::raft::storage::{SnapshotDraft, SnapshotMeta, StorageError};
use crate::node::raft::types::{EntryId, NodeId};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::write_behind::OpenFile;
use crate::node::storage::snapshot::format::{
    SNAPSHOT_HEADER_BYTES, SnapshotHeader, content_offset, encode_table,
};

/// An unfinished snapshot, and the file that it is written to.
#[derive(Debug)]
pub(crate) struct Draft<D: Directory> {
    pub(crate) file: OpenFile<D>,
    pub(crate) state: SnapshotDraft,
    pub(crate) stage: DraftStage,
    /// Up to this offset, the bytes after the content must be overwritten with zeros.
    stale_end: usize,
    /// The crc of all content written so far.
    crc: u32,
    /// The crc of each chunk written so far. The last chunk may be incomplete.
    chunk_crcs: Vec<u32>,
}

/// The step of a snapshot draft that the helper thread was last given. The next stage begins when the helper
/// has finished and its checks have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DraftStage {
    /// Writing the content.
    Content,
    /// Writing the table of checksums and the header. Only the rename is missing after that.
    Header,
    /// Giving the file its final name.
    Name,
}

impl<D: Directory> Draft<D> {
    /// An empty draft of `bytes`, in a file that is large enough. Nothing will be left of the file's old
    /// content up to `stale_end`.
    pub(crate) fn new(file: OpenFile<D>, last: EntryId, bytes: u64, stale_end: usize) -> Draft<D> {
        let state = SnapshotDraft { last, bytes, written: 0 };
        Draft { file, state, stage: DraftStage::Content, stale_end, crc: 0, chunk_crcs: Vec::new() }
    }

    /// The metadata of the future snapshot. The draft must be complete.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        let SnapshotDraft { last, bytes, written } = self.state;
        assert_eq!(written, bytes, "only a whole draft is finished");
        SnapshotMeta { last, bytes, crc: self.crc }
    }

    /// Writes the next part. The chunks that it completes are synced and read back.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let free_bytes = self.state.bytes - self.state.written;
        assert!(
            bytes.len() as u64 <= free_bytes,
            "{} bytes for a draft with space for {free_bytes}",
            bytes.len()
        );

        let mut rest = bytes;
        let mut completed_chunks = Vec::new();
        while !rest.is_empty() {
            let filled = self.filled();
            let part_bytes = rest.len().min(SNAPSHOT_CHUNK_BYTES - filled);
            let (part, after) = rest.split_at(part_bytes);
            self.file.write_at(content_offset(self.state.written), part)?;

            if filled == 0 {
                self.chunk_crcs.push(0);
            }
            let chunk_crc = self.chunk_crcs.last_mut().expect("every chunk that was begun has a crc");
            *chunk_crc = crc32c::crc32c_append(*chunk_crc, part);
            self.crc = crc32c::crc32c_append(self.crc, part);

            self.state.written += part.len() as u64;
            if filled + part.len() == SNAPSHOT_CHUNK_BYTES {
                let chunk_offset = content_offset(self.state.written) - SNAPSHOT_CHUNK_BYTES;
                completed_chunks.push((chunk_offset, *chunk_crc));
            }
            rest = after;
        }

        if !completed_chunks.is_empty() {
            self.file.sync()?;
        }
        for (offset, crc) in completed_chunks {
            self.file.check(offset, SNAPSHOT_CHUNK_BYTES, crc)?;
        }
        Ok(())
    }

    /// Bytes written to the incomplete last chunk.
    fn filled(&self) -> usize {
        usize::try_from(self.state.written % SNAPSHOT_CHUNK_BYTES as u64).expect("less than a chunk")
    }

    /// Writes the table of checksums and the header, and verifies them.
    pub(crate) fn finish(&mut self, owner: NodeId) -> Result<(), StorageError> {
        let (table_offset, table) = encode_table(&self.chunk_crcs, self.state.bytes);
        let header = SnapshotHeader { meta: self.meta(), table_crc: crc32c::crc32c(&table) };
        let block = header.encode(owner);
        self.file.write_zeros(content_offset(self.state.bytes), self.stale_end)?;
        self.file.write_at(table_offset, &table)?;
        self.file.write_at(0, &block)?;
        self.file.sync()?;

        let filled = self.filled();
        if filled > 0
            && let Some(crc) = self.chunk_crcs.last()
        {
            let chunk_offset = content_offset(self.state.written) - filled;
            self.file.check(chunk_offset, filled, *crc)?;
        }
        self.file.check(0, SNAPSHOT_HEADER_BYTES, crc32c::crc32c(&block))?;
        self.file.check(table_offset, table.len(), header.table_crc)?;

        self.stage = DraftStage::Header;
        Ok(())
    }
}
