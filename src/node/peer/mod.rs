//! Links to and from the other nodes.
//!
//! Each node dials the `keva_port` of every other member. It sends on the links that it dialled and receives
//! on the links that it accepted. Two nodes therefore have two links between them, and each node knows which
//! direction works.
//!
//! A message is dropped if the link to its receiver is not up. Raft sends again what matters, and
//! [`PeerEvent::Connected`] tells it when to do so.
//!
//! | to learn | read |
//! |---|---|
//! | **how nodes are found and dialled**, and when a peer counts as lost | `discovery.rs` |
//! | how the membership and greetings change the table of peers | `admission.rs` |
//! | one name for several hosts | `shared_names.rs` |
//! | what this node knows about one peer | `peer.rs`, `addresses.rs` |
//! | how messages are received and sent | `peers.rs`, `link.rs`, `send_queue.rs` |
//! | how they are encoded | [`frame`], `short_header.rs` |
//! | how a link starts, and which nodes are refused | [`greeting`] (format, checks), `handshake.rs` (steps) |
//! | how a restarted node is told from a clone of a running one | `succession.rs` |
//! | how the status learns of a clone that keeps trying | `duplicates.rs` |
//! | how each node learns the roles and links of the others | `reports.rs` |
//! | what happens when `keva recover` has split a cluster | `related_clusters.rs` |
//! | how the status learns of a second cluster that calls | `foreign_callers.rs` |
//!
//! Nodes that share a secret encrypt and authenticate their links ([`seal`]). Without a secret, any process
//! that can reach `keva_port` and knows the configuration can act as a member, so the port must then be
//! reachable only from its own host.

pub mod addresses;
mod admission;
mod debug_log;
pub(crate) mod discovery;
mod duplicates;
mod foreign_callers;
pub mod frame;
pub mod greeting;
mod handshake;
pub mod link;
#[allow(clippy::module_inception, reason = "the type Peer lives in the file named after it")]
pub(crate) mod peer;
pub mod peers;
pub(crate) mod related_clusters;
mod reports;
pub mod seal;
mod send_queue;
mod shared_names;
mod short_header;
mod status;
mod succession;

pub use peers::{PeerEvent, Peers};
pub(crate) use related_clusters::two_clusters;
pub use status::PeerLinkStatus;
