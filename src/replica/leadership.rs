//! State that only a leader needs: forwarded writes that are not in the log yet, the size of the uncommitted
//! log, and the leader's own entries. It is reset whenever the term or the leader changes.

use std::collections::{BTreeMap, VecDeque};

use crate::kv::payload::id_of;
use crate::kv::session::{Sessions, WriteId};
use crate::limits::FORWARDS_HELD_BYTES_MAX;
use crate::raft::in_flight::InFlight;
use crate::raft::types::{Index, NodeId};
use crate::replica::expiry::Stall;
use crate::replica::renewal::deadlines::Deadlines;
use crate::replica::renewal::inbox::RenewalInbox;
use crate::util::time::{LogicalTime, Millis};

/// Most payload bytes that a leader has proposed but not committed. Above this, proposals wait, so that a
/// leader without a quorum does not fill its log. One proposal is always allowed.
pub const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// The state of one leadership.
#[derive(Default, Debug)]
pub(crate) struct Leadership {
    /// The newest accepted write of each other node.
    accepted: Sessions,
    /// Payloads that are accepted but not in the log yet, in the order of arrival.
    held: VecDeque<Vec<u8>>,
    /// The total size of `held`. At most [`FORWARDS_HELD_BYTES_MAX`].
    held_bytes: usize,
    /// The newest write of each node that found no disk space. It is refused unless another leader with space
    /// can take over.
    pub(super) refused: BTreeMap<NodeId, WriteId>,
    /// The largest state that each peer has memory for, in bytes, from its last heartbeat response.
    pub(super) state_bytes_max: BTreeMap<NodeId, u64>,
    /// The bytes of memory that were left when a write was refused close to the limit. Smaller writes are
    /// refused too, until there is more room than that.
    pub(super) refused_at_room: Option<u64>,
    /// Entries proposed in this leadership and not yet committed, with their payload bytes.
    pub(super) uncommitted: InFlight,
    /// The index and idempotency key of each proposed entry that has one and is not applied yet, oldest
    /// first.
    pub(super) idempotency_keys: VecDeque<(Index, Box<[u8]>)>,
    /// For each peer, the entries up to this index are sent whole: see `abridged.rs`.
    pub(super) abridged_up_to: BTreeMap<NodeId, Index>,
    /// The newest time in the log.
    pub(super) logged_time: LogicalTime,
    /// The index of the last proposed expiry entry. Further expiries wait until it is applied, because until
    /// then the state still shows the keys that it removes.
    pub(super) expiring: Option<Index>,
    /// Set when the state machine has stalled: see [`Stall`].
    pub(super) stall: Option<Stall>,
    /// The index of the last proposed entry that lets stored outcomes expire.
    pub(super) expiring_outcomes: Index,
    /// Above the overdraft: the last entry that may use memory which it frees elsewhere.
    pub(super) trading: Index,
    /// The next write of this node had to wait, so it comes before the next forwarded one.
    pub(super) is_own_write_first: bool,
    /// The acquisitions that are proposed and not applied yet, with the memory that each needs as a waiter.
    pub(super) joining: InFlight,
    /// An entry with a time of this term is applied. Only then may the leader renew keys in memory: later
    /// leaders continue from that time, or lag behind it.
    pub(super) has_applied_time: bool,
    /// When the keys with a lease expire.
    pub(super) deadlines: Deadlines,
    /// The renewals that wait for a decision.
    pub(super) renewals: RenewalInbox,
    /// Since when each peer has not kept up, as far as that was observed for its waiters.
    pub(super) behind_since: BTreeMap<NodeId, Millis>,
    /// The former leader, if it was replaced for its silence and has not kept up since.
    pub(super) silent_predecessor: Option<NodeId>,
    /// The index of the last proposed entry that drops waiters.
    pub(super) dropping: Index,
    /// The index of the last proposed entry that only has a time.
    pub(super) ticking: Index,
    /// The index of the last proposed entry that limits the versions.
    pub(super) limiting: Index,
    /// The leader proposes no entries of its own before this time. Set when the disk is full or too much is
    /// uncommitted.
    pub(super) retry_at: Millis,
    /// The requested transfers of leadership, without duplicates. After a turn, only those remain that agree
    /// with the transfer in progress.
    pub(super) transfers: Vec<TransferRequest>,
}

/// A request to this leader to transfer its leadership.
#[derive(Debug)]
pub(super) struct TransferRequest {
    /// The node whose client asked. May be the leader itself.
    pub(super) from: NodeId,
    /// The successor. `None`: any other node.
    pub(super) to: Option<NodeId>,
    /// Raft has started the transfer.
    pub(super) is_begun: bool,
}

impl Leadership {
    /// Accepts a forwarded write, unless it is a known duplicate or the queue is full.
    ///
    /// Nodes resend their writes when a link breaks, so most duplicates arrive within one leadership. A write
    /// is dropped if it is not newer than the last accepted one of its origin. That is safe in each case:
    ///
    /// - The newer write goes into this leader's log first. The state machine would skip an older write after
    ///   it, and the origin learns that when it applies the newer one.
    /// - The disk is too full for the newer write. Then neither gets into this leader's log: see
    ///   [`Leadership::refused`].
    /// - This leadership ends before the newer write is in the log. Then the origin offers both to the next
    ///   leader.
    ///
    /// A write that does not fit in the queue is dropped without a record. Either it is sent again, or a
    /// later write of its origin is accepted. When the origin applies that one, it knows that the dropped one
    /// will never take effect.
    pub(crate) fn accept(&mut self, id: WriteId, payload: Vec<u8>) {
        let bytes = self.held_bytes + payload.len();
        if bytes > FORWARDS_HELD_BYTES_MAX {
            return;
        }
        let is_newer = self.accepted.advance(id);
        if !is_newer {
            return;
        }

        self.held_bytes = bytes;
        self.held.push_back(payload);
    }

    /// Takes the forwarded write to propose next.
    pub(crate) fn take_held(&mut self) -> Option<Vec<u8>> {
        let payload = self.held.pop_front()?;
        self.held_bytes -= payload.len();
        Some(payload)
    }

    /// Whether a forwarded write waits.
    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns the write from [`Leadership::take_held`] to the front of the queue.
    pub(crate) fn put_back(&mut self, payload: Vec<u8>) {
        self.held_bytes += payload.len();
        self.held.push_front(payload);
    }

    /// Records that the disk has no space for this write.
    pub(crate) fn refuse(&mut self, payload: &[u8]) {
        let id = id_of(payload);
        self.refused.insert(id.origin, id);
    }

    /// Whether another payload of this size may be proposed. Always true when everything is committed.
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.uncommitted.count() == 0 || self.uncommitted.bytes() + bytes <= UNCOMMITTED_BYTES_MAX
    }

    /// An entry with this many payload bytes and this time was appended.
    pub(crate) fn on_proposed(&mut self, index: Index, bytes: usize, time: LogicalTime) {
        self.logged_time = self.logged_time.max(time);
        self.uncommitted.add(index, bytes);
    }

    /// The payload bytes that are queued, and those that are proposed but not committed.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.held_bytes, self.uncommitted.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Incarnation;

    fn id(origin: u64, seq: u64) -> WriteId {
        WriteId { origin: NodeId(origin), incarnation: Incarnation(1), seq }
    }

    fn take_all(leadership: &mut Leadership) -> Vec<u8> {
        let mut taken = Vec::new();
        while let Some(payload) = leadership.take_held() {
            taken.push(payload[0]);
        }
        taken
    }

    /// The writes of each origin are accepted in rising order and only once, even after they were proposed.
    #[test]
    fn repeated_and_overtaken_writes_are_dropped() {
        let mut leadership = Leadership::default();
        for (origin, seq) in [(2, 1), (2, 2), (2, 1), (3, 1), (2, 5), (2, 4), (2, 5)] {
            leadership.accept(id(origin, seq), vec![(10 * origin + seq) as u8]);
        }
        assert_eq!(take_all(&mut leadership), [21, 22, 31, 25]);

        leadership.accept(id(2, 5), vec![25]);
        leadership.accept(id(2, 6), vec![26]);
        assert_eq!(take_all(&mut leadership), [26]);
        assert_eq!(leadership.in_flight(), (0, 0));
    }

    /// A write that does not fit leaves no trace, so it is accepted when it is sent again.
    #[test]
    fn held_writes_are_bounded() {
        let mut leadership = Leadership::default();
        let half = FORWARDS_HELD_BYTES_MAX / 2;
        leadership.accept(id(2, 1), vec![1; half]);
        leadership.accept(id(2, 2), vec![2; half + 1]);
        leadership.accept(id(3, 1), vec![3; half]);
        leadership.accept(id(3, 2), vec![4; 1]);
        assert_eq!(leadership.in_flight(), (2 * half, 0));
        assert_eq!(take_all(&mut leadership), [1, 3]);

        leadership.accept(id(2, 2), vec![2; half + 1]);
        leadership.accept(id(3, 2), vec![4; 1]);
        assert_eq!(take_all(&mut leadership), [2, 4]);
        assert_eq!(leadership.in_flight(), (0, 0));
    }

    #[test]
    fn uncommitted_bytes_are_bounded() {
        let mut leadership = Leadership::default();
        assert!(leadership.has_capacity(2 * UNCOMMITTED_BYTES_MAX), "a single payload always fits");

        leadership.on_proposed(Index(5), UNCOMMITTED_BYTES_MAX - 10, LogicalTime(1));
        assert!(leadership.has_capacity(10) && !leadership.has_capacity(11));
        leadership.on_proposed(Index(6), 10, LogicalTime(1));
        assert!(leadership.has_capacity(0) && !leadership.has_capacity(1), "an empty one costs nothing");

        leadership.uncommitted.free_to(Index(4));
        assert!(!leadership.has_capacity(1));
        leadership.uncommitted.free_to(Index(5));
        assert!(leadership.has_capacity(11));
        leadership.uncommitted.free_to(Index(9));
        assert_eq!(leadership.in_flight(), (0, 0));
    }
}
