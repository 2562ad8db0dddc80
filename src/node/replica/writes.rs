//! The writes of this node's clients that wait for their entry to be applied.
//!
//! Every write gets the next sequence number of this process and keeps it. Waiting writes are *offered* in
//! that order: a leader proposes them, and any other node forwards them. All of them are offered again
//! whenever the leader may have lost them. The state machine ensures that none is applied twice, and none
//! after a later write of the same node. So once write 7 is applied, no waiting write below 7 can ever take
//! effect.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use crate::common::limits::{
    FORWARD_BYTES_MAX, REQUEST_TIMEOUT_MS_DEFAULT, SMALL_WRITE_BYTES_MAX, WRITES_IN_FLIGHT_BYTES_MAX,
    WRITES_IN_FLIGHT_MAX,
};
use crate::common::util::numbered_queue::{NumberedQueue, QueueIndex};
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::kv::command::{Rejection, Write};
use crate::node::kv::payload::{
    HEADER_BYTES, Payload, PayloadError, id_of, idempotency_key_of, is_same_write, stamp_deadline,
};
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;
use crate::node::raft::entry::Entries;
use crate::node::raft::types::{Incarnation, Index, NodeId};
use crate::node::replica::encoded_write::{EncodedWrite, PayloadBytes};
use crate::node::replica::io::{NotApplied, Outcome, Reply, Ticket};
use crate::node::replica::unapplied_work::UnappliedWork;
use crate::node::replica::write_cache::WriteCache;

/// How many writes with an unknown outcome a node remembers, to recognize their retries.
const UNKNOWN_KEYS_MAX: usize = 4_096;

/// The writes that this process has accepted, and that still wait for their outcome. A write leaves at its deadline,
/// even if its log entry may be applied later.
#[derive(Debug)]
pub(crate) struct Writes {
    /// This node. With `incarnation` and a sequence number, it forms the ID of a write.
    origin: NodeId,
    /// The incarnation of this process.
    incarnation: Incarnation,
    /// The last sequence number that was assigned.
    last_seq: u64,
    /// Every waiting write up to this number was offered to the current leader, over the current link.
    offered_seq: u64,
    /// On the leader: whether its next own write had to wait. That write is then proposed before the next forwarded
    /// one.
    pub(super) is_next_delayed: bool,
    /// The writes by sequence number. At most [`WRITES_IN_FLIGHT_MAX`].
    waiting: NumberedQueue<PendingWrite>,
    /// All writes in `waiting`, ordered by deadline.
    by_deadline: QueueIndex<Millis>,
    /// The sequence number of each waiting write whose client is still connected, by its ticket.
    by_ticket: QueueIndex<Ticket>,
    /// The payload bytes of `waiting`. At most [`WRITES_IN_FLIGHT_BYTES_MAX`].
    bytes: usize,
    /// The idempotency keys of the latest writes that ended with an unknown outcome. At most
    /// [`UNKNOWN_KEYS_MAX`].
    unknown_keys: VecDeque<Box<[u8]>>,
    cache: WriteCache,
    pub(super) unapplied: UnappliedWork,
    /// The idempotency keys of the writes that were refused in this turn: see `retries.rs`.
    pub(super) refused_keys: BTreeMap<Ticket, Box<[u8]>>,
}

/// A write of this node that waits for its entry to be applied.
#[derive(Debug)]
struct PendingWrite {
    /// The ticket of the client's request. `None`: the client has disconnected, or the write is this node's own.
    ticket: Option<Ticket>,
    /// When the write ends without a result.
    deadline: Millis,
    encoded: EncodedWrite,
    /// The write was proposed or forwarded, so it may be in some log. Otherwise only this node has seen it.
    may_be_in_log: bool,
}

/// The client of an applied write that now waits in the queue for a lock or a slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteClient {
    pub(crate) ticket: Ticket,
    pub(crate) submitted_at: Millis,
    pub(crate) deadline: Millis,
}

impl Writes {
    /// Creates an empty set of writes. The first write gets the sequence number `first_seq + 1`.
    pub(crate) fn new(origin: NodeId, incarnation: Incarnation, first_seq: u64) -> Writes {
        Writes {
            origin,
            incarnation,
            last_seq: first_seq,
            offered_seq: first_seq,
            is_next_delayed: false,
            waiting: NumberedQueue::default(),
            by_deadline: QueueIndex::default(),
            by_ticket: QueueIndex::default(),
            bytes: 0,
            unknown_keys: VecDeque::new(),
            cache: WriteCache::default(),
            unapplied: UnappliedWork::default(),
            refused_keys: BTreeMap::new(),
        }
    }

    /// Queues a write and returns its sequence number, or refuses it when too much is waiting. A write always
    /// fits into an empty queue.
    ///
    /// If two writes have the same idempotency key, both go into the log. The second gets the outcome of the
    /// first when it is applied.
    pub(crate) fn add(
        &mut self,
        arrived_at: Millis,
        ticket: Option<Ticket>,
        write: Write,
        deadline: Millis,
        store: &Store,
    ) -> Result<u64, NotApplied> {
        // Check before encoding, because refusing must be cheap.
        let bytes_at_least = self.bytes + write.command.value_len();
        if self.waiting.len() >= WRITES_IN_FLIGHT_MAX || bytes_at_least > WRITES_IN_FLIGHT_BYTES_MAX {
            let key = write.idempotency_key.unwrap_or_default();
            self.note_refusal(ticket, key.as_bytes());
            return Err(NotApplied::Overloaded);
        }

        let seq = self.last_seq + 1;
        let id = self.id_of(seq);
        let decoded = Payload { id, time: LogicalTime::default(), write };
        let payload = decoded.encode_reusing(self.cache.take_buffer());
        if self.bytes + payload.len() > WRITES_IN_FLIGHT_BYTES_MAX {
            self.note_refusal(ticket, idempotency_key_of(&payload));
            return Err(NotApplied::Overloaded);
        }

        if let Some(ticket) = ticket {
            self.by_ticket.insert(ticket, seq);
        }
        self.last_seq = seq;
        self.bytes += payload.len();
        self.by_deadline.insert(deadline, seq);
        let encoded = EncodedWrite::new(payload, &decoded.write, store, arrived_at);
        if encoded.work_bytes > SMALL_WRITE_BYTES_MAX {
            self.unapplied.add(seq, encoded.work_bytes, arrived_at.after(REQUEST_TIMEOUT_MS_DEFAULT));
        }
        self.waiting.push(seq, PendingWrite { ticket, deadline, encoded, may_be_in_log: false });
        self.cache.keep_write(seq, decoded.write);
        Ok(seq)
    }

    /// The sequence number of a write, if it came from a client of this process.
    pub(crate) fn own_seq(&self, id: WriteId) -> Option<u64> {
        let is_own = id.origin == self.origin && id.incarnation == self.incarnation;
        if is_own && id.seq > 0 { Some(id.seq) } else { None }
    }

    /// The ID of this process's write with this sequence number. 0 is for the leader's own commands.
    pub(crate) fn id_of(&self, seq: u64) -> WriteId {
        WriteId { origin: self.origin, incarnation: self.incarnation, seq }
    }

    /// Takes the next ID for a write that the leader appends without queueing it. Such a write is never forwarded to a
    /// later leader.
    pub(crate) fn take_id(&mut self) -> WriteId {
        self.last_seq += 1;
        self.id_of(self.last_seq)
    }

    /// Marks all pending writes to be passed to the leader again. Any of them may be lost when the leader or the link
    /// to it changes.
    pub(crate) fn offer_again(&mut self) {
        self.offered_seq = 0;
        self.is_next_delayed = false;
        self.unapplied.remove_while(|seq, _| !self.waiting.contains(seq));
    }

    /// The next write to propose, or to forward to the leader. A write past its deadline is skipped: it ends in this
    /// turn, and must not be sent after its client was told that it had no effect.
    pub(crate) fn next_to_offer(&self, now: Millis) -> Option<u64> {
        // Every turn asks several times, and there is rarely a new write.
        if self.offered_seq == self.last_seq {
            return None;
        }

        let mut rest = self.waiting.iter_from(self.offered_seq + 1);
        rest.find(|(_, write)| write.deadline > now && !write.encoded.payload.is_committed())
            .map(|(seq, _)| seq)
    }

    /// Whether the write waits, and the current leader has yet to get it.
    pub(crate) fn awaits_offer(&self, seq: u64) -> bool {
        seq > self.offered_seq && self.waiting.contains(seq)
    }

    /// Stops waiting for a write that has no client. It may still take effect.
    pub(crate) fn forget(&mut self, seq: u64) {
        if self.waiting.contains(seq) {
            self.remove(seq);
        }
    }

    /// The arrival time of the oldest write that the leader has yet to get. That need not be the first one in the
    /// queue: a renewal that becomes a write keeps its original arrival time.
    pub(crate) fn oldest_arrival(&self, now: Millis) -> Option<Millis> {
        let next = self.next_to_offer(now)?;
        self.waiting.iter_from(next).map(|(_, write)| write.encoded.arrived_at).min()
    }

    /// The payload of the write, if it still waits.
    pub(crate) fn payload(&self, seq: u64) -> Option<&[u8]> {
        self.waiting.get(seq).map(|write| &*write.encoded.payload)
    }

    /// Replaces the payload of the waiting write `seq` with a reference to `entry`, to save a copy. Does nothing if
    /// `entry` holds another write.
    pub(crate) fn share_entry(&mut self, seq: u64, entry: &Entries) {
        let shared = PayloadBytes::InEntry(entry.clone());
        let payload = &mut self.get_mut(seq).payload;
        if matches!(payload, PayloadBytes::Own(_)) && is_same_write(payload, &shared) {
            *payload = shared;
        }
    }

    /// A waiting write.
    pub(crate) fn get_mut(&mut self, seq: u64) -> &mut EncodedWrite {
        &mut self.waiting[seq].encoded
    }

    /// Skips the next write because this node's disk has no space for it. If no other node has seen the
    /// write, it ends here and its ticket is returned. Otherwise it may be in some log, and keeps waiting.
    pub(crate) fn refuse_offer(&mut self, seq: u64) -> Option<Ticket> {
        self.offered_seq = seq;
        if self.waiting[seq].may_be_in_log {
            return None;
        }

        let write = self.remove(seq);
        self.note_refusal(write.ticket, idempotency_key_of(&write.encoded.payload));
        write.ticket
    }

    /// Remembers the idempotency key of a refused write, so that `retries.rs` can look for an earlier
    /// attempt. `key` is empty if the write has none.
    fn note_refusal(&mut self, ticket: Option<Ticket>, key: &[u8]) {
        if let Some(ticket) = ticket
            && !key.is_empty()
        {
            self.refused_keys.insert(ticket, key.into());
        }
    }

    /// The idempotency keys of the writes that have left this node, and whose outcome it has not seen.
    pub(crate) fn offered_keys(&self) -> impl Iterator<Item = &[u8]> {
        let offered = self.waiting.iter_from(0).filter(|(_, write)| write.may_be_in_log);
        let waiting = offered.map(|(_, write)| idempotency_key_of(&write.encoded.payload));
        waiting.chain(self.unknown_keys.iter().map(|key| &**key))
    }

    /// Whether the write may be in some log.
    pub(crate) fn may_be_in_log(&self, seq: u64) -> bool {
        self.waiting.get(seq).is_some_and(|write| write.may_be_in_log)
    }

    /// Records that the next write is in this node's log, or was sent to the leader.
    pub(crate) fn mark_offered(&mut self, seq: u64) {
        self.offered_seq = seq;
        self.waiting[seq].may_be_in_log = true;
    }

    /// The payloads for the next `Forward` message: at most [`FORWARD_BYTES_MAX`] bytes, but at least one
    /// payload if any is waiting. `time` is the leader's logical time. Each payload carries its client's
    /// deadline, because the message may be delayed.
    pub(crate) fn take_forward(&mut self, now: Millis, time: LogicalTime) -> Vec<Vec<u8>> {
        let mut payloads = Vec::new();
        let mut bytes = 0;
        while let Some(seq) = self.next_to_offer(now) {
            let PendingWrite { encoded, deadline, .. } = &self.waiting[seq];
            let payload = &encoded.payload;
            if !payloads.is_empty() && bytes + payload.len() > FORWARD_BYTES_MAX {
                break;
            }

            bytes += payload.len();
            let mut payload = payload.to_vec();
            let logical_deadline = time.after(*deadline - now);
            stamp_deadline(&mut payload, Some(logical_deadline));
            payloads.push(payload);
            self.mark_offered(seq);
        }
        payloads
    }

    /// Decodes the payload of the committed entry that is about to be applied. If it is a waiting write, that write is
    /// never offered again. A large one frees its value before the state machine makes its own copy.
    pub(crate) fn decode_committed(
        &mut self,
        payload: &[u8],
        store: &Store,
    ) -> Result<Payload, PayloadError> {
        if let Some(seq) = self.seq_of_entry(payload) {
            self.bytes -= self.waiting[seq].encoded.payload.set_committed();
            if let Some(write) = self.cache.take_write(seq) {
                let known = Payload::of_known(payload, write);
                debug_assert!(Payload::decode(payload).as_ref() == Ok(&known), "other nodes decode the same");
                return Ok(known);
            }
        }
        Payload::decode_with(payload, store.writers())
    }

    /// The sequence number of the waiting write that matches this payload. The payload need not be valid.
    fn seq_of_entry(&self, payload: &[u8]) -> Option<u64> {
        let seq = self.own_seq(id_of(payload.get(..HEADER_BYTES)?))?;
        if is_same_write(self.payload(seq)?, payload) { Some(seq) } else { None }
    }

    /// Takes the client of the write that is being applied, so that the write ends without a reply.
    pub(crate) fn take_client(&mut self, seq: u64) -> Option<WriteClient> {
        let write = self.waiting.get_mut(seq)?;
        if !write.encoded.payload.is_committed() {
            return None;
        }
        let ticket = write.ticket.take()?;
        self.by_ticket.remove(ticket, seq);
        Some(WriteClient { ticket, submitted_at: write.encoded.arrived_at, deadline: write.deadline })
    }

    /// Answers the write whose entry was applied, and fails every earlier waiting write: those can never take
    /// effect. `outcome` is `None` when the state machine skipped the entry.
    ///
    /// A node whose disk was lost or rolled back may reuse incarnations and sequence numbers. The log can
    /// then have another write with the ID of a waiting one. The payloads tell them apart, and the waiting
    /// write fails.
    pub(crate) fn on_applied(
        &mut self,
        seq: u64,
        payload: &[u8],
        mut outcome: Option<Outcome>,
        revision: Index,
        replies: &mut Vec<Reply>,
    ) {
        self.unapplied.remove_while(|other, _| other <= seq);
        while let Some((oldest, write)) = self.waiting.first()
            && oldest <= seq
        {
            let has_same_id = oldest == seq;
            let is_applied = has_same_id && write.encoded.payload.is_committed();
            // The outcome may have megabytes, so it is moved, not cloned.
            let applied_outcome = if is_applied { outcome.take() } else { None };
            let write = self.remove(oldest);
            let outcome = match applied_outcome {
                Some(outcome) => outcome,
                None => match Rejection::of_overtaken(payload, has_same_id) {
                    Some(rejection) => rejection.outcome(),
                    None => Outcome::NotApplied(NotApplied::TooLate),
                },
            };

            if matches!(outcome, Outcome::NotApplied(_)) {
                self.note_refusal(write.ticket, idempotency_key_of(&write.encoded.payload));
            }
            if let Some(ticket) = write.ticket {
                replies.push(Reply { ticket, revision, outcome });
            }
            if let PayloadBytes::Committed(buffer) = write.encoded.payload {
                self.cache.keep_buffer(buffer);
            }
        }
    }

    /// Ends the waiting writes that an installed snapshot covers. `newest` is this node's newest write in the
    /// snapshot. Their outcomes are unknown: each has taken effect or never will.
    pub(crate) fn on_restored(
        &mut self,
        newest: (Incarnation, u64),
        revision: Index,
        replies: &mut Vec<Reply>,
    ) {
        let (incarnation, seq) = newest;
        let covered = match incarnation.cmp(&self.incarnation) {
            Ordering::Less => return,
            Ordering::Equal => seq,
            Ordering::Greater => u64::MAX,
        };

        self.unapplied.remove_while(|seq, _| seq <= covered);
        while let Some((oldest, _)) = self.waiting.first()
            && oldest <= covered
        {
            self.end(oldest, NotApplied::TooLate, revision, replies);
        }
    }

    /// Ends the writes that may be in some log: this node will not learn their outcome.
    pub(crate) fn give_up(&mut self, revision: Index, replies: &mut Vec<Reply>) {
        let offered = self.waiting.iter_from(0).filter(|(_, write)| write.may_be_in_log);
        let offered_seqs: Vec<u64> = offered.map(|(seq, _)| seq).collect();
        for seq in offered_seqs {
            self.end(seq, NotApplied::Behind, revision, replies);
        }
    }

    /// Ends the writes whose deadline has passed. `reason` is for those that are in no log.
    pub(crate) fn expire(
        &mut self,
        now: Millis,
        reason: NotApplied,
        revision: Index,
        replies: &mut Vec<Reply>,
    ) {
        self.unapplied.remove_while(|seq, lost_at| lost_at <= now && !self.waiting.contains(seq));
        while let Some((deadline, seq)) = self.by_deadline.first()
            && deadline <= now
        {
            self.end(seq, reason, revision, replies);
        }
    }

    /// Ends a write without its result. `reason` is reported only if the write is certainly in no log.
    fn end(&mut self, seq: u64, reason: NotApplied, revision: Index, replies: &mut Vec<Reply>) {
        let PendingWrite { ticket, may_be_in_log, encoded, .. } = self.remove(seq);
        let key = idempotency_key_of(&encoded.payload);
        if !may_be_in_log {
            self.note_refusal(ticket, key);
        } else if !key.is_empty() {
            if self.unknown_keys.len() == UNKNOWN_KEYS_MAX {
                self.unknown_keys.pop_front();
            }
            self.unknown_keys.push_back(key.into());
        }

        let outcome = if may_be_in_log { Outcome::OutcomeUnknown } else { Outcome::NotApplied(reason) };
        if let Some(ticket) = ticket {
            replies.push(Reply { ticket, revision, outcome });
        }
    }

    /// Handles a client that has disconnected.
    ///
    /// A write that no other node has seen is dropped; the gap is harmless, because only the order of
    /// sequence numbers matters. A write that may be in a log is still offered, and ends like any other.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        let Some(seq) = self.by_ticket.get(ticket) else { return };
        self.by_ticket.remove(ticket, seq);
        let write = &mut self.waiting[seq];
        write.ticket = None;
        if !write.may_be_in_log {
            self.remove(seq);
        }
    }

    fn remove(&mut self, seq: u64) -> PendingWrite {
        let write = self.waiting.remove(seq).expect("only waiting writes end");
        self.by_deadline.remove(write.deadline, seq);
        if !write.may_be_in_log {
            self.unapplied.remove(seq);
        }
        self.bytes -= write.encoded.payload.len();
        if let Some(ticket) = write.ticket {
            self.by_ticket.remove(ticket, seq);
        }
        write
    }

    pub(crate) fn next_deadline(&self) -> Millis {
        self.by_deadline.first().map_or(Millis::NEVER, |(deadline, _)| deadline)
    }

    /// The sequence numbers of the waiting writes.
    pub(crate) fn seqs(&self) -> impl Iterator<Item = u64> {
        self.waiting.iter_from(0).map(|(seq, _)| seq)
    }

    /// Whether a client waits for an answer.
    pub(crate) fn has_clients(&self) -> bool {
        !self.by_ticket.is_empty()
    }

    /// How many writes wait, and their payload bytes.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.waiting.len(), self.bytes)
    }

    pub(crate) fn has_ticket(&self, ticket: Ticket) -> bool {
        self.by_ticket.get(ticket).is_some()
    }
}
