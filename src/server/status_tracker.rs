//! Watches the replica's part in the cluster: for the log, and for the leader's name in every answer.

use crate::limits::RECOVERY_PROGRESS_MS;
use crate::logging;
use crate::raft::members::{Configuration, Member};
use crate::raft::types::{Index, NodeId, Term};
use crate::replica::io::{MemberStatus, ReplicaStatus, RoleName};
use crate::util::time::Millis;

/// What was seen at the last look.
#[derive(Debug)]
pub(super) struct StatusTracker {
    /// This node's name.
    own_name: String,
    members: Vec<Member>,
    /// Where the log lists them; 0 as long as it does not.
    members_index: Index,
    role: RoleName,
    term: Term,
    leader: Option<NodeId>,
    standing: MemberStatus,
    is_full: bool,
    leader_is_full: bool,
    /// When to say again how far the entries that were committed before the start are applied. `None`: they all are.
    replay_told: Option<Millis>,
}

impl StatusTracker {
    /// Of the first of these nodes, which the configuration names.
    #[must_use]
    pub(super) fn new(members: Vec<Member>) -> StatusTracker {
        learn_names(&members);
        StatusTracker {
            own_name: members[0].name.clone(),
            members,
            members_index: Index(0),
            role: RoleName::Follower,
            term: Term(0),
            leader: None,
            standing: MemberStatus::default(),
            is_full: false,
            leader_is_full: false,
            replay_told: Some(Millis(0)),
        }
    }

    /// This node's name.
    #[must_use]
    pub(super) fn own_name(&self) -> &str {
        &self.own_name
    }

    /// All members, in the order of their names; the nodes of the configuration as long as there is no cluster.
    #[must_use]
    pub(super) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Takes note of who belongs to the cluster, and says whether that is news.
    pub(super) fn look_at_members(&mut self, index: Index, configuration: &Configuration) -> bool {
        if index == self.members_index {
            return false;
        }
        self.members_index = index;
        self.members = configuration.members().to_vec();
        self.members.sort_by(|one, other| one.name.cmp(&other.name));
        learn_names(&self.members);
        true
    }

    /// The leader's name, as far as it is known.
    #[must_use]
    pub(super) fn leader(&self) -> Option<&str> {
        self.identity(self.leader?)
    }

    /// Looks at the replica after something may have changed, and logs what did. Returns whether another node leads.
    pub(super) fn look(&mut self, now: Millis, status: &ReplicaStatus) -> bool {
        self.look_at_replay(now, status);
        self.look_at_health(status);
        self.look_at_role(status)
    }

    /// A long log takes its time at the start.
    fn look_at_replay(&mut self, now: Millis, status: &ReplicaStatus) {
        let Some(told) = self.replay_told else { return };
        let (applied, committed) = (status.applied_index, status.commit_index);
        if applied >= committed {
            self.replay_told = None;
        } else if now - told >= RECOVERY_PROGRESS_MS {
            self.replay_told = Some(now);
            log::info!("applying the log: at entry {applied} of {committed}");
        }
    }

    fn look_at_role(&mut self, status: &ReplicaStatus) -> bool {
        let (role, term, leader) = (status.role, status.term, status.leader);
        if (role, term, leader) == (self.role, self.term, self.leader) {
            return false;
        }
        log::debug!("{} in term {term}", role.as_str());
        match (leader.and_then(|leader| self.identity(leader)), self.leader()) {
            (Some(_), _) if role == RoleName::Leader => log::info!("this node is the leader of term {term}"),
            (Some(leader), _) => log::info!("following {leader} in term {term}"),
            (None, Some(old)) => {
                log::info!("{old}, the leader of term {}, is gone: looking for another", self.term);
            }
            (None, None) => {}
        }
        (self.role, self.term) = (role, term);
        std::mem::replace(&mut self.leader, leader) != leader
    }

    /// A member's name.
    #[must_use]
    pub(super) fn identity(&self, id: NodeId) -> Option<&str> {
        self.members.iter().find(|member| member.id == id).map(|member| member.name.as_str())
    }

    /// Says what a node that does not vote waits for, when a disk is full and what then works, and when that is over.
    fn look_at_health(&mut self, status: &ReplicaStatus) {
        match std::mem::replace(&mut self.standing, status.standing) {
            old if old == status.standing => {}
            _ if status.standing == MemberStatus::Voter => log::info!("this node votes from here on"),
            _ if status.standing == MemberStatus::Learner => {
                log::info!("this node is a member of the cluster, and votes as soon as it has everything");
            }
            _ if status.standing == MemberStatus::Spare => log::info!(
                "this node is a member of the cluster, and a spare: it gets a vote when a voter is removed, or with a second \
                 spare"
            ),
            _ if status.standing == MemberStatus::ReadOnly => {
                log::info!("this node is a member of the cluster, without a vote");
            }
            _ => {}
        }
        match (std::mem::replace(&mut self.is_full, status.is_full), status.is_full) {
            (false, true) => log::warn!(
                "there is no space for more data: this node refuses writes that need it with 507; make space on the disk of its working \
                 directory, or delete keys, and it goes on by itself"
            ),
            (true, false) => log::info!("there is space again"),
            _ => {}
        }
        let leader_was_full = std::mem::replace(&mut self.leader_is_full, status.leader_is_full);
        if leader_was_full != status.leader_is_full && !status.is_full {
            if status.leader_is_full {
                log::warn!("the leader's disk is full: writes that need space are refused with 507");
            } else {
                log::info!("the leader's disk has room: writes are taken again");
            }
        }
    }
}

/// The protocol knows nodes by their numbers only, and so does what it logs.
fn learn_names(members: &[Member]) {
    logging::set_names(members.iter().map(|member| (member.id.to_string(), member.name.clone())).collect());
}
