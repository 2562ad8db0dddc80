//! Reads log and snapshots back after a stop or a crash. The decisions are the tables in
//! [`cases`](crate::node::storage::cases).

use std::cmp::Reverse;
use std::fmt;

use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{EntryId, Index, NodeId};
use crate::node::storage::cases::{
    Decision, LOG_CASES, SNAPSHOT_CASES, SOUND_SNAPSHOT, TAIL_CASES, find_case,
};
use crate::node::storage::disk::directory::{Directory, damaged};
use crate::node::storage::disk::write_behind::{OpenFile, WriteBehind};
use crate::node::storage::hard_state::DurableMark;
use crate::node::storage::log::record::Probe;
use crate::node::storage::log::segment::{Leftover, Segment, SegmentHeader, segment_name};
use crate::node::storage::log::term_index::TermIndex;
use crate::node::storage::set_aside::SetAside;
use crate::node::storage::snapshot::format::{SnapshotFile, snapshot_name};

/// What was found when the working directory was opened. It is logged at startup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    /// The working directory was empty, or its first start had been interrupted.
    pub first_start: bool,
    /// The last stop was clean.
    pub clean: bool,
    /// Entries in the log.
    pub entries: u64,
    /// The number of segment files in the log.
    pub segments: usize,
    /// The damaged files that were set aside.
    pub set_aside: Option<SetAside>,
    /// The last entry that the newest snapshot covers.
    pub snapshot: Option<EntryId>,
    /// Why an older snapshot is used instead of the newest, if it is.
    pub snapshot_case: Option<&'static str>,
    /// Why the log was discarded and restarts after the snapshot, if it was.
    pub started_over: Option<&'static str>,
    /// Which copy of the hard state was used, if not the usual one.
    pub hard_state: Option<&'static str>,
    /// Half-written bytes that a crash left at the end of the log. They were cleared.
    pub torn: Option<TornTail>,
    /// Bytes at the end of the log that were written again, because they were not known to be durable.
    pub rewritten_bytes: usize,
    /// Unneeded files. They are removed after all needed files have been found.
    pub removed: Vec<String>,
}

/// What was cut from the end of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail {
    /// The file's path.
    pub file: String,
    /// Where the cut is, in bytes.
    pub offset: usize,
    /// Bytes from the cut to the last byte that is known to be from the interrupted write.
    pub bytes: usize,
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first_start {
            return f.write_str("made a new working directory");
        }
        if let Some(SetAside { damage, prefix, files }) = &self.set_aside {
            let files = if *files == 1 { "1 file".to_owned() } else { format!("{files} files") };
            return write!(
                f,
                "{damage}. Log and snapshots are set aside ({files}, {prefix}*). The node gets all data \
                 again from the other nodes. It does not vote before it has caught up, and then removes \
                 those files"
            );
        }

        write!(f, "recovered {} entries in {} segments", self.entries, self.segments)?;
        if let Some(last) = self.snapshot {
            write!(f, " and a snapshot up to entry {}", last.index)?;
        }
        f.write_str(if self.clean { " after a clean stop" } else { " after a crash" })?;

        if let Some(torn) = &self.torn {
            write!(f, "; cut {} bytes of a torn tail at byte {} of {}", torn.bytes, torn.offset, torn.file)?;
        }
        if self.rewritten_bytes > 0 {
            write!(f, "; wrote the last {} bytes again to make sure they are durable", self.rewritten_bytes)?;
        }
        if let Some(case) = self.snapshot_case {
            write!(f, "; snapshot: {case}, so the previous one and the log are used")?;
        }
        if let Some(case) = self.started_over {
            write!(f, "; the log restarts after the snapshot: {case}, interrupted")?;
        }
        if let Some(case) = self.hard_state {
            write!(f, "; hard state: {case}")?;
        }
        if !self.removed.is_empty() {
            write!(f, "; removed {}", self.removed.join(", "))?;
        }
        Ok(())
    }
}

/// The log as it is after recovery.
pub(crate) struct RecoveredLog<D: Directory> {
    pub(crate) segments: Vec<Segment<D>>,
    pub(crate) term_index: TermIndex,
    pub(crate) repair: TailRepair,
}

/// The writes that the last segment needs before the log can be used. They are apart from reading the log, so that a
/// start can still refuse, and leave the bytes as they were.
#[derive(Clone, Copy, Default)]
pub(crate) struct TailRepair {
    /// The length of the torn tail, which is cleared.
    torn_bytes: usize,
    /// The last entry that is known to be durable. Later ones are written again.
    durable: Index,
}

impl TailRepair {
    /// Repairs the last segment, durably. Returns the bytes of records that were written again.
    pub(crate) fn apply<D: Directory>(self, segment: &mut Segment<D>) -> Result<usize, StorageError> {
        segment.clear_after_end(self.torn_bytes)?;
        let rewritten_bytes = segment.rewrite_from(self.durable.next())?;
        if self.torn_bytes > 0 || rewritten_bytes > 0 {
            segment.file.sync()?;
        }
        Ok(rewritten_bytes)
    }
}

/// Reads the headers of the segment files, which come with the numbers in their names. Returns the valid
/// segments in order: at least one.
///
/// # Errors
/// [`StorageError::Damaged`] when one cannot be read. [`StorageError::Refused`] when a file does not belong
/// here.
pub(crate) fn read_headers<D: Directory>(
    files: Vec<(u64, OpenFile<D>)>,
    owner: NodeId,
    report: &mut RecoveryReport,
) -> Result<Vec<Segment<D>>, StorageError> {
    let mut segments = Vec::new();
    let mut misplaced = None;
    for (seq, file) in files {
        let header = SegmentHeader::read(&file, owner)?;
        let segment = Segment::new(header, file);
        if segment.header.seq == seq {
            segments.push(segment);
        } else {
            misplaced = Some(segment);
        }
    }

    if let Some(misplaced) = misplaced {
        let seq = misplaced.header.seq;
        let is_there = segments.iter().any(|segment| segment.header.seq == seq);
        return Err(misplaced.file.misplaced(&format!("segment {seq}"), is_there, "seg-*.log"));
    }

    segments.sort_by_key(|segment| segment.header.seq);
    let mut valid = Vec::new();
    let mut void_from = Index(u64::MAX);
    for segment in segments.into_iter().rev() {
        if segment.header.base_index >= void_from {
            report.removed.push(segment.file.name);
        } else {
            void_from = void_from.min(segment.header.valid_from);
            valid.push(segment);
        }
    }
    valid.reverse();
    Ok(valid)
}

/// Reads the records of all segments, and finds a torn tail. Nothing on disk is changed.
///
/// There must be no gap between the newest snapshot and the log. The log must also reach the index that the hard state
/// records as durable. That index is checked only in the segment for which it was recorded: an older segment may have
/// been truncated on purpose, and ends where its successor begins.
///
/// # Errors
/// [`StorageError::Damaged`] when durable data is missing.
/// [`StorageError::Refused`] when a record is from a newer Keva.
pub(crate) fn recover_log<D: Directory>(
    directory: &WriteBehind<D>,
    found: Vec<Segment<D>>,
    durable: DurableMark,
    report: &mut RecoveryReport,
) -> Result<RecoveredLog<D>, StorageError> {
    let newest = found.last().map_or(0, |segment| segment.header.seq);
    if durable.segment_seq > newest {
        let missing = directory.path(&segment_name(durable.segment_seq));
        return Err(damaged(&missing, 0, "the file is missing, and hard-state says that the log was in it"));
    }

    let bases: Vec<Index> = found.iter().map(|segment| segment.header.base_index).collect();
    let covered = report.snapshot.unwrap_or_default().index;
    let mut log = RecoveredLog::of(Vec::new());
    for (position, mut segment) in found.into_iter().enumerate() {
        if let Err(damage) = log.check_chain(&segment) {
            if segment.header.base_index > covered.next() {
                return Err(damage);
            }
            // The earlier segments were about to be removed, or are damaged. The snapshot covers them.
            log.forget(report);
        }
        if log.segments.is_empty() {
            check_beginning(&segment, report.snapshot)?;
        }

        let successor = bases.get(position + 1).copied();
        let is_covered = successor.is_some_and(|next| next <= covered.next());
        match log.read_segment(&mut segment, successor, durable, report) {
            Ok(()) => log.segments.push(segment),
            Err(StorageError::Damaged { .. }) if is_covered => {
                log.forget(report);
                report.removed.push(segment.file.name);
            }
            Err(error) => return Err(error),
        }
    }

    report.started_over = log.must_start_over(report.snapshot);
    Ok(log)
}

impl<D: Directory> RecoveredLog<D> {
    /// A log of one empty segment.
    pub(crate) fn empty(first: Segment<D>) -> RecoveredLog<D> {
        RecoveredLog::of(vec![first])
    }

    fn of(segments: Vec<Segment<D>>) -> RecoveredLog<D> {
        RecoveredLog { segments, term_index: TermIndex::default(), repair: TailRepair::default() }
    }

    /// Discards the segments read so far. The snapshot covers them.
    fn forget(&mut self, report: &mut RecoveryReport) {
        report.removed.extend(self.segments.drain(..).map(|segment| segment.file.name));
        self.term_index = TermIndex::default();
    }

    /// Checks that a segment begins where the one before it ends.
    fn check_chain(&self, segment: &Segment<D>) -> Result<(), StorageError> {
        let Some(before) = self.segments.last() else { return Ok(()) };
        let header = &segment.header;
        let last_before = header.base_index.prev();
        let base_term = self.term_index.term(last_before).unwrap_or(before.header.base_term);
        if header.chain_crc == before.last_crc && header.base_term == base_term {
            return Ok(());
        }

        let detail = format!("it does not continue {}", segment_name(before.header.seq));
        Err(segment.file.damaged(0, detail))
    }

    /// Reads the records of one segment. `successor` is the first index of the next segment.
    fn read_segment(
        &mut self,
        segment: &mut Segment<D>,
        successor: Option<Index>,
        durable: DurableMark,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        let mut synced_upto = self.read_records(segment, successor)?;
        if durable.segment_seq == segment.header.seq {
            synced_upto = synced_upto.max(durable.index);
        }

        self.repair = judge_tail(segment, successor, synced_upto, report)?;
        if successor.is_some() {
            segment.seal();
        }
        Ok(())
    }

    /// Reads records up to the next segment's first index, or until one is invalid or does not follow the previous one.
    /// Returns the highest index that any of them reports as durable.
    fn read_records(
        &mut self,
        segment: &mut Segment<D>,
        successor: Option<Index>,
    ) -> Result<Index, StorageError> {
        let mut synced_upto = Index(0);
        let mut last_term = segment.header.base_term;
        loop {
            if let Some(successor) = successor
                && segment.next_index() >= successor
            {
                break;
            }

            let record = match segment.probe_next() {
                Probe::Valid(record) if record.entry.term() >= last_term => record,
                Probe::Valid(_) | Probe::Invalid => break,
                Probe::Newer => {
                    return Err(StorageError::Refused(format!(
                        "{} holds an entry at byte {} that only a newer Keva can read: start a newer Keva",
                        segment.file.path, segment.end
                    )));
                }
            };

            last_term = record.entry.term();
            self.term_index.push(record.entry.id(), record.entry.kind());
            synced_upto = synced_upto.max(record.synced_upto);
            let entry_bytes = record.entry.bytes().len();
            segment.accept(record.crc, entry_bytes);
        }
        Ok(synced_upto)
    }

    /// Why this log must be replaced by one that starts after `snapshot`, if it must.
    fn must_start_over(&self, snapshot: Option<EntryId>) -> Option<&'static str> {
        let last = snapshot.unwrap_or_default();
        let end = match self.segments.last() {
            Some(segment) => segment.next_index().prev(),
            None => last.index,
        };
        let term = self.term_index.term(last.index).unwrap_or(self.segments[0].header.base_term);

        // `check_beginning` has refused a log with a gap.
        let reaches_back = true;
        let has_last_index = end >= last.index;
        let has_last_term = term == last.term;
        let case = find_case(&LOG_CASES, [snapshot.is_some(), reaches_back, has_last_index, has_last_term]);
        if case.decision == Decision::GiveUp { Some(case.name) } else { None }
    }
}

/// Checks that there is no gap between the snapshot and the log.
fn check_beginning<D: Directory>(first: &Segment<D>, snapshot: Option<EntryId>) -> Result<(), StorageError> {
    let base = first.header.base_index;
    let start = EntryId::new(first.header.base_term, base.prev());
    let last = snapshot.unwrap_or_default();
    let reaches_back = start.index < last.index || start == last;

    // The last two facts do not affect whether the log is damaged.
    let case = find_case(&LOG_CASES, [snapshot.is_some(), reaches_back, true, true]);
    if case.decision != Decision::Damaged {
        return Ok(());
    }

    let detail = match snapshot {
        Some(last) => format!(
            "the log begins with entry {base} after {start}, but the newest snapshot, {}, ends with {last}: \
             a newer snapshot or older segments are missing",
            snapshot_name(last)
        ),
        None => format!(
            "the log begins with entry {base}, but entry 1 is needed: older segments or a snapshot are \
             missing"
        ),
    };
    Err(damaged(&first.file.path, 0, detail))
}

/// Decides whether a segment's records end normally, in a torn write or in lost data. Entries up to `synced_upto` are
/// known to have been durable. The result matters only for the last segment.
fn judge_tail<D: Directory>(
    segment: &Segment<D>,
    successor: Option<Index>,
    synced_upto: Index,
    report: &mut RecoveryReport,
) -> Result<TailRepair, StorageError> {
    let next = segment.next_index();
    let leftover = if successor.is_none() { segment.leftover() } else { Leftover::default() };
    let durable = synced_upto.max(leftover.synced_upto);

    let reaches_successor = successor == Some(next);
    let was_next_durable = durable >= next;
    let facts = [successor.is_some(), reaches_successor, was_next_durable, leftover.bytes == 0];
    match find_case(&TAIL_CASES, facts).decision {
        Decision::Keep => {}
        Decision::GiveUp => {
            let file = segment.file.path.clone();
            report.torn = Some(TornTail { file, offset: segment.end, bytes: leftover.bytes });
        }
        Decision::Damaged => {
            let last = match successor {
                Some(successor) => successor.prev(),
                None => durable,
            };
            let detail = format!("the entries {next} to {last} cannot be read any more");
            return Err(segment.file.damaged(segment.end, detail));
        }
    }
    Ok(TailRepair { torn_bytes: leftover.bytes, durable })
}

/// Chooses among the snapshots with these last entries. The others are marked for removal: older ones, and a
/// damaged newest one that the log can replace. `log_begins` is the index of the log's first entry.
///
/// # Errors
/// [`StorageError::Damaged`] when the newest snapshot is damaged and the log cannot replace it.
/// [`StorageError::Refused`] when a file does not belong here.
pub(crate) fn find_snapshot<D: Directory>(
    directory: &WriteBehind<D>,
    owner: NodeId,
    mut lasts: Vec<EntryId>,
    log_begins: Index,
    report: &mut RecoveryReport,
) -> Result<Option<SnapshotFile<D>>, StorageError> {
    lasts.sort_by_key(|last| Reverse((last.index, last.term)));
    let mut newest = None;
    let mut damage = None;
    for last in &lasts {
        let file = directory.open(&snapshot_name(*last));
        match file.and_then(|file| SnapshotFile::open(file, *last, owner, &lasts)) {
            Ok(file) => {
                newest = Some(file);
                break;
            }
            Err(error @ StorageError::Damaged { .. }) => {
                if damage.is_none() {
                    damage = Some(error);
                }
            }
            Err(error) => return Err(error),
        }
    }

    let snapshot = newest.as_ref().map(|file| file.meta.last);
    let last = snapshot.unwrap_or_default();
    let reaches_back = log_begins <= last.index.next();
    let case = find_case(&SNAPSHOT_CASES, [damage.is_none(), reaches_back]);
    if case.decision == Decision::Damaged
        && let Some(error) = damage
    {
        return Err(error);
    }

    report.snapshot = snapshot;
    if case.name != SOUND_SNAPSHOT {
        report.snapshot_case = Some(case.name);
    }
    for other in lasts {
        if other != last {
            report.removed.push(snapshot_name(other));
        }
    }
    Ok(newest)
}
