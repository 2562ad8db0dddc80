//! The leader removes expired keys and stored outcomes, and records the time periodically.
//!
//! An entry names the revisions, the deadline or the leases that it removes. So an entry of a deposed leader that still
//! gets committed removes no key that has got a new time to live since.

use crate::common::limits::{EXPIRIES_MAX, LEASE_HORIZON_MS};
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::kv::command::Command;
use crate::node::kv::store::Store;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::Index;
use crate::node::replica::clock::Clock;
use crate::node::replica::leader::own_entries::OwnEntry;
use crate::node::replica::leader::{Leader, Leadership};
use crate::node::replica::shares::outcomes_bytes_max;

/// The maximum number of expiry entries that are proposed but not yet applied, so that mass expiry does not crowd out
/// client writes.
pub const EXPIRIES_IN_FLIGHT_MAX: usize = 16;
/// The maximum number of unapplied entries that expire the write results stored for retries. The limit is high because
/// those results must be removed as fast as all nodes together can add them.
const OUTCOME_EXPIRIES_IN_FLIGHT_MAX: usize = 64;
/// While keys have a TTL and no lease, the leader logs the time at least this often, in milliseconds. After
/// all nodes were stopped, keys expire later by the downtime, plus at most this much.
pub const TIME_CHECKPOINT_MS: u64 = 60_000;
/// The interval at which the leader logs the time while all keys with a TTL have a lease, in milliseconds. While a
/// client keeps renewing a key, no such entry is needed, because its renewals log the time more often.
const LEASE_CHECKPOINT_MS: u64 = LEASE_HORIZON_MS + TIME_CHECKPOINT_MS;

/// The margin that is added to an expiry time. Times are rounded down to milliseconds, so a TTL may really
/// start and end almost one millisecond later.
const ROUNDING_MS: u64 = 1;

/// A period in which the leader applied no entry, although some were committed. The other nodes probably stall too,
/// and may be holding up renewals. So expiry is suspended during the stall, and afterwards for the same length of
/// time, but at most for an election timeout.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    /// The last entry that was applied before the stall.
    applied: Index,
    began_at: Millis,
    /// The logical time at which the stall began.
    time: LogicalTime,
    /// When keys may expire again.
    until: Millis,
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Records when the oldest waiting write arrived, so that keys which expire after that time are removed
    /// only after the write. `own_arrival` is the arrival of the oldest write of this node's clients.
    pub(in crate::node::replica) fn note_waiting_writes(&mut self, own_arrival: Option<Millis>) {
        let arrivals = [own_arrival, self.leadership.forwarded.oldest_arrival()];
        let waited_ms = arrivals.into_iter().flatten().min().map(|arrived_at| self.now - arrived_at);
        self.leadership.writes_wait_since = waited_ms.map(|ms| LogicalTime(self.time().0.saturating_sub(ms)));
    }

    /// Proposes the expiries that are due, or else an entry that only records the time, if that is due.
    pub(in crate::node::replica) fn propose_expiries(&mut self) -> Result<(), StorageError> {
        if self.is_paused() {
            return Ok(());
        }

        self.propose_outcome_expiries()?;
        if self.leadership.expiry_deadline(self.store, self.clock) <= self.now {
            self.propose_key_expiries()?;
        } else if self.leadership.tick_deadline(self.store, self.clock) <= self.now {
            self.append_or_pause(OwnEntry::Tick, Command::Tick)?;
        }
        Ok(())
    }

    /// Proposes the removal of expired keys, in several entries at once: even on a slow disk, keys must be
    /// removed as fast as they expire.
    fn propose_key_expiries(&mut self) -> Result<(), StorageError> {
        let mut decided_to = self.time().min(self.leadership.undecided_since());
        if let Some(stall) = self.current_stall() {
            decided_to = decided_to.min(stall.time);
        }
        let expired_by = LogicalTime(decided_to.0.saturating_sub(ROUNDING_MS));
        // Each kind of key gets half of the entries, if both need them.
        let has_expired_leases = self.leadership.deadlines.next().is_some_and(|at| at <= expired_by);
        let entries_max =
            if has_expired_leases { EXPIRIES_IN_FLIGHT_MAX / 2 } else { EXPIRIES_IN_FLIGHT_MAX };
        let expired = self.store.expired(expired_by, EXPIRIES_MAX * entries_max);
        for keys in expired.chunks(EXPIRIES_MAX) {
            let command = Command::Expire { keys: keys.to_vec(), due_by: Some(expired_by) };
            let is_appended = self.append_or_pause(OwnEntry::ExpireKeys, command)?;
            if !is_appended {
                return Ok(());
            }
        }

        for _ in expired.len().div_ceil(EXPIRIES_MAX)..EXPIRIES_IN_FLIGHT_MAX {
            let keys = self.leadership.deadlines.expired(self.store, expired_by);
            if keys.is_empty() {
                break;
            }
            let command = Command::ExpireLeases { keys: keys.clone() };
            let is_appended = self.append_or_pause(OwnEntry::ExpireKeys, command)?;
            if !is_appended {
                break;
            }
            self.leadership.deadlines.mark_expiring(&keys);
        }
        Ok(())
    }

    /// Proposes to drop write results that are stored for retries, if a voter lacks the memory for them.
    fn propose_outcome_expiries(&mut self) -> Result<(), StorageError> {
        if self.is_pending(OwnEntry::ExpireOutcomes) {
            return Ok(());
        }
        let affordable = outcomes_bytes_max(self.store, self.lowest_limit().unwrap_or(u64::MAX));
        let limit = affordable.min(self.store.outcome_limits().memory_bytes_max);
        if self.store.outcomes_bytes() <= limit {
            return Ok(());
        }

        // An eighth more, so that not every write needs such an entry.
        let outcomes =
            self.store.outcomes_to_expire(limit - limit / 8, EXPIRIES_MAX * OUTCOME_EXPIRIES_IN_FLIGHT_MAX);
        for chunk in outcomes.chunks(EXPIRIES_MAX) {
            let outcomes = chunk.iter().map(|&(key, revision)| (key.to_owned(), revision)).collect();
            let is_appended =
                self.append_or_pause(OwnEntry::ExpireOutcomes, Command::ExpireOutcomes { outcomes })?;
            if !is_appended {
                break;
            }
            self.leadership.pending_outcomes.add_expiry(self.raft.last_index(), chunk);
        }
        Ok(())
    }

    /// Suspends the expiry of keys, because the state machine has completed no entry in this turn, and renewals may be
    /// held up. A stall at a later entry does not prolong this suspension, so that a series of stalls cannot keep all
    /// keys forever.
    pub(in crate::node::replica) fn delay_expiries(&mut self) {
        let applied = self.store.applied_index();
        let mut stall = match self.leadership.stall {
            Some(stall) if stall.applied == applied => stall,
            Some(stall) if self.now < stall.until => return,
            _ => Stall { applied, began_at: self.now, time: self.time(), until: self.now },
        };
        stall.until = self.now.after((self.now - stall.began_at).min(self.raft.election_timeout_ms()));
        self.leadership.stall = Some(stall);
    }

    fn current_stall(&self) -> Option<Stall> {
        self.leadership
            .stall
            .filter(|stall| stall.applied == self.store.applied_index() || self.now < stall.until)
    }
}

impl Leadership {
    /// When [`Leader::propose_expiries`] is next due.
    pub(in crate::node::replica) fn next_deadline(&self, store: &Store, clock: &Clock) -> Millis {
        let due_at = self.expiry_deadline(store, clock).min(self.tick_deadline(store, clock));
        due_at.max(self.own_entries.paused_until())
    }

    /// The arrival time of the oldest renewal or write that still waits. The maximum time if there is none.
    fn undecided_since(&self) -> LogicalTime {
        let renewals_since = self.renewals.undecided_since();
        self.writes_wait_since.map_or(renewals_since, |since| since.min(renewals_since))
    }

    /// When the next key has certainly expired.
    fn expiry_deadline(&self, store: &Store, clock: &Clock) -> Millis {
        if self.own_entries.is_pending(OwnEntry::ExpireKeys, store.applied_index()) {
            return Millis::NEVER;
        }

        let expiries = [store.next_expiry(), self.deadlines.next()];
        let Some(expiry) = expiries.into_iter().flatten().min() else { return Millis::NEVER };
        let expired_at = expiry.after(ROUNDING_MS);
        // A renewal or a write that has come in time may be for this key.
        if expired_at > self.undecided_since() {
            return Millis::NEVER;
        }
        match self.stall {
            Some(stall) if expired_at <= stall.time => clock.when(expired_at),
            Some(stall) if stall.applied == store.applied_index() => Millis::NEVER,
            Some(stall) => clock.when(expired_at).max(stall.until),
            None => clock.when(expired_at),
        }
    }

    /// When the leader must next append a `Tick`, an entry that only records the time. It has three uses: a client that
    /// waits for a lock may need an entry to be granted it, an old value or a token goes with the first entry after its
    /// deadline, and after all nodes were stopped, only the time in the log tells the age of keys and tokens.
    fn tick_deadline(&self, store: &Store, clock: &Clock) -> Millis {
        let is_pending = || self.own_entries.is_pending(OwnEntry::Tick, store.applied_index());
        if store.has_due_queues() && !is_pending() {
            return Millis(0);
        }

        let deadline =
            [store.versions().next_deadline(), store.tokens().next_end()].into_iter().flatten().min();
        let interval_ms = if store.next_expiry().is_some() || deadline.is_some() {
            TIME_CHECKPOINT_MS
        } else if store.lease_count() > 0 {
            LEASE_CHECKPOINT_MS
        } else {
            return Millis::NEVER;
        };
        let mut due = self.logged_time.after(interval_ms);
        if let Some(deadline) = deadline
            && !is_pending()
        {
            due = due.min(deadline.after(ROUNDING_MS));
        }
        clock.when(due)
    }
}
