//! Clusters that began with the same data: `keva recover` made one of them of the other's, or both of one that is no more.
//!
//! Only an operator can say which one is to go on. So the nodes look for one another, and report it. Where a new cluster was made of
//! a member's data, the others take no writes any more: see
//! [`Raft::handle_separation`](crate::raft::raft::Raft::handle_separation).

use crate::limits::{REFUSALS_TOLD_MAX, RELATIVES_TIMEOUT_MS};
use crate::peer::greeting::Hello;
use crate::peer::peers::{PeerEvent, Peers};
use crate::raft::members::Membership;
use crate::raft::types::NodeId;
use crate::replica::recover::leap_from;
use crate::util::time::Millis;

/// What to do about nodes of another cluster that began with the same data as this one.
#[must_use]
pub fn two_clusters(names: &str) -> String {
    format!(
        "keva recover has made two clusters of one: this one, and that of {names}. Neither gets what is written to the other. \
         Keep the one that your clients use. On all nodes of the other one, stop Keva, save the keys if you may need them (keva \
         backup --working-directory DIRECTORY FILE), and empty the working directory; then start them again, and they join"
    )
}

/// Whether a new cluster was made of this one's data: it says so, and its revisions begin after all that this one can have.
#[must_use]
pub(super) fn is_successor(own: Membership, theirs: Membership) -> bool {
    theirs.before == Some(own.cluster) && theirs.listed >= leap_from(own.listed)
}

impl Peers {
    /// The names of nodes that belong to other clusters which began with the same data as this one (`keva recover`).
    pub fn related_nodes(&self) -> impl Iterator<Item = &str> {
        self.related_nodes.keys().map(String::as_str)
    }

    /// Looks for other clusters, and forgets those that are gone.
    pub(super) fn expire_related_nodes(&mut self, now: Millis) {
        self.related_nodes.retain(|_, heard| now - *heard < RELATIVES_TIMEOUT_MS);
    }

    /// Takes note of a node whose cluster began with the same data as this one's, if it is such a node.
    pub(super) fn record_if_related(&mut self, now: Millis, hello: &Hello) -> bool {
        let (Some(own), Some(theirs)) = (self.identity.membership, hello.membership) else { return false };
        let name = &hello.member.name;
        let has_capacity =
            self.related_nodes.len() < REFUSALS_TOLD_MAX || self.related_nodes.contains_key(name);
        let is_related = own.is_related(theirs) && has_capacity;
        if is_related && self.related_nodes.insert(name.clone(), now).is_none() {
            log::warn!("{}", two_clusters(name));
        }
        is_related
    }

    /// Where this node looks for a member, a node answers that belongs to another cluster with the same beginning. Only that
    /// counts, and only while the member itself does not call: a node that answers or calls from elsewhere may run on a copy of
    /// its directory.
    pub(super) fn handle_separation(&mut self, dialled: NodeId, theirs: Option<Membership>) {
        let (Some(own), Some(theirs)) = (self.identity.membership, theirs) else { return };
        if is_successor(own, theirs) && self.peer_mut(dialled).is_missing() {
            self.events.push_back(PeerEvent::Separated { peer: dialled });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{ClusterId, Index};

    /// What was made of one cluster's data. A claim to be a successor needs revisions that only `keva recover` gives.
    #[test]
    fn related_nodes() {
        let own = Membership {
            cluster: ClusterId(7),
            before: Some(ClusterId(6)),
            level: 1,
            listed: Index(1),
            list_crc: 5,
        };
        let leap = leap_from(own.listed);
        let of = |cluster: u64, before: Option<u64>, listed: Index| Membership {
            cluster: ClusterId(cluster),
            before: before.map(ClusterId),
            listed,
            ..own
        };
        let rows = [
            (of(7, Some(6), leap), false, false),
            (of(8, None, leap), false, false),
            (of(8, Some(5), leap), false, false),
            (of(6, None, Index(9)), true, false),
            (of(8, Some(6), leap), true, false),
            (of(8, Some(7), Index(9)), true, false),
            (of(8, Some(7), leap), true, true),
        ];
        for (theirs, is_related, succeeds) in rows {
            let found = (own.is_related(theirs), is_successor(own, theirs));
            assert_eq!(found, (is_related, succeeds), "{theirs:?}");
        }
    }
}
