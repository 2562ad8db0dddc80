//! The commands that work with the files of a stopped node: here the storage, the state machine and the command line meet.

use std::io::{self, ErrorKind, Read};
use std::path::Path;

use crate::api::backup::BackupWriter;
use crate::cli::{Failure, Founded, SavedKey, StoppedNodes, StoredKeys};
use crate::config::{NodeConfig, check_identity, host_name};
use crate::kv::command::{Command, Condition, Write};
use crate::kv::payload::Payload;
use crate::kv::session::WriteId;
use crate::kv::store::Store;
use crate::limits::{BACKUP_PIECE_BYTES, COUNTER_MAX, LOG_MARGIN_BYTES, SEGMENT_BYTES};
use crate::raft::entry::EntryKind;
use crate::raft::members::Configuration;
use crate::raft::storage::{NodeStorage, Storage, StorageError};
use crate::raft::types::{ClusterId, Incarnation, Index, NodeId};
use crate::replica::recover::{found, leap_from, read_state};
use crate::storage::{DataDir, LogStorage, Salvage, StorageOptions, salvage};
use crate::util::entropy::entropy;
use crate::util::rng::Rng;
use crate::util::time::LogicalTime;

/// Working directories on this host.
pub struct Files;

impl StoppedNodes for Files {
    fn read(&self, directory: &Path, may_lack: bool) -> Result<StoredKeys, Failure> {
        let found = DataDir::open_to_read(directory).and_then(|directory| salvage(directory, may_lack));
        let Salvage { storage, votes_alone, doubts, damage, is_whole } = found.map_err(|error| match &error {
            StorageError::Damaged { .. } if !may_lack => Failure::failed(format!(
                "{error}. Newer writes are lost with that: save another node's data, or add --stale to save what was there \
                 before them"
            )),
            StorageError::Damaged { .. } => Failure::failed(format!("{error}. Nothing is left that is whole")),
            StorageError::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                Failure::usage(format!("{error}; use sudo, or the user of that node"))
            }
            _ => Failure::usage(error),
        })?;
        let mut notes = vec![describe(&storage, votes_alone).map_err(Failure::failed)?];
        notes.extend(doubts.into_iter().map(|doubt| format!("there may be newer writes elsewhere: {doubt}")));
        let effect = if is_whole { "nothing is lost with this" } else { "newer writes are lost" };
        notes.extend(damage.into_iter().map(|damage| format!("{effect}: {damage}")));
        let store = read_state(&storage).map_err(Failure::failed)?;
        Ok(StoredKeys { snapshot: Box::new(Snapshot::begin(store)), notes })
    }

    fn found(
        &self,
        directory: &Path,
        identity: Option<&str>,
        revision: u64,
        keys: &mut dyn Iterator<Item = Result<SavedKey, Failure>>,
    ) -> Result<Founded, Failure> {
        let identity = identity.map_or_else(host_name, str::to_owned);
        check_identity(&identity)
            .map_err(|problem| Failure::usage(format!("{problem} (--node-identity)")))?;
        if revision > COUNTER_MAX / 2 {
            return Err(Failure::usage(format!(
                "no cluster has ever reached the revision {revision} that the file names"
            )));
        }
        let state = state_of(keys, leap_from(Index(revision)))?;
        if DataDir::has_data(directory) {
            return Err(Failure::usage(format!(
                "{} has the data of a node already: name an empty directory, or one that is not there yet",
                directory.display()
            )));
        }
        let mut files = DataDir::open(directory).map_err(Failure::usage)?;
        let revision = make_node(files.clone(), &identity, state).map_err(|error| {
            // The first error is the one that counts.
            let _ = files.clear();
            Failure::failed(error)
        })?;
        Ok(Founded { identity, revision: revision.0 })
    }
}

/// Makes the only node of a new cluster with this state. Returns its last revision.
fn make_node(files: DataDir, identity: &str, state: Store) -> Result<Index, StorageError> {
    let mut rng = Rng::new(entropy() as u64);
    let cluster = ClusterId(rng.range(1, u64::MAX));
    let options = StorageOptions {
        identity: identity.to_owned(),
        segment_bytes: SEGMENT_BYTES,
        log_margin_bytes: LOG_MARGIN_BYTES,
        rng,
    };
    let (mut storage, _) = LogStorage::open(files, options)?;
    // No node starts on half of it.
    storage.set_removed(true)?;
    let own = NodeConfig::anywhere(identity).member(storage.number(), storage.process_id());
    let revision = found(&mut storage, &Configuration::new(cluster, None, vec![own]), state)?;
    storage.close()?;
    Ok(revision)
}

/// How much there is, and how certain it is.
fn describe(storage: &impl Storage, votes_alone: bool) -> Result<String, StorageError> {
    let last = storage.last_index();
    let term = storage.term(last).unwrap_or_default();
    let snapshot = storage.snapshot().unwrap_or_default();
    let committed = storage.hard_state().commit_index.max(snapshot.last.index);
    let mut doubtful = 0;
    for index in committed.0 + 1..=last.0 {
        doubtful += u64::from(storage.entry(Index(index))?.kind() == EntryKind::Command);
    }
    let mut text = format!("these are the data up to entry {last} of term {term}");
    if doubtful > 0 && !votes_alone {
        text += &format!(
            "; the last {doubtful} writes may not have been committed. They are saved, too: clients may have been told that they \
             were done"
        );
    }
    Ok(text)
}

/// The state with these keys, whose revisions are after `revision`.
fn state_of(
    keys: &mut dyn Iterator<Item = Result<SavedKey, Failure>>,
    revision: Index,
) -> Result<Store, Failure> {
    let mut state = Store::default();
    state.leap(revision);
    for key in keys {
        let SavedKey { key, value, content_type, ttl_ms } = key?;
        let write =
            Write::from(Command::Put { key, value, content_type, condition: Condition::default(), ttl_ms });
        write.check().map_err(Failure::usage)?;
        // No client will send it again, so nothing need remember it.
        let id = WriteId { origin: NodeId(0), incarnation: Incarnation(0), seq: 0 };
        let _ = state.apply(state.applied_index().next(), Payload { id, time: LogicalTime(1), write });
    }
    Ok(state)
}

/// A state on its way to become a file.
struct Snapshot {
    store: Store,
    writer: BackupWriter,
    /// What was written last.
    piece: Vec<u8>,
    /// So much of it was read.
    read: usize,
    is_whole: bool,
}

impl Snapshot {
    fn begin(mut store: Store) -> Snapshot {
        let mut piece = Vec::new();
        store.begin_backup();
        let (revision, time) = (store.applied_index(), store.logical_time());
        let writer = BackupWriter::begin(revision, store.key_count(), time, &mut piece);
        let mut snapshot = Snapshot { store, writer, piece, read: 0, is_whole: false };
        snapshot.advance();
        snapshot
    }

    /// Writes the next piece behind what there is.
    fn advance(&mut self) {
        let Snapshot { store, writer, piece, .. } = self;
        let is_whole = store.advance_backup(BACKUP_PIECE_BYTES, |key, item| writer.item(key, item, piece));
        self.is_whole = is_whole.expect("nothing changes the state meanwhile");
        writer.end_piece(piece, self.is_whole);
    }
}

impl Read for Snapshot {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read == self.piece.len() && !self.is_whole {
            self.piece.clear();
            self.read = 0;
            self.advance();
        }
        let len = (&self.piece[self.read..]).read(buffer)?;
        self.read += len;
        Ok(len)
    }
}
