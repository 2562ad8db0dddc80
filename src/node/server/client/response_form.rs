//! The form of a response, which the reading half of a connection passes to the writing half.

use crate::node::api::auth::own_cluster::ExpectedCluster;
use crate::node::api::responder::ErrorForm;
use crate::node::http::response::Persistence;

/// What the head of a request says about the form of its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseForm {
    /// With [`Persistence::Close`], nothing after the request is read.
    pub(crate) persistence: Persistence,
    /// The method is `HEAD`.
    pub(crate) is_head: bool,
    pub(crate) error_form: Option<ErrorForm>,
    /// The length of the head.
    pub(crate) head_bytes: usize,
    /// The response lists the members.
    pub(crate) has_members: bool,
    /// If set, the response names the cluster.
    pub(crate) cluster: Option<ExpectedCluster>,
}

impl ResponseForm {
    /// The form for a request whose head could not be parsed.
    pub(super) const UNKNOWN: ResponseForm = ResponseForm {
        persistence: Persistence::Close,
        is_head: false,
        error_form: None,
        head_bytes: 0,
        has_members: false,
        cluster: None,
    };
}
