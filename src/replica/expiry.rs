//! The leader's own entries: they remove expired keys, and record the time periodically.
//!
//! No client waits for these entries. The leader proposes them once and never retries them: the next leader
//! finds the expired keys itself. An entry names the revisions or leases that it removes. So an entry of a
//! deposed leader that still gets committed removes no key that was written or renewed since.

use crate::kv::command::Command;
use crate::kv::payload::Payload;
use crate::limits::{EXPIRIES_MAX, LEASE_HORIZON_MS};
use crate::raft::message::{Envelope, Message};
use crate::raft::storage::{NodeStorage, StorageError};
use crate::raft::types::Index;
use crate::replica::held_payload::HeldPayload;
use crate::replica::proposals::Proposal;
use crate::replica::replica::Replica;
use crate::util::time::{LogicalTime, Millis};

/// Most expiry entries that are proposed but not yet applied, so that mass expiry does not crowd out client
/// writes.
pub const EXPIRIES_IN_FLIGHT_MAX: usize = 16;
/// The same for stored outcomes. These must go as fast as all nodes together can write.
const OUTCOME_EXPIRIES_IN_FLIGHT_MAX: usize = 64;
/// While keys have a TTL and no lease, the leader logs the time at least this often, in milliseconds. After
/// all nodes were stopped, keys expire later by the downtime, plus at most this much.
pub const TIME_CHECKPOINT_MS: u64 = 60_000;
/// The same while all such keys have a lease. The renewals of a live holder reach the log before that.
const LEASE_CHECKPOINT_MS: u64 = LEASE_HORIZON_MS + TIME_CHECKPOINT_MS;
/// Milliseconds until a leader retries an internal entry for which it had no space.
pub const UPKEEP_PAUSE_MS: u64 = 100;

/// Times are rounded down to milliseconds, so a TTL may really start and end almost one millisecond later.
const ROUNDING_MS: u64 = 1;

/// A time in which the leader applied no entry, although some were committed. The other nodes probably stall too,
/// and renewals may wait there. So no key expires meanwhile, nor for as long again, up to an election timeout.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    /// The last entry that was applied before.
    applied: Index,
    began_at: Millis,
    /// The logical time at the beginning.
    time: LogicalTime,
    /// When keys expire again.
    until: Millis,
}

impl<S: NodeStorage> Replica<S> {
    /// The logical time on this node, for computing the remaining TTL of a key. On the leader it is the time
    /// that goes into the log; on other nodes it is a little less. It may go back a little, because each
    /// heartbeat sets it.
    #[must_use]
    pub fn logical_now(&self, now: Millis) -> LogicalTime {
        self.clock.read(now).max(self.store.logical_time())
    }

    /// Whether this node is the leader and has applied the first entry of its term. Only then may it log and
    /// send the time.
    pub(super) fn is_leading(&self) -> bool {
        self.raft.is_leader() && self.clock.term() == self.raft.term()
    }

    /// Starts leading once the first entry of this leader's term is applied.
    pub(super) fn maybe_start_leading(&mut self, now: Millis) {
        let term = self.raft.term();
        let applied_term = self.raft.storage().term(self.store.applied_index());
        let has_applied_in_term = applied_term == Some(term);
        let has_started = self.clock.term() >= term;
        if self.raft.is_leader() && has_applied_in_term && !has_started {
            let written = self.store.logical_time();
            self.clock.start_leading(term, written, now);
            self.leadership.logged_time = written;
            self.leadership.deadlines.start(self.clock.read(now));
            self.suspect_former_leader(now);
            // Followers hold their writes back until they have this time.
            self.raft.broadcast_heartbeat();
        }
    }

    /// Fills in the fields of heartbeats and their responses that Raft does not know: time, member health,
    /// memory limit.
    pub(super) fn complete_heartbeats(&self, now: Millis, messages: &mut [Envelope]) {
        for envelope in messages {
            if let Message::HeartbeatResponse { state_max, .. } = &mut envelope.message {
                *state_max = self.memory.map(|memory| memory.data_bytes_max);
            }
            if let Message::Heartbeat { time, troubles, .. } = &mut envelope.message {
                *troubles = self.troubles(now);
                if self.is_leading() {
                    *time = self.clock.read(now);
                }
            }
        }
    }

    /// Proposes the leader's own entries that are due. Called after the turn's client writes, so that a write
    /// that has arrived comes before the expiry of its key.
    pub(super) fn propose_leader_commands(&mut self, now: Millis) -> Result<(), StorageError> {
        if !self.may_propose_commands() || self.leadership.retry_at > now {
            return Ok(());
        }

        let time = self.clock.read(now);
        self.propose_outcome_expiries(now, time)?;
        if self.expiry_deadline() <= now {
            self.propose_expiries(now, time)?;
        } else if self.tick_deadline() <= now
            && let Some(index) = self.propose_command(now, time, Command::Tick)?
        {
            self.leadership.ticking = index;
        }
        Ok(())
    }

    pub(super) fn may_propose_commands(&self) -> bool {
        self.is_leading() && !self.raft.is_transferring()
    }

    /// Proposes several entries at once: even on a slow disk, keys must be removed as fast as they expire.
    fn propose_expiries(&mut self, now: Millis, time: LogicalTime) -> Result<(), StorageError> {
        let mut decided_to = time.min(self.leadership.renewals.undecided_since());
        if let Some(stall) = self.current_stall(now) {
            decided_to = decided_to.min(stall.time);
        }
        let expired_by = LogicalTime(decided_to.0.saturating_sub(ROUNDING_MS));
        // Each kind of key gets half of the entries, if both need them.
        let has_expired_leases = self.leadership.deadlines.next().is_some_and(|at| at <= expired_by);
        let entries_max =
            if has_expired_leases { EXPIRIES_IN_FLIGHT_MAX / 2 } else { EXPIRIES_IN_FLIGHT_MAX };
        let expired = self.store.expired(expired_by, EXPIRIES_MAX * entries_max);
        for keys in expired.chunks(EXPIRIES_MAX) {
            let command = Command::Expire { keys: keys.to_vec() };
            let Some(index) = self.propose_command(now, time, command)? else { return Ok(()) };
            self.leadership.expiring = Some(index);
        }

        for _ in expired.len().div_ceil(EXPIRIES_MAX)..EXPIRIES_IN_FLIGHT_MAX {
            let keys = self.leadership.deadlines.expired(&self.store, expired_by);
            if keys.is_empty() {
                break;
            }
            let command = Command::ExpireLeases { keys: keys.clone() };
            let Some(index) = self.propose_command(now, time, command)? else { break };
            self.leadership.expiring = Some(index);
            self.leadership.deadlines.mark_expiring(&keys);
        }
        Ok(())
    }

    /// Lets stored outcomes expire if a voter lacks the memory for them.
    fn propose_outcome_expiries(&mut self, now: Millis, time: LogicalTime) -> Result<(), StorageError> {
        if self.leadership.expiring_outcomes > self.store.applied_index() {
            return Ok(());
        }
        let Some(limit) = self.exceeded_outcomes_limit(now) else { return Ok(()) };

        // An eighth more, so that not every write needs such an entry.
        let surplus =
            self.store.surplus_outcomes(limit - limit / 8, EXPIRIES_MAX * OUTCOME_EXPIRIES_IN_FLIGHT_MAX);
        for keys in surplus.chunks(EXPIRIES_MAX) {
            let Some(index) = self.propose_command(now, time, Command::Expire { keys: keys.to_vec() })?
            else {
                break;
            };
            self.leadership.expiring_outcomes = index;
        }
        Ok(())
    }

    /// Records that this turn has completed no entry. A series of stalls must not keep all keys forever, so each
    /// entry begins a new one.
    pub(super) fn delay_expiries(&mut self, now: Millis) {
        let applied = self.store.applied_index();
        let mut stall = match self.leadership.stall {
            Some(stall) if stall.applied == applied => stall,
            Some(stall) if now < stall.until => return,
            _ => Stall { applied, began_at: now, time: self.clock.read(now), until: now },
        };
        stall.until = now.after((now - stall.began_at).min(self.raft.election_timeout_ms()));
        self.leadership.stall = Some(stall);
    }

    fn current_stall(&self, now: Millis) -> Option<Stall> {
        self.leadership.stall.filter(|stall| stall.applied == self.store.applied_index() || now < stall.until)
    }

    /// Proposes one of the leader's own commands. `None`: it must be tried again later.
    pub(super) fn propose_command(
        &mut self,
        now: Millis,
        time: LogicalTime,
        command: Command,
    ) -> Result<Option<Index>, StorageError> {
        let payload = Payload { id: self.writes.id_of(0), time, write: command.into() }.encode();
        let proposal = self.propose(&mut HeldPayload::Own(payload), time)?;
        if let Proposal::Appended(index) = proposal {
            return Ok(Some(index));
        }

        self.leadership.retry_at = now.after(UPKEEP_PAUSE_MS);
        Ok(None)
    }

    /// When [`Replica::propose_leader_commands`] is next due. Never on a follower.
    pub(super) fn leader_commands_deadline(&self) -> Millis {
        if !self.may_propose_commands() {
            return Millis::NEVER;
        }
        let due_at = self.expiry_deadline().min(self.tick_deadline());
        due_at.max(self.leadership.retry_at)
    }

    /// When the next key has certainly expired.
    fn expiry_deadline(&self) -> Millis {
        if let Some(index) = self.leadership.expiring
            && index > self.store.applied_index()
        {
            return Millis::NEVER;
        }

        let expiries = [self.store.next_expiry(), self.leadership.deadlines.next()];
        let Some(expiry) = expiries.into_iter().flatten().min() else { return Millis::NEVER };
        let expired_at = expiry.after(ROUNDING_MS);
        // A renewal that has come in time may be for this key.
        if expired_at > self.leadership.renewals.undecided_since() {
            return Millis::NEVER;
        }
        match self.leadership.stall {
            Some(stall) if expired_at <= stall.time => self.clock.when(expired_at),
            Some(stall) if stall.applied == self.store.applied_index() => Millis::NEVER,
            Some(stall) => self.clock.when(expired_at).max(stall.until),
            None => self.clock.when(expired_at),
        }
    }

    /// When an entry without any other effect is due. A waiter may need one to pass. And the time must be in
    /// the log, so that a cluster knows the age of its keys after a full stop.
    fn tick_deadline(&self) -> Millis {
        if self.store.has_due_lines() && self.leadership.ticking <= self.store.applied_index() {
            return Millis(0);
        }

        let interval_ms = if self.store.next_expiry().is_some() {
            TIME_CHECKPOINT_MS
        } else if self.store.lease_count() > 0 {
            LEASE_CHECKPOINT_MS
        } else {
            return Millis::NEVER;
        };
        self.clock.when(self.leadership.logged_time.after(interval_ms))
    }
}
