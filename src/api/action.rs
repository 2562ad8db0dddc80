//! What a request asks of the node, and what must be remembered to answer it.

use crate::config::Rights;
use crate::http::head::RequestHead;
use crate::http::response::{Body, FOREIGN, Pieces, Response};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Operation, Requirement};
use crate::metrics::Work;
use crate::raft::types::Index;
use crate::replica::io::{Listing, Request};
use crate::watch::Subscription;

/// The answer when something was done, byte for byte what the original Keva said.
pub(super) const DONE: &str = "{\"done\":\"true\"}";

/// What a request asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant, reason = "almost every action is a large one, and none is kept")]
pub enum Action {
    /// Give the request to the replica; [`super::render()`] makes the response out of its reply. Before the body is
    /// read, the request has the place for it: see [`Action::set_body`].
    Submit {
        /// For `Replica::submit`.
        request: Request,
        /// The request's deadline is this many milliseconds from now; without it, the node's usual time.
        timeout_ms: Option<u64>,
        /// What becomes of the reply.
        render: Render,
    },
    /// Describe the node and its cluster. Answered at once.
    Describe(StatusPage),
    /// Give leadership to another node: a request to the replica, once it is known who is meant.
    TransferLeader {
        /// Its identity; `None`: whoever is fit.
        to: Option<String>,
        /// See [`Action::Submit`].
        timeout_ms: Option<u64>,
    },
    /// Something that is always the same, or a refusal: the node is not asked.
    Answer(Response),
}

/// What a connection has to know of a request that waits for its answer.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestOptions {
    /// What it counts as.
    pub work: Option<Work>,
    /// Bytes of the keys and values that it brings.
    pub value_bytes: usize,
    /// Many keys may be read: the answer may be long, and take long to make.
    pub reads_many: bool,
    /// The answer may come much later, when something changes.
    pub waits: bool,
    /// The node is asked how it is.
    pub is_probe: bool,
    /// An EventSource asks: see [`come_back_later`](super::follow::come_back_later).
    pub is_event_source: bool,
    /// The response is a stream: nothing can follow it on its connection.
    pub is_streamed: bool,
}

impl Action {
    /// See [`RequestOptions`].
    #[must_use]
    pub fn options(&self) -> RequestOptions {
        let mut options = RequestOptions::default();
        match self {
            Action::Submit { request: Request::Write(write), .. } => {
                options.work = Some(Work::Write);
                options.value_bytes = write.command.value_len();
                if let Command::Transaction(transaction) = &write.command {
                    options.reads_many =
                        transaction.operations().any(|operation| matches!(operation, Operation::Get { .. }));
                }
            }
            Action::Submit { render, .. } => match render {
                Render::Listing { .. } => (options.work, options.reads_many) = (Some(Work::Read), true),
                Render::Read { .. } => options.work = Some(Work::Read),
                Render::Ready { .. } => options.is_probe = true,
                Render::Wait(wait) => {
                    options.waits = true;
                    options.reads_many = matches!(wait.goal, WaitTarget::List { .. });
                }
                Render::Watch(watch) => {
                    options.is_streamed = true;
                    options.is_event_source = watch.is_event_source;
                }
                Render::Backup(_) => options.is_streamed = true,
                Render::Write { .. } | Render::TransferLeader | Render::Remove { .. } => {}
            },
            Action::Describe(_) => options.is_probe = true,
            Action::TransferLeader { .. } | Action::Answer(_) => {}
        }
        options
    }
}

/// What becomes of a reply of the replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Render {
    /// Something was changed.
    Write {
        /// Whether it gives one key a value: that one's new revision is then the response's `ETag`.
        is_put: bool,
        /// For the message when it did not hold. `None` for a write that has an effect in any case.
        wanted: Option<Box<Wanted>>,
    },
    /// A key was read.
    Read {
        /// The key, when its absence is to be reported as an error (404) and not as 204.
        missing_is_error: Option<String>,
        /// `If-Match`: 412 when it does not match. `If-None-Match`: 304 when it matches.
        condition: Condition,
    },
    /// Keys were listed or counted.
    Listing {
        /// In which form.
        form: ListingForm,
        /// The same for the revision of the listing.
        condition: Condition,
    },
    /// Is the node ready?
    Ready {
        /// Say why not.
        verbose: bool,
    },
    /// Leadership was to be handed over.
    TransferLeader,
    /// A member was to leave the cluster.
    Remove {
        /// Its name.
        name: String,
    },
    /// The beginning of a stream of changes.
    Watch(Box<Watch>),
    /// Perhaps an answer, and perhaps there is one as soon as something changes.
    Wait(Box<Wait>),
    /// The beginning of a stream of everything there is.
    Backup(Box<Stream>),
}

/// What must hold for a write to take effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// This, of this key.
    Condition(String, Condition),
    /// All of these, of these keys. Without the values that were asked for: they may be long.
    Requirements(Vec<(String, Requirement)>),
}

/// What a listing looks like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListingForm {
    /// A key per line, percent-encoded.
    Text,
    /// An object.
    Json,
}

/// Which description of the node and its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StatusPage {
    /// Everything, as JSON.
    Cluster,
    /// The leader's identity, as text.
    Leader,
    /// For people with a browser. It offers what they may do.
    Html {
        /// What that is.
        rights: Rights,
        /// They have shown no token, and may do more with one.
        is_anonymous: bool,
    },
    /// What the node counts.
    Metrics,
}

/// A response whose body comes piece by piece.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stream {
    response: Response,
    /// The request was `HEAD`: there is no stream behind the head.
    pub is_head: bool,
}

impl Stream {
    /// The answer to a request. `is_watch`: it has no end, and its form depends on `Accept`.
    #[must_use]
    pub fn new(head: &RequestHead<'_, '_>, content_type: &'static str, is_watch: bool) -> Stream {
        let body = Body::Stream(Pieces { is_chunked: !head.is_http_10, is_endless: is_watch });
        let response = Response::new(Status::OK, content_type, "");
        let response = Response { body, policy: Some(FOREIGN), is_negotiated: is_watch, ..response };
        Stream { response, is_head: head.method == "HEAD" }
    }

    /// The head of the response.
    #[must_use]
    pub fn response(&self, revision: Index) -> Response {
        Response { revision: Some(revision), ..self.response.clone() }
    }
}

/// A stream of changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watch {
    /// What it is to tell.
    pub subscription: Subscription,
    /// Its client asks for server-sent events by their name, as browsers do.
    pub is_event_source: bool,
    /// How it is sent.
    pub stream: Stream,
}

/// A request that is answered when something changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wait {
    /// What it waits for. Its time begins when the node is asked.
    pub subscription: Subscription,
    /// How long it waits, in milliseconds.
    pub wait_ms: u64,
    /// What it asks for.
    pub goal: WaitTarget,
    /// `If-Match`: anything else is an error at once. `If-None-Match`: what is no news.
    pub condition: Condition,
}

/// What a waiting request asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitTarget {
    /// A key's value.
    Key {
        /// The key.
        key: String,
        /// See [`Render::Read`].
        missing_is_error: bool,
    },
    /// A listing of the keys that it follows.
    List {
        /// What is wanted of them.
        listing: Listing,
        /// In which form.
        form: ListingForm,
    },
}

impl Wait {
    /// How the answer is to look.
    #[must_use]
    pub fn into_render(self) -> Render {
        let condition = self.condition;
        match self.goal {
            WaitTarget::Key { key, missing_is_error } => {
                Render::Read { missing_is_error: missing_is_error.then_some(key), condition }
            }
            WaitTarget::List { form, .. } => Render::Listing { form, condition },
        }
    }
}

impl Render {
    /// What follows the replica's word that this node is up to date, if that is all that is asked of it.
    #[must_use]
    pub fn subscription(&self) -> Option<&Subscription> {
        match self {
            Render::Watch(watch) => Some(&watch.subscription),
            Render::Wait(wait) if matches!(wait.goal, WaitTarget::List { .. }) => Some(&wait.subscription),
            _ => None,
        }
    }
}
