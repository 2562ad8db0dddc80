//! What a node knows of itself and of its cluster, for all answers about them.

use serde::{Serialize, Serializer};

use crate::metrics::{Responses, StorageUse, Traffic, TurnTimes};
use crate::peer::PeerLinkStatus;
use crate::raft::members;
use crate::raft::message::Trouble;
use crate::raft::types::{Index, NodeId};
use crate::replica::io::{InFlight, ReplicaStatus};
use crate::secrets::Validity;
use crate::util::loopback::is_loopback;
use crate::util::time::Millis;

/// What a node knows of itself and of its cluster.
#[derive(Clone, Debug)]
pub struct NodeView<'a> {
    /// What the replica knows.
    pub status: ReplicaStatus,
    /// All members, this node included, in the order they are to be shown in.
    pub members: Vec<Member<'a>>,
    /// The other nodes that this node was told of, by name or address. Why it and they do not speak with one another, when
    /// that is no failure.
    pub named: Vec<(&'a str, Option<&'a str>)>,
    /// Nodes of other clusters that began with the same data as this one.
    pub relatives: Vec<&'a str>,
    /// What waits on the node.
    pub in_flight: InFlight,
    /// The last entry that is durable on this node.
    pub synced_index: Index,
    /// A sync of its disk has gone on for an election timeout.
    pub is_disk_stalled: bool,
    /// Bytes of the log that the newest snapshot does not cover.
    pub log_bytes: u64,
    /// Open connections of clients.
    pub client_connections: usize,
    /// Streams and waiting requests that follow keys.
    pub watchers: usize,
    /// Answered requests.
    pub responses: &'a Responses,
    /// Bytes from and to clients.
    pub client_traffic: &'a Traffic,
    /// Bytes from and to the other nodes.
    pub peer_traffic: &'a Traffic,
    /// When the operator's certificate is valid, if there is one.
    pub certificate: Option<Validity>,
    /// The time of this host's clock, in seconds since 1970.
    pub second: u64,
    /// What was asked of the disk.
    pub storage: StorageUse,
    /// How long turns take.
    pub turns: &'a TurnTimes,
}

impl NodeView<'_> {
    /// A member's name.
    #[must_use]
    pub fn identity(&self, id: NodeId) -> Option<&str> {
        self.members.iter().find(|member| member.number == id).map(|member| member.identity)
    }

    /// This node's name.
    #[must_use]
    pub fn own_identity(&self) -> &str {
        self.identity(self.status.id).unwrap_or("this node")
    }

    /// The members that count when a leader is elected, or an entry committed.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member<'_>> {
        self.members.iter().filter(|member| member.votes)
    }

    /// The leader's name, as far as it is known.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.identity(self.status.leader?)
    }
}

/// What a member counts for.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
pub(super) enum MemberState {
    Voter,
    /// It has a vote, and a new working directory of its name is about to take its place.
    Lost,
    /// It gets a vote once it has everything.
    Joining,
    /// See [`members::Member::is_spare`].
    #[serde(rename = "copy")]
    Spare,
    /// It never gets one.
    Copy,
}

impl MemberState {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            MemberState::Voter => "voter",
            MemberState::Lost => "lost",
            MemberState::Joining => "joining",
            MemberState::Spare | MemberState::Copy => "copy",
        }
    }
}

/// One member of the cluster, as `/v1/cluster` shows it. What this node does not know is null.
#[derive(Clone, Serialize, Debug)]
pub struct Member<'a> {
    /// Its name.
    pub(super) identity: &'a str,
    /// Its working directory's number.
    #[serde(serialize_with = "as_text")]
    pub(super) number: NodeId,
    pub(super) votes: bool,
    pub(super) state: MemberState,
    /// What it does: this node's own role is known, and the leader's; the others follow while there is a leader. What
    /// one did that cannot be reached means nothing.
    pub(super) role: Option<&'static str>,
    pub(super) address: &'a str,
    pub(super) keva_port: u16,
    pub(super) user_port: u16,
    /// Whether a link to it stands, or it is this node itself.
    pub(super) connected: bool,
    /// How far its log is known to equal the leader's. A leader knows of itself that its log ends where it ends; the
    /// others know only about themselves.
    pub(super) r#match: Option<u64>,
    pub(super) lag: Option<u64>,
    pub(super) last_contact_ms: Option<u64>,
    pub(super) version: Option<&'a str>,
    /// Why this node and it do not speak with one another, when that is no failure.
    #[serde(skip)]
    pub(super) refusal: Option<&'a str>,
    /// For how long nothing has come from it.
    #[serde(skip)]
    pub(super) silent_ms: Option<u64>,
    /// What the leader finds wrong with it.
    #[serde(skip)]
    pub(super) trouble: Trouble,
}

impl<'a> Member<'a> {
    /// One of the cluster's members. `link`: what is known of the links to it, if it is another node.
    #[must_use]
    pub fn new(
        now: Millis,
        status: &ReplicaStatus,
        members: &[members::Member],
        node: &'a members::Member,
        link: Option<PeerLinkStatus<'a>>,
    ) -> Member<'a> {
        let is_successor = |other: &members::Member| !other.votes && other.name == node.name;
        let is_own = node.id == status.id;
        // Links between new nodes end with their greetings.
        let is_met = !status.awaits.is_empty() && !status.awaits.contains(&node.name);
        let connected = is_own || is_met || link.is_some_and(|link| link.is_connected);
        let leader = status.leader.filter(|_| connected);
        let peer = status.peers.iter().find(|peer| peer.id == node.id);
        let known = if is_own { Some(status.last_index) } else { peer.map(|peer| peer.match_index) };
        let answered = peer.and_then(|peer| peer.last_contact);
        let heard = link.and_then(|link| link.last_contact);
        Member {
            identity: &node.name,
            number: node.id,
            votes: node.votes,
            state: match (node.votes, node.may_vote) {
                (true, _) if members.iter().any(is_successor) => MemberState::Lost,
                (true, _) => MemberState::Voter,
                _ if node.is_spare(members) => MemberState::Spare,
                (false, true) => MemberState::Joining,
                (false, false) => MemberState::Copy,
            },
            refusal: link.and_then(|link| link.refusal),
            role: match leader {
                _ if is_own => Some(status.role.as_str()),
                Some(leader) if leader == node.id => Some("leader"),
                leader => leader.map(|_| "follower"),
            },
            // It may run with the table of the host before it. A loopback address means nothing to other hosts.
            address: match link.and_then(|link| link.moved) {
                Some([earlier, address]) if earlier == node.address && !is_loopback(address) => address,
                _ => &node.address,
            },
            keva_port: node.keva_port,
            user_port: node.user_port,
            connected,
            r#match: known.map(|index| index.0),
            lag: known.map(|index| status.last_index.0.saturating_sub(index.0)),
            last_contact_ms: if is_own { Some(0) } else { answered.or(heard).map(|time| now - time) },
            version: if is_own { Some(env!("KEVA_VERSION")) } else { link.and_then(|link| link.version) },
            silent_ms: answered.max(heard).map(|time| now - time),
            trouble: Trouble::none(node.id),
        }
    }

    /// With what the leader says of it, if it is among these.
    #[must_use]
    pub fn with(self, troubles: &[Trouble]) -> Member<'a> {
        let trouble = troubles.iter().find(|trouble| trouble.id == self.number);
        Member { trouble: trouble.copied().unwrap_or(self.trouble), ..self }
    }

    /// Whether it answers.
    pub(super) fn is_there(&self) -> bool {
        self.connected && self.trouble.silent_ms.is_none()
    }

    /// Whether its disk has no space for more data.
    pub(super) fn is_full(&self) -> bool {
        self.trouble.is_full || self.trouble.refuses
    }

    /// Whether another node may fail in reliance on it: it answers, has caught up, and its disk works.
    pub(super) fn counts(&self) -> bool {
        self.is_there() && self.trouble.lag.is_none() && !self.is_full()
    }
}

/// Too large for what many readers of JSON take for a number.
fn as_text<S: Serializer>(number: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}
