//! Verifies all files periodically, to find damage while the other nodes can still repair it.
//!
//! One pass reads the segments, oldest first, up to the last durable record, and checks each header and each
//! record. Then it checks the chunks of the newest snapshot and both copies of the hard state. Then it
//! pauses. Nothing is written.
//!
//! Cached pages are read from the cache. So a pass finds corruption in memory, and corruption on the disk
//! once the page has left the cache. Until then every reader sees the intact cached data. The next start
//! reads all files again before the node sends anything.

use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{EntryId, Index};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::hard_state::HardStateFile;
use crate::node::storage::log::Log;
use crate::node::storage::log::record::{Probe, record_bytes};
use crate::node::storage::log::segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use crate::node::storage::snapshot::format::chunk_bytes;
use crate::node::storage::snapshot::snapshots::Snapshots;

/// Rounds of maintenance between two scrubs of all files. The rounds are
/// [`MAINTENANCE_PAUSE_MS`](crate::common::limits::MAINTENANCE_PAUSE_MS) apart, so this is ten minutes.
pub const SCRUB_PAUSE_CALLS: u32 = 600;

/// The position of the periodic pass that verifies all files.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scrub {
    /// At this entry of the log, or at the first one if this one was compacted.
    Log { next: Index },
    /// At this offset in the content of the snapshot that ends with `last`.
    Snapshot { last: EntryId, offset: u64 },
    /// Between passes, with this many maintenance rounds left until the next one.
    Rest { calls: u32 },
}

impl Scrub {
    /// A pass from the beginning.
    pub(crate) fn start() -> Scrub {
        Scrub::Log { next: Index(0) }
    }

    /// Verifies about `budget` more bytes of the stored data.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when something is not what was written.
    pub(crate) fn advance<D: Directory>(
        &mut self,
        log: &Log<D>,
        snapshots: &Snapshots<D>,
        hard_state: &HardStateFile<D>,
        budget: usize,
    ) -> Result<(), StorageError> {
        let mut left = budget;
        while left > 0 {
            match *self {
                Scrub::Log { next } => {
                    let used = self.read_record(log, next)?;
                    left = left.saturating_sub(used);
                }
                Scrub::Snapshot { last, offset } => {
                    let used = self.read_chunk(snapshots, last, offset)?;
                    if used == 0 {
                        *self = Scrub::Rest { calls: SCRUB_PAUSE_CALLS };
                        return hard_state.check_copies();
                    }
                    left = left.saturating_sub(used);
                }
                Scrub::Rest { calls } => {
                    *self = if calls == 0 { Scrub::start() } else { Scrub::Rest { calls: calls - 1 } };
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Checks one record, and the segment's header if it is the first record. Returns the bytes read.
    fn read_record<D: Directory>(&mut self, log: &Log<D>, next: Index) -> Result<usize, StorageError> {
        let first = log.start().index.next();
        let next = next.max(first);
        let after = log.segments.partition_point(|segment| segment.header.base_index <= next);
        let segment = &log.segments[after - 1];

        let mut used = 0;
        if segment.header.base_index == next {
            let found = SegmentHeader::read(&segment.file, log.maker.owner);
            let is_intact = found.is_ok_and(|header| header == segment.header);
            if !is_intact {
                return Err(segment.file.damaged(0, "its header differs from what was written"));
            }
            used = SEGMENT_HEADER_BYTES;
        }

        // What is not synced yet may not even be written.
        let first_unsynced = log.durable_mark().index.next();
        let end = segment.next_index().min(first_unsynced);
        if next >= end {
            *self = Scrub::Snapshot { last: EntryId::default(), offset: 0 };
            return Ok(used);
        }

        match segment.record(next) {
            // The checksum covers the offset, and nothing else was written there in the current use of the
            // file.
            Probe::Valid(record) if record.entry.index() == next => {
                *self = Scrub::Log { next: next.next() };
                Ok(used + record_bytes(record.entry.bytes().len()))
            }
            _ => {
                let last = last_damaged(segment, next, end);
                let what = format!("the entries {next} to {last} differ from what was written");
                Err(segment.file.damaged(segment.offset(next), what))
            }
        }
    }

    /// Checks one chunk of the newest snapshot, restarting if the snapshot was replaced. Returns the bytes
    /// read, 0 at the end.
    fn read_chunk<D: Directory>(
        &mut self,
        snapshots: &Snapshots<D>,
        last: EntryId,
        offset: u64,
    ) -> Result<usize, StorageError> {
        let meta = snapshots.meta().unwrap_or_default();
        let offset = if meta.last == last { offset } else { 0 };
        if offset >= meta.bytes {
            return Ok(0);
        }

        let len = chunk_bytes(offset, meta.bytes);
        snapshots.read(offset, len)?;
        *self = Scrub::Snapshot { last: meta.last, offset: offset + len as u64 };
        Ok(len)
    }
}

/// The last record of the damaged run that starts at `first`. `end` is the index after the last record.
fn last_damaged<D: Directory>(segment: &Segment<D>, first: Index, end: Index) -> Index {
    let mut last = first;
    while last.next() < end {
        if let Probe::Valid(_) = segment.record(last.next()) {
            break;
        }
        last = last.next();
    }
    last
}
