//! The four roles. Each holds its own state, so a change of role discards that state.

use std::collections::BTreeMap;

use arrayvec::ArrayVec;

use crate::common::limits::MEMBERS_MAX;
use crate::common::util::time::Millis;
use crate::node::raft::entry::Entries;
use crate::node::raft::members::{Configuration, Member};
use crate::node::raft::message::ReadRound;
use crate::node::raft::progress::Progress;
use crate::node::raft::quorum::reached_by_majority;
use crate::node::raft::read_queue::ReadQueue;
use crate::node::raft::suspicion::Suspicion;
use crate::node::raft::types::{Index, NodeId, RoleName};

/// Whether each node that has answered has granted its vote.
pub(super) type Votes = BTreeMap<NodeId, bool>;

/// This node's role in its current term.
#[derive(Clone, Debug, Hash)]
#[allow(clippy::large_enum_variant, reason = "a node has only one role")]
// Every turn asks for the role many times, and a tag of its own is the quickest to read.
#[repr(u8)]
pub(super) enum Role {
    Follower(Follower),
    PreCandidate {
        /// The responses to this node's pre-vote request for the next term.
        pre_votes: Votes,
        /// The real votes from this node's campaign in the current term, while it can still win. They are kept during
        /// the next pre-vote, because voters with slow disks answer late.
        votes: Option<Votes>,
    },
    /// Holds the votes received so far. The candidate's own vote is added only when it is durable.
    Candidate(Votes),
    Leader(Leader),
}

/// The state that only a follower has.
#[derive(Clone, Debug, Hash)]
pub(super) struct Follower {
    /// The leader of the current term, if known. Never this node.
    pub(super) leader: Option<NodeId>,
    /// Whether the leader's disk is full, according to its latest heartbeat.
    pub(super) is_full: bool,
    /// Whether this node has reported a full disk in its last heartbeat response.
    pub(super) has_reported_full: bool,
    /// A peer has asked for a pre-vote since the leader was last heard from.
    pub(super) is_asked: bool,
    /// Whether this node has ignored a candidate of a later term, because the leader seemed alive.
    pub(super) has_ignored_candidate: bool,
    pub(super) suspicion: Option<Suspicion>,
}

impl Follower {
    /// A new follower of `leader`.
    pub(super) fn of(leader: Option<NodeId>) -> Follower {
        Follower {
            leader,
            is_full: false,
            has_reported_full: false,
            is_asked: false,
            has_ignored_candidate: false,
            suspicion: None,
        }
    }
}

/// The state that only a leader has. It lasts for one term.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Leader {
    /// The replication state of each peer. The keys are exactly the members other than this node.
    pub(super) progress: BTreeMap<NodeId, Progress>,
    pub(super) reads: ReadQueue,
    /// Nodes that have asked to join since the last periodic heartbeat.
    pub(super) applicants: BTreeMap<NodeId, Member>,
    /// Recent requests to remove a member, by name.
    pub(super) removals: BTreeMap<String, Removal>,
    /// The heartbeat round that members must answer before the planned change of votes is made. See
    /// `membership`.
    pub(super) roll_call: Option<ReadRound>,
    /// When the next periodic heartbeat and quorum check are due.
    pub(super) heartbeat_deadline: Millis,
    /// The index of the first entry of this leader's term.
    pub(super) noop_index: Index,
    /// The last entry of `Raft::propose_large`, until it is committed.
    pub(super) large_entry: Entries,
    pub(super) transfer: Option<Transfer>,
    /// Whether a proposal was refused for lack of disk space, which is a reason to transfer leadership. The disk need
    /// not count as full, because smaller proposals may still fit.
    pub(super) has_refused: bool,
    /// The earliest time at which this leader next tries to transfer leadership because its disk is full, or because
    /// it is not a voter.
    pub(super) next_transfer_at: Millis,
}

impl Leader {
    /// The largest value that a majority of the voters has reached. `leader_value` counts only if the leader
    /// is a voter. The commit index, the confirmed read round and the quorum check are all computed this way.
    pub(super) fn reached<T: Ord + Copy>(
        &self,
        members: &Configuration,
        leader_value: T,
        of_peer: impl Fn(&Progress) -> T,
    ) -> T {
        let value_of = |id: NodeId| match self.progress.get(&id) {
            Some(progress) => of_peer(progress),
            None => leader_value,
        };
        let mut values = ArrayVec::<T, MEMBERS_MAX>::new();
        for voter in members.voters() {
            values.push(value_of(voter));
        }
        reached_by_majority(&mut values)
    }
}

/// A request to remove a member.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Removal {
    /// When the request first arrived.
    pub(super) since: Millis,
    /// Whether the leader has refused the removal. That is remembered because a duplicate of the request may
    /// still arrive and must not be granted.
    pub(super) is_refused: bool,
}

/// The voters to which a transfer may go.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum Successor {
    Named(NodeId),
    Any,
    WithSpace,
    /// Any voter that can take over now, and would not pass leadership on again.
    Willing,
}

/// A leadership transfer in progress. Proposals are refused while it lasts.
#[derive(Clone, Debug, Hash)]
pub(super) struct Transfer {
    pub(super) wanted: Successor,
    /// The voter that is to become leader. Until TimeoutNow is sent, another voter that matches `wanted` may
    /// replace it.
    pub(super) to: NodeId,
    /// The heartbeat round that the successor must have answered.
    pub(super) round: ReadRound,
    /// When `to` has been silent for so long that even a voter with `leads = false` may replace it as the target.
    pub(super) overdue_at: Millis,
    /// When the transfer is abandoned.
    pub(super) deadline: Millis,
    /// Whether TimeoutNow was sent.
    pub(super) timeout_now_sent: bool,
}

impl Role {
    /// The progress of `peer`, if this node is the leader.
    pub(super) fn progress_mut(&mut self, peer: NodeId) -> Option<&mut Progress> {
        let Role::Leader(leader) = self else { return None };
        leader.progress.get_mut(&peer)
    }

    /// The responses to this node's pre-votes, if it asks for any.
    pub(super) fn pre_votes_mut(&mut self) -> Option<&mut Votes> {
        match self {
            Role::PreCandidate { pre_votes, .. } => Some(pre_votes),
            Role::Follower(Follower { suspicion: Some(suspicion), .. }) => Some(&mut suspicion.votes),
            _ => None,
        }
    }

    /// The votes for this node in the current term, while it can still win.
    pub(super) fn votes_mut(&mut self) -> Option<&mut Votes> {
        match self {
            Role::Candidate(votes) => Some(votes),
            Role::PreCandidate { votes, .. } => votes.as_mut(),
            Role::Follower(_) | Role::Leader(_) => None,
        }
    }

    pub(super) fn name(&self) -> RoleName {
        match self {
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate { .. } => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }
}
