//! How writes get into the log: the leader proposes them, and every other node forwards them to the leader.

use crate::kv::command::{Command, Write};
use crate::kv::payload::{
    Payload, deadline_of, id_of, idempotency_key_of, is_acquisition, stamp, stamp_wall_clock,
};
use crate::limits::memory::Share;
use crate::limits::{SMALL_WRITE_BYTES_MAX, STANDSTILL_MS};
use crate::raft::message::Message;
use crate::raft::raft::ProposeError;
use crate::raft::storage::{NodeStorage, Purpose, StorageError};
use crate::raft::types::{EntryId, Index, NodeId};
use crate::replica::held_payload::{HeldPayload, LARGE_PAYLOAD_BYTES_MIN};
use crate::replica::io::{NotApplied, Outcome};
use crate::replica::lines::waiter_bytes;
use crate::replica::memory::Fit;
use crate::replica::needs_space::grows;
use crate::replica::replica::Replica;
use crate::replica::writes::{line_full_placeholder, placeholder};
use crate::util::time::{LogicalTime, Millis};

/// The result of an attempt to append a payload.
pub(super) enum Proposal {
    Appended(Index),
    /// This node must not append now; the payload waits.
    NotNow,
    DiskFull,
}

impl<S: NodeStorage> Replica<S> {
    /// Sets the time for the attributions of the writes that this node proposes, in seconds since 1970.
    pub fn set_wall_clock(&mut self, time_s: u64) {
        self.wall_clock_s = time_s;
    }

    /// Accepts writes that another node has forwarded. A follower drops them, because forwarding them again
    /// could create a loop. Their origin offers them again to the next leader that it learns of.
    pub(super) fn on_forward(&mut self, now: Millis, from: NodeId, payloads: Vec<Vec<u8>>) {
        if !self.raft.is_leader() || !self.raft.has_peer(from) || self.is_cluster_given_up() {
            return;
        }

        self.raft.handle_forwarded_request(now, from);
        for payload in payloads {
            // The other nodes hold large writes back, unless they run an older release.
            let (held_bytes, _) = self.leadership.in_flight();
            if payload.len() > SMALL_WRITE_BYTES_MAX && held_bytes > self.shares.bytes(Share::Writes) {
                continue;
            }

            // Checked here because an entry that cannot be decoded would stop every node that applies it.
            match Payload::decode(&payload) {
                Ok(Payload { id, .. }) if id.seq == 0 => {
                    log::warn!("dropping a command from {from} that only the leader may issue");
                }
                Ok(Payload { id, .. }) if id.origin != from => {
                    log::warn!("dropping a write that {from} sent in the name of {}", id.origin);
                }
                Ok(Payload { id, .. }) if self.store.sessions().is_newer(id) => {
                    self.leadership.accept(id, payload);
                }
                Ok(_) => {}
                Err(error) => log::warn!("dropping a write from {from}: {error}"),
            }
        }
    }

    /// Proposes waiting writes, alternating between forwarded and own ones, up to the limit for uncommitted
    /// bytes.
    ///
    /// A new leader first waits until all entries of earlier terms are committed and applied. So the
    /// uncommitted log stays bounded over any number of elections, and the leader's time is not earlier than
    /// any time in the log.
    pub(super) fn propose_waiting(&mut self, now: Millis) -> Result<(), StorageError> {
        let time = self.clock.read(now);
        while self.is_leading() && !self.raft.is_transferring() {
            self.propose_placeholders(now, time)?;

            if self.leadership.is_own_write_first {
                self.propose_own(now, time)?;
                if self.leadership.is_own_write_first {
                    break;
                }
            }
            let handled_forwarded = self.propose_forwarded(now, time)?;
            // A write that waits for the log to be applied must not be overtaken without end.
            if !handled_forwarded && self.leadership.has_held() {
                break;
            }

            let handled_own = self.propose_own(now, time)?;
            if handled_own {
                continue;
            }
            let is_own_blocked = self.writes.next_to_offer(now).is_some();
            if is_own_blocked || !handled_forwarded {
                break;
            }
        }
        Ok(())
    }

    /// Handles the next forwarded write. Returns whether one left the queue: it was appended, refused or
    /// dropped.
    fn propose_forwarded(&mut self, now: Millis, time: LogicalTime) -> Result<bool, StorageError> {
        let Some(payload) = self.leadership.take_held() else { return Ok(false) };
        if let Some(deadline) = deadline_of(&payload)
            && time - deadline > STANDSTILL_MS
        {
            // The network or a node stalled. The client has given up, and other clients may have written
            // newer values.
            return Ok(true);
        }

        let mut payload = HeldPayload::Own(payload);
        match self.propose_write(now, &mut payload, time)? {
            Proposal::Appended(_) => {}
            // `refuse` only records the ID. `propose_placeholders` appends the entry that tells the origin.
            Proposal::DiskFull => self.leadership.refuse(&payload),
            Proposal::NotNow => {
                self.leadership.put_back(std::mem::take(payload.to_mut()));
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Handles the next write of this node's own clients. Returns whether one was appended or refused.
    fn propose_own(&mut self, now: Millis, time: LogicalTime) -> Result<bool, StorageError> {
        self.leadership.is_own_write_first = false;
        let Some(seq) = self.writes.next_to_offer(now) else { return Ok(false) };
        let mut payload = std::mem::take(self.writes.payload_mut(seq));
        let proposal = self.propose_write(now, &mut payload, time)?;
        *self.writes.payload_mut(seq) = payload;

        match proposal {
            Proposal::Appended(_) => self.writes.mark_offered(seq),
            Proposal::DiskFull if self.writes.may_be_in_log(seq) => {
                self.leadership.refuse(self.writes.payload_mut(seq));
                self.writes.mark_offered(seq);
            }
            Proposal::DiskFull => self.refuse_offer(seq, NotApplied::DiskFull),
            Proposal::NotNow => {
                self.leadership.is_own_write_first = true;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Appends a client's write. If the write grows the data and a voter has no memory for it, appends a
    /// placeholder instead: an empty transaction with the ID of the write.
    ///
    /// Once the placeholder is applied, the write can never take effect, even if it is in an earlier leader's
    /// log. The origin of the write then reports the refusal to its client.
    fn propose_write(
        &mut self,
        now: Millis,
        payload: &mut HeldPayload,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        if self.level_for(payload) > self.level() {
            return self.propose_at_new_level(now, payload, time);
        }

        let is_near_limit = self.is_near_memory_limit(now, payload.len());
        if is_near_limit && let Ok(Payload { write, .. }) = Payload::decode(payload) {
            let fit = if self.grows(&write) {
                self.judge_growth(now, &write.command)
            } else if self.is_retry(&write) {
                Fit::Yes
            } else {
                self.judge_replacement(now, &write.command)
            };
            match fit {
                Fit::Yes => {}
                Fit::Undecided => return Ok(Proposal::NotNow),
                Fit::No => return self.propose_instead(payload, placeholder(NotApplied::OutOfMemory), time),
            }
        }
        if is_acquisition(payload) {
            return self.propose_acquisition(payload, time);
        }
        self.propose(payload, time)
    }

    /// Appends an acquisition, or a placeholder if its client may not have another waiter.
    fn propose_acquisition(
        &mut self,
        payload: &mut HeldPayload,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        let Payload { write, .. } = Payload::decode(payload).expect("it was checked on arrival");
        match self.judge_waiter(&write) {
            Fit::Yes => {}
            Fit::Undecided => return Ok(Proposal::NotNow),
            Fit::No => return self.propose_instead(payload, line_full_placeholder(), time),
        }

        let proposal = self.propose(payload, time)?;
        if let Proposal::Appended(index) = proposal {
            self.leadership.joining.add(index, waiter_bytes(&write) as usize);
        }
        Ok(proposal)
    }

    /// Appends a placeholder with the ID of the refused write.
    fn propose_instead(
        &mut self,
        refused: &[u8],
        placeholder: Command,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        let payload = Payload { id: id_of(refused), time, write: placeholder.into() }.encode();
        self.propose(&mut HeldPayload::Own(payload), time)
    }

    /// Appends one placeholder per origin, for its newest write that did not fit on the disk. Does nothing
    /// while another voter with space can take over as leader.
    ///
    /// Such a write may be in an earlier leader's log, so it cannot simply be refused. Once the placeholder
    /// is applied, neither that write nor an earlier waiting one of its origin can take effect, and the
    /// origin reports the refusal.
    fn propose_placeholders(&mut self, now: Millis, time: LogicalTime) -> Result<(), StorageError> {
        if self.leadership.refused.is_empty() || self.raft.may_transfer_for_space(now) {
            return Ok(());
        }

        let refused = std::mem::take(&mut self.leadership.refused);
        for id in refused.into_values() {
            let write = placeholder(NotApplied::DiskFull).into();
            let mut refusal = HeldPayload::Own(Payload { id, time, write }.encode());
            self.propose(&mut refusal, time)?;
        }
        Ok(())
    }

    fn refuse_offer(&mut self, seq: u64, reason: NotApplied) {
        if let Some(ticket) = self.writes.refuse_offer(seq) {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    /// On the leader: stamps a payload with the times and appends it. A full disk accepts only payloads that
    /// do not grow the data.
    pub(super) fn propose(
        &mut self,
        payload: &mut HeldPayload,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        if let Some(command) = self.drop_before(payload) {
            let drop = Payload { id: self.writes.id_of(0), time, write: command.into() }.encode();
            if let Proposal::Appended(index) = self.propose(&mut HeldPayload::Own(drop), time)? {
                self.leadership.dropping = index;
            }
        }
        if !self.may_append(payload.len()) {
            return Ok(Proposal::NotNow);
        }

        stamp(payload.to_mut(), time);
        stamp_wall_clock(payload.to_mut(), self.wall_clock_s);
        let mut result = self.append(payload, Purpose::Growth);
        if matches!(result, Err(ProposeError::DiskFull))
            && let Ok(Payload { write, .. }) = Payload::decode(payload)
            && !self.grows(&write)
        {
            result = self.append(payload, Purpose::Essential);
        }

        match result {
            Ok(EntryId { index, .. }) => {
                self.leadership.on_proposed(index, payload.len(), time);
                let key = idempotency_key_of(payload);
                if !key.is_empty() {
                    self.leadership.idempotency_keys.push_back((index, key.into()));
                }
                Ok(Proposal::Appended(index))
            }
            Err(ProposeError::NotLeader | ProposeError::Transferring) => Ok(Proposal::NotNow),
            Err(ProposeError::DiskFull) => Ok(Proposal::DiskFull),
            Err(ProposeError::Storage(error)) => Err(error),
        }
    }

    /// Whether the uncommitted entries leave memory for a payload of this size.
    pub(super) fn may_append(&self, bytes: usize) -> bool {
        let is_share_used = self.leadership.uncommitted.bytes() > self.shares.bytes(Share::Writes) / 2;
        !is_share_used && self.leadership.has_capacity(bytes)
    }

    fn append(&mut self, payload: &mut HeldPayload, purpose: Purpose) -> Result<EntryId, ProposeError> {
        if payload.len() < LARGE_PAYLOAD_BYTES_MIN {
            return self.raft.propose(payload, purpose);
        }

        let entry = self.raft.propose_large(payload.to_mut(), purpose)?;
        let id = entry.last();
        *payload = HeldPayload::InEntry(entry);
        Ok(id)
    }

    /// Forwards the waiting writes to the leader.
    ///
    /// This node learns the outcome of a write only by storing and applying its entry. So a write that does
    /// not fit on this node's disk is refused, or keeps waiting if it may already be in some log. The space
    /// is checked only for the first write of each `Forward` message: if that write fits, the others in the
    /// message are sent without a check.
    pub(super) fn forward_waiting(&mut self, now: Millis, leader: NodeId) -> Result<(), StorageError> {
        loop {
            self.refuse_until_one_fits(now)?;

            // Without the leader's time, a write would have no deadline, and could take effect much later.
            let Some(time) = self.clock.read_if_heard(self.raft.term(), now) else { return Ok(()) };
            let payloads = self.writes.take_forward(now, time);
            if payloads.is_empty() {
                return Ok(());
            }
            self.raft.send(leader, Message::Forward { payloads });
        }
    }

    /// While this node's disk is short of space, refuses the next writes up to the first that it could store.
    fn refuse_until_one_fits(&mut self, now: Millis) -> Result<(), StorageError> {
        while self.raft.falls_behind() || self.raft.storage().is_full() {
            let Some(seq) = self.writes.next_to_offer(now) else { break };
            let bytes = self.writes.payload_mut(seq).len();
            let fits = self.raft.could_store(bytes)?;
            if fits {
                break;
            }
            self.refuse_offer(seq, NotApplied::Behind);
        }
        Ok(())
    }

    /// Whether the write grows the data while this node's disk is full, or that of a leader without a
    /// successor. This node's disk matters because the node learns the outcome only by storing and applying
    /// the entry.
    pub(super) fn has_no_space_for(&self, now: Millis, write: &Write) -> bool {
        if self.raft.storage().is_full() {
            return self.grows(write);
        }

        let is_leader_stuck = self.raft.leader_is_full() && !self.has_successor(now);
        is_leader_stuck && self.grows(write)
    }

    /// Whether a healthy voter can take over from the leader.
    fn has_successor(&self, now: Millis) -> bool {
        let troubles = self.troubles(now);
        let mut others = self.raft.configuration().voters().filter(|id| Some(*id) != self.raft.leader());
        others.any(|id| troubles.iter().all(|trouble| trouble.id != id))
    }

    /// See [`grows`]. A retry with the same idempotency key does not count as growth if this node has applied
    /// the first attempt, or has proposed it as the current leader. If such a retry were refused, the client
    /// would wrongly conclude that nothing was written. A follower does not recognize the retry until it has
    /// applied the first attempt.
    fn grows(&self, write: &Write) -> bool {
        !self.is_retry(write) && grows(&self.store, write)
    }

    /// Whether an earlier attempt of this write is applied, or proposed by this leader.
    pub(super) fn is_retry(&self, write: &Write) -> bool {
        write.idempotency_key.as_ref().is_some_and(|key| self.store.remembers(key) || self.is_proposed(key))
    }

    /// Whether this leader has proposed a write with this idempotency key that is not applied yet.
    pub(super) fn is_proposed(&self, key: &str) -> bool {
        self.leadership.idempotency_keys.iter().any(|(_, proposed)| **proposed == *key.as_bytes())
    }
}
