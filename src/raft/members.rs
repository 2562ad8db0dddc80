//! Who belongs to the cluster. One kind of log entry says it: the whole list, in force on a node as soon as it is
//! written there, committed or not (thesis, section 4.1). Nothing else remembers it: when the log's end is cut off, or a
//! snapshot takes its place, the list that is the newest then is in force again.
//!
//! Every entry has at most one voter more or less than the one before it. So any two majorities of neighbouring lists
//! have a node in common, and nobody can be elected beside a leader whose list is about to be replaced.
//!
//! A member with a vote is a voter, one without a copy: it gets everything and counts for nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::{
    ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, HEARTBEAT_INTERVAL_MS_MAX,
    HEARTBEATS_PER_ELECTION_TIMEOUT, IDENTITY_BYTES_MAX, MEMBERS_MAX, SNAPSHOT_CHUNK_BYTES,
};
use crate::raft::entry::{Entry, EntryKind};
use crate::raft::storage::{Storage, StorageError};
use crate::raft::types::{ClusterId, Incarnation, Index, NodeId, ProcessId};

/// How the list is written. Fields may be added: who does not know them leaves them out.
const VERSION: u8 = 1;

/// The newest formats that this program knows: kinds of messages, entries and commands, and how the state is written in a
/// snapshot. A program with a new one has a higher level, and uses it only in a cluster that has reached that level: when
/// all members know it. So nodes can be upgraded one by one, in any order, and go back until the last one is new.
pub const LEVEL: u16 = 1;
/// The formats of a new cluster.
const LEVEL_FIRST: u16 = 1;

/// The address of a node that was not told its own: it is where others see it.
pub const ADDRESS_UNKNOWN: &str = "0.0.0.0";

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Member {
    /// Its number.
    pub id: NodeId,
    /// Its name, for people, and for whoever comes to take its place.
    pub name: String,
    /// Where it can be reached: an IP address or a host name.
    pub address: String,
    /// The port for other nodes.
    pub keva_port: u16,
    /// The port for clients.
    pub user_port: u16,
    /// The base of its election timeout, in milliseconds.
    pub wait_time_ms: u64,
    /// Whether it has a vote.
    pub votes: bool,
    /// Whether it gets one once it has everything.
    pub may_vote: bool,
    /// Its last process that the cluster has met. Started 0 times: nobody has met it yet, and its number only stands for it.
    #[serde(rename = "life")]
    pub process_id: ProcessId,
    /// The [`LEVEL`] of its program.
    pub level_max: u16,
    /// A new cluster was made of its data (`keva recover`), without the other members. They take no writes as long as it is
    /// one of them: see [`Raft::handle_separation`](crate::raft::raft::Raft::handle_separation).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_separate: bool,
}

/// All members, in the order of their numbers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Configuration {
    /// The cluster's number: drawn when it was founded.
    pub cluster: ClusterId,
    /// The cluster's name, if it has one.
    pub cluster_name: Option<String>,
    /// The cluster that it was made of, after that had lost a majority for good.
    pub before: Option<ClusterId>,
    /// The formats that are used: see [`LEVEL`]. Never goes back.
    pub level: u16,
    /// The members.
    members: Vec<Member>,
}

/// What a node says of the cluster that its data belong to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Membership {
    /// The cluster.
    pub cluster: ClusterId,
    /// See [`Configuration::before`].
    pub before: Option<ClusterId>,
    /// See [`Configuration::level`].
    pub level: u16,
    /// The newest committed entry that lists the node among the members; 0 as long as it waits for one.
    pub listed: Index,
    /// The CRC-32C of that list.
    #[serde(default)]
    pub list_crc: u32,
}

impl Membership {
    /// Whether it is another cluster that began with the same data (`keva recover`).
    #[must_use]
    pub fn is_related(self, other: Membership) -> bool {
        let origins = |it: Membership| [Some(it.cluster), it.before];
        let is_shared = |cluster: &Option<ClusterId>| cluster.is_some() && origins(other).contains(cluster);
        self.cluster != other.cluster && origins(self).iter().any(is_shared)
    }
}

impl Member {
    /// Address and ports, for people.
    #[must_use]
    pub fn place(&self) -> String {
        format!("{}, keva_port {}, user_port {}", self.address, self.keva_port, self.user_port)
    }

    /// Whether its number is that of its working directory.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.process_id.incarnation > Incarnation(0)
    }

    /// Whether it can be one.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let waits = ELECTION_TIMEOUT_MS_MIN..=ELECTION_TIMEOUT_MS_MAX;
        let texts = [&self.name, &self.address];
        let has_texts = texts.iter().all(|text| (1..=IDENTITY_BYTES_MAX).contains(&text.len()));
        self.id != NodeId(0) && has_texts && waits.contains(&self.wait_time_ms)
    }

    /// Another node sees it there. Says whether that is news: it may have an address of its own.
    pub fn see_at(&mut self, address: &str) -> bool {
        let is_news = self.address == ADDRESS_UNKNOWN;
        if is_news {
            self.address = address.to_owned();
        }
        is_news
    }

    /// Whether it waits for another member to lose its vote, or for a second spare: see `plan`. Next to a sole voter it
    /// waits for a third node.
    #[must_use]
    pub fn is_spare(&self, members: &[Member]) -> bool {
        let voters: Vec<&Member> = members.iter().filter(|member| member.votes).collect();
        let is_complete = voters.len() > 1 && voters.len() % 2 == 1;
        !self.votes && self.may_vote && is_complete && voters.iter().all(|voter| voter.name != self.name)
    }

    /// Whether it is where the other one is.
    #[must_use]
    pub fn has_address_of(&self, other: &Member) -> bool {
        (&self.address, self.keva_port) == (&other.address, other.keva_port)
    }
}

impl Configuration {
    /// The list of a new cluster with these members, in any order.
    #[must_use]
    pub fn new(cluster: ClusterId, cluster_name: Option<String>, members: Vec<Member>) -> Configuration {
        let new = Configuration { cluster, cluster_name, level: LEVEL_FIRST, ..Configuration::default() };
        new.with_members(members)
    }

    /// The same cluster with these members, in any order.
    #[must_use]
    pub fn with_members(&self, mut members: Vec<Member>) -> Configuration {
        members.sort_by_key(|member| member.id);
        Configuration { members, cluster_name: self.cluster_name.clone(), ..*self }
    }

    /// The payload of its entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut payload = vec![VERSION];
        rmp_serde::encode::write_named(&mut payload, self).expect("memory takes a list of members");
        payload
    }

    /// Reads the payload of an entry.
    ///
    /// # Errors
    /// With what is wrong. Never panics, whatever the bytes.
    pub fn decode(payload: &[u8]) -> Result<Configuration, String> {
        let (version, body) = payload.split_first().ok_or("the list of members is empty")?;
        if *version != VERSION {
            return Err(format!(
                "the list of members has version {version}, this Keva knows version {VERSION}"
            ));
        }
        let configuration: Configuration = rmp_serde::from_slice(body)
            .map_err(|error| format!("the list of members cannot be read: {error}"))?;
        if configuration.level > LEVEL {
            return Err(format!("the cluster uses format {}, this Keva knows {LEVEL}", configuration.level));
        }
        configuration.check().map_err(|rule| format!("the list of members {rule}"))?;
        Ok(configuration)
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.members.len() > MEMBERS_MAX {
            return Err("is too long");
        }
        if !self.members.is_sorted_by(|one, next| one.id < next.id) {
            return Err("is not in order");
        }
        if self.voters().next().is_none() || !self.members.iter().all(Member::is_sound) {
            return Err("has impossible members");
        }
        Ok(())
    }

    /// The members, in the order of their numbers.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this number.
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The numbers of those who vote.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|member| member.votes).map(|member| member.id)
    }

    /// Whether this node has a vote.
    #[must_use]
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|member| member.votes)
    }

    /// How often a leader says that it is alive, in milliseconds: often enough for the least patient member.
    #[must_use]
    pub fn heartbeat_interval_ms(&self) -> u64 {
        let shortest = self.members.iter().map(|member| member.wait_time_ms).min().unwrap_or_default();
        (shortest / HEARTBEATS_PER_ELECTION_TIMEOUT).clamp(1, HEARTBEAT_INTERVAL_MS_MAX)
    }

    /// The same list with this member in it, in place of an earlier one of its number.
    #[must_use]
    pub(super) fn with(&self, member: Member) -> Configuration {
        let mut members = self.without(member.id).members;
        members.push(member);
        self.with_members(members)
    }

    /// The same list without this member.
    #[must_use]
    pub(super) fn without(&self, id: NodeId) -> Configuration {
        let mut other = self.clone();
        other.members.retain(|member| member.id != id);
        other
    }

    /// The same list with what its members have said of themselves since they were started. A directory keeps its name, unless
    /// no other node knows it, and no member gives itself a vote. With the last one that knows newer formats, the cluster begins to use them.
    #[must_use]
    pub(super) fn with_news(&self, news: &BTreeMap<NodeId, Member>) -> Configuration {
        let updated = |known: &Member| match news.get(&known.id) {
            Some(said) if said.name == known.name || self.members.len() == 1 => Member {
                votes: known.votes,
                // Only a later process of it can say that it is a member again.
                is_separate: said.is_separate || known.is_separate && said.process_id == known.process_id,
                ..said.clone()
            },
            _ => known.clone(),
        };
        let mut next = self.with_members(self.members.iter().map(updated).collect());
        next.level = next.level.max(next.level_of_all());
        next
    }

    /// The newest formats that all members know. One that nobody has met yet may know only the first.
    #[must_use]
    pub(super) fn level_of_all(&self) -> u16 {
        let known = |member: &Member| if member.is_met() { member.level_max } else { LEVEL_FIRST };
        self.members.iter().map(known).min().unwrap_or(LEVEL_FIRST)
    }

    /// How many nodes vote in one of the two lists and not in the other.
    #[must_use]
    pub fn voters_apart(&self, other: &Configuration) -> usize {
        let missing = |one: &Configuration, other: &Configuration| {
            one.voters().filter(|voter| !other.is_voter(*voter)).count()
        };
        missing(self, other) + missing(other, self)
    }
}

/// The newest entry up to `up_to`, which the log reaches, that lists the members. A snapshot begins with a copy of the one
/// that was in force at its end. `None` where no cluster was founded yet.
///
/// # Errors
/// When the disk gives back something else than was written.
pub fn configuration_entry<S: Storage>(storage: &S, up_to: Index) -> Result<Option<Entry<'_>>, StorageError> {
    if let Some(index) = storage.configuration_index(up_to) {
        return storage.entry(index).map(Some);
    }
    let Some(snapshot) = storage.snapshot() else { return Ok(None) };
    let len = usize::try_from(snapshot.bytes).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
    Ok(first_entry(storage.read_snapshot(0, len)?))
}

/// The CRC-32C of the payload at `index`, if the log still has it: that tells the lists of a cluster from those that an older
/// copy of a working directory has gone on with.
///
/// # Errors
/// When the disk gives back something else than was written.
pub fn list_crc<S: Storage>(storage: &S, index: Index) -> Result<Option<u32>, StorageError> {
    let is_there = storage.log_start().index < index && index <= storage.last_index();
    if is_there { Ok(Some(crc32c::crc32c(storage.entry(index)?.payload()))) } else { Ok(None) }
}

/// The entry at the beginning of a snapshot that lists the members.
#[must_use]
pub fn first_entry(content: &[u8]) -> Option<Entry<'_>> {
    Entry::decode(content).ok().filter(|entry| entry.kind() == EntryKind::Configuration)
}
