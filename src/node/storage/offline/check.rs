//! `keva check`: reads a whole working directory and reports whether a node can start on it. It changes
//! nothing.
//!
//! First each file is checked alone, so that all damage is found and not only the first. Then the real
//! startup code runs as a dry run, so that the verdict is the one that a start would reach.

use std::fmt;
use std::path::Path;

use crate::common::util::rng::Rng;
use crate::node::raft::entry::EntryKind;
use crate::node::raft::storage::{NodeStorage, Storage, StorageError, snapshot_id};
use crate::node::raft::types::{Index, NodeId};
use crate::node::storage::data_dir::DataDir;
use crate::node::storage::disk::directory::{Directory, io_error};
use crate::node::storage::disk::dry_run::DryRun;
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::hard_state::{FoundSlots, HARD_STATE_NAME, Slot};
use crate::node::storage::identity::{IDENTITY_NAME, read_identity};
use crate::node::storage::log::record::Probe;
use crate::node::storage::log::segment::{Segment, SegmentHeader, parse_segment_name, segment_name};
use crate::node::storage::log_storage::LogStorage;
use crate::node::storage::recovery::RecoveryReport;
use crate::node::storage::set_aside::parse_set_aside_name;
use crate::node::storage::snapshot::format::{SnapshotFile, parse_snapshot_name};

/// The content and health of a working directory. [`fmt::Display`] formats it for the operator.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckReport {
    /// One line for each thing that was checked.
    pub facts: Vec<String>,
    /// What is wrong; empty when the directory is sound.
    pub problems: Vec<String>,
    /// What a start would do.
    pub outcome: String,
}

impl CheckReport {
    /// Whether a node would start, with everything that it promised to keep.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.problems.is_empty()
    }

    /// Adds a problem, unless it is listed already.
    fn add_problem(&mut self, problem: String) {
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fact in &self.facts {
            writeln!(f, "{fact}")?;
        }
        if self.is_sound() {
            return write!(f, "SOUND: {}", self.outcome);
        }
        for problem in &self.problems {
            writeln!(f, "problem: {problem}")?;
        }
        write!(f, "NOT SOUND: {}", self.outcome)
    }
}

/// Checks the working directory at `path`; with `verbose` the report lists every record.
///
/// # Errors
/// [`StorageError::Refused`] when a node runs there, or the directory has no files of Keva.
/// [`StorageError::Io`] when a system call fails. Damage is not an error: it is in the report.
pub fn check(path: &Path, verbose: bool) -> Result<CheckReport, StorageError> {
    check_files(DataDir::open_to_read(path)?, verbose)
}

/// Checks the files of a directory that no other process uses.
///
/// # Errors
/// As [`check`].
pub fn check_files<D: Directory>(directory: D, verbose: bool) -> Result<CheckReport, StorageError> {
    let dry_run = DryRun::new(directory.clone())?;
    let directory = WriteBehind::new(directory);
    let names = directory.list()?;
    if !names.iter().any(|name| is_data_name(name)) {
        return Err(no_files(&directory.path("")));
    }

    let mut report = CheckReport::default();
    let identity = match read_identity(&directory) {
        Ok(identity) => identity,
        Err(error) => {
            report.add_problem(error.to_string());
            report.outcome =
                "without keva.id the owner of these files is unknown, so they were not read".into();
            return Ok(report);
        }
    };
    report.facts.push(format!("{IDENTITY_NAME}: node \"{identity}\""));

    let mut check = Check { directory, names, owner: NodeId(0), may_be_only_copy: false, verbose, report };
    // Without that file, the start below decides: it repeats an interrupted first start, and refuses anything else.
    if check.names.iter().any(|name| name == HARD_STATE_NAME) {
        let can_check_files = check.hard_state();
        if !can_check_files {
            check.report.outcome =
                "without hard-state the owner of these files is unknown, so they were not read".into();
            return Ok(check.report);
        }
        check.snapshots();
        check.segments();
    }

    let Check { names, may_be_only_copy, mut report, .. } = check;
    for name in names.iter().filter(|name| parse_set_aside_name(name).is_some()) {
        report.facts.push(format!("{name}: set aside because of damage; removed once the node votes again"));
    }
    try_start(dry_run, may_be_only_copy, &mut report)?;
    Ok(report)
}

/// The error for a directory in which no node has run.
pub(crate) fn no_files(path: &str) -> StorageError {
    StorageError::Refused(format!("{path} holds no files of a node: specify the working directory of a node"))
}

/// Whether a file with this name shows that a node has run in the directory.
fn is_data_name(name: &str) -> bool {
    name == IDENTITY_NAME || name == HARD_STATE_NAME || is_log_name(name)
}

/// Whether this is the name of a segment or a snapshot.
pub(crate) fn is_log_name(name: &str) -> bool {
    parse_segment_name(name).is_some() || parse_snapshot_name(name).is_some()
}

/// Checks each file alone.
struct Check<D: Directory> {
    directory: WriteBehind<D>,
    names: Vec<String>,
    owner: NodeId,
    may_be_only_copy: bool,
    /// The report lists every record.
    verbose: bool,
    report: CheckReport,
}

impl<D: Directory> Check<D> {
    /// Checks both copies of the hard state. One bad copy is not a problem: a power cut during a write leaves
    /// that.
    ///
    /// Returns whether the other files can be checked. They must carry the node ID from the hard state.
    fn hard_state(&mut self) -> bool {
        let file = self.directory.try_open(HARD_STATE_NAME);
        let file = file.map_err(io_error("read", self.directory.path(HARD_STATE_NAME)));
        let found = file.and_then(|file| FoundSlots::read(&file));
        let FoundSlots { slot, damaged, .. } = match found {
            Ok(found) => found,
            Err(error) => {
                self.report.add_problem(error.to_string());
                return false;
            }
        };

        self.owner = slot.owner;
        self.may_be_only_copy = slot.may_be_only_copy();
        self.report.facts.push(format!("{HARD_STATE_NAME}: {}", describe_slot(&slot)));
        if let Some(position) = damaged {
            let copy = if position == 0 { "first" } else { "second" };
            self.report.facts.push(format!(
                "{HARD_STATE_NAME}: the {copy} of the two copies is damaged, by an interrupted write or by \
                 the disk; the other copy is used, and the next start rewrites both"
            ));
        }
        true
    }

    /// Checks all snapshots. A damaged one is a problem even if an older one and the log can replace it.
    fn snapshots(&mut self) {
        for name in &self.names {
            let Some(Ok(last)) = parse_snapshot_name(name) else { continue };
            let file = self.directory.open(name);
            match file.and_then(|file| SnapshotFile::open(file, last, self.owner, &[])) {
                Ok(snapshot) => {
                    let bytes = snapshot.meta.bytes;
                    let fact = format!("{name}: everything up to entry {}, {bytes} bytes", last.index);
                    self.report.facts.push(fact);
                }
                Err(error) => self.report.add_problem(error.to_string()),
            }
        }
    }

    /// Checks the headers of all segments, then their records.
    fn segments(&mut self) {
        let mut segments = Vec::new();
        for name in &self.names {
            let Some(Ok(seq)) = parse_segment_name(name) else { continue };
            match self.open_segment(name) {
                Ok(segment) if segment.header.seq == seq => segments.push(segment),
                Ok(Segment { header, file, .. }) => {
                    let problem = format!("{} is segment {}, under a wrong name", file.path, header.seq);
                    self.report.add_problem(problem);
                }
                Err(error) => self.report.add_problem(error.to_string()),
            }
        }

        segments.sort_by_key(|segment| segment.header.seq);
        let mut rest = segments.as_mut_slice();
        while let Some((segment, later)) = rest.split_first_mut() {
            let void_from = later.iter().map(|segment| segment.header.valid_from).min();
            self.records(segment, void_from);
            rest = later;
        }
    }

    fn open_segment(&self, name: &str) -> Result<Segment<D>, StorageError> {
        let mut file = self.directory.open(name)?;
        file.seal();
        let header = SegmentHeader::read(&file, self.owner)?;
        Ok(Segment::new(header, file))
    }

    /// Checks the records of one segment. Those from `void_from` on do not matter: a later segment has
    /// invalidated them.
    fn records(&mut self, segment: &mut Segment<D>, void_from: Option<Index>) {
        let mut lines = Vec::new();
        let mut durable = Index(0);
        while let Probe::Valid(record) = segment.probe_next() {
            if self.verbose {
                lines.push(format!(
                    "  {:>9}  {}  {}, {} bytes",
                    segment.end,
                    record.entry.id(),
                    kind_name(record.entry.kind()),
                    record.entry.payload().len()
                ));
            }
            durable = durable.max(record.synced_upto);
            let entry_bytes = record.entry.bytes().len();
            segment.accept(record.crc, entry_bytes);
        }

        let leftover = segment.leftover();
        let next = segment.next_index();
        self.report.facts.push(describe_segment(segment, leftover.bytes));
        self.report.facts.append(&mut lines);

        let last = match void_from {
            Some(void_from) => void_from.0.saturating_sub(1),
            None => durable.max(leftover.synced_upto).0,
        };
        if next.0 <= last {
            let path = &segment.file.path;
            let end = segment.end;
            self.report.add_problem(format!(
                "{path} is damaged at byte {end}: the entries {next} to {last} cannot be read any more"
            ));
        }
    }
}

fn describe_slot(slot: &Slot) -> String {
    let vote = match slot.state.vote {
        Some(node) => format!("vote for {node}"),
        None => String::from("no vote"),
    };
    let voters = if slot.is_sole_voter { "the only voter" } else { "not the only voter" };
    let stop = if slot.clean { "last stop clean" } else { "no clean stop" };
    format!(
        "node ID {}, term {}, {vote}, {voters}; log durable up to entry {} and committed up to {} when this \
         was written; started {} times, {stop}",
        slot.owner, slot.state.term, slot.durable.index, slot.state.commit_index, slot.incarnation
    )
}

fn kind_name(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::NoOp => "no-op",
        EntryKind::Command => "command",
        EntryKind::Configuration => "members",
    }
}

fn describe_segment<D: Directory>(segment: &Segment<D>, leftover_bytes: usize) -> String {
    let entries = if segment.is_empty() {
        format!("no entries yet, the first will be {}", segment.next_index())
    } else {
        format!("entries {} to {}", segment.header.base_index, segment.next_index().prev())
    };
    let leftover = if leftover_bytes == 0 {
        String::new()
    } else {
        format!(", {leftover_bytes} bytes after them that are no entry")
    };

    let name = segment_name(segment.header.seq);
    let size = segment.file.size();
    format!("{name}: {entries}, {} of {size} bytes used{leftover}", segment.end)
}

/// Starts the storage as a dry run, and adds the result to the report.
fn try_start<D: Directory>(
    dry_run: DryRun<D>,
    may_be_only_copy: bool,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    match LogStorage::open_without_repair(dry_run, Rng::new(0)) {
        Ok((storage, recovery)) => {
            describe_log(&storage, &recovery, report);
            let outcome = if storage.is_in_conflict() {
                "no node starts on it: it has committed writes that the leader lacked; see keva help recovery"
            } else if storage.is_removed() {
                "no node starts on it: the cluster has removed this node, or continued without this data"
            } else if storage.lost_tail().is_some() {
                "start all nodes, and this one gets the lost writes from another. If there is no other node, or none \
                 has them, run keva recover; see keva help recovery"
            } else if report.is_sound() {
                "a node can be started on it"
            } else {
                "a node can be started on it anyway: it does not need the damaged files"
            };
            report.outcome = outcome.to_owned();
        }
        Err(error) => {
            let is_log_damaged =
                matches!(&error, StorageError::Damaged { file, .. } if !file.ends_with(HARD_STATE_NAME));
            let outcome = if is_log_damaged && !may_be_only_copy {
                "a start sets log and snapshots aside and gets the data from the other nodes"
            } else if is_log_damaged {
                "a node refuses to start on it; see keva help 'Save damaged files'"
            } else {
                "a node refuses to start on it"
            };
            report.outcome = outcome.to_owned();

            let problem = error.to_string();
            report.problems.retain(|known| *known != problem);
            report.problems.insert(0, problem);
        }
    }
    Ok(())
}

fn describe_log<D: Directory>(storage: &LogStorage<D>, recovery: &RecoveryReport, report: &mut CheckReport) {
    let first = storage.log_start().index.next();
    let last = storage.last_index();
    if last < first {
        report.facts.push(format!("log: empty, begins after {}", snapshot_id(storage)));
    } else {
        let term = storage.term(last).expect("the last term is known");
        report.facts.push(format!("log: entries {first} to {last}, the last one of term {term}"));
    }

    if let Some(damage) = storage.damaged_hints() {
        report.add_problem(damage);
    }
    if let Some(damage) = storage.lost_tail() {
        report.add_problem(damage.to_string());
    } else if let Some(torn) = &recovery.torn {
        report.facts.push(format!(
            "{}: {} bytes from byte {} on are a torn tail, as a crash during a write leaves one. No file records \
             that write as stored, so the next start clears them",
            torn.file, torn.bytes, torn.offset
        ));
    }
}
