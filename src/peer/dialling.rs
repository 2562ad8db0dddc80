//! Dialling peers, and what follows when links end.

use std::io::ErrorKind;
use std::net::SocketAddr;

use crate::limits::{
    BRIEF_LINKS_TOLD, PEER_OUTAGE_GRACE_MS, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN, RESOLVE_LOOK_MS,
};
use crate::net::slab::Key;
use crate::peer::greeting::{Greeting, GreetingError};
use crate::peer::link::{Direction, Link, LinkError};
use crate::peer::peer::Outgoing;
use crate::peer::peers::{PeerEvent, Peers, contact_name};
use crate::raft::members::Member;
use crate::raft::message::Message;
use crate::raft::types::{Index, NodeId};
use crate::util::rng::Rng;
use crate::util::time::Millis;

impl Peers {
    /// When [`Peers::handle_deadline`] wants to be called.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        let dials = self.peers.iter().filter_map(|peer| match peer.outgoing {
            Outgoing::Waiting { until, .. } => Some(until),
            Outgoing::Link(_) => None,
        });
        let links = self.links.iter().filter_map(|(_, link)| link.deadline());
        dials.chain(links.map(|(at, _)| at)).min()
    }

    /// Ends links that did not come about in time, and dials peers whose time has come.
    pub fn handle_deadline(&mut self, now: Millis) {
        // Here only, so that nobody is gone while something is done about him.
        let forgets_somebody = self.peers.iter().any(|peer| peer.is_gone() && !peer.is_contact());
        self.peers.retain(|peer| !peer.is_gone());
        if forgets_somebody {
            self.give_up_contacts(now);
        }
        // Who is no member yet needs somebody to ask, and the list that it has may be older than all who are there.
        if self.peers.is_empty() && self.identity.membership.is_some_and(|it| it.listed == Index(0)) {
            self.seek(now);
        }
        self.look_for_relatives(now);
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

    /// Somebody was forgotten. A link that was dialled before may still be greeted by an earlier process of his, which would
    /// pass for the present one.
    fn give_up_contacts(&mut self, now: Millis) {
        let contacts = self.peers.iter().filter(|peer| peer.is_contact());
        let links = contacts.filter_map(|peer| match peer.outgoing {
            Outgoing::Link(key) => Some(key),
            Outgoing::Waiting { .. } => None,
        });
        for key in links.collect::<Vec<Key>>() {
            self.fail(now, key, LinkError::Replaced);
        }
    }

    pub(super) fn dial(&mut self, now: Millis, index: usize) {
        let peer = &mut self.peers[index];
        let id = peer.id;
        if peer.place().is_looking_up(now) {
            peer.dial_at(now.after(RESOLVE_LOOK_MS));
            return;
        }
        let Some(remote) = peer.place().current() else {
            peer.is_guest |= peer.is_contact() && self.identity.membership.is_some();
            peer.dial_at(now.after(PEER_REDIAL_MS_MAX));
            // This host does not know the name, but the peer may have been seen elsewhere.
            if peer.handle_failure(now) {
                self.seek(now);
            }
            return;
        };
        peer.place().begin(now);
        log::debug!("dialling {} at {remote}", peer.name);
        match self.connect(now, id, remote) {
            Ok(key) => self.peer_mut(id).outgoing = Outgoing::Link(key),
            Err(error) => self.handle_outgoing_failed(now, id, remote, LinkError::Io(error)),
        }
    }

    fn connect(&mut self, now: Millis, id: NodeId, remote: SocketAddr) -> std::io::Result<Key> {
        let socket = self.network.connect(remote)?;
        let key = self.insert(now, socket, remote, Direction::Outgoing(id))?;
        self.open_link(key, id);
        Ok(key)
    }

    /// The link to a peer stood and ended. `is_settled`, or silence, tells a failure of the peer or the network from a link that
    /// comes and goes: when two processes run with this node's identity, each takes the other's place again and again.
    pub(super) fn handle_standing_over(
        &mut self,
        now: Millis,
        id: NodeId,
        is_settled: bool,
        error: LinkError,
    ) {
        let (is_silent, peer) = (matches!(error, LinkError::Silent), self.peer_mut(id));
        if is_silent {
            peer.silences.add(now);
        }
        let is_settled = is_settled || is_silent;
        if matches!(error, LinkError::Replaced) {
            // This node ended it, and will have another one.
            log::debug!("the link to {} ended: {error}", peer.name);
        } else if is_settled {
            log::info!("{} is down: {error}", peer.name);
            peer.failures = 0;
            peer.warnings.reset(now, PEER_OUTAGE_GRACE_MS);
        } else if peer.brief_links >= BRIEF_LINKS_TOLD && peer.warnings.permits(now) {
            log::warn!(
                "the link to {} ended as soon as it stood: {error}; if that goes on, see whether a second process runs \
                 with this node's identity, and stop it",
                peer.name
            );
        }
        peer.brief_links = if is_settled { 0 } else { peer.brief_links.saturating_add(1) };
        self.redial_later(now, id, &error);
    }

    /// The link to a peer did not come about.
    pub(super) fn handle_outgoing_failed(
        &mut self,
        now: Millis,
        id: NodeId,
        remote: SocketAddr,
        error: LinkError,
    ) {
        if matches!(error, LinkError::Replaced) {
            // This node gave it up itself.
            return self.redial_later(now, id, &error);
        }
        let has_cluster = self.identity.membership.is_some();
        let refused_secrets = self.peer_mut(id).refused_secrets;
        if matches!(error, LinkError::Refused(_))
            && refused_secrets > 0
            && self.identity.secrets.iter().nth(refused_secrets).is_some()
        {
            return self.peer_mut(id).dial_at(now);
        }
        let name = self.peer_mut(id).name.clone();
        let told = self.told_name(&name);
        if error.is_lasting() {
            self.note_refusal(&told, &error.to_string());
        } else if told != name {
            // The other node is gone.
            self.backoff.remove(&told);
        }
        if !has_cluster && matches!(error, LinkError::Greeting(GreetingError::Protocol(_))) {
            self.events.push_back(PeerEvent::OtherVersion { name: name.clone() });
        }
        let reason = reason(&error, self.backoff.get(&name).map(String::as_str));
        let peer = self.peer_mut(id);
        peer.refused_secrets = 0;
        let is_lost = peer.handle_failure(now);
        // Where a member may be is tried once, and then again after a while.
        let is_search = peer.is_contact() && has_cluster;
        peer.is_guest |= is_search;
        let is_news = error.is_lasting() || !peer.is_guest && now.0 >= PEER_OUTAGE_GRACE_MS;
        // Each search is made for a new one.
        let warnings = if is_search { &mut self.stranger_warnings } else { &mut self.peer_mut(id).warnings };
        if is_news && warnings.permits(now) {
            log::warn!("cannot reach {name} at {remote}: {reason}; trying on");
        }
        if is_lost {
            self.seek(now);
        }
        self.redial_later(now, id, &error);
    }

    /// What this node's file calls the node that is looked for at an address.
    fn told_name(&self, name: &str) -> String {
        let is_it = |other: &&Member| contact_name(other) == name;
        self.others.iter().find(is_it).map_or(name, |other| &other.name).to_owned()
    }

    fn redial_later(&mut self, now: Millis, id: NodeId, error: &LinkError) {
        let peer = self.peers.iter_mut().find(|peer| peer.id == id).expect("whoever has a link is known");
        let pause = if error.is_lasting() {
            PEER_REDIAL_MS_MAX
        } else {
            peer.failures += 1;
            redial_pause(peer.failures, self.redial_pause_max, &mut self.rng)
        };
        // The port is closed: on a host that is up, the process is not running. Unless it listened elsewhere.
        let is_refused = !peer.is_address_unlikely()
            && matches!(error, LinkError::Io(error) if error.kind() == ErrorKind::ConnectionRefused);
        peer.outgoing = Outgoing::Waiting { until: now.after(pause), is_refused };
        self.after_link(id);
    }

    /// A link from a peer ended.
    pub(super) fn handle_incoming_over(&mut self, now: Millis, key: Key, id: NodeId, error: LinkError) {
        // Where this node was long in reading it, who asked may have joined since, and been removed.
        self.events.retain(|event| match event {
            PeerEvent::Message(it) => it.from != id || !matches!(it.message, Message::Join { .. }),
            _ => true,
        });
        let peer = self.peer_mut(id);
        if matches!(error, LinkError::Frame(_) | LinkError::Unwanted(_)) {
            log::warn!("closed the link from {}: {error}", peer.name);
        } else {
            log::debug!("the link from {} ended: {error}", peer.name);
        }
        if peer.incoming != Some(key) {
            return;
        }
        peer.incoming = None;
        // The link to it has broken too if its process ended. Look now.
        match peer.outgoing {
            Outgoing::Waiting { .. } => peer.dial_at(now),
            // Nothing is sent there that would show it.
            Outgoing::Link(outgoing) if matches!(error, LinkError::Silent) => self.fail(now, outgoing, error),
            Outgoing::Link(outgoing) => self.mark_readable(outgoing),
        }
        self.after_link(id);
    }

    /// A connection ended before its greeting. The other side is told why, as far as the socket takes it.
    pub(super) fn refuse_stranger(&mut self, now: Millis, mut link: Link, error: &LinkError) {
        let remote = link.remote;
        if !error.is_lasting() {
            log::debug!("a connection from {remote} ended before its greeting: {error}");
            return;
        }
        match error {
            LinkError::Refused(_) => {}
            LinkError::Greeting(GreetingError::NotKeva) => self.explain_port(&mut link),
            _ => Greeting::Refusal(error.to_string()).encode(link.output.tail()),
        }
        if let Err(error) = link.flush() {
            log::debug!("cannot tell {remote} why it is refused: {error}");
        }
        if self.stranger_warnings.permits(now) {
            log::warn!("refused a connection from {remote} to keva_port: {error}");
        }
    }

    /// A link with a peer has ended. See the module's documentation on what makes a peer lost: told once per link that
    /// stood.
    fn after_link(&mut self, id: NodeId) {
        let peer = self.peer_mut(id);
        let is_refused = matches!(peer.outgoing, Outgoing::Waiting { is_refused: true, .. });
        if peer.was_up && is_refused && peer.incoming.is_none() {
            peer.was_up = false;
            log::info!("the process of {} has ended", peer.name);
            self.events.push_back(PeerEvent::Lost { peer: id });
        }
    }
}

/// The pause before the next attempt to reach a peer, in milliseconds, after so many failures in a row: the first attempt
/// comes at once, the next ones after pauses that double, up to a bound. Pauses are shortened by a random part so that nodes
/// do not dial in step.
fn redial_pause(failures: u32, pause_max: u64, rng: &mut Rng) -> u64 {
    let Some(doublings) = failures.checked_sub(2) else { return 0 };
    let full = (PEER_REDIAL_MS_MIN << doublings.min(16)).min(pause_max);
    rng.range(full / 2, full + 1)
}

/// Why a peer cannot be reached. A peer is tried at several addresses, and few attempts are told: so that it refuses this
/// node at one of them is said whichever was tried last.
fn reason(error: &LinkError, refusal: Option<&str>) -> String {
    match refusal.filter(|_| !error.is_lasting()) {
        Some(refusal) => format!("{error}; before that: {refusal}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_whichever_address_was_tried_last() {
        let refused = LinkError::Refused("it is another cluster's".into());
        let refusal = refused.to_string();
        assert_eq!(reason(&refused, Some(&refusal)), refusal);
        assert!(reason(&LinkError::Timeout, Some(&refusal)).ends_with(&refusal));
        assert_eq!(reason(&LinkError::Timeout, None), LinkError::Timeout.to_string());
    }

    #[test]
    fn the_first_attempt_is_at_once_and_pauses_double_to_the_bound() {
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
