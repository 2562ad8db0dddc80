//! Linearizable reads of this node's clients that wait (thesis, section 6.4).
//!
//! ```text
//!  new ──ask──> asked under a context ──confirm(index)──> waits for applied >= index ──> answered
//!   ^                    │
//!   └──── ask again ─────┘   leader, term or link changed, or no answer came
//! ```
//!
//! All reads that came since the last question share the next one. Reads are numbered in the order they came, so a
//! question covers a range of numbers. A context is used once, ever: an answer to an old question says nothing about
//! reads that came after it was asked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::limits::{READ_CONTEXTS_ASKED_MAX, READS_IN_FLIGHT_MAX};
use crate::raft::message::ReadContext;
use crate::raft::types::Index;
use crate::replica::io::{KeyRange, Listing, NotApplied, Outcome, Reply, Request, Ticket};
use crate::util::rng::Rng;
use crate::util::time::Millis;

/// The context before the first one of a process, at a place that `seed` chooses: a question of an earlier process may
/// still be on its way back, and must not mean anything here.
pub(crate) fn before_first_context(seed: u64) -> ReadContext {
    ReadContext(Rng::new(seed).next_u64() >> 1)
}

/// The waiting reads of one process.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    last_context: ReadContext,
    last_number: u64,
    /// Every unconfirmed read up to this number is in one of `asked`.
    asked_number: u64,
    /// Questions without an answer, oldest first.
    asked: VecDeque<Question>,
    waiting: BTreeMap<u64, Read>,
    by_index: BTreeSet<(Index, u64)>,
    by_deadline: BTreeSet<(Millis, u64)>,
    by_ticket: BTreeMap<Ticket, u64>,
    /// Those whose keys may be counted: the first one's are.
    counting: VecDeque<u64>,
    /// A question older than this is asked again, in milliseconds.
    retry_after: u64,
}

/// One context with the reads `first..=last` (those of them that still wait).
#[derive(Debug)]
struct Question {
    context: ReadContext,
    first: u64,
    last: u64,
    asked_at: Millis,
}

/// A request that waits for its turn.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) ticket: Ticket,
    pub(crate) request: Request,
    pub(crate) deadline: Millis,
    /// May be answered once this is applied.
    confirmed: Option<Index>,
}

impl Reads {
    /// `retry_after` is in milliseconds. It only matters when an answer is lost without any sign of it.
    pub(crate) fn new(before_first: ReadContext, retry_after: u64) -> Reads {
        Reads { last_context: before_first, retry_after, ..Reads::default() }
    }

    /// Takes a read in, or refuses it when too much is waiting.
    pub(crate) fn add(
        &mut self,
        ticket: Ticket,
        request: Request,
        deadline: Millis,
    ) -> Result<(), NotApplied> {
        let waiting_max = match &request {
            Request::OwnBarrier => usize::MAX,
            // Those that wait for a leader do not stand in the way of these.
            request if request.is_stale() => 2 * READS_IN_FLIGHT_MAX,
            _ => READS_IN_FLIGHT_MAX,
        };
        if self.waiting.len() >= waiting_max {
            return Err(NotApplied::Overloaded);
        }
        self.last_number += 1;
        let number = self.last_number;
        let confirmed = request.is_stale().then_some(Index(0));
        self.by_index.extend(confirmed.map(|index| (index, number)));
        self.by_ticket.insert(ticket, number);
        self.by_deadline.insert((deadline, number));
        self.waiting.insert(number, Read { ticket, request, deadline, confirmed });
        Ok(())
    }

    /// Asks one question for all reads that are in none, if there are any and few enough questions are open. `ask`
    /// says whether the question could be put.
    pub(crate) fn maybe_ask(&mut self, now: Millis, ask: impl FnOnce(ReadContext) -> bool) {
        if self.asked.len() >= READ_CONTEXTS_ASKED_MAX {
            // A question whose reads have all ended needs no answer.
            let waiting = &self.waiting;
            self.asked.retain(|question| waiting.range(question.first..=question.last).next().is_some());
        }
        let mut rest = self.waiting.range(self.asked_number + 1..);
        let Some((&first, _)) = rest.find(|(_, read)| read.confirmed.is_none()) else {
            self.asked_number = self.last_number;
            return;
        };
        if self.asked.len() >= READ_CONTEXTS_ASKED_MAX {
            return;
        }
        let context = ReadContext(self.last_context.0 + 1);
        self.last_context = context;
        if ask(context) {
            self.asked.push_back(Question { context, first, last: self.last_number, asked_at: now });
            self.asked_number = self.last_number;
        }
    }

    /// Forgets the open questions: their answers may never come, and are not waited for. All unconfirmed reads will
    /// be asked about again.
    pub(crate) fn ask_again(&mut self) {
        self.asked.clear();
        self.asked_number = 0;
    }

    /// Asks again when the oldest question has waited for too long: its answer was lost on a link of the leader's
    /// that this node cannot see break.
    pub(crate) fn maybe_ask_again(&mut self, now: Millis) {
        if self.retry_deadline() <= now {
            self.ask_again();
        }
    }

    /// The leader's answer. Unknown contexts are old ones; they confirm nothing.
    pub(crate) fn confirm(&mut self, context: ReadContext, index: Index) {
        let Some(position) = self.asked.iter().position(|question| question.context == context) else {
            return;
        };
        let question = self.asked.remove(position).expect("just found");
        for (number, read) in self.waiting.range_mut(question.first..=question.last) {
            if read.confirmed.is_none() {
                // Who leads is not in the state.
                let index = if let Request::TransferLeader { .. } = read.request { Index(0) } else { index };
                read.confirmed = Some(index);
                self.by_index.insert((index, *number));
            }
        }
    }

    /// A read that may be answered from a state with everything up to `applied` in it. Counts are not given out but go
    /// on, see [`Reads::counting`].
    pub(crate) fn take_ready(&mut self, applied: Index) -> Option<Read> {
        loop {
            let (index, number) = *self.by_index.first()?;
            if index > applied {
                return None;
            }
            let Request::List { listing: Listing::Count, .. } = &self.waiting[&number].request else {
                return Some(self.remove(number));
            };
            self.by_index.pop_first();
            self.counting.push_back(number);
        }
    }

    /// Whether there is something to do with a state that has everything up to `applied` in it.
    pub(crate) fn has_ready(&self, applied: Index) -> bool {
        !self.counting.is_empty() || self.by_index.first().is_some_and(|(index, _)| *index <= applied)
    }

    /// The range whose keys are to be counted, and a number that stands for this one count.
    pub(crate) fn counting(&self) -> Option<(u64, &KeyRange)> {
        let number = *self.counting.front()?;
        let Request::List { range, .. } = &self.waiting[&number].request else {
            unreachable!("only counts are counted")
        };
        Some((number, range))
    }

    /// They are counted.
    ///
    /// # Panics
    /// When none are.
    pub(crate) fn end_counting(&mut self) -> Ticket {
        let number = *self.counting.front().expect("a range is being counted");
        self.remove(number).ticket
    }

    /// Ends the reads that need more than what is committed here.
    pub(crate) fn give_up(&mut self, committed: Index, revision: Index, replies: &mut Vec<Reply>) {
        while let Some(&(index, number)) = self.by_index.last()
            && index > committed
        {
            let (ticket, outcome) = (self.remove(number).ticket, Outcome::NotApplied(NotApplied::Behind));
            replies.push(Reply { ticket, revision, outcome });
        }
    }

    /// Ends the reads whose time is up.
    pub(crate) fn expire(&mut self, now: Millis, revision: Index, replies: &mut Vec<Reply>) {
        while let Some(&(deadline, number)) = self.by_deadline.first()
            && deadline <= now
        {
            let read = self.remove(number);
            // One that needs nobody's word waits for nothing but its turn.
            let reason = match read.confirmed {
                Some(Index(0)) => NotApplied::Overloaded,
                _ => NotApplied::NoLeader,
            };
            replies.push(Reply { ticket: read.ticket, revision, outcome: Outcome::NotApplied(reason) });
        }
    }

    /// The client went away. Says whether the ticket was a read's.
    pub(crate) fn cancel(&mut self, ticket: Ticket) -> bool {
        let Some(&number) = self.by_ticket.get(&ticket) else { return false };
        self.remove(number);
        true
    }

    fn remove(&mut self, number: u64) -> Read {
        let read = self.waiting.remove(&number).expect("only waiting reads end");
        self.by_deadline.remove(&(read.deadline, number));
        self.by_ticket.remove(&read.ticket);
        if let Some(index) = read.confirmed {
            self.by_index.remove(&(index, number));
        }
        if let Request::List { listing: Listing::Count, .. } = &read.request {
            self.counting.retain(|other| *other != number);
        }
        read
    }

    fn retry_deadline(&self) -> Millis {
        let oldest = self.asked.front().filter(|_| !self.waiting.is_empty());
        oldest.map_or(Millis::NEVER, |question| question.asked_at.after(self.retry_after))
    }

    pub(crate) fn next_deadline(&self) -> Millis {
        let expiry = self.by_deadline.first().map_or(Millis::NEVER, |(deadline, _)| *deadline);
        expiry.min(self.retry_deadline())
    }

    /// How many reads wait.
    pub(crate) fn in_flight(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn has_ticket(&self, ticket: Ticket) -> bool {
        self.by_ticket.contains_key(&ticket)
    }
}
