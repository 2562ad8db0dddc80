//! One name for several hosts, as with round-robin DNS or a headless service.
//!
//! The contact for such a name is never dialled. Each address gets a contact of its own, with its own link
//! and backoff, and the node that answers there keeps that address.

use std::net::SocketAddr;

use crate::common::limits::{MEMBERS_MAX, PEER_REDIAL_MS_MAX};
use crate::common::util::time::Millis;
use crate::node::net::resolver::host_of;
use crate::node::peer::peer::{Peer, PeerKind};
use crate::node::peer::peers::Peers;
use crate::node::raft::members::Member;
use crate::node::raft::types::{NodeId, ProcessId};

impl Peers {
    /// Splits the contact (an address to try) at `index` into one contact per address, if its host name resolves to
    /// several hosts. Returns `true` in that case.
    pub(super) fn split_contact(&mut self, now: Millis, index: usize) -> bool {
        let peer = &mut self.peers[index];
        if !peer.is_contact() {
            return false;
        }
        let Some(found) = peer.addresses.current().of_several_hosts() else { return false };
        let found: Vec<SocketAddr> = found.iter().take(MEMBERS_MAX).copied().collect();
        let earlier = std::mem::replace(&mut peer.split_into, found.clone());
        let name = peer.name.clone();

        // Until this node has a cluster, the name may get further hosts. Later, each search looks it up
        // again.
        peer.addresses.current().refresh();
        peer.dial_at(now.after(PEER_REDIAL_MS_MAX));
        if self.identity.membership.is_some() {
            peer.kind = PeerKind::SpentContact;
        }

        for gone in earlier.iter().filter(|address| !found.contains(address)) {
            for contact in self.peers.iter_mut().filter(|peer| peer.name == gone.to_string()) {
                contact.kind = PeerKind::SpentContact;
            }
        }
        for address in found {
            if !earlier.contains(&address) && !self.has_peer_at(address) {
                self.add_contact_at(address, &name);
            }
        }
        true
    }

    /// Whether the address is already among those to try, or a link to it is up.
    fn has_peer_at(&self, address: SocketAddr) -> bool {
        self.peers.iter().any(|peer| peer.name == address.to_string() || self.is_up_at(peer, address))
    }

    fn is_up_at(&self, peer: &Peer, address: SocketAddr) -> bool {
        let Some(key) = peer.outgoing_link() else { return false };
        let Some(link) = self.links.get(key) else { return false };
        link.is_up() && link.remote == address
    }

    fn add_contact_at(&mut self, address: SocketAddr, split_from: &str) {
        let contact = Member {
            id: NodeId(self.rng.range(1, u64::MAX)),
            name: address.to_string(),
            address: host_of(address),
            keva_port: address.port(),
            process_id: ProcessId::default(),
            ..self.identity.own.clone()
        };
        let mut peer = Peer::new(&contact, &contact);
        peer.split_from = Some(split_from.to_owned());
        self.peers.push(peer);
    }
}
