//! The writes that other nodes have forwarded to the leader, while they wait for admission to the log.

use std::collections::VecDeque;

use crate::common::limits::memory::Share;
use crate::common::limits::{FORWARDS_HELD_BYTES_MAX, SMALL_WRITE_BYTES_MAX};
use crate::common::util::time::Millis;
use crate::node::kv::payload::Payload;
use crate::node::kv::session::{Sessions, WriteId};
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::NodeId;
use crate::node::replica::encoded_write::EncodedWrite;
use crate::node::replica::leader::appending::Proposal;
use crate::node::replica::leader::{Leader, Leadership};

/// The leader's queue of writes from other nodes that wait for admission.
#[derive(Default, Debug)]
pub(super) struct ForwardedWrites {
    /// The newest accepted write of each other node.
    accepted: Sessions,
    /// The waiting writes, in the order of arrival.
    queue: VecDeque<EncodedWrite>,
    /// The payload bytes of `queue`. At most [`FORWARDS_HELD_BYTES_MAX`].
    bytes: usize,
}

impl ForwardedWrites {
    /// Accepts a forwarded write, unless it is a known duplicate or the queue is full.
    ///
    /// Nodes resend their writes when a link breaks, so most duplicates arrive within one leadership. A write
    /// is dropped if it is not newer than the last accepted one of its origin. That is safe in each case:
    ///
    /// - The newer write goes into this leader's log first. The state machine would skip an older write after
    ///   it, and the origin learns that when it applies the newer one.
    /// - The disk is too full for the newer write. Then neither gets into this leader's log: see
    ///   [`Leader::reject_writes_without_space`].
    /// - This leadership ends before the newer write is in the log. Then the origin offers both to the next
    ///   leader.
    ///
    /// A write that does not fit in the queue is dropped without a record. Either it is sent again, or a
    /// later write of its origin is accepted. When the origin applies that one, it knows that the dropped one
    /// will never take effect.
    fn accept(&mut self, id: WriteId, write: EncodedWrite) {
        let bytes = self.bytes + write.payload.len();
        if bytes > FORWARDS_HELD_BYTES_MAX {
            return;
        }
        let is_newer = self.accepted.advance(id);
        if !is_newer {
            return;
        }

        self.bytes = bytes;
        self.queue.push_back(write);
    }

    fn take(&mut self) -> Option<EncodedWrite> {
        let write = self.queue.pop_front()?;
        self.bytes -= write.payload.len();
        Some(write)
    }

    fn put_back(&mut self, write: EncodedWrite) {
        self.bytes += write.payload.len();
        self.queue.push_front(write);
    }

    pub(super) fn oldest_arrival(&self) -> Option<Millis> {
        self.queue.front().map(|write| write.arrived_at)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Leadership {
    /// Whether a forwarded write waits.
    pub(in crate::node::replica) fn has_forwarded(&self) -> bool {
        !self.forwarded.queue.is_empty()
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Queues a write of the peer `from`, if it is valid and new.
    pub(in crate::node::replica) fn accept_forwarded(&mut self, from: NodeId, payload: Vec<u8>) {
        let forwarded = &mut self.leadership.forwarded;
        // The other nodes delay their large writes, but may not know this node's memory limit yet.
        if payload.len() > SMALL_WRITE_BYTES_MAX && forwarded.bytes > self.shares.bytes(Share::Writes) {
            return;
        }

        // Checked here because an entry that cannot be decoded would stop every node that applies it.
        match Payload::decode_with(&payload, self.store.writers()) {
            Ok(Payload { id, .. }) if id.seq == 0 => {
                log::warn!("dropping a command from {from} that only the leader may issue");
            }
            Ok(Payload { id, .. }) if id.origin != from => {
                log::warn!("dropping a write that {from} sent in the name of {}", id.origin);
            }
            Ok(Payload { id, write, .. }) if self.store.sessions().is_newer(id) => {
                forwarded.accept(id, EncodedWrite::new(payload, &write, self.store, self.now));
            }
            Ok(_) => {}
            Err(error) => log::warn!("dropping a write from {from}: {error}"),
        }
    }

    /// Proposes the next forwarded write. Returns whether one has left the queue.
    pub(in crate::node::replica) fn propose_forwarded(&mut self) -> Result<bool, StorageError> {
        let Some(mut write) = self.leadership.forwarded.take() else { return Ok(false) };
        match self.propose(&mut write)? {
            Proposal::Appended(_) | Proposal::Discarded => {}
            Proposal::DiskFull => self.leadership.on_disk_full(write.id()),
            Proposal::NotNow => {
                self.leadership.forwarded.put_back(write);
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::Incarnation;
    use crate::node::replica::encoded_write::PayloadBytes;

    fn id(origin: u64, seq: u64) -> WriteId {
        WriteId { origin: NodeId(origin), incarnation: Incarnation(1), seq }
    }

    fn write_of(payload: Vec<u8>) -> EncodedWrite {
        EncodedWrite { payload: PayloadBytes::Own(payload), ..EncodedWrite::default() }
    }

    fn take_all(forwarded: &mut ForwardedWrites) -> Vec<u8> {
        let mut taken = Vec::new();
        while let Some(write) = forwarded.take() {
            taken.push(write.payload[0]);
        }
        taken
    }

    /// The writes of each origin are accepted in rising order and only once, even after they were proposed.
    #[test]
    fn duplicate_and_overtaken_writes_are_dropped() {
        let mut forwarded = ForwardedWrites::default();
        for (origin, seq) in [(2, 1), (2, 2), (2, 1), (3, 1), (2, 5), (2, 4), (2, 5)] {
            forwarded.accept(id(origin, seq), write_of(vec![(10 * origin + seq) as u8]));
        }
        assert_eq!(take_all(&mut forwarded), [21, 22, 31, 25]);

        forwarded.accept(id(2, 5), write_of(vec![25]));
        forwarded.accept(id(2, 6), write_of(vec![26]));
        assert_eq!(take_all(&mut forwarded), [26]);
        assert_eq!(forwarded.bytes(), 0);
    }

    /// A write that does not fit leaves no trace, so it is accepted when it is sent again.
    #[test]
    fn waiting_writes_are_bounded() {
        let mut forwarded = ForwardedWrites::default();
        let half = FORWARDS_HELD_BYTES_MAX / 2;
        forwarded.accept(id(2, 1), write_of(vec![1; half]));
        forwarded.accept(id(2, 2), write_of(vec![2; half + 1]));
        forwarded.accept(id(3, 1), write_of(vec![3; half]));
        forwarded.accept(id(3, 2), write_of(vec![4; 1]));
        assert_eq!(forwarded.bytes(), 2 * half);
        assert_eq!(take_all(&mut forwarded), [1, 3]);

        forwarded.accept(id(2, 2), write_of(vec![2; half + 1]));
        forwarded.accept(id(3, 2), write_of(vec![4; 1]));
        assert_eq!(take_all(&mut forwarded), [2, 4]);
        assert_eq!(forwarded.bytes(), 0);
    }
}
