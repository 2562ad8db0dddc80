//! Requests that go on after the replica's reply: streams, and long polls (here called waits).

use std::rc::Rc;

use crate::node::api::action::{Delivery, Stream, StreamHead, StreamSource, Wait, WaitTarget};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::keys::listing_format::{ListingWriter, tagged};
use crate::node::api::responder::{ListWaiter, NodeState as _, failure};
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;
use crate::node::replica::io::{
    ChangeKind, Consistency, Listing, NodeStorage, NotApplied, Outcome, Reply, Request, Ticket,
};
use crate::node::replica::submission::Caller;
use crate::node::server::node::Node;
use crate::node::server::requests::HUB_TICKET;
use crate::node::server::scans::LISTINGS_MAX;
use crate::node::watch::{Outlets, Subscriber, Subscription, WaitOutcome};

impl<S: NodeStorage> Node<S> {
    /// Submits a read barrier if the hub, which tracks all watches and long polls, needs one. A subscriber is told that
    /// nothing has changed only after a barrier confirms that this node is up to date.
    pub(super) fn submit_hub_barrier(&mut self) {
        let is_requested = self.hub.take_barrier_request(self.now);
        if is_requested {
            let deadline = self.now.after(self.read_barrier_ms);
            self.replica.submit(Caller::default(), self.now, HUB_TICKET, Request::OwnBarrier, deadline);
        }
    }

    pub(super) fn begin_stream(&mut self, ticket: Ticket, stream: Stream) {
        let revision = self.replica.store().applied_index();
        let mut response = stream.head.response(revision);
        if let StreamSource::Listing(listing) = &stream.source {
            if let Some(refusal) = listing.refusal(revision) {
                return self.respond(ticket, Ok(refusal));
            }
            response = tagged(response, revision);
        }
        if stream.head.is_head {
            return self.respond(ticket, Ok(response));
        }

        let time = self.time();
        let begun = match stream.source {
            StreamSource::Changes(subscription) => self.begin_watch(ticket, subscription, &stream.head),
            StreamSource::Backup => {
                let needs_tokens = self.context.access.asks_for_tokens();
                self.scans.begin_backup(ticket, &mut self.replica, needs_tokens, time)
            }
            StreamSource::Listing(listing) => {
                self.make_room_for_listing(ticket);
                let writer = ListingWriter::new(&listing, revision, time, self.pin_rights(ticket));
                self.scans.begin_listing(ticket, &mut self.replica, listing.range, writer)
            }
        };
        match begun {
            Ok(()) => self.clients.begin_stream(self.now, ticket, response),
            Err(problem) => self.refuse(ticket, problem),
        }
    }

    /// Makes room for the streamed listing `ticket` if the limit of listings is reached. The client with the most
    /// listings loses one, provided that it has at least two more than the requesting client.
    fn make_room_for_listing(&mut self, ticket: Ticket) {
        if self.scans.listings() < LISTINGS_MAX {
            return;
        }
        if let Some(displaced) = self.clients.displaced_by(ticket, self.scans.listing_tickets()) {
            self.scans.forget(displaced, &mut self.replica);
            Outlets::close(&mut self.clients, displaced);
        }
    }

    fn begin_watch(
        &mut self,
        ticket: Ticket,
        mut subscription: Subscription,
        head: &StreamHead,
    ) -> Result<(), Problem> {
        if !self.hub.has_capacity() {
            return Err(too_many_watchers());
        }
        // A `since` that is not applied even after the read barrier is from another cluster, or its data was
        // lost. Such a revision is treated like `since=0`.
        if let Some(since) = subscription.since
            && since > self.replica.store().applied_index()
        {
            subscription.since = Some(Index(0));
        }
        let client_rights = self.pin_rights(ticket);
        subscription.writer_prefixes = client_rights.write_prefixes().to_vec();
        let mut subscriber = Subscriber {
            wants_heartbeats: head.has_heartbeats,
            is_event_source: head.is_event_source,
            ..self.subscriber(ticket)
        };
        let prefix = &subscription.range.prefix;
        subscriber.readable_since = self.replica.readable_since(client_rights.stored_name(), prefix);
        if client_rights.may_see_history(prefix).is_ok() {
            let hidden_until = self.context.access.hidden_until(&client_rights, prefix);
            subscriber.readable_since = subscriber.readable_since.min(hidden_until);
        }
        self.follow(subscriber, ticket, subscription);
        Ok(())
    }

    fn subscriber(&self, ticket: Ticket) -> Subscriber {
        Subscriber { client: self.clients.waiting[&ticket].client_id, ..Subscriber::default() }
    }

    fn follow(&mut self, subscriber: Subscriber, ticket: Ticket, subscription: Subscription) {
        let replica = &self.replica;
        self.hub.follow(
            subscriber,
            self.now,
            ticket,
            subscription,
            replica.recent_changes(),
            replica.store(),
        );
    }

    /// Records and returns the client's rights at the start of a stream. The token may have gained rights since the
    /// request arrived, and the stream must also end if the token loses those.
    fn pin_rights(&mut self, ticket: Ticket) -> Rc<ClientRights> {
        let client_rights = self.client_rights(ticket);
        self.clients.waiting.get_mut(&ticket).expect("the request is pending").client_rights =
            Some(Rc::clone(&client_rights));
        client_rights
    }

    pub(super) fn begin_wait(&mut self, mut wait: Box<Wait>, reply: Reply) {
        let ticket = reply.ticket;
        let mut subscription = wait.subscription.clone();
        if let WaitTarget::Key { waiter, .. } = &wait.target
            && let Outcome::Value(item) = &reply.outcome
        {
            if waiter.is_answer(item.as_ref()) {
                return self.respond(ticket, waiter.respond(reply, self));
            }
            subscription.since = Some(reply.revision);
        }

        if self.stop_by.is_some() {
            return self.end_wait(ticket, wait, WaitOutcome::Unsure);
        }
        if !self.hub.has_capacity() {
            return self.refuse(ticket, too_many_watchers());
        }
        if let Some(since) = subscription.since
            && since > self.replica.store().applied_index()
        {
            return self.end_wait(ticket, wait, WaitOutcome::Unknown);
        }

        self.follow(self.subscriber(ticket), ticket, subscription);
        if let Some(head) = wait.head.take() {
            self.clients.begin_stream(self.now, ticket, head.response(reply.revision));
        }
        self.clients.expect_reply(ticket, Delivery::Wait(wait));
    }

    /// Advances the scans, sends this turn's changes to the watchers, and answers the waits that have ended.
    pub(super) fn advance_streams(&mut self) {
        self.scans.advance(self.now, &mut self.replica, &mut self.clients);
        self.hub.pump(self.now, self.replica.recent_changes(), self.replica.store(), &mut self.clients);
        for (ticket, wait_outcome) in self.hub.take_wait_outcomes(self.replica.store()) {
            if wait_outcome == WaitOutcome::Unsure {
                self.clients.end(self.now, ticket);
            }
            if let Some(Delivery::Wait(wait)) = self.clients.take_delivery(ticket) {
                self.end_wait(ticket, wait, wait_outcome);
            }
        }
    }

    fn end_wait(&mut self, ticket: Ticket, wait: Box<Wait>, wait_outcome: WaitOutcome) {
        if wait_outcome == WaitOutcome::Unsure {
            let outcome = Outcome::NotApplied(self.why_unsure());
            return self.refuse(ticket, failure(&outcome, self));
        }
        match wait.target {
            WaitTarget::Key { ref key, .. } if wait_outcome == WaitOutcome::Unknown => {
                // The current value decides whether the wait continues.
                let reply = self.current_value(ticket, key);
                self.begin_wait(wait, reply);
            }
            WaitTarget::Key { key, waiter } if wait_outcome == WaitOutcome::Renewed => {
                let reply = self.current_value(ticket, &key);
                self.respond(ticket, waiter.renewed(reply, self));
            }
            WaitTarget::Key { key, waiter } => {
                let reply = match wait_outcome {
                    WaitOutcome::News(change) => {
                        let item = match change.kind {
                            ChangeKind::Put(item) => Some(item),
                            ChangeKind::Delete | ChangeKind::Expire => None,
                            ChangeKind::Forgotten | ChangeKind::Erased => {
                                unreachable!("no watcher gets a freed change")
                            }
                        };
                        Reply { ticket, revision: change.revision, outcome: Outcome::Value(item) }
                    }
                    _ => self.current_value(ticket, &key),
                };
                self.respond(ticket, waiter.respond(reply, self));
            }
            WaitTarget::List { listing, waiter } => {
                self.end_wait_for_list(ticket, &wait.subscription, listing, waiter, &wait_outcome);
            }
        }
    }

    fn end_wait_for_list(
        &mut self,
        ticket: Ticket,
        subscription: &Subscription,
        listing: Listing,
        waiter: Box<dyn ListWaiter>,
        wait_outcome: &WaitOutcome,
    ) {
        if let WaitOutcome::TimeUp { seen: Some(seen) } = *wait_outcome {
            let revision = match subscription.since {
                Some(since) => seen.max(since),
                None => seen,
            };
            return self.respond(ticket, Ok(waiter.unchanged(revision)));
        }

        // Something has changed, or may have.
        let range = (*subscription.range).clone();
        let request = Request::List { range, listing, consistency: Consistency::Stale };
        self.clients.expect_reply(ticket, Delivery::Once(waiter));
        self.replica.submit(self.caller(ticket, true), self.now, ticket, request, self.deadline(None, 0));
    }

    fn current_value(&self, ticket: Ticket, key: &str) -> Reply {
        let store = self.replica.store();
        Reply { ticket, revision: store.applied_index(), outcome: Outcome::Value(store.get(key)) }
    }

    /// The reason to give a waiting client when this node cannot confirm that its keys are unchanged.
    fn why_unsure(&self) -> NotApplied {
        if self.stop_by.is_some() {
            NotApplied::Stopping
        } else if self.replica.raft().falls_behind() {
            NotApplied::Behind
        } else {
            NotApplied::NoLeader
        }
    }
}

fn too_many_watchers() -> Problem {
    let detail = "too many requests are watching keys on this node; try again, or use another node";
    Problem::new(Status::SERVICE_UNAVAILABLE, "overloaded", detail)
}
