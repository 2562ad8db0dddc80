//! Saves what it can from a stopped node's files, even if no node can start on them:
//! `keva backup --working-directory`.
//!
//! It runs a start as a dry run. Whatever makes that start fail is changed in memory, never on the disk:
//!
//! | obstacle | what is done |
//! |---|---|
//! | `keva.id` | it is not needed |
//! | `hard-state` is missing or damaged | the newest existing file is taken as the newest ever written |
//! | files of the previous format version | they are read: only stamps and the meaning of one field differ |
//! | a damaged file that other files can replace | it is skipped |
//! | the node knew that it had lost writes | only with `--stale`: the files are read as they are |
//! | a segment that is too short | only with `--stale`: it is read as if it ended in zeros |
//! | damage that loses writes, even at the end of the log | only with `--stale`: the data ends before the damage |

use crate::common::limits::COUNTER_MAX;
use crate::common::util::rng::Rng;
use crate::node::raft::storage::{Storage as _, StorageError};
use crate::node::raft::types::{HardState, Incarnation, Index, NodeId, Term};
use crate::node::storage::disk::directory::{Directory, damaged};
use crate::node::storage::disk::dry_run::DryRun;
use crate::node::storage::disk::stamp::owner_of;
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::hard_state::{DurableMark, Exclusion, FoundSlots, HARD_STATE_NAME, Slot};
use crate::node::storage::identity::{IDENTITY_NAME, render};
use crate::node::storage::log::record::Salt;
use crate::node::storage::log::segment::{
    SEGMENT_HEADER_BYTES, SegmentHeader, parse_segment_name, segment_name,
};
use crate::node::storage::log_storage::LogStorage;
use crate::node::storage::offline::check::{is_log_name, no_files};
use crate::node::storage::set_aside::set_aside_names;
use crate::node::storage::snapshot::format::parse_snapshot_name;

/// The data that could be salvaged.
pub struct Salvage<D: Directory> {
    /// The storage, for reading. Changes to it do not reach the disk.
    pub storage: LogStorage<DryRun<D>>,
    /// No other node voted, so everything in the log was committed.
    pub votes_alone: bool,
    /// Reasons why newer writes may have existed.
    pub doubts: Vec<String>,
    /// The damaged or missing files. Empty if there are none.
    pub damage: Vec<String>,
    /// The damage loses no data, because other files replace the damaged ones.
    pub is_whole: bool,
}

/// Opens the files of a stopped node to save their data. With `allow_loss`, it succeeds even if newer writes
/// are lost.
///
/// # Errors
/// [`StorageError::Damaged`] with the first damage, when nothing is left, or writes are lost without
/// `allow_loss`. [`StorageError::Refused`] when there is no data of a cluster, the files are from a newer
/// Keva, or the node knew of missing writes and `allow_loss` is not set.
pub fn salvage<D: Directory>(directory: D, allow_loss: bool) -> Result<Salvage<D>, StorageError> {
    let dry_run = DryRun::for_salvage(directory)?;
    let files = WriteBehind::new(dry_run.clone());
    let names = files.list()?;
    if !names.iter().any(|name| is_log_name(name)) {
        return Err(no_files(&files.path("")));
    }

    for name in &names {
        if is_foreign(name) {
            files.remove(name)?;
        }
    }

    let newest_seq = newest_segment(&names);
    let (mut slot, mut doubts) = read_hard_state(&files, &names)?;
    if let Some(reason) = outdated(&slot, &names) {
        if !allow_loss {
            return Err(StorageError::Refused(format!(
                "{}: {reason}; save another node's data, or add --stale to save what is here",
                files.path("")
            )));
        }
        doubts.push(reason);
    }

    slot.setting_aside = 0;
    dry_run.put(IDENTITY_NAME, render("saved").into_bytes());
    let start = |dry_run: DryRun<D>, doubts: Vec<String>| {
        let files = WriteBehind::new(dry_run.clone());
        Salvager { dry_run, files, slot, newest_seq, allow_loss, damage: Vec::new(), is_whole: true }
            .open(doubts)
    };

    // A short segment is first left as it is, because a snapshot may replace it.
    let as_found = start(dry_run.fork(), doubts.clone());
    if !allow_loss || as_found.as_ref().is_ok_and(|saved| saved.is_whole) {
        return as_found;
    }
    let shortages = extend_short_segments(&dry_run, &names, slot.owner);
    if shortages.is_empty() {
        return as_found;
    }
    doubts.extend(shortages);
    match (as_found, start(dry_run, doubts)) {
        (Ok(as_found), Ok(extended)) if as_found.storage.last_index() >= extended.storage.last_index() => {
            Ok(as_found)
        }
        (_, Ok(extended)) => Ok(extended),
        (as_found, Err(_)) => as_found,
    }
}

/// Fills each segment that is shorter than its header says with zeros, and describes those segments.
fn extend_short_segments<D: Directory>(dry_run: &DryRun<D>, names: &[String], owner: NodeId) -> Vec<String> {
    let files = WriteBehind::new(dry_run.clone());
    let mut shortages = Vec::new();
    for name in names.iter().filter(|name| segment_number(name).is_some()) {
        if let Ok(file) = files.open(name)
            && let Some(size) = SegmentHeader::written_size(&file, owner)
            && file.size() < size
        {
            shortages.push(format!("{} has only {} of its {size} bytes", files.path(name), file.size()));
            let mut bytes = file.read(0, file.size()).to_vec();
            bytes.resize(size, 0);
            dry_run.put(name, bytes);
        }
    }
    shortages
}

/// Whether a name only resembles one of Keva's. Such a file is ignored: another program may have put it
/// there.
fn is_foreign(name: &str) -> bool {
    matches!(parse_segment_name(name), Some(Err(()))) || matches!(parse_snapshot_name(name), Some(Err(())))
}

/// Retries the start, and takes one damaged part out of the dry run after each failure.
struct Salvager<D: Directory> {
    dry_run: DryRun<D>,
    /// The files of `dry_run`.
    files: WriteBehind<DryRun<D>>,
    /// The hard state for the next start.
    slot: Slot,
    /// The number of the newest segment on the disk.
    newest_seq: u64,
    allow_loss: bool,
    /// The errors of the failed starts.
    damage: Vec<StorageError>,
    /// No write has been lost so far.
    is_whole: bool,
}

impl<D: Directory> Salvager<D> {
    fn open(mut self, mut doubts: Vec<String>) -> Result<Salvage<D>, StorageError> {
        let (storage, report) = loop {
            self.dry_run.put(HARD_STATE_NAME, self.slot.to_file());
            match LogStorage::open_without_repair(self.dry_run.fork(), Rng::new(0)) {
                Ok(opened) => break opened,
                Err(error) => self.skip_damage(error)?,
            }
        };

        // After other damage has cut the log short, the hint says nothing new.
        if self.is_whole
            && let Some(damage) = storage.lost_tail()
        {
            if !self.allow_loss {
                return Err(damage);
            }
            self.damage.push(damage);
            self.is_whole = false;
        }

        if storage.last_index() == Index(0) {
            // If there was damage, that is why the log is empty.
            if !self.damage.is_empty() {
                return Err(self.take_first_damage());
            }
            let nothing =
                "no cluster data is here; look for files that were set aside, and on the other nodes";
            return Err(StorageError::Refused(format!("{}: {nothing}", self.files.path(""))));
        }

        if let Some(torn) = report.torn {
            doubts.push(format!("the last {} bytes of {} are no whole entry", torn.bytes, torn.file));
        }
        Ok(Salvage {
            storage,
            votes_alone: self.slot.is_sole_voter,
            doubts,
            damage: self.damage.iter().map(StorageError::to_string).collect(),
            is_whole: self.is_whole,
        })
    }

    /// Removes or shortens the file that a start has failed on. Fails if another start is useless or not
    /// allowed.
    fn skip_damage(&mut self, error: StorageError) -> Result<(), StorageError> {
        let StorageError::Damaged { file, offset, .. } = &error else { return Err(error) };
        let names = self.files.list()?;
        let name = names.iter().find(|name| self.files.path(name) == *file);
        let offset = usize::try_from(*offset).unwrap_or_default();
        let is_loss = match name {
            Some(name) => self.loses_writes(name, offset),
            // The file is missing.
            None => true,
        };
        self.damage.push(error);

        // Each round removes or shortens a file, which bounds the number of rounds.
        let is_stuck = self.damage.len() > 2 * names.len() + 2;
        let is_forbidden = is_loss && !self.allow_loss;
        if is_stuck || is_forbidden {
            return Err(self.take_first_damage());
        }

        if is_loss {
            self.is_whole = false;
            self.slot.durable = DurableMark::default();
        }
        if let Some(name) = name {
            if is_loss {
                end_before(&self.dry_run, &self.files, name, offset)?;
            } else {
                self.files.remove(name)?;
            }
        }

        let names_left = self.files.list()?;
        let has_segments = names_left.iter().any(|name| parse_segment_name(name).is_some());
        if !has_segments {
            self.dry_run.put(&segment_name(1), empty_segment(self.slot.owner));
        }

        let has_data = names_left.iter().any(|name| is_log_name(name));
        if !has_data {
            return Err(self.take_first_damage());
        }
        Ok(())
    }

    /// Whether damage at this offset of an existing file is known to lose writes.
    fn loses_writes(&self, name: &str, offset: usize) -> bool {
        match parse_segment_name(name) {
            // The snapshot may cover an older segment. If it does not, the next round finds the gap.
            Some(seq) => seq == Ok(self.newest_seq) || offset > SEGMENT_HEADER_BYTES,
            // The log may replace a snapshot.
            None => false,
        }
    }

    fn take_first_damage(&mut self) -> StorageError {
        self.damage.swap_remove(0)
    }
}

/// Reads the hard state, or builds a substitute. Also returns the reasons why newer writes may have existed.
fn read_hard_state<D: Directory>(
    files: &WriteBehind<DryRun<D>>,
    names: &[String],
) -> Result<(Slot, Vec<String>), StorageError> {
    let found = if names.iter().any(|name| name == HARD_STATE_NAME) {
        files.open(HARD_STATE_NAME).and_then(|file| FoundSlots::read(&file))
    } else {
        Err(damaged(&files.path(HARD_STATE_NAME), 0, "the file is missing"))
    };

    let mut doubts = Vec::new();
    let mut slot = match found {
        Ok(FoundSlots { slot, .. }) => slot,
        Err(damage @ StorageError::Damaged { .. }) => {
            doubts.push(format!("{damage}, so it is unknown whether newer files are missing"));
            let owner = find_owner(files, names).unwrap_or(NodeId(1));
            Slot::new(owner)
        }
        Err(error) => return Err(error),
    };

    // The newest existing segment is taken as the end of the log.
    let newest = newest_segment(names);
    if newest > slot.durable.segment_seq {
        slot.durable = DurableMark { segment_seq: newest, index: Index(0) };
    }

    // The highest possible term fits any log. The vote no longer matters.
    slot.state = HardState { term: Term(COUNTER_MAX), vote: None, ..slot.state };
    Ok((slot, doubts))
}

/// The node ID in the header of a segment or a snapshot, if any header is intact.
fn find_owner<D: Directory>(files: &WriteBehind<DryRun<D>>, names: &[String]) -> Option<NodeId> {
    for name in names.iter().rev().filter(|name| is_log_name(name)) {
        let Ok(file) = files.open(name) else { continue };
        if let Some(owner) = owner_of(&file, SEGMENT_HEADER_BYTES) {
            return Some(owner);
        }
    }
    None
}

/// Why the node itself knew its data to be incomplete, if it did.
fn outdated(slot: &Slot, names: &[String]) -> Option<String> {
    if let Some(first) = set_aside_names(names).first() {
        // Files that were set aside are removed once the node has caught up.
        return Some(format!(
            "{first} and other files were damaged or out of date, and the node has not caught up with the \
             other nodes yet. To save the data in these files, copy them to another directory, without \
             \"damaged-...-\" in their names"
        ));
    }
    if slot.setting_aside != 0 {
        return Some(String::from("the node has found that this data is damaged or out of date"));
    }
    if slot.exclusion == Some(Exclusion::Removed) {
        return Some(String::from("the cluster has removed this node, or continued without this data"));
    }
    None
}

/// The highest segment number, or 0 if there is no segment.
fn newest_segment(names: &[String]) -> u64 {
    names.iter().filter_map(|name| segment_number(name)).max().unwrap_or_default()
}

fn segment_number(name: &str) -> Option<u64> {
    parse_segment_name(name)?.ok()
}

/// Truncates the log at this offset of a segment.
fn end_before<D: Directory>(
    dry_run: &DryRun<D>,
    files: &WriteBehind<DryRun<D>>,
    name: &str,
    offset: usize,
) -> Result<(), StorageError> {
    for other in files.list()? {
        if segment_number(&other) > segment_number(name) {
            files.remove(&other)?;
        }
    }
    if offset <= SEGMENT_HEADER_BYTES {
        return files.remove(name);
    }

    let file = files.open_unread(name)?;
    let mut kept = file.read(0, offset).to_vec();
    kept.resize(file.size(), 0);
    dry_run.put(name, kept);
    Ok(())
}

/// The content of an empty first segment.
fn empty_segment(owner: NodeId) -> Vec<u8> {
    let size = 2 * SEGMENT_HEADER_BYTES;
    let header = SegmentHeader {
        seq: 1,
        incarnation: Incarnation(1),
        base_index: Index(1),
        base_term: Term(0),
        valid_from: Index(1),
        salt: Salt::new(1, 0),
        chain_crc: 0,
        size: u32::try_from(size).expect("two blocks"),
        stale_end: 0,
    };

    let mut file = header.encode(owner);
    file.resize(size, 0);
    file
}
