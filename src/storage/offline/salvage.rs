//! Saves what it can from a stopped node's files, even if no node can start on them: `keva backup --working-directory`.
//!
//! It runs a start as a dry run. Whatever makes that start fail is changed in memory, never on the disk:
//!
//! | obstacle | what is done |
//! |---|---|
//! | `keva.id` | it is not needed |
//! | `hard-state` is missing or damaged | the newest existing file is taken as the newest ever written |
//! | files of the previous format version | they are read: only their stamps and the meaning of one field differ |
//! | a damaged file that other files can replace | it is skipped |
//! | the node knew that it had lost writes | only with `--stale`: the files are read as they are |
//! | damage that loses writes | only with `--stale`: the data ends before the damage |

use crate::limits::COUNTER_MAX;
use crate::raft::storage::{Storage as _, StorageError};
use crate::raft::types::{HardState, Incarnation, Index, NodeId, Term};
use crate::storage::disk::directory::{Directory, damaged};
use crate::storage::disk::dry_run::DryRun;
use crate::storage::disk::stamp::owner_of;
use crate::storage::disk::write_behind::WriteBehind;
use crate::storage::hard_state::{DurableMark, FoundSlots, HARD_STATE_NAME, Slot};
use crate::storage::identity::{IDENTITY_NAME, render};
use crate::storage::log::record::Salt;
use crate::storage::log::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, parse_segment_name, segment_name};
use crate::storage::log_storage::LogStorage;
use crate::storage::offline::check::{is_log_name, no_files};
use crate::storage::set_aside::set_aside_names;
use crate::storage::snapshot::format::parse_snapshot_name;
use crate::util::rng::Rng;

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

/// Opens the files of a stopped node to save their data. With `allow_loss`, it succeeds even if newer writes are lost.
///
/// # Errors
/// [`StorageError::Damaged`] with the first damage, when nothing is left, or writes are lost without `allow_loss`.
/// [`StorageError::Refused`] when there is no data of a cluster, the files are from a newer Keva, or the node knew of
/// missing writes and `allow_loss` is not set.
pub fn salvage<D: Directory>(directory: D, allow_loss: bool) -> Result<Salvage<D>, StorageError> {
    let dry_run = DryRun::for_salvage(directory)?;
    let files = WriteBehind::new(dry_run.clone());
    let names = files.list()?;
    if !names.iter().any(|name| is_log_name(name)) {
        return Err(no_files(&files.path("")));
    }
    // Ignore files that only resemble Keva's: another program may have put them there.
    let is_foreign = |name: &&String| {
        matches!(parse_segment_name(name), Some(Err(())))
            || matches!(parse_snapshot_name(name), Some(Err(())))
    };
    names.iter().filter(is_foreign).try_for_each(|name| files.remove(name))?;
    let newest = newest_segment(&names);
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
    let (mut damage, mut is_whole) = (Vec::new(), true);
    loop {
        dry_run.put(HARD_STATE_NAME, slot.to_file());
        let error = match LogStorage::open_without_repair(dry_run.fork(), Rng::new(0)) {
            Ok((storage, _)) if storage.last_index() == Index(0) => {
                // If there was damage, that is why the log is empty.
                let nothing =
                    "no cluster data is here; look for files that were set aside, and on the other nodes";
                let refusal = StorageError::Refused(format!("{}: {nothing}", files.path("")));
                return Err(damage.into_iter().next().unwrap_or(refusal));
            }
            Ok((storage, report)) => {
                if let Some(torn) = report.torn {
                    doubts.push(format!("the last {} bytes of {} are no whole entry", torn.bytes, torn.file));
                }
                let damage = damage.iter().map(StorageError::to_string).collect();
                return Ok(Salvage { storage, votes_alone: slot.is_sole_voter, doubts, damage, is_whole });
            }
            Err(error) => error,
        };
        let StorageError::Damaged { file, offset, .. } = &error else { return Err(error) };
        let names = files.list()?;
        let name = names.iter().find(|name| files.path(name) == *file);
        let offset = usize::try_from(*offset).unwrap_or_default();
        let is_loss = match name.map(|name| parse_segment_name(name)) {
            // The snapshot may cover an older segment. If it does not, the next round finds the gap.
            Some(Some(number)) => number == Ok(newest) || offset > SEGMENT_HEADER_BYTES,
            // The log may replace a snapshot.
            Some(None) => false,
            None => true,
        };
        damage.push(error);
        // Each round removes or shortens a file, which bounds the number of rounds.
        if is_loss && !allow_loss || damage.len() > 2 * names.len() + 2 {
            return Err(damage.swap_remove(0));
        }
        if is_loss {
            is_whole = false;
            slot.durable = DurableMark::default();
        }
        match name {
            Some(name) if is_loss => end_before(&dry_run, &files, name, offset)?,
            Some(name) => files.remove(name)?,
            None => {}
        }
        if !has_log(&dry_run, &files, slot.owner)? {
            return Err(damage.swap_remove(0));
        }
    }
}

/// Whether any segment or snapshot is left. If no segment is, this adds an empty one.
fn has_log<D: Directory>(
    dry_run: &DryRun<D>,
    files: &WriteBehind<DryRun<D>>,
    owner: NodeId,
) -> Result<bool, StorageError> {
    let names = files.list()?;
    let has_segments = names.iter().any(|name| parse_segment_name(name).is_some());
    if !has_segments {
        dry_run.put(&segment_name(1), empty_segment(owner));
    }
    Ok(has_segments || names.iter().any(|name| is_log_name(name)))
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
            let log = names.iter().rev().filter(|name| is_log_name(name));
            let owner = log.filter_map(|name| owner_of(&files.open(name).ok()?, SEGMENT_HEADER_BYTES)).next();
            Slot::new(owner.unwrap_or(NodeId(1)))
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

/// Why the node itself knew its data to be incomplete, if it did.
fn outdated(slot: &Slot, names: &[String]) -> Option<String> {
    if let Some(first) = set_aside_names(names).first() {
        // Files that were set aside are removed once the node has caught up.
        return Some(format!(
            "{first} and other files were damaged or out of date, and the node has not caught up with the other nodes yet. \
             To save the data in these files, copy them to another directory, without \"damaged-...-\" in their names"
        ));
    }
    let reason = match slot {
        Slot { setting_aside: 1.., .. } => "the node has found that this data is damaged or out of date",
        Slot { is_removed: true, .. } => "the cluster has removed this node, or continued without this data",
        _ => return None,
    };
    Some(reason.to_owned())
}

/// The highest segment number, or 0 if there is no segment.
fn newest_segment(names: &[String]) -> u64 {
    names.iter().filter_map(|name| parse_segment_name(name)?.ok()).max().unwrap_or_default()
}

/// Truncates the log at this offset of a segment.
fn end_before<D: Directory>(
    dry_run: &DryRun<D>,
    files: &WriteBehind<DryRun<D>>,
    name: &str,
    offset: usize,
) -> Result<(), StorageError> {
    let number = |name: &str| parse_segment_name(name)?.ok();
    let names = files.list()?;
    let later = names.iter().filter(|other| number(other) > number(name));
    later.into_iter().try_for_each(|other| files.remove(other))?;
    if offset <= SEGMENT_HEADER_BYTES {
        return files.remove(name);
    }
    let whole = files.open_unread(name)?;
    let mut begin = whole.read(0, offset).to_vec();
    begin.resize(whole.size(), 0);
    dry_run.put(name, begin);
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
