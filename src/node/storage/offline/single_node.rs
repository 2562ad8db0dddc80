//! The working directory of a single node or a new node. No other node has stored its name, so it can still
//! be renamed.

use std::path::Path;

use crate::common::util::rng::Rng;
use crate::node::raft::storage::{Storage as _, StorageError};
use crate::node::raft::types::{Index, Term};
use crate::node::storage::data_dir::DataDir;
use crate::node::storage::disk::dry_run::DryRun;
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::hard_state::HardStateFile;
use crate::node::storage::identity::create_identity;
use crate::node::storage::log_storage::LogStorage;

/// Opens the files of a stopped node for reading, if it is the only voter. `None` otherwise, or when they
/// cannot be read.
#[must_use]
pub fn open_single_node(path: &Path) -> Option<LogStorage<DryRun<DataDir>>> {
    let files = dry_run(path)?;
    // Most nodes are not the only voter. Their log need not be read.
    let directory = WriteBehind::new(files.fork());
    let (hard_state, _) = HardStateFile::open(&directory).ok()?;
    if !hard_state.slot.is_sole_voter {
        return None;
    }

    let (storage, _) = LogStorage::open_without_repair(files, Rng::new(0)).ok()?;
    Some(storage)
}

/// Whether the directory belongs to a stopped node that has never voted, followed a leader, or stored data.
#[must_use]
pub(crate) fn is_unused(path: &Path) -> bool {
    let Some(files) = dry_run(path) else { return false };
    let Ok((storage, _)) = LogStorage::open_without_repair(files, Rng::new(0)) else { return false };

    let has_seen_a_term = storage.hard_state().term > Term(0);
    let has_stored_data = storage.last_index() > Index(0) || storage.has_set_aside();
    !has_seen_a_term && !has_stored_data
}

/// A view of a stopped node's files. `None` when they cannot be read.
fn dry_run(path: &Path) -> Option<DryRun<DataDir>> {
    let directory = DataDir::open_to_read(path).ok()?;
    DryRun::new(directory).ok()
}

/// Changes the node name in the working directory of a single node or a new node.
///
/// # Errors
/// When the disk fails, or a node runs there.
pub(crate) fn rename(path: &Path, identity: &str) -> Result<(), StorageError> {
    let directory = DataDir::open(path)?;
    create_identity(&WriteBehind::new(directory), identity)
}
