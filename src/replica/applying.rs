//! Applies committed entries and installed snapshots to the state machine, and answers the writes that wait
//! for them.

use crate::kv::command::{Command, Write};
use crate::kv::outcome::Applied;
use crate::kv::payload::Payload;
use crate::kv::range::KeyRange;
use crate::kv::store::Store;
use crate::limits::APPLY_BYTES_PER_TURN_MAX;
use crate::raft::entry::{Entry, EntryKind};
use crate::raft::storage::{NodeStorage, SnapshotMeta, StorageError};
use crate::raft::types::{Index, Term};
use crate::replica::io::Outcome;
use crate::replica::lines::waits::LineStep;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// Each entry counts as at least this many bytes of [`APPLY_BYTES_PER_TURN_MAX`]. Applying a small entry
/// takes about as long as copying them.
pub const APPLY_BYTES_PER_ENTRY_MIN: usize = 4 << 10;
/// Each key, waiter or change that an entry only looks at counts as this many bytes.
const APPLY_BYTES_PER_SCANNED_KEY: usize = 128;

/// The payload of a committed command. An error stops the node.
fn decode_committed(entry: Entry<'_>) -> Result<Payload, StorageError> {
    Payload::decode(entry.payload()).map_err(|error| {
        StorageError::Refused(format!(
            "entry {} is committed, but this version of Keva cannot apply it: {error}. Skipping it would \
             make this node's data differ from that of the other nodes. Upgrade this node to the version \
             that the other nodes run, and start it again on the same working directory",
            entry.id()
        ))
    })
}

/// What a node must remember of a write while the state machine consumes it.
struct CommandTraits {
    is_token_change: bool,
    /// A write that becomes a renewal if its value is unchanged.
    is_rewrite: bool,
    line_step: Option<LineStep>,
    /// The keys whose values must be forgotten.
    forgotten: Option<KeyRange>,
}

impl CommandTraits {
    fn of(write: &Write) -> CommandTraits {
        let command = &write.command;
        CommandTraits {
            is_token_change: matches!(command, Command::Token(_)),
            is_rewrite: matches!(command, Command::Renew(renewal) if renewal.is_rewrite()),
            line_step: LineStep::of(write),
            forgotten: match command {
                Command::Forget { key, .. } => Some(KeyRange::key(key)),
                Command::ForgetPrefix { prefix } => Some(KeyRange::prefix(prefix)),
                _ => None,
            },
        }
    }
}

/// The revision and the outcome for the client of the entry at `index`. No outcome if the entry was skipped.
fn reply_to(index: Index, applied: Applied) -> (Index, Option<Outcome>) {
    match applied {
        Applied::Skipped => (index, None),
        Applied::Repeated { revision, first } => (revision, Some(Outcome::Applied(*first))),
        applied => (index, Some(Outcome::Applied(applied))),
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Applies committed entries in order until the turn's budget is used up. The others follow in later
    /// turns.
    pub(super) fn apply_committed(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.restoring.is_none() {
            self.apply_within_budget(now)?;
        }
        self.forget_applied_keys();
        Ok(())
    }

    fn apply_within_budget(&mut self, now: Millis) -> Result<(), StorageError> {
        let mut bytes = 0;
        while self.store.applied_index() < self.raft.commit_index() && bytes < APPLY_BYTES_PER_TURN_MAX {
            let Some(work) = self.apply_next(now)? else { break };
            bytes += work.max(APPLY_BYTES_PER_ENTRY_MIN);
        }
        Ok(())
    }

    /// Forgets the idempotency keys of the proposed entries that are applied: the state knows them now.
    fn forget_applied_keys(&mut self) {
        let applied = self.store.applied_index();
        let proposed_keys = &mut self.leadership.idempotency_keys;
        while proposed_keys.front().is_some_and(|(index, _)| *index <= applied) {
            proposed_keys.pop_front();
        }
    }

    /// Applies one entry, and returns the bytes written and read for it. `None`: the entry needs another
    /// turn.
    fn apply_next(&mut self, now: Millis) -> Result<Option<usize>, StorageError> {
        let index = self.store.applied_index().next();
        let entry = self.raft.storage().entry(index)?;
        let bytes = entry.bytes().len();
        if entry.kind() != EntryKind::Command {
            self.store.apply_empty(index);
            self.snapshots.on_applied(bytes);
            return Ok(Some(bytes));
        }

        self.writes.on_committed(entry.payload());
        let payload = decode_committed(entry)?;
        self.raft.storage().release(entry);
        let id = payload.id;
        let traits = CommandTraits::of(&payload.write);
        let applied = self.store.apply_some(index, payload, self.keys_per_turn);
        self.leadership.deadlines.on_applied(&self.store);
        let Some(applied) = applied else { return Ok(None) };

        self.snapshots.on_applied(bytes);
        let mut scanned = self.store.scanned();
        if let Some(range) = &traits.forgotten
            && matches!(applied, Applied::Written | Applied::Deleted(_))
        {
            scanned += self.history.forget(range);
        }
        let scan_bytes = scanned * APPLY_BYTES_PER_SCANNED_KEY;
        let work = bytes.max(self.store.changes_bytes()) + applied.read_bytes() + scan_bytes;
        if traits.is_rewrite && applied.has_renewed() {
            self.renewed.extend(self.store.lease_changes().iter().map(ToString::to_string));
        }

        if let Some(seq) = self.writes.own_seq(id) {
            if applied.has_renewed() {
                self.renewals.counts.logged += 1;
            }
            if let Some(step) = traits.line_step {
                let take_client = || self.writes.take_client(seq, entry.payload());
                self.waits.on_applied(now, seq, step, &applied, take_client);
                // The key was free at once.
                if matches!(step, LineStep::Join { .. }) && applied == Applied::Written {
                    self.waits.end(seq, Outcome::Applied(Applied::Written), index, &mut self.replies);
                }
            }
            let (revision, outcome) = reply_to(index, applied);
            self.writes.on_applied(seq, entry.payload(), outcome, revision, &mut self.replies);
        }
        self.after_command(now, entry.term());

        // After a restart without a majority, this node serves stale reads and its status by the tokens that
        // it has applied.
        if traits.is_token_change {
            self.raft.keep_committed(index)?;
        }
        Ok(Some(work))
    }

    /// Passes on the time, the changes and the ended waits of the command of `term` that was just applied.
    fn after_command(&mut self, now: Millis, term: Term) {
        self.clock.on_applied(term, self.store.logical_time(), now);
        if term == self.raft.term() {
            self.leadership.has_applied_time = true;
        }

        let index = self.store.applied_index();
        match self.store.take_changes() {
            Some(changes) => self.history.push(changes),
            None => self.history.clear(index),
        }
        self.end_waits();
    }

    /// Continues to load an installed snapshot of the leader. Until it is loaded, no entry is applied. The old
    /// state serves stale reads as long as there is memory for both. After that, they wait for the new one.
    pub(super) fn advance_restore(&mut self, now: Millis) -> Result<(), StorageError> {
        let Some(restoring) = &mut self.restoring else { return Ok(()) };
        let both_bytes = self.store.total_memory_bytes() + restoring.memory_bytes();
        let lacks_memory = self.memory.is_some_and(|memory| both_bytes > memory.data_bytes_max);
        if lacks_memory && self.store.key_count() > 0 {
            self.store.discard_keys();
        }
        // The memory must be free before it is used again.
        if self.store.has_discarded() {
            return Ok(());
        }

        // The new state is built in parts, one in each turn, because a million keys take a second.
        let is_read = restoring.advance(self.raft.storage(), &self.store, self.keys_per_turn)?;
        if is_read {
            let restoring = self.restoring.take().expect("checked above");
            let snapshot = restoring.snapshot;
            let store = restoring.finish()?;
            self.on_restored(now, snapshot, store);
        }
        Ok(())
    }

    /// Switches to the loaded state. Waiting reads stay valid, because a later state satisfies them too. A
    /// snapshot that this node was writing is dropped.
    fn on_restored(&mut self, now: Millis, snapshot: SnapshotMeta, store: Store) {
        let before = self.store.applied_index();
        let after = store.applied_index();
        assert!(before < after, "an installed snapshot must move the state forward: {before} to {after}");

        self.store.replace(store);
        self.clock.on_installed(snapshot.last.term, self.store.logical_time(), now);
        self.history.clear(after);
        self.snapshots.on_restored();
        log::info!("loaded the leader's snapshot up to entry {}", snapshot.last);

        self.find_waits_again(now);
        if let Some(newest) = self.store.sessions().newest(self.raft.id()) {
            self.writes.on_restored(newest, after, &mut self.replies);
        }
    }
}
