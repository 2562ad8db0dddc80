//! The parts of a request: its path, query, headers, conditions and host name.

pub(crate) mod condition;
pub(crate) mod headers;
pub mod hosts;
pub(crate) mod query;
pub(crate) mod target;

use crate::node::api::auth::access::Access;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::http::framing::BodyLength;
use crate::node::http::head::RequestHead;

/// All that a route knows before the body is read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HttpRequest<'a> {
    /// The method, the target and the headers.
    pub head: &'a RequestHead<'a, 'a>,
    /// Whether a body follows.
    pub length: BodyLength,
    /// The client's rights.
    pub client_rights: &'a ClientRights,
    /// The tokens that the node accepts.
    pub access: &'a Access,
    /// The client uses `https://`.
    pub is_tls: bool,
    /// The node's `max_value_size`.
    pub value_bytes_max: usize,
    /// The maximum size of a body that holds encoded values, such as a transaction, in bytes.
    pub transaction_bytes_max: usize,
}
