//! A parsed request, and the state that is kept to build its response.

use crate::config::Rights;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{Body, Response, SANDBOX, StreamOptions};
use crate::http::status::Status;
use crate::kv::command::{Command, Condition, Operation, Requirement};
use crate::metrics::Work;
use crate::raft::types::Index;
use crate::replica::io::{Listing, Request};
use crate::secrets::TokenHash;
use crate::watch::Subscription;

/// The response body for a successful write. It is the same as in the first version of Keva, byte for byte.
pub(super) const DONE: &str = "{\"done\":\"true\"}";

/// What the node has to do for a request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant, reason = "most actions are the large variant, and none is stored")]
pub enum Action {
    /// Submit the request to the replica; [`crate::api::render()`] turns the reply into the response. Values are empty until
    /// [`Action::set_body`] fills them in.
    Submit {
        /// For `Replica::submit`.
        request: Request,
        /// The request's timeout. `None`: the node's default.
        timeout_ms: Option<u64>,
        /// How to turn the reply into a response.
        render: Render,
    },
    /// Describe the node and its cluster. Answered at once.
    Describe(StatusPage),
    /// Transfer leadership. The server resolves the name to a node ID and then submits a request to the replica.
    TransferLeader {
        /// The name of the new leader. `None`: any suitable node.
        to: Option<String>,
        /// See [`Action::Submit`].
        timeout_ms: Option<u64>,
    },
    /// Send this response. It does not depend on the node's state.
    Answer(Response),
    /// Refuse the request because of its token, but only if this node's tokens prove to be up to date.
    Deny(Box<Denial>),
}

/// A refusal that rests on the stored tokens. The token may just have been added, or have been given more rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Denial {
    /// The response, if the refusal holds.
    pub problem: Problem,
    pub(super) token: TokenHash,
    /// The rights that the token had when it was refused. `None`: it was unknown.
    pub(super) rights: Option<Rights>,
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
    /// The request is a long poll (`?wait=`).
    pub waits: bool,
    /// The request asks for the node's status or readiness.
    pub is_probe: bool,
    /// The client is a browser's EventSource: see [`reconnect_later`](crate::api::keys::follow::reconnect_later).
    pub is_event_source: bool,
    /// The response is a stream, so it is the last one on its connection.
    pub is_streamed: bool,
    /// See [`rewording`](crate::api::route::rewording).
    pub reword: Option<Reword>,
}

/// Turns an error response into the form that a certain client understands.
pub type Reword = fn(Response) -> Response;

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
            Action::Submit { request, render, .. } => match render {
                Render::Patroni(_) => {
                    options.work = Some(Work::Read);
                    options.reads_many = matches!(request, Request::List { .. });
                }
                Render::Listing { .. } => (options.work, options.reads_many) = (Some(Work::Read), true),
                Render::Read { .. } => options.work = Some(Work::Read),
                Render::Ready { .. } => options.is_probe = true,
                Render::Wait(wait) => {
                    options.waits = true;
                    options.is_streamed = wait.early_head.is_some();
                    options.reads_many = matches!(wait.target, WaitTarget::List { .. });
                }
                Render::Watch(watch) => {
                    options.is_streamed = true;
                    options.is_event_source = watch.is_event_source;
                }
                Render::Backup(_) => options.is_streamed = true,
                Render::Write { .. } | Render::TransferLeader | Render::Remove { .. } | Render::Tokens => {}
            },
            Action::Describe(_) => options.is_probe = true,
            Action::TransferLeader { .. } | Action::Answer(_) | Action::Deny(_) => {}
        }
        options
    }

    /// Tells the action how the client is connected. `tokens_need_tls`: other hosts would refuse its token in plaintext.
    pub fn set_transport(&mut self, is_encrypted: bool, tokens_need_tls: bool) {
        if let Action::Describe(StatusPage::Machines { is_tls, is_local, .. }) = self {
            (*is_tls, *is_local) = (is_encrypted, tokens_need_tls && !is_encrypted);
        }
    }
}

/// How to turn a reply of the replica into a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Render {
    /// The result of a write.
    Write {
        /// The write sets the value of one key: a put, an append or an add. The key's new revision becomes the `ETag`.
        is_put: bool,
        /// What the response needs to know of the request. `None` for an ordinary write without a condition.
        wanted: Option<Box<Precondition>>,
    },
    /// The value of a key.
    Read {
        /// The key, if a missing key is to be answered with 404 instead of 204.
        missing_is_error: Option<String>,
        /// `If-Match`: 412 when it does not match. `If-None-Match`: 304 when it matches.
        condition: Condition,
    },
    /// A list or a count of keys.
    Listing {
        /// Text or JSON.
        form: ListingForm,
        /// As for [`Render::Read`], but compared with the revision of the listing.
        condition: Condition,
    },
    /// The node's readiness.
    Ready {
        /// Include details, and the reason if the node is not ready.
        verbose: bool,
    },
    /// The result of a leadership transfer.
    TransferLeader,
    /// The result of removing a member.
    Remove {
        /// The member's name.
        name: String,
    },
    /// The list of tokens.
    Tokens,
    /// The start of a stream of changes.
    Watch(Box<Watch>),
    /// A long poll: answered now if the reply satisfies it, otherwise after a change.
    Wait(Box<Wait>),
    /// The start of a backup stream.
    Backup(Box<Stream>),
    /// A key or a directory, for Patroni.
    Patroni(Box<PatroniRead>),
}

/// The precondition of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Precondition {
    /// A key and its condition.
    Condition(String, Condition),
    /// The conditions of a transaction, by key. Expected values are left out because they may be large.
    Requirements(Vec<(String, Requirement)>),
    /// The write of Terraform, whose response depends on the lock that it finds.
    Terraform(TerraformWrite),
    /// The write of Patroni, whose response names the kind of condition that failed.
    Patroni(PatroniWrite),
}

/// A change to a Terraform state or its lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TerraformWrite {
    pub(super) verb: TerraformVerb,
    /// `terraform/NAME/`.
    pub(super) prefix: String,
    /// The ID of the client's lock. Empty if it names none.
    pub(super) id: String,
    /// What the request means if it has no body, in case its head looks like that of a `force-unlock` without an ID.
    pub(super) verb_if_empty: Option<TerraformVerb>,
    /// The prefix of another state, if the address may stand for that state's lock.
    pub(super) parent: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TerraformVerb {
    Store,
    Delete,
    Lock,
    Unlock,
    /// An unlock with an ID that the user has typed.
    ForceUnlock,
    /// An unlock without an ID that may also be meant as a deletion.
    GuessedUnlock,
}

/// A write of Patroni.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PatroniWrite {
    /// It sets a key.
    Put {
        /// The key.
        key: String,
        /// The value, which the response repeats.
        value: String,
        /// The key must not exist yet.
        is_new: bool,
    },
    /// It deletes a key or a directory.
    Delete {
        /// The key, or the directory without its last slash.
        key: String,
    },
}

/// A read of Patroni.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PatroniRead {
    /// The key, or the directory without its last slash.
    pub(super) key: String,
    /// See [`Wait::from`].
    pub(super) from: Option<Index>,
}

/// The format of a listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListingForm {
    /// One percent-encoded key per line.
    Text,
    /// A JSON object.
    Json,
}

/// The ways in which a node describes itself and its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StatusPage {
    /// The full status, as JSON.
    Cluster,
    /// The leader's name, as text.
    Leader,
    /// The page for browsers.
    Html {
        /// The client's rights. The page offers only what they allow.
        rights: Rights,
        /// The client sent no token, and may get more rights by logging in.
        is_anonymous: bool,
    },
    /// The metrics, for Prometheus.
    Metrics,
    /// The URLs of the nodes, for Patroni.
    Machines {
        /// The host and port that the client has used.
        asked: String,
        /// The client uses `https://`.
        is_tls: bool,
        /// The client sends a token in plaintext, so it must not be sent to other hosts.
        is_local: bool,
    },
}

/// A response with a streamed body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stream {
    response: Response,
    /// The request was `HEAD`, so no body follows.
    pub is_head: bool,
}

impl Stream {
    /// `is_watch`: the stream has no end, and its format depends on `Accept`.
    #[must_use]
    pub fn new(head: &RequestHead<'_, '_>, content_type: &'static str, is_watch: bool) -> Stream {
        let body = Body::Stream(StreamOptions { is_chunked: !head.is_http_10, is_endless: is_watch });
        let response = Response::new(Status::OK, content_type, "");
        let response = Response { body, policy: Some(SANDBOX), is_negotiated: is_watch, ..response };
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
    /// The changes to send.
    pub subscription: Subscription,
    /// The client names `text/event-stream` in `Accept`, as browsers do.
    pub is_event_source: bool,
    /// The response that carries the events.
    pub stream: Stream,
}

/// A long poll: a request that is answered when something changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wait {
    /// The change to wait for. The server sets its deadline when it handles the request.
    pub subscription: Subscription,
    /// How long it waits, in milliseconds.
    pub wait_ms: u64,
    /// What to return.
    pub target: WaitTarget,
    /// `If-Match`: a mismatch fails at once. `If-None-Match`: the revisions that the client already has.
    pub condition: Condition,
    /// Replaces `condition` for Patroni: the wait ends when the key is missing, or has this revision or a later one.
    pub from: Option<Index>,
    /// Sent when the waiting begins, for a client that takes silence before the head as a failure. The body follows.
    pub early_head: Option<Stream>,
}

/// What a long poll returns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitTarget {
    /// A key's value.
    Key {
        /// The key.
        key: String,
        /// See [`Render::Read`].
        missing_is_error: bool,
    },
    /// A listing of the subscribed keys.
    List {
        /// A page or a count.
        listing: Listing,
        /// Text or JSON.
        form: ListingForm,
    },
}

impl Wait {
    /// How to render the response once the wait is over.
    #[must_use]
    pub fn into_render(self) -> Render {
        let condition = self.condition;
        match self.target {
            WaitTarget::Key { key, .. } if self.from.is_some() => {
                Render::Patroni(Box::new(PatroniRead { key, from: self.from }))
            }
            WaitTarget::Key { key, missing_is_error } => {
                Render::Read { missing_is_error: missing_is_error.then_some(key), condition }
            }
            WaitTarget::List { form, .. } => Render::Listing { form, condition },
        }
    }
}

impl Render {
    /// The subscription to start after the read barrier, for requests that need only a barrier from the replica.
    #[must_use]
    pub fn subscription(&self) -> Option<&Subscription> {
        match self {
            Render::Watch(watch) => Some(&watch.subscription),
            Render::Wait(wait) if matches!(wait.target, WaitTarget::List { .. }) => Some(&wait.subscription),
            _ => None,
        }
    }
}
