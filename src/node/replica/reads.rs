//! The waiting reads of this node's clients. Linearizable ones use `ReadIndex` (Raft dissertation, section
//! 6.4).
//!
//! ```text
//!  new ──ask──> asked under a context ──confirm(index)──> waits for applied >= index ──> answered
//!   ^                    │
//!   └──── ask again ─────┘   leader, term or link changed, or no answer came
//! ```
//!
//! All reads that arrived since the last query share the next one. Reads are numbered in the order of
//! arrival, so a query covers a range of numbers. A context is never used twice: the response to an old query
//! says nothing about reads that arrived after it was sent.

use std::collections::VecDeque;

use crate::common::limits::READ_CONTEXTS_ASKED_MAX;
use crate::common::util::fair_queue::FairQueue;
use crate::common::util::numbered_queue::{NumberedQueue, QueueIndex};
use crate::common::util::rng::Rng;
use crate::common::util::time::Millis;
use crate::node::raft::message::ReadContext;
use crate::node::raft::types::Index;
use crate::node::replica::io::{KeyRange, Listing, NotApplied, Outcome, Reply, Request, Ticket};
use crate::node::replica::submission::Caller;

/// The maximum number of unanswered client reads on one node, to bound memory. Above this, clients get 503.
pub const READS_IN_FLIGHT_MAX: usize = 16 << 10;

/// The starting value for a process's `ReadIndex` request IDs. It is random, because a response to an earlier process
/// may still be in transit, and must not match a new request.
pub(crate) fn before_first_context(seed: u64) -> ReadContext {
    ReadContext(Rng::new(seed).next_u64() >> 1)
}

/// The reads that this node has accepted and not yet answered.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The ID of the last `ReadIndex` request. It only increases.
    last_context: ReadContext,
    /// The number of the last read that arrived.
    last_number: u64,
    /// Every unconfirmed read up to this number is covered by a query in `queries`.
    covered_number: u64,
    /// Unanswered `ReadIndex` requests, oldest first. At most [`READ_CONTEXTS_ASKED_MAX`].
    queries: VecDeque<Query>,
    /// The reads by number.
    waiting: NumberedQueue<Read>,
    /// The confirmed reads by read index, except those in `ready` and `counting`.
    by_index: QueueIndex<Index>,
    /// All reads in `waiting`, ordered by deadline.
    by_deadline: QueueIndex<Millis>,
    /// The number of each read in `waiting`, by its ticket.
    by_ticket: QueueIndex<Ticket>,
    /// The reads whose index is applied.
    ready: FairQueue<u64>,
    /// Count requests that are ready. The first one is being counted.
    counting: FairQueue<u64>,
    /// The highest revision at which a read was answered before that revision was applied (see `look_ahead.rs`). Later
    /// stale reads wait for this revision, so that they do not go back in time.
    answered_to: Index,
    /// The last read that [`Reads::take_ahead`] has looked at.
    ahead_cursor: u64,
    /// A `ReadIndex` request is sent again after this many milliseconds without a response.
    retry_after: u64,
}

/// One `ReadIndex` query. It covers those of the reads `first..=last` that still wait.
#[derive(Debug)]
struct Query {
    context: ReadContext,
    first: u64,
    last: u64,
    asked_at: Millis,
}

/// A waiting request that is not a write.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    pub(crate) deadline: Millis,
    pub(super) caller: Caller,
    /// Whether the read is in `ready` or `counting`.
    is_queued: bool,
    /// The read index: the read may be answered once this is applied. `None`: not confirmed yet.
    confirmed: Option<Index>,
}

impl Reads {
    /// Creates an empty set of reads. A query is sent again after `retry_after` milliseconds. That only
    /// matters when a response is lost without a link breaking visibly.
    pub(crate) fn new(before_first: ReadContext, retry_after: u64) -> Reads {
        Reads { last_context: before_first, retry_after, ..Reads::default() }
    }

    /// Queues a read, or refuses it when too many are waiting.
    pub(crate) fn add(
        &mut self,
        ticket: Ticket,
        request: Request,
        deadline: Millis,
        caller: Caller,
    ) -> Result<(), NotApplied> {
        let waiting_max = match &request {
            Request::OwnBarrier => usize::MAX,
            // Stale reads must still work when the queue is full of reads that wait for a leader.
            request if request.is_stale() => 2 * READS_IN_FLIGHT_MAX,
            _ => READS_IN_FLIGHT_MAX,
        };
        if self.waiting.len() >= waiting_max {
            return Err(NotApplied::Overloaded);
        }

        self.last_number += 1;
        let number = self.last_number;
        let mut confirmed = None;
        if request.is_stale() {
            confirmed = Some(self.answered_to);
            self.by_index.insert(self.answered_to, number);
        }
        self.by_ticket.insert(ticket, number);
        self.by_deadline.insert(deadline, number);
        self.waiting.push(number, Read { ticket, request, deadline, caller, is_queued: false, confirmed });
        Ok(())
    }

    /// Sends one query for all reads that have none, unless too many queries are open. `ask` returns whether
    /// it could send the query.
    pub(crate) fn maybe_ask(&mut self, now: Millis, ask: impl FnOnce(ReadContext) -> bool) {
        if self.covered_number == self.last_number {
            return;
        }

        if self.queries.len() >= READ_CONTEXTS_ASKED_MAX {
            // A query whose reads have all ended needs no response.
            self.queries.retain(|query| {
                self.waiting.iter_from(query.first).next().is_some_and(|(number, _)| number <= query.last)
            });
        }

        let uncovered =
            self.waiting.iter_from(self.covered_number + 1).find(|(_, read)| read.confirmed.is_none());
        let Some((first, _)) = uncovered else {
            self.covered_number = self.last_number;
            return;
        };
        if self.queries.len() >= READ_CONTEXTS_ASKED_MAX {
            return;
        }

        let context = self.next_context();
        let is_sent = ask(context);
        if is_sent {
            self.queries.push_back(Query { context, first, last: self.last_number, asked_at: now });
            self.covered_number = self.last_number;
        }
    }

    /// A `ReadIndex` request ID that this process has not used yet.
    pub(crate) fn next_context(&mut self) -> ReadContext {
        self.last_context = ReadContext(self.last_context.0 + 1);
        self.last_context
    }

    /// Drops the unanswered `ReadIndex` requests, whose responses may never come. The next request covers all
    /// unconfirmed reads.
    pub(crate) fn ask_again(&mut self) {
        self.queries.clear();
        self.covered_number = 0;
    }

    /// Asks again when the oldest query has waited too long. Its response may have been lost on the leader's
    /// outgoing link, whose failure this node cannot see.
    pub(crate) fn maybe_ask_again(&mut self, now: Millis) {
        if self.retry_deadline() <= now {
            self.ask_again();
        }
    }

    /// Handles the leader's response. An unknown context is an old one and confirms nothing.
    pub(crate) fn confirm(&mut self, context: ReadContext, index: Index) {
        let Some(position) = self.queries.iter().position(|query| query.context == context) else {
            return;
        };
        let query = self.queries.remove(position).expect("just found");

        for (number, read) in self.waiting.iter_mut_from(query.first) {
            if number > query.last {
                break;
            }
            if read.confirmed.is_none() {
                // A transfer only needs the leader confirmed; it does not read the state.
                let is_transfer = matches!(read.request, Request::TransferLeader { .. });
                let index = if is_transfer { Index(0) } else { index };
                read.confirmed = Some(index);
                self.by_index.insert(index, number);
            }
        }
    }

    /// Takes a read that can be answered from the state at `applied`. Clients are served round robin. Count
    /// requests are not returned but queued for [`Reads::counting`].
    pub(crate) fn take_ready(&mut self, applied: Index) -> Option<Read> {
        while let Some((index, number)) = self.by_index.first()
            && index <= applied
        {
            self.by_index.remove(index, number);
            let read = &mut self.waiting[number];
            read.is_queued = true;
            let is_count = matches!(read.request, Request::List { listing: Listing::Count, .. });
            let queue = if is_count { &mut self.counting } else { &mut self.ready };
            queue.push(read.caller.client, number);
        }
        let number = self.ready.pop()?;
        Some(self.remove_unqueued(number))
    }

    /// Takes a read that passes `is_wanted` and may be answered at `index`, which is not applied yet. Each call
    /// continues the previous search. Returns `None` at the end, and the next call starts from the beginning.
    pub(crate) fn take_ahead(&mut self, index: Index, is_wanted: impl Fn(&Request) -> bool) -> Option<Read> {
        let found = self.waiting.iter_from(self.ahead_cursor + 1).find(|(_, read)| {
            let is_covered = read.confirmed.is_some_and(|confirmed| confirmed <= index);
            is_covered && read.caller.needs_only_reply && is_wanted(&read.request)
        });
        let Some((number, _)) = found else {
            self.ahead_cursor = 0;
            return None;
        };
        self.ahead_cursor = number;
        self.answered_to = self.answered_to.max(index);
        Some(self.remove(number))
    }

    /// Whether any read can make progress with the state at `applied`.
    pub(crate) fn has_ready(&self, applied: Index) -> bool {
        if !self.ready.is_empty() || !self.counting.is_empty() {
            return true;
        }
        self.by_index.first().is_some_and(|(index, _)| index <= applied)
    }

    /// The sequence number and key range of the count request in progress.
    pub(crate) fn counting(&self) -> Option<(u64, &KeyRange)> {
        let number = *self.counting.front()?;
        let Request::List { range, .. } = &self.waiting[number].request else {
            unreachable!("only count requests are queued for counting")
        };
        Some((number, range))
    }

    /// Removes the request that was being counted, and returns its ticket.
    ///
    /// # Panics
    /// When no request is being counted.
    pub(crate) fn end_counting(&mut self) -> Ticket {
        let number = self.counting.pop().expect("a range is being counted");
        self.remove_unqueued(number).ticket
    }

    /// Fails the reads whose index is above `committed`.
    pub(crate) fn give_up(&mut self, committed: Index, revision: Index, replies: &mut Vec<Reply>) {
        while let Some((index, number)) = self.by_index.last()
            && index > committed
        {
            let ticket = self.remove(number).ticket;
            replies.push(Reply { ticket, revision, outcome: Outcome::NotApplied(NotApplied::Behind) });
        }
    }

    /// Fails the reads whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Millis, revision: Index, replies: &mut Vec<Reply>) {
        while let Some((deadline, number)) = self.by_deadline.first()
            && deadline <= now
        {
            let read = self.remove(number);
            // These wait for no leader, only for their quota of a turn.
            let has_only_queued = read.request.is_stale() || read.confirmed == Some(Index(0));
            let reason = if has_only_queued { NotApplied::Overloaded } else { NotApplied::NoLeader };
            replies.push(Reply { ticket: read.ticket, revision, outcome: Outcome::NotApplied(reason) });
        }
    }

    /// Drops the read of a client that has gone, if the ticket belongs to a read.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        if let Some(number) = self.by_ticket.get(ticket) {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: u64) -> Read {
        let read = self.remove_unqueued(number);
        if read.is_queued {
            self.ready.remove(read.caller.client, &number);
            self.counting.remove(read.caller.client, &number);
        } else if let Some(index) = read.confirmed {
            self.by_index.remove(index, number);
        }
        read
    }

    /// Removes a read that is not in `by_index`, `ready` or `counting`.
    fn remove_unqueued(&mut self, number: u64) -> Read {
        let read = self.waiting.remove(number).expect("only waiting reads end");
        self.by_deadline.remove(read.deadline, number);
        self.by_ticket.remove(read.ticket, number);
        read
    }

    fn retry_deadline(&self) -> Millis {
        match self.queries.front() {
            Some(oldest) if !self.waiting.is_empty() => oldest.asked_at.after(self.retry_after),
            _ => Millis::NEVER,
        }
    }

    pub(crate) fn next_deadline(&self) -> Millis {
        let expiry = self.by_deadline.first().map_or(Millis::NEVER, |(deadline, _)| deadline);
        expiry.min(self.retry_deadline())
    }

    /// How many reads wait.
    pub(crate) fn in_flight(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn has_ticket(&self, ticket: Ticket) -> bool {
        self.by_ticket.get(ticket).is_some()
    }
}
