//! Makes a node refuse a removed token in time, even if it has not applied the removal yet.
//!
//! A connection checks a token against the state that this node has applied. That state may be old: the node may have
//! been restarted, suspended or cut off. So it is trusted only for [`TOKENS_TRUSTED_MS`] after the start of a read barrier
//! that passed. The node renews this trust in the background, and requests normally do not wait.
//!
//! | request | while the trust has lapsed |
//! |---|---|
//! | a linearizable read | starts at once: it is answered from an up-to-date state, and is refused if that has the removal |
//! | a change | is held until a barrier passes, and fails if none does; a change to the tokens is always held |
//! | a stale read, the status | is held briefly; a node that has no contact with a leader then uses the tokens it knows |
//!
//! A cluster that has never stored a token runs no barriers in the background. There, only the derived root token can be
//! revoked. Unbroken contact with the leader renews the trust, and only changes are held.

use std::collections::BTreeMap;

use crate::api::failure::tokens_unconfirmed;
use crate::api::{Action, Render, check_token_change};
use crate::http::problem::Problem;
use crate::kv::command::{Command, Write};
use crate::limits::{TOKENS_RENEWAL_MS, TOKENS_TRUSTED_MS};
use crate::replica::io::{
    NodeStorage, NotApplied, Outcome, Reply, Request, TOKENS_LEVEL, Ticket, TokenChange, Tokens,
};
use crate::server::node::Node;
use crate::util::time::Millis;
use crate::watch::Outlets;

/// The ticket for the barriers in the background. Clients' tickets never get this high.
pub(super) const RENEWAL_TICKET: Ticket = Ticket(u64::MAX);

/// How far this node can rely on its copy of the stored tokens, and the requests that wait for that.
#[derive(Debug, Default)]
pub(super) struct Revocation {
    /// The tokens that connections are checked against.
    tokens: Tokens,
    trusted_until: Millis,
    /// When the barrier in the background started, if one is running.
    renewing_since: Option<Millis>,
    /// When the next one is due.
    renew_at: Millis,
    /// A barrier has failed, and no leader was heard since.
    is_cut_off: bool,
    /// The held requests, each with the start of its barrier. At most one for each connection.
    pub(super) held: BTreeMap<Ticket, (Millis, Action)>,
}

fn is_change(action: &Action) -> bool {
    matches!(
        action,
        Action::TransferLeader { .. }
            | Action::Submit { request: Request::Write(_) | Request::Remove { .. }, .. }
    )
}

fn token_change(action: &Action) -> Option<&TokenChange> {
    match action {
        Action::Submit { request: Request::Write(Write { command: Command::Token(change), .. }), .. } => {
            Some(change)
        }
        _ => None,
    }
}

impl<S: NodeStorage> Node<S> {
    /// Starts a request that has been received completely, unless its token is revoked or must be confirmed first.
    pub(super) fn admit(&mut self, ticket: Ticket, action: Action) {
        let Some(deadline) = self.hold_until(ticket, &action) else {
            return self.start_checked(ticket, action);
        };
        self.clients.set_held(ticket, true);
        self.revocation.held.insert(ticket, (self.now, action));
        self.replica.submit(self.now, ticket, Request::Barrier, deadline);
    }

    /// The deadline of the barrier that the request must wait for, if any.
    fn hold_until(&self, ticket: Ticket, action: &Action) -> Option<Millis> {
        if !self.context.access.asks_for_tokens() {
            return None;
        }
        let request = &self.clients.waiting[&ticket];
        let is_in_doubt = request.revocable.is_some() && self.revocation.trusted_until <= self.now;
        if !is_in_doubt && token_change(action).is_none() {
            return None;
        }
        let applied = self.replica.store().applied_index();
        let is_local = match action {
            Action::Submit { timeout_ms, .. } | Action::TransferLeader { timeout_ms, .. }
                if is_change(action) =>
            {
                return Some(self.deadline(*timeout_ms, request.standstill_ms));
            }
            Action::Submit { request, render, .. } => {
                request.is_stale() || render.subscription().is_some_and(|it| it.begins_at_once(applied))
            }
            _ => true,
        };
        (is_local && self.stores_tokens() && !self.revocation.is_cut_off)
            .then(|| self.now.after(TOKENS_TRUSTED_MS))
    }

    fn start_checked(&mut self, ticket: Ticket, action: Action) {
        match self.check_against_tokens(ticket, &action) {
            Ok(()) => self.start_request(ticket, action),
            Err(problem) => self.refuse(ticket, &problem),
        }
    }

    fn check_against_tokens(&self, ticket: Ticket, action: &Action) -> Result<(), Problem> {
        let access = &self.context.access;
        if !access.asks_for_tokens() {
            return Ok(());
        }
        self.clients.waiting[&ticket]
            .revocable
            .iter()
            .try_for_each(|grant| access.check_again(grant, action))?;
        token_change(action)
            .map_or(Ok(()), |change| check_token_change(access, &self.revocation.tokens, change))
    }

    /// Handles the reply if it belongs to a barrier of this module. Otherwise returns it.
    pub(super) fn take_barrier_reply(&mut self, reply: Reply) -> Option<Reply> {
        let ticket = reply.ticket;
        if ticket == RENEWAL_TICKET {
            let since = self.revocation.renewing_since.take()?;
            self.on_barrier(since, &reply.outcome);
            return None;
        }
        let Some((since, action)) = self.revocation.held.remove(&ticket) else { return Some(reply) };
        let is_confirmed = self.on_barrier(since, &reply.outcome);
        self.clients.set_held(ticket, false);
        // The time in the hold counts towards the request's timeout. The connection may have closed in this turn.
        self.clients.waiting.get_mut(&ticket)?.standstill_ms += self.now - since;
        if is_confirmed || self.revocation.is_cut_off && !is_change(&action) {
            self.start_checked(ticket, action);
        } else if is_change(&action) {
            self.respond(ticket, self.render(Render::Write { is_put: false, wanted: None }, reply));
        } else {
            self.refuse(ticket, &tokens_unconfirmed());
        }
        None
    }

    /// Returns whether the tokens are confirmed as of `since`, when the barrier started.
    fn on_barrier(&mut self, since: Millis, outcome: &Outcome) -> bool {
        let until = since.after(TOKENS_TRUSTED_MS);
        let may_be_cut_off = match outcome {
            // A cluster that was given up changes no tokens, and the operator must still be able to remove members.
            Outcome::Reached | Outcome::NotApplied(NotApplied::GivenUp) => {
                self.revocation.trusted_until = self.revocation.trusted_until.max(until);
                return true;
            }
            // A barrier that ends much later may have failed only because this process was suspended.
            Outcome::NotApplied(NotApplied::NoLeader) => {
                (until..until.after(TOKENS_TRUSTED_MS)).contains(&self.now)
            }
            outcome => *outcome == Outcome::NotApplied(NotApplied::NotReady),
        };
        self.revocation.is_cut_off |= may_be_cut_off && !self.has_contact();
        false
    }

    /// Whether a leader was heard recently.
    fn has_contact(&self) -> bool {
        self.replica.last_contact(self.now).is_some_and(|at| self.now - at < TOKENS_TRUSTED_MS)
    }

    fn stores_tokens(&self) -> bool {
        self.replica.cluster_level() >= TOKENS_LEVEL
    }

    /// Renews the trust if that is due. Call it at the start of each turn, before clients' requests are read.
    pub(super) fn renew_trust(&mut self) {
        if !self.context.access.asks_for_tokens() {
            return;
        }
        let (now, stores_tokens) = (self.now, self.stores_tokens());
        if self.revocation.is_cut_off && self.has_contact() {
            self.revocation.is_cut_off = false;
        }
        let is_trusted = now < self.revocation.trusted_until;
        self.context.access.is_behind.set(stores_tokens && !is_trusted && !self.revocation.is_cut_off);
        if self.renewal_deadline().is_some_and(|at| at <= now) {
            (self.revocation.renewing_since, self.revocation.renew_at) =
                (Some(now), now.after(TOKENS_RENEWAL_MS));
            self.replica.submit(now, RENEWAL_TICKET, Request::OwnBarrier, now.after(TOKENS_TRUSTED_MS));
        } else if !stores_tokens && is_trusted && !self.replica.is_catching_up() {
            let until = self.replica.last_contact(now).map_or(now, |at| at.after(TOKENS_TRUSTED_MS));
            self.revocation.trusted_until = self.revocation.trusted_until.max(until);
        }
    }

    /// When the next barrier in the background is due.
    pub(super) fn renewal_deadline(&self) -> Option<Millis> {
        let is_needed =
            self.context.access.asks_for_tokens() && self.stores_tokens() && self.stop_by.is_none();
        (is_needed && self.revocation.renewing_since.is_none()).then_some(self.revocation.renew_at)
    }

    /// Passes a change of the stored tokens on to the connections. Ends the reads, waits and streams of each token that
    /// has lost a right. Call it before anything is answered from the state that has the change.
    pub(super) fn adopt_tokens(&mut self) {
        let (stored, access) = (self.replica.store().tokens(), &self.context.access);
        if stored.is_clone_of(&self.revocation.tokens) {
            return;
        }
        self.revocation.tokens = stored.clone();
        access.set_stored(stored);
        let mut ended = BTreeMap::new();
        for (ticket, request) in &self.clients.waiting {
            // A change that was admitted may take effect, so its client gets the outcome. A held request is checked later.
            let goes_on = self.revocation.held.contains_key(ticket)
                || matches!(
                    request.render,
                    Some(Render::Write { .. } | Render::TransferLeader | Render::Remove { .. })
                );
            let grant = request.revocable.as_ref().filter(|_| !goes_on);
            ended.extend(
                grant.and_then(|it| access.check_undiminished(it).err()).map(|problem| (*ticket, problem)),
            );
        }
        for (ticket, problem) in ended {
            if self.clients.take_render(ticket).is_some() {
                self.refuse(ticket, &problem);
                self.clients.cancelled.push(ticket);
            } else {
                Outlets::close(&mut self.clients, ticket);
            }
        }
    }
}
