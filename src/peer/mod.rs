//! Links to and from the other nodes.
//!
//! Every node dials every other member's `keva_port` and sends its messages over the link it dialled; over a link that it
//! accepted it only receives. So between two nodes stand two links, and each node knows of each direction whether it
//! works. Whoever calls and is no member is called back: it may be new, or have joined while this node was away. A link
//! begins with a greeting in both directions ([`greeting`]) that keeps strangers out, and goes on with frames
//! ([`crate::peer::frame`]), each of which carries a [`Message`](crate::raft::message::Message).
//!
//! A message to a peer without a standing link is dropped: the protocol sends again whatever matters, and
//! [`PeerEvent::Connected`] tells it when that makes sense.
//!
//! When a process ends, its system closes its sockets. A peer is therefore *lost* - surely gone, not just slow - when
//! the link to it broke, dialling it again is refused, and no link from it stands any more. That takes
//! milliseconds, and lets followers replace a dead leader without waiting for their election timeout.
//!
//! Nodes that share a secret seal their links ([`seal`]): nobody else can read them or speak as a member. Without a secret
//! whoever can reach a node's `keva_port` and knows the configuration can, so that port must not leave its host then.

mod dialling;
pub mod frame;
pub mod greeting;
mod handshake;
mod link;
#[allow(clippy::module_inception, reason = "the type Peer lives in the file named after it")]
mod peer;
mod peers;
mod relatives;
pub mod seal;
mod status;
mod summary;

pub use peers::{PeerEvent, Peers};
pub use relatives::two_clusters;
pub use status::PeerLinkStatus;
