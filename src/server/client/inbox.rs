//! The reading half of a connection: from bytes to requests.

use std::mem::MaybeUninit;
use std::rc::Rc;

use crate::api::route::route;
use crate::api::{Action, Grant};
use crate::http::body::BodyDecoder;
use crate::http::framing::{BodyLength, Framing, is_continue};
use crate::http::head::{HeadScanner, RequestHead, malformed};
use crate::http::problem::Problem;
use crate::http::response::Persistence;
use crate::http::status::Status;
use crate::limits::{DRAIN_BYTES_MAX, REQUEST_HEADERS_MAX};
use crate::net::buffer::Buffer;
use crate::server::client::context::ClientContext;
use crate::server::client::pace::Pace;
use crate::util::time::Millis;

/// A request. With [`Persistence::Close`] nothing more is read behind it.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// What becomes of it. `None`: it has its answer, and only its body was still to come.
    pub(crate) action: Option<Action>,
    pub(crate) persistence: Persistence,
    pub(crate) is_head: bool,
}

/// The state of reading.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    input: Buffer,
    scanner: HeadScanner,
    /// When the first byte of the head came that is being read.
    head_began: Option<Millis>,
    /// The request whose body is being read.
    unfinished: Option<Unfinished>,
    /// The body that is being read is malformed or too large.
    failure: Option<Problem>,
    /// No more requests are read.
    is_ended: bool,
    /// Others can read what comes.
    pub(crate) is_plaintext: bool,
    /// One of the requests came with a token that the node knows.
    pub(crate) has_shown_token: bool,
}

/// A request whose body is being read.
#[derive(Debug)]
struct Unfinished {
    request: Incoming,
    /// What its sender may do: the body can ask for more than the head.
    grant: Rc<Grant>,
    decoder: BodyDecoder,
    pace: Pace,
    /// The client waits for `100 Continue`.
    wants_leave: bool,
}

impl Unfinished {
    /// Takes bytes of the body from the front of `input`, and says how many.
    fn decode(&mut self, now: Millis, input: &[u8]) -> Result<usize, Problem> {
        let used = self.decoder.decode(input)?;
        self.pace.advance(now, used);
        Ok(used)
    }
}

impl Inbox {
    /// Takes bytes. A body's bytes are decoded at once, the rest waits for `next`.
    pub(crate) fn receive(&mut self, now: Millis, bytes: &[u8]) {
        if self.is_ended || self.failure.is_some() {
            return;
        }
        let mut rest = bytes;
        if let Some(unfinished) = self.unfinished.as_mut().filter(|_| self.input.is_empty()) {
            match unfinished.decode(now, bytes) {
                Ok(used) => rest = &bytes[used..],
                Err(problem) => return self.failure = Some(problem),
            }
        }
        self.input.extend(rest);
    }

    /// The next request, or `None` when it is incomplete. `input_ended`: no more bytes will come.
    pub(crate) fn next(
        &mut self,
        now: Millis,
        context: &ClientContext,
        input_ended: bool,
    ) -> Option<Incoming> {
        if self.is_ended {
            return None;
        }
        match self.find(now, context) {
            Ok(None) if input_ended && (self.has_body() || self.has_partial_head()) => {
                self.fail(&malformed("the connection ended before the request did"))
            }
            Ok(None) if input_ended => {
                self.end();
                None
            }
            Ok(found) => found,
            Err(problem) => self.fail(&problem),
        }
    }

    fn find(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        if let Some(problem) = self.failure.take() {
            return Err(problem);
        }
        if self.unfinished.is_none()
            && let Some(refused) = self.read_head(now, context)?
        {
            return Ok(Some(refused));
        }
        self.read_body(now, context.limits.value_bytes_max)
    }

    /// Ends reading with an error. A request that has its answer gets no second one.
    pub(crate) fn fail(&mut self, problem: &Problem) -> Option<Incoming> {
        let request = self.unfinished.take().map(|unfinished| unfinished.request);
        let is_answered = request.as_ref().is_some_and(|request| request.action.is_none());
        let answer = self.end_with(problem, request.is_some_and(|request| request.is_head));
        (!is_answered).then_some(answer)
    }

    fn end_with(&mut self, problem: &Problem, is_head: bool) -> Incoming {
        self.end();
        let action = Some(Action::Answer(problem.to_response()));
        Incoming { action, persistence: Persistence::Close, is_head }
    }

    /// Reads no more requests. What was read of an incomplete one is forgotten.
    pub(crate) fn end(&mut self) {
        // A stream may follow that is idle for hours: the memory is not kept.
        *self = Inbox { is_ended: true, has_shown_token: self.has_shown_token, ..Inbox::default() };
    }

    /// Whether no more requests are read.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Whether a body is being read.
    pub(crate) fn has_body(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Whether part of a head is there.
    pub(crate) fn has_partial_head(&self) -> bool {
        self.unfinished.is_none() && !self.input.is_empty()
    }

    /// Reading pauses: the time of the client does not run.
    pub(crate) fn pause(&mut self) {
        self.head_began = None;
    }

    /// Whether the client waits for `100 Continue`.
    pub(crate) fn wants_leave(&self) -> bool {
        self.unfinished.as_ref().is_some_and(|unfinished| unfinished.wants_leave)
    }

    /// The client got leave to send the body: its time begins.
    pub(crate) fn give_leave(&mut self, now: Millis) {
        if let Some(unfinished) = &mut self.unfinished {
            (unfinished.wants_leave, unfinished.pace) = (false, Pace::new(now));
        }
    }

    /// When the request that is being read counts as too slow. `None` when none is.
    pub(crate) fn deadline(&self, head_ms: u64, stall_ms: u64) -> Option<Millis> {
        match &self.unfinished {
            Some(unfinished) => Some(unfinished.pace.deadline(stall_ms)),
            None => self.head_began.map(|began| began.after(head_ms)),
        }
    }

    /// Memory held, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.input.capacity() + self.unfinished.as_ref().map_or(0, |unfinished| unfinished.decoder.capacity())
    }

    /// Reads a head. Gives the request if it is refused.
    fn read_head(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        let Some(end) = self.scanner.scan(&mut self.input)? else {
            if self.has_partial_head() {
                self.head_began.get_or_insert(now);
            }
            return Ok(None);
        };
        self.scanner = HeadScanner::default();
        self.head_began = None;
        let mut room = [const { MaybeUninit::uninit() }; REQUEST_HEADERS_MAX];
        let head = RequestHead::parse(&self.input.as_slice()[..end], &mut room)?;
        let is_head = head.method == "HEAD";
        let framing = match Framing::of(&head) {
            Ok(framing) => framing,
            Err(problem) => return Ok(Some(self.end_with(&problem, is_head))),
        };
        let grant = context.access.admit(&head, !self.is_plaintext);
        match &grant {
            Ok(grant) => self.has_shown_token |= grant.has_token(),
            Err(problem) => context.warn_of_token(now, &problem.detail),
        }
        let begun = grant.and_then(|grant| Ok((begin(&head, framing, context, &grant)?, grant)));
        self.input.consume(end);
        match begun {
            Ok(((action, decoder), grant)) => {
                let request = Incoming { action: Some(action), persistence: framing.persistence, is_head };
                let (pace, wants_leave) = (Pace::new(now), framing.wants_leave);
                self.unfinished = Some(Unfinished { request, grant, decoder, pace, wants_leave });
                Ok(None)
            }
            Err(problem) => Ok(Some(self.refuse(now, &problem, framing, is_head))),
        }
    }

    /// Answers a request without its body. A short body is read and dropped to keep the connection; otherwise the
    /// connection ends. It also ends when the client waits for leave to send the body: whether the body follows
    /// is then unknown (RFC 9110, section 10.1.1).
    fn refuse(&mut self, now: Millis, problem: &Problem, framing: Framing, is_head: bool) -> Incoming {
        let is_end_known =
            framing.length.is_empty() || !framing.wants_leave && framing.length != BodyLength::Chunked;
        match BodyDecoder::new(framing.length, DRAIN_BYTES_MAX, false) {
            Ok(decoder) if is_end_known && framing.persistence != Persistence::Close => {
                let persistence = framing.persistence;
                let request = Incoming { action: None, persistence, is_head };
                let pace = Pace::new(now);
                let grant = Rc::default();
                self.unfinished = Some(Unfinished { request, grant, decoder, pace, wants_leave: false });
                Incoming { action: Some(Action::Answer(problem.to_response())), persistence, is_head }
            }
            _ => self.end_with(problem, is_head),
        }
    }

    /// Reads on in a body. Gives the request when that is complete.
    fn read_body(&mut self, now: Millis, value_bytes_max: usize) -> Result<Option<Incoming>, Problem> {
        let Some(unfinished) = &mut self.unfinished else { return Ok(None) };
        let used = unfinished.decode(now, self.input.as_slice())?;
        self.input.consume(used);
        let Some(Unfinished { mut request, grant, decoder, .. }) =
            self.unfinished.take_if(|unfinished| unfinished.decoder.is_complete())
        else {
            return Ok(None);
        };
        if request.persistence == Persistence::Close {
            self.end();
        }
        if let Some(action) = &mut request.action
            && let Err(problem) =
                action.set_body(decoder.into_bytes(), value_bytes_max).and_then(|()| grant.check(action))
        {
            request.action = Some(Action::Answer(problem.to_response()));
        }
        Ok(Some(request))
    }
}

/// Decides what to do with a request whose head was read.
fn begin(
    head: &RequestHead<'_, '_>,
    framing: Framing,
    context: &ClientContext,
    grant: &Grant,
) -> Result<(Action, BodyDecoder), Problem> {
    if !head.members("expect").all(is_continue) {
        let detail = "the only expectation this server knows is 100-continue";
        return Err(Problem::new(Status::EXPECTATION_FAILED, "unknown-expectation", detail));
    }
    let value_bytes_max = context.limits.value_bytes_max;
    let action = route(head, framing.length, &context.hosts, grant)?;
    let bytes_max = action.body_bytes_max(value_bytes_max);
    let decoder =
        BodyDecoder::new(framing.length, bytes_max.unwrap_or(value_bytes_max), bytes_max.is_some())?;
    Ok((action, decoder))
}
