//! Appends commands to the log: admitted writes, the placeholders that stand for rejected writes, and the entries that
//! the leader adds by itself.

use crate::common::limits::memory::Share;
use crate::common::util::time::LogicalTime;
use crate::node::kv::command::{Command, Rejection, Write};
use crate::node::kv::payload::{Payload, stamp, stamp_wall_clock};
use crate::node::kv::session::WriteId;
use crate::node::raft::raft::ProposeError;
use crate::node::raft::storage::{NodeStorage, Purpose, StorageError};
use crate::node::raft::types::{EntryId, Index};
use crate::node::replica::encoded_write::{EncodedWrite, LARGE_PAYLOAD_BYTES_MIN, PayloadBytes, WriteKind};
use crate::node::replica::leader::admission::AdmissionDecision;
use crate::node::replica::leader::reserve::is_majority_full;
use crate::node::replica::leader::{Leader, Leadership};
use crate::node::replica::needs_space::is_small_lock;

/// The maximum number of payload bytes that a leader has proposed but not committed. Above this, proposals wait, so
/// that a leader without a quorum does not fill its log. One proposal is always allowed.
pub const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// The result of an attempt to append a write.
pub(in crate::node::replica) enum Proposal {
    /// The write was appended at this index. For a rejected write, the entry is a placeholder that reports the
    /// rejection.
    Appended(Index),
    Discarded,
    /// The write must be proposed again in a later turn.
    NotNow,
    DiskFull,
}

impl Leadership {
    /// Records that the disk had no space for this write: see [`Leader::reject_writes_without_space`].
    pub(in crate::node::replica) fn on_disk_full(&mut self, id: WriteId) {
        self.without_space.insert(id.origin, id);
    }

    /// Whether another payload of this size may be proposed. Always true when everything is committed.
    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        self.uncommitted.count() == 0 || self.uncommitted.bytes() + bytes <= UNCOMMITTED_BYTES_MAX
    }

    /// Records the size and the effects of a new entry, so that admission control can allow for it until it is
    /// applied.
    fn on_appended(&mut self, index: Index, write: &EncodedWrite, time: LogicalTime) {
        self.logged_time = self.logged_time.max(time);
        self.uncommitted.add(index, write.payload.len());
        self.backlog.add(index, write.work_bytes);
        if let Some(key) = write.idempotency_key() {
            self.pending_outcomes.add(index, key, write.record_bytes_max);
        }
        if let WriteKind::Acquisition { waiter_bytes: Some(bytes) } = write.kind {
            self.joining.add(index, bytes as usize);
        }
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Runs admission control on a client's write, and then appends, rejects, delays or discards the write.
    pub(in crate::node::replica) fn propose(
        &mut self,
        write: &mut EncodedWrite,
    ) -> Result<Proposal, StorageError> {
        match self.admit(write) {
            AdmissionDecision::Append => self.append(write),
            AdmissionDecision::RaiseLevel(level) => {
                let is_raised = self.raise_level(level, write.payload.len())?;
                if is_raised { self.append(write) } else { Ok(Proposal::DiskFull) }
            }
            AdmissionDecision::Reject(rejection) => {
                self.append_command(write.id(), rejection.placeholder(self.level()))
            }
            AdmissionDecision::Wait => Ok(Proposal::NotNow),
            AdmissionDecision::Discard => Ok(Proposal::Discarded),
        }
    }

    /// Rejects the writes that did not fit on the disk. For each node that sent some, one small placeholder entry
    /// rejects its newest write, and with it the earlier ones. Does nothing while another voter with space can take
    /// over as leader.
    pub(in crate::node::replica) fn reject_writes_without_space(&mut self) -> Result<(), StorageError> {
        if self.leadership.without_space.is_empty() || self.raft.may_transfer_for_space(self.now) {
            return Ok(());
        }

        for id in std::mem::take(&mut self.leadership.without_space).into_values() {
            self.append_command(id, Rejection::DiskFull.placeholder(self.level()))?;
        }
        Ok(())
    }

    /// Appends a command that the leader has made.
    pub(super) fn append_command(&mut self, id: WriteId, command: Command) -> Result<Proposal, StorageError> {
        let payload = Payload { id, time: self.time(), write: command.into() };
        self.append(&mut EncodedWrite::new(payload.encode(), &payload.write, self.store, self.now))
    }

    /// Whether the uncommitted entries leave memory for this write.
    pub(super) fn may_append(&self, write: &EncodedWrite) -> bool {
        let is_share_used = self.leadership.uncommitted.bytes() > self.shares.bytes(Share::Writes) / 2;
        !is_share_used && self.leadership.has_capacity(write.payload.len())
    }

    /// Appends the configuration with a higher format level. Returns `false` if the disk has no space for it, and for
    /// `next_bytes` after it.
    pub(super) fn raise_level(&mut self, level: u16, next_bytes: usize) -> Result<bool, StorageError> {
        let is_raised = self.raft.raise_level(self.now, level, next_bytes)?;
        if is_raised {
            log::info!("the cluster now uses format level {level}");
        }
        Ok(is_raised)
    }

    /// Stamps a write with the logical time and the wall-clock time, and appends it to the log.
    fn append(&mut self, write: &mut EncodedWrite) -> Result<Proposal, StorageError> {
        self.drop_waiters_before(write)?;
        if !self.may_append(write) {
            return Ok(Proposal::NotNow);
        }

        let time = self.time();
        stamp(write.payload.to_mut(), time);
        stamp_wall_clock(write.payload.to_mut(), self.wall_clock_s);
        let mut result = if is_majority_full(self.raft, self.now) {
            Err(ProposeError::DiskFull)
        } else {
            self.pass_to_raft(&mut write.payload, Purpose::Growth)
        };
        if matches!(result, Err(ProposeError::DiskFull)) && self.may_use_reserve(&write.decode()) {
            result = self.pass_to_raft(&mut write.payload, Purpose::Essential);
        }

        match result {
            Ok(EntryId { index, .. }) => {
                self.leadership.on_appended(index, write, time);
                if self.store.has_quotas() {
                    self.leadership.pending_growth.add(index, write);
                }
                Ok(Proposal::Appended(index))
            }
            Err(ProposeError::NotLeader | ProposeError::Transferring) => Ok(Proposal::NotNow),
            Err(ProposeError::DiskFull) => Ok(Proposal::DiskFull),
            Err(ProposeError::Storage(error)) => Err(error),
        }
    }

    fn may_use_reserve(&self, write: &Write) -> bool {
        if !self.leadership.grows(self.store, write) {
            return true;
        }
        is_small_lock(&write.command)
            && self.leadership.has_budget(self.leadership.uncommitted.count(), self.raft.storage())
    }

    fn pass_to_raft(
        &mut self,
        payload: &mut PayloadBytes,
        purpose: Purpose,
    ) -> Result<EntryId, ProposeError> {
        if payload.len() < LARGE_PAYLOAD_BYTES_MIN {
            return self.raft.propose(payload, purpose);
        }

        let entry = self.raft.propose_large(payload.to_mut(), purpose)?;
        let id = entry.last();
        *payload = PayloadBytes::InEntry(entry);
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_bytes_are_bounded() {
        let mut leadership = Leadership::default();
        assert!(leadership.has_capacity(2 * UNCOMMITTED_BYTES_MAX), "a single payload always fits");

        leadership.uncommitted.add(Index(5), UNCOMMITTED_BYTES_MAX - 10);
        assert!(leadership.has_capacity(10) && !leadership.has_capacity(11));
        leadership.uncommitted.add(Index(6), 10);
        assert!(leadership.has_capacity(0) && !leadership.has_capacity(1), "an empty one costs nothing");

        leadership.uncommitted.free_to(Index(4));
        assert!(!leadership.has_capacity(1));
        leadership.uncommitted.free_to(Index(5));
        assert!(leadership.has_capacity(11));
        leadership.uncommitted.free_to(Index(9));
        assert_eq!(leadership.in_flight(), (0, 0));
    }
}
