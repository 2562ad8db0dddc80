//! A request that was denied because of its token, while the node finds out whether its tokens are up to date.
//!
//! The token may just have been added, or have been given more rights. The connection therefore keeps the request, and
//! reads nothing after it. If the token's rights turn out to have changed, the request is reconsidered, and that
//! result is final.

use std::rc::Rc;

use crate::node::api::action::Action;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::http::framing::Framing;
use crate::node::server::client::response_form::ResponseForm;

/// Whether a request is checked against the node's tokens for the first time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attempt {
    First,
    /// The request is reconsidered, after it has waited this long for the node's tokens. A refusal is final.
    Last {
        waited_ms: u64,
    },
}

impl Attempt {
    pub(super) fn waited_ms(self) -> u64 {
        match self {
            Attempt::First => 0,
            Attempt::Last { waited_ms } => waited_ms,
        }
    }
}

/// A denied request that its connection keeps.
#[derive(Debug)]
pub(super) struct DeniedRequest {
    pub(super) form: ResponseForm,
    pub(super) part: DeniedPart,
    /// The attempt in which the request is. The last one begins when the node finds that the token has changed.
    pub(super) attempt: Attempt,
}

/// The part of a request that has caused its denial.
#[derive(Debug)]
pub(super) enum DeniedPart {
    /// The head is still at the start of the input, and the body is unread.
    Head(Framing),
    /// The request is complete. Its body needs a right, as that of a transaction does.
    Body { action: Action, client_rights: Rc<ClientRights> },
}

impl DeniedRequest {
    pub(super) fn new(form: ResponseForm, part: DeniedPart) -> Box<DeniedRequest> {
        Box::new(DeniedRequest { form, part, attempt: Attempt::First })
    }

    /// The memory of the request's values, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        match &self.part {
            DeniedPart::Head(_) => 0,
            DeniedPart::Body { action, .. } => action.options().value_bytes,
        }
    }
}
