//! Finding and dialling other nodes: which peers are in the table, when they are dialled, and what follows
//! when a link ends.
//!
//! # Which peers are in the table
//!
//! | event | effect on the table (see [`PeerKind`]) | where |
//! |---|---|---|
//! | the node starts | configured nodes become members, addresses to join become contacts | [`Peers::new`] |
//! | the membership changes | its nodes become members, other named peers guests | [`Peers::set_members`] |
//! | an unknown node dials this one | it becomes a guest and is dialled back | `admit`, `call_back` |
//! | a contact answers | it becomes a member; it is spent if the node is in the table | `handle_welcome` |
//! | a contact's name has several hosts | each address becomes a contact | `split_contact` |
//! | a contact fails | it is spent if this node has a cluster; otherwise it is redialled | `dial_failed` |
//! | a peer cannot be found | configured nodes that are not in the table become contacts | `add_contacts` |
//! | a peer's host is silent | the same at once, if `--join` has names | `search_by_names` |
//! | a guest or spent contact has no link | it is removed | [`Peers::handle_deadline`] |
//!
//! A guest is dialled back because it may want to join, or may have joined while this node was down. A peer
//! from the configuration file has a placeholder ID until its first greeting (`assign_id`). The changes that
//! follow from the membership or from a greeting are in `admission.rs`.
//!
//! # When and where a peer is dialled
//!
//! A new peer is dialled at once. After a failure it is redialled with exponential backoff (`redial_pause`), or after
//! the longest pause if one node refused the other. A hello from the peer ends the pause. Each peer has up to three
//! addresses, which are tried in order: see [`Addresses`](super::addresses::Addresses). Once connected, `handshake.rs`
//! takes over.
//!
//! # When a peer is lost
//!
//! The operating system closes the sockets of a process that ends. A peer is therefore *lost* (gone, not just
//! slow) when the link to it broke, its host refuses a new connection, and no link from it is left. This
//! takes milliseconds, so followers can replace a dead leader without waiting for their election timeout.

use std::net::{IpAddr, SocketAddr};

use crate::common::limits::{
    ADDRESS_TIMEOUT_MS, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN, REFUSALS_REMEMBERED_MAX,
};
use crate::common::util::rng::Rng;
use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::peer::greeting::GreetingError;
use crate::node::peer::link::{Direction, LinkError};
use crate::node::peer::peer::{Outgoing, Peer, PeerKind, has_joined, is_contact_name};
use crate::node::peer::peers::{PeerEvent, Peers};
use crate::node::raft::members::Member;
use crate::node::raft::message::Message;
use crate::node::raft::types::NodeId;

/// Polling interval for the result of a name lookup, in milliseconds.
pub(crate) const RESOLVE_LOOK_MS: u64 = 10;
/// No warning is logged for a peer that is back within this many milliseconds, as after a restart.
pub(crate) const PEER_OUTAGE_GRACE_MS: u64 = 2_000;
/// A node logs a warning after this many consecutive links to a peer closed right after opening. A few do so
/// during bootstrap, because nodes repeat the handshake when they become members.
pub(crate) const BRIEF_LINKS_BEFORE_WARNING: u32 = 5;
/// Milliseconds between two checks for configured nodes that are missing from the table of peers. The pause saves a
/// busy node from checking in every turn.
const COMPARISON_PAUSE_MS: u64 = 100;

impl Peers {
    // ---- searching ------------------------------------------------------------------------------

    /// Starts a search for the unreachable peer `id` at the configured addresses. A new node skips this for a host of
    /// its `--join` list that has never answered. That host has no other address, and a search would only replace the
    /// working links.
    fn search_for(&mut self, now: Millis, id: NodeId) {
        let is_waiting = self.identity.membership.is_none() && self.identity.claim.is_some();
        if is_waiting && self.peer_mut(id).is_contact() {
            return;
        }
        self.add_contacts(now);
    }

    /// Searches for an unreachable peer at once, by the host names of `--join`. If both this node and the peer have new
    /// IP addresses, only a name still leads to the peer. The usual search would begin only after
    /// [`ADDRESS_TIMEOUT_MS`], and clients would lose their locks in that time.
    fn search_by_names(&mut self, now: Millis) {
        let is_name =
            |other: &Member| is_contact_name(&other.name) && other.address.parse::<IpAddr>().is_err();
        if self.identity.membership.is_some() && self.configured.iter().any(is_name) {
            self.next_search_at = now;
            self.add_contacts(now);
        }
    }

    /// Starts dialling each configured node or address that is not in the table of peers, at most once in
    /// [`ADDRESS_TIMEOUT_MS`]. A member that has moved may be at one of them, or the node there may know its address.
    fn add_contacts(&mut self, now: Millis) {
        if now < self.next_search_at {
            return;
        }
        self.next_search_at = now.after(ADDRESS_TIMEOUT_MS);

        let unknown: Vec<&Member> = self.configured.iter().filter(|other| !self.is_in_table(other)).collect();
        for other in unknown {
            let member = Member { name: contact_name(other), ..other.clone() };
            let mut contact = self.new_peer(&member);
            contact.addresses.current().mute_first_lookup();
            self.peers.push(contact);
        }
    }

    /// Whether a peer has the ID or the name of this configured node.
    fn is_in_table(&self, configured: &Member) -> bool {
        self.peers.iter().any(|peer| peer.id == configured.id || peer.name == configured.name)
    }

    fn search_for_unmatched(&mut self, now: Millis) {
        if now < self.next_comparison_at || self.identity.membership.is_none() {
            return;
        }

        self.next_comparison_at = now.after(COMPARISON_PAUSE_MS);
        if self.has_unmatched_configured() {
            self.add_contacts(now);
        }
    }

    /// Whether some configured nodes or addresses do not seem to be members. `keva recover` may have made a separate
    /// cluster of them.
    fn has_unmatched_configured(&self) -> bool {
        let address_count = self.configured.iter().filter(|other| is_contact_name(&other.name)).count();
        if address_count > self.peers.len() + 1 {
            return true;
        }

        let mut named = self.configured.iter().filter(|other| !is_contact_name(&other.name));
        named.any(|other| self.peers.iter().all(|peer| peer.name != other.name))
    }

    // ---- dialling -------------------------------------------------------------------------------

    /// When [`Peers::handle_deadline`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        let dials = self.peers.iter().filter_map(|peer| match peer.outgoing {
            Outgoing::Waiting { until, .. } => Some(until),
            Outgoing::Link(_) => None,
        });
        let timeouts = self.links.iter().filter_map(|(_, link)| link.deadline()).map(|(at, _)| at);
        dials.chain(timeouts).chain(self.probes.iter().map(|probe| probe.until)).min()
    }

    /// Removes unwanted peers, adds contacts, closes links that did not come up in time, and dials the peers
    /// that are due.
    pub fn handle_deadline(&mut self, now: Millis) {
        // Peers are removed only here, never while one is being processed.
        self.remove_unwanted(now);

        // A joining node needs a node to ask, and the membership that it has may be older than all running
        // nodes. A name that has led only to this node may have further hosts by now.
        if self.peers.is_empty() && !has_joined(self.identity.membership) {
            self.add_contacts(now);
        }
        self.expire_probes(now);
        self.expire_related_nodes(now);
        self.expire_foreign_calls(now);
        self.search_for_unmatched(now);

        while let Some((key, error)) = self.overdue_link(now) {
            self.fail(now, key, error);
        }

        for index in 0..self.peers.len() {
            if let Outgoing::Waiting { until, .. } = self.peers[index].outgoing
                && until <= now
            {
                self.dial(now, index);
            }
        }
    }

    fn overdue_link(&self, now: Millis) -> Option<(Key, LinkError)> {
        for (key, link) in self.links.iter() {
            if let Some((at, error)) = link.deadline()
                && at <= now
            {
                return Some((key, error));
            }
        }
        None
    }

    /// Removes the peers that are no longer redialled and have no link left.
    fn remove_unwanted(&mut self, now: Millis) {
        if !self.peers.iter().any(Peer::is_removable) {
            return;
        }

        let removes_guest = self.peers.iter().any(|peer| peer.kind == PeerKind::Guest && peer.is_removable());
        self.peers.retain(|peer| !peer.is_removable());
        if !removes_guest {
            return;
        }

        // An earlier process of the removed node may still answer on a link to a contact. Nothing is left to
        // compare it with, so it would be taken for the current process.
        let contacts = self.peers.iter().filter(|peer| peer.is_contact());
        let links: Vec<Key> = contacts.filter_map(Peer::outgoing_link).collect();
        for key in links {
            self.fail(now, key, LinkError::Replaced);
        }
    }

    pub(super) fn dial(&mut self, now: Millis, index: usize) {
        let peer = &mut self.peers[index];
        let id = peer.id;
        let is_resolving = peer.addresses.current().poll_lookup(now);
        if is_resolving {
            return peer.dial_at(now.after(RESOLVE_LOOK_MS));
        }
        let was_split = self.split_contact(now, index);
        if was_split {
            return;
        }

        let peer = &mut self.peers[index];
        let Some(remote) = peer.addresses.current().current() else {
            if peer.is_contact() && self.identity.membership.is_some() {
                peer.kind = PeerKind::SpentContact;
            }
            peer.dial_at(now.after(PEER_REDIAL_MS_MAX));
            // The name does not resolve on this host, but the peer may have another address.
            let has_timed_out = peer.addresses.handle_failure(now, peer.incoming.is_some());
            if has_timed_out {
                self.search_for(now, id);
            }
            return;
        };

        peer.addresses.current().begin_attempt(now);
        log::debug!("dialling {} at {remote}", peer.name);
        let socket = self.network.connect(remote);
        let added = socket.and_then(|socket| self.add_link(now, socket, remote, Direction::Outgoing(id)));
        match added {
            Ok(key) => self.start_handshake(key, id),
            Err(error) => self.dial_failed(now, id, remote, LinkError::Io(error)),
        }
    }

    /// Handles a link to a peer that ended before it was up.
    pub(super) fn dial_failed(&mut self, now: Millis, id: NodeId, remote: SocketAddr, error: LinkError) {
        if matches!(error, LinkError::Replaced) {
            // This node closed the link itself.
            return self.redial_later(now, id, &error);
        }

        let refused_secrets = self.peer_mut(id).attempts.refused_secrets;
        let has_next_secret =
            refused_secrets > 0 && self.identity.secrets.iter().nth(refused_secrets).is_some();
        if matches!(error, LinkError::Refused(_)) && has_next_secret {
            return self.peer_mut(id).dial_at(now);
        }

        let name = self.peer_mut(id).name.clone();
        self.update_refusal(id, &error);
        let has_cluster = self.identity.membership.is_some();
        if !has_cluster && matches!(error, LinkError::Greeting(GreetingError::Protocol(_))) {
            self.events.push_back(PeerEvent::OtherVersion { name: name.clone() });
        }

        let peer = self.peer_mut(id);
        peer.attempts.refused_secrets = 0;
        let has_timed_out = peer.addresses.handle_failure(now, peer.incoming.is_some());
        // In a cluster, a contact gets one attempt in each search.
        let is_search = peer.is_contact() && has_cluster;
        if is_search {
            peer.kind = PeerKind::SpentContact;
        }

        let may_have_moved = !peer.is_contact() && !error.is_port_closed() && !error.is_permanent();
        // The name may change later than the address, so the search is repeated, less and less often.
        if may_have_moved && peer.attempts.failures.is_power_of_two() {
            self.search_by_names(now);
        }

        let refusal = self.refusals.get(&name).map(String::as_str);
        let reason = reason(&error, refusal);
        let line = format!("cannot reach {name} at {remote}: {reason}; retrying");
        self.log_unreachable(now, id, &error, &line);
        if has_timed_out {
            self.search_for(now, id);
        }
        self.redial_later(now, id, &error);
    }

    /// Records the reason if an attempt to dial a peer has ended in a refusal. If a search at a configured node's
    /// address fails in another way, that node is gone, and its earlier refusal is forgotten.
    fn update_refusal(&mut self, id: NodeId, error: &LinkError) {
        // For a contact, refusals are recorded under the name that the configuration file has for its
        // address.
        let listed_name = self.peer_mut(id).listed_name().to_owned();
        let configured_name = match self.configured.iter().find(|other| contact_name(other) == listed_name) {
            Some(configured) => configured.name.clone(),
            None => listed_name.clone(),
        };

        if error.is_permanent() {
            self.record_refusal(&configured_name, &error.to_string());
        } else if configured_name != listed_name {
            // The node that refused is gone.
            self.refusals.remove(&configured_name);
        }
    }

    /// Logs a failed attempt to dial a peer, unless the same problem was logged already. The recovery is logged when a
    /// link comes up.
    fn log_unreachable(&mut self, now: Millis, id: NodeId, error: &LinkError, line: &str) {
        let has_cluster = self.identity.membership.is_some();
        let peer = self.peers.iter_mut().find(|peer| peer.id == id).expect("a link's peer is in the table");
        let is_overdue = peer.is_wanted() && now.0 >= PEER_OUTAGE_GRACE_MS;
        let should_warn = error.is_permanent() || is_overdue;
        // The error for a host that is down varies, but a refusal has its own remedy.
        let refusal = if error.is_permanent() { error.to_string() } else { String::new() };
        let trouble = (peer.name.clone(), refusal);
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
        let is_permitted = warnings.permits(now);
        if !is_permitted {
            return;
        }

        log::log!(level, "{line}");
        if self.logged_troubles.len() < REFUSALS_REMEMBERED_MAX {
            self.logged_troubles.insert(trouble);
        }
    }

    fn redial_later(&mut self, now: Millis, id: NodeId, error: &LinkError) {
        let peer = self.peers.iter_mut().find(|peer| peer.id == id).expect("a link's peer is in the table");
        let mut pause = PEER_REDIAL_MS_MAX;
        if !error.is_permanent() {
            peer.attempts.failures += 1;
            pause = redial_pause(peer.attempts.failures, self.redial_backoff_ms_max, &mut self.rng);
        }

        // A closed port shows that the host is up and the process is not, unless the process listened at the
        // other address.
        let is_refused = !peer.addresses.is_current_unlikely() && error.is_port_closed();
        peer.outgoing = Outgoing::Waiting { until: now.after(pause), is_refused };
        self.report_if_lost(id);
    }

    // ---- when a link ends -----------------------------------------------------------------------

    /// Handles a link to a peer that ended after it was up.
    ///
    /// If the link was stable or timed out, the peer or the network has failed. A series of brief links has
    /// another cause: two processes that run with this node's identity keep replacing each other's link.
    pub(super) fn outgoing_closed(&mut self, now: Millis, id: NodeId, was_stable: bool, error: LinkError) {
        let Peer { name, attempts, membership, link_lost_at, .. } = self.peer_mut(id);
        *link_lost_at = Some(now);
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
            let is_new = !has_joined(*membership);
            let level = if is_new && !is_silent { log::Level::Debug } else { log::Level::Info };
            log::log!(level, "{name} is down: {error}");
            attempts.failures = 0;
            attempts.warnings.reset(now, PEER_OUTAGE_GRACE_MS);
        } else if attempts.brief_links >= BRIEF_LINKS_BEFORE_WARNING {
            let is_permitted = attempts.warnings.permits(now);
            if is_permitted {
                log::warn!(
                    "the link to {name} ended right after it came up: {error}; if this continues, check \
                     whether a second process runs with this node's identity, and stop it"
                );
            }
        }

        attempts.brief_links = if is_outage { 0 } else { attempts.brief_links.saturating_add(1) };
        self.redial_later(now, id, &error);
    }

    /// Handles a link from a peer that ended after it was up.
    pub(super) fn incoming_closed(&mut self, now: Millis, key: Key, id: NodeId, error: LinkError) {
        // Drop its requests to join. If this node was slow to read them, the peer may have joined and been
        // removed since.
        self.events.retain(|event| match event {
            PeerEvent::Message(envelope) => {
                let is_its_join = envelope.from == id && matches!(envelope.message, Message::Join { .. });
                !is_its_join
            }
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

    /// Reports that a peer's process has ended, if its host refuses new connections and no link from it is left. This
    /// is reported once for each link that was up.
    fn report_if_lost(&mut self, id: NodeId) {
        let peer = self.peer_mut(id);
        let is_refused = matches!(peer.outgoing, Outgoing::Waiting { is_refused: true, .. });
        if peer.attempts.was_up && is_refused && peer.incoming.is_none() {
            peer.attempts.was_up = false;
            log::info!("the process of {} has ended", peer.name);
            self.events.push_back(PeerEvent::Lost { peer: id });
        }
    }
}

/// The name, `host:port`, under which the address of `node` is dialled until a node answers there.
fn contact_name(node: &Member) -> String {
    format!("{}:{}", node.address, node.keva_port)
}

/// The backoff after `failures` failed attempts in a row, in milliseconds. The first retry is immediate; then
/// the pause doubles up to `pause_max`. Random jitter shortens it by up to half, so that nodes do not dial at
/// the same moment.
fn redial_pause(failures: u32, pause_max: u64, rng: &mut Rng) -> u64 {
    let Some(doublings) = failures.checked_sub(2) else { return 0 };
    let doubled = PEER_REDIAL_MS_MIN << doublings.min(16);
    let full = doubled.min(pause_max);
    rng.range(full / 2, full + 1)
}

/// Why a peer cannot be reached. A peer may have several addresses and few attempts are logged, so a refusal
/// at one address is included even if the last attempt went to another.
fn reason(error: &LinkError, refusal: Option<&str>) -> String {
    match refusal {
        Some(refusal) if !error.is_permanent() => format!("{error}; earlier: {refusal}"),
        _ => error.to_string(),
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
        let mut rng = Rng::new(1);
        let mut full = PEER_REDIAL_MS_MIN;
        assert_eq!(redial_pause(1, 300, &mut rng), 0);
        for failures in 2..50 {
            let pause = redial_pause(failures, 300, &mut rng);
            assert!((full / 2..=full).contains(&pause), "{pause} of {full}");
            full = (full * 2).min(300);
        }
        assert_eq!(full, 300);
    }
}
