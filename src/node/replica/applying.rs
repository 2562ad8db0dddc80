//! Applies committed entries and installed snapshots to the state machine, and answers the writes that wait
//! for them.

use crate::common::limits::memory::Share;
use crate::common::limits::{
    APPLY_BYTES_PER_CHANGED_KEY, APPLY_BYTES_PER_SCANNED_KEY, APPLY_BYTES_PER_TURN_MAX,
};
use crate::common::util::time::Millis;
use crate::node::kv::attribution::Writer;
use crate::node::kv::command::{Command, Write};
use crate::node::kv::key_marks::Keys;
use crate::node::kv::outcome::Applied;
use crate::node::kv::payload::{Payload, PayloadError};
use crate::node::kv::store::Store;
use crate::node::raft::entry::{Entry, EntryKind};
use crate::node::raft::storage::{NodeStorage, SnapshotMeta, StorageError};
use crate::node::raft::types::{Index, Term};
use crate::node::replica::io::Outcome;
use crate::node::replica::queues::waits::QueueStep;
use crate::node::replica::replica::Replica;
use crate::node::replica::restore::apply_without_command;
use crate::node::replica::token_log::log_token_change;

/// Each entry counts as at least this many bytes of [`APPLY_BYTES_PER_TURN_MAX`]. Applying a small entry takes about
/// as long as copying that many bytes.
pub(crate) const APPLY_BYTES_PER_ENTRY_MIN: usize = 4 << 10;

/// The payload of a committed command. An error stops the node.
pub(super) fn decode_committed(entry: Entry<'_>) -> Result<Payload, StorageError> {
    Payload::decode(entry.payload()).map_err(|error| cannot_apply(entry, &error))
}

fn cannot_apply(entry: Entry<'_>, error: &PayloadError) -> StorageError {
    StorageError::Refused(format!(
        "entry {} is committed, but this version of Keva cannot apply it: {error}. Skipping it would \
         make this node's data differ from that of the other nodes. Upgrade this node to the version \
         that the other nodes run, and start it again on the same working directory",
        entry.id()
    ))
}

/// The facts about a write that are still needed after the state machine has taken ownership of it.
struct CommandTraits {
    is_token_change: bool,
    /// The client that changes a token, if the format level records it.
    token_writer: Option<Writer>,
    /// Whether the write only renews the key's time to live if the value is unchanged.
    is_rewrite: bool,
    queue_step: Option<QueueStep>,
    is_for_prefix: bool,
    /// The key or the prefix whose values must be forgotten.
    forgotten: Option<String>,
}

impl CommandTraits {
    fn of(write: &Write) -> CommandTraits {
        let command = &write.command;
        CommandTraits {
            is_token_change: matches!(command, Command::Token(_)),
            token_writer: match (command, &write.attribution) {
                (Command::Token(_), Some(attribution)) => Some(attribution.writer.clone()),
                _ => None,
            },
            is_rewrite: matches!(command, Command::Renew(renewal) if renewal.is_rewrite()),
            queue_step: QueueStep::of(write),
            is_for_prefix: match command {
                Command::DeletePrefix { .. } | Command::ForgetPrefix { .. } => true,
                Command::Transaction(transaction) => transaction.deletes_prefix(),
                _ => false,
            },
            forgotten: match command {
                Command::Forget { key: name, .. } | Command::ForgetPrefix { prefix: name } => {
                    Some(name.clone())
                }
                _ => None,
            },
        }
    }
}

/// The revision and the outcome for the client of the entry at `index`. No outcome if the entry was skipped.
fn reply_to(index: Index, applied: Applied) -> (Index, Option<Outcome>) {
    match applied {
        Applied::Skipped => (index, None),
        Applied::Retry { revision, first } => (revision, Some(Outcome::Applied(*first))),
        applied => (index, Some(Outcome::Applied(applied))),
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Applies committed entries in order until the turn's budget is used up. The others follow in later
    /// turns.
    pub(super) fn apply_committed(&mut self, now: Millis) -> Result<(), StorageError> {
        let before = self.store.applied_index();
        if self.restoring.is_some() {
            self.look_ahead = None;
        } else if before < self.raft.commit_index() {
            self.apply_within_budget(now)?;
            self.maybe_end_shortage(now);
            self.update_shares();
            // The watchers have yet to get the changes of this turn.
            self.recent_changes.shrink_to(self.shares.bytes(Share::Changes), before);
            if self.store.applied_index() == before {
                self.look_further_ahead()?;
                self.leader(now).delay_expiries();
            } else {
                self.look_ahead = None;
            }
        }

        self.leadership.advance_to(self.raft.commit_index(), self.store.applied_index());
        Ok(())
    }

    fn apply_within_budget(&mut self, now: Millis) -> Result<(), StorageError> {
        // All that has waited for a long entry is served before the next one begins.
        if !self.store.is_settled() {
            self.apply_next(now)?;
            return Ok(());
        }

        let bytes_max = APPLY_BYTES_PER_TURN_MAX.min(self.shares.bytes(Share::Changes) / 2);
        let mut bytes = 0;
        while self.store.applied_index() < self.raft.commit_index()
            && bytes < bytes_max
            && !self.waits_for_snapshot()
        {
            let Some(work) = self.apply_next(now)? else { break };
            bytes += work.max(APPLY_BYTES_PER_ENTRY_MIN);
        }
        Ok(())
    }

    /// The maximum number of bytes of changes that one entry may record for watchers. Above this, they get a `reset`
    /// event instead. A command for a whole prefix may get a lower limit, because only its changes can be much larger
    /// than the entry's values.
    fn changes_bytes_max(&self, traits: &CommandTraits) -> usize {
        let bytes_max = self.recent_changes.bytes_max();
        if traits.is_for_prefix { bytes_max.min(self.shares.bytes(Share::Changes) / 2) } else { bytes_max }
    }

    /// Estimates how many bytes were written and read to apply the last entry, given its size and its outcome.
    fn work_done(&self, entry_bytes: usize, applied: &Applied) -> usize {
        let changed = self.store.changed().max(self.store.lease_changes().len());
        let written = entry_bytes
            .max(self.store.changes_bytes())
            .max(changed.saturating_mul(APPLY_BYTES_PER_CHANGED_KEY));
        written.saturating_add(applied.read_bytes() + self.store.scanned() * APPLY_BYTES_PER_SCANNED_KEY)
    }

    /// Applies one entry, and returns the bytes written and read for it. `None`: the entry needs another
    /// turn.
    fn apply_next(&mut self, now: Millis) -> Result<Option<usize>, StorageError> {
        let index = self.store.applied_index().next();
        let entry = self.raft.storage().entry(index)?;
        let bytes = entry.bytes().len();
        if entry.kind() != EntryKind::Command {
            apply_without_command(&mut self.store, entry)?;
            self.snapshots.on_applied(bytes);
            return Ok(Some(bytes));
        }

        let decoded = self.writes.decode_committed(entry.payload(), &self.store);
        let payload = decoded.map_err(|error| cannot_apply(entry, &error))?;
        self.raft.storage().release(entry);
        let id = payload.id;
        let traits = CommandTraits::of(&payload.write);
        let changes_tokens = traits.is_token_change || self.store.tokens().has_ended_by(payload.time);
        let old_tokens = if changes_tokens { Some(self.store.tokens().clone()) } else { None };
        self.store.set_changes_max(self.changes_bytes_max(&traits));
        let applied = self.store.apply_some(index, payload, self.keys_per_turn);
        self.leadership.follow_leases(&self.store);
        let Some(applied) = applied else { return Ok(None) };

        self.snapshots.on_applied(bytes);
        self.leadership.count_applied(bytes, &self.raft);
        let has_forgotten =
            traits.forgotten.is_some() && matches!(applied, Applied::Written | Applied::Deleted(_));
        if let Some(name) = &traits.forgotten
            && has_forgotten
        {
            let keys = if traits.is_for_prefix { Keys::Prefix(name) } else { Keys::One(name) };
            self.recent_changes.withhold(keys, index);
        }
        let work = self.work_done(bytes, &applied);
        if traits.is_rewrite && applied.has_renewed() {
            self.renewed.extend(self.store.lease_changes().iter().map(ToString::to_string));
        }

        if let Some(seq) = self.writes.own_seq(id) {
            if applied.has_renewed() {
                self.renewals.counts.logged += 1;
            }
            if let Some(step) = traits.queue_step {
                let take_client = || self.writes.take_client(seq);
                self.waits.on_applied(now, seq, step, &applied, take_client);
                // The key was free at once.
                if matches!(step, QueueStep::Join { .. }) && applied == Applied::Written {
                    self.waits.end(seq, Outcome::Applied(Applied::Written), index, &mut self.replies);
                }
            }
            let (revision, outcome) = reply_to(index, applied);
            self.writes.on_applied(seq, entry.payload(), outcome, revision, &mut self.replies);
        }
        self.after_command(now, entry.term());
        if has_forgotten {
            self.on_forgotten()?;
        }

        // After a restart without a majority, this node serves stale reads and its status by the tokens that
        // it has applied.
        if let Some(old_tokens) = old_tokens {
            self.raft.keep_committed(index)?;
            self.read_rights.on_change(index, &old_tokens, self.store.tokens());
            if index > self.committed_at_start {
                log_token_change(traits.token_writer.as_deref(), &old_tokens, &self.store);
            }
        }
        Ok(Some(work))
    }

    /// Follows up on a command of `term` that was just applied: updates the logical clock, records the changes for
    /// watches, and answers the clients whose wait for a lock has ended.
    fn after_command(&mut self, now: Millis, term: Term) {
        self.clock.on_applied(term, self.store.logical_time(), now);
        if term == self.raft.term() {
            self.leadership.on_command_of_term_applied();
        }

        let index = self.store.applied_index();
        if let Some(changes) = self.store.take_changes() {
            self.recent_changes.push(changes);
        }
        if let Some(range) = self.store.take_discarded_range() {
            self.recent_changes.push_gap(index, range);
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

        self.read_rights.on_change(after, self.store.tokens(), store.tokens());
        self.store.replace(store);
        self.look_ahead = None;
        self.update_shares();
        self.clock.on_installed(snapshot.last.term, self.store.logical_time(), now);
        self.recent_changes.clear(after);
        self.snapshots.on_restored();
        self.schedule_erasure_if_due();
        log::info!("loaded the leader's snapshot up to entry {}", snapshot.last);

        self.find_waits_again(now);
        if let Some(newest) = self.store.sessions().newest(self.raft.id()) {
            self.writes.on_restored(newest, after, &mut self.replies);
        }
    }
}
