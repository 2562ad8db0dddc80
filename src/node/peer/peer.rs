//! What this node knows about one other node, and about the links between the two.

use std::net::SocketAddr;

use crate::common::limits::{PEER_SILENCE_FACTOR_MAX, PEER_SILENCE_MS_MAX};
use crate::common::util::time::Millis;
use crate::node::net::slab::Key;
use crate::node::net::throttle::Throttle;
use crate::node::peer::addresses::Addresses;
use crate::node::peer::greeting::FileFaults;
use crate::node::raft::members::{Member, Membership};
use crate::node::raft::types::{Incarnation, Index, NodeId, ProcessId};

/// Two link timeouts of a peer count as a series if they are less than this many milliseconds apart.
pub(crate) const PEER_SILENCES_APART_MS_MAX: u64 = 20_000;

/// Why this node keeps track of a peer. `discovery.rs` describes how the kind changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerKind {
    /// A member of the cluster, which is always redialled. Nodes of the configuration file, and nodes that have
    /// answered at an address to join, also count as members until the cluster's membership says otherwise.
    Member,
    /// A node that is not a member, as far as this node knows. It is removed when it has no link left.
    Guest,
    /// Only an address to try: the node behind it is not known yet.
    Contact,
    /// An address to try that is not worth another attempt. It is removed when it has no link left.
    SpentContact,
}

impl PeerKind {
    fn of(name: &str, is_wanted: bool) -> PeerKind {
        if is_contact_name(name) {
            if is_wanted { PeerKind::Contact } else { PeerKind::SpentContact }
        } else if is_wanted {
            PeerKind::Member
        } else {
            PeerKind::Guest
        }
    }
}

/// Whether the name is that of a contact: an address whose node is not known yet. A contact is named `host:port`. The
/// name of a node cannot contain a colon.
pub(super) fn is_contact_name(name: &str) -> bool {
    name.contains(':')
}

/// Whether the node that reports this membership has joined its cluster: a committed configuration has listed it.
pub(super) fn has_joined(membership: Option<Membership>) -> bool {
    membership.is_some_and(|membership| membership.listed > Index(0))
}

/// One other node.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) kind: PeerKind,
    /// The node's ID, or a random placeholder while `is_id_known` is false.
    pub(super) id: NodeId,
    pub(super) is_id_known: bool,
    /// The node's name, or `host:port` for a contact. Change it with [`Peer::set_name`], which keeps `kind` consistent.
    pub(super) name: String,
    pub(super) addresses: Addresses,
    /// If this contact is one of several addresses of a host name: the name of the contact that it was split from.
    pub(super) split_from: Option<String>,
    /// The addresses that are dialled separately in place of this entry, if its host name resolves to several hosts.
    pub(super) split_into: Vec<SocketAddr>,
    pub(super) outgoing: Outgoing,
    /// The link from the peer, once its hello is accepted.
    pub(super) incoming: Option<Key>,
    pub(super) attempts: Attempts,
    /// The peer's cluster, from its last greeting.
    pub(super) membership: Option<Membership>,
    /// The peer's process, from its last greeting.
    pub(super) process_id: Option<ProcessId>,
    /// The peer's latest process that has passed the check for clones, because the process before it no longer
    /// answered.
    pub(super) successor: Option<ProcessId>,
    /// What has happened to the peer's files, from its last greeting.
    pub(super) file_faults: FileFaults,
    /// The peer's program version, from its last greeting.
    pub(super) version: Option<String>,
    /// The peer's latest incarnation according to the log or to other nodes.
    pub(super) reported_incarnation: Incarnation,
    /// When the last greeting or message arrived from the peer.
    pub(super) last_contact: Option<Millis>,
    /// When the last link to the peer that was up has ended.
    pub(super) link_lost_at: Option<Millis>,
}

impl Peer {
    /// A member or contact, to be dialled at once. `configured` is its entry in the configuration file, or
    /// else `member`.
    pub(super) fn new(member: &Member, configured: &Member) -> Peer {
        let mut addresses = Addresses::new(&configured.address, configured.keva_port);
        addresses.add_reported(&member.address, member.keva_port);
        Peer {
            kind: PeerKind::of(&member.name, true),
            id: member.id,
            is_id_known: member.is_met(),
            name: member.name.clone(),
            addresses,
            split_from: None,
            split_into: Vec::new(),
            outgoing: Outgoing::Waiting { until: Millis(0), is_refused: false },
            incoming: None,
            attempts: Attempts::default(),
            membership: None,
            process_id: None,
            successor: None,
            file_faults: FileFaults::default(),
            version: None,
            reported_incarnation: member.process_id.incarnation,
            last_contact: None,
            link_lost_at: None,
        }
    }

    pub(super) fn is_contact(&self) -> bool {
        matches!(self.kind, PeerKind::Contact | PeerKind::SpentContact)
    }

    /// The name under which the settings list this peer, if they do.
    pub(super) fn listed_name(&self) -> &str {
        match &self.split_from {
            Some(name) if self.is_contact() => name,
            _ => &self.name,
        }
    }

    /// Whether the peer is kept and redialled when it has no link.
    pub(super) fn is_wanted(&self) -> bool {
        matches!(self.kind, PeerKind::Member | PeerKind::Contact)
    }

    /// Sets whether the peer is kept and redialled when it has no link. That switches its kind between `Member` and
    /// `Guest`, or between `Contact` and `SpentContact`.
    pub(super) fn set_wanted(&mut self, is_wanted: bool) {
        self.kind = PeerKind::of(&self.name, is_wanted);
    }

    /// Renames the peer. When a node's name replaces a bare address, the kind changes from `Contact` to `Member`, or
    /// from `SpentContact` to `Guest`.
    pub(super) fn set_name(&mut self, name: &str) {
        self.kind = PeerKind::of(name, self.is_wanted());
        self.name = name.to_owned();
    }

    /// Whether this node keeps dialling the peer, but has no incoming link from it.
    pub(super) fn is_missing(&self) -> bool {
        self.is_wanted() && self.incoming.is_none()
    }

    /// Whether this node can drop the peer: it is no longer redialled, and has no link left.
    pub(super) fn is_removable(&self) -> bool {
        !self.is_wanted() && self.incoming.is_none() && self.outgoing_link().is_none()
    }

    /// The link to the peer, whether it is up or still being established.
    pub(super) fn outgoing_link(&self) -> Option<Key> {
        if let Outgoing::Link(key) = self.outgoing { Some(key) } else { None }
    }

    /// Adopts the peer's name and address as the log or another node reports them, unless a later start of the peer is
    /// already known.
    pub(super) fn update_from(&mut self, member: &Member) {
        let incarnation = member.process_id.incarnation;
        let is_later_reported = self.reported_incarnation > incarnation;
        let has_later_greeted = self.process_id.is_some_and(|known| known.incarnation > incarnation);
        if is_later_reported || has_later_greeted {
            return;
        }

        self.reported_incarnation = incarnation;
        // Heartbeats do not carry names.
        if !member.name.is_empty() {
            self.set_name(&member.name);
        }
        self.addresses.add_reported(&member.address, member.keva_port);
    }

    /// Schedules the next attempt to dial the peer for `until`.
    pub(super) fn dial_at(&mut self, until: Millis) {
        let is_refused = matches!(self.outgoing, Outgoing::Waiting { is_refused: true, .. });
        self.outgoing = Outgoing::Waiting { until, is_refused };
    }
}

/// The state of the link to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outgoing {
    /// The peer is dialled at `until`. `is_refused`: its host refused the last TCP connection.
    Waiting { until: Millis, is_refused: bool },
    /// The link is being established, or is up.
    Link(Key),
}

/// How recent links to a peer went. This decides the backoff, the timeouts and what is logged.
#[derive(Default, Debug)]
pub(super) struct Attempts {
    /// Failed attempts since the last stable link, or since a hello from the peer restarted the dialling.
    pub(super) failures: u32,
    /// How many of this node's secrets the peer has refused in a row.
    pub(super) refused_secrets: usize,
    /// The position of the secret that the peer has last accepted.
    pub(super) accepted_secret: usize,
    /// A link has come up since the peer was last reported as lost.
    pub(super) was_up: bool,
    /// How many links in a row ended soon after they came up.
    pub(super) brief_links: u32,
    pub(super) silences: Silences,
    pub(super) warnings: Throttle,
}

/// Counts recent links to a peer that ended because its host stopped acknowledging data.
#[derive(Default, Debug)]
pub(super) struct Silences {
    count: u64,
    last: Millis,
}

impl Silences {
    pub(super) fn add(&mut self, now: Millis) {
        self.count = self.recent(now).saturating_add(1);
        self.last = now;
    }

    /// How long the next link may wait for a TCP acknowledgement, in milliseconds. The timeout grows once two recent
    /// links have timed out: with constant packet loss, a link with a short timeout could never carry a long message.
    pub(super) fn timeout_ms(&self, now: Millis, usual_ms: u64) -> u64 {
        let factor = self.recent(now).clamp(1, PEER_SILENCE_FACTOR_MAX);
        (usual_ms * factor).min(PEER_SILENCE_MS_MAX)
    }

    fn recent(&self, now: Millis) -> u64 {
        if now - self.last < PEER_SILENCES_APART_MS_MAX { self.count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_after_repeated_silences() {
        let mut silences = Silences::default();
        let now = Millis(7);
        for timeout_ms in [900, 1_800, 2_700, 2_700] {
            silences.add(now);
            assert_eq!(silences.timeout_ms(now, 900), timeout_ms);
        }
        assert_eq!(silences.timeout_ms(now, PEER_SILENCE_MS_MAX), PEER_SILENCE_MS_MAX);
        assert_eq!(silences.timeout_ms(now.after(PEER_SILENCES_APART_MS_MAX), 900), 900);
    }
}
