//! Finding and dialling other nodes: which peers are in the table, when they are dialled, and what follows when a link ends.
//!
//! # Which peers are in the table
//!
//! | event | effect on the table (see [`PeerKind`]) | where |
//! |---|---|---|
//! | the node starts | nodes of the configuration file become members, addresses to join become contacts | [`Peers::new`] |
//! | the membership changes | its nodes become members, all other named peers become guests | [`Peers::set_members`] |
//! | an unknown node dials this one | it becomes a guest and is dialled back | `admit`, `call_back` |
//! | a contact answers | it becomes a member; it is spent if the node is already in the table | `handle_welcome` |
//! | a contact's name has several hosts | each address becomes a contact | `split_contact` |
//! | a contact fails | it is spent if this node has a cluster; otherwise it is redialled | `dial_failed` |
//! | a peer cannot be found | configured nodes that are not in the table become contacts | `add_contacts` |
//! | a guest or spent contact has no link | it is removed | [`Peers::handle_deadline`] |
//!
//! A guest is dialled back because it may want to join, or may have joined while this node was down. A peer from the
//! configuration file has a placeholder ID until its first greeting (`assign_id`).
//!
//! # When and where a peer is dialled
//!
//! A new peer is dialled at once. After a failure it is redialled with exponential backoff (`redial_pause`), or after the
//! longest pause if one node refused the other. A hello from the peer ends the pause. Each peer has up to two addresses,
//! which are tried in turn: see [`Addresses`](super::addresses::Addresses). Once connected, `handshake.rs` takes over.
//!
//! # When a peer is lost
//!
//! The operating system closes the sockets of a process that ends. A peer is therefore *lost* (gone, not just slow)
//! when the link to it broke, its host refuses a new connection, and no link from it is left. This takes milliseconds, so
//! followers can replace a dead leader without waiting for their election timeout.

use std::net::SocketAddr;

use crate::limits::{
    ADDRESS_TIMEOUT_MS, NODES_MAX, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN, REFUSALS_REMEMBERED_MAX,
};
use crate::net::slab::Key;
use crate::peer::greeting::{GreetingError, Hello};
use crate::peer::link::{Direction, Link, LinkError};
use crate::peer::peer::{Outgoing, Peer, PeerKind, is_contact_name};
use crate::peer::peers::{PeerEvent, Peers};
use crate::raft::members::{Member, Membership};
use crate::raft::message::Message;
use crate::raft::types::{Incarnation, Index, NodeId};
use crate::util::rng::Rng;
use crate::util::time::Millis;

/// Polling interval for the result of a name lookup, in milliseconds.
pub const RESOLVE_LOOK_MS: u64 = 10;
/// No warning is logged for a peer that is back within this many milliseconds, as after a restart.
pub const PEER_OUTAGE_GRACE_MS: u64 = 2_000;
/// A node logs a warning after this many consecutive links to a peer closed right after opening. A few do so during
/// bootstrap, because nodes repeat the handshake when they become members.
pub const BRIEF_LINKS_BEFORE_WARNING: u32 = 5;

impl Peers {
    // ---- which peers are in the table -----------------------------------------------------------

    /// A peer for `member`. If the configuration file has a node of that name, the address from the file comes first.
    pub(super) fn new_peer(&self, member: &Member) -> Peer {
        Peer::new(member, self.configured.iter().find(|other| other.name == member.name).unwrap_or(member))
    }

    /// Sets the [`Hello::membership`] of this node's greetings.
    ///
    /// A change closes the links with guests, so that greetings are exchanged again. That is how a joining node learns of
    /// the cluster, and how a removed node learns of its removal.
    pub fn set_membership(&mut self, now: Millis, membership: Option<Membership>) {
        let before = std::mem::replace(&mut self.identity.membership, membership);
        if before == membership {
            return;
        }
        // When this node learns that it is a member, it may already have been removed again. It greets all peers again,
        // because those that know of the removal report it when they are greeted.
        let is_member = |it: Option<Membership>| it.is_some_and(|it| it.listed > Index(0));
        let has_joined = is_member(membership) && !is_member(before);
        self.replace_links(now, |peer| !peer.is_wanted() || has_joined);
    }

    /// Sets the members of this node's cluster. Closes the links with former members and with nodes of other clusters,
    /// including nodes that were accepted earlier.
    pub fn set_members(&mut self, now: Millis, members: &[Member]) {
        self.replace_links(now, |peer| {
            peer.kind == PeerKind::Member && members.iter().all(|it| it.id != peer.id)
        });
        // Contacts keep their one attempt: they may lead to a related cluster.
        self.peers.iter_mut().filter(|peer| !peer.is_contact()).for_each(|peer| peer.kind = PeerKind::Guest);
        let own = &self.identity.own;
        // A member with this node's address is usually a lost working directory of this node, and is skipped. But if the
        // file lists it as another node, this host has taken over that node's address.
        let is_configured = |member: &Member| self.configured.iter().any(|other| other.name == member.name);
        let others = members
            .iter()
            .filter(|member| member.id != own.id && (is_configured(member) || !member.has_address_of(own)));
        // A member with a placeholder ID is skipped if a node of that name is known by its real ID.
        let has_real_id = |name: &str| {
            members.iter().any(|member| member.is_met() && member.name == name)
                || self.peers.iter().any(|peer| peer.is_id_known && peer.name == name)
        };
        let others = others.filter(|member| member.is_met() || !has_real_id(&member.name));
        for member in others.collect::<Vec<_>>() {
            if let Some(peer) = self.find_peer(member.id) {
                peer.set_wanted(true);
                peer.update_from(member);
            } else {
                self.peers.push(self.new_peer(member));
            }
        }
        let refusal =
            |peer: &Peer| Some((peer.id, self.identity.check_membership(&peer.name, peer.membership).err()?));
        for (id, reason) in self.peers.iter().filter_map(refusal).collect::<Vec<_>>() {
            self.close_links(now, id, || LinkError::RefusedHere(reason.clone()));
        }
    }

    /// Finds or adds the peer for a node that has sent a hello, so that it is dialled back. Fails if there are too many
    /// guests.
    pub(super) fn admit(&mut self, now: Millis, member: &Member) -> Result<(), LinkError> {
        if let Some(peer) = self.find_peer(member.id) {
            peer.is_id_known = true;
            return Ok(());
        }
        // Until there is a cluster, the name alone identifies a configured node, even if it has a new working directory.
        // A `--join` list has no names, and two of its hosts may have the same one.
        let is_name_enough = self.identity.membership.is_none() && self.identity.claim.is_none();
        let is_same_node = |peer: &&Peer| {
            peer.name == member.name && peer.is_wanted() && (is_name_enough || !peer.is_id_known)
        };
        if let Some(&Peer { id: old_id, is_id_known, .. }) = self.peers.iter().find(is_same_node) {
            if is_id_known {
                self.close_links(now, old_id, || LinkError::Replaced);
            }
            return self.assign_id(now, old_id, member.id);
        }
        // A guest of the same name is most likely an earlier working directory of this peer, whose process has ended.
        if let Some(earlier) = self.peers.iter().find(|peer| !peer.is_wanted() && peer.name == member.name) {
            self.close_links(now, earlier.id, || LinkError::Replaced);
        }
        if self.peers.iter().filter(|peer| !peer.is_wanted() && !peer.is_removable()).count() >= NODES_MAX {
            return Err(LinkError::RefusedHere("too many unknown nodes are connected".into()));
        }
        let mut peer = Peer { is_id_known: true, ..self.new_peer(member) };
        peer.set_wanted(false);
        // Another host may have taken over the name. In that case the address in this node's file no longer answers.
        let is_same_host =
            |it: &Peer| it.name == member.name && it.addresses.contains(&member.address, member.keva_port);
        if !self.peers.iter().any(is_same_host) {
            peer.addresses.prefer_alternate();
        }
        self.peers.push(peer);
        Ok(())
    }

    /// Dials back a member whose hello was refused only because it was meant for another ID, such as an earlier working
    /// directory of this node.
    ///
    /// All nodes that the member knows may be gone, and the current members do not dial it. Then only this node can tell it
    /// so. Or this node is new, and knows no other node or only new ones.
    pub(super) fn call_back(&mut self, now: Millis, hello: &Hello) {
        let index_of = |peers: &[Peer]| peers.iter().position(|peer| peer.id == hello.member.id);
        if self.identity.check(&Hello { to: None, ..hello.clone() }).is_ok()
            && (self.identity.membership.is_some() || self.configured.is_empty() || self.is_about_to_found)
            && index_of(&self.peers).is_none()
            && self.admit(now, &hello.member).is_ok()
            && let Some(index) = index_of(&self.peers)
            && self.peers[index].outgoing_link().is_none()
        {
            self.dial(now, index);
        }
    }

    /// The contact `dialled` leads to this node. If that is news, all other peers are greeted again to learn it.
    pub(super) fn claim_position(&mut self, now: Millis, dialled: NodeId) {
        let name = self.peer_mut(dialled).listed_name().to_owned();
        let position = self.configured.iter().position(|other| other.name.eq_ignore_ascii_case(&name));
        if let (Some(position), Some(claim), None) =
            (position, &mut self.identity.claim, self.identity.membership)
            && claim.positions & 1 << position == 0
        {
            claim.positions |= 1 << position;
            self.events.push_back(PeerEvent::FoundSelf(*claim));
            self.replace_links(now, |peer| peer.id != dialled);
        }
    }

    /// Gives the peer `old_id` the ID from its greeting. Fails if another peer already has that ID.
    pub(super) fn assign_id(&mut self, now: Millis, old_id: NodeId, id: NodeId) -> Result<(), LinkError> {
        if old_id != id
            && let Some(known) = self.find_peer(id)
        {
            // Dial the node only under its real ID: each link of the duplicate would replace the link that is up.
            known.set_wanted(true);
            self.peer_mut(old_id).set_wanted(false);
            return Err(LinkError::Replaced);
        }
        let peer = self.peer_mut(old_id);
        if old_id == id && peer.is_id_known {
            return Ok(());
        }
        if let Some(incoming) = peer.incoming.take() {
            self.fail(now, incoming, LinkError::Replaced);
        }
        let peer = self.peer_mut(old_id);
        (peer.id, peer.is_id_known) = (id, true);
        (peer.process_id, peer.reported_incarnation) = (None, Incarnation(0));
        if let Some(link) = peer.outgoing_link().and_then(|key| self.links.get_mut(key)) {
            link.direction = Direction::Outgoing(id);
        }
        Ok(())
    }

    /// The peer `id` cannot be reached. A host of the list that a new node has never met has no other address, and a search
    /// would only replace the links with the hosts that are there.
    fn search_for(&mut self, now: Millis, id: NodeId) {
        let is_waiting = self.identity.membership.is_none() && self.identity.claim.is_some();
        if !(is_waiting && self.peer_mut(id).is_contact()) {
            self.add_contacts(now);
        }
    }

    /// Adds a contact for each configured node or address that is not in the table, at most once in [`ADDRESS_TIMEOUT_MS`].
    /// A member that has moved may be at one of them, or the node there may know its address.
    fn add_contacts(&mut self, now: Millis) {
        if now < self.next_search_at {
            return;
        }
        self.next_search_at = now.after(ADDRESS_TIMEOUT_MS);
        let is_known =
            |other: &&Member| self.peers.iter().any(|peer| peer.id == other.id || peer.name == other.name);
        for other in self.configured.iter().filter(|it| !is_known(it)).collect::<Vec<_>>() {
            let mut contact = self.new_peer(&Member { name: contact_name(other), ..other.clone() });
            contact.addresses.current().mute_first_lookup();
            self.peers.push(contact);
        }
    }

    /// Whether some configured nodes or addresses do not seem to be members. They may form a related cluster.
    fn has_unmatched_configured(&self) -> bool {
        let is_named = |other: &&Member| !is_contact_name(&other.name);
        let is_peer = |other: &Member| self.peers.iter().any(|peer| peer.name == other.name);
        let contacts = self.configured.iter().filter(|other| !is_named(other)).count();
        contacts > self.peers.len() + 1 || !self.configured.iter().filter(is_named).all(is_peer)
    }

    // ---- dialling -------------------------------------------------------------------------------

    /// When [`Peers::handle_deadline`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        let dials = self.peers.iter().filter_map(|peer| match peer.outgoing {
            Outgoing::Waiting { until, .. } => Some(until),
            Outgoing::Link(_) => None,
        });
        let links = self.links.iter().filter_map(|(_, link)| link.deadline());
        dials.chain(links.map(|(at, _)| at)).min()
    }

    /// Removes unwanted peers, adds contacts, closes links that did not come up in time, and dials the peers that are due.
    pub fn handle_deadline(&mut self, now: Millis) {
        // Peers are removed only here, never while one is being processed.
        let removes_guest = self.peers.iter().any(|peer| peer.kind == PeerKind::Guest && peer.is_removable());
        self.peers.retain(|peer| !peer.is_removable());
        if removes_guest {
            // An earlier process of the removed node may still answer on a link to a contact. Nothing is left to compare it
            // with, so it would be taken for the current process.
            let links = self.peers.iter().filter(|peer| peer.is_contact()).filter_map(Peer::outgoing_link);
            for key in links.collect::<Vec<Key>>() {
                self.fail(now, key, LinkError::Replaced);
            }
        }
        // A joining node needs a node to ask, and the membership that it has may be older than all running nodes. A
        // name that has led only to this node may have further hosts by now.
        if self.peers.is_empty() && self.identity.membership.is_none_or(|it| it.listed == Index(0)) {
            self.add_contacts(now);
        }
        self.expire_related_nodes(now);
        // The time is checked first to keep the comparison of names out of most turns.
        if self.next_search_at <= now && self.identity.membership.is_some() && self.has_unmatched_configured()
        {
            self.add_contacts(now);
        }
        for key in self.links.keys() {
            let deadline = self.links.get(key).and_then(Link::deadline);
            if let Some((_, error)) = deadline.filter(|(at, _)| *at <= now) {
                self.fail(now, key, error);
            }
        }
        for index in 0..self.peers.len() {
            if matches!(self.peers[index].outgoing, Outgoing::Waiting { until, .. } if until <= now) {
                self.dial(now, index);
            }
        }
    }

    fn dial(&mut self, now: Millis, index: usize) {
        let peer = &mut self.peers[index];
        let id = peer.id;
        if peer.addresses.current().poll_lookup(now) {
            return peer.dial_at(now.after(RESOLVE_LOOK_MS));
        }
        if self.split_contact(now, index) {
            return;
        }
        let peer = &mut self.peers[index];
        let Some(remote) = peer.addresses.current().current() else {
            if peer.is_contact() && self.identity.membership.is_some() {
                peer.kind = PeerKind::SpentContact;
            }
            peer.dial_at(now.after(PEER_REDIAL_MS_MAX));
            // The name does not resolve on this host, but the peer may have another address.
            if peer.addresses.handle_failure(now, peer.incoming.is_some()) {
                self.search_for(now, id);
            }
            return;
        };
        peer.addresses.current().begin_attempt(now);
        log::debug!("dialling {} at {remote}", peer.name);
        let socket = self.network.connect(remote);
        match socket.and_then(|socket| self.add_link(now, socket, remote, Direction::Outgoing(id))) {
            Ok(key) => self.start_handshake(key, id),
            Err(error) => self.dial_failed(now, id, remote, LinkError::Io(error)),
        }
    }

    /// The link to a peer ended before it was up.
    pub(super) fn dial_failed(&mut self, now: Millis, id: NodeId, remote: SocketAddr, error: LinkError) {
        if matches!(error, LinkError::Replaced) {
            // This node closed the link itself.
            return self.redial_later(now, id, &error);
        }
        let has_cluster = self.identity.membership.is_some();
        let refused_secrets = self.peer_mut(id).attempts.refused_secrets;
        let has_next_secret =
            refused_secrets > 0 && self.identity.secrets.iter().nth(refused_secrets).is_some();
        if matches!(error, LinkError::Refused(_)) && has_next_secret {
            return self.peer_mut(id).dial_at(now);
        }
        let name = self.peer_mut(id).name.clone();
        // For a contact, refusals are recorded under the name that the configuration file has for its address.
        let listed_name = self.peer_mut(id).listed_name().to_owned();
        let configured = self.configured.iter().find(|other| contact_name(other) == listed_name);
        let configured_name = configured.map_or(&listed_name, |other| &other.name).clone();
        if error.is_permanent() {
            self.record_refusal(&configured_name, &error.to_string());
        } else if configured_name != listed_name {
            // The node that refused is gone.
            self.refusals.remove(&configured_name);
        }
        if !has_cluster && matches!(error, LinkError::Greeting(GreetingError::Protocol(_))) {
            self.events.push_back(PeerEvent::OtherVersion { name: name.clone() });
        }
        let reason = reason(&error, self.refusals.get(&name).map(String::as_str));
        let peer = self.peer_mut(id);
        peer.attempts.refused_secrets = 0;
        let has_timed_out = peer.addresses.handle_failure(now, peer.incoming.is_some());
        // In a cluster, a contact gets one attempt in each search.
        let is_search = peer.is_contact() && has_cluster;
        if is_search {
            peer.kind = PeerKind::SpentContact;
        }
        self.log_unreachable(
            now,
            id,
            &error,
            &format!("cannot reach {name} at {remote}: {reason}; retrying"),
        );
        if has_timed_out {
            self.search_for(now, id);
        }
        self.redial_later(now, id, &error);
    }

    /// Logs a failed attempt, unless the same trouble is in the log already. Its end is logged when a link comes up.
    fn log_unreachable(&mut self, now: Millis, id: NodeId, error: &LinkError, line: &str) {
        let has_cluster = self.identity.membership.is_some();
        let peer = self.peers.iter_mut().find(|peer| peer.id == id).expect("a link's peer is in the table");
        let should_warn = error.is_permanent() || peer.is_wanted() && now.0 >= PEER_OUTAGE_GRACE_MS;
        // The error for a host that is down varies, but a refusal has its own remedy.
        let trouble =
            (peer.name.clone(), if error.is_permanent() { error.to_string() } else { String::new() });
        if !should_warn || self.logged_troubles.contains(&trouble) {
            return;
        }

        // At a first start, the hosts of a list are started one after the other.
        let is_expected = peer.is_contact() && !has_cluster && error.is_port_closed();
        let level = if is_expected { log::Level::Info } else { log::Level::Warn };
        // Each search creates new contacts, so their own throttles would let every warning through.
        let is_search = peer.is_contact() && has_cluster;
        let warnings =
            if is_search { &mut self.unknown_sender_warnings } else { &mut peer.attempts.warnings };
        if warnings.permits(now) {
            log::log!(level, "{line}");
            if self.logged_troubles.len() < REFUSALS_REMEMBERED_MAX {
                self.logged_troubles.insert(trouble);
            }
        }
    }

    fn redial_later(&mut self, now: Millis, id: NodeId, error: &LinkError) {
        let peer = self.peers.iter_mut().find(|peer| peer.id == id).expect("a link's peer is in the table");
        let pause = if error.is_permanent() {
            PEER_REDIAL_MS_MAX
        } else {
            peer.attempts.failures += 1;
            redial_pause(peer.attempts.failures, self.redial_backoff_ms_max, &mut self.rng)
        };
        // A closed port shows that the host is up and the process is not, unless the process listened at the other address.
        let is_refused = !peer.addresses.is_current_unlikely() && error.is_port_closed();
        peer.outgoing = Outgoing::Waiting { until: now.after(pause), is_refused };
        self.report_if_lost(id);
    }

    // ---- when a link ends -----------------------------------------------------------------------

    /// The link to a peer ended after it was up.
    ///
    /// If the link was stable or timed out, the peer or the network has failed. A series of brief links has another cause:
    /// two processes that run with this node's identity keep replacing each other's link.
    pub(super) fn outgoing_closed(&mut self, now: Millis, id: NodeId, was_stable: bool, error: LinkError) {
        let Peer { name, attempts, membership, .. } = self.peer_mut(id);
        let is_silent = matches!(error, LinkError::Silent);
        if is_silent {
            attempts.silences.add(now);
        }
        let is_outage = was_stable || is_silent;
        if matches!(error, LinkError::Replaced) {
            // This node closed the link, and will open a new one.
            log::debug!("the link to {name} ended: {error}");
        } else if is_outage {
            // A new node closes its links to greet again. If its process has ended, `report_if_lost` says so.
            let is_new = membership.is_none_or(|it| it.listed == Index(0));
            let level = if is_new && !is_silent { log::Level::Debug } else { log::Level::Info };
            log::log!(level, "{name} is down: {error}");
            attempts.failures = 0;
            attempts.warnings.reset(now, PEER_OUTAGE_GRACE_MS);
        } else if attempts.brief_links >= BRIEF_LINKS_BEFORE_WARNING && attempts.warnings.permits(now) {
            log::warn!(
                "the link to {name} ended right after it came up: {error}; if this continues, check whether a second \
                 process runs with this node's identity, and stop it"
            );
        }
        attempts.brief_links = if is_outage { 0 } else { attempts.brief_links.saturating_add(1) };
        self.redial_later(now, id, &error);
    }

    /// A link from a peer ended after it was up.
    pub(super) fn incoming_closed(&mut self, now: Millis, key: Key, id: NodeId, error: LinkError) {
        // Drop its requests to join. If this node was slow to read them, the peer may have joined and been removed since.
        self.events.retain(|event| match event {
            PeerEvent::Message(it) => it.from != id || !matches!(it.message, Message::Join { .. }),
            _ => true,
        });
        let peer = self.peer_mut(id);
        if matches!(error, LinkError::Frame(_) | LinkError::RefusedHere(_)) {
            log::warn!("closed the link from {}: {error}", peer.name);
        } else {
            log::debug!("the link from {} ended: {error}", peer.name);
        }
        if peer.incoming != Some(key) {
            return;
        }
        peer.incoming = None;
        // If the peer's process has ended, the link to it is broken too. Check that now.
        match peer.outgoing {
            Outgoing::Waiting { .. } => peer.dial_at(now),
            // An idle link would not notice that the host is gone.
            Outgoing::Link(outgoing) if matches!(error, LinkError::Silent) => self.fail(now, outgoing, error),
            Outgoing::Link(outgoing) => self.mark_readable(outgoing),
        }
        self.report_if_lost(id);
    }

    /// Reports a lost peer (see the module's documentation), once for each link that was up.
    fn report_if_lost(&mut self, id: NodeId) {
        let peer = self.peer_mut(id);
        let is_refused = matches!(peer.outgoing, Outgoing::Waiting { is_refused: true, .. });
        if peer.attempts.was_up && is_refused && peer.incoming.is_none() {
            peer.attempts.was_up = false;
            log::info!("the process of {} has ended", peer.name);
            self.events.push_back(PeerEvent::Lost { peer: id });
        }
    }

    /// Closes both links with each selected peer. Peers that are wanted are redialled.
    fn replace_links(&mut self, now: Millis, is_selected: impl Fn(&&Peer) -> bool) {
        for id in self.peers.iter().filter(is_selected).map(|peer| peer.id).collect::<Vec<NodeId>>() {
            self.close_links(now, id, || LinkError::Replaced);
        }
    }

    /// Closes both links with a peer.
    fn close_links(&mut self, now: Millis, id: NodeId, reason: impl Fn() -> LinkError) {
        let Some(peer) = self.find_peer(id) else { return };
        for key in [peer.incoming, peer.outgoing_link()].into_iter().flatten() {
            self.fail(now, key, reason());
        }
    }
}

/// The name of the contact for the address of `node`.
fn contact_name(node: &Member) -> String {
    format!("{}:{}", node.address, node.keva_port)
}

/// The backoff after `failures` failed attempts in a row, in milliseconds. The first retry is immediate; then the pause
/// doubles up to `pause_max`. Random jitter shortens it by up to half, so that nodes do not dial at the same moment.
fn redial_pause(failures: u32, pause_max: u64, rng: &mut Rng) -> u64 {
    let Some(doublings) = failures.checked_sub(2) else { return 0 };
    let full = (PEER_REDIAL_MS_MIN << doublings.min(16)).min(pause_max);
    rng.range(full / 2, full + 1)
}

/// Why a peer cannot be reached. A peer may have several addresses and few attempts are logged, so a refusal at one
/// address is included even if the last attempt went to another.
fn reason(error: &LinkError, refusal: Option<&str>) -> String {
    match refusal.filter(|_| !error.is_permanent()) {
        Some(refusal) => format!("{error}; earlier: {refusal}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_whichever_address_was_tried_last() {
        let refused = LinkError::Refused("it is another cluster's".into());
        let refusal = refused.to_string();
        assert_eq!(reason(&refused, Some(&refusal)), refusal);
        assert!(reason(&LinkError::Timeout, Some(&refusal)).ends_with(&refusal));
        assert_eq!(reason(&LinkError::Timeout, None), LinkError::Timeout.to_string());
    }

    #[test]
    fn the_first_retry_is_immediate_and_pauses_double_up_to_the_limit() {
        let (mut rng, mut full) = (Rng::new(1), PEER_REDIAL_MS_MIN);
        assert_eq!(redial_pause(1, 300, &mut rng), 0);
        for failures in 2..50 {
            let pause = redial_pause(failures, 300, &mut rng);
            assert!((full / 2..=full).contains(&pause), "{pause} of {full}");
            full = (full * 2).min(300);
        }
        assert_eq!(full, 300);
    }
}
