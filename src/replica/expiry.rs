//! What a leader orders of its own accord: the end of keys whose life is over, and now and then the time.
//!
//! Nobody waits for these entries. They are proposed once, on the leader, and never offered again: when its leadership
//! ends, the next leader looks for itself. An entry of a deposed leader that is committed all the same names the writes
//! that it ends, so it ends nothing that was written again since.

use crate::kv::command::Command;
use crate::kv::payload::Payload;
use crate::limits::{EXPIRIES_IN_FLIGHT_MAX, EXPIRIES_MAX, TIME_CHECKPOINT_MS, UPKEEP_PAUSE_MS};
use crate::raft::message::{Envelope, Message};
use crate::raft::storage::{NodeStorage, StorageError};
use crate::raft::types::Index;
use crate::replica::proposals::Proposal;
use crate::replica::replica::Replica;
use crate::util::time::{LogicalTime, Millis};

/// Times are rounded down to milliseconds, so a life may have begun, and end, almost one later than it says.
const ROUNDING_MS: u64 = 1;

impl<S: NodeStorage> Replica<S> {
    /// What the logical time is on this node: on the leader what it writes into the log, elsewhere a little less. It
    /// may go back a little: each message of the leader sets it. Meant for telling how much of a key's life is left.
    #[must_use]
    pub fn logical_now(&self, now: Millis) -> LogicalTime {
        self.clock.read(now).max(self.store.logical_time())
    }

    /// Whether this node is a leader that has taken office: one that may write the time down and tell the others.
    pub(super) fn is_leading(&self) -> bool {
        self.raft.is_leader() && self.clock.term() == self.raft.term()
    }

    /// A leader takes office once the entry that opened its term is applied.
    pub(super) fn maybe_start_leading(&mut self, now: Millis) {
        let term = self.raft.term();
        let applied_term = self.raft.storage().term(self.store.applied_index());
        if self.raft.is_leader() && applied_term == Some(term) && self.clock.term() < term {
            let written = self.store.logical_time();
            self.clock.start_leading(term, written, now);
            self.leadership.written = written;
        }
    }

    /// Writes what the protocol does not know into the heartbeats and their answers among these messages.
    pub(super) fn complete_heartbeats(&self, now: Millis, messages: &mut [Envelope]) {
        for envelope in messages {
            if let Message::HeartbeatResponse { state_max, .. } = &mut envelope.message {
                *state_max = self.state_bytes_max;
            }
            let Message::Heartbeat { time, troubles, .. } = &mut envelope.message else { continue };
            *troubles = self.troubles(now);
            if self.is_leading() {
                *time = self.clock.read(now);
            }
        }
    }

    /// Proposes what is due. Called after the clients' writes of the turn: a renewal that has come is in time.
    pub(super) fn propose_upkeep(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.upkeep_deadline() > now {
            return Ok(());
        }
        let time = self.clock.read(now);
        if self.expiry_deadline() > now {
            self.propose_command(now, time, Command::Tick)?;
            return Ok(());
        }
        let over = LogicalTime(time.0.saturating_sub(ROUNDING_MS));
        // Several at once: however slow the disk is, keys must not come due faster than they are removed.
        let keys = self.store.expired(over, EXPIRIES_MAX * EXPIRIES_IN_FLIGHT_MAX);
        for keys in keys.chunks(EXPIRIES_MAX) {
            let Some(index) = self.propose_command(now, time, Command::Expire { keys: keys.to_vec() })?
            else {
                break;
            };
            self.leadership.expiring = Some(index);
        }
        Ok(())
    }

    /// Proposes a command of the leader itself. `None`: it has to wait.
    fn propose_command(
        &mut self,
        now: Millis,
        time: LogicalTime,
        command: Command,
    ) -> Result<Option<Index>, StorageError> {
        let mut payload = Payload { id: self.writes.id_of_leader(), time, write: command.into() }.encode();
        if let Proposal::Appended(index) = self.propose(&mut payload, time)? {
            return Ok(Some(index));
        }
        self.leadership.rest_until = now.after(UPKEEP_PAUSE_MS);
        Ok(None)
    }

    /// When [`Replica::propose_upkeep`] has something to do. Never on a node that is no leader.
    pub(super) fn upkeep_deadline(&self) -> Millis {
        if !self.is_leading() || self.raft.is_transferring() {
            return Millis::NEVER;
        }
        self.expiry_deadline().min(self.checkpoint_deadline()).max(self.leadership.rest_until)
    }

    /// When the next key's life is over for certain.
    fn expiry_deadline(&self) -> Millis {
        let is_waiting = self.leadership.expiring.is_some_and(|index| index > self.store.applied_index());
        match self.store.next_expiry() {
            Some(expiry) if !is_waiting => self.clock.when(expiry.after(ROUNDING_MS)),
            _ => Millis::NEVER,
        }
    }

    /// When the log must be told the time, so that a cluster that is stopped knows how old its keys are.
    fn checkpoint_deadline(&self) -> Millis {
        if self.store.next_expiry().is_some() {
            self.clock.when(self.leadership.written.after(TIME_CHECKPOINT_MS))
        } else {
            Millis::NEVER
        }
    }
}
