//! What a node knows of another one, and of the links between them.

use std::net::IpAddr;

use crate::limits::{
    ADDRESS_TIMEOUT_MS, CALLER_TIMEOUT_MS, PEER_SILENCE_FACTOR_MAX, PEER_SILENCE_MS_MAX,
    PEER_SILENCES_APART_MS_MAX,
};
use crate::net::resolver::PeerAddress;
use crate::net::slab::Key;
use crate::net::throttle::Throttle;
use crate::raft::members::{Member, Membership};
use crate::raft::types::{Incarnation, NodeId, ProcessId};
use crate::util::time::Millis;

/// One other node.
#[derive(Debug)]
pub(super) struct Peer {
    /// Its number; one that stands for it until it is met, if only its address is known.
    pub(super) id: NodeId,
    pub(super) is_id_known: bool,
    /// It is no member that this node knows of, and has called: known as long as there is a link.
    pub(super) is_guest: bool,
    pub(super) name: String,
    /// Which cluster it belongs to, by its last greeting.
    pub(super) membership: Option<Membership>,
    /// Where this node's file has it, or it was met first.
    pub(super) address: PeerAddress,
    /// Where it may be as well: it has said so, or was met there.
    pub(super) elsewhere: Option<PeerAddress>,
    /// It is dialled there.
    pub(super) is_elsewhere: bool,
    /// Whether the last link to it stood there. `None`: no link stood since that address is known.
    pub(super) stood_elsewhere: Option<bool>,
    /// Where its last greeting came from.
    pub(super) seen_at: Option<IpAddr>,
    pub(super) outgoing: Outgoing,
    /// The process of it that greeted last.
    pub(super) process_id: Option<ProcessId>,
    /// The latest start of it that others have told of.
    pub(super) heard: Incarnation,
    /// The link from it, once greeted.
    pub(super) incoming: Option<Key>,
    /// Attempts to reach it that failed, since the last link that stood for a while.
    pub(super) failures: u32,
    /// So many of this node's secrets it has refused in a row.
    pub(super) refused_secrets: usize,
    /// A link to it stood since it was last reported as lost.
    pub(super) was_up: bool,
    /// So many links to it in a row ended soon after they began.
    pub(super) brief_links: u32,
    pub(super) silences: Silences,
    pub(super) version: Option<String>,
    pub(super) last_contact: Option<Millis>,
    pub(super) warnings: Throttle,
}

/// The link to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outgoing {
    /// To be dialled at this time. `is_refused`: its host refused the last attempt.
    Waiting { until: Millis, is_refused: bool },
    /// Being dialled, or up.
    Link(Key),
}

impl Peer {
    /// Only an address to try: nobody's name has a colon.
    pub(super) fn is_contact(&self) -> bool {
        self.name.contains(':')
    }

    /// A member that does not call this node.
    pub(super) fn is_missed(&self) -> bool {
        !self.is_guest && self.incoming.is_none()
    }

    /// Nobody that this node has to reach, and no link is left.
    pub(super) fn is_gone(&self) -> bool {
        self.is_guest && self.incoming.is_none() && matches!(self.outgoing, Outgoing::Waiting { .. })
    }

    /// It may be there. That counts only when it cannot be reached where this node's file has it: what is between the nodes
    /// may lead elsewhere on purpose.
    pub(super) fn see_at(&mut self, host: &str, port: u16) {
        if !self.is_at(host, port) {
            (self.elsewhere, self.stood_elsewhere) = (Some(PeerAddress::new(host, port)), None);
        }
    }

    /// It calls from there. When it has called from elsewhere before, that is where to dial it next. When it is back
    /// where it was, it is dialled where that worked last.
    pub(super) fn call_from(&mut self, ip: IpAddr, port: u16) {
        if self.seen_at.replace(ip).is_some_and(|before| before != ip) {
            self.see_at(&ip.to_canonical().to_string(), port);
            (self.is_elsewhere, self.stood_elsewhere) = (!self.address.is_at(ip), None);
        } else {
            self.is_elsewhere = self.stood_elsewhere.unwrap_or(self.is_elsewhere);
        }
    }

    /// The address that was given up, and the one that is dialled instead.
    pub(super) fn moved(&self) -> Option<[&str; 2]> {
        let elsewhere = self.elsewhere.as_ref().filter(|_| self.is_elsewhere)?;
        Some([self.address.host(), elsewhere.host()])
    }

    /// Where it is, or may be.
    pub(super) fn places(&self) -> impl Iterator<Item = &PeerAddress> {
        [&self.address].into_iter().chain(&self.elsewhere)
    }

    /// Whether that is one of them.
    pub(super) fn is_at(&self, host: &str, port: u16) -> bool {
        self.places().any(|place| place.is(host, port))
    }

    /// Others say this of it. What was said of a later process is newer.
    pub(super) fn hear_of(&mut self, member: &Member) {
        let newest = self.process_id.map_or(self.heard, |process_id| process_id.incarnation.max(self.heard));
        if newest <= member.process_id.incarnation {
            self.heard = member.process_id.incarnation;
            // Heartbeats leave the names out.
            if !member.name.is_empty() {
                self.name.clone_from(&member.name);
            }
            self.see_at(&member.address, member.keva_port);
        }
    }

    /// Where it is dialled.
    pub(super) fn place(&mut self) -> &mut PeerAddress {
        match &mut self.elsewhere {
            Some(elsewhere) if self.is_elsewhere => elsewhere,
            _ => &mut self.address,
        }
    }

    /// An attempt to reach it failed. Says whether that goes on for a while: then its other address is tried for as long,
    /// or briefly if the last link did not stand there. It is more likely to come back where it was.
    pub(super) fn handle_failure(&mut self, now: Millis) -> bool {
        let patience_ms = if self.incoming.is_some() || self.is_address_unlikely() {
            CALLER_TIMEOUT_MS
        } else {
            ADDRESS_TIMEOUT_MS
        };
        self.place().handle_failure(now);
        let is_lost = self.place().is_lost(now, patience_ms);
        if is_lost && self.elsewhere.is_some() {
            self.is_elsewhere = !self.is_elsewhere;
            self.place().try_again();
        }
        is_lost
    }

    /// Whether it is dialled at the other address than the one at which the last link stood.
    pub(super) fn is_address_unlikely(&self) -> bool {
        self.stood_elsewhere == Some(!self.is_elsewhere)
    }

    /// Its next dialling is due at `until`.
    pub(super) fn dial_at(&mut self, until: Millis) {
        let is_refused = matches!(self.outgoing, Outgoing::Waiting { is_refused: true, .. });
        self.outgoing = Outgoing::Waiting { until, is_refused };
    }
}

/// Links to a peer that have lately ended because its host acknowledged nothing.
#[derive(Default, Debug)]
pub(super) struct Silences {
    count: u64,
    last: Millis,
}

impl Silences {
    pub(super) fn add(&mut self, now: Millis) {
        *self = Silences { count: self.recent(now).saturating_add(1), last: now };
    }

    /// How long the next link may stay without an acknowledgement. Where packets get lost all the time, links that are given up
    /// soon would never carry a long message: so it grows from the second such end on.
    pub(super) fn timeout_ms(&self, now: Millis, usual_ms: u64) -> u64 {
        (usual_ms * self.recent(now).clamp(1, PEER_SILENCE_FACTOR_MAX)).min(PEER_SILENCE_MS_MAX)
    }

    fn recent(&self, now: Millis) -> u64 {
        if now - self.last < PEER_SILENCES_APART_MS_MAX { self.count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_get_more_time_where_they_end_again_and_again() {
        let (mut silences, now) = (Silences::default(), Millis(7));
        for timeout_ms in [900, 1_800, 2_700, 2_700] {
            silences.add(now);
            assert_eq!(silences.timeout_ms(now, 900), timeout_ms);
        }
        assert_eq!(silences.timeout_ms(now, PEER_SILENCE_MS_MAX), PEER_SILENCE_MS_MAX);
        assert_eq!(silences.timeout_ms(now.after(PEER_SILENCES_APART_MS_MAX), 900), 900);
    }
}
