//! The storage under test, and everything that it shows.

use std::path::Path;
use std::sync::Arc;

use keva::common::util::hash::fnv1a_64;
use keva::common::util::rng::Rng;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::storage::{NodeStorage, Storage, StorageError, lost_entry};
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};
use keva::node::storage::{DataDir, LogStorage, RecoveryReport, StorageOptions};
use serde::{Deserialize, Serialize};

use crate::content;

/// Keva's storage on a real file system.
pub(crate) type Node = LogStorage<DataDir>;

/// How a hard state is written in a note.
#[derive(Serialize, Deserialize)]
#[serde(remote = "HardState")]
pub(crate) struct HardStateFields {
    term: Term,
    vote: Option<NodeId>,
    commit_index: Index,
}

/// Everything that an open storage shows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(crate) incarnation: u64,
    /// The node ID of the directory.
    pub(crate) number: u64,
    /// The log begins after this index.
    pub(crate) base: u64,
    #[serde(with = "HardStateFields")]
    pub(crate) hard_state: HardState,
    /// The digest of each entry that the newest snapshot covers, as its content says.
    pub(crate) covered: Vec<u64>,
    /// The digest of each entry of the log.
    pub(crate) entries: Vec<u64>,
}

impl Found {
    /// Reads everything.
    pub(crate) fn read(node: &Node) -> Result<Found, StorageError> {
        let base = node.log_start().index.0;
        let digests = (base + 1..=node.last_index().0).map(|index| Ok(digest(node.entry(Index(index))?)));
        Ok(Found {
            incarnation: node.process_id().incarnation.0,
            number: node.node_id().0,
            base,
            hard_state: node.hard_state(),
            covered: content::read_newest(node)?,
            entries: digests.collect::<Result<_, StorageError>>()?,
        })
    }

    /// The last entry's index.
    pub(crate) fn last_index(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    /// The digests of all entries from index 1 on. `None`: there is a gap between snapshot and log.
    pub(crate) fn whole_log(&self) -> Option<Vec<u64>> {
        let mut log = self.covered.get(..self.base as usize)?.to_vec();
        log.extend(&self.entries);
        Some(log)
    }

    /// Whether both are equal, except for entries that the snapshot covers, which any start may remove.
    pub(crate) fn is_like(&self, other: &Found) -> bool {
        let without_log = |found: &Found| Found { base: 0, entries: Vec::new(), ..found.clone() };
        let log = self.whole_log();
        log.is_some() && log == other.whole_log() && without_log(self) == without_log(other)
    }

    /// A description for error messages.
    pub(crate) fn summary(&self) -> String {
        let HardState { term, vote, commit_index } = self.hard_state;
        format!(
            "snapshot up to {}, entries {} to {}, term {term}, vote {:?}, commit {commit_index}, start {}",
            self.covered.len(),
            self.base + 1,
            self.last_index(),
            vote.map(|node| node.0),
            self.incarnation
        )
    }
}

/// What stands for an entry in notes and promises.
pub(crate) fn digest(entry: Entry<'_>) -> u64 {
    fnv1a_64(entry.bytes())
}

/// Opens the storage in a directory, which is made when it is missing.
pub(crate) fn open(
    directory: &Path,
    segment_bytes: usize,
    seed: u64,
) -> Result<(Node, RecoveryReport), StorageError> {
    // Everything that a snapshot covers goes at once.
    let options =
        StorageOptions { identity: "a".into(), segment_bytes, log_margin_bytes: 0, rng: Rng::new(seed) };
    let (mut node, report) = LogStorage::open(DataDir::open(directory)?, options)?;
    if let Some(lost) = lost_entry(&node) {
        return Err(StorageError::Refused(format!(
            "entry {lost} is reported as lost, although no disk was damaged"
        )));
    }
    // As in a real node, helper threads do the writing. No poll loop sleeps here, so there is nothing to wake.
    node.start_helper(Arc::new(|| ()))?;
    // A single voter never sets files aside, so all damage shows as a failure.
    node.set_sole_voter(true)?;
    Ok((node, report))
}

/// An entry's bytes.
pub(crate) fn entry_bytes(term: Term, index: u64, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_entry(EntryId::new(term, Index(index)), EntryKind::Command, payload, &mut bytes);
    bytes
}
