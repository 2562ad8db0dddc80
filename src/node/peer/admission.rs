//! How the cluster's membership and the greetings of other nodes change the table of peers.
//!
//! `discovery.rs` lists all events that change the table.

use crate::common::limits::NODES_MAX;
use crate::common::util::loopback::is_localhost;
use crate::common::util::time::Millis;
use crate::node::peer::greeting::{FileFaults, Hello};
use crate::node::peer::link::{Direction, LinkError};
use crate::node::peer::peer::{Peer, PeerKind, has_joined};
use crate::node::peer::peers::{PeerEvent, Peers};
use crate::node::raft::members::{Member, Membership};
use crate::node::raft::types::{Incarnation, NodeId};

impl Peers {
    /// A peer for `member`. If the configuration file has a node of that name, the address from the file
    /// comes first.
    pub(super) fn new_peer(&self, member: &Member) -> Peer {
        let configured = self.configured.iter().find(|other| other.name == member.name);
        Peer::new(member, configured.unwrap_or(member))
    }

    /// Sets the [`Hello::membership`] of this node's greetings.
    ///
    /// A change closes the links with guests, so that greetings are exchanged again. That is how a joining
    /// node learns of the cluster, and how a removed node learns of its removal.
    pub(crate) fn set_membership(&mut self, now: Millis, membership: Option<Membership>) {
        let before = self.identity.membership;
        if before == membership {
            return;
        }
        self.identity.membership = membership;

        // When this node learns that it is a member, it may already have been removed again. It greets all
        // peers again, because those that know of the removal report it when they are greeted.
        let has_just_joined = has_joined(membership) && !has_joined(before);
        self.replace_links(now, |peer| !peer.is_wanted() || has_just_joined);
    }

    /// Sets what is wrong with this node's files. Peers learn that from greetings, so a
    /// change makes the node greet all of them again.
    pub(crate) fn set_file_faults(&mut self, now: Millis, faults: FileFaults) {
        if self.file_faults != faults {
            self.file_faults = faults;
            self.replace_links(now, |_| true);
        }
    }

    /// Sets the members of this node's cluster. Closes the links with former members and with nodes of other
    /// clusters, including nodes that were accepted earlier.
    pub fn set_members(&mut self, now: Millis, members: &[Member]) {
        self.reported = None;
        self.replace_links(now, |peer| {
            peer.kind == PeerKind::Member && members.iter().all(|member| member.id != peer.id)
        });
        for peer in &mut self.peers {
            // Contacts keep their one attempt: they may lead to a related cluster.
            if !peer.is_contact() {
                peer.kind = PeerKind::Guest;
            }
        }

        let wanted: Vec<&Member> = members.iter().filter(|member| self.needs_peer(member, members)).collect();
        for member in wanted {
            if let Some(peer) = self.find_peer(member.id) {
                peer.set_wanted(true);
                peer.update_from(member);
            } else {
                self.peers.push(self.new_peer(member));
            }
        }

        self.close_links_with_other_clusters(now);
    }

    /// Whether `member`, one of the cluster's `members`, is to be dialled.
    fn needs_peer(&self, member: &Member, members: &[Member]) -> bool {
        let own = &self.identity.own;
        if member.id == own.id {
            return false;
        }

        // A member with this node's address is usually a lost working directory of this node, and is skipped.
        // But if the file lists it as another node, this host has taken over that node's address.
        let is_configured = self.configured.iter().any(|other| other.name == member.name);
        if !is_configured && member.has_address_of(own) {
            return false;
        }
        if member.is_met() {
            return true;
        }

        // A member with a placeholder ID is skipped if a node of that name is known by its real ID.
        let is_met_member = members.iter().any(|other| other.is_met() && other.name == member.name);
        let is_known_peer = self.peers.iter().any(|peer| peer.is_id_known && peer.name == member.name);
        !is_met_member && !is_known_peer
    }

    fn close_links_with_other_clusters(&mut self, now: Millis) {
        let mut refusals = Vec::new();
        for peer in &self.peers {
            if let Err(reason) = self.identity.check_membership(&peer.name, peer.membership) {
                refusals.push((peer.id, reason));
            }
        }

        for (id, reason) in refusals {
            self.close_links(now, id, || LinkError::RefusedHere(reason.clone()));
        }
    }

    /// Finds or adds the peer for a node that has sent a hello, so that it is dialled back. Fails if the table already
    /// has too many peers that are not members.
    pub(super) fn admit(&mut self, now: Millis, member: &Member) -> Result<(), LinkError> {
        if let Some(peer) = self.find_peer(member.id) {
            peer.is_id_known = true;
            return Ok(());
        }

        // Until there is a cluster, the name alone identifies a configured node, even if it has a new working
        // directory. A `--join` list has no names, and two of its hosts may have the same one.
        let is_name_enough = self.identity.membership.is_none() && self.identity.claim.is_none();
        let is_same_node = |peer: &&Peer| {
            let may_take_id = is_name_enough || !peer.is_id_known;
            peer.name == member.name && peer.is_wanted() && may_take_id
        };
        if let Some(&Peer { id: old_id, is_id_known, .. }) = self.peers.iter().find(is_same_node) {
            if is_id_known {
                self.close_links(now, old_id, || LinkError::Replaced);
            }
            return self.assign_id(now, old_id, member.id);
        }

        self.add_guest(now, member)
    }

    fn add_guest(&mut self, now: Millis, member: &Member) -> Result<(), LinkError> {
        // A guest of the same name is most likely an earlier working directory of this peer, whose process
        // has ended.
        let earlier = self.peers.iter().find(|peer| !peer.is_wanted() && peer.name == member.name);
        if let Some(earlier) = earlier {
            self.close_links(now, earlier.id, || LinkError::Replaced);
        }

        let linked_guests = self.peers.iter().filter(|peer| !peer.is_wanted() && !peer.is_removable());
        if linked_guests.count() >= NODES_MAX {
            return Err(LinkError::RefusedHere("too many unknown nodes are connected".into()));
        }

        let mut guest = Peer { is_id_known: true, ..self.new_peer(member) };
        guest.set_wanted(false);
        // Another host may have taken over the name. In that case the address in this node's file no longer
        // answers.
        let is_same_host = |peer: &Peer| {
            peer.name == member.name && peer.addresses.contains(&member.address, member.keva_port)
        };
        if !self.peers.iter().any(is_same_host) {
            guest.addresses.prefer_reported();
        }
        self.peers.push(guest);
        Ok(())
    }

    /// Dials back a member whose hello was refused only because it was meant for another ID, such as an
    /// earlier working directory of this node.
    ///
    /// All nodes that the member knows may be gone, and the current members do not dial it. Then only this
    /// node can tell it so. Or this node is new, and knows no other node or only new ones.
    pub(super) fn call_back(&mut self, now: Millis, hello: &Hello) {
        let to_any_node = Hello { to: None, ..hello.clone() };
        let is_otherwise_valid = self.identity.check(&to_any_node).is_ok();
        let has_reason =
            self.identity.membership.is_some() || self.configured.is_empty() || self.is_about_to_found;
        let is_known = self.peers.iter().any(|peer| peer.id == hello.member.id);
        if !is_otherwise_valid || !has_reason || is_known {
            return;
        }

        let admitted = self.admit(now, &hello.member);
        if admitted.is_err() {
            return;
        }

        let Some(index) = self.peers.iter().position(|peer| peer.id == hello.member.id) else { return };
        if self.peers[index].outgoing_link().is_none() {
            self.dial(now, index);
        }
    }

    /// Records which entry of the `--join` list is this node, after it has reached itself by dialling `dialled`. If the
    /// entry was not known before, all other peers are greeted again, so that they learn it.
    pub(super) fn claim_position(&mut self, now: Millis, dialled: NodeId) {
        let name = self.peer_mut(dialled).listed_name().to_owned();
        let position = self.configured.iter().position(|other| other.name.eq_ignore_ascii_case(&name));
        let Some(position) = position else { return };

        let host = &self.configured[position].address;
        if !is_localhost(host) {
            self.own_contact.get_or_insert_with(|| host.clone());
        }

        if self.identity.membership.is_some() {
            return;
        }
        let Some(claim) = &mut self.identity.claim else { return };

        let bit: u16 = 1 << position;
        if claim.positions & bit == 0 {
            claim.positions |= bit;
            self.events.push_back(PeerEvent::FoundSelf(*claim));
            self.replace_links(now, |peer| peer.id != dialled);
        }
    }

    /// Gives the peer `old_id` the ID from its greeting. Fails if another peer already has that ID.
    pub(super) fn assign_id(&mut self, now: Millis, old_id: NodeId, id: NodeId) -> Result<(), LinkError> {
        let peer = self.peer_mut(old_id);
        if old_id == id && peer.is_id_known {
            return Ok(());
        }

        // After a power cut, the link from the earlier process stays open for seconds. It would keep the old
        // ID in the table.
        if let Some(incoming) = peer.incoming {
            peer.incoming = None;
            self.fail(now, incoming, LinkError::Replaced);
        }

        if old_id != id
            && let Some(known) = self.find_peer(id)
        {
            // Dial the node only under its real ID: each link of the duplicate would replace the link that is
            // up.
            known.set_wanted(true);
            self.peer_mut(old_id).set_wanted(false);
            return Err(LinkError::Replaced);
        }

        let peer = self.peer_mut(old_id);
        peer.id = id;
        peer.is_id_known = true;
        peer.process_id = None;
        peer.reported_incarnation = Incarnation(0);
        if let Some(key) = peer.outgoing_link()
            && let Some(link) = self.links.get_mut(key)
        {
            link.direction = Direction::Outgoing(id);
        }
        Ok(())
    }

    /// Closes both links with each selected peer. Members, and addresses that are still being tried, are then
    /// redialled.
    fn replace_links(&mut self, now: Millis, is_selected: impl Fn(&&Peer) -> bool) {
        let selected: Vec<NodeId> = self.peers.iter().filter(is_selected).map(|peer| peer.id).collect();
        for id in selected {
            self.close_links(now, id, || LinkError::Replaced);
        }
    }

    /// Closes both links with a peer.
    fn close_links(&mut self, now: Millis, id: NodeId, reason: impl Fn() -> LinkError) {
        let Some(peer) = self.find_peer(id) else { return };
        let incoming = peer.incoming;
        let outgoing = peer.outgoing_link();

        if let Some(key) = incoming {
            self.fail(now, key, reason());
        }
        if let Some(key) = outgoing {
            self.fail(now, key, reason());
        }
    }
}
