//! What can be saved from a stopped node's files, also where no node starts: `keva backup --working-directory`.
//!
//! A start is rehearsed. What keeps it from succeeding is changed in the rehearsal, never on the disk:
//!
//! | in the way | what is done |
//! |---|---|
//! | `keva.id` | it is not needed |
//! | `hard-state` is missing or damaged | the newest file that is there counts as the newest that there was |
//! | files of the format version before | they are read: only their stamps differ, and the meaning of one number |
//! | a damaged file that others make up for | it is left out |
//! | the node knew that it has lost writes | only if that is allowed: they are read as they are |
//! | damage with which writes are lost | only if that is allowed: the data end before it |

use crate::limits::COUNTER_MAX;
use crate::raft::storage::{Storage as _, StorageError};
use crate::raft::types::{HardState, Incarnation, Index, NodeId, Term};
use crate::storage::check::{is_log_name, no_files};
use crate::storage::directory::{Directory, damaged};
use crate::storage::dry_run::DryRun;
use crate::storage::hard_state::{DurableMark, FoundSlots, HARD_STATE_NAME, Slot};
use crate::storage::identity::{IDENTITY_NAME, render};
use crate::storage::log_storage::LogStorage;
use crate::storage::record::Salt;
use crate::storage::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, parse_segment_name, segment_name};
use crate::storage::set_aside::set_aside_names;
use crate::storage::snapshot::parse_snapshot_name;
use crate::storage::stamp::owner_of;
use crate::storage::write_behind::WriteBehind;
use crate::util::rng::Rng;

/// What there is.
pub struct Salvage<D: Directory> {
    /// To be read. Nothing that is done to it reaches the disk.
    pub storage: LogStorage<DryRun<D>>,
    /// No other node voted: what is in the log was committed.
    pub votes_alone: bool,
    /// Why there may have been more.
    pub doubts: Vec<String>,
    /// What is damaged or missing. Without that, nothing is.
    pub damage: Vec<String>,
    /// Nothing is lost with it: other files make up for it.
    pub is_whole: bool,
}

/// Opens the files of a stopped node to save what is in them. `may_lack`: also when newer writes are lost.
///
/// # Errors
/// [`StorageError::Damaged`] with the first damage when writes are lost and must not be, or nothing is left.
/// [`StorageError::Refused`] when there is nothing of a cluster, when the node knew that writes were missing and they must not
/// be, or when the files are a newer Keva's.
pub fn salvage<D: Directory>(directory: D, may_lack: bool) -> Result<Salvage<D>, StorageError> {
    let trial = DryRun::to_save(directory)?;
    let files = WriteBehind::new(trial.clone());
    let names = files.list()?;
    if !names.iter().any(|name| is_log_name(name)) {
        return Err(no_files(&files.path("")));
    }
    // Others may have put them there.
    let is_strange = |name: &&String| {
        matches!(parse_segment_name(name), Some(Err(())))
            || matches!(parse_snapshot_name(name), Some(Err(())))
    };
    names.iter().filter(is_strange).try_for_each(|name| files.remove(name))?;
    let newest = newest_segment(&names);
    let (mut slot, mut doubts) = read_hard_state(&files, &names)?;
    if let Some(reason) = outdated(&slot, &names) {
        if !may_lack {
            return Err(StorageError::Refused(format!(
                "{}: {reason}; save another node's data, or add --stale to save what is here",
                files.path("")
            )));
        }
        doubts.push(reason);
    }
    slot.setting_aside = 0;
    trial.put(IDENTITY_NAME, render("saved").into_bytes());
    let (mut damage, mut is_whole) = (Vec::new(), true);
    loop {
        trial.put(HARD_STATE_NAME, slot.to_file());
        let error = match LogStorage::open_as_it_is(trial.fork(), Rng::new(0)) {
            Ok((storage, _)) if storage.last_index() == Index(0) => {
                // With what is damaged, it would not be empty.
                let nothing = "no data of a cluster are here; look for files that were set aside, and at the other nodes";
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
            // The snapshot may make up for an earlier one. If not, the next one does not continue what is there.
            Some(Some(number)) => number == Ok(newest) || offset > SEGMENT_HEADER_BYTES,
            // The log makes up for a snapshot.
            Some(None) => false,
            None => true,
        };
        damage.push(error);
        // Each time a file goes, or ends earlier.
        if is_loss && !may_lack || damage.len() > 2 * names.len() + 2 {
            return Err(damage.swap_remove(0));
        }
        if is_loss {
            is_whole = false;
            slot.durable = DurableMark::default();
        }
        match name {
            Some(name) if is_loss => end_before(&trial, &files, name, offset)?,
            Some(name) => files.remove(name)?,
            None => {}
        }
        if !has_log(&trial, &files, slot.owner)? {
            return Err(damage.swap_remove(0));
        }
    }
}

/// Whether anything is left. If that is only the snapshot, an empty log is put behind it.
fn has_log<D: Directory>(
    trial: &DryRun<D>,
    files: &WriteBehind<DryRun<D>>,
    owner: NodeId,
) -> Result<bool, StorageError> {
    let names = files.list()?;
    let has_segments = names.iter().any(|name| parse_segment_name(name).is_some());
    if !has_segments {
        trial.put(&segment_name(1), empty_segment(owner));
    }
    Ok(has_segments || names.iter().any(|name| is_log_name(name)))
}

/// What the hard state says, or what takes its place, and why there may be more than it says.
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
            doubts.push(format!("{damage}, which would tell whether newer files are missing"));
            let log = names.iter().rev().filter(|name| is_log_name(name));
            let owner = log.filter_map(|name| owner_of(&files.open(name).ok()?, SEGMENT_HEADER_BYTES)).next();
            Slot::new(owner.unwrap_or(NodeId(1)))
        }
        Err(error) => return Err(error),
    };
    // The newest file that is there counts.
    let newest = newest_segment(names);
    if newest > slot.durable.segment_seq {
        slot.durable = DurableMark { segment_seq: newest, index: Index(0) };
    }
    // No log is of a later term than this one. Votes do not matter any more.
    slot.state = HardState { term: Term(COUNTER_MAX), vote: None, ..slot.state };
    Ok((slot, doubts))
}

/// What the node itself knew to be missing.
fn outdated(slot: &Slot, names: &[String]) -> Option<String> {
    if let Some(first) = set_aside_names(names).first() {
        // They are removed when the others have given back everything.
        return Some(format!(
            "{first} and other files were damaged or out of date, and the node has not got everything from the others yet. To save \
             what is in these files, copy them to another directory, without \"damaged-...-\" in their names"
        ));
    }
    let reason = match slot {
        Slot { setting_aside: 1.., .. } => "the node has found that these data are damaged or out of date",
        Slot { is_removed: true, .. } => "the cluster has removed this node, or went on without what is here",
        _ => return None,
    };
    Some(reason.to_owned())
}

/// The largest number of a segment, 0 if there is none.
fn newest_segment(names: &[String]) -> u64 {
    names.iter().filter_map(|name| parse_segment_name(name)?.ok()).max().unwrap_or_default()
}

/// Has the log end before this place of a segment.
fn end_before<D: Directory>(
    trial: &DryRun<D>,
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
    trial.put(name, begin);
    Ok(())
}

/// The first one of a log.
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
