//! The renewals of this node's clients that wait for the leader's decision.
//!
//! Renewing twice does no harm, so a renewal is sent again whenever its response may be lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::limits::{WRITES_IN_FLIGHT_BYTES_MAX, WRITES_IN_FLIGHT_MAX};
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::kv::command::Write;
use crate::node::kv::payload::Payload;
use crate::node::kv::session::WriteId;
use crate::node::raft::types::Index;
use crate::node::replica::io::{NotApplied, Outcome, RenewalCounts, Reply, Ticket};

/// The TTL renewals of this node's clients that wait for the leader's decision, whether already sent or not. Their
/// number and total size have the same limits as those of pending writes.
#[derive(Debug)]
pub(crate) struct RenewalOutbox {
    /// The ID of the last renewal. Renewals are counted apart from writes. The count starts at random, so a
    /// response to an earlier process does not match.
    last_id: WriteId,
    /// The renewals by sequence number.
    waiting: BTreeMap<u64, PendingRenewal>,
    by_deadline: BTreeSet<(Millis, u64)>,
    by_ticket: BTreeMap<Ticket, u64>,
    /// The payload bytes of `waiting`.
    bytes: usize,
    /// Every waiting renewal up to this number was sent to the current leader.
    sent_seq: u64,
    /// A renewal is sent again after this many milliseconds without a response.
    retry_after: u64,
    pub(crate) counts: RenewalCounts,
}

/// A client's renewal that waits for the leader's decision.
#[derive(Debug)]
pub(crate) struct PendingRenewal {
    pub(crate) ticket: Ticket,
    pub(crate) arrived_at: Millis,
    pub(crate) deadline: Millis,
    pub(crate) payload: Vec<u8>,
    /// When the renewal was last sent. `None`: it was never sent, so it cannot have had any effect.
    sent_at: Option<Millis>,
}

impl RenewalOutbox {
    pub(crate) fn new(before_first: WriteId, retry_after: u64) -> RenewalOutbox {
        RenewalOutbox {
            last_id: before_first,
            waiting: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            by_ticket: BTreeMap::new(),
            bytes: 0,
            sent_seq: 0,
            retry_after,
            counts: RenewalCounts::default(),
        }
    }

    /// Queues a renewal, or refuses it when too much is waiting.
    pub(crate) fn add(
        &mut self,
        now: Millis,
        ticket: Ticket,
        write: Write,
        deadline: Millis,
    ) -> Result<(), NotApplied> {
        self.last_id.seq += 1;
        let payload = Payload { id: self.last_id, time: LogicalTime::default(), write }.encode();
        let bytes = self.bytes + payload.len();
        if self.waiting.len() >= WRITES_IN_FLIGHT_MAX || bytes > WRITES_IN_FLIGHT_BYTES_MAX {
            return Err(NotApplied::Overloaded);
        }

        let seq = self.last_id.seq;
        self.bytes = bytes;
        self.by_ticket.insert(ticket, seq);
        self.by_deadline.insert((deadline, seq));
        self.waiting
            .insert(seq, PendingRenewal { ticket, arrived_at: now, deadline, payload, sent_at: None });
        Ok(())
    }

    /// The next payload to send to the leader.
    pub(crate) fn take_unsent(&mut self, now: Millis) -> Option<Vec<u8>> {
        let (&seq, renewal) = self.waiting.range_mut(self.sent_seq + 1..).next()?;
        self.sent_seq = seq;
        renewal.sent_at = Some(now);
        Some(renewal.payload.clone())
    }

    /// Marks all renewals to be sent again.
    pub(crate) fn send_again(&mut self) {
        self.sent_seq = 0;
    }

    /// Ends the renewals whose deadline has passed, and marks the others to be sent again if the oldest has
    /// waited too long.
    pub(crate) fn expire(&mut self, now: Millis, revision: Index, replies: &mut Vec<Reply>) {
        while let Some(&(deadline, seq)) = self.by_deadline.first()
            && deadline <= now
        {
            let PendingRenewal { ticket, sent_at, .. } = self.remove(seq).expect("it has a deadline");
            let outcome = match sent_at {
                Some(_) => Outcome::OutcomeUnknown,
                None => Outcome::NotApplied(NotApplied::NoLeader),
            };
            replies.push(Reply { ticket, revision, outcome });
        }

        if self.retry_deadline() <= now {
            self.send_again();
        }
    }

    /// Drops the renewal of a client that has gone, if the ticket belongs to one.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        if let Some(&seq) = self.by_ticket.get(&ticket) {
            self.remove(seq);
        }
    }

    /// Removes and returns a waiting renewal. Returns `None` if it has ended already.
    pub(crate) fn remove(&mut self, seq: u64) -> Option<PendingRenewal> {
        let renewal = self.waiting.remove(&seq)?;
        self.by_deadline.remove(&(renewal.deadline, seq));
        self.by_ticket.remove(&renewal.ticket);
        self.bytes -= renewal.payload.len();
        Some(renewal)
    }

    fn retry_deadline(&self) -> Millis {
        let oldest = self.waiting.range(..=self.sent_seq).next();
        let sent_at = oldest.and_then(|(_, renewal)| renewal.sent_at);
        sent_at.map_or(Millis::NEVER, |sent_at| sent_at.after(self.retry_after))
    }

    pub(crate) fn next_deadline(&self) -> Millis {
        let expiry = self.by_deadline.first().map_or(Millis::NEVER, |(deadline, _)| *deadline);
        expiry.min(self.retry_deadline())
    }

    /// How many renewals wait.
    pub(crate) fn in_flight(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn has_ticket(&self, ticket: Ticket) -> bool {
        self.by_ticket.contains_key(&ticket)
    }
}
