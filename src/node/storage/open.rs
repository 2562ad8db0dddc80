//! Opens a working directory: creates its files at the first start, and recovers them at every later one.

use crate::common::limits::{LOG_MARGIN_BYTES, SEGMENT_BYTES};
use crate::common::util::rng::Rng;
use crate::node::raft::members::{Configuration, first_entry};
use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{EntryId, Incarnation, NodeId, ProcessId};
use crate::node::storage::cases::{BOTH_SLOTS, DIRECTORY_CASES, DirectoryDecision, find_case};
use crate::node::storage::disk::directory::{Directory, damaged};
use crate::node::storage::disk::stamp::{RESTORE_ADVICE, with_advice};
use crate::node::storage::disk::write_behind::{OpenFile, WriteBehind};
use crate::node::storage::hard_state::{HARD_STATE_NAME, HARD_STATE_TEMPORARY, HardStateFile, Slot};
use crate::node::storage::hints::{HINTS_NAME, Hints};
use crate::node::storage::identity::{
    IDENTITY_NAME, IDENTITY_TEMPORARY, check_identity, create_identity, read_identity,
};
use crate::node::storage::log::segment::{SEGMENT_HEADER_BYTES, parse_segment_name, segment_name};
use crate::node::storage::log::spare::{SpareFiles, parse_spare_name};
use crate::node::storage::log::{Log, SegmentMaker};
use crate::node::storage::log_storage::erasure::ERASURE_MARK;
use crate::node::storage::log_storage::{LogStorage, StorageOptions};
use crate::node::storage::recovery::{
    RecoveredLog, RecoveryReport, TailRepair, find_snapshot, read_headers, recover_log,
};
use crate::node::storage::set_aside::{parse_set_aside_name, set_aside};
use crate::node::storage::snapshot::format::{SnapshotFile, parse_snapshot_name};
use crate::node::storage::snapshot::snapshots::{SNAPSHOT_TEMPORARIES, Snapshots};

/// Names of incomplete files, which are useless after a crash. Earlier versions used the last one for an
/// oversized segment.
const TEMPORARIES: [&str; 3] = [IDENTITY_TEMPORARY, HARD_STATE_TEMPORARY, "segment.tmp"];

/// The name of the empty file of `tokens_mark.rs`. Older releases tolerate every name that begins with `keva`.
pub(super) const TOKENS_MARK: &str = "keva.needs-tokens";

/// Whether a node may have created a file with this name.
pub(crate) fn is_known_name(name: &str) -> bool {
    [IDENTITY_NAME, HARD_STATE_NAME, HINTS_NAME, ERASURE_MARK, TOKENS_MARK].contains(&name)
        || SNAPSHOT_TEMPORARIES.contains(&name)
        || is_temporary(name)
        || parse_segment_name(name).is_some()
        || parse_snapshot_name(name).is_some()
        || parse_set_aside_name(name).is_some()
}

fn is_temporary(name: &str) -> bool {
    TEMPORARIES.contains(&name) || parse_spare_name(name).is_some()
}

impl<D: Directory> LogStorage<D> {
    /// Opens the storage in `directory`, creating or recovering it, and records the start. Everything that
    /// the storage shows afterwards is durable.
    ///
    /// # Errors
    /// [`StorageError::Refused`] when the files belong to another node or a newer Keva, or a cluster's only member has
    /// lost the end of its log.
    /// [`StorageError::Damaged`] when durable data is lost. [`StorageError::Io`] when the disk fails.
    ///
    /// # Panics
    /// When `segment_bytes` is out of range.
    pub fn open(
        directory: D,
        options: StorageOptions,
    ) -> Result<(LogStorage<D>, RecoveryReport), StorageError> {
        LogStorage::open_files(WriteBehind::new(directory), options, true)
            .map_err(|error| with_advice(error, RESTORE_ADVICE))
    }

    /// Opens the storage of a stopped node that may have the only copy of its data. Damage is therefore an error, and
    /// no file is set aside.
    ///
    /// # Errors
    /// As [`LogStorage::open`], and when the directory holds nothing of a node.
    pub fn open_without_repair(
        directory: D,
        rng: Rng,
    ) -> Result<(LogStorage<D>, RecoveryReport), StorageError> {
        let directory = WriteBehind::new(directory);
        let options = StorageOptions {
            identity: read_identity(&directory)?,
            segment_bytes: SEGMENT_BYTES,
            log_margin_bytes: LOG_MARGIN_BYTES,
            rng,
        };
        LogStorage::open_files(directory, options, false)
    }

    /// Implements [`LogStorage::open`], without the advice in its errors. With `will_run`, a node is about to start on
    /// the files. If they are damaged, it sets them aside and starts empty, unless it may have the only copy.
    fn open_files(
        directory: WriteBehind<D>,
        options: StorageOptions,
        will_run: bool,
    ) -> Result<(LogStorage<D>, RecoveryReport), StorageError> {
        let StorageOptions { identity, segment_bytes, log_margin_bytes, mut rng } = options;
        let is_whole_blocks = segment_bytes.is_multiple_of(SEGMENT_HEADER_BYTES);
        let has_two_blocks = segment_bytes >= 2 * SEGMENT_HEADER_BYTES;
        assert!(
            is_whole_blocks && has_two_blocks,
            "a segment is whole blocks, at least two, not {segment_bytes} bytes"
        );

        let mut start = Startup::scan(directory)?;
        let decision = start.decide()?;
        start.report.first_start = decision == DirectoryDecision::Start;
        // A visible name may not be durable yet, if the last process ended between a rename and its sync.
        start.directory.sync_names()?;
        start.check_or_create_identity(&identity)?;
        let mut hard_state_file = start.open_hard_state()?;

        let new_node_id = NodeId(rng.range(1, u64::MAX));
        let mut slot = match &hard_state_file {
            Some(file) => file.slot,
            None => Slot::new(new_node_id),
        };
        start.report.clean = slot.clean;
        let incarnation = Incarnation(slot.incarnation.0 + 1);
        let process = rng.range(1, u64::MAX);
        let process_id = ProcessId { incarnation, process };
        let mut maker = SegmentMaker { owner: slot.owner, incarnation, segment_bytes, log_margin_bytes, rng };

        let mut recovered = match start.interrupted_or_lost(&slot, decision) {
            Some(damage) => Err(damage),
            None => start.recover(&mut maker, &slot),
        };
        let may_start_over = will_run && !slot.may_be_only_copy();
        if may_start_over
            && let Err(damage @ StorageError::Damaged { .. }) = &recovered
            && let Some(file) = &mut hard_state_file
        {
            maker.owner = new_node_id;
            let empty_log = start.set_aside(&mut maker, file, damage)?;
            recovered = Ok(empty_log);
            // The term and the vote of the old node ID were set aside with its files.
            slot = Slot { seq: file.slot.seq, ..Slot::new(new_node_id) };
        }

        let RecoveredLog { segments, term_index, repair } = recovered?;
        let spare = start.open_spares(segment_bytes)?;
        let mut snapshots = Snapshots::new(spare.background.clone(), start.snapshot.take());
        let mut log = Log::new(maker, segments, term_index, spare);
        let hints = Hints::open(&log, snapshots.last().index, &slot);
        if will_run {
            if let Some(damage) = hints.damage(&log) {
                log::warn!("{damage}");
            }
            refuse_lone_loss(&log, &snapshots, &hints, slot.owner)?;
        }

        let report = start.settle(&mut log, &mut snapshots, repair)?;
        let storage = LogStorage::start(log, snapshots, hints, hard_state_file, slot, process_id)?;
        Ok((storage, report))
    }
}

/// Fails if the log has lost its end, and the cluster has no other member. Any other member may have the lost entries,
/// even one without a vote, so the node starts then, and waits for a leader.
fn refuse_lone_loss<D: Directory>(
    log: &Log<D>,
    snapshots: &Snapshots<D>,
    hints: &Hints<D>,
    own_id: NodeId,
) -> Result<(), StorageError> {
    let Some(damage) = hints.lost_tail(log) else { return Ok(()) };
    let entry = match log.configuration_index(log.last_index()) {
        Some(index) => Some(log.entry(index)?),
        None => first_entry(snapshots.first_chunk()?),
    };
    let configuration = entry.and_then(|entry| Configuration::decode(entry.payload()).ok());
    let Some(configuration) = configuration else { return Ok(()) };
    // A new node that has only the start of the log may know of one member, which is the founder.
    if configuration.members().iter().any(|member| member.id != own_id) {
        return Ok(());
    }
    Err(StorageError::Refused(format!(
        "{damage}. No other node has these writes, so this node does not start. To continue without them, run `keva \
         recover --working-directory {}`; see keva help recovery",
        log.spare.directory.path("")
    )))
}

/// A start in progress: the files in the working directory, and what is known about them so far.
struct Startup<D: Directory> {
    directory: WriteBehind<D>,
    /// The names of all files when the start began.
    names: Vec<String>,
    /// The readable segments, with the numbers in their names.
    segments: Vec<(u64, OpenFile<D>)>,
    /// The number and error of the newest unreadable segment.
    unreadable: Option<(u64, StorageError)>,
    /// The newest snapshot, once it is chosen.
    snapshot: Option<SnapshotFile<D>>,
    /// The last entry of each snapshot, until one is chosen.
    snapshots: Vec<EntryId>,
    report: RecoveryReport,
}

impl<D: Directory> Startup<D> {
    fn scan(directory: WriteBehind<D>) -> Result<Startup<D>, StorageError> {
        let mut start = Startup {
            names: directory.list()?,
            directory,
            segments: Vec::new(),
            unreadable: None,
            snapshot: None,
            snapshots: Vec::new(),
            report: RecoveryReport::default(),
        };

        start.open_segments()?;
        for name in &start.names {
            if let Some(last) = parse_snapshot_name(name) {
                let last = last.map_err(|()| start.not_ours(name))?;
                start.snapshots.push(last);
            }
        }
        Ok(start)
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|found| found == name)
    }

    fn not_ours(&self, name: &str) -> StorageError {
        StorageError::Refused(format!(
            "{} is not a name that Keva gives its files: move the file out of the directory",
            self.directory.path(name)
        ))
    }

    /// Opens all readable segments, and records the error of the newest unreadable one. Only the newest
    /// segment stays writable: recovery changes no other, and a long log must not need one file descriptor
    /// per segment, even at startup.
    fn open_segments(&mut self) -> Result<(), StorageError> {
        let mut numbered = Vec::new();
        for name in &self.names {
            if let Some(seq) = parse_segment_name(name) {
                let seq = seq.map_err(|()| self.not_ours(name))?;
                numbered.push((seq, name));
            }
        }

        let newest = numbered.iter().map(|(seq, _)| *seq).max();
        for (seq, name) in numbered {
            match self.directory.open(name) {
                Ok(mut file) => {
                    if Some(seq) != newest {
                        file.seal();
                    }
                    self.segments.push((seq, file));
                }
                Err(damage @ StorageError::Damaged { .. }) => {
                    self.report.removed.push(name.clone());
                    // The names are sorted.
                    self.unreadable = Some((seq, damage));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether there is a snapshot, or more than an empty first segment.
    fn has_content(&self) -> bool {
        if self.unreadable.is_some() || !self.snapshots.is_empty() {
            return true;
        }
        match self.segments.as_slice() {
            [] => false,
            [(1, file)] => {
                let record_bytes = file.size().saturating_sub(SEGMENT_HEADER_BYTES);
                let records = file.read(file.size() - record_bytes, record_bytes);
                records.iter().any(|byte| *byte != 0)
            }
            _ => true,
        }
    }

    fn decide(&self) -> Result<DirectoryDecision, StorageError> {
        let has_segments = !self.segments.is_empty() || self.unreadable.is_some();
        let facts = [self.has(IDENTITY_NAME), self.has(HARD_STATE_NAME), has_segments, self.has_content()];
        match find_case(&DIRECTORY_CASES, facts).decision {
            DirectoryDecision::Refuse(reason) => {
                let path = self.directory.path("");
                Err(StorageError::Refused(format!("the working directory {path} {reason}")))
            }
            decision => Ok(decision),
        }
    }

    fn check_or_create_identity(&self, identity: &str) -> Result<(), StorageError> {
        if self.has(IDENTITY_NAME) {
            check_identity(&self.directory, identity)
        } else {
            create_identity(&self.directory, identity)
        }
    }

    /// Opens the hard state. `None` at a first start, which has no such file yet.
    fn open_hard_state(&mut self) -> Result<Option<HardStateFile<D>>, StorageError> {
        if !self.has(HARD_STATE_NAME) {
            // An interrupted first start may have created a segment, with a node ID that was never recorded.
            for (_, file) in self.segments.drain(..) {
                self.directory.remove(&file.name)?;
            }
            return Ok(None);
        }

        let (file, case) = HardStateFile::open(&self.directory)?;
        if case != BOTH_SLOTS {
            self.report.hard_state = Some(case);
        }
        Ok(Some(file))
    }

    /// Why the log cannot be recovered, if that is known already: all of it is gone, or the node's previous run began
    /// to set it aside.
    fn interrupted_or_lost(&self, slot: &Slot, decision: DirectoryDecision) -> Option<StorageError> {
        let detail = if slot.setting_aside != 0 {
            "the last start has begun to set the files aside".to_owned()
        } else if let DirectoryDecision::Damaged(reason) = decision {
            format!("the file is missing; the working directory {reason}")
        } else {
            return None;
        };
        let path = self.directory.path(&segment_name(slot.durable.segment_seq));
        Some(damaged(&path, 0, detail))
    }

    /// Recovers snapshot and log, or creates the log's first segment.
    fn recover(&mut self, maker: &mut SegmentMaker, slot: &Slot) -> Result<RecoveredLog<D>, StorageError> {
        let segments = std::mem::take(&mut self.segments);
        let unreadable = self.unreadable.take();
        if segments.is_empty() {
            if let Some((_, damage)) = unreadable {
                return Err(damage);
            }
            // Use a new file: an empty segment from an interrupted first start is recognized by its zeros.
            let mut no_spares = SpareFiles::none(&self.directory, maker.segment_bytes);
            let first = maker.make_first(&mut no_spares, 1)?;
            return Ok(RecoveredLog::empty(first));
        }

        let found = read_headers(segments, maker.owner, &mut self.report)?;
        let lasts = std::mem::take(&mut self.snapshots);
        let log_begins = found[0].header.base_index;
        self.snapshot = find_snapshot(&self.directory, maker.owner, lasts, log_begins, &mut self.report)?;

        if let Some((seq, damage)) = unreadable {
            // No loss if a newer segment has invalidated its entries, and the snapshot covers everything
            // before that one.
            let covered = self.report.snapshot.unwrap_or_default().index;
            let first_needed = covered.next();
            let mut newer = found.iter().filter(|segment| segment.header.seq > seq);
            let is_replaced = newer.any(|segment| segment.header.base_index <= first_needed);
            if !is_replaced {
                return Err(damage);
            }
            log::warn!("{damage}; no data is lost, because newer files replace this one. Check the disk");
        }

        recover_log(&self.directory, found, slot.durable, &mut self.report)
    }

    /// Sets a damaged log aside and starts an empty one. It uses a spare file if there is one, because the
    /// disk may be full.
    fn set_aside(
        &mut self,
        maker: &mut SegmentMaker,
        hard_state: &mut HardStateFile<D>,
        damage: &StorageError,
    ) -> Result<RecoveredLog<D>, StorageError> {
        let reason = if hard_state.slot.setting_aside == 0 {
            damage.to_string()
        } else {
            String::from("the last run has found that this data is out of date or damaged")
        };
        let (moved, newest_seq) = set_aside(&self.directory, hard_state, maker.incarnation, reason)?;
        self.report.set_aside = Some(moved);
        self.snapshot = None;
        self.report.removed = Vec::new();

        let mut spare = self.open_spares(maker.segment_bytes)?;
        let first = maker.make_first(&mut spare, newest_seq + 1)?;
        Ok(RecoveredLog::empty(first))
    }

    /// Adopts the unused spare files of the node's previous run, so that their space is still reserved if the disk is
    /// full.
    fn open_spares(&self, segment_bytes: usize) -> Result<SpareFiles<D>, StorageError> {
        let mut spare = SpareFiles::none(&self.directory, segment_bytes);
        let names = self.directory.list()?;
        let mut found = Vec::new();
        for name in &names {
            if let Some(number) = parse_spare_name(name) {
                found.push((number, name));
            }
        }
        found.sort_unstable();

        for (number, name) in found {
            let size = self.directory.open_unread(name)?.size();
            if size == segment_bytes {
                spare.keep(number);
            }
        }
        Ok(spare)
    }

    /// Repairs the tail of the log, and removes unneeded files.
    fn settle(
        mut self,
        log: &mut Log<D>,
        snapshots: &mut Snapshots<D>,
        repair: TailRepair,
    ) -> Result<RecoveryReport, StorageError> {
        self.report.rewritten_bytes = repair.apply(log.active_mut())?;
        self.remove_leftovers(&log.spare)?;
        for name in SNAPSHOT_TEMPORARIES.into_iter().filter(|name| self.has(name)) {
            snapshots.keep(name)?;
        }

        let Startup { directory, mut report, .. } = self;
        if let Some(snapshot) = snapshots.meta() {
            // A crash may have come between the publication of a snapshot and the compaction of the log.
            let keeps_log = report.started_over.is_none();
            log.compact_to(snapshot, keeps_log)?;
        }
        directory.sync_names()?;

        report.segments = log.segments.len();
        report.entries = log.last_index().0 - log.start().index.0;
        Ok(report)
    }

    /// Removes unneeded files. Call it only after all needed files have been found.
    fn remove_leftovers(&mut self, spare: &SpareFiles<D>) -> Result<(), StorageError> {
        for name in self.directory.list()? {
            if is_temporary(&name) && !spare.has(&name) {
                self.report.removed.push(name);
            }
        }

        for name in &self.report.removed {
            self.directory.remove(name)?;
        }
        Ok(())
    }
}
