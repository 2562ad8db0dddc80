//! Applies committed entries and installed snapshots to the state machine, and answers the writes that wait for them.

use crate::kv::outcome::Applied;
use crate::kv::payload::Payload;
use crate::kv::store::Store;
use crate::limits::{APPLY_BYTES_PER_ENTRY_MIN, APPLY_BYTES_PER_TURN_MAX};
use crate::raft::entry::EntryKind;
use crate::raft::members::{Configuration, Membership};
use crate::raft::storage::{NodeStorage, SnapshotMeta, StorageError};
use crate::raft::types::{Index, NodeId};
use crate::replica::io::Outcome;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

impl<S: NodeStorage> Replica<S> {
    /// Applies committed entries in order until the turn's budget is used up. The others follow in later turns.
    pub(super) fn apply_committed(&mut self, now: Millis) -> Result<(), StorageError> {
        let mut bytes = 0;
        while self.restoring.is_none()
            && self.store.applied_index() < self.raft.commit_index()
            && bytes < APPLY_BYTES_PER_TURN_MAX
        {
            let Some(applied) = self.apply_next(now)? else { break };
            bytes += applied.max(APPLY_BYTES_PER_ENTRY_MIN);
        }
        while self.leadership.named.pop_front_if(|(index, _)| *index <= self.store.applied_index()).is_some()
        {
        }
        Ok(())
    }

    /// Applies one entry, and returns the bytes written and read for it. `None`: the entry needs another turn.
    fn apply_next(&mut self, now: Millis) -> Result<Option<usize>, StorageError> {
        let index = self.store.applied_index().next();
        let entry = self.raft.storage().entry(index)?;
        let bytes = entry.bytes().len();
        if entry.kind() != EntryKind::Command {
            self.store.pass(index);
            self.snapshots.on_applied(bytes);
            return Ok(Some(bytes));
        }
        let payload = Payload::decode(entry.payload()).map_err(|error| {
            StorageError::Refused(format!(
                "entry {} is committed, but this version of Keva cannot apply it: {error}. Skipping it would make this \
                 node's data differ from that of the other nodes. Upgrade this node to the version that the other nodes \
                 run, and start it again on the same working directory",
                entry.id()
            ))
        })?;
        let id = payload.id;
        let Some(applied) = self.store.apply_some(index, payload, self.keys_per_turn) else {
            return Ok(None);
        };
        self.snapshots.on_applied(bytes);
        let work = bytes.max(self.store.changes_bytes()) + applied.read_bytes();
        let (revision, outcome) = match applied {
            Applied::Skipped => (index, None),
            Applied::Repeated { revision, first } => (revision, Some(Outcome::Applied(*first))),
            applied => (index, Some(Outcome::Applied(applied))),
        };
        self.clock.on_applied(entry.term(), self.store.logical_time(), now);
        match self.store.take_changes() {
            Some(changes) => self.history.push(changes),
            None => self.history.clear(index),
        }
        if let Some(seq) = self.writes.own_seq(id) {
            self.writes.on_applied(seq, entry.payload(), outcome, revision, &mut self.replies);
        }
        Ok(Some(work))
    }

    /// Continues to load an installed snapshot of the leader. Until it is loaded, the old state stays in use and no
    /// entry is applied.
    pub(super) fn advance_restore(&mut self, now: Millis) -> Result<(), StorageError> {
        let Some(restoring) = &mut self.restoring else { return Ok(()) };
        let is_read = restoring.advance(self.raft.storage(), &self.store, self.keys_per_turn)?;
        // Done a little in each turn, because it takes a second for a million keys.
        restoring.build();
        if is_read {
            let restoring = self.restoring.take().expect("checked above");
            self.on_restored(now, restoring.snapshot, restoring.finish()?);
        }
        Ok(())
    }

    /// Switches to the loaded state. Waiting reads stay valid, because a later state satisfies them too. A snapshot
    /// that this node was writing is dropped.
    fn on_restored(&mut self, now: Millis, snapshot: SnapshotMeta, store: Store) {
        let (before, after) = (self.store.applied_index(), store.applied_index());
        assert!(before < after, "an installed snapshot must move the state forward: {before} to {after}");
        self.store.replace(store);
        self.clock.on_installed(snapshot.last.term, self.store.logical_time(), now);
        self.history.clear(after);
        self.snapshots.on_restored();
        log::info!("installed the leader's snapshot up to entry {}", snapshot.last);
        if let Some(newest) = self.store.sessions().newest(self.raft.id()) {
            self.writes.on_restored(newest, after, &mut self.replies);
        }
    }

    /// The cluster that the data belongs to. `None`: this node has not promised to keep anything yet.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        self.membership
    }

    /// Makes durable that a configuration is committed, so that a later start knows its cluster. Also records whether
    /// this node is the only voter, because then no other node has what this one may lose.
    ///
    /// The acknowledgements of a turn are sent after this, and a leader proposes no client write before the first entry
    /// of its term is committed. So a working directory that has promised to keep anything always knows its cluster.
    ///
    /// # Panics
    /// When the directory belongs to another cluster, whose data would be overwritten. Links to such nodes are refused.
    pub(super) fn keep_cluster(&mut self) -> Result<(), StorageError> {
        let (index, commit_index) =
            (self.raft.configuration_index(), self.raft.commit_index().min(self.raft.synced_index()));
        if index == self.settled
            || commit_index == Index(0)
            || index > commit_index && self.membership.is_some()
        {
            return Ok(());
        }
        let Some((index, crc, configuration)) = self.raft.settled_configuration()? else { return Ok(()) };
        if let Some(Membership { cluster: kept, .. }) = self.membership {
            let found = configuration.cluster;
            assert_eq!(kept, found, "data of cluster {found} reached the directory of another cluster");
        }
        // Peers that are connected already do not repeat the handshake, so check against the configuration.
        if let Some(own) = configuration.get(self.raft.id()) {
            self.check_process_id(own.process_id)?;
        }
        // With a checkpoint, a later start also knows that this configuration is committed.
        if self.raft.storage().hard_state().commit_index < index {
            self.raft.checkpoint()?;
        }
        let is_sole_voter = configuration.voters().eq([self.raft.id()]);
        self.raft.storage_mut().set_sole_voter(is_sole_voter)?;
        self.settled = index;
        let (listed, list_crc) = if configuration.get(self.raft.id()).is_some() {
            (index, crc)
        } else {
            self.membership.map_or((Index(0), 0), |earlier| (earlier.listed, earlier.list_crc))
        };
        let Configuration { cluster, before, level, .. } = configuration;
        self.membership = Some(Membership { cluster, before, level, listed, list_crc });
        // Peers that connected before this configuration was committed do not repeat the handshake.
        let claims: Vec<NodeId> = self.claims.keys().copied().collect();
        claims.into_iter().try_for_each(|id| self.tell_address(id))
    }
}
