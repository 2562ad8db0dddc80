//! Related clusters: `keva recover` created one from the other's data, or both from the data of a former
//! cluster.
//!
//! Only the operator can decide which one to keep, so the nodes look for each other and report what they
//! find. If the new cluster was created from a member's data, the old cluster stops accepting writes: see
//! [`Raft::handle_separation`](crate::node::raft::raft::Raft::handle_separation).

use crate::common::limits::revisions::leap_from;
use crate::common::limits::{ADDRESS_TIMEOUT_MS, REFUSALS_REMEMBERED_MAX};
use crate::common::util::time::Millis;
use crate::node::peer::greeting::Hello;
use crate::node::peer::peers::{PeerEvent, Peers};
use crate::node::raft::members::Membership;
use crate::node::raft::types::NodeId;

/// A node of a related cluster (one that began with the same data, as after `keva recover`) counts as gone after this
/// many milliseconds of silence. It is probed every [`ADDRESS_TIMEOUT_MS`].
pub(crate) const RELATIVES_TIMEOUT_MS: u64 = 3 * ADDRESS_TIMEOUT_MS;

/// The message that tells the operator what to do after `keva recover` has made two clusters of one. `names` lists the
/// nodes of the other cluster.
#[must_use]
pub(crate) fn two_clusters(names: &str) -> String {
    format!(
        "keva recover has made two clusters of one: this one, and that of {names}. Writes to one do not \
         reach the other. Keep the cluster that your clients use. On each node of the other cluster: stop \
         Keva, save the keys if you may need them (keva backup --working-directory DIRECTORY FILE), and \
         empty the working directory. Then start those nodes again, and they will join"
    )
}

/// Whether `keva recover` created the cluster `theirs` from this cluster's data. Such a cluster names this one as its
/// predecessor, and its revisions start above any that this cluster can have.
#[must_use]
pub(super) fn is_successor(own: Membership, theirs: Membership) -> bool {
    theirs.before == Some(own.cluster) && theirs.listed.0 >= leap_from(own.listed.0)
}

impl Peers {
    /// The names of the recently seen nodes of other clusters that began with the same data as this one.
    pub(crate) fn related_nodes(&self) -> impl Iterator<Item = &str> {
        self.related_nodes.keys().map(String::as_str)
    }

    /// Forgets nodes that have not been seen for [`RELATIVES_TIMEOUT_MS`].
    pub(super) fn expire_related_nodes(&mut self, now: Millis) {
        self.related_nodes.retain(|_, heard| now - *heard < RELATIVES_TIMEOUT_MS);
    }

    /// Records the sender of `hello` if it belongs to another cluster that began with the same data as this one, as
    /// happens after `keva recover`. Logs a warning the first time. Returns whether the sender was recorded.
    pub(super) fn record_if_related(&mut self, now: Millis, hello: &Hello) -> bool {
        let Some(own) = self.identity.membership else { return false };
        let Some(theirs) = hello.membership else { return false };

        let name = &hello.member.name;
        let has_capacity =
            self.related_nodes.len() < REFUSALS_REMEMBERED_MAX || self.related_nodes.contains_key(name);
        if !own.is_related(theirs) || !has_capacity {
            return false;
        }

        let seen_before = self.related_nodes.insert(name.clone(), now);
        if seen_before.is_none() {
            log::warn!("{}", two_clusters(name));
        }
        true
    }

    /// Reports that the member `dialled` has left for a recovered cluster, after a node of that cluster has answered at
    /// its address. This counts only if the member itself has no link to this node. A node at any other address never
    /// counts: it may run on a copy of the member's working directory.
    pub(super) fn handle_separation(&mut self, dialled: NodeId, theirs: Option<Membership>) {
        let Some(own) = self.identity.membership else { return };
        let Some(theirs) = theirs else { return };
        if is_successor(own, theirs) && self.peer_mut(dialled).is_missing() {
            self.events.push_back(PeerEvent::Separated { peer: dialled });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::{ClusterId, Index};

    /// A cluster counts as recovered from this one only if its revisions show the jump that `keva recover` makes.
    #[test]
    fn only_recovered_clusters_are_related_or_successors() {
        let own = Membership {
            cluster: ClusterId(7),
            before: Some(ClusterId(6)),
            level: 1,
            listed: Index(1),
            list_crc: 5,
        };
        let leap = Index(leap_from(own.listed.0));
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
            assert_eq!(own.is_related(theirs), is_related, "{theirs:?}");
            assert_eq!(is_successor(own, theirs), succeeds, "{theirs:?}");
        }
    }
}
