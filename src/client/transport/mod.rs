//! Sends each request to any of the nodes, and fails over to the next one.
//!
//! ```text
//!  connection refused, or 503      ──> try the next node; the request had no effect
//!  this node refuses, as with 507  ──> try the next node; final when all reachable nodes refuse
//!  connection breaks, or 504       ──> try the next node; the outcome is unknown, but a retry is safe
//!  the node is silent, others work ──> try one of those too: see `watchdog`
//!  no reply yet                    ──> try the next node too; the first final reply counts
//!  the reply is not from Keva      ──> never a success; try the next node: see `reply`
//!  the node is in another cluster  ──> try the next node; it is the last resort: see `known_cluster`
//!  any other reply                 ──> final
//! ```
//!
//! After all nodes have failed, the client pauses briefly and starts again, until its timeout. Each address
//! of a host name counts as a node. `exchange` and `attempt_end` have this loop, and `queue` extends it to a write
//! that waits in a queue. The typed calls enter through `fetch`.

mod attempt;
mod attempt_end;
mod channel;
pub(crate) mod connection;
pub(crate) mod endpoint;
mod exchange;
pub(super) mod fetch;
mod file_nodes;
mod known_cluster;
mod members;
pub(super) mod nodes;
mod open_attempt;
pub(super) mod queue;
pub mod reply;
pub(crate) mod request;
pub(super) mod retry;
mod watchdog;

#[cfg(test)]
pub(crate) mod fake_node;
#[cfg(all(test, feature = "tls"))]
mod following_tests;
#[cfg(all(test, feature = "tls"))]
mod stranger_tests;
#[cfg(test)]
mod tests;
