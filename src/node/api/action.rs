//! The actions that a route can ask the node to carry out. The server sees only these, and knows no API protocol.

use std::borrow::Cow;
use std::fmt;

use crate::node::api::auth::access::Denial;
use crate::node::api::keys::listing_format::StreamedListing;
use crate::node::api::request::headers::confirm_heartbeat;
use crate::node::api::responder::{Answer, ErrorForm, KeyWaiter, ListWaiter, Page, Responder};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::{Body, Response, SANDBOX, StreamOptions};
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, Operation};
use crate::node::metrics::Work;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Listing, Request};
use crate::node::watch::Subscription;

/// The response body for a successful write. Scripts compare it, so no byte may change.
pub(crate) const DONE: &str = "{\"done\":\"true\"}";

/// The result of routing the head of a request.
#[derive(Debug)]
pub(crate) enum Routed {
    /// The head alone determines the action. A body, if there is one, is skipped.
    Ready(Action),
    /// The route continues when the body has arrived.
    NeedsBody(BodyReader),
}

/// The second half of a route, which turns the body into an [`Action`].
pub(crate) struct BodyReader {
    /// The maximum size of the body, in bytes.
    pub bytes_max: usize,
    pub(super) finish: Box<BodyRoute>,
}

/// Turns a body into an action. A body that has arrived with its head is borrowed from the connection's input.
type BodyRoute = dyn FnOnce(Cow<'_, [u8]>) -> Result<Action, Problem>;

impl Routed {
    /// Asks for the request's body, of up to `bytes_max` bytes. Before calling this, check the rights that can be
    /// judged from the head alone, so that a client without them need not send its body.
    pub(crate) fn needs_body(
        bytes_max: usize,
        finish: impl FnOnce(Cow<'_, [u8]>) -> Result<Action, Problem> + 'static,
    ) -> Routed {
        Routed::NeedsBody(BodyReader { bytes_max, finish: Box::new(finish) })
    }
}

impl From<Action> for Routed {
    fn from(action: Action) -> Routed {
        Routed::Ready(action)
    }
}

impl fmt::Debug for BodyReader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "BodyReader for {} bytes", self.bytes_max)
    }
}

/// What the node has to do for a complete request. It is only a pointer, because every layer passes it on.
#[derive(Debug)]
pub enum Action {
    /// Submit a request to the replica.
    Submit(Box<Submission>),
    /// Describe the node and its cluster, without asking the replica.
    Describe(Box<dyn Page>),
    /// Send this answer. It does not depend on the node's state, and needs no right.
    Answer(Box<Answer>),
    /// Refuse the request because of its token, but only if this node's tokens prove to be up to date.
    Deny(Box<Denial>),
}

/// A request for the replica, and how its reply is delivered to the client.
#[derive(Debug)]
pub struct Submission {
    /// The request to pass to `Replica::submit`.
    pub request: Request,
    /// The request's timeout. `None`: the node's default.
    pub timeout_ms: Option<u64>,
    /// How the client gets its response.
    pub delivery: Delivery,
    /// What the response reveals, which decides the rights that the client needs.
    pub subject: Subject,
    /// The stream that answers the client instead, if a listing turns out to exceed one page.
    pub if_long: Option<Box<Action>>,
}

/// The three ways in which the server answers.
#[derive(Debug)]
pub enum Delivery {
    /// One response, made from the reply.
    Once(Box<dyn Responder>),
    /// The reply starts a stream.
    Stream(Box<Stream>),
    /// A long poll: answered now if the reply satisfies it, otherwise after a change.
    Wait(Box<Wait>),
}

/// What a response reveals. `Status` and `Tokens` need further rights, besides those for the [`Request`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The outcome of the request, or the keys that its stream or wait follows.
    Request,
    /// Whether the node is ready, without any details.
    Readiness,
    /// The state of the node and its cluster.
    Status,
    /// The tokens.
    Tokens,
}

/// What a request changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Nothing.
    None,
    /// Keys or tokens.
    Write,
    /// The time to live of keys. A renewal usually needs no log entry.
    Renewal,
    /// A key, after the request has waited in the queue of a lock.
    Wait,
    /// The leader.
    Transfer,
    /// The members.
    Removal,
}

/// A response whose body is sent piece by piece.
#[derive(Debug)]
pub struct Stream {
    /// The start of the response.
    pub head: StreamHead,
    /// The source of the response's body.
    pub source: StreamSource,
    /// The format for this stream's errors, if it differs from the usual one for the request's path.
    pub error_form: Option<ErrorForm>,
}

/// The content of a stream.
#[derive(Debug)]
pub enum StreamSource {
    /// The changes of some keys, without end.
    Changes(Subscription),
    /// All keys, once.
    Backup,
    /// The keys of a range, once.
    Listing(StreamedListing),
}

/// The head of a response with a streamed body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamHead {
    response: Response,
    /// The request was `HEAD`, so no body follows.
    pub is_head: bool,
    /// The client of a watch has asked for frequent bookmarks, which tell it the current revision.
    pub(crate) has_heartbeats: bool,
    /// The client of a watch has asked for server-sent events by name, as a browser's `EventSource` does.
    pub(crate) is_event_source: bool,
}

/// A long poll: a request that is answered when something changes.
#[derive(Debug)]
pub struct Wait {
    /// The change to wait for. The server sets its deadline when it handles the request.
    pub subscription: Subscription,
    /// How long it waits, in milliseconds.
    pub wait_ms: u64,
    /// What to return.
    pub target: WaitTarget,
    /// A response head that is sent when the waiting begins, for a client that takes silence as a failure. Only the
    /// body of a successful response can follow it.
    pub head: Option<StreamHead>,
}

/// What a long poll returns.
#[derive(Debug)]
pub enum WaitTarget {
    /// A key's value.
    Key {
        /// The key.
        key: String,
        /// Decides when the wait is over, and responds.
        waiter: Box<dyn KeyWaiter>,
    },
    /// A listing of the subscribed keys.
    List {
        /// A page or a count.
        listing: Listing,
        /// Builds the response.
        waiter: Box<dyn ListWaiter>,
    },
}

/// What a connection needs to know about a request in progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestOptions {
    /// The label under which the request's duration is recorded.
    pub work: Option<Work>,
    /// Bytes of keys and values in the request.
    pub value_bytes: usize,
    /// The request may read many keys, so the response may be large and slow to build.
    pub reads_many: bool,
    /// The request is a long poll, or waits in the queue of a lock.
    pub waits: bool,
    /// The request asks for the node's status or readiness.
    pub is_probe: bool,
    /// The response is a stream, so it is the last one on its connection.
    pub is_streamed: bool,
    /// How errors are written. `None`: as problem details.
    pub error_form: Option<ErrorForm>,
}

impl From<Submission> for Action {
    #[inline]
    fn from(submission: Submission) -> Action {
        Action::Submit(Box::new(submission))
    }
}

impl Action {
    /// Sends this answer.
    #[must_use]
    pub fn answer(answer: Answer) -> Action {
        Action::Answer(Box::new(answer))
    }

    /// The request for the replica, if the action has one.
    #[must_use]
    pub fn request(&self) -> Option<&Request> {
        let Action::Submit(submission) = self else { return None };
        Some(&submission.request)
    }

    /// Submits `request`, and answers once.
    #[inline]
    pub fn once(request: Request, timeout_ms: Option<u64>, responder: impl Responder + 'static) -> Action {
        Submission::once(request, timeout_ms, responder).into()
    }

    /// Submits `request`, and then starts the stream.
    #[must_use]
    pub fn stream(request: Request, timeout_ms: Option<u64>, stream: Stream) -> Action {
        let delivery = Delivery::Stream(Box::new(stream));
        Submission { request, timeout_ms, delivery, subject: Subject::Request, if_long: None }.into()
    }

    /// Submits `request`, and then waits for a change if the reply does not satisfy the client.
    #[must_use]
    pub fn wait(request: Request, timeout_ms: Option<u64>, wait: Wait) -> Action {
        let delivery = Delivery::Wait(Box::new(wait));
        Submission { request, timeout_ms, delivery, subject: Subject::Request, if_long: None }.into()
    }

    /// Makes `stream` answer the client instead, if this listing turns out to exceed one page.
    pub(crate) fn or_if_long(mut self, stream: Option<Action>) -> Action {
        if let Action::Submit(submission) = &mut self {
            submission.if_long = stream.map(Box::new);
        }
        self
    }

    /// What the request changes.
    #[must_use]
    pub fn effect(&self) -> Effect {
        let Action::Submit(submission) = self else { return Effect::None };
        match &submission.request {
            Request::Write(write) if matches!(write.command, Command::Renew(_)) => Effect::Renewal,
            Request::Write(write) if write.command.wait_ms().is_some() => Effect::Wait,
            Request::Write(_) => Effect::Write,
            Request::TransferLeader { .. } => Effect::Transfer,
            Request::Remove { .. } => Effect::Removal,
            Request::Read { .. }
            | Request::List { .. }
            | Request::Waiters { .. }
            | Request::ReadAt { .. }
            | Request::History { .. }
            | Request::Barrier
            | Request::OwnBarrier => Effect::None,
        }
    }

    /// Whether the response may come, or go on, long after the request.
    #[must_use]
    pub(crate) fn follows_changes(&self) -> bool {
        let Action::Submit(submission) = self else { return false };
        match &submission.delivery {
            Delivery::Once(_) => self.effect() == Effect::Wait,
            Delivery::Stream(stream) => matches!(stream.source, StreamSource::Changes(_)),
            Delivery::Wait(_) => true,
        }
    }

    /// What the connection needs to know about this request while it is in progress.
    #[must_use]
    pub fn options(&self) -> RequestOptions {
        match self {
            Action::Submit(submission) => submission.options(),
            Action::Describe(_) => RequestOptions { is_probe: true, ..RequestOptions::default() },
            Action::Answer(_) | Action::Deny(_) => RequestOptions::default(),
        }
    }
}

impl Submission {
    /// A request that is answered once, from its reply alone.
    pub fn once(
        request: Request,
        timeout_ms: Option<u64>,
        responder: impl Responder + 'static,
    ) -> Submission {
        let delivery = Delivery::Once(Box::new(responder));
        Submission { request, timeout_ms, delivery, subject: Subject::Request, if_long: None }
    }

    /// Whether building the response reads many keys directly from the store, as it does for `/v1/services`.
    pub(crate) fn reads_store(&self) -> bool {
        self.subject == Subject::Status && matches!(self.request, Request::List { .. })
    }

    fn options(&self) -> RequestOptions {
        let mut options = RequestOptions::default();
        match &self.delivery {
            Delivery::Once(_) => match &self.request {
                Request::Write(write) if write.command.wait_ms().is_some() => {
                    options.waits = true;
                    options.value_bytes = write.command.value_len();
                }
                Request::Write(write) => {
                    options.work = Some(Work::Write);
                    options.value_bytes = write.command.value_len();
                    options.reads_many = reads_values(&write.command);
                }
                Request::Read { .. } | Request::ReadAt { .. } => options.work = Some(Work::Read),
                Request::List { .. } | Request::Waiters { .. } | Request::History { .. } => {
                    options.work = Some(Work::Read);
                    options.reads_many = true;
                }
                _ => options.is_probe = self.subject.is_probe(),
            },
            Delivery::Stream(stream) => {
                options.is_streamed = true;
                options.error_form = stream.error_form;
            }
            Delivery::Wait(wait) => {
                options.waits = true;
                options.is_streamed = wait.head.is_some();
                options.reads_many = matches!(wait.target, WaitTarget::List { .. });
            }
        }
        options
    }
}

fn reads_values(command: &Command) -> bool {
    let Command::Transaction(transaction) = command else { return false };
    transaction.operations().any(|operation| matches!(operation, Operation::Get { .. }))
}

impl Subject {
    /// Whether the request is a health check.
    #[must_use]
    pub fn is_probe(self) -> bool {
        matches!(self, Subject::Readiness | Subject::Status)
    }
}

impl Delivery {
    /// Whether this watch or long poll can start without a read barrier, on a node that has applied all entries up to
    /// `applied`.
    #[must_use]
    pub(crate) fn begins_at_once(&self, applied: Index) -> bool {
        match self {
            Delivery::Once(_) => false,
            Delivery::Stream(stream) => match &stream.source {
                StreamSource::Changes(subscription) => subscription.begins_at_once(applied),
                StreamSource::Backup | StreamSource::Listing(_) => false,
            },
            Delivery::Wait(wait) => match wait.target {
                WaitTarget::List { .. } => wait.subscription.begins_at_once(applied),
                WaitTarget::Key { .. } => false,
            },
        }
    }
}

impl StreamHead {
    /// Creates the head of the stream that answers this request. `is_endless`: the stream has no end of its own, and
    /// its format depends on `Accept`.
    #[must_use]
    pub fn new(head: &RequestHead<'_, '_>, content_type: &'static str, is_endless: bool) -> StreamHead {
        let response = Response {
            body: Body::Stream(StreamOptions { is_chunked: !head.is_http_10, is_endless }),
            policy: Some(SANDBOX),
            is_negotiated: is_endless,
            ..Response::new(Status::OK, content_type, "")
        };
        StreamHead { response, is_head: head.method == "HEAD", has_heartbeats: false, is_event_source: false }
    }

    pub(crate) fn promise_heartbeats(&mut self) {
        self.has_heartbeats = true;
        confirm_heartbeat(&mut self.response);
    }

    /// The head of the response.
    #[must_use]
    pub fn response(&self, revision: Index) -> Response {
        self.response.clone().at(revision)
    }
}
