//! The cluster configuration: which nodes are members, and which of them vote.
//!
//! A configuration entry holds the complete configuration. It takes effect on a node as soon as it is in that
//! node's log, committed or not (thesis, section 4.1). It is stored nowhere else: after a truncation or a
//! snapshot installation, the newest remaining configuration applies.
//!
//! Consecutive configurations differ by at most one voter. So their majorities overlap, and the old and the
//! new configuration cannot elect two leaders in one term.
//!
//! A member without a vote is a learner. It receives the log but does not count towards any majority.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::{LEVEL, LEVEL_FIRST, LEVEL_MIN, REMOVALS_LEVEL};
use crate::common::limits::{
    ADDRESS_UNKNOWN, ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, HEARTBEATS_PER_ELECTION_TIMEOUT,
    IDENTITY_BYTES_MAX, MEMBERS_MAX, SNAPSHOT_CHUNK_BYTES,
};
use crate::common::util::pack::{short_list, unpack_first};
use crate::node::raft::entry::{Entry, EntryKind};
use crate::node::raft::storage::{Result, Storage};
use crate::node::raft::types::{ClusterId, Incarnation, Index, NodeId, ProcessId};

/// Longest heartbeat interval, in milliseconds, however long the election timeout is.
pub const HEARTBEAT_INTERVAL_MS_MAX: u64 = 1_000;

/// The version of the configuration encoding. Fields may be added without changing it: older nodes ignore
/// them.
const VERSION: u8 = 1;

/// How many removed nodes a configuration remembers. Each adds nine bytes to every later configuration.
const REMOVED_MAX: usize = 128;

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's ID.
    pub id: NodeId,
    /// The node's name. A node that replaces this one has the same name.
    pub name: String,
    /// An IP address or a host name.
    pub address: String,
    /// The port for other nodes.
    pub keva_port: u16,
    /// The port for clients.
    pub user_port: u16,
    /// The node's election timeout, in milliseconds.
    pub wait_time_ms: u64,
    /// `true` for a voter, `false` for a learner.
    pub votes: bool,
    /// Whether the node may be promoted to voter once it has caught up. `false` for a read-only node.
    pub may_vote: bool,
    /// Whether the node keeps leadership when it gets it. With `false`, it leads only while no other voter
    /// can. Older releases drop this field, so ask [`Raft::leads`](crate::node::raft::raft::Raft::leads), which
    /// also knows what the node itself has reported.
    #[serde(default = "leads_default", skip_serializing_if = "bool::clone")]
    pub leads: bool,
    /// The node's latest process that the cluster knows of. Incarnation 0 means that the node was never
    /// contacted, and that `id` is a placeholder.
    #[serde(rename = "life")]
    pub process_id: ProcessId,
    /// The [`LEVEL`] of the node's program. The stored configurations of 0.1.0 lack this field.
    #[serde(rename = "level_supported", default = "level_first")]
    pub level_max: u16,
    /// Always [`LEVEL_FIRST`], and never read. The last release refuses a member without this field.
    #[serde(rename = "level_max", default = "level_first")]
    pub level_automatic: u16,
    /// Whether `keva recover` made a new cluster from this node's data. The other members accept no writes while it
    /// remains a member, because clients may be using the new cluster: see
    /// [`Raft::handle_separation`](crate::node::raft::raft::Raft::handle_separation).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_separate: bool,
}

fn leads_default() -> bool {
    true
}

fn level_first() -> u16 {
    LEVEL_FIRST
}

/// The members of a cluster, with the cluster's identity.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Configuration {
    /// The cluster's ID, chosen at random when it was founded.
    pub cluster: ClusterId,
    /// The cluster's name, if it has one.
    pub cluster_name: Option<String>,
    /// The cluster from which this one was recovered, after that cluster had permanently lost its majority.
    pub before: Option<ClusterId>,
    /// The format level in use: see [`LEVEL`]. Never decreases.
    pub level: u16,
    /// The members, sorted by ID, without duplicates.
    #[serde(deserialize_with = "short_list")]
    members: Vec<Member>,
    /// The nodes that the operator has removed and the voters that were replaced, oldest first. They are
    /// remembered because a node that was still catching up does not know that it was a member, and asks to
    /// join again. At most [`REMOVED_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "short_list")]
    removed: Vec<NodeId>,
}

/// What a node tells its peers about the cluster that its data belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Membership {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The cluster from which this one was recovered: see [`Configuration::before`].
    pub before: Option<ClusterId>,
    /// The cluster's format level: see [`Configuration::level`].
    pub level: u16,
    /// The index of the newest committed configuration that includes the node, or 0 if there is none yet.
    pub listed: Index,
    /// The CRC-32C of the configuration at the index `listed`.
    #[serde(default)]
    pub list_crc: u32,
}

impl Membership {
    /// Whether `other` is a different cluster that descends from the same data (`keva recover`).
    #[must_use]
    pub(crate) fn is_related(self, other: Membership) -> bool {
        if self.cluster == other.cluster {
            return false;
        }
        let shares_origin = self.before.is_some_and(|before| other.descends_from(before));
        shares_origin || other.descends_from(self.cluster)
    }

    /// Whether this is `cluster`, or was recovered from it.
    fn descends_from(self, cluster: ClusterId) -> bool {
        self.cluster == cluster || self.before == Some(cluster)
    }
}

impl Member {
    /// The address and ports, for messages.
    #[must_use]
    pub fn place(&self) -> String {
        format!("{}, keva_port {}, user_port {}", self.address, self.keva_port, self.user_port)
    }

    /// Whether the node was ever contacted, so that `id` is its real ID and not a placeholder.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.process_id.incarnation > Incarnation(0)
    }

    /// Whether the ID, name, address and election timeout are valid.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let timeouts = ELECTION_TIMEOUT_MS_MIN..=ELECTION_TIMEOUT_MS_MAX;
        let lengths = 1..=IDENTITY_BYTES_MAX;
        let has_valid_lengths = lengths.contains(&self.name.len()) && lengths.contains(&self.address.len());
        self.id != NodeId(0) && has_valid_lengths && timeouts.contains(&self.wait_time_ms)
    }

    /// Sets the address at which a peer sees the node, unless the address is already known. Returns whether
    /// it was set.
    pub(crate) fn see_at(&mut self, address: &str) -> bool {
        let is_unknown = self.address == ADDRESS_UNKNOWN;
        if is_unknown {
            self.address = address.to_owned();
        }
        is_unknown
    }

    /// Whether this is a spare: a learner that is promoted when a voter is removed or a second spare joins (see
    /// `plan`). In a cluster with only one voter, a learner does not count as a spare: it waits for a third node.
    #[must_use]
    pub(crate) fn is_spare(&self, members: &[Member]) -> bool {
        let voters: Vec<&Member> = members.iter().filter(|member| member.votes).collect();
        let is_complete = voters.len() > 1 && voters.len() % 2 == 1;
        let awaits_vote = self.may_vote && !self.votes;
        let is_replacement = voters.iter().any(|voter| voter.name == self.name);
        awaits_vote && is_complete && !is_replacement
    }

    /// Whether both have the same address and peer port.
    #[must_use]
    pub fn has_address_of(&self, other: &Member) -> bool {
        self.address == other.address && self.keva_port == other.keva_port
    }
}

impl Configuration {
    /// The configuration of a new cluster. The members may be in any order.
    #[must_use]
    pub fn new(cluster: ClusterId, cluster_name: Option<String>, members: Vec<Member>) -> Configuration {
        let new = Configuration { cluster, cluster_name, level: LEVEL_MIN, ..Configuration::default() };
        new.with_members(members)
    }

    /// This configuration with its members replaced by `members`, which may be in any order.
    #[must_use]
    pub fn with_members(&self, mut members: Vec<Member>) -> Configuration {
        members.sort_by_key(|member| member.id);
        Configuration {
            members,
            cluster_name: self.cluster_name.clone(),
            removed: self.removed.clone(),
            ..*self
        }
    }

    /// Encodes the configuration as the payload of an entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut payload = vec![VERSION];
        rmp_serde::encode::write_named(&mut payload, self).expect("encoding into memory cannot fail");
        payload
    }

    /// Decodes and validates the payload of a configuration entry.
    ///
    /// # Errors
    /// When the payload is invalid. Never panics, whatever the input.
    pub fn decode(payload: &[u8]) -> Result<Configuration, String> {
        let (version, body) = payload.split_first().ok_or("the configuration is empty")?;
        if *version != VERSION {
            return Err(format!("the configuration has version {version}, but this Keva supports {VERSION}"));
        }

        let configuration: Configuration =
            unpack_first(body).map_err(|error| format!("the configuration cannot be read: {error}"))?;
        if configuration.level > LEVEL {
            return Err(format!("the cluster has format {}, but this Keva has {LEVEL}", configuration.level));
        }
        configuration.check().map_err(|rule| format!("the configuration {rule}"))?;
        Ok(configuration)
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.members.len() > MEMBERS_MAX {
            return Err("has too many members");
        }
        if self.removed.len() > REMOVED_MAX {
            return Err("has too many removed nodes");
        }
        if !self.members.is_sorted_by(|member, next| member.id < next.id) {
            return Err("is not sorted by node ID");
        }
        let has_voter = self.voters().next().is_some();
        let all_are_sound = self.members.iter().all(Member::is_sound);
        if !has_voter || !all_are_sound {
            return Err("has no voter or an invalid member");
        }
        Ok(())
    }

    /// The members, sorted by ID.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this ID.
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Whether a member has this name.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.name == name)
    }

    /// The IDs of the voters.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|member| member.votes).map(|member| member.id)
    }

    /// Whether `id` is a voter.
    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|member| member.votes)
    }

    /// The heartbeat interval in milliseconds, derived from the shortest election timeout of any member.
    #[must_use]
    pub(crate) fn heartbeat_interval_ms(&self) -> u64 {
        let shortest = self.members.iter().map(|member| member.wait_time_ms).min().unwrap_or_default();
        (shortest / HEARTBEATS_PER_ELECTION_TIMEOUT).clamp(1, HEARTBEAT_INTERVAL_MS_MAX)
    }

    /// This configuration with `member` added. It replaces a member with the same ID.
    #[must_use]
    pub(super) fn with(&self, member: Member) -> Configuration {
        let mut members = self.without(member.id).members;
        members.push(member);
        self.with_members(members)
    }

    /// This configuration without the member `id`.
    #[must_use]
    pub(super) fn without(&self, id: NodeId) -> Configuration {
        let mut other = self.clone();
        other.members.retain(|member| member.id != id);
        other
    }

    /// Records that the node `id` was removed.
    pub(super) fn remember_removal(&mut self, id: NodeId) {
        if self.removed.len() == REMOVED_MAX {
            self.removed.remove(0);
        }
        self.removed.push(id);
    }

    /// Whether the removal of the node `id` is on record.
    pub(crate) fn has_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id)
    }

    /// Whether the node `id` may have been removed from the cluster. `its_level` is the cluster's format level as that
    /// node knows it. Any non-member may have been removed if the list of removals is incomplete: it is not kept below
    /// [`REMOVALS_LEVEL`], and a full list drops its oldest IDs.
    pub(crate) fn may_have_removed(&self, id: NodeId, its_level: u16) -> bool {
        if self.get(id).is_some() {
            return false;
        }
        let is_record_complete =
            self.level.min(its_level) >= REMOVALS_LEVEL && self.removed.len() < REMOVED_MAX;
        !is_record_complete || self.has_removed(id)
    }

    /// This configuration updated with what the members have reported about themselves. An update cannot change a
    /// vote, and one that changes the name is ignored unless the node is the only member.
    #[must_use]
    pub(super) fn with_updates(&self, updates: &BTreeMap<NodeId, Member>) -> Configuration {
        let mut members = Vec::with_capacity(self.members.len());
        for known in &self.members {
            match updates.get(&known.id) {
                Some(update) if update.name == known.name || self.members.len() == 1 => {
                    // Only a later process of the node can clear this flag.
                    let stays_separate = known.is_separate && update.process_id == known.process_id;
                    let is_separate = update.is_separate || stays_separate;
                    members.push(Member { votes: known.votes, is_separate, ..update.clone() });
                }
                _ => members.push(known.clone()),
            }
        }
        self.with_members(members)
    }

    /// The number of nodes that are voters in exactly one of the two configurations.
    #[must_use]
    pub fn voters_apart(&self, other: &Configuration) -> usize {
        let only_here = self.voters().filter(|voter| !other.is_voter(*voter)).count();
        let only_there = other.voters().filter(|voter| !self.is_voter(*voter)).count();
        only_here + only_there
    }
}

/// The newest configuration entry at or before `up_to`, which must not be before the start of the log. If the
/// log has none, this is the entry at the start of the snapshot: a copy of the configuration at the
/// snapshot's last index. `None` if no cluster was founded yet.
///
/// # Errors
/// When the stored data is corrupt.
pub fn configuration_entry<S: Storage>(storage: &S, up_to: Index) -> Result<Option<Entry<'_>>> {
    if let Some(index) = storage.configuration_index(up_to) {
        return storage.entry(index).map(Some);
    }

    let Some(snapshot) = storage.snapshot() else { return Ok(None) };
    let len = usize::try_from(snapshot.bytes).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
    let first_chunk = storage.read_snapshot(0, len)?;
    Ok(first_entry(first_chunk))
}

/// The CRC-32C of the payload at `index`, if the log still has that entry. It distinguishes the cluster's
/// configurations from those that a rolled-back node wrote at the same index.
///
/// # Errors
/// When the stored data is corrupt.
pub(crate) fn list_crc<S: Storage>(storage: &S, index: Index) -> Result<Option<u32>> {
    let is_in_log = storage.log_start().index < index && index <= storage.last_index();
    if !is_in_log {
        return Ok(None);
    }
    let entry = storage.entry(index)?;
    Ok(Some(crc32c::crc32c(entry.payload())))
}

/// The configuration entry at the start of a snapshot's content.
#[must_use]
pub fn first_entry(content: &[u8]) -> Option<Entry<'_>> {
    let entry = Entry::decode(content).ok()?;
    if entry.kind() == EntryKind::Configuration { Some(entry) } else { None }
}
