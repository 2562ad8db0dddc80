//! From a client's request to its response. The request goes to the replica with a ticket. The reply becomes a response,
//! or starts a watch, a long poll (`?wait=`, here called a wait) or a backup.

use crate::api::action::{Stream, Wait, WaitTarget, Watch};
use crate::api::{
    Action, Member, NodeView, Render, describe, given_up, no_such_node, render, render_ready, render_remove,
    render_tokens, render_transfer,
};
use crate::http::problem::Problem;
use crate::http::response::Response;
use crate::http::status::Status;
use crate::kv::command::Matcher;
use crate::raft::members;
use crate::raft::types::Index;
use crate::replica::io::{ChangeKind, Consistency, NodeStorage, NotApplied, Outcome, Reply, Request, Ticket};
use crate::server::node::Node;
use crate::util::time::Millis;
use crate::watch::{Outlets, WaitOutcome};

/// The ticket for the read barriers of the hub, which tracks all watches and waits. Clients' tickets start at 1.
pub(super) const HUB_TICKET: Ticket = Ticket(0);

impl<S: NodeStorage> Node<S> {
    /// Starts a request that was admitted.
    pub(super) fn start_request(&mut self, ticket: Ticket, action: Action) {
        match action {
            Action::Submit { request, timeout_ms, render } => {
                self.submit(ticket, request, timeout_ms, render);
            }
            Action::Describe(page) => self.respond(ticket, describe(page, &self.view())),
            Action::TransferLeader { to, timeout_ms } => {
                self.transfer_leader(ticket, to.as_deref(), timeout_ms);
            }
            Action::Answer(response) => self.respond(ticket, response),
            Action::Deny(denial) => self.settle(ticket, &denial, false),
        }
    }

    fn submit(&mut self, ticket: Ticket, request: Request, timeout_ms: Option<u64>, mut render: Render) {
        if let Render::Wait(wait) = &mut render {
            wait.subscription.until = self.now.after(wait.wait_ms);
        }
        let is_change =
            matches!(request, Request::Write(_) | Request::TransferLeader { .. } | Request::Remove { .. });
        let standstill_ms = if is_change { self.clients.waiting[&ticket].standstill_ms } else { 0 };
        let deadline = self.deadline(timeout_ms, standstill_ms);
        let revision = self.replica.store().applied_index();
        let can_serve = self.replica.raft().is_member() && self.stop_by.is_none();
        let immediate_outcome = match &render {
            // The request timed out during a standstill. The client has given up, and may have sent newer requests since.
            _ if deadline <= self.now => Some(Outcome::NotApplied(NotApplied::TooLate)),
            Render::Ready { .. } if self.stop_by.is_some() => Some(Outcome::NotApplied(NotApplied::Stopping)),
            render
                if can_serve
                    && render
                        .subscription()
                        .is_some_and(|subscription| subscription.begins_at_once(revision)) =>
            {
                // This subscription needs no read barrier, so continue as if one had succeeded (`Reached`).
                Some(Outcome::Reached)
            }
            _ => None,
        };
        self.clients.expect_reply(ticket, render);
        match (immediate_outcome, request) {
            (Some(Outcome::NotApplied(reason)), Request::Write(write)) => {
                self.replica.refuse_write(ticket, &write, reason);
            }
            (Some(outcome), _) => self.answer(Reply { ticket, revision, outcome }),
            (None, request) => self.replica.submit(self.now, ticket, request, deadline),
        }
    }

    pub(super) fn deadline(&self, timeout_ms: Option<u64>, standstill_ms: u64) -> Millis {
        let timeout_ms = timeout_ms.unwrap_or(self.context.limits.request_timeout_ms);
        self.now.after(timeout_ms.saturating_sub(standstill_ms))
    }

    /// `to` is the name of the new leader, if the client chose one.
    fn transfer_leader(&mut self, ticket: Ticket, to: Option<&str>, timeout_ms: Option<u64>) {
        let member = to.and_then(|name| self.tracker.members().iter().find(|node| node.name == name));
        let request = Request::TransferLeader { to: member.map(|node| node.id) };
        match to.filter(|_| member.is_none()) {
            None => self.submit(ticket, request, timeout_ms, Render::TransferLeader),
            Some(name) if self.replica.membership().is_some() => {
                self.refuse(ticket, &no_such_node(name, &self.view()));
            }
            // Until the members are in the log, a node only knows those of its configuration file.
            Some(_) => {
                let outcome = Outcome::NotApplied(NotApplied::NotReady);
                self.respond(ticket, render_transfer(outcome, &self.view()));
            }
        }
    }

    fn view<'a>(&'a self) -> NodeView<'a> {
        let (raft, status) = (self.replica.raft(), self.replica.status());
        // Until the first leader is elected, the founders are in no log.
        let is_founder = raft.is_member() && raft.configuration_index().0 == 0;
        let nodes = if is_founder { raft.configuration().members() } else { self.tracker.members() };
        let link = |id| self.peers.status().chain([self.peers.own_status()]).find(|link| link.id == id);
        let troubles = self.replica.troubles(self.now);
        let member = |node: &'a members::Member| {
            Member::new(self.now, &status, nodes, node, link(node.id)).with(&troubles)
        };
        NodeView {
            members: nodes.iter().map(member).collect(),
            named: self.peers.named().collect(),
            relatives: self.peers.related_nodes().collect(),
            in_flight: self.replica.in_flight(),
            synced_index: raft.synced_index(),
            is_disk_stalled: raft.is_disk_stalled(self.now),
            log_bytes: raft.storage().log_bytes(),
            client_connections: self.clients.count(),
            watchers: self.hub.count(),
            responses: &self.context.responses,
            client_traffic: &self.context.traffic,
            certificate: self.context.certificate.get(),
            second: self.context.date.borrow().0,
            peer_traffic: &self.peers.traffic,
            storage: raft.storage().usage(),
            turns: &self.turns,
            status,
        }
    }

    /// Turns the replica's replies into responses.
    pub(super) fn answer_all(&mut self) {
        for reply in std::mem::take(&mut self.replies) {
            if let Some(reply) = self.screen_reply(reply) {
                self.answer(reply);
            }
        }
    }

    fn answer(&mut self, reply: Reply) {
        if reply.ticket == HUB_TICKET {
            return self.hub.finish_barrier(reply.outcome == Outcome::Reached);
        }
        if matches!(reply.outcome, Outcome::NotApplied(NotApplied::OutOfMemory)) {
            self.tracker.log_out_of_memory(self.now);
        }
        // The connection may have closed in this turn.
        let Some(how) = self.clients.take_render(reply.ticket) else { return };
        let (ticket, can_begin) =
            (reply.ticket, matches!(reply.outcome, Outcome::Reached | Outcome::Value(_)));
        let response = match how {
            Render::Watch(watch) if can_begin => return self.begin_stream(*watch, ticket),
            Render::Wait(wait) if can_begin => return self.begin_wait(wait, reply),
            Render::Backup(stream) if can_begin => return self.begin_backup(&stream, ticket),
            Render::Tokens if can_begin => render_tokens(&self.context.access, self.replica.store().tokens()),
            Render::Ready { verbose } => render_ready(verbose, &reply, &self.view()),
            // `GivenUp`: `keva recover` has made a new cluster that replaces this one.
            _ if reply.outcome == Outcome::NotApplied(NotApplied::GivenUp) => given_up(&self.view()),
            Render::TransferLeader => render_transfer(reply.outcome, &self.view()),
            Render::Remove { name } => render_remove(&name, reply.outcome, &self.view()),
            how => self.render(how, reply),
        };
        self.respond(ticket, response);
    }

    pub(super) fn render(&self, how: Render, reply: Reply) -> Response {
        render(how, reply, self.tracker.leader(), self.replica.logical_now(self.now))
    }

    /// Submits a read barrier if the hub needs one. A subscriber is told that nothing has changed only after a barrier
    /// confirms that this node is up to date.
    pub(super) fn submit_hub_barrier(&mut self) {
        if self.hub.take_barrier_request(self.now) {
            let deadline = self.now.after(self.read_barrier_ms);
            self.replica.submit(self.now, HUB_TICKET, Request::OwnBarrier, deadline);
        }
    }

    fn refuse_subscription(&mut self, ticket: Ticket) {
        let detail = "too many requests are watching keys on this node; try again, or use another node";
        self.refuse(ticket, &Problem::new(Status::SERVICE_UNAVAILABLE, "overloaded", detail));
    }

    fn begin_stream(&mut self, mut watch: Watch, ticket: Ticket) {
        let (store, history) = (self.replica.store(), self.replica.history());
        let applied = store.applied_index();
        let response = watch.stream.response(applied);
        if watch.stream.is_head {
            return self.respond(ticket, response);
        }
        if !self.hub.has_capacity() {
            return self.refuse_subscription(ticket);
        }
        // If `since` is above `applied` even after the read barrier, it is from another cluster or its data was lost.
        // Such a revision is treated like `since=0`.
        watch.subscription.since =
            watch.subscription.since.map(|since| if since > applied { Index(0) } else { since });
        self.hub.follow(self.now, ticket, watch.subscription, history, store);
        self.clients.begin_stream(self.now, ticket, response);
    }

    fn begin_wait(&mut self, mut wait: Box<Wait>, reply: Reply) {
        let ticket = reply.ticket;
        let mut subscription = wait.subscription.clone();
        if let Outcome::Value(item) = &reply.outcome {
            if wait.is_answer(item.as_ref()) {
                return self.respond(ticket, self.render(wait.into_render(), reply));
            }
            subscription.since = Some(reply.revision);
        }
        if self.stop_by.is_some() {
            return self.end_wait(ticket, wait, WaitOutcome::Unsure);
        }
        if !self.hub.has_capacity() {
            return self.refuse_subscription(ticket);
        }
        let (store, history) = (self.replica.store(), self.replica.history());
        if subscription.since > Some(store.applied_index()) {
            return self.end_wait(ticket, wait, WaitOutcome::Unknown);
        }
        self.hub.follow(self.now, ticket, subscription, history, store);
        if let Some(head) = wait.early_head.take() {
            self.clients.begin_stream(self.now, ticket, head.response(reply.revision));
        }
        self.clients.expect_reply(ticket, Render::Wait(wait));
    }

    fn begin_backup(&mut self, stream: &Stream, ticket: Ticket) {
        if let Some(problem) = self.backups.refusal().filter(|_| !stream.is_head) {
            return self.refuse(ticket, &problem);
        }
        let response = stream.response(self.replica.store().applied_index());
        if stream.is_head {
            return self.respond(ticket, response);
        }
        let time = self.replica.logical_now(self.now);
        self.backups.begin(ticket, &mut self.replica, time);
        self.clients.begin_stream(self.now, ticket, response);
    }

    /// Advances the backup, sends this turn's changes to the watchers, and answers the waits that have ended.
    pub(super) fn advance_streams(&mut self) {
        self.backups.advance(self.now, &mut self.replica, &mut self.clients);
        self.hub.pump(self.now, self.replica.history(), self.replica.store(), &mut self.clients);
        for (ticket, wait_outcome) in self.hub.take_wait_outcomes() {
            if wait_outcome == WaitOutcome::Unsure {
                self.clients.end(self.now, ticket);
            }
            if let Some(Render::Wait(wait)) = self.clients.take_render(ticket) {
                self.end_wait(ticket, wait, wait_outcome);
            }
        }
    }

    fn end_wait(&mut self, ticket: Ticket, mut wait: Box<Wait>, wait_outcome: WaitOutcome) {
        let applied = self.replica.store().applied_index();
        let (revision, outcome) = match (&wait.target, wait_outcome) {
            (_, WaitOutcome::Unsure) => {
                let reason = match self.stop_by {
                    Some(_) => NotApplied::Stopping,
                    None if self.replica.raft().falls_behind() => NotApplied::Behind,
                    None => NotApplied::NoLeader,
                };
                (applied, Outcome::NotApplied(reason))
            }
            (WaitTarget::Key { .. }, WaitOutcome::News(change)) => {
                let item = match change.kind {
                    ChangeKind::Put(item) => Some(item),
                    ChangeKind::Delete | ChangeKind::Expire => None,
                };
                (change.revision, Outcome::Value(item))
            }
            (WaitTarget::Key { key, .. }, wait_outcome) => {
                let outcome = Outcome::Value(self.replica.store().get(key).cloned());
                if wait_outcome == WaitOutcome::Unknown {
                    // Check the current value: the wait may continue.
                    return self.begin_wait(wait, Reply { ticket, revision: applied, outcome });
                }
                (applied, outcome)
            }
            (WaitTarget::List { .. }, WaitOutcome::TimeUp { seen: Some(seen) }) => {
                // Nothing has changed, so the response is 304 regardless of the listing's revision and contents.
                wait.condition.if_none_match = Some(Matcher::Any);
                (wait.subscription.since.map_or(seen, |since| seen.max(since)), Outcome::Count(0))
            }
            // Something has changed, or may have.
            (WaitTarget::List { listing, .. }, _) => {
                let (range, listing) = ((*wait.subscription.range).clone(), *listing);
                let request = Request::List { range, listing, consistency: Consistency::Stale };
                self.clients.expect_reply(ticket, wait.into_render());
                let deadline = self.deadline(None, 0);
                return self.replica.submit(self.now, ticket, request, deadline);
            }
        };
        let response = self.render(wait.into_render(), Reply { ticket, revision, outcome });
        self.respond(ticket, response);
    }

    pub(super) fn refuse(&mut self, ticket: Ticket, problem: &Problem) {
        self.respond(ticket, problem.to_response());
    }

    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        self.clients.respond(self.now, ticket, response);
    }
}
