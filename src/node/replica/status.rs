//! The status that a replica reports to clients and peers.

use crate::common::util::time::{LogicalTime, Millis};
use crate::node::raft::message::{Envelope, LAG_UNKNOWN, Message, Trouble};
use crate::node::raft::progress::Progress;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::NodeId;
use crate::node::replica::io::{
    CoordinationStatus, HistoryStatus, InFlight, MemberStatus, PeerStatus, ReplicaStatus,
};
use crate::node::replica::replica::Replica;

fn peer_status(id: NodeId, progress: &Progress) -> PeerStatus {
    PeerStatus { id, match_index: progress.match_index(), last_contact: Some(progress.last_contact) }
}

impl<S: NodeStorage> Replica<S> {
    /// What this node knows of the cluster and itself.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        let storage = self.raft.storage();
        let known_peers = self.raft.peers().filter(|(id, progress)| {
            !progress.is_log_unknown() || !self.was_healthy_lately(progress.last_contact, *id)
        });
        ReplicaStatus {
            id: self.raft.id(),
            role: self.raft.role(),
            term: self.raft.term(),
            leader: self.raft.leader(),
            commit_index: self.raft.commit_index(),
            applied_index: self.store.applied_index(),
            last_index: self.raft.last_index(),
            log_start: storage.log_start(),
            snapshot: storage.snapshot(),
            snapshot_draft: storage.snapshot_draft(),
            member_status: self.member_status(),
            cluster: self.membership().map(|membership| membership.cluster),
            configuration_index: self.raft.configuration_index(),
            is_full: storage.is_full(),
            falls_behind: self.raft.falls_behind(),
            join_error: if self.has_joined() { None } else { self.bootstrap.lasting_error() },
            separated: self.raft.separated().map(|member| member.id).collect(),
            founding_obstacle: if self.has_joined() { None } else { self.bootstrap.obstacle() },
            awaits: if self.raft.is_member() { Vec::new() } else { self.bootstrap.missing().to_vec() },
            leader_is_full: self.raft.leader_is_full(),
            keys: self.store.key_count(),
            data_bytes: self.store.data_bytes(),
            data_memory_bytes: self.store.memory_bytes(),
            memory: self.memory,
            level: self.level(),
            can_upgrade: self.can_upgrade(),
            coordination: CoordinationStatus {
                leases: self.store.lease_count(),
                queues: self.store.queues().count(),
                waiters: self.store.queues().waiter_count(),
                renewals: self.renewals.counts,
                waits: self.waits.counts,
            },
            history: self.history_status(),
            peers: known_peers.map(|(id, progress)| peer_status(id, progress)).collect(),
        }
    }

    fn history_status(&self) -> HistoryStatus {
        let versions = self.store.versions();
        let oldest = versions.first();
        let oldest = oldest.as_ref();
        HistoryStatus {
            versions: versions.count(),
            bytes: versions.bytes(),
            keep_bytes: versions.keep_bytes(),
            budget_bytes: self.store.versions_budget(),
            oldest: oldest.map(|version| (version.position.revision, version.attribution.time_s)),
        }
    }

    /// The unhealthy members, as the leader sees them.
    #[must_use]
    pub fn troubles(&self, now: Millis) -> Vec<Trouble> {
        if !self.raft.is_leader() {
            return self.leader_troubles.clone();
        }

        let mut troubles = self.raft.troubles(now);
        for trouble in &mut troubles {
            if trouble.lag == Some(LAG_UNKNOWN) && !self.was_healthy_lately(now, trouble.id) {
                trouble.lag = Some(self.raft.last_index().0);
            }
        }
        for id in self.leadership.out_of_memory(&self.raft, &self.store, self.memory, now) {
            let mut trouble = match troubles.iter().position(|trouble| trouble.id == id) {
                Some(position) => troubles.remove(position),
                None => Trouble::none(id),
            };
            trouble.is_out_of_memory = true;
            troubles.push(trouble);
        }
        troubles
    }

    /// Whether the previous leader has called this member healthy within the last election timeout, and was not
    /// itself suspected. Otherwise a member that has not answered the new leader yet may be the reason for the election.
    fn was_healthy_lately(&self, now: Millis, id: NodeId) -> bool {
        let is_recent = |heard_at: Millis| now - heard_at < self.raft.election_timeout_ms();
        let was_suspected = self.raft.replaced_leader() == Some(id);
        self.leader_heard_at.is_some_and(is_recent) && !self.last_unhealthy.contains(&id) && !was_suspected
    }

    /// The unhealthy members, as the status shows them. The unknown log of a member that was healthy lately is no lag.
    /// Without a leader, they are the peers that do not answer this node.
    #[must_use]
    pub fn shown_troubles(&self, now: Millis) -> Vec<Trouble> {
        let Some(leader) = self.raft.leader() else { return self.unanswered.silent_peers(now) };

        let mut troubles = self.troubles(now);
        for trouble in &mut troubles {
            if trouble.id != leader && trouble.lag == Some(LAG_UNKNOWN) {
                trouble.lag = None;
            }
        }
        troubles.retain(|trouble| *trouble != Trouble::none(trouble.id));
        troubles
    }

    /// The logical time on this node, for computing the remaining TTL of a key. On the leader it is the time
    /// that goes into the log; on other nodes it is a little less. It may go back a little, because each
    /// heartbeat sets it.
    #[must_use]
    pub fn logical_now(&self, now: Millis) -> LogicalTime {
        self.clock.read(now).max(self.store.logical_time())
    }

    /// Fills in the fields of heartbeats and their responses that Raft does not know: time, member health,
    /// memory limit.
    pub(super) fn complete_heartbeats(&self, now: Millis, messages: &mut [Envelope]) {
        for envelope in messages {
            if let Message::HeartbeatResponse { state_max, .. } = &mut envelope.message {
                *state_max = self.memory.map(|memory| memory.data_bytes_max);
            }
            if let Message::Heartbeat { time, troubles, .. } = &mut envelope.message {
                *troubles = self.troubles(now);
                if self.is_leading() {
                    *time = self.clock.read(now);
                }
            }
        }
    }

    /// When this node last heard from a leader. On the leader: from a majority.
    #[must_use]
    pub(crate) fn last_contact(&self, now: Millis) -> Option<Millis> {
        self.raft.majority_heard_at(now).or(self.leader_heard_at)
    }

    /// Whether this node knows of committed entries that it has not applied, or the leader reports that it
    /// lags.
    #[must_use]
    pub(crate) fn is_catching_up(&self) -> bool {
        let is_own_lag = |trouble: &Trouble| trouble.id == self.raft.id() && trouble.lag.is_some();
        self.store.applied_index() < self.raft.commit_index()
            || self.raft.falls_behind()
            || self.leader_troubles.iter().any(is_own_lag)
    }

    /// This node's part in its cluster.
    pub(crate) fn member_status(&self) -> MemberStatus {
        let configuration = self.raft.configuration();
        match configuration.get(self.raft.id()) {
            Some(member) => MemberStatus::of(member, configuration.members()),
            None => MemberStatus::New,
        }
    }

    /// Whether any request waits that cannot succeed without a leader.
    pub(super) fn needs_leader(&self) -> bool {
        let (writes, _) = self.writes.in_flight();
        writes > 0
            || self.reads.in_flight() > 0
            || self.renewals.in_flight() > 0
            || self.waits.has_clients()
            || self.cluster_requests.tickets().next().is_some()
    }

    /// The requests and bytes that wait on this node.
    #[must_use]
    pub fn in_flight(&self) -> InFlight {
        let (writes, write_bytes) = self.writes.in_flight();
        let (forwarded_bytes, uncommitted_bytes) = self.leadership.in_flight();
        let reads = self.reads.in_flight() + self.renewals.in_flight();
        InFlight { writes, write_bytes, reads, forwarded_bytes, uncommitted_bytes }
    }
}
