//! The queue of large writes, which applies backpressure before they enter the log.
//!
//! Every read and renewal waits for the entries before it, and every node holds copies of them. So the large writes in
//! progress may have only a few turns of work together: the *window*. The others wait here, before they get a place in
//! the log, and clients start them round robin. Small writes never wait here. The number of connections and of
//! pipelined requests bounds those.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::limits::SMALL_WRITE_BYTES_MAX;
use crate::common::util::fair_queue::{ClientId, FairQueue};
use crate::common::util::time::Millis;
use crate::node::api::action::{Action, Submission};
use crate::node::replica::io::{NodeStorage, NotApplied, Outcome, Request, Ticket};
use crate::node::server::node::Node;

/// The large writes of a node. Each connection has at most one of them waiting to start.
#[derive(Debug, Default)]
pub(super) struct LargeWrites {
    waiting: BTreeMap<Ticket, WaitingWrite>,
    queue: FairQueue<Ticket>,
    by_deadline: BTreeSet<(Millis, Ticket)>,
    /// The large writes that have left the queue and now wait for a read barrier, each with its estimated work in
    /// bytes.
    at_barrier: BTreeMap<Ticket, usize>,
}

#[derive(Debug)]
struct WaitingWrite {
    client: ClientId,
    since: Millis,
    deadline: Millis,
    submission: Box<Submission>,
}

impl LargeWrites {
    pub(super) fn is_waiting(&self, ticket: Ticket) -> bool {
        self.waiting.contains_key(&ticket)
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Forgets a write whose client has gone, or whose read barrier has ended.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.remove(ticket);
        self.at_barrier.remove(&ticket);
    }

    fn remove(&mut self, ticket: Ticket) -> Option<WaitingWrite> {
        let write = self.waiting.remove(&ticket)?;
        self.queue.remove(write.client, &ticket);
        self.by_deadline.remove(&(write.deadline, ticket));
        Some(write)
    }
}

impl<S: NodeStorage> Node<S> {
    /// Admits a request, or queues it if it is a large write that cannot start yet. A queued write also holds back the
    /// later requests of its connection.
    pub(super) fn admit_or_queue(&mut self, ticket: Ticket, action: Action) {
        let Action::Submit(submission) = action else { return self.admit(ticket, action) };
        let work = self.work_of(&submission);
        if work <= SMALL_WRITE_BYTES_MAX {
            return self.admit(ticket, Action::Submit(submission));
        }
        if self.large_writes.queue.is_empty() && self.is_window_open() {
            return self.start_large_write(ticket, submission, work);
        }

        let pending = &self.clients.waiting[&ticket];
        let client = pending.client_id;
        let deadline = self.deadline(submission.timeout_ms, pending.waited_ms);
        self.clients.set_paused(ticket, true);
        self.large_writes.queue.push(client, ticket);
        self.large_writes.by_deadline.insert((deadline, ticket));
        self.large_writes
            .waiting
            .insert(ticket, WaitingWrite { client, since: self.now, deadline, submission });
    }

    fn work_of(&self, submission: &Submission) -> usize {
        let Request::Write(write) = &submission.request else { return 0 };
        self.replica.store().work_of(&write.command)
    }

    fn start_large_write(&mut self, ticket: Ticket, submission: Box<Submission>, work: usize) {
        self.admit(ticket, Action::Submit(submission));
        if self.revocation.at_barrier.contains_key(&ticket) {
            self.large_writes.at_barrier.insert(ticket, work);
        }
    }

    fn is_window_open(&self) -> bool {
        let used = self
            .large_writes
            .at_barrier
            .values()
            .copied()
            .fold(self.replica.unapplied_work_bytes(), usize::saturating_add);
        used < self.replica.write_window_bytes()
    }

    /// Whether [`Node::advance_large_writes`] would start a write.
    pub(super) fn may_start_large_write(&self) -> bool {
        !self.large_writes.queue.is_empty() && self.is_window_open()
    }

    /// Refuses the queued writes that have timed out. Then starts others, until the work of the writes in progress
    /// reaches its limit.
    pub(super) fn advance_large_writes(&mut self) {
        while let Some(&(deadline, ticket)) = self.large_writes.by_deadline.first()
            && deadline <= self.now
        {
            let Some(submission) = self.end_waiting(ticket) else { continue };
            let has_leader = self.replica.raft().leader().is_some();
            let reason = if has_leader { NotApplied::Overloaded } else { NotApplied::NoLeader };
            self.clients.expect_reply(ticket, submission.delivery);
            self.answer_at_once(ticket, submission.request, Outcome::NotApplied(reason));
        }

        while self.may_start_large_write() {
            let ticket = self.large_writes.queue.pop().expect("a write waits");
            let Some(submission) = self.end_waiting(ticket) else { continue };
            let work = self.work_of(&submission);
            self.start_large_write(ticket, submission, work);
        }
    }

    /// Takes a write out of the queue. `None` if its connection has closed in this turn.
    fn end_waiting(&mut self, ticket: Ticket) -> Option<Box<Submission>> {
        let write = self.large_writes.remove(ticket)?;
        self.clients.set_paused(ticket, false);
        // The time in the queue counts towards the request's timeout.
        self.clients.waiting.get_mut(&ticket)?.waited_ms += self.now - write.since;
        Some(write.submission)
    }
}
