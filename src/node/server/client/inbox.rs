//! The reading half of a connection: from bytes to requests.

use std::borrow::Cow;
use std::mem::MaybeUninit;
use std::rc::Rc;

use crate::common::limits::REQUEST_HEADERS_MAX;
use crate::common::secrets::TokenHash;
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::api::action::{Action, Routed};
use crate::node::api::auth::access::token_of;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::auth::credentials::LastToken;
use crate::node::api::auth::member_list::MemberList;
use crate::node::api::auth::own_cluster::ExpectedCluster;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::headers::has_heartbeat;
use crate::node::api::route::{complete, error_form, route};
use crate::node::api::status::help_search::limit_searches;
use crate::node::http::body::BodyDecoder;
use crate::node::http::framing::{BodyLength, Framing, is_continue};
use crate::node::http::head::{HeadScanner, RequestHead, malformed};
use crate::node::http::problem::Problem;
use crate::node::http::response::Persistence;
use crate::node::http::status::Status;
use crate::node::net::buffer::Buffer;
use crate::node::server::client::context::ClientContext;
use crate::node::server::client::denied::{Attempt, DeniedPart, DeniedRequest};
use crate::node::server::client::heartbeats::WaiterHeader;
use crate::node::server::client::pace::Pace;
use crate::node::server::client::request_log::{RequestLabel, RequestSource};
use crate::node::server::client::response_form::ResponseForm;

/// The maximum number of bytes of an unwanted body that are read to keep the connection open. For a longer body, the
/// connection is closed.
pub(crate) const DRAIN_BYTES_MAX: usize = 64 << 10;

/// A complete request, or one that is refused.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) action: Action,
    /// The rights with which the request was checked. `None`: it is refused, and needs none.
    pub(crate) client_rights: Option<Rc<ClientRights>>,
    pub(crate) form: ResponseForm,
    pub(crate) attempt: Attempt,
}

impl Incoming {
    fn refused(refusal: Action, form: ResponseForm) -> Incoming {
        Incoming { action: refusal, client_rights: None, form, attempt: Attempt::First }
    }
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
    /// The request that was read last, if its denial is not final yet.
    denied: Option<Box<DeniedRequest>>,
    /// Set if the current body is malformed or too large.
    failure: Option<Problem>,
    /// No more requests are read.
    is_ended: bool,
    /// The client's traffic crosses the network unencrypted.
    pub(crate) is_plaintext: bool,
    /// The client's address and token, for the counters and the log.
    pub(super) source: RequestSource,
    /// The client uses TLS.
    pub(crate) is_tls: bool,
    /// The client of the latest request with a valid token.
    pub(crate) token_owner: Option<ClientId>,
    /// The header `Keva-Waiter` of the latest request that was admitted.
    pub(crate) waiter: Option<WaiterHeader>,
    /// The connection may be closed to make room as soon as it is idle. Its latest admitted request was a frequent
    /// check or renewal, which is cheap to retry on a new connection.
    pub(crate) is_expendable: bool,
    last_token: LastToken,
}

/// A request whose body is being read.
#[derive(Debug)]
struct PartialRequest {
    /// What the accepted head has asked for. `None`: the request is already refused, and its body is only being
    /// discarded.
    accepted: Option<Accepted>,
    form: ResponseForm,
    decoder: BodyDecoder,
    /// Detects a client that sends the body too slowly.
    pace: Pace,
    /// The client waits for `100 Continue`.
    expects_continue: bool,
}

/// A request whose head was accepted.
#[derive(Debug)]
struct Accepted {
    routed: Routed,
    /// The client's rights. They are checked again, because the body can require more rights than the head.
    client_rights: Rc<ClientRights>,
    attempt: Attempt,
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
        if self.input.is_empty()
            && let Some(partial) = &mut self.partial
        {
            match partial.decode(now, bytes) {
                Ok(used) => rest = &bytes[used..],
                Err(problem) => {
                    self.failure = Some(problem);
                    return;
                }
            }
        }
        self.input.extend(rest);
    }

    /// Whether [`Inbox::next`] has anything to look at.
    #[inline]
    pub(crate) fn has_input(&self) -> bool {
        let is_within_request = self.partial.is_some() || self.head_began.is_some() || self.denied.is_some();
        !self.input.is_empty() || is_within_request
    }

    /// Drops what has arrived of the body of a refused request. Call it before [`Inbox::next`].
    pub(crate) fn discard_body(&mut self, now: Millis, context: &ClientContext) {
        let is_refused = self.partial.as_ref().is_some_and(|partial| partial.accepted.is_none());
        if !is_refused {
            return;
        }

        let discarded = self.read_body(now, context);
        if discarded.is_err() {
            self.end();
        }
    }

    /// The next request, or `None` when it is incomplete. `input_ended`: no more bytes will come.
    pub(crate) fn next(
        &mut self,
        now: Millis,
        context: &ClientContext,
        input_ended: bool,
    ) -> Option<Incoming> {
        if self.is_ended || self.awaits_decision() {
            return None;
        }
        match self.find(now, context) {
            Ok(None) if input_ended => self.handle_end_of_input(),
            Ok(found) => found,
            Err(problem) => self.fail(problem),
        }
    }

    /// Stops reading. Returns the error response if the input has ended within a request.
    fn handle_end_of_input(&mut self) -> Option<Incoming> {
        if self.has_body() || self.has_partial_head() {
            return self.fail(malformed("the connection ended in the middle of the request"));
        }
        self.end();
        None
    }

    fn find(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        if let Some(problem) = self.failure.take() {
            return Err(problem);
        }
        let mut attempt = Attempt::First;
        if let Some(denied) = self.denied.take() {
            attempt = denied.attempt;
            if let DeniedPart::Body { action, client_rights } = denied.part {
                return Ok(Some(self.authorize(context, action, client_rights, denied.form, attempt)));
            }
        }
        if self.partial.is_none() {
            let request = self.read_head(now, context, attempt)?;
            if request.is_some() {
                return Ok(request);
            }
        }
        self.read_body(now, context)
    }

    /// Stops reading, and returns the error response. Returns `None` if the current request is already
    /// answered.
    pub(crate) fn fail(&mut self, problem: Problem) -> Option<Incoming> {
        if let Some(PartialRequest { accepted: None, .. }) = &self.partial {
            self.end();
            return None;
        }

        let form = match &self.partial {
            Some(partial) => partial.form,
            None => ResponseForm::UNKNOWN,
        };
        Some(self.end_with(Action::answer(Err(problem)), form))
    }

    fn end_with(&mut self, refusal: Action, form: ResponseForm) -> Incoming {
        self.end();
        Incoming::refused(refusal, ResponseForm { persistence: Persistence::Close, ..form })
    }

    /// Whether the last request was denied, and the node has not decided yet whether that holds.
    pub(crate) fn awaits_decision(&self) -> bool {
        self.denied.as_ref().is_some_and(|denied| denied.attempt == Attempt::First)
    }

    /// Drops the denied request, because it has been answered.
    pub(super) fn drop_denied(&mut self, now: Millis) {
        let DeniedRequest { form, part, .. } = *self.denied.take().expect("a request awaits a decision");
        match part {
            DeniedPart::Head(framing) => self.skip_request(now, framing, form),
            DeniedPart::Body { .. } if form.persistence == Persistence::Close => self.end(),
            DeniedPart::Body { .. } => {}
        }
    }

    /// Makes [`Inbox::next`] check the denied request again. `label` is the one that the request had.
    pub(super) fn reconsider(&mut self, label: Option<RequestLabel>, waited_ms: u64) {
        let denied = self.denied.as_mut().expect("a request awaits a decision");
        denied.attempt = Attempt::Last { waited_ms };
        // A head that is read again gets a new label, with the token's name.
        if let DeniedPart::Body { .. } = denied.part {
            self.source.return_label(label);
        }
    }

    /// Stops reading requests, and discards an incomplete one.
    pub(crate) fn end(&mut self) {
        // Free the buffers: a stream may follow that is idle for hours.
        // The last request has yet to start, and needs its owner and its heartbeat.
        let waiter = self.waiter.take();
        self.source.release();
        let source = std::mem::take(&mut self.source);
        *self = Inbox { is_ended: true, token_owner: self.token_owner, waiter, source, ..Inbox::default() };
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

    /// Starts the timeout for the body, for example after `100 Continue` has been queued.
    pub(crate) fn start_body(&mut self, now: Millis) {
        if let Some(partial) = &mut self.partial {
            partial.expects_continue = false;
            partial.pace = Pace::new(now);
        }
    }

    /// When the current request times out. `None` if no request is being read.
    pub(crate) fn deadline(&self, head_ms: u64, stall_ms: u64) -> Option<Millis> {
        match &self.partial {
            Some(partial) => Some(partial.pace.deadline(stall_ms)),
            None => self.head_began.map(|began| began.after(head_ms)),
        }
    }

    /// Memory in use, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let body_bytes = self.partial.as_ref().map_or(0, |partial| partial.decoder.capacity());
        let denied_bytes = self.denied.as_ref().map_or(0, |denied| denied.memory_bytes());
        self.input.capacity() + body_bytes + denied_bytes
    }

    /// The body that is being read.
    pub(crate) fn body(&self) -> Option<&BodyDecoder> {
        self.partial.as_ref().map(|partial| &partial.decoder)
    }

    pub(crate) fn release_buffer(&mut self) {
        self.input.release();
        self.source.release();
    }

    /// Parses a head. Returns the request if it is refused, or if its whole body has arrived too.
    fn read_head(
        &mut self,
        now: Millis,
        context: &ClientContext,
        attempt: Attempt,
    ) -> Result<Option<Incoming>, Problem> {
        let Some(end) = self.scanner.scan(&mut self.input)? else {
            if self.has_partial_head() && self.head_began.is_none() {
                self.head_began = Some(now);
            }
            return Ok(None);
        };
        self.scanner = HeadScanner::default();
        self.head_began = None;

        let mut headers = [const { MaybeUninit::uninit() }; REQUEST_HEADERS_MAX];
        let head = RequestHead::parse(&self.input.as_slice()[..end], &mut headers)?;
        let is_head = head.method == "HEAD";
        let mut form =
            ResponseForm { is_head, error_form: error_form(&head), head_bytes: end, ..ResponseForm::UNKNOWN };
        let framing = match Framing::of(&head) {
            Ok(framing) => framing,
            Err(problem) => return Ok(Some(self.end_with(Action::answer(Err(problem)), form))),
        };
        form.persistence = framing.persistence;

        let arrived_at = context.responses.time.get();
        let routed = match context.access.admit(&head, !self.is_plaintext, &mut self.last_token) {
            Ok(client_rights) => {
                self.source.begin_request(arrived_at, &head, &client_rights.usage, attempt);
                if let Some(name) = client_rights.token_name() {
                    self.token_owner = Some(ClientId::of(name));
                }
                self.waiter = WaiterHeader::of(&head)?;
                self.is_expendable = has_heartbeat(&head);
                form.has_members = MemberList::is_asked_for(&head, &client_rights);
                form.cluster = ExpectedCluster::of(&head)?;
                match self.route(&head, framing, form, context, &client_rights) {
                    Ok((routed, decoder)) => Ok((Accepted { routed, client_rights, attempt }, decoder)),
                    Err(problem) => Err(choose_refusal(context, token_of(&head), problem, attempt)),
                }
            }
            Err(problem) => {
                let usage = context.access.usage.of_refused(token_of(&head));
                self.source.begin_request(arrived_at, &head, &usage, attempt);
                let refusal = choose_refusal(context, token_of(&head), problem, attempt);
                // The node logs a denial only when it has proved true.
                if let Action::Answer(answer) = &refusal
                    && let Err(problem) = &**answer
                {
                    context.warn_of_token(now, self.source.address.as_deref(), &problem.detail);
                }
                Err(refusal)
            }
        };

        match routed {
            Ok((accepted, decoder)) => {
                if let Some(body) = decoder.whole_in(&self.input.as_slice()[end..]) {
                    let request_bytes = end + body.len();
                    let action = complete(accepted.routed, Cow::Borrowed(body));
                    self.input.consume(request_bytes);
                    return Ok(Some(self.authorize(context, action, accepted.client_rights, form, attempt)));
                }

                self.input.consume(end);
                let expects_continue = framing.expects_continue;
                let pace = Pace::new(now);
                self.partial =
                    Some(PartialRequest { accepted: Some(accepted), form, decoder, pace, expects_continue });
                Ok(None)
            }
            Err(refusal) => Ok(Some(self.refuse(now, refusal, framing, form))),
        }
    }

    /// Routes a request whose token is known, and prepares to read its body.
    fn route(
        &self,
        head: &RequestHead<'_, '_>,
        framing: Framing,
        form: ResponseForm,
        context: &ClientContext,
        client_rights: &ClientRights,
    ) -> Result<(Routed, BodyDecoder), Problem> {
        let own_cluster = context.access.cluster.get();
        if let Some(ExpectedCluster::Only(expected)) = form.cluster {
            own_cluster.check(expected)?;
        }
        if form.has_members {
            own_cluster.check_learned(head, client_rights)?;
        }
        if !head.members("expect").all(is_continue) {
            let detail = "this server supports only Expect: 100-continue";
            return Err(Problem::new(Status::EXPECTATION_FAILED, "unknown-expectation", detail));
        }
        limit_searches(head, &context.responses)?;

        let length = framing.length;
        let value_bytes_max = context.limits.value_bytes_max;
        let request = HttpRequest {
            head,
            length,
            client_rights,
            access: &context.access,
            is_tls: self.is_tls,
            value_bytes_max,
            transaction_bytes_max: context.limits.transaction_bytes_max(),
        };
        let routed = route(&request, &context.hosts)?;
        let only_describes = matches!(routed, Routed::Ready(Action::Describe(_)));
        if matches!(form.cluster, Some(ExpectedCluster::Only(_))) && !only_describes {
            own_cluster.check_exists()?;
        }
        let decoder = match &routed {
            Routed::Ready(_) => BodyDecoder::new(length, value_bytes_max, false)?,
            Routed::NeedsBody(reader) => BodyDecoder::new(length, reader.bytes_max, true)?,
        };
        Ok((routed, decoder))
    }

    /// Refuses a request before its body is read. Its head is still at the start of the input.
    fn refuse(&mut self, now: Millis, refusal: Action, framing: Framing, form: ResponseForm) -> Incoming {
        let persistence = if can_skip_body(framing) { form.persistence } else { Persistence::Close };
        let form = ResponseForm { persistence, ..form };
        if let Action::Deny(_) = refusal {
            self.denied = Some(DeniedRequest::new(form, DeniedPart::Head(framing)));
        } else {
            self.skip_request(now, framing, form);
        }
        Incoming::refused(refusal, form)
    }

    /// Drops the head of a refused request, and prepares to discard its body, unless the connection closes.
    fn skip_request(&mut self, now: Millis, framing: Framing, form: ResponseForm) {
        if form.persistence == Persistence::Close {
            return self.end();
        }
        self.input.consume(form.head_bytes);
        let decoder =
            BodyDecoder::new(framing.length, DRAIN_BYTES_MAX, false).expect("the body can be skipped");
        let pace = Pace::new(now);
        self.partial = Some(PartialRequest { accepted: None, form, decoder, pace, expects_continue: false });
    }

    /// Continues reading a body. Returns the request when the body is complete.
    fn read_body(&mut self, now: Millis, context: &ClientContext) -> Result<Option<Incoming>, Problem> {
        let Some(partial) = &mut self.partial else { return Ok(None) };
        let used = partial.decode(now, self.input.as_slice())?;
        self.input.consume(used);
        if !partial.decoder.is_complete() {
            return Ok(None);
        }

        let PartialRequest { accepted, form, decoder, .. } = self.partial.take().expect("a body was read");
        let Some(Accepted { routed, client_rights, attempt }) = accepted else { return Ok(None) };
        let action = complete(routed, Cow::Owned(decoder.into_bytes()));
        Ok(Some(self.authorize(context, action, client_rights, form, attempt)))
    }

    /// Checks a complete request against the rights that its token has now.
    fn authorize(
        &mut self,
        context: &ClientContext,
        mut action: Action,
        mut client_rights: Rc<ClientRights>,
        form: ResponseForm,
        attempt: Attempt,
    ) -> Incoming {
        if let Err(problem) = context.access.authorize(&mut client_rights, &mut action) {
            let refusal = choose_refusal(context, client_rights.token(), problem, attempt);
            if let Action::Deny(_) = refusal {
                self.denied = Some(DeniedRequest::new(form, DeniedPart::Body { action, client_rights }));
                return Incoming::refused(refusal, form);
            }
            action = refusal;
        }

        if form.persistence == Persistence::Close {
            self.end();
        }
        Incoming { action, client_rights: Some(client_rights), form, attempt }
    }
}

/// Whether the body of a refused request is read and discarded, to keep the connection open. A long or chunked body
/// is not. Nor is that of a client that waits for `100 Continue`, because it may or may not follow (RFC 9110, section
/// 10.1.1).
fn can_skip_body(framing: Framing) -> bool {
    let is_end_known =
        framing.length.is_empty() || (!framing.expects_continue && framing.length != BodyLength::Chunked);
    is_end_known && BodyDecoder::new(framing.length, DRAIN_BYTES_MAX, false).is_ok()
}

/// Chooses how to refuse a request.
fn choose_refusal(
    context: &ClientContext,
    token: Option<TokenHash>,
    problem: Problem,
    attempt: Attempt,
) -> Action {
    if attempt != Attempt::First {
        return Action::answer(Err(problem));
    }
    context.access.refusal(token, problem)
}
