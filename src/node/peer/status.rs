//! The state of the links, for status pages and metrics.

use crate::common::util::time::Millis;
use crate::node::peer::greeting::FileFaults;
use crate::node::peer::peers::Peers;
use crate::node::raft::types::NodeId;

/// The state of the links with one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerLinkStatus<'a> {
    /// The peer.
    pub id: NodeId,
    /// Whether the link to the peer is up.
    pub is_connected: bool,
    /// Set if the peer is connected at another address than expected: the expected host, then the actual one.
    pub moved: Option<[&'a str; 2]>,
    /// When the last greeting or message arrived from the peer.
    pub last_contact: Option<Millis>,
    /// The peer's program version, from its last greeting.
    pub version: Option<&'a str>,
    /// Why one of the two nodes refused the other. Cleared when a link comes up.
    pub refusal: Option<&'a str>,
}

impl Peers {
    /// The state of the links with each peer.
    pub fn status(&self) -> impl Iterator<Item = PeerLinkStatus<'_>> {
        self.peers.iter().map(|peer| {
            let is_connected = self.is_up(peer);
            PeerLinkStatus {
                id: peer.id,
                is_connected,
                moved: if is_connected { peer.addresses.moved() } else { None },
                last_contact: peer.last_contact,
                version: peer.version.as_deref(),
                refusal: self.refusals.get(&peer.name).map(String::as_str),
            }
        })
    }

    /// This node's own entry, in the same form as that of a peer.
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

    /// The host in the `--join` list that has turned out to be this node itself.
    pub(crate) fn own_contact(&self) -> Option<&str> {
        self.own_contact.as_deref()
    }

    /// The name (or address) of each configured node, with the reason if it refused this node or was refused.
    pub fn named(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.configured
            .iter()
            .map(|other| (other.name.as_str(), self.refusals.get(&other.name).map(String::as_str)))
    }

    /// The peers whose last greeting has said that they have lost their files.
    pub(crate) fn without_files(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|peer| peer.file_faults.has_lost_files).map(|peer| peer.id)
    }

    /// What has happened to the files of this node, or of a peer, while it ran.
    pub(crate) fn file_faults_of(&self, id: NodeId) -> FileFaults {
        if id == self.identity.own.id {
            return self.file_faults;
        }
        self.peers.iter().find(|peer| peer.id == id).map(|peer| peer.file_faults).unwrap_or_default()
    }

    /// When the last link to the peer was lost. The peer's last message may be much older than that, because followers
    /// send each other no heartbeats.
    pub(crate) fn link_lost_at(&self, id: NodeId) -> Option<Millis> {
        self.peers.iter().find(|peer| peer.id == id)?.link_lost_at
    }

    /// Whether a node with this name, but without data, is connected.
    pub(crate) fn has_empty_node(&self, name: &str) -> bool {
        self.peers.iter().any(|peer| peer.name == name && peer.membership.is_none() && self.is_up(peer))
    }
}
