//! The retry loop: the attempts of one request, until a reply is final or the time is up.

use std::io;
use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::host::BootTime;
use crate::client::observer::WaitObserver;
use crate::client::transport::attempt::{Attempt, AttemptError, NodePosition, Wakeups};
use crate::client::transport::channel::Channel;
use crate::client::transport::connection::Connection;
use crate::client::transport::open_attempt::OpenAttempt;
use crate::client::transport::reply::{Reply, UNAUTHORIZED};
use crate::client::transport::request::{Prepared, RETRY_WINDOW};
use crate::client::transport::retry::{AttemptTimes, RetryState};
use crate::client::transport::watchdog::Watchdog;
use crate::common::secrets::Token;

/// Pause between two rounds over all nodes, and after a broken stream.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The state of the retry loop for one request, with all its attempts in progress.
pub(super) struct Exchange<'a> {
    pub(super) prepared: &'a mut Prepared,
    pub(super) observer: Box<dyn WaitObserver>,
    pub(super) retry: RetryState,
    /// The attempts that wait for a reply.
    open: Vec<OpenAttempt>,
    /// The most recent attempt, while it waits for its reply. If it fails, the next attempt becomes due.
    pub(super) latest: Option<Attempt>,
    /// The attempt that is connecting. No other one begins meanwhile.
    pub(super) connecting: Option<(Attempt, Channel)>,
    /// The watchdog that looks for a better node, for the attempt that is connecting or else for the latest attempt.
    pub(super) watchdog: Option<Watchdog>,
    /// When the next attempt begins.
    pub(super) next_at: BootTime,
    /// Whether the first attempt has begun. One attempt is always made, even if the timeout is zero.
    has_begun: bool,
    /// The next attempt goes to the next node, not to the current one.
    pub(super) moves_on: bool,
    /// The time at which the nodes began to refuse a token that they had accepted before.
    pub(super) token_refused_at: Option<BootTime>,
    /// Whether a node was unreachable. A node whose TLS key is not pinned does not count.
    pub(super) has_missed_node: bool,
}

impl Exchange<'_> {
    /// Whether attempts still wait for their replies.
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether exactly one attempt waits for its reply, and no earlier attempt can have taken effect.
    pub(super) fn is_only_attempt(&self) -> bool {
        self.open.len() == 1 && !self.prepared.is_in_doubt() && !self.retry.is_in_doubt(false)
    }

    /// Whether an `answer-gone` reply (the write was applied, but its outcome is no longer stored) counts as success.
    /// It does if the caller needs no outcome, and another attempt of this write may have been applied. Without such an
    /// attempt, the reply may be about a different write whose idempotency key has the same hash.
    pub(super) fn is_effect_confirmed_by(&self, reply: &Reply) -> bool {
        self.prepared.request.is_answer_optional
            && reply.is_answer_gone()
            && self.retry.is_in_doubt(self.has_open())
    }

    /// Postpones the next attempt by `pause`, which gives the latest attempt more time for its reply.
    pub(super) fn delay_next_attempt(&mut self, pause: Duration) {
        self.next_at = self.next_at + pause;
    }

    /// Restarts the timeouts of the latest attempt, counted from the end of `pause`.
    pub(super) fn extend_latest(&mut self, pause: Duration, nodes: usize, now: BootTime) {
        let Some(open) = self.open.iter_mut().find(|open| Some(open.attempt) == self.latest) else { return };
        let times = self.retry.times(&self.prepared.request, nodes, now);
        self.next_at = now + pause + times.patience;
        open.ends_at = now + pause + times.reply;
    }

    /// Makes another attempt at the same node due now. The latest attempt keeps waiting for its reply.
    pub(super) fn overlap_latest(&mut self) {
        self.latest = None;
        self.watchdog = None;
        self.moves_on = false;
        self.next_at = BootTime::default();
    }

    /// Checks that a retry is still safe. Fails if the cluster may have applied an earlier attempt, and forgotten its
    /// idempotency key.
    fn check_window(&mut self, token: Option<&Token>, now: BootTime) -> Result<(), AttemptError> {
        self.prepared.use_token(token, self.retry.is_in_doubt(self.has_open()), now);
        for open in &self.open {
            if self.retry.window_end_after(open.attempt.begun) <= now {
                self.retry.on_unknown(open.attempt);
            }
        }
        if self.retry.window_end().min(self.prepared.expires_at()) <= now {
            return Err(AttemptError::NotSent(io::Error::other("it is too late to repeat the write safely")));
        }
        Ok(())
    }

    /// Returns whether an attempt of the write may have been applied, or may still be. If so, records that in the
    /// prepared request, in case the caller sends it again later.
    pub(super) fn record_doubt(&mut self) -> bool {
        for open in &self.open {
            self.retry.on_unknown(open.attempt);
        }
        let is_in_doubt = self.retry.is_in_doubt(false);
        if is_in_doubt {
            self.prepared.window_end.get_or_insert(self.retry.window_end());
        }
        is_in_doubt
    }

    /// Records that the latest attempt was seen in the lock's queue. This proves that no attempt had been applied at
    /// `asked_at`, when the queue was requested.
    pub(super) fn on_listed(&mut self, asked_at: BootTime) {
        // An earlier attempt may still arrive, after this one has lost its place in the queue.
        if self.prepared.is_in_doubt() || self.retry.is_in_doubt(false) {
            self.prepared.window_end = Some(asked_at + RETRY_WINDOW);
        }
        self.retry.on_listed(asked_at);
    }

    fn report_error(&self) {
        self.observer.on_error(self.retry.reason_endpoint(), self.retry.reason(self.has_open()));
    }
}

/// The state of an [`Exchange`] after one step of the retry loop.
pub(super) enum ExchangeState {
    GoesOn,
    /// The loop continues. An attempt has ended because another attempt of the same write took its place in the queue.
    TakenOver,
    Replied(Reply, Connection),
    /// The time is up, or the nodes have refused the request.
    Ended,
}

impl Call<'_> {
    /// The retry loop. Returns the first final reply, with its connection. With `is_stream`, the body of a
    /// successful reply is left unread.
    pub(super) fn ask(
        &mut self,
        prepared: &mut Prepared,
        is_stream: bool,
    ) -> Result<(Reply, Option<Connection>), Error> {
        let expected = prepared.request.wait;
        let mut exchange = self.begin_exchange(prepared, expected);
        while !self.is_cancelled() {
            match self.step(&mut exchange, is_stream) {
                ExchangeState::GoesOn | ExchangeState::TakenOver => {
                    self.wait_for_step(&exchange, Wakeups::default());
                }
                ExchangeState::Replied(reply, connection) => return Ok((reply, Some(connection))),
                ExchangeState::Ended => break,
            }
        }

        let refusal = self.give_up(&mut exchange)?;
        Ok((refusal, None))
    }

    /// Creates the state of the retry loop for a request. `expected` is how long a healthy node may be silent.
    pub(super) fn begin_exchange<'a>(
        &mut self,
        prepared: &'a mut Prepared,
        expected: Duration,
    ) -> Exchange<'a> {
        let now = self.now();
        let patience = self.client.cluster_switch_delay();
        self.client.nodes.cluster.forget_old_outage(now, patience);
        if !self.policy.keeps_cluster {
            self.client.nodes.cluster.catch_up();
        }
        self.client.nodes.begin_request();
        Exchange {
            retry: RetryState::new(&prepared.request, &self.policy, now),
            prepared,
            observer: self.client.observer.on_wait(expected, self.policy.outage_after()),
            open: Vec::new(),
            latest: None,
            connecting: None,
            watchdog: None,
            next_at: BootTime::default(),
            has_begun: false,
            moves_on: false,
            token_refused_at: None,
            has_missed_node: false,
        }
    }

    /// Waits a moment, until the next step has something to do, or for one of the caller's `wakeups`.
    pub(super) fn wait_for_step<'a>(&self, exchange: &'a Exchange<'_>, mut wakeups: Wakeups<'a>) {
        if let Some((_, channel)) = &exchange.connecting {
            channel.add_wakeups(BootTime::default(), &mut wakeups);
        } else if let Some(next_at) = self.next_attempt_at(exchange) {
            wakeups.at(next_at);
        } else if !exchange.has_open() {
            return;
        }
        for open in &exchange.open {
            wakeups.on_input(open.connection.socket());
        }
        if let Some(watchdog) = &exchange.watchdog {
            watchdog.add_wakeups(&mut wakeups);
        }
        wakeups.wait(self.host());
    }

    /// Runs one step of the retry loop: handles an attempt that has ended, begins one that is due, or advances the
    /// connect and the watchdog. It does not wait for a reply.
    pub(super) fn step(&mut self, exchange: &mut Exchange<'_>, is_stream: bool) -> ExchangeState {
        let next_at = self.next_attempt_at(exchange);
        let is_connecting = exchange.connecting.is_some();
        if next_at.is_none() && !exchange.has_open() && !is_connecting {
            return ExchangeState::Ended;
        }

        if let Some((ended, result)) = self.take_ended(exchange, is_stream) {
            return self.on_attempt_ended(exchange, ended, result);
        }

        let is_attempt_due = !is_connecting && self.is_overdue(next_at);
        if is_attempt_due {
            self.choose_node(exchange);
            self.begin_attempt(exchange);
        } else {
            self.advance_connect(exchange);
            self.advance_watchdog(exchange);
        }
        self.end_if_refused(exchange)
    }

    fn on_attempt_ended(
        &mut self,
        exchange: &mut Exchange<'_>,
        ended: OpenAttempt,
        result: Result<Reply, AttemptError>,
    ) -> ExchangeState {
        let is_taken_over = result.as_ref().is_ok_and(Reply::is_taken_over);
        if let Some(reply) = self.end_attempt(exchange, ended.attempt, result) {
            self.on_final_reply(exchange, ended.attempt, &reply);
            return ExchangeState::Replied(reply, ended.connection);
        }
        if is_taken_over {
            return ExchangeState::TakenOver;
        }
        exchange.report_error();
        self.end_if_refused(exchange)
    }

    /// Records what later requests need from a final reply, such as the node that answered, its cluster and its
    /// latency.
    fn on_final_reply(&mut self, exchange: &mut Exchange<'_>, attempt: Attempt, reply: &Reply) {
        // Another attempt may have been applied, and the cluster may have dropped its stored outcome. This reply would
        // not show that.
        exchange.record_doubt();

        self.client.nodes.move_to(attempt.node);
        self.learn_from(reply);
        if reply.head.status != UNAUTHORIZED {
            self.client.was_accepted = true;
        }
        let may_have_waited =
            !exchange.prepared.request.wait.is_zero() || exchange.retry.queued_until.is_some();
        if !may_have_waited {
            self.client.nodes.usual_time = self.now().since(attempt.begun);
        }
        exchange.observer.on_reply();
    }

    fn end_if_refused(&self, exchange: &mut Exchange<'_>) -> ExchangeState {
        let is_refused = self.check_refusal(exchange);
        if is_refused { ExchangeState::Ended } else { ExchangeState::GoesOn }
    }

    fn take_ended(
        &mut self,
        exchange: &mut Exchange<'_>,
        is_stream: bool,
    ) -> Option<(OpenAttempt, Result<Reply, AttemptError>)> {
        for position in 0..exchange.open.len() {
            if let Some(result) = exchange.open[position].advance(self.host(), is_stream) {
                return Some((exchange.open.remove(position), result.map_err(AttemptError::Unknown)));
            }
        }
        None
    }

    /// Records the cluster ID and members from a reply of the current node, and warns the user of a second cluster.
    pub(super) fn learn_from(&mut self, reply: &Reply) {
        if let Some(warning) = self.client.nodes.learn_from(&*self.client.host, reply) {
            (self.client.warn)(&warning);
        }
    }

    /// When the next attempt begins. `None`: there is no time for another one.
    fn next_attempt_at(&self, exchange: &Exchange<'_>) -> Option<BootTime> {
        let Exchange { retry, next_at, .. } = exchange;
        let begins_at = self.now().max(*next_at);
        let is_too_late = exchange.has_begun && retry.end().min(exchange.prepared.expires_at()) <= begins_at;
        let has_asked_all = self.policy.is_single_round && retry.count >= self.client.nodes.count();
        if is_too_late || has_asked_all {
            return None;
        }
        Some(*next_at)
    }

    /// Selects the node for the attempt that is due.
    fn choose_node(&mut self, exchange: &mut Exchange<'_>) {
        if let Some(slow) = exchange.latest {
            let waited = self.now().since(slow.begun).saturating_sub(exchange.retry.poll_left(slow.begun));
            exchange.retry.on_slow(slow.node, waited);
            self.widen_search(&mut exchange.retry, slow.node.endpoint, true);
            exchange.latest = None;
        }
        if exchange.moves_on {
            self.client.nodes.move_on();
            // Prefer a node that was skipped, because an alternate node took over before it was tried or connected.
            let next = self.client.nodes.position();
            if exchange.retry.has_tried(next)
                && let Some(skipped) = self
                    .client
                    .nodes
                    .alternates_of(next)
                    .into_iter()
                    .find(|node| !exchange.retry.has_tried(*node))
            {
                self.client.nodes.move_to(skipped);
            }
        }
        exchange.moves_on = true;
    }

    /// Sends the request to the current node, or begins to connect to it.
    fn begin_attempt(&mut self, exchange: &mut Exchange<'_>) {
        exchange.observer.on_attempt(&self.client.endpoint().to_string());
        exchange.has_begun = true;
        let reused = self.client.nodes.take_connection(self.now());
        let node = self.client.nodes.position();
        let attempt = Attempt { node, begun: self.now(), is_reused: reused.is_some() };
        if let Some(connection) = reused {
            return self.on_connected(exchange, attempt, Ok(connection));
        }
        exchange.connecting = Some((attempt, Channel::new(node)));
        exchange.watchdog = Some(Watchdog::of_connect(self.client, node));
        self.advance_connect(exchange);
    }

    fn advance_connect(&mut self, exchange: &mut Exchange<'_>) {
        let timeout = self.attempt_times(exchange).connect;
        let Some((attempt, channel)) = &mut exchange.connecting else { return };
        let attempt = *attempt;
        let Some(connected) = channel.connect(self.client, timeout).transpose() else { return };
        if connected.is_ok() {
            self.client.nodes.usual_time = self.now().since(attempt.begun);
        }
        self.on_connected(exchange, attempt, connected);
    }

    /// Advances the watchdog's health checks, and sends the request to an alternate node if the watchdog has chosen
    /// one.
    fn advance_watchdog(&mut self, exchange: &mut Exchange<'_>) {
        let Some(watchdog) = &mut exchange.watchdog else { return };
        let Some((alternate, connection)) = watchdog.advance(self.client, &exchange.retry) else { return };
        match exchange.latest {
            Some(silent) => self.send_hedged_request(exchange, silent, alternate, connection),
            None => self.replace_slow_connect(exchange, alternate, connection),
        }
    }

    /// Sends a hedged request to the alternate node `alternate`, if time is left. The silent attempt stays open, because
    /// its node may only be slow.
    fn send_hedged_request(
        &mut self,
        exchange: &mut Exchange<'_>,
        silent: Attempt,
        alternate: NodePosition,
        connection: Connection,
    ) {
        if self.host().has_passed(exchange.retry.end()) {
            exchange.watchdog = None;
            return;
        }
        exchange.retry.on_slow(silent.node, Duration::ZERO);
        self.send_to_alternate(exchange, alternate, connection);
    }

    /// Drops the attempt that is still connecting, which has sent nothing, and sends the request to the alternate node
    /// `alternate`. If the list of nodes has changed, begins a new attempt instead.
    fn replace_slow_connect(
        &mut self,
        exchange: &mut Exchange<'_>,
        alternate: NodePosition,
        connection: Connection,
    ) {
        let has_new_nodes =
            self.client.nodes.read_access_file_again(&*self.client.host, false, exchange.has_open());
        if has_new_nodes {
            // The alternate node may not be in the new list.
            exchange.retry.forget_refusals();
            self.begin_attempt(exchange);
        } else {
            self.send_to_alternate(exchange, alternate, connection);
        }
    }

    fn send_to_alternate(&mut self, exchange: &mut Exchange<'_>, node: NodePosition, connection: Connection) {
        exchange.retry.spent_alternates.insert(node);
        self.client.nodes.move_to(node);
        exchange.observer.on_attempt(&self.client.endpoint().to_string());
        self.on_connected(exchange, Attempt { node, begun: self.now(), is_reused: false }, Ok(connection));
    }

    fn on_connected(
        &mut self,
        exchange: &mut Exchange<'_>,
        attempt: Attempt,
        connected: io::Result<Connection>,
    ) {
        exchange.connecting = None;
        exchange.latest = Some(attempt);
        let sent = match connected {
            Ok(connection) => self.send_attempt(exchange, attempt, connection),
            Err(error) => Err(AttemptError::NotSent(error)),
        };
        exchange.retry.count += 1;
        if let Err(error) = sent {
            self.end_attempt(exchange, attempt, Err(error));
            exchange.report_error();
        }
    }

    fn send_attempt(
        &mut self,
        exchange: &mut Exchange<'_>,
        attempt: Attempt,
        mut connection: Connection,
    ) -> Result<(), AttemptError> {
        // The host may have been suspended since this attempt became due. A long suspend from here on ends the
        // connection.
        let token = self.client.endpoint().access.as_ref().map(|file| &file.token);
        exchange.check_window(token, self.now())?;

        let request = &exchange.prepared.request;
        let times = self.attempt_times(exchange);
        let target = request.target_with_wait(times.node, exchange.retry.wait_left(self.now()));
        self.client.writes.on_send(request);
        connection
            .send(self.client.endpoint(), request, &target, times.silence)
            .map_err(AttemptError::Unknown)?;

        let sent_at = self.now();
        exchange.next_at = sent_at + times.patience;
        exchange.watchdog = Some(Watchdog::of_request(self.client, attempt.node, request));
        exchange.open.push(OpenAttempt { attempt, connection, ends_at: sent_at + times.reply });
        Ok(())
    }

    fn attempt_times(&self, exchange: &Exchange<'_>) -> AttemptTimes {
        let mut times =
            exchange.retry.times(&exchange.prepared.request, self.client.nodes.count(), self.now());
        if self.client.nodes.has_reserve() {
            // Even the last node must leave time to try its host name, and the former members.
            times.connect = times.connect.min(times.reply / 2);
        }
        times
    }
}
