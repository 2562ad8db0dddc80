//! From a client's request to its response. The request goes to the replica with a ticket. The reply becomes
//! a response, or starts a stream or a wait.

use crate::common::services::JUDGED_BYTES_MAX;
use crate::common::util::time::Millis;
use crate::node::api::action::{Action, Delivery, Effect, Subject, Submission};
use crate::node::api::responder::{Answer, failure, is_failure, render};
use crate::node::http::problem::Problem;
use crate::node::replica::io::{Attribution, NodeStorage, NotApplied, Outcome, Reply, Request, Ticket};
use crate::node::replica::submission::Caller;
use crate::node::server::node::Node;

/// The ticket for the read barriers of the hub, which tracks all watches and waits. Clients' tickets start
/// at 1.
pub(super) const HUB_TICKET: Ticket = Ticket(0);

impl<S: NodeStorage> Node<S> {
    /// Takes a request that has been received completely. It may have to wait for a read barrier first.
    pub(super) fn admit(&mut self, ticket: Ticket, action: Action) {
        self.note_token_use(ticket, &action);
        match self.barrier_deadline(ticket, &action) {
            Some(deadline) => self.wait_for_barrier(ticket, action, deadline),
            None => self.start_request(ticket, action),
        }
    }

    /// Starts a request, unless the node's current state rules it out or its token no longer allows it.
    pub(super) fn start_request(&mut self, ticket: Ticket, mut action: Action) {
        // The rights are those for the resolved request, and their error comes first.
        let resolved = self.resolve(&mut action);
        let allowed = self.check_token(ticket, &action);
        if let Err(problem) = allowed.and(resolved) {
            return self.deny(ticket, problem);
        }

        match action {
            Action::Submit(submission) => self.submit(ticket, submission),
            Action::Describe(page) => self.respond(ticket, page.describe(&self.view_for(ticket))),
            Action::Answer(answer) => self.respond(ticket, *answer),
            Action::Deny(denial) => self.settle(ticket, &denial, false),
        }
    }

    fn resolve(&self, action: &mut Action) -> Result<(), Problem> {
        let Action::Submit(submission) = action else { return Ok(()) };
        let Delivery::Once(responder) = &mut submission.delivery else { return Ok(()) };
        responder.resolve(&mut submission.request, self.replica.store(), self)
    }

    fn submit(&mut self, ticket: Ticket, mut submission: Box<Submission>) {
        let pending = &self.clients.waiting[&ticket];
        let waited_ms = if pending.effect == Effect::None { 0 } else { pending.waited_ms };
        let deadline = self.deadline(submission.timeout_ms, waited_ms);
        let immediate_outcome = self.immediate_outcome(ticket, &submission, deadline);

        // A probe shows no keys, so it need not wait for a long entry either.
        let reads_no_other_keys = submission.subject == Subject::Request || submission.subject.is_probe();
        let needs_only_reply = matches!(submission.delivery, Delivery::Once(_)) && reads_no_other_keys;
        let mut caller = Caller { client: pending.client_id, needs_only_reply, later_bytes: 0 };
        if submission.reads_store() {
            caller.needs_only_reply = false;
            caller.later_bytes = JUDGED_BYTES_MAX;
        }
        if let Request::Write(write) = &mut submission.request {
            let writer = self.replica.store().writers().named(pending.writer());
            // The leader sets the time.
            write.attribution = Some(Attribution { writer, time_s: 0 });
        }
        if let Delivery::Wait(wait) = &mut submission.delivery {
            wait.subscription.until = self.now.after(wait.wait_ms);
        }
        if let Some(stream) = submission.if_long.take() {
            self.clients.waiting.get_mut(&ticket).expect("the request is pending").if_long = Some(stream);
        }
        self.clients.expect_reply(ticket, submission.delivery);

        match immediate_outcome {
            Some(outcome) => self.answer_at_once(ticket, submission.request, outcome),
            None => self.replica.submit(caller, self.now, ticket, submission.request, deadline),
        }
    }

    pub(super) fn answer_at_once(&mut self, ticket: Ticket, request: Request, outcome: Outcome) {
        if let Request::Write(write) = &request
            && let Outcome::NotApplied(reason) = &outcome
        {
            self.replica.refuse_write(ticket, write, *reason);
        } else {
            let revision = self.replica.store().applied_index();
            self.answer(Reply { ticket, revision, outcome });
        }
    }

    /// The outcome of a request that need not go to the replica.
    fn immediate_outcome(
        &self,
        ticket: Ticket,
        submission: &Submission,
        deadline: Millis,
    ) -> Option<Outcome> {
        // The request timed out during a standstill. The client has given up, and may have sent newer
        // requests since.
        if deadline <= self.now {
            return Some(Outcome::NotApplied(NotApplied::TooLate));
        }
        if !self.has_room_for_reads(ticket, &submission.request) {
            return Some(Outcome::NotApplied(NotApplied::Overloaded));
        }

        let is_stopping = self.stop_by.is_some();
        if is_stopping && submission.subject.is_probe() {
            return Some(Outcome::NotApplied(NotApplied::Stopping));
        }
        // A subscription that needs no read barrier continues as if one had succeeded.
        let applied = self.replica.store().applied_index();
        if !is_stopping && submission.delivery.begins_at_once(applied) && self.replica.raft().is_member() {
            return Some(Outcome::Reached);
        }
        None
    }

    pub(super) fn caller(&self, ticket: Ticket, needs_only_reply: bool) -> Caller {
        Caller { client: self.clients.waiting[&ticket].client_id, needs_only_reply, later_bytes: 0 }
    }

    pub(super) fn deadline(&self, timeout_ms: Option<u64>, waited_ms: u64) -> Millis {
        let timeout_ms = timeout_ms.unwrap_or(self.context.limits.request_timeout_ms);
        self.now.after(timeout_ms.saturating_sub(waited_ms))
    }

    /// Turns the replica's replies into responses.
    pub(super) fn answer_all(&mut self) {
        let mut replies = std::mem::take(&mut self.replies);
        for reply in replies.drain(..) {
            let is_for_client = self.screen_reply(&reply);
            if is_for_client {
                self.answer(reply);
            }
        }
        self.replica.reuse_replies(replies);
    }

    fn answer(&mut self, reply: Reply) {
        let ticket = reply.ticket;
        if ticket == HUB_TICKET {
            return self.hub.finish_barrier(reply.outcome == Outcome::Reached);
        }
        if matches!(reply.outcome, Outcome::NotApplied(NotApplied::OutOfMemory)) {
            self.tracker.log_out_of_memory(self.now);
        }

        // The connection may have closed in this turn.
        let Some(delivery) = self.clients.take_delivery(ticket) else { return };
        if let Some(stream) = self.take_stream_if_long(&reply) {
            return match self.clients.admit_surplus(ticket, &stream) {
                Ok(()) => self.start_request(ticket, *stream),
                Err(problem) => self.refuse(ticket, problem),
            };
        }
        if let Err(problem) = self.make_room_for(ticket, &reply.outcome) {
            return self.refuse(ticket, problem);
        }

        match delivery {
            Delivery::Once(responder) => self.respond(ticket, render(&*responder, reply, self)),
            _ if is_failure(&reply.outcome) => self.refuse(ticket, failure(&reply.outcome, self)),
            Delivery::Stream(stream) => self.begin_stream(ticket, *stream),
            Delivery::Wait(wait) => self.begin_wait(wait, reply),
        }
    }

    /// The stream that replaces a page which lacks keys, if the client has asked for all of them.
    fn take_stream_if_long(&mut self, reply: &Reply) -> Option<Box<Action>> {
        match &reply.outcome {
            Outcome::Page(page) if page.has_more => {
                self.clients.waiting.get_mut(&reply.ticket)?.if_long.take()
            }
            _ => None,
        }
    }

    pub(super) fn refuse(&mut self, ticket: Ticket, problem: Problem) {
        self.respond(ticket, Err(problem));
    }

    pub(super) fn respond(&mut self, ticket: Ticket, answer: Answer) {
        self.clients.respond(self.now, ticket, answer);
    }
}
