//! The part of a route that the server calls back: it turns the replica's reply into a response.

use std::fmt::Debug;
use std::rc::Rc;

use crate::common::token_usage::LimitStatus;
use crate::common::util::time::LogicalTime;
use crate::node::api::auth::access::Access;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::failure::{
    answer_gone, behind, nodes_too_old, not_applied, outcome_unknown, upgrade_needed,
};
use crate::node::api::status::problems::given_up;
use crate::node::api::status::view::NodeView;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::kv::command::Acquisition;
use crate::node::raft::members::Member;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Item, NotApplied, Outcome, Reply, Request, Store, Ticket, Tokens};

/// The result of a request: a response or an error. The connection writes a [`Problem`] in the request's [`ErrorForm`].
pub type Answer = Result<Response, Problem>;

/// Writes an error in the form that a certain client understands.
pub(crate) type ErrorForm = fn(&Problem) -> Response;

/// The node's state, as routes see it. The check of rights covers only the request to the replica. A route whose
/// response also reveals some of this state must declare that in [`Subject`](crate::node::api::action::Subject).
pub trait NodeState {
    /// The logical time, from which remaining TTLs are computed.
    fn time(&self) -> LogicalTime;

    /// The leader's name, if it is known.
    fn leader(&self) -> Option<&str>;

    /// The members. Until they are in the log, these are the nodes of keva.toml.
    fn members(&self) -> &[Member];

    /// Whether the members are in the log.
    fn has_cluster(&self) -> bool;

    /// The cluster's format level.
    fn level(&self) -> u16;

    /// The tokens that the cluster stores.
    fn tokens(&self) -> &Tokens;

    /// The quota and the end of the stored token with this name.
    fn token_limits(&self, name: &str) -> LimitStatus;

    /// The tokens that this node accepts.
    fn access(&self) -> &Access;

    /// The rights that the client of this request has now.
    fn client_rights(&self, ticket: Ticket) -> Rc<ClientRights>;

    /// The most bytes of the history that the client of this request can get.
    fn history_room(&self, ticket: Ticket) -> u64;

    /// The whole status. It is too slow to build for each read or write.
    fn view(&self) -> NodeView<'_>;

    /// The store with all keys, or `None` while a log entry is only partly applied. This bypasses the check of rights,
    /// so only `/v1/services`, which checks them itself, may use it.
    fn settled_store(&self) -> Option<&Store>;
}

/// Answers one request. Most responders need only [`Responder::respond`]. The server calls the other methods
/// only for [`Delivery::Once`](crate::node::api::action::Delivery::Once).
pub trait Responder: Debug {
    /// The response to a request that the replica has carried out. It is never called with the reply to
    /// another kind of request.
    ///
    /// # Errors
    /// The outcome is an error for the client.
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer;

    /// The response to a request that was not carried out, or whose outcome is unknown.
    ///
    /// # Errors
    /// Always, unless a responder has its own form for it.
    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        Err(failure(&reply.outcome, node))
    }

    /// Whether [`Responder::resolve`] needs the node's state to be up to date. If so, a change first waits for a read
    /// barrier, like a write that needs a higher format level than the cluster has. A read never waits for this reason.
    fn depends_on_state(&self, _node: &dyn NodeState) -> bool {
        false
    }

    /// The lock for which the request waits in a queue, without the value to write. The request is withdrawn when its
    /// client loses the rights for that lock.
    fn awaited(&self) -> Option<&Acquisition> {
        None
    }

    /// Uses the node's state to fill in or refuse the request, right before it is submitted. The client's rights are
    /// checked afterwards.
    ///
    /// # Errors
    /// The request makes no sense in this state. It had no effect.
    fn resolve(
        &mut self,
        _request: &mut Request,
        _store: &Store,
        _node: &dyn NodeState,
    ) -> Result<(), Problem> {
        Ok(())
    }
}

/// Answers a long poll for one key. If the wait times out, the response is built from the key's unchanged state.
pub trait KeyWaiter: Responder {
    /// Whether this state of the key ends the wait.
    fn is_answer(&self, item: Option<&Item>) -> bool;

    /// The response when a renewal has ended a wait for [any write](crate::node::watch::WaitFor::Write).
    ///
    /// # Errors
    /// As for [`Responder::respond`].
    fn renewed(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        self.respond(reply, node)
    }
}

/// Answers a long poll for a listing.
pub trait ListWaiter: Responder {
    /// The response when the time is up, and no key has changed up to `revision`.
    fn unchanged(&self, revision: Index) -> Response;
}

/// Describes the node or its cluster.
pub trait Page: Debug {
    /// Builds the response from the node's status.
    ///
    /// # Errors
    /// The node does not know enough yet.
    fn describe(self: Box<Self>, view: &NodeView<'_>) -> Answer;
}

/// A page that needs only the node's status, and cannot fail.
pub(crate) type PageFunction = fn(&NodeView<'_>) -> Response;

impl Page for PageFunction {
    fn describe(self: Box<Self>, view: &NodeView<'_>) -> Answer {
        Ok((*self)(view))
    }
}

/// Gives a reply to its responder.
///
/// # Errors
/// The request has failed.
pub(crate) fn render(responder: &dyn Responder, reply: Reply, node: &dyn NodeState) -> Answer {
    if is_failure(&reply.outcome) { responder.fail(reply, node) } else { responder.respond(reply, node) }
}

/// Whether the request was not carried out, or its outcome is unknown.
#[must_use]
pub(crate) fn is_failure(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::NotApplied(_)
            | Outcome::NodesTooOld(_)
            | Outcome::UpgradeNeeded
            | Outcome::OutcomeUnknown
            | Outcome::AnswerGone
    )
}

/// The error for a request that was not carried out, or whose outcome is unknown.
///
/// # Panics
/// If the outcome is no failure.
#[must_use]
pub(crate) fn failure(outcome: &Outcome, node: &dyn NodeState) -> Problem {
    match outcome {
        Outcome::NotApplied(NotApplied::Behind) => behind(node.leader()),
        Outcome::NotApplied(NotApplied::GivenUp) => given_up(&node.view()),
        Outcome::NotApplied(reason) => not_applied(*reason),
        Outcome::NodesTooOld(names) => nodes_too_old(names),
        Outcome::UpgradeNeeded => upgrade_needed(),
        Outcome::OutcomeUnknown => outcome_unknown(),
        Outcome::AnswerGone => answer_gone(),
        other => unreachable!("{other:?} is no failure"),
    }
}
