//! How committed entries and installed snapshots become this node's state, and answers to those who wait for them.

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
    /// Applies committed entries, one after the other, up to the turn's budget. The rest follows in the next turns.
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

    /// Applies one entry and says how many bytes were written and read for it. `None`: it goes on in the next turn.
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
                "entry {} is committed, but this version of Keva cannot carry it out: {error}. Leaving it out \
                 would make this node's data differ from the other nodes'. Upgrade this node to the version that the \
                 other nodes run, and start it again on the same working directory",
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

    /// The leader's snapshot was installed: this node's state will be what it holds. As long as that is being read, the
    /// earlier state is there, and nothing is applied.
    pub(super) fn advance_restore(&mut self, now: Millis) -> Result<(), StorageError> {
        let Some(restoring) = &mut self.restoring else { return Ok(()) };
        let is_read = restoring.advance(self.raft.storage(), &self.store, self.keys_per_turn)?;
        // In each turn: for a million keys it takes a second.
        restoring.build();
        if is_read {
            let restoring = self.restoring.take().expect("just seen");
            self.on_restored(now, restoring.snapshot, restoring.finish()?);
        }
        Ok(())
    }

    /// Waiting reads go on, since a later state is as good for them; a snapshot of its own that was in the making is
    /// gone.
    fn on_restored(&mut self, now: Millis, snapshot: SnapshotMeta, store: Store) {
        let (before, after) = (self.store.applied_index(), store.applied_index());
        assert!(before < after, "an installed snapshot leads from {before} to {after}, and never back");
        self.store.replace(store);
        self.clock.on_installed(snapshot.last.term, self.store.logical_time(), now);
        self.history.clear(after);
        self.snapshots.on_restored();
        log::info!("took over the leader's snapshot of everything up to {}", snapshot.last);
        if let Some(newest) = self.store.sessions().newest(self.raft.id()) {
            self.writes.on_restored(newest, after, &mut self.replies);
        }
    }

    /// Which cluster the data belongs to. `None`: nobody has been promised anything yet.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        self.membership
    }

    /// Makes durable that something is committed, as soon as it is: with that, a later start knows its cluster. The
    /// acknowledgements of a turn leave after this, and nothing of a client's is proposed before the entry that opened its
    /// leader's term is committed: so a working directory that has promised to keep anything always knows its cluster.
    ///
    /// The same goes for whether others have what this node may lose.
    ///
    /// # Panics
    /// When the directory belongs to another cluster: its data would be overwritten. Links to such nodes are refused.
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
            assert_eq!(kept, found, "the data of cluster {found} came into the directory of another one");
        }
        // Peers whose links already stood do not greet again: the list tells this node instead.
        if let Some(own) = configuration.get(self.raft.id()) {
            self.check_process_id(own.process_id)?;
        }
        // Then a later start knows, too, up to where this node has heard of its membership.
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
        // Who has greeted before that was certain does not greet again.
        let claims: Vec<NodeId> = self.claims.keys().copied().collect();
        claims.into_iter().try_for_each(|id| self.tell_address(id))
    }
}
