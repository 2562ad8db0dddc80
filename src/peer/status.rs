//! What people are told of the links to other nodes.

use crate::peer::peers::Peers;
use crate::raft::types::NodeId;
use crate::util::time::Millis;

/// What is known of a peer's links, for people.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerLinkStatus<'a> {
    /// The peer.
    pub id: NodeId,
    /// Whether messages to it can leave.
    pub is_connected: bool,
    /// It is connected there, and not where it is said to be: the address at which it did not answer, and the one at which it
    /// does.
    pub moved: Option<[&'a str; 2]>,
    /// When something last came from it.
    pub last_contact: Option<Millis>,
    /// Its program's version, from its last greeting.
    pub version: Option<&'a str>,
    /// Why one of the two nodes does not want the other, since the last link that stood.
    pub refusal: Option<&'a str>,
}

impl Peers {
    /// What is known of each peer's links.
    pub fn status(&self) -> impl Iterator<Item = PeerLinkStatus<'_>> {
        self.peers.iter().map(|peer| PeerLinkStatus {
            id: peer.id,
            is_connected: self.is_up(peer),
            moved: peer.addresses.moved().filter(|_| self.is_up(peer)),
            last_contact: peer.last_contact,
            version: peer.version.as_deref(),
            refusal: self.refusals.get(&peer.name).map(String::as_str),
        })
    }

    /// The same for this node itself.
    #[must_use]
    pub fn own_status(&self) -> PeerLinkStatus<'_> {
        let own = &self.identity.own;
        let moved = self.own_address.as_ref().map(|address| [own.address.as_str(), address]);
        PeerLinkStatus {
            id: own.id,
            is_connected: true,
            moved,
            last_contact: None,
            version: None,
            refusal: None,
        }
    }

    /// The other nodes that this node was told of, by name or address, with the reason why it and they do not speak with one
    /// another, if that is no failure.
    pub fn named(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let refusal = |name: &str| self.refusals.get(name).map(String::as_str);
        self.configured.iter().map(move |other| (other.name.as_str(), refusal(&other.name)))
    }
}
