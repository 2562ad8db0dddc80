//! The cluster that this node belongs to, and what its peers say about themselves in the handshake. Comparing
//! the two detects an outdated copy of a working directory, and a member that does not know that it was
//! removed.

use std::collections::BTreeMap;

use crate::common::limits::MEMBERS_MAX;
use crate::common::util::time::Millis;
use crate::node::raft::members::{Configuration, Member, Membership, list_crc};
use crate::node::raft::message::Message;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{Index, NodeId, ProcessId};
use crate::node::replica::cluster::bootstrap::PeerInfo;
use crate::node::replica::replica::Replica;

/// What this node knows about its own membership and that of its peers.
#[derive(Debug, Default)]
pub(crate) struct MembershipState {
    /// The cluster that the working directory durably belongs to. Once it is set, the cluster's ID never
    /// changes.
    recorded: Option<Membership>,
    /// The index of the committed configuration that `recorded` was taken from. 0: none yet.
    settled: Index,
    /// The members of the configuration at `settled`, each with whether it votes.
    votes: Vec<(NodeId, bool)>,
    /// What each peer has said about its membership. To bound memory, the map is cleared when it reaches twice
    /// [`MEMBERS_MAX`] entries.
    claims: BTreeMap<NodeId, PeerClaim>,
    /// For each peer that this process has seen restart: the peer's process ID before the first such restart. The peer
    /// checks that ID against its disk, to detect a rollback.
    known_before: BTreeMap<NodeId, ProcessId>,
    /// The process of each peer that the last outgoing link led to.
    connected: BTreeMap<NodeId, ProcessId>,
}

/// What a peer has said about its membership. See [`Replica::notify_if_removed`].
#[derive(Clone, Debug, Default)]
struct PeerClaim {
    /// The peer's node name.
    name: String,
    /// The cluster and the configuration that the peer has on disk.
    membership: Option<Membership>,
    /// Whether this node has passed the peer's rollback check: its disk agrees with the process of this node that the
    /// peer has on record.
    trusts: bool,
    /// The peer's configuration was compared with this node's log since its last handshake.
    is_compared: bool,
}

impl<S: NodeStorage> Replica<S> {
    /// The cluster that this node's data belongs to. `None` until the node has recorded a committed configuration.
    /// Before that, it has not promised to keep any data.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        self.membership.recorded
    }

    /// Whether a committed configuration has listed this node.
    pub(crate) fn has_joined(&self) -> bool {
        self.membership.recorded.is_some_and(|membership| membership.listed > Index(0))
    }

    /// Records on disk that a configuration is committed, so that the node knows its cluster after a restart. Also
    /// records whether this node is the only voter, because then no other node is sure to have its data.
    ///
    /// This runs before the turn's acknowledgements are sent, and a leader proposes no client write before the first
    /// entry of its term is committed. So a node that has acknowledged a client's write always knows its cluster.
    ///
    /// # Panics
    /// When the directory belongs to another cluster, whose data would be overwritten. Links to such nodes
    /// are refused.
    pub(crate) fn record_membership(&mut self) -> Result<(), StorageError> {
        let MembershipState { recorded: earlier, settled, .. } = self.membership;
        let index = self.raft.configuration_index();
        let commit_index = self.raft.commit_index().min(self.raft.synced_index());
        let is_recorded = index == settled;
        let has_commits = commit_index > Index(0);
        let is_change_pending = index > commit_index && earlier.is_some();
        if is_recorded || !has_commits || is_change_pending {
            return Ok(());
        }

        let Some((index, crc, configuration)) = self.raft.settled_configuration()? else { return Ok(()) };
        if let Some(Membership { cluster: kept, .. }) = earlier {
            let found = configuration.cluster;
            assert_eq!(kept, found, "data of cluster {found} reached the directory of another cluster");
        }
        // Peers that are connected already do not repeat the handshake, so check against the configuration.
        if let Some(member) = configuration.get(self.raft.id()) {
            self.check_process_id(member.process_id)?;
        }

        self.keep_configuration(index, &configuration)?;
        let is_sole_voter = configuration.voters().eq([self.raft.id()]);
        self.raft.storage_mut().set_sole_voter(is_sole_voter)?;
        self.membership.settled = index;

        let Configuration { cluster, before, level, .. } = configuration;
        let mut membership = Membership { cluster, before, level, listed: Index(0), list_crc: 0 };
        if configuration.get(self.raft.id()).is_some() {
            membership.listed = index;
            membership.list_crc = crc;
        } else if let Some(earlier) = earlier {
            membership.listed = earlier.listed;
            membership.list_crc = earlier.list_crc;
        }
        self.membership.recorded = Some(membership);

        // Peers that connected before this configuration was committed do not repeat the handshake.
        let peers: Vec<NodeId> = self.membership.claims.keys().copied().collect();
        for peer in peers {
            self.notify_if_removed(peer)?;
        }
        Ok(())
    }

    /// Stores that the configuration at `index` is committed, so that the node knows it after a restart. Waits for the
    /// disk only if the members, their votes or the format level have changed. Most configurations merely record the
    /// restart of a member, and no guarantee depends on those.
    fn keep_configuration(
        &mut self,
        index: Index,
        configuration: &Configuration,
    ) -> Result<(), StorageError> {
        let votes: Vec<_> = configuration.members().iter().map(|member| (member.id, member.votes)).collect();
        let has_same_level =
            self.membership.recorded.is_some_and(|earlier| earlier.level == configuration.level);
        if has_same_level && votes == self.membership.votes {
            return self.raft.keep_committed(index);
        }

        self.membership.votes = votes;
        if !self.raft.is_commit_durable(index) {
            self.raft.checkpoint()?;
        }
        Ok(())
    }

    /// Handles the handshake of a new link to or from another node.
    ///
    /// # Errors
    /// When the storage fails, or the greeting shows that this node runs on an older copy of its directory.
    pub fn handle_peer_info(&mut self, now: Millis, other: PeerInfo) -> Result<(), StorageError> {
        let Member { id, process_id, .. } = other.member;
        self.levels.on_greeting(&other);
        if self.raft.leader() == Some(id) {
            // The leader may have opened a new link. Responses on the old one are lost then.
            self.ask_leader_again();
        }
        if let Some(known) = self.raft.last_met(id)
            && known.process_id != process_id
        {
            self.membership.known_before.entry(id).or_insert(known.process_id);
            self.membership.known_before.retain(|id, _| self.raft.has_peer(*id));
        }

        let has_new_address = self.bootstrap.config.own.see_at(&other.seen_at);
        if has_new_address {
            self.raft.learn(now, self.bootstrap.config.own.clone())?;
        }
        self.raft.learn(now, other.member.clone())?;
        if !self.has_joined() {
            self.bootstrap.meet(other);
            return self.advance_bootstrap(now);
        }

        let claims = &mut self.membership.claims;
        if claims.len() >= 2 * MEMBERS_MAX && !claims.contains_key(&id) {
            claims.clear();
        }
        let claim = claims.entry(id).or_default();
        claim.name = other.member.name;
        claim.membership = other.membership;
        claim.is_compared = false;
        self.check_greeting(id)?;
        self.notify_if_removed(id)
    }

    /// Handles a new outgoing link to a peer. `process_id` is from its handshake. Messages on an earlier link
    /// may be lost.
    ///
    /// A higher incarnation than before means that the peer was restarted. A lower one, or the same one with
    /// another process, means that its disk was replaced by an older copy.
    pub fn handle_peer_connected(&mut self, now: Millis, peer: NodeId, process_id: ProcessId) {
        self.unanswered.on_heard(peer);

        // Only the peer's own disk can tell whether its process succeeds the known one, or runs on an older
        // copy.
        let latest = self.raft.last_met(peer).map(|member| member.process_id).unwrap_or_default();
        let earliest = self.membership.known_before.get(&peer).copied();
        // A copy that was started often enough passes for a successor of the latest process, so the earliest
        // one is the better test. But a copy may be newer than the earliest process, and then only the latest
        // one exposes it.
        let known = if process_id.can_follow(latest) { earliest.unwrap_or(latest) } else { latest };
        self.raft.send(peer, Message::StartKnown { process_id: known });
        if !self.raft.has_peer(peer) {
            return;
        }

        let previous = self.membership.connected.get(&peer).copied().unwrap_or(process_id);
        self.membership.connected.insert(peer, process_id);
        if process_id != previous {
            // This node may not have seen the earlier process end. If that was the leader, it no longer leads.
            self.raft.handle_peer_lost(now, peer);
        }
        if !process_id.can_follow(previous) {
            self.raft.handle_peer_rolled_back(now, peer);
        }

        self.raft.handle_peer_connected(peer);
        self.check_leader_change();
        if self.raft.leader() == Some(peer) {
            self.writes.offer_again();
            self.ask_leader_again();
            self.cluster_requests.resend_transfers();
        }
    }

    /// The membership that the peer has reported in its last handshake, if both nodes belong to the same cluster.
    pub(super) fn membership_in_own_cluster(&self, peer: NodeId) -> Option<Membership> {
        let ours = self.membership.recorded?;
        let theirs = self.membership.claims.get(&peer)?.membership?;
        if ours.cluster == theirs.cluster { Some(theirs) } else { None }
    }

    /// Records that this node has passed a peer's rollback check: its disk agrees with the process of this node that
    /// the peer has on record. If that peer was removed from the cluster, it is now told so.
    pub(crate) fn on_trusted(&mut self, by: NodeId) -> Result<(), StorageError> {
        self.membership.claims.entry(by).or_default().trusts = true;
        self.notify_if_removed(by)
    }

    /// Tells a peer that it was removed or replaced. A member that was offline at that time does not hear it from any
    /// leader.
    ///
    /// This node could be wrong, if it runs on an outdated copy of its directory from a time with other members. So it
    /// sends the notice only if it has passed the peer's rollback check, and if this node's log has the configuration
    /// that the peer names. If that entry is compacted, this node relies on the other voters to have detected a copy.
    /// If there are no other voters, its configuration must list the peer as removed instead.
    fn notify_if_removed(&mut self, id: NodeId) -> Result<(), StorageError> {
        let Some(PeerClaim { name, membership: Some(theirs), trusts: true, .. }) =
            self.membership.claims.get(&id)
        else {
            return Ok(());
        };
        let Some((index, _, settled)) = self.raft.settled_configuration()? else { return Ok(()) };

        let was_listed = theirs.listed > Index(0) && theirs.listed <= index;
        let is_removed = was_listed && settled.get(id).is_none();
        if !is_removed {
            return Ok(());
        }
        let is_certain = match list_crc(self.raft.storage(), theirs.listed)? {
            Some(own_crc) => own_crc == theirs.list_crc,
            None => !self.is_only_voter() || settled.has_removed(id),
        };
        if !is_certain {
            return Ok(());
        }

        let has_successor = settled.members().iter().any(|member| member.name == *name);
        let message = if has_successor { Message::Replaced } else { Message::Removed };
        self.raft.send(id, message);
        Ok(())
    }

    /// Checks, once after each handshake, that this log has the configuration that the peer named: see
    /// [`Raft::compare_configuration`](crate::node::raft::raft::Raft::compare_configuration).
    pub(crate) fn compare_configuration(&mut self, peer: NodeId) -> Result<(), StorageError> {
        if let Some(claim) = self.membership.claims.get_mut(&peer)
            && !claim.is_compared
            && let Some(theirs) = claim.membership
            && let Some(ours) = self.membership.recorded
            && ours.cluster == theirs.cluster
        {
            claim.is_compared = self.raft.compare_configuration(peer, theirs.listed, theirs.list_crc)?;
        }
        Ok(())
    }
}
