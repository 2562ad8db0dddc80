//! Nodes of other clusters that dial this one. They have its secret, so clients may be using both clusters.

use std::net::SocketAddr;

use crate::limits::REFUSALS_REMEMBERED_MAX;
use crate::peer::greeting::Hello;
use crate::peer::peers::{ForeignCall, Peers};
use crate::peer::related_clusters::RELATIVES_TIMEOUT_MS;
use crate::util::time::Millis;

impl Peers {
    /// Records the sender of a refused hello, if it belongs to another cluster. With a secret, a hello arrives
    /// only on a sealed link.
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

    /// Forgets the nodes that have stopped calling. They search as often as those of related clusters.
    pub(super) fn expire_foreign_calls(&mut self, now: Millis) {
        self.foreign_calls.retain(|_, call| now - call.at < RELATIVES_TIMEOUT_MS);
    }

    /// The recent callers that are not among the configured nodes, each with the reason for its refusal.
    #[doc(hidden)]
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
