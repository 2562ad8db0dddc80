//! The reading half of a connection: from bytes to requests.

use std::mem::MaybeUninit;
use std::rc::Rc;

use crate::api::action::Reword;
use crate::api::route::{rewording, route};
use crate::api::{Action, Grant, token_of};
use crate::http::body::BodyDecoder;
use crate::http::framing::{BodyLength, Framing, is_continue};
use crate::http::head::{HeadScanner, RequestHead, malformed};
use crate::http::problem::Problem;
use crate::http::response::Persistence;
use crate::http::status::Status;
use crate::limits::REQUEST_HEADERS_MAX;
use crate::net::buffer::Buffer;
use crate::server::client::context::ClientContext;
use crate::server::client::pace::Pace;
use crate::util::time::Millis;

/// Most bytes of an unwanted body that are read to keep the connection open. For a longer body, the connection is closed.
pub const DRAIN_BYTES_MAX: usize = 64 << 10;

/// A parsed request. With [`Persistence::Close`], nothing after it is read.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// What to do. `None`: the request is already answered, and its body was only being discarded.
    pub(crate) action: Option<Action>,
    pub(crate) persistence: Persistence,
    /// The method is `HEAD`.
    pub(crate) is_head: bool,
    /// The client's rights, if a change to the stored tokens can end them.
    pub(crate) revocable: Option<Rc<Grant>>,
}

/// The state of the request parser.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    input: Buffer,
    scanner: HeadScanner,
    /// When the first byte of the current head arrived.
    head_began: Option<Millis>,
    /// The request whose body is being read.
    partial: Option<PartialRequest>,
    /// Set if the current body is malformed or too large.
    failure: Option<Problem>,
    /// No more requests are read.
    is_ended: bool,
    /// The client's traffic crosses the network unencrypted.
    pub(crate) is_plaintext: bool,
    /// The client uses TLS.
    pub(crate) is_tls: bool,
    /// For error responses to the request that is being read, or was just returned.
    pub(crate) reword: Option<Reword>,
    /// At least one request had a valid token.
    pub(crate) has_sent_token: bool,
}

/// A request whose body is being read.
#[derive(Debug)]
struct PartialRequest {
    request: Incoming,
    /// The client's rights. They are checked again, because the body can require more rights than the head.
    grant: Rc<Grant>,
    decoder: BodyDecoder,
    /// Detects a client that sends the body too slowly.
    pace: Pace,
    /// The client waits for `100 Continue`.
    expects_continue: bool,
}

impl PartialRequest {
    /// Decodes body bytes from the start of `input`, and returns how many it used.
    fn decode(&mut self, now: Millis, input: &[u8]) -> Result<usize, Problem> {
        let used = self.decoder.decode(input)?;
        self.pace.advance(now, used);
        Ok(used)
    }
}

impl Inbox {
    /// Takes received bytes. Body bytes are decoded at once; the rest is buffered for `next`.
    pub(crate) fn receive(&mut self, now: Millis, bytes: &[u8]) {
        if self.is_ended || self.failure.is_some() {
            return;
        }
        let mut rest = bytes;
        if let Some(partial) = self.partial.as_mut().filter(|_| self.input.is_empty()) {
            match partial.decode(now, bytes) {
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
                self.fail(&malformed("the connection ended in the middle of the request"))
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
        if self.partial.is_none()
            && let Some(refused) = self.read_head(now, context)?
        {
            return Ok(Some(refused));
        }
        self.read_body(now, context)
    }

    /// Stops reading, and returns the error response. Returns `None` if the current request is already answered.
    pub(crate) fn fail(&mut self, problem: &Problem) -> Option<Incoming> {
        let request = self.partial.take().map(|partial| partial.request);
        let is_answered = request.as_ref().is_some_and(|request| request.action.is_none());
        let answer = self
            .end_with(Action::Answer(problem.to_response()), request.is_some_and(|request| request.is_head));
        (!is_answered).then_some(answer)
    }

    fn end_with(&mut self, refusal: Action, is_head: bool) -> Incoming {
        self.end();
        Incoming { action: Some(refusal), persistence: Persistence::Close, is_head, revocable: None }
    }

    /// Stops reading requests, and discards an incomplete one.
    pub(crate) fn end(&mut self) {
        // Free the buffers: a stream may follow that is idle for hours.
        let Inbox { has_sent_token, reword, .. } = *self;
        *self = Inbox { is_ended: true, has_sent_token, reword, ..Inbox::default() };
    }

    /// Whether no more requests are read.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Whether a body is being read.
    pub(crate) fn has_body(&self) -> bool {
        self.partial.is_some()
    }

    /// Whether part of a head has been received.
    pub(crate) fn has_partial_head(&self) -> bool {
        self.partial.is_none() && !self.input.is_empty()
    }

    /// Pauses reading, and resets the client's timeout for the head.
    pub(crate) fn pause(&mut self) {
        self.head_began = None;
    }

    /// Whether the client waits for `100 Continue`.
    pub(crate) fn expects_continue(&self) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.expects_continue)
    }

    /// `100 Continue` has been queued, so the timeout for the body starts.
    pub(crate) fn start_body(&mut self, now: Millis) {
        if let Some(partial) = &mut self.partial {
            (partial.expects_continue, partial.pace) = (false, Pace::new(now));
        }
    }

    /// When the current request times out. `None` if no request is being read.
    pub(crate) fn deadline(&self, head_ms: u64, stall_ms: u64) -> Option<Millis> {
        match &self.partial {
            Some(partial) => Some(partial.pace.deadline(stall_ms)),
            None => self.head_began.map(|began| began.after(head_ms)),
        }
    }

    /// Memory held, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.input.capacity() + self.partial.as_ref().map_or(0, |partial| partial.decoder.capacity())
    }

    /// Parses a head. Returns the request only if it is refused.
    fn read_head(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        self.reword = None;
        let Some(end) = self.scanner.scan(&mut self.input)? else {
            if self.has_partial_head() {
                self.head_began.get_or_insert(now);
            }
            return Ok(None);
        };
        self.scanner = HeadScanner::default();
        self.head_began = None;
        let mut headers = [const { MaybeUninit::uninit() }; REQUEST_HEADERS_MAX];
        let head = RequestHead::parse(&self.input.as_slice()[..end], &mut headers)?;
        let is_head = head.method == "HEAD";
        self.reword = rewording(&head);
        let framing = match Framing::of(&head) {
            Ok(framing) => framing,
            Err(problem) => return Ok(Some(self.end_with(Action::Answer(problem.to_response()), is_head))),
        };
        let grant = context.access.admit(&head, !self.is_plaintext);
        let is_admitted = grant.is_ok();
        self.has_sent_token |= grant.as_ref().is_ok_and(|grant| grant.has_token());
        let prepared = grant.and_then(|grant| Ok((prepare_request(&head, framing, context, &grant)?, grant)));
        let prepared = prepared.map_err(|problem| {
            let refusal = context.access.refusal(token_of(&head), problem.clone());
            // The node logs a denial when it has proved true.
            if !is_admitted && !matches!(refusal, Action::Deny(_)) {
                context.warn_of_token(now, &problem.detail);
            }
            Box::new(refusal)
        });
        self.input.consume(end);
        match prepared {
            Ok(((mut action, decoder), grant)) => {
                action.set_transport(self.is_tls, grant.has_token() && context.access.tokens_need_tls());
                let request = Incoming {
                    action: Some(action),
                    persistence: framing.persistence,
                    is_head,
                    revocable: None,
                };
                let (pace, expects_continue) = (Pace::new(now), framing.expects_continue);
                self.partial = Some(PartialRequest { request, grant, decoder, pace, expects_continue });
                Ok(None)
            }
            Err(refusal) => Ok(Some(self.refuse(now, *refusal, framing, is_head))),
        }
    }

    /// Refuses a request before its body is read. A short body is read and discarded, to keep the connection open; a long
    /// or chunked one closes it. The connection also closes if the client waits for `100 Continue`, because the body may
    /// or may not follow (RFC 9110, section 10.1.1).
    fn refuse(&mut self, now: Millis, refusal: Action, framing: Framing, is_head: bool) -> Incoming {
        let is_end_known =
            framing.length.is_empty() || !framing.expects_continue && framing.length != BodyLength::Chunked;
        match BodyDecoder::new(framing.length, DRAIN_BYTES_MAX, false) {
            Ok(decoder) if is_end_known && framing.persistence != Persistence::Close => {
                let persistence = framing.persistence;
                let request = Incoming { action: None, persistence, is_head, revocable: None };
                let pace = Pace::new(now);
                let grant = Rc::default();
                self.partial =
                    Some(PartialRequest { request, grant, decoder, pace, expects_continue: false });
                Incoming { action: Some(refusal), persistence, is_head, revocable: None }
            }
            _ => self.end_with(refusal, is_head),
        }
    }

    /// Continues reading a body. Returns the request when the body is complete.
    fn read_body(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        let Some(partial) = &mut self.partial else { return Ok(None) };
        let used = partial.decode(now, self.input.as_slice())?;
        self.input.consume(used);
        let Some(PartialRequest { mut request, grant, decoder, .. }) =
            self.partial.take_if(|partial| partial.decoder.is_complete())
        else {
            return Ok(None);
        };
        if request.persistence == Persistence::Close {
            self.end();
        }
        if let Some(action) = &mut request.action {
            let completed = action.set_body(decoder.into_bytes(), context.limits.value_bytes_max);
            if let Err(problem) = completed.and_then(|()| context.access.check(&grant, action)) {
                *action = context.access.refusal(grant.token(), problem);
            }
        }
        request.revocable = Some(grant).filter(|grant| grant.is_revocable());
        Ok(Some(request))
    }
}

/// Decides what to do with a request whose head was read.
fn prepare_request(
    head: &RequestHead<'_, '_>,
    framing: Framing,
    context: &ClientContext,
    grant: &Grant,
) -> Result<(Action, BodyDecoder), Problem> {
    if !head.members("expect").all(is_continue) {
        let detail = "this server supports only Expect: 100-continue";
        return Err(Problem::new(Status::EXPECTATION_FAILED, "unknown-expectation", detail));
    }
    let value_bytes_max = context.limits.value_bytes_max;
    let action = route(head, framing.length, &context.hosts, grant)?;
    let bytes_max = action.body_bytes_max(value_bytes_max);
    let decoder =
        BodyDecoder::new(framing.length, bytes_max.unwrap_or(value_bytes_max), bytes_max.is_some())?;
    Ok((action, decoder))
}
