//! Makes a new cluster from one node's data, after more than half of the old cluster is permanently lost
//! (`keva recover`).
//!
//! Every entry in the node's log is applied, whether or not it is known to be committed: any of them may have
//! been acknowledged. The resulting state becomes a snapshot. Its last index is in no log, and far above
//! every revision that the lost nodes can have issued. The storage installs it like a leader's snapshot:
//! renaming the file invalidates the log. So a crash leaves either the old cluster's directory or the new
//! one's, never a mixture.
//!
//! `keva restore --working-directory` and `keva init` make a new cluster in the same way.

use crate::common::limits::SNAPSHOT_PART_BYTES_MAX;
use crate::node::kv::payload::Payload;
use crate::node::kv::range::KeyRange;
use crate::node::kv::store::Store;
use crate::node::raft::entry::{EntryKind, encode_entry};
use crate::node::raft::members::{Configuration, Member, configuration_entry};
use crate::node::raft::storage::{NodeStorage, SnapshotMeta, SnapshotProgress, Storage, StorageError};
use crate::node::raft::types::{ClusterId, EntryId, HardState, Index, NodeId};
use crate::node::replica::restore::{apply_without_command, restore};

/// A summary of a stopped node's data, from which a cluster can be recovered: how far its log reaches, and which
/// members it knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemainingData {
    /// The last entry.
    pub last: EntryId,
    /// The log is known to be committed at least up to this index.
    pub commit_index: Index,
    /// The members of the old cluster.
    pub members: Vec<Member>,
}

/// A cluster that [`recover`] has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    /// New revisions begin after this one.
    pub revision: Index,
    /// The names of the stored tokens: see [`token_names`].
    pub tokens: Vec<String>,
}

/// The names of the access tokens in the state. If the node was lagging, they may include tokens that the cluster had
/// already removed.
#[must_use]
pub(crate) fn token_names(state: &Store) -> Vec<String> {
    state.tokens().iter().map(|(_, token)| token.name.clone()).collect()
}

/// Reads a stopped node's last entry, commit index and members, without changing anything.
///
/// # Errors
/// When the storage cannot be read, or the node never belonged to a cluster.
pub fn look(storage: &impl Storage) -> Result<RemainingData, StorageError> {
    let index = storage.last_index();
    let members = members_of(storage)?.members().to_vec();
    let snapshot = storage.snapshot().unwrap_or_default();
    let commit_index = storage.hard_state().commit_index.max(snapshot.last.index);
    let term = storage.term(index).unwrap_or_default();
    Ok(RemainingData { last: EntryId::new(term, index), commit_index, members })
}

/// When the last write was made, by the leader's clock, in seconds since 1970. `state` is the state after the last
/// entry. `None` if no write has a time, as below format level 3.
#[must_use]
pub fn last_write_time(storage: &impl Storage, state: &Store) -> Option<u64> {
    // Only the log has every deletion, and the keys that have expired since.
    for index in (storage.log_start().index.0 + 1..=storage.last_index().0).rev() {
        if let Ok(entry) = storage.entry(Index(index))
            && entry.kind() == EntryKind::Command
            && let Ok(payload) = Payload::decode(entry.payload())
            && let Some(attribution) = payload.write.attribution
        {
            return Some(attribution.time_s);
        }
    }

    let all = KeyRange::default();
    let items = state.range(&all).filter_map(|(_, item)| Some((item.revision, item.attribution?.time_s)));
    let last_version = state.versions().iter().next_back();
    let version = last_version.map(|version| (version.position.revision, version.attribution.time_s));
    let (_, time_s) = items.chain(version).max()?;
    Some(time_s)
}

/// The cluster that the data belongs to. `None` if the files do not record it, as in format version 1.
#[must_use]
pub(crate) fn cluster_of(storage: &impl Storage) -> Option<ClusterId> {
    members_of(storage).ok().map(|configuration| configuration.cluster)
}

/// Makes the node `own` the only member of a new cluster with all its data. Its revisions continue after
/// `base_revision`, which must be far above the last entry.
///
/// # Errors
/// As [`look`], and when the disk fails or has no space. Nothing has changed then.
pub fn recover(
    storage: &mut impl NodeStorage,
    own: NodeId,
    cluster: ClusterId,
    base_revision: Index,
) -> Result<Recovered, StorageError> {
    let old = members_of(storage)?;
    let Some(old_member) = old.get(own) else {
        return Err(refused("this node does not belong to a cluster yet, so it has nothing to recover"));
    };

    let member = Member { votes: true, ..old_member.clone() };
    let mut configuration = old.with_members(vec![member]);
    configuration.cluster = cluster;
    configuration.before = Some(old.cluster);

    let mut state = read_state(storage)?;
    state.skip_to(base_revision);
    let tokens = token_names(&state);
    let revision = found(storage, &configuration, state)?;
    Ok(Recovered { revision, tokens })
}

/// Makes a node the only member of a new cluster that has this state. Returns the last revision in it.
///
/// # Errors
/// When the disk fails or has no space. Nothing has changed then.
pub fn found(
    storage: &mut impl NodeStorage,
    configuration: &Configuration,
    mut state: Store,
) -> Result<Index, StorageError> {
    let last = EntryId::new(storage.hard_state().term.next(), state.applied_index());
    let mut part = Vec::new();
    encode_entry(last, EntryKind::Configuration, &configuration.encode(), &mut part);
    let bytes = part.len() as u64 + state.begin_snapshot();

    storage.set_hard_state(HardState { term: last.term, vote: None, ..storage.hard_state() })?;
    let has_space = storage.begin_snapshot(last, bytes)?;
    if !has_space {
        return Err(refused("the disk has no space for a snapshot of all data; make space, and try again"));
    }

    // The whole snapshot in memory would double what the host needs.
    let mut crc = 0;
    let mut is_complete = false;
    while !is_complete {
        is_complete = state.write_snapshot(&mut part, SNAPSHOT_PART_BYTES_MAX);
        crc = crc32c::crc32c_append(crc, &part);
        storage.append_snapshot(&part)?;
        part.clear();
    }

    let snapshot = SnapshotMeta { last, bytes, crc };
    loop {
        match storage.finish_snapshot(Some(snapshot))? {
            SnapshotProgress::Done(_) => break,
            SnapshotProgress::More => {}
            SnapshotProgress::Damaged => {
                return Err(refused("the disk returned other data than was written; use another disk"));
            }
        }
    }

    storage.set_sole_voter(true)?;
    storage.set_removed(false)?;
    Ok(last.index)
}

fn refused(reason: &str) -> StorageError {
    StorageError::Refused(reason.into())
}

fn members_of(storage: &impl Storage) -> Result<Configuration, StorageError> {
    let entry = configuration_entry(storage, storage.last_index())?;
    let Some(entry) = entry else { return Err(refused("this node has no data of a cluster")) };
    Configuration::decode(entry.payload()).map_err(StorageError::Refused)
}

/// The state after the last entry.
///
/// # Errors
/// When something cannot be read.
pub fn read_state(storage: &impl Storage) -> Result<Store, StorageError> {
    let mut state = restore(storage)?;
    for index in state.applied_index().0 + 1..=storage.last_index().0 {
        let entry = storage.entry(Index(index))?;
        if entry.kind() != EntryKind::Command {
            apply_without_command(&mut state, entry)?;
            continue;
        }

        let payload = Payload::decode(entry.payload()).map_err(|error| {
            refused(&format!("entry {} cannot be applied: {error}; use a newer Keva", entry.id()))
        })?;
        let _ = state.apply(Index(index), payload);
        state.free_discarded(usize::MAX);
    }
    Ok(state)
}
