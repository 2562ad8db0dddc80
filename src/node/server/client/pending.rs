//! What a node remembers of a request in progress.

use std::rc::Rc;

use crate::common::util::fair_queue::ClientId;
use crate::node::api::action::{Action, Delivery, Effect};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::net::slab::Key;
use crate::node::server::client::outbox::CallId;

/// A request that has no response yet, or whose response is an open stream.
#[derive(Debug)]
pub struct PendingRequest {
    pub(super) client: Key,
    pub(super) call: CallId,
    pub(crate) client_id: ClientId,
    /// The client's IP address, as text.
    pub(crate) address: Rc<str>,
    /// How long the request may have waited so far: unread during a standstill, in the queue of large writes,
    /// or for a read barrier.
    pub(crate) waited_ms: u64,
    /// What the request changes.
    pub effect: Effect,
    /// How the replica's reply is delivered to the client. `None`: the replica was not asked, or the stream has
    /// started.
    pub delivery: Option<Delivery>,
    /// See [`Submission::if_long`](crate::node::api::action::Submission::if_long).
    pub(crate) if_long: Option<Box<Action>>,
    /// The client's rights: see [`Call::client_rights`](crate::node::server::client::Call::client_rights).
    pub(crate) client_rights: Option<Rc<ClientRights>>,
}

impl PendingRequest {
    /// The writer of the request's changes: the name of its token, or else the client's address.
    #[must_use]
    pub fn writer(&self) -> &str {
        let token_name = self.client_rights.as_deref().and_then(ClientRights::token_name);
        token_name.unwrap_or(&self.address)
    }

    /// The client's rights, if they can be revoked by a change to the tokens that the cluster stores.
    pub(crate) fn revocable(&self) -> Option<&ClientRights> {
        self.client_rights.as_deref().filter(|client_rights| client_rights.is_revocable())
    }
}
