//! The answering half of a connection: responses in request order, and their bytes.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use crate::api::action::RequestOptions;
use crate::api::follow::come_back_later;
use crate::http::response::{Body, Persistence, Pieces, Response};
use crate::http::status::Status;
use crate::limits::{PIPELINED_REQUESTS_MAX, UNSENT_BYTES_MAX};
use crate::metrics::Responses;
use crate::net::buffer::Buffer;
use crate::server::client::context::ClientContext;
use crate::server::client::pace::Pace;
use crate::util::time::Millis;

/// Bodies up to this length are copied behind their head, so that one write sends both. Longer ones are lent out.
const COPY_BYTES_MAX: usize = 16 << 10;
/// No further response is written while this many bytes wait.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

const _: () = assert!(COPY_BYTES_MAX < OUTPUT_BYTES_MAX, "several small responses must share a write");
const _: () = assert!(OUTPUT_BYTES_MAX <= UNSENT_BYTES_MAX, "what is written counts as unsent");

/// A connection's name for one of its requests. Counts up; unique within the connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct CallId(pub u64);

/// A request that was read, and its response as soon as there is one.
#[derive(Debug)]
struct Slot {
    persistence: Persistence,
    /// `HEAD`: the body is counted, not sent.
    is_head: bool,
    options: RequestOptions,
    /// When the request was complete.
    since: Duration,
    response: Option<Response>,
}

/// The queue of requests that wait for their response, and the bytes of those that have it.
///
/// ```text
///     slots    [r7: answered] [r6: answered] [r5: waiting]   <- r6 and r7 must not overtake r5
///     output   head of r4, then what is `lent`               <- lent to the socket
/// ```
///
/// A stream is the last response of a connection: its pieces are added to `output`, or are `lent` if they are long.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    slots: VecDeque<Slot>,
    /// The id of the first slot.
    first_id: u64,
    output: Buffer,
    /// Follows the bytes of `output`.
    lent: Option<Lent>,
    pace: Option<Pace>,
    /// The last response is a stream, and its end was not written.
    stream: Option<Pieces>,
}

/// A long body, or a long piece of a stream.
#[derive(Debug)]
struct Lent {
    body: Body,
    sent: usize,
    /// What follows it.
    end: &'static [u8],
}

impl Outbox {
    /// Adds a request.
    pub(crate) fn open(
        &mut self,
        since: Duration,
        persistence: Persistence,
        is_head: bool,
        options: RequestOptions,
    ) -> CallId {
        let id = CallId(self.first_id + self.slots.len() as u64);
        self.slots.push_back(Slot { persistence, is_head, options, since, response: None });
        id
    }

    /// Gives a request its response, and counts it.
    pub(crate) fn answer(&mut self, id: CallId, mut response: Response, counts: &Responses) {
        let slot = id.0.checked_sub(self.first_id).and_then(|offset| self.slots.get_mut(offset as usize));
        let slot = slot.expect("a response is for a request of this connection that has none");
        assert!(slot.response.is_none(), "a request is answered once");
        counts.count(response.status);
        if let Some(work) = slot.options.work {
            counts.add_work(work, slot.since);
        }
        if slot.options.is_event_source && response.status == Status::SERVICE_UNAVAILABLE {
            response = come_back_later();
        }
        slot.response = Some(response);
    }

    /// Writes what is in turn. `closes_when_empty`: the last request that was read is the last of the connection.
    pub(crate) fn pump(&mut self, now: Millis, context: &ClientContext, closes_when_empty: bool) {
        while self.lent.is_none()
            && self.output.len() < OUTPUT_BYTES_MAX
            && let Some(response) = self.slots.front_mut().and_then(|slot| slot.response.take())
        {
            let Slot { mut persistence, is_head, .. } =
                self.slots.pop_front().expect("the queue has a first slot");
            self.first_id += 1;
            if closes_when_empty && self.slots.is_empty() {
                persistence = Persistence::Close;
            }
            let (date, names) = (context.date.borrow(), context.names.borrow());
            response.write_head(persistence, &date.1, &names, self.output.tail());
            if !is_head && !response.status.is_bodiless() {
                self.write_body(response.body);
            }
        }
        self.start_pace(now);
    }

    fn write_body(&mut self, body: Body) {
        if let Body::Stream(pieces) = body {
            self.stream = Some(pieces);
            // Nothing follows: a stream that is idle for a long time holds no memory that it does not need.
            self.slots = VecDeque::new();
        } else if body.as_slice().len() <= COPY_BYTES_MAX {
            self.output.extend(body.as_slice());
        } else {
            self.lent = Some(Lent { body, sent: 0, end: b"" });
        }
    }

    /// Writes `100 Continue`, if all requests before have their answer.
    pub(crate) fn give_leave(&mut self, now: Millis) -> bool {
        let is_next = self.slots.is_empty() && self.lent.is_none();
        if is_next {
            self.output.extend(CONTINUE);
            self.start_pace(now);
        }
        is_next
    }

    fn start_pace(&mut self, now: Millis) {
        if !self.output().is_empty() {
            self.pace.get_or_insert(Pace::new(now));
        }
    }

    /// The bytes to send next.
    pub(crate) fn output(&self) -> &[u8] {
        match &self.lent {
            Some(lent) if self.output.is_empty() => &lent.body.as_slice()[lent.sent..],
            _ => self.output.as_slice(),
        }
    }

    /// Takes `count` sent bytes away.
    pub(crate) fn sent(&mut self, now: Millis, count: usize) {
        if let Some(pace) = &mut self.pace {
            pace.advance(now, count);
        }
        assert!(count <= self.output().len(), "sent {count} bytes, more than there were");
        if !self.output.is_empty() {
            self.output.consume(count);
        } else if let Some(lent) = &mut self.lent {
            lent.sent += count;
            if lent.sent == lent.body.as_slice().len() {
                self.output.extend(lent.end);
                self.lent = None;
            }
        }
        if self.output().is_empty() {
            self.pace = None;
            if self.stream.is_some() {
                self.output = Buffer::new();
            }
        }
    }

    /// Whether a stream is open: its pieces can be sent, one day or now.
    pub(crate) fn is_streaming(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether a stream is open that has no end of its own.
    pub(crate) fn is_endless(&self) -> bool {
        self.stream.is_some_and(|stream| stream.is_endless)
    }

    /// Bytes that wait to be sent in front of the stream's next piece. `None`: no stream is open, or a long piece is
    /// being sent.
    pub(crate) fn stream_unsent_bytes(&self) -> Option<usize> {
        (self.stream.is_some() && self.lent.is_none()).then(|| self.output.len())
    }

    /// Adds a piece to the stream. It is not empty: that would be the last chunk.
    ///
    /// # Panics
    /// When the stream takes nothing: see [`Outbox::stream_unsent_bytes`].
    pub(crate) fn send_piece(&mut self, now: Millis, piece: &Arc<[u8]>) {
        /// The length of a chunk, and its two line ends.
        const FRAMING_BYTES_MAX: usize = "ffffffff\r\n\r\n".len();
        assert!(!piece.is_empty(), "an empty chunk is the last one");
        let stream =
            self.stream.filter(|_| self.lent.is_none()).expect("a piece is for a stream that takes one");
        // An idle stream has no buffer.
        let is_copied = piece.len() <= COPY_BYTES_MAX;
        self.output.tail().reserve(FRAMING_BYTES_MAX + if is_copied { piece.len() } else { 0 });
        if stream.is_chunked {
            write!(self.output.tail(), "{:x}\r\n", piece.len()).expect("writing to a Vec cannot fail");
        }
        let end: &[u8] = if stream.is_chunked { b"\r\n" } else { b"" };
        if is_copied {
            self.output.extend(piece);
            self.output.extend(end);
        } else {
            self.lent = Some(Lent { body: Body::Value(Arc::clone(piece)), sent: 0, end });
        }
        self.start_pace(now);
    }

    /// The stream ends in good order, if there is one.
    pub(crate) fn end_stream(&mut self, now: Millis) {
        if self.stream.take().is_some_and(|stream| stream.is_chunked) {
            // RFC 9112, section 7.1.
            match &mut self.lent {
                Some(lent) => lent.end = b"\r\n0\r\n\r\n",
                None => self.output.extend(b"0\r\n\r\n"),
            }
        }
        self.start_pace(now);
    }

    /// Whether no request waits for a response.
    pub(crate) fn has_no_requests(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether there was a request at any time.
    pub(crate) fn had_request(&self) -> bool {
        self.first_id > 0 || !self.slots.is_empty()
    }

    /// Whether nothing waits, neither for a response nor to be sent.
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.output().is_empty() && self.stream.is_none()
    }

    /// Whether everything before the next answer was sent, and that one may come much later.
    pub(crate) fn only_waits(&self) -> bool {
        let is_next = self.slots.front().is_some_and(|slot| slot.options.waits && slot.response.is_none());
        is_next && self.output().is_empty()
    }

    /// Whether no further request should be read. An answer that may be very long counts as if it were: there is one of
    /// them at a time, which is the last one then.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        // This is asked a dozen times for each request, mostly when nothing waits.
        (!self.slots.is_empty() || self.lent.is_some() || self.output.len() >= UNSENT_BYTES_MAX)
            && self.holds_too_much()
    }

    // Out of line, so that `is_full` stays small enough to be inlined.
    #[inline(never)]
    fn holds_too_much(&self) -> bool {
        let is_long = |slot: &Slot| slot.options.reads_many && slot.response.is_none();
        let lent = self.lent.as_ref().map_or(0, |lent| lent.body.as_slice().len() - lent.sent);
        // Until there is an answer, the node may still hold the value that it was given.
        let held = |slot: &Slot| {
            slot.response.as_ref().map_or(slot.options.value_bytes, |it| it.body.as_slice().len())
        };
        self.slots.len() >= PIPELINED_REQUESTS_MAX
            || self.slots.back().is_some_and(is_long)
            || self.output.len() + lent + self.slots.iter().map(held).sum::<usize>() >= UNSENT_BYTES_MAX
    }

    /// When the client counts as gone, because it does not take what is sent.
    pub(crate) fn deadline(&self, stall_ms: u64) -> Millis {
        self.pace.map_or(Millis::NEVER, |pace| pace.deadline(stall_ms))
    }

    /// Memory held, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let held = |slot: &Slot| {
            slot.response.as_ref().map_or(slot.options.value_bytes, |it| it.body.memory_bytes())
        };
        let lent = self.lent.as_ref().map_or(0, |lent| lent.body.memory_bytes());
        self.output.capacity() + lent + self.slots.iter().map(held).sum::<usize>()
    }
}
