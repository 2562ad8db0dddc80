//! The commands that work on the files of a stopped node. They connect the storage, the state machine and the
//! command line.

pub mod recover;

use std::io::{self, ErrorKind, Read, Write as _};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::common::config::{NodeConfig, check_identity, host_name};
use crate::common::limits::levels::LEVEL;
use crate::common::limits::revisions::{RECOVERY_LEAP, leap_from};
use crate::common::limits::{BACKUP_PIECE_BYTES, COUNTER_MAX, LOG_MARGIN_BYTES, SEGMENT_BYTES};
use crate::common::secrets::TokenHash;
use crate::common::util::entropy::entropy;
use crate::common::util::rng::Rng;
use crate::common::util::time::LogicalTime;
use crate::node::api::keys::backup::BackupWriter;
use crate::node::kv::attribution::Attribution;
use crate::node::kv::command::{Command, Condition, Write};
use crate::node::kv::payload::Payload;
use crate::node::kv::range::KeyRange;
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;
use crate::node::kv::token_limits::{LimitsChange, Setting};
use crate::node::kv::tokens::{StoredToken, TokenChange};
use crate::node::kv::views::ScanId;
use crate::node::raft::entry::EntryKind;
use crate::node::raft::members::Configuration;
use crate::node::raft::storage::{NodeStorage, Storage, StorageError};
use crate::node::raft::types::{ClusterId, Incarnation, Index, NodeId};
use crate::node::replica::recover::{cluster_of, found, read_state};
use crate::node::storage::{
    DataDir, LogStorage, RecoveryReport, Salvage, StorageOptions, check, is_unused, needs_tokens, salvage,
    set_needs_tokens,
};
use crate::tools::backup::stopped_node::{
    EarlierCluster, Founded, SavedKey, SavedToken, StoppedNodes, StoredKeys,
};
use crate::tools::failure::Failure;

/// The revision of the configuration with which a cluster begins.
const FIRST_REVISION: Index = Index(1);
/// The time for which a restore counts one revision. No cluster keeps up 50,000 writes a second.
const REVISION_MICROS: u128 = 20;
/// The highest revision that a restore takes from the clock. A disk's reservation by `keva-scsi` has 48 bits for a
/// revision, and the cluster needs room to grow. A right clock stays below it until the year 2128.
const CLOCK_REVISION_MAX: u64 = 250_000_000_000_000;

/// `keva check`: the report goes to standard output, and the result is the exit code.
pub(crate) fn check_files(directory: &Path, is_verbose: bool) -> Result<(), Failure> {
    // An error means that nothing was checked, so it must not have the exit code of a damaged directory.
    let report = check(directory, is_verbose).map_err(Failure::usage)?;
    // The reader may have closed the pipe, as in `keva check | head -1`.
    let _ = writeln!(io::stdout(), "{report}");
    if report.is_sound() { Ok(()) } else { Err(Failure::silent_no()) }
}

/// Working directories on this host.
pub struct Files;

impl StoppedNodes for Files {
    fn read(&self, directory: &Path, allow_loss: bool) -> Result<StoredKeys, Failure> {
        let found = DataDir::open_to_read(directory).and_then(|directory| salvage(directory, allow_loss));
        let Salvage { storage, votes_alone, doubts, damage, is_whole } =
            found.map_err(|error| salvage_failure(error, allow_loss))?;

        let description = describe(&storage, votes_alone).map_err(Failure::failed)?;
        let mut notes = vec![description];
        for doubt in doubts {
            notes.push(format!("there may be newer writes elsewhere: {doubt}"));
        }
        let effect = if is_whole { "this damage loses no data" } else { "newer writes are lost" };
        for damage in damage {
            notes.push(format!("{effect}: {damage}"));
        }

        let store = read_state(&storage).map_err(Failure::failed)?;
        let snapshot = Snapshot::begin(store, cluster_of(&storage), needs_tokens(directory));
        Ok(StoredKeys { snapshot: Box::new(snapshot), notes })
    }

    fn found(
        &self,
        directory: &Path,
        identity: Option<&str>,
        earlier: &EarlierCluster,
        keys: &mut dyn Iterator<Item = Result<SavedKey, Failure>>,
    ) -> Result<Founded, Failure> {
        let identity = match identity {
            Some(identity) => identity.to_owned(),
            None => host_name(),
        };
        check_identity(&identity)
            .map_err(|problem| Failure::usage(format!("{problem} (--node-identity)")))?;
        let revision = earlier.revision;
        if revision > COUNTER_MAX / 2 {
            return Err(Failure::usage(format!(
                "the file names revision {revision}, which no cluster can have reached; use another backup"
            )));
        }

        let base_revision =
            if revision == 0 { FIRST_REVISION } else { revision_after(Index(revision), SystemTime::now()) };
        let state = state_of(earlier, keys, base_revision)?;

        let mut files = open_without_data(directory)?;
        match make_node(files.clone(), &identity, state, earlier) {
            Ok(revision) => Ok(Founded { identity, revision: revision.0 }),
            Err(error) => {
                // Report the first error, not one from the cleanup.
                let _ = files.clear();
                Err(Failure::failed(error))
            }
        }
    }
}

/// The revision with which a cluster begins that is restored or recovered from data of the revision `saved`.
///
/// It comes from the clock, so it is also above the revisions of each earlier cluster that was made from such data. If
/// the clock is wrong or behind `saved`, the revision leaps, and the clock still tells two such clusters apart.
fn revision_after(saved: Index, now: SystemTime) -> Index {
    let micros = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let of_clock = u64::try_from(micros / REVISION_MICROS).unwrap_or(u64::MAX);
    // A host without a battery begins in 1970, so it must get as far as the first leap.
    let lowest = saved.max(Index(leap_from(0)));
    if of_clock > lowest.0 && of_clock <= CLOCK_REVISION_MAX {
        return Index(of_clock);
    }
    Index(leap_from(saved.0) + of_clock % RECOVERY_LEAP)
}

/// Locks a working directory for a new cluster, and refuses one that has data. The files of a node that was started but
/// never joined a cluster are removed.
fn open_without_data(directory: &Path) -> Result<DataDir, Failure> {
    if !DataDir::has_data(directory) {
        return DataDir::open(directory).map_err(Failure::usage);
    }

    // This names the process of a node that runs there.
    DataDir::open_to_read(directory).map_err(Failure::usage)?;
    if !is_unused(directory) {
        return Err(Failure::usage(format!(
            "{} already has the data of a node: start that node, or use an empty or a new directory. To use \
             this path, move the directory aside, and keep it: it may have the only copy of the keys",
            directory.display()
        )));
    }

    let mut files = DataDir::open(directory).map_err(Failure::usage)?;
    files
        .clear()
        .map_err(|error| Failure::failed(format!("cannot empty {}: {error}", directory.display())))?;
    Ok(files)
}

/// Says why the data of a stopped node cannot be saved, and what to do.
fn salvage_failure(error: StorageError, allow_loss: bool) -> Failure {
    match &error {
        StorageError::Damaged { .. } if !allow_loss => Failure::failed(format!(
            "{error}. Newer writes are lost because of this: save another node's data, or add --stale to \
             save the older data"
        )),
        StorageError::Damaged { .. } => Failure::failed(format!(
            "{error}. No undamaged data is left: save another node's data, or use a backup"
        )),
        StorageError::Io { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
            Failure::usage(format!("{error}; use sudo, or run as the node's user"))
        }
        _ => Failure::usage(error),
    }
}

/// Opens the files for a node to start on. The program calls this, and not the generic code, so that it is
/// compiled only once.
///
/// # Errors
/// As [`LogStorage::open`].
pub(crate) fn open_files(
    files: DataDir,
    identity: &str,
    segment_bytes: usize,
) -> Result<(LogStorage<DataDir>, RecoveryReport), StorageError> {
    let identity = identity.to_owned();
    let options =
        StorageOptions { identity, segment_bytes, log_margin_bytes: LOG_MARGIN_BYTES, rng: random_rng() };
    LogStorage::open(files, options)
}

fn random_rng() -> Rng {
    Rng::new(entropy() as u64)
}

fn random_cluster_id() -> ClusterId {
    ClusterId(random_rng().range(1, u64::MAX))
}

/// Creates the only node of a new cluster with this state. Returns its last revision.
fn make_node(
    mut files: DataDir,
    identity: &str,
    state: Store,
    earlier: &EarlierCluster,
) -> Result<Index, StorageError> {
    let cluster = random_cluster_id();
    let (mut storage, _) = open_files(files.clone(), identity, SEGMENT_BYTES)?;
    // The flag keeps a node from starting on a half-written directory. `found` clears it.
    storage.set_removed(true)?;
    set_needs_tokens(&mut files, earlier.needs_tokens || !earlier.tokens.is_empty())?;

    let member = NodeConfig::anywhere(identity).member(storage.node_id(), storage.process_id());
    let mut configuration = Configuration::new(cluster, None, vec![member]);
    configuration.level = LEVEL;

    let revision = found(&mut storage, &configuration, state)?;
    storage.close()?;
    Ok(revision)
}

/// Describes how far the data reaches, and how much of it may be uncommitted.
fn describe(storage: &impl Storage, votes_alone: bool) -> Result<String, StorageError> {
    let last = storage.last_index();
    let term = storage.term(last).unwrap_or_default();
    let snapshot = storage.snapshot().unwrap_or_default();
    let committed = storage.hard_state().commit_index.max(snapshot.last.index);

    let mut uncommitted = 0_u64;
    for index in committed.0 + 1..=last.0 {
        let entry = storage.entry(Index(index))?;
        if entry.kind() == EntryKind::Command {
            uncommitted += 1;
        }
    }

    let mut text = format!("these are the data up to entry {last} of term {term}");
    if uncommitted > 0 && !votes_alone {
        text += &format!(
            "; the last {uncommitted} writes may not have been committed. They are saved, too: clients may \
             have been told that they were done"
        );
    }
    Ok(text)
}

/// The writer name that is recorded for keys restored into a working directory. It cannot be mistaken for a token,
/// because token names have no spaces.
const RESTORER: &str = "keva restore";

/// Builds a state from these keys, with revisions after `revision`.
fn state_of(
    earlier: &EarlierCluster,
    keys: &mut dyn Iterator<Item = Result<SavedKey, Failure>>,
    revision: Index,
) -> Result<Store, Failure> {
    let mut state = Store::default();
    state.skip_to(revision);

    if let Some(bytes) = earlier.history_keep {
        apply(&mut state, Command::KeepVersions { bytes }.into())?;
    }
    for token in &earlier.tokens {
        let command = put_token(token.clone())?;
        apply(&mut state, command.into())?;
    }

    let attribution = Attribution { writer: RESTORER.into(), time_s: wall_clock_s() };
    for key in keys {
        let write = Write { attribution: Some(attribution.clone()), ..put_key(key?).into() };
        apply(&mut state, write)?;
    }
    Ok(state)
}

fn wall_clock_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn put_token(saved: SavedToken) -> Result<Command, Failure> {
    let setting = |limit: Option<u64>| limit.map_or(Setting::Keep, Setting::Set);
    let limits = LimitsChange { quota: setting(saved.quota), ttl_ms: setting(saved.ttl_ms()) };
    let SavedToken { name, sha256, read, write, .. } = saved;
    let Some(hash) = TokenHash::parse(&sha256) else {
        return Err(Failure::usage("the file has a token with an invalid hash"));
    };
    let token = StoredToken { name, sha256: hash.0, read, write };
    Ok(Command::Token(Box::new(TokenChange::put(token, true, limits))))
}

fn put_key(saved: SavedKey) -> Command {
    let SavedKey { key, value, content_type, ttl_ms } = saved;
    Command::Put {
        key,
        value: value.into(),
        content_type,
        condition: Condition::default(),
        ttl: ttl_ms.into(),
    }
}

/// Checks a write from a backup file, and applies it at the next revision.
fn apply(state: &mut Store, write: Write) -> Result<(), Failure> {
    write.check().map_err(Failure::usage)?;

    // No client will retry this write, so it needs no unique ID.
    let id = WriteId { origin: NodeId(0), incarnation: Incarnation(0), seq: 0 };
    let revision = state.applied_index().next();
    let _ = state.apply(revision, Payload { id, time: LogicalTime(1), write });
    Ok(())
}

/// A reader that yields the content of a store in the format of a backup file.
struct Snapshot {
    store: Store,
    writer: BackupWriter,
    /// The piece that was serialized last.
    piece: Vec<u8>,
    /// Bytes of `piece` that were read.
    read: usize,
    is_whole: bool,
}

impl Snapshot {
    fn begin(mut store: Store, cluster: Option<ClusterId>, needs_tokens: bool) -> Snapshot {
        let mut piece = Vec::new();
        store.begin_scan(ScanId::Backup, KeyRange::default());
        let writer = BackupWriter::begin(
            &store,
            cluster,
            needs_tokens,
            store.logical_time(),
            wall_clock_s(),
            &mut piece,
        );

        let mut snapshot = Snapshot { store, writer, piece, read: 0, is_whole: false };
        snapshot.advance();
        snapshot
    }

    /// Appends the next piece to `piece`.
    fn advance(&mut self) {
        let Snapshot { store, writer, piece, .. } = self;
        let is_whole =
            store.advance_scan(ScanId::Backup, BACKUP_PIECE_BYTES, |key, item| writer.item(key, item, piece));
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

        let mut unread = &self.piece[self.read..];
        let len = unread.read(buffer)?;
        self.read += len;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_restore_continues_from_the_clock_unless_that_is_behind_or_absurd() {
        /// A time in 2027, as a revision.
        const NOW: u64 = 90_000_123_456_789;
        for (case, saved, clock, expected) in [
            ("a first restore", 7, NOW, NOW),
            ("a restored cluster", NOW - 1_000_000, NOW, NOW),
            ("a recovery ahead of the clock", 91_000_000_000_007, NOW, 92_000_123_456_789),
            ("a clock in 1970", 7, 3_000_000, 1_000_003_000_000),
            ("a clock beyond 48 bits", 7, 282_000_000_000_005, 1_000_000_000_005),
        ] {
            let now = UNIX_EPOCH + Duration::from_micros(20 * clock);
            assert_eq!(revision_after(Index(saved), now), Index(expected), "{case}");
        }
    }
}
