//! Keeps a command of a new format level out of the log until all members can apply it.
//!
//! The node that receives such a write checks the members, so that it sends nothing to a leader that cannot
//! read it. The leader checks them again, and raises the cluster's level directly before the command: see
//! `leader/admission.rs`.
//!
//! The first stored token raises the level to 2. Only [`Command::Upgrade`] raises it further: to the
//! highest level that all members support. Its entry is the same for every level, and has level 3. Only the
//! configuration before it says which level begins.

use std::collections::BTreeMap;

use crate::kv::command::Command;
use crate::kv::store::Store;
use crate::limits::MEMBERS_MAX;
use crate::limits::levels::{LEVEL, LEVEL_FIRST, TOKENS_LEVEL, UPGRADE_LEVEL_MIN};
use crate::raft::members::Member;
use crate::raft::raft::Raft;
use crate::raft::storage::NodeStorage;
use crate::raft::types::{ClusterId, NodeId, ProcessId};
use crate::replica::cluster::bootstrap::PeerInfo;
use crate::replica::io::{Applied, Outcome};
use crate::replica::replica::Replica;

/// The format levels that peers have reported in their handshakes. They are tracked here because the configuration may
/// lack them: a leader that supports only level 1 does not write them.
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

    /// The level that a member's latest known process supports.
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
        if known.is_met() { known.level_max } else { LEVEL_FIRST }
    }

    /// Refuses a write that needs a higher format level than the cluster has, if the level must not be raised
    /// for it. Returns the outcome for the client, or `None` if the write may proceed.
    pub(super) fn refusal(
        &self,
        raft: &Raft<impl NodeStorage>,
        store: &Store,
        command: &Command,
        is_retry: impl FnOnce() -> bool,
    ) -> Option<Outcome> {
        let level = command.level();
        let configuration = raft.configuration();
        if level <= configuration.level {
            return None;
        }
        if level > TOKENS_LEVEL && *command != Command::Upgrade {
            return Some(Outcome::UpgradeNeeded);
        }

        let old = configuration.members().iter().filter(|member| self.supported_level(raft, member) < level);
        let mut names: Vec<String> = old.map(|member| member.name.clone()).collect();
        names.sort_unstable();
        names.dedup();
        if !names.is_empty() {
            return Some(Outcome::NodesTooOld(names));
        }

        if is_retry() {
            return Some(Outcome::Applied(Applied::KeyReused));
        }

        let Command::Token(change) = command else { return None };
        let refusal = store.tokens().check(change).err()?;
        Some(Outcome::Applied(Applied::Refused(refusal)))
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

    /// Whether [`Command::Upgrade`] would raise the level.
    pub(super) fn can_upgrade(&self) -> bool {
        let level = self.levels.common(&self.raft);
        self.has_joined() && level >= UPGRADE_LEVEL_MIN && level > self.cluster_level()
    }
}
