//! The states of a client's connection: reading, responding and closing.

mod timeouts;

use std::rc::Rc;
use std::sync::Arc;

use crate::common::limits::{LINGER_MS, SHUTDOWN_GRACE_MS, SMALL_WRITE_BYTES_MAX, SURPLUS_TIMEOUT_MS};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::api::action::Action;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::auth::usage::TokenUsage;
use crate::node::api::failure::not_applied;
use crate::node::api::responder::Answer;
use crate::node::http::body::BodyDecoder;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Body, Persistence};
use crate::node::replica::io::NotApplied;
use crate::node::server::client::context::ClientContext;
use crate::node::server::client::heartbeats::WaiterHeader;
use crate::node::server::client::inbox::{Inbox, Incoming};
use crate::node::server::client::outbox::{CallId, Outbox};
use crate::node::server::client::pace::Pace;

/// Longest total time for discarding input after the last response, in milliseconds.
pub const LINGER_MS_MAX: u64 = 300_000;

/// A complete request that the node must execute.
#[derive(Debug)]
pub struct Call {
    /// Pass this back with the response.
    pub id: CallId,
    /// What to do.
    pub action: Action,
    /// The rights with which the request was checked. `None`: it is refused, and needs none.
    pub client_rights: Option<Rc<ClientRights>>,
    /// How long the request has waited because it was denied at first.
    pub waited_ms: u64,
}

/// One client's connection without its socket: it takes bytes and returns bytes.
///
/// Calling order:
/// 1. `receive`, `receive_end`, `respond`, `sent`, `handle_deadline`, `start_shutdown`, whenever the event
///    occurs;
/// 2. after any of them, `next_call` until it returns `None`;
/// 3. write `output` to the socket and report with `sent`, until it is empty or the socket is full;
/// 4. look at `is_finished`, `wants_shutdown_write`, `wants_input` and `next_deadline`.
///
/// The connection closes in stages (RFC 9112, section 9.6). The last response says `Connection: close`. After
/// it is sent, the writing half of the socket is shut down. Input is then discarded until the client closes
/// its side or stays silent for a while. Closing with unread input would reset the connection and could
/// destroy the response in transit, and many clients send everything before they read.
#[derive(Debug)]
pub struct ClientConnection {
    context: Rc<ClientContext>,
    inbox: Inbox,
    outbox: Outbox,
    began: Millis,
    /// When bytes were last received or sent.
    last_activity: Millis,
    /// The end of the input has been read.
    input_ended: bool,
    /// The client has closed its side, but some of its data may still be unread.
    end_announced: bool,
    /// The connection was accepted beyond the connection limit, and gets only one response. Even a refusal is sent only
    /// after the request has arrived, because many clients treat an earlier response as a broken connection.
    pub(crate) is_surplus: bool,
    /// Backpressure while memory is short: a request is read only after the previous response has been sent.
    pub(super) is_frugal: bool,
    stage: ConnectionStage,
}

/// The stages of closing a connection.
#[derive(Debug)]
enum ConnectionStage {
    Open,
    /// The node is shutting down, and answers the requests that it has received. If there are none, one may
    /// still arrive until `grace_until`.
    Stopping {
        grace_until: Option<Millis>,
    },
    /// All output is sent, and input is discarded.
    Lingering {
        until: Millis,
        pace: Pace,
    },
    /// The socket must be closed.
    Finished,
}

impl ClientConnection {
    /// A newly accepted connection.
    #[must_use]
    pub fn new(now: Millis, context: Rc<ClientContext>) -> ClientConnection {
        ClientConnection {
            context,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            began: now,
            last_activity: now,
            input_ended: false,
            end_announced: false,
            is_surplus: false,
            is_frugal: false,
            stage: ConnectionStage::Open,
        }
    }

    /// Sets whether the client's traffic crosses the network unencrypted.
    pub(crate) fn set_plaintext(&mut self, is_plaintext: bool) {
        self.inbox.is_plaintext = is_plaintext;
    }

    /// Sets the client's IP address, for the log.
    pub(super) fn set_address(&mut self, address: Rc<str>) {
        self.inbox.source.address = Some(address);
    }

    /// Sets whether the client uses TLS.
    pub(crate) fn set_tls(&mut self, is_tls: bool) {
        self.inbox.is_tls = is_tls;
    }

    /// Takes bytes that were read from the socket.
    pub fn receive(&mut self, now: Millis, bytes: &[u8]) {
        self.last_activity = now;
        self.context.traffic.received.update(|total| total + bytes.len() as u64);
        if let ConnectionStage::Lingering { pace, .. } = &mut self.stage {
            pace.advance(now, bytes.len());
        }
        self.inbox.receive(now, bytes);
    }

    /// Notes that the end of the input (FIN) has been read. The client may still read.
    pub fn receive_end(&mut self, now: Millis) {
        self.input_ended = true;
        self.announce_end(now);
    }

    /// Notes that the client has closed its side (FIN), but some of its data may still be unread. The client may still
    /// read.
    pub fn announce_end(&mut self, now: Millis) {
        self.end_announced = true;
        // End the watch: a half-closed connection looks the same as a client that has gone.
        if self.outbox.is_endless() {
            self.stage = ConnectionStage::Finished;
        }
        self.advance_output(now);
    }

    /// The next complete request that needs the node.
    #[inline]
    pub fn next_call(&mut self, now: Millis) -> Option<Call> {
        if !self.inbox.has_input() && !self.input_ended {
            return None;
        }
        let call = self.find_call(now);
        self.advance_output(now);
        call
    }

    fn find_call(&mut self, now: Millis) -> Option<Call> {
        loop {
            self.inbox.discard_body(now, &self.context);
            // Always finish reading a body: its request has already been admitted.
            if self.is_full() && !self.inbox.has_body() {
                self.inbox.pause();
                return None;
            }
            let request = self.inbox.next(now, &self.context, self.input_ended)?;
            if let Some(call) = self.take_request(request) {
                return Some(call);
            }
        }
    }

    /// Returns the request if the node must execute it. Otherwise answers it here.
    fn take_request(&mut self, request: Incoming) -> Option<Call> {
        let Incoming { action, client_rights, mut form, attempt } = request;
        if let ConnectionStage::Stopping { grace_until } = &mut self.stage {
            *grace_until = None;
        }

        let label = self.inbox.source.take_label();
        let mut options = action.options();
        options.error_form = options.error_form.or(form.error_form);
        if options.is_streamed || self.is_surplus {
            // No response can follow this one, so no further request is read.
            form.persistence = Persistence::Close;
            self.inbox.end();
        }

        let since = self.context.responses.time.get();
        let id = self.outbox.open(since, form, options, label);
        if let Action::Answer(answer) = action {
            // Further requests may have arrived, so it is not known yet whether this response is the last.
            let response = self.outbox.finish(id, *answer, &self.context.responses);
            self.outbox.keep(id, response);
            return None;
        }
        Some(Call { id, action, client_rights, waited_ms: attempt.waited_ms() })
    }

    /// Takes back a denied request in place of answering it. [`ClientConnection::next_call`] then checks it with the
    /// present tokens. Returns `false` if the connection has not kept that request.
    pub(super) fn reconsider(&mut self, id: CallId, waited_ms: u64) -> bool {
        if !self.keeps_denied(id) {
            return false;
        }
        self.inbox.reconsider(self.outbox.withdraw_last(), waited_ms);
        true
    }

    fn keeps_denied(&self, id: CallId) -> bool {
        self.inbox.awaits_decision() && self.outbox.is_last(id) && !self.is_finished()
    }

    /// Takes the response to a request. Requests may be answered in any order; responses leave in the order of
    /// requests.
    ///
    /// # Panics
    /// If the request is already answered, or does not belong to this connection.
    pub fn respond(&mut self, now: Millis, id: CallId, answer: Answer) {
        if self.is_finished() {
            return;
        }
        if self.keeps_denied(id) {
            self.inbox.drop_denied(now);
            self.inbox.discard_body(now, &self.context);
        }
        // A long listing turns out to be a stream only now.
        if answer.as_ref().is_ok_and(|response| matches!(response.body, Body::Stream(_))) {
            self.inbox.end();
        }
        let response = self.outbox.finish(id, answer, &self.context.responses);
        if self.outbox.is_next(id) {
            self.outbox.encode(now, response, &self.context, self.has_read_last_request());
        } else {
            self.outbox.keep(id, response);
        }
        self.advance_output(now);
    }

    /// The number of bytes that are queued ahead of the next piece of a streamed response. `None`: the stream cannot
    /// take a piece right now, or no response with [`Body::Stream`] has started.
    #[must_use]
    pub fn stream_unsent_bytes(&self) -> Option<usize> {
        if self.is_finished() {
            return None;
        }
        self.outbox.stream_unsent_bytes()
    }

    /// Sends a piece of the stream.
    ///
    /// # Panics
    /// If the stream cannot take a piece, or the piece is empty.
    pub fn send_piece(&mut self, now: Millis, piece: &Arc<[u8]>) {
        self.outbox.send_piece(now, piece);
    }

    /// Sends the member list if it has changed, and this connection is a watch that has asked for such updates. Returns
    /// whether the list was sent.
    pub(super) fn announce_members(&mut self, now: Millis) -> bool {
        self.outbox.announce_members(now, &self.context)
    }

    /// Ends the stream normally.
    pub fn end_stream(&mut self, now: Millis) {
        self.outbox.end_stream(now);
        self.advance_output(now);
    }

    /// Aborts the stream, so that the client can see that it is incomplete.
    pub fn abort_stream(&mut self) {
        self.stage = ConnectionStage::Finished;
    }

    /// The next bytes to send. More may follow after them.
    #[must_use]
    pub fn output(&self) -> &[u8] {
        self.outbox.output()
    }

    /// Reports that `count` bytes of `output` were sent.
    ///
    /// # Panics
    /// If `output` had fewer bytes.
    pub fn sent(&mut self, now: Millis, count: usize) {
        self.last_activity = now;
        self.context.traffic.sent.update(|total| total + count as u64);
        self.outbox.sent(now, count);
        self.advance_output(now);
    }

    /// The time of the last activity, if the connection is idle between requests.
    #[must_use]
    pub(crate) fn idle_since(&self) -> Option<Millis> {
        let is_busy = self.inbox.has_body() || self.inbox.has_partial_head() || !self.outbox.is_empty();
        if is_busy || self.wants_shutdown_write() {
            return None;
        }
        Some(self.last_activity)
    }

    /// Whether a connection over the limit can be closed: its response was sent, or no request arrived in
    /// time.
    #[must_use]
    pub(crate) fn is_closable_surplus(&self, now: Millis) -> bool {
        let is_late = now - self.began >= SURPLUS_TIMEOUT_MS && !self.outbox.had_request();
        self.is_surplus && (self.wants_shutdown_write() || is_late)
    }

    /// When the connection was accepted, if the node uses tokens and the client has not sent a valid one.
    #[must_use]
    pub fn unauthenticated_since(&self) -> Option<Millis> {
        let is_unauthenticated = self.context.access.asks_for_tokens() && self.inbox.token_owner.is_none();
        if is_unauthenticated { Some(self.began) } else { None }
    }

    /// Whether to read from the socket. If too much is pending, this is false; check again after `respond` or
    /// `sent`.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        if self.is_finished() || self.input_ended {
            return false;
        }

        // While lingering or streaming, input is read only to detect its end, and is discarded.
        let is_lingering = matches!(self.stage, ConnectionStage::Lingering { .. });
        if is_lingering || self.outbox.is_streaming() || self.inbox.has_body() {
            return true;
        }

        if matches!(self.stage, ConnectionStage::Stopping { grace_until: None }) {
            return false;
        }
        !self.inbox.is_ended() && !self.is_full()
    }

    /// Whether the connection is closing and its last response is sent. The caller then shuts down the
    /// writing half once, and keeps reading while `wants_input`.
    #[must_use]
    pub fn wants_shutdown_write(&self) -> bool {
        matches!(self.stage, ConnectionStage::Lingering { .. })
    }

    /// Whether the caller must close the socket and drop the connection. Its pending requests no longer need a
    /// response.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(self.stage, ConnectionStage::Finished)
    }

    /// Answers the complete requests, refuses a partly received one, and then closes.
    ///
    /// An idle connection waits briefly for a request that may be in transit. Closing with unread input would
    /// reset the connection, and the client could not tell whether its request had an effect.
    pub fn start_shutdown(&mut self, now: Millis) {
        match &mut self.stage {
            // An aborted stream must not get a normal end.
            ConnectionStage::Finished => return,
            ConnectionStage::Lingering { until, .. } => *until = now.after(LINGER_MS).min(*until),
            ConnectionStage::Open | ConnectionStage::Stopping { .. } => {
                let is_idle = self.outbox.is_empty() && !self.inbox.has_body();
                let grace_until = if is_idle { Some(now.after(SHUTDOWN_GRACE_MS)) } else { None };
                self.stage = ConnectionStage::Stopping { grace_until };
            }
        }

        if self.inbox.has_body() {
            self.fail(not_applied(NotApplied::Stopping));
        }
        self.advance_output(now);
    }

    /// The memory of this connection's buffers, requests and unsent responses, in bytes. A value that is
    /// shared with the store or with other connections counts proportionally.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.inbox.memory_bytes() + self.outbox.memory_bytes()
    }

    /// Whether no further request may be read for now.
    fn is_full(&self) -> bool {
        self.outbox.is_full() || self.inbox.awaits_decision() || (self.is_frugal && !self.outbox.is_empty())
    }

    /// The client of the latest request with a valid token.
    pub(super) fn token_owner(&self) -> Option<ClientId> {
        self.inbox.token_owner
    }

    /// The counters for the token of the latest request.
    pub(super) fn usage(&self) -> Option<&Rc<TokenUsage>> {
        self.inbox.source.usage()
    }

    /// Logs the requests that have no response. Call it when the connection is closed.
    pub(super) fn log_unanswered(&self) {
        self.outbox.log_unanswered(self.context.responses.time.get());
    }

    /// The header `Keva-Waiter` of the latest request. A denied request keeps it, in case it is reconsidered.
    pub(super) fn take_waiter(&mut self) -> Option<WaiterHeader> {
        if self.inbox.awaits_decision() {
            return None;
        }
        self.inbox.waiter.take()
    }

    /// Whether the connection may be closed to make room as soon as it is idle, because its last request had the header
    /// `Keva-Heartbeat`. Such a request is cheap to retry on a new connection.
    pub(super) fn is_expendable(&self) -> bool {
        self.inbox.is_expendable
    }

    /// Whether the body of a large request is being read.
    pub(super) fn is_uploading(&self) -> bool {
        self.inbox.body().is_some_and(|body| body.announced() > SMALL_WRITE_BYTES_MAX as u64)
    }

    /// Refuses a request whose body has waited too long for memory.
    pub(super) fn refuse_upload(&mut self, now: Millis) {
        self.fail(not_applied(NotApplied::Overloaded));
        self.advance_output(now);
    }

    /// Restarts the timeout of a body that had to wait for memory. That wait does not count against the client.
    pub(super) fn resume_upload(&mut self, now: Millis) {
        if !self.inbox.expects_continue() {
            self.inbox.start_body(now);
        }
    }

    /// Whether a body is being read, or a response is being sent.
    pub(super) fn is_transferring(&self) -> bool {
        self.inbox.has_body() || !self.output().is_empty()
    }

    /// How many bytes of the request body being read, or of its current chunk, are still to come.
    pub(super) fn body_bytes_left(&self) -> usize {
        self.inbox.body().map_or(0, BodyDecoder::left)
    }

    /// Frees the buffers that are empty.
    pub(super) fn release_buffers(&mut self) {
        self.inbox.release_buffer();
        self.outbox.release_buffers();
    }

    fn fail(&mut self, problem: Problem) {
        if let Some(request) = self.inbox.fail(problem) {
            self.take_request(request);
        }
    }

    /// Whether the node is stopping, and the connection closes after the requests that it has read.
    fn has_read_last_request(&self) -> bool {
        matches!(self.stage, ConnectionStage::Stopping { grace_until: None }) && !self.inbox.has_body()
    }

    /// Takes each step of the output that has become possible.
    #[inline]
    fn advance_output(&mut self, now: Millis) {
        if self.outbox.has_next_response() {
            self.outbox.encode_responses(now, &self.context, self.has_read_last_request());
        }
        if self.outbox.is_streaming() {
            // The output may have been full when the members changed.
            self.announce_members(now);
        }
        if self.inbox.expects_continue() {
            let is_queued = self.outbox.send_continue(now);
            if is_queued {
                self.inbox.start_body(now);
            }
        }

        let stays_open = matches!(self.stage, ConnectionStage::Open) && !self.inbox.is_ended();
        if !stays_open || self.end_announced {
            self.advance_closing(now);
        }
    }

    /// Moves to the next stage of closing, if the connection is ready for it.
    fn advance_closing(&mut self, now: Millis) {
        let is_stopping = matches!(self.stage, ConnectionStage::Stopping { .. });
        if self.outbox.is_endless() && (is_stopping || self.end_announced) {
            self.outbox.end_stream(now);
        }
        if self.has_read_last_request() && self.outbox.has_no_requests() {
            self.inbox.end();
        }

        let is_done = self.inbox.is_ended() && self.outbox.is_empty();
        if is_done && matches!(self.stage, ConnectionStage::Open | ConnectionStage::Stopping { .. }) {
            let timeout_ms = if is_stopping { LINGER_MS } else { LINGER_MS_MAX };
            self.stage = ConnectionStage::Lingering { until: now.after(timeout_ms), pace: Pace::new(now) };
        }

        // As with a watch, a half-close ends a long poll. After other requests, a client may half-close and
        // still get its responses.
        let is_abandoned = self.end_announced && self.outbox.is_in_long_poll();
        let are_both_sides_done = self.input_ended && self.wants_shutdown_write();
        if is_abandoned || are_both_sides_done {
            self.stage = ConnectionStage::Finished;
        }
    }
}
