//! Sets unusable files aside: a damaged log or snapshot, or all data of a working directory that is an
//! outdated copy. The node restarts as a new node that has promised nothing, and gets all data from the
//! others.
//!
//! All segments and snapshots are renamed to `damaged-<number>-<old name>`. So nothing that the disk still
//! holds is deleted before the cluster has replaced it.
//!
//! The steps are ordered so that a crash at any point leaves a node that knows its state:
//!
//! 1. The hard state records durably that the move has begun, and its number. The old node ID is never used
//!    again.
//! 2. Files from an earlier move are removed.
//! 3. The files are renamed, and the names are synced.
//! 4. The first segment of an empty log is created, with a number that no segment had before.
//! 5. The hard state gets the new node ID. This completes the move.
//!
//! A start that finds an unfinished move repeats it from step 2, whichever files exist.

use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{Incarnation, Index};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::hard_state::{DurableMark, HardStateFile, Slot};
use crate::node::storage::log::segment::parse_segment_name;
use crate::node::storage::snapshot::format::parse_snapshot_name;

const PREFIX: &str = "damaged-";

/// A log that was set aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAside {
    /// What was wrong: the file, the offset and the affected entries.
    pub damage: String,
    /// The prefix of the new file names.
    pub prefix: String,
    /// The number of files.
    pub files: usize,
}

/// The number and the original name of a file that was set aside. `None` for other files.
pub(crate) fn parse_set_aside_name(name: &str) -> Option<(u64, &str)> {
    let (number, old) = name.strip_prefix(PREFIX)?.split_once('-')?;
    if !belongs_to_the_log(old) {
        return None;
    }
    let number = number.parse().ok()?;
    Some((number, old))
}

/// Whether a file is a segment or a snapshot. Files whose names only resemble those are left alone.
fn belongs_to_the_log(name: &str) -> bool {
    matches!(parse_segment_name(name), Some(Ok(_))) || matches!(parse_snapshot_name(name), Some(Ok(_)))
}

/// The names of all files that were set aside at some time.
pub(crate) fn set_aside_names(names: &[String]) -> Vec<String> {
    names.iter().filter(|name| parse_set_aside_name(name).is_some()).cloned().collect()
}

/// Sets all segments and snapshots aside, or resumes doing so. Returns a report, and the highest segment
/// number ever used.
///
/// # Errors
/// When the disk fails. The next start resumes the move.
pub(crate) fn set_aside<D: Directory>(
    directory: &WriteBehind<D>,
    hard_state: &mut HardStateFile<D>,
    incarnation: Incarnation,
    damage: String,
) -> Result<(SetAside, u64), StorageError> {
    let names = directory.list()?;
    announce(hard_state, &names, incarnation)?;

    let number = hard_state.slot.setting_aside;
    let prefix = format!("{PREFIX}{number}-");
    for name in &names {
        if belongs_to_the_log(name) {
            directory.rename(name, &format!("{prefix}{name}"))?;
        } else if let Some((earlier, _)) = parse_set_aside_name(name)
            && earlier != number
        {
            directory.remove(name)?;
        }
    }
    directory.sync_names()?;

    let new_names = directory.list()?;
    let files = set_aside_names(&new_names).len();
    let report = SetAside { damage, prefix, files };
    Ok((report, hard_state.slot.durable.segment_seq))
}

/// Records durably in the hard state that the log and the snapshots are being set aside.
fn announce<D: Directory>(
    hard_state: &mut HardStateFile<D>,
    names: &[String],
    incarnation: Incarnation,
) -> Result<(), StorageError> {
    let slot = hard_state.slot;
    let segment_seq = newest_segment(names).max(slot.durable.segment_seq);
    let has_begun = slot.setting_aside != 0;
    if has_begun && slot.durable.segment_seq == segment_seq {
        return Ok(());
    }

    let durable = DurableMark { segment_seq, index: Index(0) };
    let setting_aside = if has_begun { slot.setting_aside } else { incarnation.0 };
    hard_state.replace(Slot { durable, clean: false, setting_aside, ..slot })?;
    hard_state.sync_copy()
}

/// The highest number of a segment, even of one that was set aside. 0 if there is none.
fn newest_segment(names: &[String]) -> u64 {
    let mut newest: u64 = 0;
    for name in names {
        let original = match parse_set_aside_name(name) {
            Some((_, original)) => original,
            None => name.as_str(),
        };
        if let Some(Ok(seq)) = parse_segment_name(original) {
            newest = newest.max(seq);
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_what_was_set_aside() {
        assert_eq!(parse_set_aside_name("damaged-12-seg-0000000007.log"), Some((12, "seg-0000000007.log")));
        for name in
            ["seg-0000000007.log", "damaged-seg-0000000007.log", "damaged-1-notes", "damaged-1-seg-7.log"]
        {
            assert_eq!(parse_set_aside_name(name), None, "{name}");
        }
    }
}
