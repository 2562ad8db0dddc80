//! Tracks the nodes that run twice, as an original and a clone, so that the status can show them.
//!
//! A refused process that keeps trying is accepted as soon as the other one stops, so the operator must know of it
//! before a reboot. It is not stopped, because it may be the original: see `succession.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::common::limits::{PEER_REDIAL_MS_MAX, REFUSALS_REMEMBERED_MAX};
use crate::common::util::time::Millis;
use crate::node::peer::greeting::Duplicate;
use crate::node::raft::types::NodeId;

/// A refused clone of a node counts as stopped after this many milliseconds without an attempt to connect. This is long
/// enough for several attempts on a slow link.
const SILENCE_MS_MAX: u64 = 10 * PEER_REDIAL_MS_MAX;

/// For each node ID that two processes use at once, the recent refusals of the second process.
#[derive(Default, Debug)]
pub(crate) struct Duplicates(BTreeMap<NodeId, Refusals>);

/// The recent refusals of a process that uses the ID of a node which is already connected.
#[derive(Debug)]
struct Refusals {
    latest: Duplicate,
    first_at: Millis,
    last_at: Millis,
}

impl Refusals {
    fn are_recent(&self, now: Millis) -> bool {
        now - self.last_at < SILENCE_MS_MAX
    }
}

impl Duplicates {
    /// Notes that a second process of the node `id` has tried to connect.
    pub(super) fn record(&mut self, now: Millis, id: NodeId, duplicate: Duplicate) {
        self.0.retain(|_, refusals| refusals.are_recent(now));
        let first_at = self.0.remove(&id).map_or(now, |earlier| earlier.first_at);
        if self.0.len() < REFUSALS_REMEMBERED_MAX {
            self.0.insert(id, Refusals { latest: duplicate, first_at, last_at: now });
        }
    }

    /// The addresses of the two processes that run as the node `id`: the accepted one, then the refused one. `None`
    /// unless the refused process keeps trying to connect, because most clones exit after their first attempt.
    pub(crate) fn addresses(&self, now: Millis, id: NodeId) -> Option<[SocketAddr; 2]> {
        let refusals = self.0.get(&id)?;
        let has_tried_again = refusals.last_at - refusals.first_at >= PEER_REDIAL_MS_MAX;
        if !has_tried_again || !refusals.are_recent(now) {
            return None;
        }
        let addresses = [refusals.latest.known_address, refusals.latest.newcomer_address];
        Some(addresses.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())))
    }
}
