//! Decides when a node may rely on its copy of the stored tokens.
//!
//! The rule: **an answer is checked against the tokens of the state that it comes from, and a refusal is
//! final only if that state is up to date.** So no answer carries data that was written after its token was
//! removed, and a node that cannot know sends the client on.
//!
//! A removed token must also stop working soon. So the applied tokens are trusted only for
//! [`TOKENS_TRUSTED_MS`] after the start of a read barrier that passed. While clients use tokens, the node
//! renews this trust in the background, and requests do not wait. After [`TOKENS_IN_USE_MS`] without such a
//! request it lets the trust lapse, so that an idle cluster sends only heartbeats. The next request then
//! waits for one barrier. An open stream needs no trust: it ends when the node applies the removal.
//!
//! | request | waits for a barrier | if the barrier fails |
//! |---|---|---|
//! | a linearizable read | never: it is a barrier itself | |
//! | a change | while the trust has lapsed; always if it depends on current tokens, keys or members | 503 |
//! | a refusal because of a stored token | always; if the token has changed by then, it is reconsidered | 503 |
//! | a stale read | while the trust has lapsed | 503, unless the node is stuck |
//! | a subscription that begins at once | while the trust has lapsed | 503, unless the node is stuck |
//! | the status | while the trust has lapsed | it is answered |
//!
//! A node is stuck if it cannot catch up, because it hears no leader or has no space. It then delays only
//! changes. To know that before a client asks, a node also runs barriers while a heartbeat is overdue.
//!
//! A cluster that stores no token runs no barriers in the background. There, only the derived root
//! token can be revoked. Unbroken contact with a majority renews the trust: on the leader, and on a follower
//! that forms a majority with it. On other nodes, one change per second waits for a barrier.

use std::collections::BTreeMap;

use crate::common::limits::TOKENS_TRUSTED_MS;
use crate::common::util::time::Millis;
use crate::node::api::action::{Action, Delivery, Effect};
use crate::node::api::auth::access::Denial;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::failure::{outcome_withheld, tokens_unconfirmed};
use crate::node::api::responder::failure;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::replica::io::{
    Applied, NodeStorage, NotApplied, Outcome, Reply, Request, StorageError, Ticket,
};
use crate::node::replica::submission::Caller;
use crate::node::server::client::pending::PendingRequest;
use crate::node::server::node::Node;
use crate::node::server::setup::NEEDS_TOKENS_ADVICE;
use crate::node::watch::Outlets;

/// Milliseconds between background read barriers. Each confirms that this node has missed no change to the stored
/// tokens, so that requests need no barrier of their own.
pub(crate) const TOKENS_RENEWAL_MS: u64 = TOKENS_TRUSTED_MS / 3;
/// After a client's request, background read barriers keep confirming this node's copy of the tokens for this many
/// milliseconds.
const TOKENS_IN_USE_MS: u64 = 5_000;

/// The ticket (request number) of the background read barriers. Clients' tickets never get this high.
pub(super) const TRUST_TICKET: Ticket = Ticket(u64::MAX);
/// Longest time that a refusal or a stale read waits for its read barrier while the node hears from a leader, in
/// milliseconds. This is long enough for a barrier over slow links.
const BARRIER_WAIT_MS_MAX: u64 = 2_000;

/// Tracks whether this node's copy of the stored tokens is known to be up to date, and holds the requests that wait for
/// a read barrier to confirm it.
#[derive(Debug, Default)]
pub(super) struct Revocation {
    trusted_until: Millis,
    /// When the background read barrier started, if one is running.
    renewing_since: Option<Millis>,
    /// When the next background read barrier, which confirms the stored tokens, is due.
    renew_at: Millis,
    /// Until this time, background read barriers keep running because a client has recently used a token.
    in_use_until: Millis,
    /// A read barrier has failed, and no leader was heard after that.
    is_cut_off: bool,
    pub(super) at_barrier: BTreeMap<Ticket, RequestAtBarrier>,
}

/// A request that waits for a read barrier.
#[derive(Debug)]
pub(super) struct RequestAtBarrier {
    /// When the request's read barrier started.
    since: Millis,
    action: Action,
}

impl<S: NodeStorage> Node<S> {
    /// Notes the use of a revocable token, so that background read barriers keep the tokens confirmed for later
    /// requests. Status requests do not count: a monitor sends them day and night, but too far apart to benefit from
    /// those barriers.
    pub(super) fn note_token_use(&mut self, ticket: Ticket, action: &Action) {
        if matches!(action, Action::Submit(_)) && self.clients.waiting[&ticket].revocable().is_some() {
            self.revocation.in_use_until = self.now.after(TOKENS_IN_USE_MS);
        }
    }

    /// The deadline of the read barrier that the request must wait for, if any.
    pub(super) fn barrier_deadline(&self, ticket: Ticket, action: &Action) -> Option<Millis> {
        let depends_on_state = self.depends_on_state(action);
        if !self.context.access.asks_for_tokens() && !depends_on_state {
            return None;
        }

        let pending = &self.clients.waiting[&ticket];
        let is_in_doubt = pending.revocable().is_some() && !self.trusts_tokens();
        if let Action::Submit(change) = action
            && action.effect() != Effect::None
        {
            if is_in_doubt || depends_on_state {
                return Some(self.deadline(change.timeout_ms, pending.waited_ms));
            }
            return None;
        }

        let may_be_revoked = is_in_doubt && self.may_store_tokens();
        let needs_barrier = match action {
            Action::Submit(submission) => {
                let applied = self.replica.store().applied_index();
                may_be_revoked
                    && (submission.request.is_stale() || submission.delivery.begins_at_once(applied))
            }
            Action::Describe(_) => may_be_revoked,
            Action::Deny(_) => true,
            Action::Answer(_) => false,
        };
        if !needs_barrier || self.is_stuck() {
            return None;
        }

        // With a long election timeout, heartbeats are too rare to keep the contact.
        let hears_leader = self.has_contact() || self.now < self.heartbeat_overdue_at();
        let is_worth_waiting = hears_leader && !matches!(action, Action::Describe(_));
        let wait_ms = if is_worth_waiting { BARRIER_WAIT_MS_MAX } else { TOKENS_TRUSTED_MS };
        Some(self.now.after(wait_ms))
    }

    /// Whether this node uses its own state to interpret or refuse the change. If so, a read barrier must first confirm
    /// that the state is up to date.
    fn depends_on_state(&self, action: &Action) -> bool {
        let Action::Submit(submission) = action else { return false };
        // The cluster's level may just have risen.
        if let Request::Write(write) = &submission.request
            && write.command.level() > self.replica.level()
        {
            return true;
        }
        let Delivery::Once(responder) = &submission.delivery else { return false };
        responder.depends_on_state(self)
    }

    /// Makes the request wait for a read barrier. The later requests of its connection wait too.
    pub(super) fn wait_for_barrier(&mut self, ticket: Ticket, action: Action, deadline: Millis) {
        self.clients.set_paused(ticket, true);
        let caller = self.caller(ticket, !self.depends_on_state(&action));
        self.revocation.at_barrier.insert(ticket, RequestAtBarrier { since: self.now, action });
        self.replica.submit(caller, self.now, ticket, Request::Barrier, deadline);
    }

    /// Checks a request against the rights that its token has now.
    pub(super) fn check_token(&self, ticket: Ticket, action: &Action) -> Result<(), Problem> {
        let access = &self.context.access;
        if !access.asks_for_tokens() || matches!(action, Action::Deny(_)) {
            return Ok(());
        }
        match &self.clients.waiting[&ticket].client_rights {
            Some(client_rights) => access.check(client_rights, action),
            None => Ok(()),
        }
    }

    /// Refuses a request that was allowed when it was read, but that its token or the node's state now rules out.
    pub(super) fn deny(&mut self, ticket: Ticket, problem: Problem) {
        let token = self.clients.waiting[&ticket].revocable().and_then(ClientRights::token);
        match self.context.access.refusal(token, problem) {
            Action::Answer(answer) => self.respond(ticket, *answer),
            denial => self.admit(ticket, denial),
        }
    }

    /// Ends the wait of a request that was denied because of its token. `is_current`: a read barrier has passed since
    /// the request arrived. The denial is then final if the token's rights are unchanged, and else the request is
    /// reconsidered. The client gets 503 without such a barrier, or if its connection has not kept the request.
    pub(super) fn settle(&mut self, ticket: Ticket, denial: &Denial, is_current: bool) {
        if !is_current {
            return self.refuse(ticket, tokens_unconfirmed());
        }
        if !self.context.access.upholds(denial) {
            let is_reconsidered = self.clients.reconsider(self.now, ticket);
            if !is_reconsidered {
                self.refuse(ticket, tokens_unconfirmed());
            }
            return;
        }
        if denial.problem.status == Status::UNAUTHORIZED {
            let address = self.clients.waiting.get(&ticket).map(|pending| &*pending.address);
            self.context.warn_of_token(self.now, address, &denial.problem.detail);
        }
        self.refuse(ticket, denial.problem.clone());
    }

    /// Consumes the replies to this module's read barriers, and withholds a write's outcome whose data the client may
    /// no longer see. Returns whether the reply is left for its client.
    pub(super) fn screen_reply(&mut self, reply: &Reply) -> bool {
        let ticket = reply.ticket;
        if ticket == TRUST_TICKET {
            if let Some(since) = self.revocation.renewing_since.take() {
                self.on_barrier(since, &reply.outcome);
            }
            return false;
        }
        if let Some(request) = self.revocation.at_barrier.remove(&ticket) {
            self.release(ticket, request, &reply.outcome);
            return false;
        }

        // A write may outlast its token, because it may take effect. Its outcome may hold values.
        let has_data = matches!(&reply.outcome, Outcome::Applied(applied) if *applied != Applied::Written);
        if has_data && self.check_undiminished(ticket).is_err() {
            self.refuse(ticket, outcome_withheld());
            return false;
        }
        true
    }

    fn check_undiminished(&self, ticket: Ticket) -> Result<(), Problem> {
        match self.clients.waiting.get(&ticket).and_then(PendingRequest::revocable) {
            Some(client_rights) => self.context.access.check_undiminished(client_rights),
            None => Ok(()),
        }
    }

    /// Starts or refuses a request that has waited for a read barrier. `outcome` is the barrier's result.
    fn release(&mut self, ticket: Ticket, request: RequestAtBarrier, outcome: &Outcome) {
        let RequestAtBarrier { since, action } = request;
        let is_confirmed = self.on_barrier(since, outcome);
        self.clients.set_paused(ticket, false);
        self.large_writes.forget(ticket);
        // The connection may have closed in this turn.
        let Some(pending) = self.clients.waiting.get_mut(&ticket) else { return };
        // The time at the barrier counts towards the request's timeout.
        pending.waited_ms += self.now - since;

        if let Action::Deny(denial) = &action {
            self.settle(ticket, denial, *outcome == Outcome::Reached);
        } else if is_confirmed || matches!(action, Action::Describe(_)) {
            self.start_request(ticket, action);
        } else {
            self.release_unconfirmed(ticket, action, outcome);
        }
    }

    /// Refuses a change or read whose read barrier has failed with `outcome`. As an exception, a node that cannot catch
    /// up still serves the read.
    fn release_unconfirmed(&mut self, ticket: Ticket, action: Action, outcome: &Outcome) {
        if action.effect() == Effect::None {
            if self.is_stuck() {
                return self.start_request(ticket, action);
            }
            return self.refuse(ticket, tokens_unconfirmed());
        }

        if let Outcome::NotApplied(reason) = outcome
            && let Action::Submit(submission) = action
            && let Request::Write(write) = &submission.request
        {
            self.replica.refuse_write(ticket, write, *reason);
            return self.clients.expect_reply(ticket, submission.delivery);
        }
        self.refuse(ticket, failure(outcome, self));
    }

    /// Handles the outcome of a read barrier. Returns whether the tokens are confirmed as of `since`, when the barrier
    /// started.
    fn on_barrier(&mut self, since: Millis, outcome: &Outcome) -> bool {
        let until = since.after(TOKENS_TRUSTED_MS);
        // A cluster that was given up changes no tokens, and the operator must still be able to remove
        // members.
        if matches!(outcome, Outcome::Reached | Outcome::NotApplied(NotApplied::GivenUp)) {
            self.extend_trust(until);
            return true;
        }

        // A barrier that ends much later may have failed only because this process was suspended.
        let has_just_lapsed = until <= self.now && self.now < until.after(TOKENS_TRUSTED_MS);
        let may_be_cut_off = match outcome {
            Outcome::NotApplied(NotApplied::NoLeader) => has_just_lapsed,
            Outcome::NotApplied(NotApplied::NotReady) => true,
            _ => false,
        };
        if may_be_cut_off && !self.has_contact() {
            self.revocation.is_cut_off = true;
        }
        false
    }

    fn extend_trust(&mut self, until: Millis) {
        self.revocation.trusted_until = self.revocation.trusted_until.max(until);
    }

    fn trusts_tokens(&self) -> bool {
        self.now < self.revocation.trusted_until
    }

    /// Whether this node has applied all entries that it knows to be committed, and can get no more for now: it is cut
    /// off from the leader, or out of space.
    fn is_stuck(&self) -> bool {
        let raft = self.replica.raft();
        let has_applied_all = self.replica.store().applied_index() == raft.commit_index();
        has_applied_all && (self.revocation.is_cut_off || raft.falls_behind())
    }

    /// Whether a leader was heard recently.
    fn has_contact(&self) -> bool {
        self.replica.last_contact(self.now).is_some_and(|contact| self.now - contact < TOKENS_TRUSTED_MS)
    }

    /// When the leader's next heartbeat is overdue.
    fn heartbeat_overdue_at(&self) -> Millis {
        let Some(contact) = self.replica.last_contact(self.now) else { return Millis(0) };
        let interval_ms = self.replica.raft().configuration().heartbeat_interval_ms();
        contact.after(interval_ms + TOKENS_RENEWAL_MS)
    }

    fn stores_tokens(&self) -> bool {
        self.replica.store().tokens().iter().next().is_some()
    }

    /// Whether the cluster stores tokens, or may have stored a first one that this node has not applied yet.
    fn may_store_tokens(&self) -> bool {
        self.stores_tokens() || self.replica.is_catching_up()
    }

    /// Confirms again that this node's copy of the stored tokens is up to date, if that is due. Call it at the start of
    /// each turn, before clients' requests are read.
    pub(super) fn renew_trust(&mut self) {
        if !self.context.access.asks_for_tokens() {
            return;
        }

        let now = self.now;
        if self.revocation.is_cut_off && self.has_contact() {
            self.revocation.is_cut_off = false;
        }

        if let Some(deadline) = self.trust_deadline()
            && deadline <= now
        {
            self.revocation.renewing_since = Some(now);
            self.revocation.renew_at = now.after(TOKENS_RENEWAL_MS);
            let caller = Caller { needs_only_reply: true, ..Caller::default() };
            self.replica.submit(caller, now, TRUST_TICKET, Request::OwnBarrier, now.after(TOKENS_TRUSTED_MS));
        } else if !self.stores_tokens() {
            self.renew_trust_by_contact();
        }
    }

    /// Extends the time for which this node's tokens count as up to date, using recent contact with a majority in place
    /// of a read barrier. That works only if the cluster stores no tokens, and that time has not run out yet.
    fn renew_trust_by_contact(&mut self) {
        if !self.trusts_tokens() || self.replica.is_catching_up() {
            return;
        }

        // A leader sends heartbeats until it steps down, even if the other voters have long replaced it.
        let raft = self.replica.raft();
        let is_majority =
            raft.is_leader() || raft.leader().is_some_and(|leader| raft.is_majority_with(leader));
        if is_majority && let Some(contact) = self.replica.last_contact(self.now) {
            self.extend_trust(contact.after(TOKENS_TRUSTED_MS));
        }
    }

    /// When to start the next background read barrier, which confirms that this node's tokens are up to date.
    pub(super) fn trust_deadline(&self) -> Option<Millis> {
        let is_needed =
            self.context.access.asks_for_tokens() && self.stores_tokens() && self.stop_by.is_none();
        if !is_needed || self.revocation.renewing_since.is_some() {
            return None;
        }

        let Revocation { renew_at, in_use_until, .. } = self.revocation;
        if renew_at.max(self.now) < in_use_until {
            return Some(renew_at);
        }
        Some(renew_at.max(self.heartbeat_overdue_at()))
    }

    /// Passes a change of the stored tokens on to the connections.
    /// Call it before anything is answered from the state that has the change.
    ///
    /// # Errors
    /// The cluster stores tokens, and this node would serve every client.
    pub(super) fn adopt_tokens(&mut self) -> Result<(), StorageError> {
        let is_open_by_default = !self.context.access.asks_for_tokens() && !self.trusts_network;
        if is_open_by_default && self.stores_tokens() {
            return Err(StorageError::Refused(format!(
                "this cluster has tokens, and this node would serve its keys without one; {NEEDS_TOKENS_ADVICE}"
            )));
        }
        let has_changed = self.context.access.set_stored(self.replica.store().tokens());
        if has_changed {
            self.end_revoked();
        }
        Ok(())
    }

    /// Ends the reads, waits and streams of each token that has lost a right.
    fn end_revoked(&mut self) {
        let mut ended = BTreeMap::new();
        for (ticket, pending) in &self.clients.waiting {
            // A change that was admitted may take effect, so it waits for its outcome. A write that waits in a queue
            // can be withdrawn. A request at a barrier is checked later.
            let can_be_ended = matches!(pending.effect, Effect::None | Effect::Wait);
            if !can_be_ended
                || self.revocation.at_barrier.contains_key(ticket)
                || self.large_writes.is_waiting(*ticket)
            {
                continue;
            }
            if let Err(problem) = self.check_continuing(*ticket, pending) {
                ended.insert(*ticket, problem);
            }
        }

        self.replies.retain(|reply| !ended.contains_key(&reply.ticket));
        for (ticket, problem) in ended {
            self.end_request(ticket, problem);
        }
    }

    /// Checks that a request in progress may continue with its client's current rights. A write in the queue of a lock
    /// needs only the rights for that lock. Any other request fails if its token has lost any right.
    fn check_continuing(&self, ticket: Ticket, pending: &PendingRequest) -> Result<(), Problem> {
        if let Some(Delivery::Once(responder)) = &pending.delivery
            && let Some(acquisition) = responder.awaited()
            && let Some(client_rights) = pending.revocable()
        {
            return self.context.access.check_acquisition(client_rights, acquisition);
        }
        self.check_undiminished(ticket)
    }

    /// Ends a read, a wait or a stream whose token has lost a right.
    fn end_request(&mut self, ticket: Ticket, problem: Problem) {
        let is_write = self.clients.waiting[&ticket].effect == Effect::Wait;
        let is_queued = self.replica.is_queued(ticket);
        let Some(delivery) = self.clients.take_delivery(ticket) else {
            // The stream has started, so it is too late for a refusal.
            Outlets::close(&mut self.clients, ticket);
            return;
        };

        self.replica.cancel(ticket);
        self.hub.remove(ticket);
        if is_write && !is_queued {
            // It may be in the log, and take its own slot again.
            self.refuse(ticket, outcome_withheld());
        } else if problem.status == Status::UNAUTHORIZED || matches!(delivery, Delivery::Wait(_)) || is_queued
        {
            self.deny(ticket, problem);
        } else {
            // The right that the token has lost may be one that this read does not need.
            self.refuse(ticket, tokens_unconfirmed());
        }
    }
}
