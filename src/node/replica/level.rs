//! Keeps a command of a new format level out of the log until all members can apply it.
//!
//! The node that receives a write refuses it if the cluster's level is too low, and the leader checks again: see
//! `leader/admission.rs`. A level rises in two ways:
//!
//! - **Up to [`LEVEL_MIN`], each leader raises it** as soon as it leads. It asks no member, because those that
//!   elected it support that level. From below [`HISTORY_LEVEL`], it first turns the history off: the operator has
//!   not chosen to keep deleted values.
//! - **Above that, only [`Command::Upgrade`] raises it,** to the highest level that all members support. Its entry is
//!   the same for every level. Only the configuration before it says which level begins.
//!
//! [`HISTORY_LEVEL`]: crate::common::limits::levels::HISTORY_LEVEL

use std::collections::BTreeMap;

use crate::common::limits::MEMBERS_MAX;
use crate::common::limits::levels::{LEVEL, LEVEL_FIRST, LEVEL_MIN};
use crate::common::util::time::Millis;
use crate::node::kv::command::Command;
use crate::node::raft::members::Member;
use crate::node::raft::raft::Raft;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{ClusterId, NodeId, ProcessId};
use crate::node::replica::cluster::bootstrap::PeerInfo;
use crate::node::replica::replica::Replica;

/// The format levels that peers have reported in their handshakes. They are tracked here because the configuration
/// learns of a member's new program only later.
#[derive(Debug)]
pub(super) struct Levels {
    /// The level that this process supports.
    own_max: u16,
    /// The latest process of each peer, and the level that it supports. To bound memory, the map is cleared when it
    /// reaches twice [`MEMBERS_MAX`] entries.
    supported: BTreeMap<NodeId, (ProcessId, u16)>,
    /// The highest format level that peers have reported, by cluster, because a new node may also meet nodes of a
    /// cluster that it does not join. To bound memory, the map is cleared when it reaches twice [`MEMBERS_MAX`]
    /// entries.
    reported: BTreeMap<ClusterId, u16>,
}

impl Levels {
    pub(super) fn new(own_max: u16) -> Levels {
        Levels { own_max, supported: BTreeMap::new(), reported: BTreeMap::new() }
    }

    pub(super) fn on_greeting(&mut self, other: &PeerInfo) {
        let Member { id, process_id, level_max, .. } = other.member;
        if self.supported.len() >= 2 * MEMBERS_MAX {
            self.supported.clear();
        }
        self.supported.insert(id, (process_id, level_max));

        if let Some(membership) = other.membership {
            if self.reported.len() >= 2 * MEMBERS_MAX {
                self.reported.clear();
            }
            let level = self.reported.entry(membership.cluster).or_insert(LEVEL_FIRST);
            *level = membership.level.max(*level);
        }
    }

    /// The highest level that this program and all members support.
    pub(super) fn common(&self, raft: &Raft<impl NodeStorage>) -> u16 {
        let members = raft.configuration().members();
        members.iter().map(|member| self.supported_level(raft, member)).fold(LEVEL, u16::min)
    }

    /// The level that a member's latest known process supports. A process that supports less than [`LEVEL_MIN`] cannot
    /// connect, so it does not count.
    fn supported_level(&self, raft: &Raft<impl NodeStorage>, member: &Member) -> u16 {
        if member.id == raft.id() {
            return self.own_max;
        }

        let known = raft.last_met(member.id).unwrap_or(member);
        if let Some((process_id, level)) = self.supported.get(&member.id)
            && *process_id == known.process_id
        {
            return *level;
        }
        if known.is_met() { known.level_max.max(LEVEL_MIN) } else { LEVEL_MIN }
    }
}

impl<S: NodeStorage> Replica<S> {
    /// The cluster's level, even if this node's log has not reached it yet. For a node without a cluster: the
    /// highest level of those that it has met.
    #[must_use]
    pub fn cluster_level(&self) -> u16 {
        let configuration = self.raft.configuration();
        let reported = if configuration.cluster == ClusterId::default() {
            self.levels.reported.values().max()
        } else {
            self.levels.reported.get(&configuration.cluster)
        };
        reported.map_or(configuration.level, |level| configuration.level.max(*level))
    }

    /// The cluster's format level according to this node's log, which may lag.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.raft.configuration().level
    }

    /// Whether the command needs a higher format level than the cluster has, and cannot raise it.
    pub(super) fn needs_upgrade(&self, command: &Command) -> bool {
        command.level() > self.level() && *command != Command::Upgrade
    }

    /// Whether [`Command::Upgrade`] would raise the level.
    pub(super) fn can_upgrade(&self) -> bool {
        self.has_joined() && self.levels.common(&self.raft) > self.cluster_level()
    }

    /// On the leader: raises a level below [`LEVEL_MIN`]. If the disk is full, a later call tries again.
    pub(super) fn raise_to_lowest_level(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.level() >= LEVEL_MIN || !self.may_propose() || self.leader(now).is_paused() {
            return Ok(());
        }

        // The raise may need the next sequence number, and would cancel each earlier write that comes after it.
        while self.writes.next_to_offer(now).is_some() {
            let is_handled = self.propose_own(now)?;
            if !is_handled {
                return Ok(());
            }
        }
        // One of those writes may have been an upgrade.
        if self.level() >= LEVEL_MIN {
            return Ok(());
        }
        let id = self.writes.take_id();
        self.leader(now).raise_to_lowest_level(id)
    }
}
