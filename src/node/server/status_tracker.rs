//! Tracks the replica's status: logs its changes, and provides the names of the members and the leader.

use crate::common::logging;
use crate::common::util::time::Millis;
use crate::node::net::throttle::Throttle;
use crate::node::raft::members::{Configuration, Member};
use crate::node::raft::types::{Index, NodeId, Term};
use crate::node::replica::io::{MemberStatus, NodeStorage, RoleName};
use crate::node::replica::replica::Replica;

/// Interval between progress lines at startup, in milliseconds.
pub(crate) const RECOVERY_PROGRESS_MS: u64 = 1_000;

/// The replica's status as of the last update, kept so that changes can be detected and logged.
#[derive(Debug)]
pub(super) struct StatusTracker {
    /// This node's name.
    own_name: String,
    members: Vec<Member>,
    /// The index of the configuration entry that `members` comes from; 0 until there is one.
    members_index: Index,
    role: RoleName,
    term: Term,
    leader: Option<NodeId>,
    member_status: MemberStatus,
    is_full: bool,
    leader_is_full: bool,
    memory_warnings: Throttle,
    /// When the progress of the log replay was last logged. `None`: the replay is complete.
    replay_logged_at: Option<Millis>,
}

impl StatusTracker {
    /// Creates the tracker. `members` are the nodes of the configuration file, with this node first.
    #[must_use]
    pub(super) fn new(members: Vec<Member>) -> StatusTracker {
        set_log_names(&members);
        StatusTracker {
            own_name: members[0].name.clone(),
            members,
            members_index: Index(0),
            role: RoleName::Follower,
            term: Term(0),
            leader: None,
            member_status: MemberStatus::default(),
            is_full: false,
            leader_is_full: false,
            memory_warnings: Throttle::default(),
            replay_logged_at: Some(Millis(0)),
        }
    }

    /// This node's name.
    #[must_use]
    pub(super) fn own_name(&self) -> &str {
        &self.own_name
    }

    /// All members, sorted by name. Until there is a cluster: the nodes of the configuration file.
    #[must_use]
    pub(super) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Updates the members. Returns whether the configuration entry has changed.
    pub(super) fn update_members(&mut self, index: Index, configuration: &Configuration) -> bool {
        if index == self.members_index {
            return false;
        }
        self.members_index = index;
        self.members = configuration.members().to_vec();
        self.members.sort_by(|left, right| left.name.cmp(&right.name));
        set_log_names(&self.members);
        true
    }

    /// The leader's name, if it is known.
    #[must_use]
    pub(super) fn leader(&self) -> Option<&str> {
        self.identity(self.leader?)
    }

    /// Logs what has changed since the last update. Returns whether the leader has changed.
    ///
    /// It runs in every turn, so it does not build the replica's whole status.
    pub(super) fn update(&mut self, now: Millis, replica: &Replica<impl NodeStorage>) -> bool {
        let raft = replica.raft();
        self.log_replay(now, replica.store().applied_index(), raft.commit_index());
        self.log_member_status(replica.member_status());
        if !raft.storage().has_lost_files()
            && !raft.leader().is_some_and(|leader| raft.has_lost_files(leader))
        {
            self.log_space(raft.storage().is_full(), raft.leader_is_full());
        }
        self.update_role(raft.role(), raft.term(), raft.leader())
    }

    /// Logs that a write was refused for lack of memory. A large write can be refused while the status shows no
    /// shortage, so logging the changes of the status is not enough.
    pub(super) fn log_out_of_memory(&mut self, now: Millis) {
        if self.memory_warnings.permits(now) {
            log::warn!(
                "refused a write with 507: a voter has reached its memory limit; see memory_max in keva.toml"
            );
        }
    }

    /// Logs the progress of the replay at startup, which takes time with a long log.
    fn log_replay(&mut self, now: Millis, applied: Index, committed: Index) {
        let Some(logged_at) = self.replay_logged_at else { return };
        if applied >= committed {
            self.replay_logged_at = None;
        } else if now - logged_at >= RECOVERY_PROGRESS_MS {
            self.replay_logged_at = Some(now);
            log::info!("applying the log: at entry {applied} of {committed}");
        }
    }

    fn update_role(&mut self, role: RoleName, term: Term, leader: Option<NodeId>) -> bool {
        if role == self.role && term == self.term && leader == self.leader {
            return false;
        }

        log::debug!("{} in term {term}", role.as_str());
        if let Some(name) = leader.and_then(|leader| self.identity(leader)) {
            if role == RoleName::Leader {
                log::info!("this node is the leader of term {term}");
            } else {
                log::info!("following {name} in term {term}");
            }
        } else if let Some(old) = self.leader() {
            log::info!("{old}, the leader of term {}, is gone: looking for another", self.term);
        }

        let leader_changed = leader != self.leader;
        self.role = role;
        self.term = term;
        self.leader = leader;
        leader_changed
    }

    /// A member's name.
    #[must_use]
    pub(super) fn identity(&self, id: NodeId) -> Option<&str> {
        self.members.iter().find(|member| member.id == id).map(|member| member.name.as_str())
    }

    /// Logs changes of this node's voting status.
    fn log_member_status(&mut self, member_status: MemberStatus) {
        if member_status == self.member_status {
            return;
        }
        self.member_status = member_status;

        match member_status {
            MemberStatus::Voter => log::info!("this node is now a voter"),
            MemberStatus::Learner => {
                log::info!(
                    "this node is joining: it can get a vote when it has caught up; see keva help cluster"
                );
            }
            MemberStatus::Spare => log::info!(
                "this node is a spare: it gets a vote when a voter is removed or a second spare joins"
            ),
            MemberStatus::ReadOnly => log::info!("this node is a read-only member: it does not vote"),
            _ => {}
        }
    }

    /// Logs when this node or the leader runs out of space or recovers.
    fn log_space(&mut self, is_full: bool, leader_is_full: bool) {
        if is_full && !self.is_full {
            log::warn!(
                "there is no space for more data: this node refuses writes that need space with 507; make \
                 space on the disk of its working directory, or delete keys; writes then resume automatically"
            );
        } else if self.is_full && !is_full {
            log::info!("there is space again");
        }
        self.is_full = is_full;

        let leader_space_changed = self.leader_is_full != leader_is_full;
        if leader_space_changed && !is_full {
            if leader_is_full {
                log::warn!("the leader's disk is full: writes that need space are refused with 507");
            } else {
                log::info!("the leader's disk has space again: writes are accepted");
            }
        }
        self.leader_is_full = leader_is_full;
    }
}

/// Gives the members' names to the logger, which puts them in place of the node IDs in Raft's lines.
fn set_log_names(members: &[Member]) {
    let names = members.iter().map(|member| (member.id.to_string(), member.name.clone()));
    logging::set_names(names.collect());
}
