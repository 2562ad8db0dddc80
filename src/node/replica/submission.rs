//! Where the requests of clients enter the replica: each is refused at once, or queued by its kind.

use crate::common::limits::levels::{FAIR_HISTORY_LEVEL, HISTORY_LEVEL};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::kv::command::Command;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::io::{NotApplied, Outcome, Request, Ticket};
use crate::node::replica::replica::Replica;

/// What the replica must know of the sender of a request. The default is the node itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Caller {
    pub(crate) client: ClientId,
    /// Whether the caller needs only the reply and the access tokens, and reads no keys from the state afterwards.
    /// Such a read may be answered at a revision that is not applied yet: see `look_ahead.rs`.
    pub(crate) needs_only_reply: bool,
    /// The bytes that the caller reads from the state after the reply. They count towards the budget of the turn.
    pub(crate) later_bytes: usize,
}

impl<S: NodeStorage> Replica<S> {
    /// Accepts a client's request. Each ticket gets exactly one reply, unless it is cancelled. The reply
    /// comes from [`Replica::sync`]: possibly in this turn, and at the latest in the first turn at or after
    /// `deadline`. For a write that waits in a queue, its wait is added to that.
    ///
    /// # Panics
    /// When a write breaks a rule of [`Command::check`], or the ticket is
    /// waiting already.
    pub fn submit(
        &mut self,
        caller: Caller,
        now: Millis,
        ticket: Ticket,
        mut request: Request,
        deadline: Millis,
    ) {
        assert!(!self.is_waiting(ticket), "{ticket:?} is waiting already; each request needs its own ticket");

        if let Some(reason) = self.refusal(now, &request, deadline) {
            return match &request {
                Request::Write(write) => self.refuse_write(ticket, write, reason),
                _ => self.answer(ticket, Outcome::NotApplied(reason)),
            };
        }
        if let Request::Write(write) = &request
            && self.needs_upgrade(&write.command)
        {
            return self.answer(ticket, Outcome::UpgradeNeeded);
        }

        // Until the level is raised, a leader would reject every write that names its writer. A node that is behind
        // knows of the raise from its peers.
        if let Request::Write(write) = &mut request
            && self.cluster_level() < HISTORY_LEVEL
        {
            write.attribution = None;
        }
        if let Request::Write(write) = &mut request
            && write.is_recorded
        {
            write.is_recorded = self.cluster_level() >= FAIR_HISTORY_LEVEL;
        }

        let queued = match request {
            Request::Write(write) if matches!(write.command, Command::Renew(_)) => {
                self.renewals.add(now, ticket, write, deadline)
            }
            Request::Write(write) => {
                self.writes.add(now, Some(ticket), write, deadline, &self.store).map(drop)
            }
            request => self.reads.add(ticket, request, deadline, caller),
        };
        if let Err(reason) = queued {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    fn is_waiting(&self, ticket: Ticket) -> bool {
        self.writes.has_ticket(ticket)
            || self.reads.has_ticket(ticket)
            || self.renewals.has_ticket(ticket)
            || self.waits.has_ticket(ticket)
            || self.cluster_requests.tickets().any(|other| other == ticket)
    }

    /// Why this node refuses the request immediately, if it does.
    fn refusal(&self, now: Millis, request: &Request, deadline: Millis) -> Option<NotApplied> {
        let is_transfer = matches!(request, Request::TransferLeader { .. });
        let is_about_members = is_transfer || matches!(request, Request::Remove { .. });
        let needs_leader = !request.is_stale();

        if self.stopping && is_transfer {
            return Some(NotApplied::Stopping);
        }
        // A timeout is reported as `NoLeader`.
        if deadline <= now && needs_leader {
            return Some(NotApplied::NoLeader);
        }
        if !self.raft.is_member() {
            return Some(NotApplied::NotReady);
        }
        if needs_leader && !is_about_members && self.is_cluster_given_up() {
            return Some(NotApplied::GivenUp);
        }

        let Request::Write(write) = request else { return None };
        // A node that is behind cannot tell what a write would add, or whether it is a retry.
        if self.raft.falls_behind() {
            return Some(NotApplied::Behind);
        }
        if self.has_no_space_for(now, write) {
            return Some(NotApplied::DiskFull);
        }
        None
    }

    /// Drops the request of a client that has gone; no reply follows. A write continues only if it may
    /// already be in some log. A waiter leaves its queue, and a grant of this turn is undone. Unknown tickets
    /// are ignored, because their reply may just have been sent.
    pub fn cancel(&mut self, ticket: Ticket) {
        self.replies.retain(|reply| reply.ticket != ticket);

        self.writes.cancel(ticket);
        self.reads.cancel(ticket);
        self.renewals.cancel(ticket);
        self.waits.cancel(ticket);
        // A transfer or removal continues if the leader was already asked for it.
        self.cluster_requests.cancel(ticket);
    }
}
