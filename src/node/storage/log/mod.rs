//! The write-ahead log: its segments in order, and how a new segment is started.
//!
//! In memory there is one `u32` per entry and one pair per run of equal terms; the entries themselves are
//! read from the segments' memory maps.

pub(crate) mod record;
pub(crate) mod segment;
pub mod spare;
pub(crate) mod term_index;

use crate::common::util::rng::Rng;
use crate::node::raft::entry::Entry;
use crate::node::raft::storage::{Purpose, SnapshotMeta, StorageError};
use crate::node::raft::types::{EntryId, Incarnation, Index, NodeId, Term};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::hard_state::DurableMark;
use crate::node::storage::log::record::{Probe, Salt, record_bytes};
use crate::node::storage::log::segment::{Segment, SegmentHeader, segment_name};
use crate::node::storage::log::spare::{NewFile, SpareFiles};
use crate::node::storage::log::term_index::TermIndex;

/// The settings for creating segments.
#[derive(Debug)]
pub(crate) struct SegmentMaker {
    /// The node ID in the header of each segment.
    pub(crate) owner: NodeId,
    pub(crate) incarnation: Incarnation,
    /// Size of a usual segment.
    pub(crate) segment_bytes: usize,
    /// Bytes of entries that stay in the log although the newest snapshot covers them.
    pub(crate) log_margin_bytes: u64,
    /// The source of the random salts for the segments' checksums.
    pub(crate) rng: Rng,
}

/// Where a new segment begins.
#[derive(Clone, Copy, Debug)]
struct SegmentStart {
    seq: u64,
    /// The entry before its first one.
    last: EntryId,
    chain_crc: u32,
    /// Entries from this index on are invalid in all older segments.
    valid_from: Index,
}

/// The write-ahead log: the entries on disk.
///
/// Invariants: `segments` is never empty, and the last one takes the appends. Only the last may be without
/// records. Base indexes increase. Every segment but the last is durable to its last record.
#[derive(Debug)]
pub(crate) struct Log<D: Directory> {
    pub(crate) maker: SegmentMaker,
    /// The segments, oldest first. The last one takes the appends.
    pub(crate) segments: Vec<Segment<D>>,
    /// The terms and configuration entries of `segments`.
    term_index: TermIndex,
    /// Everything up to here survives a crash, once the helper has executed the queued changes.
    durable_index: Index,
    pub(crate) spare: SpareFiles<D>,
}

impl SegmentMaker {
    /// Turns a spare file with space for an entry of `entry_bytes` into a segment, durably.
    fn make<D: Directory>(
        &mut self,
        spare: &mut SpareFiles<D>,
        start: SegmentStart,
        entry_bytes: usize,
    ) -> Result<Segment<D>, StorageError> {
        let NewFile { mut file, stale_end } = spare.take(entry_bytes)?;
        let header = SegmentHeader {
            seq: start.seq,
            incarnation: self.incarnation,
            base_index: start.last.index.next(),
            base_term: start.last.term,
            valid_from: start.valid_from,
            salt: Salt::new(start.seq, self.rng.next_u64()),
            chain_crc: start.chain_crc,
            size: header_field(file.size()),
            stale_end: header_field(stale_end),
        };

        file.write_at(0, &header.encode(self.owner))?;
        spare.directory.publish(&mut file, &segment_name(start.seq))?;
        let mut segment = Segment::new(header, file);
        segment.used_end = segment.end.max(stale_end);
        Ok(segment)
    }

    /// Creates the first segment of an empty log, with the number `seq`.
    pub(crate) fn make_first<D: Directory>(
        &mut self,
        spare: &mut SpareFiles<D>,
        seq: u64,
    ) -> Result<Segment<D>, StorageError> {
        let start = SegmentStart { seq, last: EntryId::default(), chain_crc: 0, valid_from: Index(1) };
        self.make(spare, start, 0)
    }
}

/// A size or an offset as a segment's header stores it.
fn header_field(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("entries are far smaller than 4 GiB")
}

impl<D: Directory> Log<D> {
    /// Builds the log from the recovered segments and the spare files. The segments count as durable, so a start must
    /// repair the tail before it relies on them.
    pub(crate) fn new(
        maker: SegmentMaker,
        segments: Vec<Segment<D>>,
        term_index: TermIndex,
        spare: SpareFiles<D>,
    ) -> Log<D> {
        let mut log = Log { maker, segments, term_index, durable_index: Index(0), spare };
        log.durable_index = log.last_index();
        log
    }

    /// The entry before the first one.
    pub(crate) fn start(&self) -> EntryId {
        let first = self.segments[0].header;
        EntryId::new(first.base_term, first.base_index.prev())
    }

    pub(crate) fn last_index(&self) -> Index {
        self.active().next_index().prev()
    }

    pub(crate) fn last_id(&self) -> EntryId {
        let index = self.last_index();
        EntryId::new(self.term(index).expect("the last term is known"), index)
    }

    /// The error for entries that are missing after the last one.
    pub(crate) fn damaged_at_end(&self, detail: String) -> StorageError {
        self.active().file.damaged(self.active().end, detail)
    }

    /// Disk space of the entries after `covered`, in bytes.
    pub(crate) fn bytes_after(&self, covered: Index) -> u64 {
        let mut bytes = self.active().bytes_after(covered, false) as u64;
        for sealed in self.segments.iter().rev().skip(1) {
            if sealed.next_index() <= covered.next() {
                break;
            }
            bytes += sealed.bytes_after(covered, true) as u64;
        }
        bytes
    }

    /// Whether the log has this entry, or begins directly after it.
    pub(crate) fn has(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// How far the log is durable, and in which segment.
    pub(crate) fn durable_mark(&self) -> DurableMark {
        DurableMark { segment_seq: self.active().header.seq, index: self.durable_index }
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.durable_index < self.last_index()
    }

    /// The term at `index`. `None` outside the range from [`Log::start`] to the last entry.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index < self.segments[0].header.base_index {
            let start = self.start();
            return if index == start.index { Some(start.term) } else { None };
        }
        if index >= self.active().next_index() {
            return None;
        }
        self.term_index.term(index)
    }

    /// The index of the last configuration entry at or before `up_to`.
    pub(crate) fn configuration_index(&self, up_to: Index) -> Option<Index> {
        self.term_index.configurations.iter().rev().copied().find(|index| *index <= up_to)
    }

    /// Reads an entry and checks it.
    pub(crate) fn entry(&self, index: Index) -> Result<Entry<'_>, StorageError> {
        let segment = self.segment_of(index);
        let expected = self.term(index).map(|term| EntryId::new(term, index));
        let detail = match Entry::decode(segment.entry_bytes(index)) {
            Ok(entry) if Some(entry.id()) == expected => return Ok(entry),
            Ok(entry) => format!("entry {index} was expected there, not {}", entry.id()),
            Err(error) => format!("entry {index} cannot be read: {error}"),
        };
        Err(segment.file.damaged(segment.offset(index), detail))
    }

    /// Releases the mapped pages of an entry that is larger than a usual segment. Smaller entries are not
    /// worth a system call each.
    pub(crate) fn release(&self, entry: Entry<'_>) {
        if entry.bytes().len() > self.maker.segment_bytes {
            self.segment_of(entry.index()).file.release();
        }
    }

    fn active(&self) -> &Segment<D> {
        self.segments.last().expect("a log has at least one segment")
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment<D> {
        self.segments.last_mut().expect("a log has at least one segment")
    }

    /// The segment that holds `index`.
    fn segment_of(&self, index: Index) -> &Segment<D> {
        let after = self.segments.partition_point(|segment| segment.header.base_index <= index);
        assert!(after > 0 && index <= self.last_index(), "entry {index} is not in the log");
        &self.segments[after - 1]
    }

    /// Adds an entry after the last one.
    pub(crate) fn append(&mut self, entry: Entry<'_>) -> Result<(), StorageError> {
        assert_eq!(entry.index(), self.last_index().next(), "appends leave no gap");
        let last_term = self.last_id().term;
        assert!(entry.term() >= last_term, "terms never go back: {} after term {last_term}", entry.id());

        let entry_bytes = entry.bytes().len();
        if record_bytes(entry_bytes) > self.active().free_bytes() {
            self.continue_in_new_segment(entry_bytes)?;
        }

        let synced_upto = self.durable_index;
        self.active_mut().push(entry, synced_upto);
        self.term_index.push(entry.id(), entry.kind());

        if self.active().has_much_unwritten() {
            self.active_mut().write()?;
        }
        Ok(())
    }

    /// Starts a segment after the last entry, large enough for an entry of `entry_bytes`.
    pub(crate) fn continue_in_new_segment(&mut self, entry_bytes: usize) -> Result<(), StorageError> {
        self.begin_segment(self.last_id(), self.active().last_crc, entry_bytes)
    }

    /// Queues one write and one sync for everything appended. The entries are durable once the helper has
    /// executed them.
    pub(crate) fn sync(&mut self) -> Result<(), StorageError> {
        if self.is_dirty() {
            let active = self.active_mut();
            active.write()?;
            active.file.sync()?;
            self.durable_index = self.last_index();
        }
        Ok(())
    }

    /// Frees the buffers of writes that the helper has finished. The newest segments may still have pending
    /// writes.
    pub(crate) fn free_written_buffers(&mut self) {
        for segment in &mut self.segments {
            segment.file.free_written_buffers();
        }
    }

    /// Removes every entry after `last_kept`, durably. Nothing is overwritten: a new segment invalidates
    /// them. So after a crash either all of them exist or none, and no earlier entry is touched.
    pub(crate) fn truncate_suffix(&mut self, last_kept: Index) -> Result<(), StorageError> {
        assert!(last_kept >= self.start().index, "what is removed was in the log");
        if last_kept >= self.last_index() {
            return Ok(());
        }

        // The new segment's header stores the checksum of the last kept record. That record must be intact,
        // so it is written to the file first, then read and checked.
        self.sync()?;
        let chain_crc = self.chain_crc(last_kept)?;
        let last_term = self.term(last_kept).expect("kept entries have a term");
        self.begin_segment(EntryId::new(last_term, last_kept), chain_crc, 0)?;

        self.term_index.truncate(last_kept);
        self.durable_index = last_kept;
        Ok(())
    }

    /// The checksum of the record of `last_kept`, which may be the entry before the first one in the log.
    fn chain_crc(&self, last_kept: Index) -> Result<u32, StorageError> {
        if last_kept == self.start().index {
            return Ok(self.segments[0].header.chain_crc);
        }

        let segment = self.segment_of(last_kept);
        match segment.record(last_kept) {
            Probe::Valid(record) if record.entry.index() == last_kept => Ok(record.crc),
            _ => {
                let detail = format!("the record of entry {last_kept} cannot be read");
                Err(segment.file.damaged(segment.offset(last_kept), detail))
            }
        }
    }

    /// Starts a segment after `last`, large enough for an entry of `entry_bytes`. All older entries are made
    /// durable first; those after `last` are then forgotten.
    fn begin_segment(
        &mut self,
        last: EntryId,
        chain_crc: u32,
        entry_bytes: usize,
    ) -> Result<(), StorageError> {
        self.sync()?;
        let seq = self.active().header.seq + 1;
        let start = SegmentStart { seq, last, chain_crc, valid_from: last.index.next() };
        let segment = self.maker.make(&mut self.spare, start, entry_bytes)?;

        for older in &mut self.segments {
            older.forget_after(last.index);
        }
        self.active_mut().seal();

        // Release the mapped pages of the sealed segment. Do it again for the one before, which may have been
        // read since it was sealed.
        for sealed in self.segments.iter().rev().take(2) {
            sealed.file.release();
        }

        while let Some(empty) = self.segments.pop_if(|segment| segment.is_empty()) {
            // Not synced: if the file reappears after a crash, the new segment invalidates it.
            self.spare.directory.remove(&empty.file.name)?;
        }
        self.segments.push(segment);
        Ok(())
    }

    /// Compacts the log to the newest snapshot. If the log lacks the snapshot's last entry, a new log
    /// replaces it. The files of the dropped segments go to [`SpareFiles::retire`].
    pub(crate) fn compact_to(&mut self, snapshot: SnapshotMeta, has_last: bool) -> Result<(), StorageError> {
        let dropped =
            if has_last { self.remove_covered(snapshot.last.index) } else { self.start_over(snapshot.last)? };
        self.spare.retire(dropped, snapshot.bytes)
    }

    /// Starts a new log after `last`, durably, and returns the old segments. They are invalid as soon as the
    /// new segment has its name, so they need not be durable, and none of them can come back.
    fn start_over(&mut self, last: EntryId) -> Result<Vec<Segment<D>>, StorageError> {
        let seq = self.active().header.seq + 1;
        let start = SegmentStart { seq, last, chain_crc: 0, valid_from: Index(0) };
        let segment = self.maker.make(&mut self.spare, start, 0)?;

        self.term_index = TermIndex::default();
        self.durable_index = last.index;
        Ok(std::mem::replace(&mut self.segments, vec![segment]))
    }

    /// Removes and returns the segments that hold only entries up to `covered`. `log_margin_bytes` of those entries
    /// stay, for peers that lag a little.
    fn remove_covered(&mut self, covered: Index) -> Vec<Segment<D>> {
        let mut first_kept = self.segments.len() - 1;
        let mut margin = self.active().bytes_up_to(covered) as u64;
        while first_kept > 0 {
            let segment = &self.segments[first_kept - 1];
            let is_covered = segment.next_index() <= covered.next();
            if is_covered && margin >= self.maker.log_margin_bytes {
                break;
            }

            // A covered file counts with its unused space: repeated truncation leaves many files that are
            // almost empty.
            let kept_bytes = if is_covered { segment.file.size() } else { segment.bytes_up_to(covered) };
            margin += kept_bytes as u64;
            first_kept -= 1;
        }
        self.remove_first(first_kept)
    }

    /// The position at which the log's final run of clean segments begins. A clean segment has no entry up to `last`,
    /// and no bytes from a previous use of its file. `None` if the last segment is not clean.
    pub(crate) fn first_clean(&self, last: Index) -> Option<usize> {
        let is_clean =
            |segment: &&Segment<D>| segment.header.base_index > last && segment.header.stale_end == 0;
        let clean = self.segments.iter().rev().take_while(is_clean).count();
        if clean == 0 { None } else { Some(self.segments.len() - clean) }
    }

    /// Like [`Log::compact_to`], for the first `count` segments, which a snapshot of `snapshot_bytes` replaces.
    pub(crate) fn drop_first(&mut self, count: usize, snapshot_bytes: u64) -> Result<(), StorageError> {
        let dropped = self.remove_first(count);
        self.spare.retire(dropped, snapshot_bytes)
    }

    /// Drops the margin, the segments that `snapshot` covers, if their files have more than `needed_bytes`. Peers that
    /// lag a little need the snapshot then, so a margin that is too small to help stays.
    pub(crate) fn drop_margin(
        &mut self,
        snapshot: SnapshotMeta,
        needed_bytes: u64,
    ) -> Result<(), StorageError> {
        let (count, margin_bytes) = self.segments_up_to(snapshot.last.index);
        if margin_bytes <= needed_bytes {
            return Ok(());
        }
        self.drop_first(count, snapshot.bytes)
    }

    /// How many closed segments have only entries up to `last`, and the size of their files in bytes.
    pub(crate) fn segments_up_to(&self, last: Index) -> (usize, u64) {
        let closed = &self.segments[..self.segments.len() - 1];
        let count = closed.partition_point(|segment| segment.next_index() <= last.next());
        (count, closed[..count].iter().map(|segment| segment.file.size() as u64).sum())
    }

    /// Removes and returns the segments before this position.
    fn remove_first(&mut self, first_kept: usize) -> Vec<Segment<D>> {
        let first = self.segments[first_kept].header.base_index;
        self.term_index.forget_before(first);
        self.segments.drain(..first_kept).collect()
    }

    /// Reserves disk space for `bytes` of entries, and returns whether they fit: see [`SpareFiles::reserve`].
    pub(crate) fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<bool, StorageError> {
        let free_bytes = self.active().free_bytes();
        self.spare.reserve(free_bytes, bytes, purpose)
    }

    /// Whether half a segment of entries fits without a new file.
    pub(crate) fn has_half_of_reserve(&self) -> bool {
        self.spare.has_any() || self.active().free_bytes() >= self.maker.segment_bytes / 2
    }
}
