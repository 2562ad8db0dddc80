//! Keeps a command of a new format level out of the log until all members can apply it.
//!
//! The node that receives such a write checks the members, so that it sends nothing to a leader that cannot
//! read it. The leader checks them again, and raises the cluster's level directly before the command. It does
//! so only for a write that will take effect, because no node can be downgraded afterwards.
//!
//! The first stored token raises the level to 2. Only [`Command::Upgrade`] raises it further: to the
//! highest level that all members support. Its entry is the same for every level, and has level 3. Only the
//! configuration before it says which level begins.

use std::collections::BTreeMap;

use crate::kv::command::{Command, Write};
use crate::kv::payload::{Payload, level_of};
use crate::kv::tokens::TOKENS_LEVEL;
use crate::limits::MEMBERS_MAX;
use crate::raft::members::{LEVEL, LEVEL_FIRST, Member, UPGRADE_LEVEL_MIN};
use crate::raft::storage::{NodeStorage, StorageError};
use crate::raft::types::{ClusterId, NodeId, ProcessId};
use crate::replica::cluster::bootstrap::PeerInfo;
use crate::replica::held_payload::HeldPayload;
use crate::replica::io::{Applied, Outcome};
use crate::replica::proposals::Proposal;
use crate::replica::replica::Replica;
use crate::replica::writes::level_placeholder;
use crate::util::time::{LogicalTime, Millis};

/// What greetings have said about levels. The configuration may lag: a leader of level 1 writes no supported
/// levels.
#[derive(Debug)]
pub(super) struct Levels {
    /// The level that this process supports.
    own_max: u16,
    /// The latest process of each peer, and the level that it supports. Cleared at twice [`MEMBERS_MAX`].
    supported: BTreeMap<NodeId, (ProcessId, u16)>,
    /// The highest level that a peer has reported for each cluster. A new node may also meet nodes of a cluster
    /// that it does not join. Cleared at twice [`MEMBERS_MAX`].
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

    /// The cluster's level, as far as this node's log reaches.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.raft.configuration().level
    }

    /// Whether [`Command::Upgrade`] would raise the level.
    pub(super) fn can_upgrade(&self) -> bool {
        let level = self.common_level();
        self.has_joined() && level >= UPGRADE_LEVEL_MIN && level > self.cluster_level()
    }

    /// The highest level that this program and all members support.
    fn common_level(&self) -> u16 {
        let members = self.raft.configuration().members();
        members.iter().map(|member| self.supported_level(member)).fold(LEVEL, u16::min)
    }

    /// On the leader: the level that the cluster must have before this payload is appended.
    pub(super) fn level_for(&self, payload: &[u8]) -> u16 {
        // A command without fields is encoded as its name. This spares other writes the decoding.
        if payload.ends_with(b"Upgrade")
            && let Ok(Payload { id, write, .. }) = Payload::decode(payload)
            && write.command == Command::Upgrade
        {
            // A process that has ended may have run a release whose upgrade meant level 3.
            let origin = self.raft.last_met(id.origin);
            if origin.is_some_and(|origin| origin.process_id.incarnation == id.incarnation) {
                return self.common_level().max(UPGRADE_LEVEL_MIN);
            }
        }
        level_of(payload)
    }

    /// The level that a member's latest known process supports.
    fn supported_level(&self, member: &Member) -> u16 {
        if member.id == self.raft.id() {
            return self.levels.own_max;
        }

        let known = self.raft.last_met(member.id).unwrap_or(member);
        if let Some((process_id, level)) = self.levels.supported.get(&member.id)
            && *process_id == known.process_id
        {
            return *level;
        }
        if known.is_met() { known.level_max } else { LEVEL_FIRST }
    }

    /// The outcome of a write that needs a higher level than the cluster has, if the level must not be raised
    /// for it.
    pub(super) fn level_refusal(&self, write: &Write) -> Option<Outcome> {
        let level = write.command.level();
        let configuration = self.raft.configuration();
        if level <= configuration.level {
            return None;
        }
        if level > TOKENS_LEVEL && write.command != Command::Upgrade {
            return Some(Outcome::UpgradeNeeded);
        }

        let old = configuration.members().iter().filter(|member| self.supported_level(member) < level);
        let mut names: Vec<String> = old.map(|member| member.name.clone()).collect();
        names.sort_unstable();
        names.dedup();
        if !names.is_empty() {
            return Some(Outcome::NodesTooOld(names));
        }

        if let Some(key) = &write.idempotency_key
            && (self.store.remembers(key) || self.is_proposed(key))
        {
            return Some(Outcome::Applied(Applied::KeyReused));
        }

        let Command::Token(change) = &write.command else { return None };
        let refusal = self.store.tokens().check(change).err()?;
        Some(Outcome::Applied(Applied::Refused(refusal)))
    }

    /// On the leader: raises the level and appends the write, or appends a placeholder that refuses the
    /// write.
    pub(super) fn propose_at_new_level(
        &mut self,
        now: Millis,
        payload: &mut HeldPayload,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        let Payload { id, write, .. } = Payload::decode(payload).expect("it was checked on arrival");
        let refusal = self.level_refusal(&write);
        // The origin of an attribution may have seen an upgrade that was not committed.
        let may_raise = write.level() == write.command.level();
        if refusal.is_none() && may_raise && self.store.sessions().is_newer(id) {
            return self.raise_level_and_propose(now, self.level_for(payload), payload, time);
        }

        let old_nodes = match refusal {
            Some(Outcome::NodesTooOld(names)) => names,
            _ => Vec::new(),
        };
        let write = level_placeholder(old_nodes).into();
        let mut placeholder = HeldPayload::Own(Payload { id, time, write }.encode());
        self.propose(&mut placeholder, time)
    }

    fn raise_level_and_propose(
        &mut self,
        now: Millis,
        level: u16,
        payload: &mut HeldPayload,
        time: LogicalTime,
    ) -> Result<Proposal, StorageError> {
        // A write that has to wait may never be appended, and the level cannot be lowered again.
        if !self.may_append(payload.len()) {
            return Ok(Proposal::NotNow);
        }
        let is_raised = self.raft.raise_level(now, level, payload.len())?;
        if !is_raised {
            return Ok(Proposal::DiskFull);
        }

        log::info!("the cluster now uses format {level}: older nodes cannot take part");
        self.propose(payload, time)
    }
}
