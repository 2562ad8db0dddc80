//! The connection itself: reading, answering, and how it ends.

use std::rc::Rc;
use std::sync::Arc;

use crate::api::Action;
use crate::api::failure::not_applied;
use crate::http::problem::Problem;
use crate::http::response::{Persistence, Response};
use crate::http::status::Status;
use crate::limits::{LINGER_MS, LINGER_MS_MAX, SHUTDOWN_LAST_CALL_MS, SURPLUS_TIMEOUT_MS};
use crate::replica::io::NotApplied;
use crate::server::client::context::ClientContext;
use crate::server::client::inbox::{Inbox, Incoming};
use crate::server::client::outbox::{CallId, Outbox};
use crate::server::client::pace::Pace;
use crate::util::time::Millis;

/// A complete request that the node must carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    /// To be handed back with the response.
    pub id: CallId,
    /// What to do.
    pub action: Action,
}

/// One client's connection as a state machine over bytes.
///
/// Calling order:
/// 1. `receive`, `receive_end`, `respond`, `sent`, `handle_deadline`, `start_shutdown`, as things happen;
/// 2. after any of them, `next_call` until it returns `None`;
/// 3. write `output` to the socket and report with `sent`, until it is empty or the socket is full;
/// 4. look at `is_finished`, `wants_shutdown_write`, `wants_input` and `next_deadline`.
///
/// It ends in stages, as RFC 9112, section 9.6 asks: the last response says `Connection: close`; when it was sent the
/// writing half of the socket is shut down; until the client closes its side, or sends nothing for a while, input is
/// thrown away, as closing a socket with unread input would reset it and could destroy the response on its way. Many
/// clients send all that they have before they read.
#[derive(Debug)]
pub struct ClientConnection {
    context: Rc<ClientContext>,
    inbox: Inbox,
    outbox: Outbox,
    began: Millis,
    /// When bytes last went in either direction.
    last_activity: Millis,
    /// The client sends nothing more.
    input_ended: bool,
    /// What the client has sent is all that it sends, received or not.
    end_announced: bool,
    /// There are too many connections: see [`ClientConnection::surplus`].
    is_surplus: bool,
    stage: Stage,
}

/// How far the end of a connection is.
#[derive(Debug)]
enum Stage {
    Open,
    /// The node stops: what was received is answered. If there is nothing, a request may come until `last_call_by`.
    Stopping {
        last_call_by: Option<Millis>,
    },
    /// Everything was sent, input is thrown away.
    Lingering {
        until: Millis,
        pace: Pace,
    },
    /// The socket is to be closed.
    Finished,
}

impl ClientConnection {
    /// A connection that was just accepted.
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
            stage: Stage::Open,
        }
    }

    /// A connection where there are too many: it gets one answer, 503 unless somebody asks how the node is. That waits
    /// for the request, as many clients take an answer for a broken connection that comes before they have asked.
    #[must_use]
    pub fn surplus(now: Millis, context: Rc<ClientContext>) -> ClientConnection {
        ClientConnection { is_surplus: true, ..ClientConnection::new(now, context) }
    }

    /// Others can read what the client sends.
    pub fn set_plaintext(&mut self, is_plaintext: bool) {
        self.inbox.is_plaintext = is_plaintext;
    }

    /// Takes bytes that were read from the socket.
    pub fn receive(&mut self, now: Millis, bytes: &[u8]) {
        self.last_activity = now;
        self.context.traffic.received.update(|total| total + bytes.len() as u64);
        if let Stage::Lingering { pace, .. } = &mut self.stage {
            pace.advance(now, bytes.len());
        }
        self.inbox.receive(now, bytes);
    }

    /// The client will send nothing more (FIN). It may still read.
    pub fn receive_end(&mut self, now: Millis) {
        self.input_ended = true;
        self.announce_end(now);
    }

    /// The client will send nothing behind what it has sent (FIN), some of which may not have been received yet. It may
    /// still read.
    pub fn announce_end(&mut self, now: Millis) {
        self.end_announced = true;
        // Nobody watches any more. Who only closed one side cannot be told from who went away.
        if self.outbox.is_endless() {
            self.stage = Stage::Finished;
        }
        self.settle(now);
    }

    /// The next complete request that needs the node.
    pub fn next_call(&mut self, now: Millis) -> Option<Call> {
        let call = self.find_call(now);
        self.settle(now);
        call
    }

    fn find_call(&mut self, now: Millis) -> Option<Call> {
        loop {
            // A body is always read on: its request was let in already.
            if self.outbox.is_full() && !self.inbox.has_body() {
                self.inbox.pause();
                return None;
            }
            let request = self.inbox.next(now, &self.context, self.input_ended)?;
            if let Some(call) = self.take_request(request) {
                return Some(call);
            }
        }
    }

    /// Gives the request back if the node is to carry it out. Otherwise it is answered here.
    fn take_request(&mut self, request: Incoming) -> Option<Call> {
        let Incoming { action: Some(action), mut persistence, is_head } = request else { return None };
        if let Stage::Stopping { last_call_by } = &mut self.stage {
            *last_call_by = None;
        }
        let options = action.options();
        if options.is_streamed || self.is_surplus {
            // Nothing can follow it, and nothing behind it is read.
            persistence = Persistence::Close;
            self.inbox.end();
        }
        let id = self.outbox.open(self.context.responses.time.get(), persistence, is_head, options);
        let response = match action {
            Action::Answer(response) => response,
            action if !self.is_surplus || options.is_probe => return Some(Call { id, action }),
            _ => too_many_connections().to_response(),
        };
        self.outbox.answer(id, response, &self.context.responses);
        None
    }

    /// Takes the response to a call. Calls may be answered in any order; responses leave in the order of requests.
    ///
    /// # Panics
    /// When the call was answered before, or is not one of this connection.
    pub fn respond(&mut self, now: Millis, id: CallId, response: Response) {
        if !self.is_finished() {
            self.outbox.answer(id, response, &self.context.responses);
            self.settle(now);
        }
    }

    /// Bytes that wait to be sent in front of the stream's next piece. `None`: it takes none at this moment, or no response
    /// with [`Body::Stream`](crate::http::response::Body::Stream) was given and had its turn.
    #[must_use]
    pub fn stream_unsent_bytes(&self) -> Option<usize> {
        self.outbox.stream_unsent_bytes().filter(|_| !self.is_finished())
    }

    /// Sends a piece of the stream.
    ///
    /// # Panics
    /// When the stream takes none, or the piece is empty.
    pub fn send_piece(&mut self, now: Millis, piece: &Arc<[u8]>) {
        self.outbox.send_piece(now, piece);
    }

    /// The stream is complete.
    pub fn end_stream(&mut self, now: Millis) {
        self.outbox.end_stream(now);
        self.settle(now);
    }

    /// Breaks the stream off: its end does not look like one.
    pub fn abort_stream(&mut self) {
        self.stage = Stage::Finished;
    }

    /// Bytes for the socket. There may be more after these were sent.
    #[must_use]
    pub fn output(&self) -> &[u8] {
        self.outbox.output()
    }

    /// The socket took `count` bytes of `output`.
    ///
    /// # Panics
    /// When there were fewer.
    pub fn sent(&mut self, now: Millis, count: usize) {
        self.last_activity = now;
        self.context.traffic.sent.update(|total| total + count as u64);
        self.outbox.sent(now, count);
        self.settle(now);
    }

    /// Since when nothing has happened, if the client may send a request and has not begun with one.
    #[must_use]
    pub fn idle_since(&self) -> Option<Millis> {
        let is_busy = self.inbox.has_body() || self.inbox.has_partial_head() || !self.outbox.is_empty();
        (!is_busy && !self.wants_shutdown_write()).then_some(self.last_activity)
    }

    /// Whether it is one too many, and has had its answer or its time to ask.
    #[must_use]
    pub fn is_spent_surplus(&self, now: Millis) -> bool {
        let is_late = now - self.began >= SURPLUS_TIMEOUT_MS && !self.outbox.had_request();
        self.is_surplus && (self.wants_shutdown_write() || is_late)
    }

    /// When the connection began, if its client should show a token and has shown none.
    #[must_use]
    pub fn stranger_since(&self) -> Option<Millis> {
        let is_stranger = self.context.access.asks_for_tokens() && !self.inbox.has_shown_token;
        is_stranger.then_some(self.began)
    }

    /// Whether to read from the socket. False: too much waits already; look again after `respond` or `sent`.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        match self.stage {
            Stage::Finished => false,
            _ if self.input_ended => false,
            // Behind a stream, only to see the end: what comes is thrown away.
            Stage::Lingering { .. } => true,
            _ if self.inbox.has_body() || self.outbox.is_streaming() => true,
            Stage::Stopping { last_call_by: None } => false,
            Stage::Open | Stage::Stopping { .. } => !self.inbox.is_ended() && !self.outbox.is_full(),
        }
    }

    /// Everything was sent: shut down the writing half of the socket, once. Go on reading while `wants_input`.
    #[must_use]
    pub fn wants_shutdown_write(&self) -> bool {
        matches!(self.stage, Stage::Lingering { .. })
    }

    /// Close the socket and drop the connection. Calls without a response need none any more.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Finished)
    }

    /// When `handle_deadline` wants to be called.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let last_call = match &self.stage {
            Stage::Finished => return Millis::NEVER,
            Stage::Lingering { until, pace } => return pace.deadline(LINGER_MS).min(*until),
            Stage::Stopping { last_call_by: Some(by) } if !self.inbox.has_body() => *by,
            Stage::Open | Stage::Stopping { .. } => Millis::NEVER,
        };
        self.outbox.deadline(self.context.limits.stall_timeout_ms).min(self.input_deadline()).min(last_call)
    }

    /// While a request waits for the node, reading is paused or the client waits for `100 Continue`, it has all the
    /// time.
    fn input_deadline(&self) -> Millis {
        let limits = &self.context.limits;
        if !self.wants_input() || self.inbox.wants_leave() {
            return Millis::NEVER;
        }
        if let Some(deadline) = self.inbox.deadline(limits.head_timeout_ms, limits.stall_timeout_ms) {
            return deadline;
        }
        if !self.outbox.is_empty() {
            return Millis::NEVER;
        }
        let patience_ms = if self.outbox.had_request() {
            limits.idle_timeout_ms
        } else {
            limits.head_timeout_ms.min(limits.idle_timeout_ms)
        };
        self.last_activity.after(patience_ms)
    }

    /// Time has passed. Does nothing before `next_deadline`.
    pub fn handle_deadline(&mut self, now: Millis) {
        if now < self.next_deadline() {
            return;
        }
        let is_too_late = matches!(self.stage, Stage::Stopping { last_call_by: Some(by) } if by <= now);
        let is_reading = self.inbox.has_body() || self.inbox.has_partial_head() && !is_too_late;
        if self.outbox.deadline(self.context.limits.stall_timeout_ms) <= now || !is_reading {
            // The client is gone, or has nothing to say. An idle connection is closed without a word.
            self.stage = Stage::Finished;
            return;
        }
        self.fail(&Problem::new(
            Status::REQUEST_TIMEOUT,
            "request-timeout",
            "the request came too slowly and was dropped; send it again",
        ));
        self.settle(now);
    }

    /// Answers what was received completely, then closes. A request that is only half there is refused. Without any
    /// request, one that was on its way is waited for: a socket that is closed with unread input is reset, and the
    /// client could not tell whether its request had an effect.
    pub fn start_shutdown(&mut self, now: Millis) {
        match &mut self.stage {
            // What was broken off must not get a proper end.
            Stage::Finished => return,
            Stage::Lingering { until, .. } => *until = now.after(LINGER_MS).min(*until),
            Stage::Open | Stage::Stopping { .. } => {
                let is_idle = self.outbox.is_empty() && !self.inbox.has_body();
                let last_call_by = is_idle.then(|| now.after(SHUTDOWN_LAST_CALL_MS));
                self.stage = Stage::Stopping { last_call_by };
            }
        }
        if self.inbox.has_body() {
            self.fail(&not_applied(NotApplied::Stopping));
        }
        self.settle(now);
    }

    /// Memory this connection holds in buffers, requests and unsent responses, in bytes. A value counts by the share
    /// that this connection has in it, next to the store and to others that read it.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.inbox.memory_bytes() + self.outbox.memory_bytes()
    }

    fn fail(&mut self, problem: &Problem) {
        if let Some(request) = self.inbox.fail(problem) {
            self.take_request(request);
        }
    }

    /// Writes the responses whose turn it is, and takes the next step of ending.
    fn settle(&mut self, now: Millis) {
        let is_stopping = matches!(self.stage, Stage::Stopping { .. });
        // During a shutdown the last request that was read is the last one answered.
        let is_last = matches!(self.stage, Stage::Stopping { last_call_by: None }) && !self.inbox.has_body();
        self.outbox.pump(now, &self.context, is_last);
        if self.inbox.wants_leave() && self.outbox.give_leave(now) {
            self.inbox.give_leave(now);
        }
        if self.outbox.is_endless() && (is_stopping || self.end_announced) {
            self.outbox.end_stream(now);
        }
        if is_last && self.outbox.has_no_requests() {
            self.inbox.end();
        }
        let is_done = self.inbox.is_ended() && self.outbox.is_empty();
        if is_done && matches!(self.stage, Stage::Open | Stage::Stopping { .. }) {
            let patience_ms = if is_stopping { LINGER_MS } else { LINGER_MS_MAX };
            self.stage = Stage::Lingering { until: now.after(patience_ms), pace: Pace::new(now) };
        }
        // Nobody waits any more, as with a stream. Nobody is kept from closing one side behind other requests.
        let is_left_alone = self.end_announced && self.outbox.only_waits();
        if is_left_alone || self.input_ended && self.wants_shutdown_write() {
            self.stage = Stage::Finished;
        }
    }
}

fn too_many_connections() -> Problem {
    Problem::new(
        Status::SERVICE_UNAVAILABLE,
        "too-many-connections",
        "this node has too many connections; try again in a moment, or use another node",
    )
}
