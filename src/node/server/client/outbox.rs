//! The writing half of a connection: responses in request order, and their bytes.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use crate::common::content_type::JSON_LINES;
use crate::common::limits::PIPELINED_REQUESTS_MAX;
use crate::common::util::time::Millis;
use crate::node::api::action::RequestOptions;
use crate::node::api::responder::Answer;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Body, Persistence, Response, StreamOptions};
use crate::node::metrics::Responses;
use crate::node::net::buffer::Buffer;
use crate::node::server::client::context::ClientContext;
use crate::node::server::client::pace::Pace;
use crate::node::server::client::request_log::{self, RequestEnd, RequestLabel, Timing};
use crate::node::server::client::response_form::ResponseForm;

/// The maximum number of bytes of unsent responses and pending values on one connection. Above this, the node stops
/// reading from it.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;

/// A body up to this length is copied after its head, so that one write sends both. A longer body is sent
/// without a copy.
const COPY_BYTES_MAX: usize = 16 << 10;
/// Most heads fit into this many bytes. Reserving them saves a new connection from growing its buffer six times.
const USUAL_HEAD_BYTES: usize = 448;
/// No further response is encoded while this many bytes are unsent.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Bytes of memory that a request in progress needs in the tables of the node.
const REQUEST_OVERHEAD_BYTES: usize = 1 << 10;
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

const _: () = assert!(COPY_BYTES_MAX < OUTPUT_BYTES_MAX, "several small responses must share a write");
const _: () = assert!(OUTPUT_BYTES_MAX <= UNSENT_BYTES_MAX, "encoded output counts as unsent");

/// Identifies a request within its connection. IDs count up from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct CallId(pub u64);

/// A request that has been read, and its response once it has one.
#[derive(Debug)]
struct Slot {
    form: ResponseForm,
    options: RequestOptions,
    /// When the request was complete.
    since: Duration,
    /// What the log says about the request. `None` if its head is malformed.
    label: Option<RequestLabel>,
    /// The client has asked to wait: in this request, or in an earlier one that may delay it.
    may_wait: bool,
    response: Option<Box<Response>>,
}

impl Slot {
    /// Counts and logs the end of the request. `now` is the time since the process started.
    fn record(&self, end: RequestEnd, now: Duration) {
        let timing = Timing { now, duration: now.saturating_sub(self.since), may_wait: self.may_wait };
        request_log::record(self.label.as_ref(), end, timing);
    }

    /// The bytes that this request holds: its value until it is answered, and then the body of its response.
    fn pending_bytes(&self) -> usize {
        match &self.response {
            Some(response) => response.body.as_slice().len(),
            None => self.options.value_bytes,
        }
    }

    fn memory_bytes(&self) -> usize {
        match &self.response {
            Some(response) => size_of::<Response>() + response.body.memory_bytes(),
            // The request and its responder each hold the keys of the head.
            None => REQUEST_OVERHEAD_BYTES + 2 * self.form.head_bytes + self.options.value_bytes,
        }
    }
}

/// The requests that wait for a response, and the bytes of the responses that are being sent.
///
/// ```text
///     slots    [r7: answered] [r6: answered] [r5: waiting]   <- r6 and r7 must not overtake r5
///     output   head of r4, then its `large` body          <- being sent
/// ```
///
/// A stream is the last response on its connection. Short pieces are added to `output`; a long piece becomes
/// `large`.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    slots: VecDeque<Slot>,
    /// The ID of the oldest request in `slots`.
    first_id: u64,
    /// The sum of [`Slot::pending_bytes`].
    pending_bytes: usize,
    output: Buffer,
    /// A long body, which is sent after the bytes of `output`.
    large: Option<LargeBody>,
    /// Detects a client that reads too slowly. Set while there is output.
    pace: Option<Pace>,
    /// Set while the last response is a stream that has not ended.
    stream: Option<StreamOptions>,
    /// The version number of the member list that was last sent on this stream. `None` if the client has not asked for
    /// member lists.
    announced_members: Option<u64>,
}

/// A long body or stream piece, which is sent from its own allocation.
#[derive(Debug)]
struct LargeBody {
    body: Body,
    sent: usize,
    /// Chunk framing to send after this body.
    end: &'static [u8],
}

impl Outbox {
    /// Adds a request.
    pub(super) fn open(
        &mut self,
        since: Duration,
        form: ResponseForm,
        options: RequestOptions,
        label: Option<RequestLabel>,
    ) -> CallId {
        let id = CallId(self.first_id + self.slots.len() as u64);
        let follows_wait = !self.slots.is_empty() && self.slots.iter().any(|slot| slot.options.waits);
        let may_wait = options.waits || options.is_streamed || follows_wait;
        self.pending_bytes += options.value_bytes;
        if self.slots.capacity() == 0 {
            // Most connections never have more than one request at a time.
            self.slots.reserve_exact(1);
        }
        self.slots.push_back(Slot { form, options, since, label, may_wait, response: None });
        id
    }

    /// Whether no request was added after this one.
    pub(super) fn is_last(&self, id: CallId) -> bool {
        id.0 + 1 == self.first_id + self.slots.len() as u64
    }

    /// Removes the last request, which has no response. Returns its label.
    pub(super) fn withdraw_last(&mut self) -> Option<RequestLabel> {
        let slot = self.slots.pop_back()?;
        self.pending_bytes -= slot.pending_bytes();
        slot.label
    }

    /// Logs the requests that have no response. A client that gives up on a slow request closes its connection.
    pub(super) fn log_unanswered(&self, now: Duration) {
        for slot in &self.slots {
            if slot.response.is_none() {
                slot.record(RequestEnd::Closed, now);
            }
        }
    }

    /// Counts and logs the answer to a request, and returns its response.
    #[inline]
    pub(crate) fn finish(&self, id: CallId, answer: Answer, counts: &Responses) -> Response {
        let slot = &self.slots[self.position_of(id)];
        assert!(slot.response.is_none(), "a request is answered once");

        slot.record(RequestEnd::of(&answer), counts.time.get());
        if let Some(work) = slot.options.work {
            counts.add_work(work, slot.since);
        }
        let mut response = match answer {
            Ok(response) => {
                counts.count(response.status);
                response
            }
            Err(problem) => {
                // The metrics count what has happened, whatever status the client's form gives it.
                counts.count(problem.status);
                let error_form = slot.options.error_form.unwrap_or(Problem::to_response);
                error_form(&problem)
            }
        };
        if let Body::Owned(bytes) = &mut response.body
            && bytes.len() > COPY_BYTES_MAX
        {
            bytes.shrink_to_fit();
        }
        response
    }

    fn position_of(&self, id: CallId) -> usize {
        id.0.checked_sub(self.first_id).expect("the call is pending on this connection") as usize
    }

    /// Whether the response to this request can be encoded now.
    pub(crate) fn is_next(&self, id: CallId) -> bool {
        id.0 == self.first_id && self.has_room()
    }

    fn has_room(&self) -> bool {
        self.large.is_none() && self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Keeps a response for [`Outbox::encode_responses`].
    pub(crate) fn keep(&mut self, id: CallId, response: Response) {
        let position = self.position_of(id);
        let slot = &mut self.slots[position];
        self.pending_bytes -= slot.pending_bytes();
        slot.response = Some(Box::new(response));
        self.pending_bytes += slot.pending_bytes();
    }

    /// Whether the oldest request has its response.
    #[inline]
    pub(crate) fn has_next_response(&self) -> bool {
        self.slots.front().is_some_and(|slot| slot.response.is_some())
    }

    /// Encodes the kept responses that are next in order. `closes_when_empty`: the connection closes after the
    /// last request that was read.
    pub(crate) fn encode_responses(&mut self, now: Millis, context: &ClientContext, closes_when_empty: bool) {
        while self.has_room() && self.has_next_response() {
            let slot = &mut self.slots[0];
            self.pending_bytes -= slot.pending_bytes();
            let response = slot.response.take().expect("it was just seen");
            self.pending_bytes += slot.pending_bytes();
            self.encode(now, *response, context, closes_when_empty);
        }
    }

    /// Encodes the response to the oldest request, which ends with that.
    pub(crate) fn encode(
        &mut self,
        now: Millis,
        response: Response,
        context: &ClientContext,
        closes_when_empty: bool,
    ) {
        let slot = &self.slots[0];
        let ResponseForm { mut persistence, is_head, has_members, cluster, .. } = slot.form;
        self.pending_bytes -= slot.pending_bytes();
        self.slots.pop_front();
        self.first_id += 1;
        let is_stream = matches!(response.body, Body::Stream(_));
        if is_stream || (closes_when_empty && self.slots.is_empty()) {
            persistence = Persistence::Close;
        }

        let (_, date) = &*context.date.borrow();
        let names = context.names.borrow();
        let mut lines = Cow::Borrowed(names.as_slice());
        if cluster.is_some() {
            lines.to_mut().extend_from_slice(context.access.cluster.get().header_line().as_bytes());
        }
        if has_members {
            let members = context.access.members.borrow();
            lines.to_mut().extend_from_slice(members.header_line().as_bytes());
            if response.content_type == JSON_LINES && is_stream {
                self.announced_members = Some(members.changes);
            }
        }

        let has_body = !is_head && !response.status.is_bodiless();
        let body_bytes = if has_body { response.body.as_slice().len() } else { 0 };
        let copied_bytes = if body_bytes <= COPY_BYTES_MAX { body_bytes } else { 0 };
        let output = self.output.tail();
        output.reserve(USUAL_HEAD_BYTES + copied_bytes);
        response.write_head(persistence, date, &lines, output);
        if has_body {
            self.write_body(response.body);
        }
        self.start_pace(now);
    }

    fn write_body(&mut self, body: Body) {
        if let Body::Stream(stream) = body {
            self.stream = Some(stream);
            // No request can follow. Free the queue, because a stream may be idle for a long time.
            self.slots = VecDeque::new();
            self.pending_bytes = 0;
        } else if body.as_slice().len() <= COPY_BYTES_MAX {
            self.output.extend(body.as_slice());
        } else {
            self.large = Some(LargeBody { body, sent: 0, end: b"" });
        }
    }

    /// Queues `100 Continue` if all earlier requests are answered. Returns whether it did.
    pub(crate) fn send_continue(&mut self, now: Millis) -> bool {
        let is_next = self.slots.is_empty() && self.large.is_none();
        if is_next {
            self.output.extend(CONTINUE);
            self.start_pace(now);
        }
        is_next
    }

    fn start_pace(&mut self, now: Millis) {
        if !self.output().is_empty() && self.pace.is_none() {
            self.pace = Some(Pace::new(now));
        }
    }

    /// The bytes to send next.
    pub(crate) fn output(&self) -> &[u8] {
        match &self.large {
            Some(large) if self.output.is_empty() => &large.body.as_slice()[large.sent..],
            _ => self.output.as_slice(),
        }
    }

    /// Removes `count` bytes that have been sent.
    pub(crate) fn sent(&mut self, now: Millis, count: usize) {
        if let Some(pace) = &mut self.pace {
            pace.advance(now, count);
        }

        assert!(count <= self.output().len(), "sent {count} bytes, more than the output had");
        if !self.output.is_empty() {
            self.output.consume(count);
        } else if let Some(large) = &mut self.large {
            large.sent += count;
            if large.sent == large.body.as_slice().len() {
                self.output.extend(large.end);
                self.large = None;
            }
        }

        if self.output().is_empty() {
            self.pace = None;
            if self.stream.is_some() {
                self.output = Buffer::new();
            }
        }
    }

    /// Whether a stream is open, even if it cannot take a piece right now.
    pub(crate) fn is_streaming(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether the open stream is endless, like a watch.
    pub(crate) fn is_endless(&self) -> bool {
        self.stream.is_some_and(|stream| stream.is_endless)
    }

    /// The number of bytes that are queued ahead of the next piece of a streamed response. `None` if no piece can be
    /// added now: either no stream is open, or a piece too large to copy into the output buffer is still being sent.
    pub(crate) fn stream_unsent_bytes(&self) -> Option<usize> {
        if self.stream.is_none() || self.large.is_some() {
            return None;
        }
        Some(self.output.len())
    }

    /// Adds a piece to the stream.
    ///
    /// # Panics
    /// If the piece is empty (an empty chunk ends the stream), or if [`Outbox::stream_unsent_bytes`] is
    /// `None`.
    pub(crate) fn send_piece(&mut self, now: Millis, piece: &Arc<[u8]>) {
        /// The length of a chunk, and its two line ends.
        const FRAMING_BYTES_MAX: usize = "ffffffff\r\n\r\n".len();
        assert!(!piece.is_empty(), "an empty chunk is the last one");
        assert!(self.large.is_none(), "the stream can take a piece");
        let stream = self.stream.expect("the stream can take a piece");

        // An idle stream has no buffer.
        let is_copied = piece.len() <= COPY_BYTES_MAX;
        let copied_bytes = if is_copied { piece.len() } else { 0 };
        self.output.tail().reserve(FRAMING_BYTES_MAX + copied_bytes);

        if stream.is_chunked {
            write!(self.output.tail(), "{:x}\r\n", piece.len()).expect("writing to a Vec cannot fail");
        }
        let end: &[u8] = if stream.is_chunked { b"\r\n" } else { b"" };
        if is_copied {
            self.output.extend(piece);
            self.output.extend(end);
        } else {
            self.large = Some(LargeBody { body: Body::Value(Arc::clone(piece)), sent: 0, end });
        }
        self.start_pace(now);
    }

    /// Sends the current member list on a watch that has asked for it and does not have it yet, unless the output
    /// buffer is full. Returns whether the list was sent.
    pub(crate) fn announce_members(&mut self, now: Millis, context: &ClientContext) -> bool {
        let Some(announced) = self.announced_members else { return false };
        let members = context.access.members.borrow();
        let has_room = self.stream_unsent_bytes().is_some_and(|unsent| unsent < OUTPUT_BYTES_MAX);
        if announced == members.changes || !self.is_endless() || !has_room {
            return false;
        }

        self.announced_members = Some(members.changes);
        self.send_piece(now, &members.event_line().as_bytes().into());
        true
    }

    /// Ends the stream normally, if there is one.
    pub(crate) fn end_stream(&mut self, now: Millis) {
        let is_chunked = self.stream.is_some_and(|stream| stream.is_chunked);
        self.stream = None;
        if is_chunked {
            // RFC 9112, section 7.1.
            match &mut self.large {
                Some(large) => large.end = b"\r\n0\r\n\r\n",
                None => self.output.extend(b"0\r\n\r\n"),
            }
        }
        self.start_pace(now);
    }

    /// Whether no request waits for a response.
    pub(crate) fn has_no_requests(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether the connection has ever had a request.
    pub(crate) fn had_request(&self) -> bool {
        self.first_id > 0 || !self.slots.is_empty()
    }

    /// Whether there are no pending requests, no unsent bytes and no open stream.
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.output().is_empty() && self.stream.is_none()
    }

    /// Whether all output is sent and the next response belongs to a long poll.
    pub(crate) fn is_in_long_poll(&self) -> bool {
        let is_next = self.slots.front().is_some_and(|slot| slot.options.waits && slot.response.is_none());
        is_next && self.output().is_empty()
    }

    /// Whether the node should stop reading requests from this connection: too many requests or bytes are pending, or
    /// the last request may get a very long response. The latter rule limits a connection to one such response at a
    /// time, which is always in its last slot.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        debug_assert_eq!(self.pending_bytes, self.slots.iter().map(Slot::pending_bytes).sum::<usize>());
        let awaits_long_response =
            self.slots.back().is_some_and(|slot| slot.options.reads_many && slot.response.is_none());
        if self.slots.len() >= PIPELINED_REQUESTS_MAX || awaits_long_response {
            return true;
        }

        let large = self.large.as_ref().map_or(0, |large| large.body.as_slice().len() - large.sent);
        self.output.len() + large + self.pending_bytes >= UNSENT_BYTES_MAX
    }

    /// When the client times out because it does not read its responses.
    pub(crate) fn deadline(&self, stall_ms: u64) -> Millis {
        self.pace.map_or(Millis::NEVER, |pace| pace.deadline(stall_ms))
    }

    /// Frees the buffers that are empty.
    pub(crate) fn release_buffers(&mut self) {
        self.output.release();
        if self.slots.is_empty() {
            self.slots = VecDeque::new();
        }
    }

    /// Memory in use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let large = self.large.as_ref().map_or(0, |large| large.body.memory_bytes());
        let queued: usize = self.slots.iter().map(Slot::memory_bytes).sum();
        self.output.capacity() + large + queued + self.slots.capacity() * size_of::<Slot>()
    }
}
