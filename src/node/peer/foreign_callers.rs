//! Tracks nodes of other clusters that dial this node. Such a node knows this cluster's secret, so clients may be using
//! both clusters.

use std::net::SocketAddr;

use crate::common::limits::REFUSALS_REMEMBERED_MAX;
use crate::common::util::time::Millis;
use crate::node::peer::greeting::Hello;
use crate::node::peer::peers::{ForeignCall, Peers};
use crate::node::peer::related_clusters::RELATIVES_TIMEOUT_MS;

impl Peers {
    /// Records the sender of a refused hello, if it belongs to another cluster. If this node has a secret, the sender
    /// knows it too, because a hello then arrives only on an authenticated link.
    pub(super) fn record_if_foreign(&mut self, now: Millis, hello: &Hello, source: SocketAddr) {
        let name = &hello.member.name;
        let Err(refusal) = self.identity.check_membership(name, hello.membership) else { return };
        let has_capacity =
            self.foreign_calls.len() < REFUSALS_REMEMBERED_MAX || self.foreign_calls.contains_key(name);
        if !has_capacity || !hello.member.is_sound() {
            return;
        }

        let address = SocketAddr::new(source.ip().to_canonical(), source.port()).to_string();
        self.foreign_calls.insert(name.clone(), ForeignCall { at: now, address, refusal });
    }

    /// Forgets the nodes of other clusters that have stopped dialling this node. The timeout is the same as for
    /// clusters split by `keva recover`, whose nodes redial at the same interval.
    pub(super) fn expire_foreign_calls(&mut self, now: Millis) {
        self.foreign_calls.retain(|_, call| now - call.at < RELATIVES_TIMEOUT_MS);
    }

    /// The nodes of other clusters that have recently dialled this node, each with the reason why it was refused.
    /// Configured nodes are left out. A caller with the name of this node or of a connected peer is listed by its
    /// address.
    #[must_use]
    pub fn foreign_callers(&self) -> Vec<(&str, Option<&str>)> {
        let mut callers = Vec::new();
        for (name, call) in &self.foreign_calls {
            let is_connected = self.peers.iter().any(|peer| peer.name == *name && self.is_up(peer));
            let is_configured = self.configured.iter().any(|other| other.name == *name);
            if is_connected || *name == self.identity.own.name {
                // Its name would stand for a healthy member.
                callers.push((call.address.as_str(), Some(call.refusal.as_str())));
            } else if !is_configured {
                callers.push((name.as_str(), Some(call.refusal.as_str())));
            }
        }
        callers
    }
}
