//! A node's view of itself and its cluster: the input of all status responses.

use std::net::{IpAddr, SocketAddr};

use serde::{Serialize, Serializer};

use crate::common::config::member_address;
use crate::common::limits::ADDRESS_UNKNOWN;
use crate::common::secrets::Validity;
use crate::common::token_usage::LimitStatus;
use crate::common::util::loopback::is_loopback;
use crate::common::util::time::Millis;
use crate::node::api::auth::usage::UsageTable;
use crate::node::metrics::{Responses, Traffic, TurnTimes};
use crate::node::peer::PeerLinkStatus;
use crate::node::raft::members;
use crate::node::raft::message::{Report, Trouble};
use crate::node::raft::quorum::majority;
use crate::node::raft::types::{Index, NodeId, Patience};
use crate::node::replica::io::{InFlight, MemberStatus, ReplicaStatus, StorageUse};

/// A node's view of itself and its cluster.
#[derive(Clone, Debug)]
pub struct NodeView<'a> {
    /// The replica's status.
    pub status: ReplicaStatus,
    /// All members, including this node, in display order.
    pub members: Vec<Member<'a>>,
    /// The names or addresses of the nodes that this node is configured to contact, each with the reason if
    /// the connection was refused by either side. Then the nodes of other clusters that have called recently.
    pub named: Vec<(&'a str, Option<&'a str>)>,
    /// Nodes of other clusters that began with the same data as this one.
    pub relatives: Vec<&'a str>,
    /// The requests in progress.
    pub in_flight: InFlight,
    /// The last entry that is durable on this node.
    pub synced_index: Index,
    /// A disk sync has been running for at least an election timeout.
    pub is_disk_stalled: bool,
    /// Bytes of the log that the newest snapshot does not cover.
    pub log_bytes: u64,
    /// Open client connections.
    pub client_connections: usize,
    /// Open watch streams and long polls.
    pub watchers: usize,
    /// Listings with `limit=all` that are being sent.
    pub listings: usize,
    /// Listings with `limit=all` that were aborted because their revision could not be kept.
    pub aborted_listings: u64,
    /// Answered requests.
    pub responses: &'a Responses,
    /// The counts of each token. `None` if the client that asks may not see them.
    pub usage: Option<&'a UsageTable>,
    /// The names and limits of the tokens that have any, as far as the client that asks may see them.
    pub token_limits: Vec<(&'a str, LimitStatus)>,
    /// Bytes from and to clients.
    pub client_traffic: &'a Traffic,
    /// Bytes from and to the other nodes.
    pub peer_traffic: &'a Traffic,
    /// The validity period of the operator's certificate, if there is one.
    pub certificate: Option<Validity>,
    /// This host's clock, in seconds since 1970.
    pub second: u64,
    /// Disk statistics.
    pub storage: StorageUse,
    /// The durations of event loop turns.
    pub turns: &'a TurnTimes,
}

impl<'a> NodeView<'a> {
    pub(crate) fn member(&self, id: NodeId) -> Option<&Member<'a>> {
        self.members.iter().find(|member| member.number == id)
    }

    /// A member's name.
    #[must_use]
    pub fn identity(&self, id: NodeId) -> Option<&str> {
        self.member(id).map(|member| member.identity)
    }

    /// This node's name.
    #[must_use]
    pub(crate) fn own_identity(&self) -> &str {
        self.identity(self.status.id).unwrap_or("this node")
    }

    /// How long this node waits for a silent leader before it tries to replace it. `None` if it follows no leader.
    pub(crate) fn patience(&self) -> Option<Patience> {
        self.member(self.status.id)?.patience
    }

    /// The name that the operator has given the cluster.
    pub(crate) fn cluster_name(&self) -> Option<&str> {
        self.member(self.status.id)?.cluster_name
    }

    /// The members that vote in elections and count toward a commit.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &Member<'_>> {
        self.members.iter().filter(|member| member.votes)
    }

    /// The number of voters that form a majority.
    pub(crate) fn quorum(&self) -> usize {
        majority(self.voters().count())
    }

    /// Whether more than half of the voters answer.
    pub(crate) fn has_majority(&self) -> bool {
        let answering = self.voters().filter(|voter| voter.is_up()).count();
        answering >= self.quorum()
    }

    /// The learners that answer, and that have no vote only because the cluster keeps its number of voters odd.
    pub(crate) fn spares(&self) -> impl Iterator<Item = &Member<'_>> {
        self.members.iter().filter(|member| member.status == MemberStatus::Spare && member.is_up())
    }

    /// The connected members whose files were deleted.
    pub(crate) fn without_files(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.connected && member.has_lost_files)
    }

    /// The connected members whose disks have lost the end of their logs.
    pub(crate) fn with_lost_writes(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.connected && member.lost_index.is_some())
    }

    /// The names of the members on which `keva recover` has created a new cluster.
    pub(crate) fn separated(&self) -> Vec<&'a str> {
        let members = self.members.iter().filter(|member| self.status.separated.contains(&member.number));
        members.map(|member| member.identity).collect()
    }

    /// The configured nodes and recent callers (`named`) that belong neither to this cluster nor to one that began with
    /// the same data.
    pub(crate) fn non_members(&self) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        self.named.iter().copied().filter(|(name, _)| {
            let is_member = self.members.iter().any(|member| member.identity == *name);
            !is_member && !self.relatives.contains(name)
        })
    }

    /// The leader's name, if known.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.identity(self.status.leader?)
    }
}

/// A member as `/v1/cluster` shows it. Fields that this node does not know are null.
#[derive(Clone, Serialize, Debug)]
pub struct Member<'a> {
    /// The node's name.
    pub(crate) identity: &'a str,
    /// The node's ID, which belongs to its working directory.
    #[serde(serialize_with = "as_text")]
    pub(crate) number: NodeId,
    pub(crate) votes: bool,
    /// Whether the member may stay leader. Shown only if it is `false`.
    #[serde(skip_serializing_if = "bool::clone")]
    pub(crate) leads: bool,
    /// The member's state as the API names it, derived from `status` and `is_lost`.
    pub(crate) state: &'static str,
    /// The member's Raft role. This node knows its own role and the leader. While there is a leader, other connected
    /// members are shown as followers. `None` for a member that is not connected.
    pub(crate) role: Option<&'static str>,
    pub(crate) address: &'a str,
    /// The host name in this node's `--join` list that refers to this member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host_name: Option<&'a str>,
    pub(crate) keva_port: u16,
    pub(crate) user_port: u16,
    /// Whether this node is connected to the member, or is the member.
    pub(crate) connected: bool,
    /// The highest index known to be replicated on the member. The leader knows it for all members; other
    /// nodes know only their own last index.
    pub(crate) r#match: Option<u64>,
    pub(crate) lag: Option<u64>,
    /// The time since this node has last heard from the member. `keva status` shows it as `HEARD`, and
    /// `connected` as `LINK`.
    pub(crate) last_contact_ms: Option<u64>,
    /// For how long the member has not answered, although it is connected. Shown only for such a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) silent_ms: Option<u64>,
    pub(crate) version: Option<&'a str>,
    pub(crate) seen: Seen<'a>,
    #[serde(skip)]
    pub(crate) status: MemberStatus,
    /// The member is a voter that lost its data. A new node with the same name is about to replace it.
    #[serde(skip)]
    pub(crate) is_lost: bool,
    /// The reason, if the connection was refused by either side.
    #[serde(skip)]
    pub(crate) refusal: Option<&'a str>,
    /// For how long the member has not been connected. `None`: it never was.
    #[serde(skip)]
    pub(crate) down_ms: Option<u64>,
    /// A node of this name is connected, and has an empty working directory.
    #[serde(skip)]
    pub(crate) runs_without_data: bool,
    /// The member's files were deleted while it ran.
    #[serde(skip)]
    pub(crate) has_lost_files: bool,
    /// The path of the member's working directory now leads to another directory than the one that it writes to.
    #[serde(skip)]
    pub(crate) is_directory_replaced: bool,
    /// The member would not start with its certificate files as they are now.
    #[serde(skip)]
    pub(crate) has_unusable_certificate: bool,
    /// Set while the member's log lacks entries that its disk has lost: the last of them that is known to be committed.
    #[serde(skip)]
    pub(crate) lost_index: Option<Index>,
    /// Set if the member runs twice: the address of its accepted process, and that of a clone which keeps being
    /// refused.
    #[serde(skip)]
    pub(crate) runs_twice_at: Option<[SocketAddr; 2]>,
    /// Whether the member lacks a committed entry of the current term, and so can answer only stale reads.
    /// A node knows this only of itself.
    #[serde(skip)]
    pub(crate) lacks_commit_in_term: bool,
    /// The problems that the leader reports for the member. Without a leader: whether it answers this node.
    #[serde(skip)]
    pub(crate) trouble: Trouble,
    /// How long the member waits for a silent leader. Known only for this node.
    #[serde(skip)]
    pub(crate) patience: Option<Patience>,
    /// The cluster's name in the member's settings. Known only for this node.
    #[serde(skip)]
    pub(crate) cluster_name: Option<&'a str>,
}

/// The facts about a member that nodes report to each other, so that every node shows the same. All fields are null if
/// the member is down, or runs a release without such reports.
#[derive(Clone, Default, Serialize, Debug)]
pub(crate) struct Seen<'a> {
    role: Option<&'static str>,
    /// The number of entries that the member lacks, according to the leader. It stays 0 while the member keeps up, so
    /// that the nodes need not exchange new status reports after every write.
    behind: Option<u64>,
    disk_full: Option<bool>,
    /// The members to which its link is up.
    reaches: Option<Vec<&'a str>>,
}

impl<'a> Member<'a> {
    /// Describes the member `node`. `link` is the state of the connection to it, if it is another node.
    #[must_use]
    pub fn new(
        now: Millis,
        status: &ReplicaStatus,
        members: &[members::Member],
        node: &'a members::Member,
        link: Option<PeerLinkStatus<'a>>,
    ) -> Member<'a> {
        let member_status = MemberStatus::of(node, members);
        let has_replacement = members.iter().any(|other| !other.votes && other.name == node.name);
        let is_lost = node.votes && has_replacement;

        let is_own = node.id == status.id;
        // During bootstrap, connections close after the handshake, so a node that has been met counts as
        // connected.
        let is_bootstrapping = !status.awaits.is_empty();
        let is_met = is_bootstrapping && !status.awaits.contains(&node.name);
        let connected = is_own || is_met || link.is_some_and(|link| link.is_connected);

        let peer = status.peers.iter().find(|peer| peer.id == node.id);
        let match_index = if is_own { Some(status.last_index) } else { peer.map(|peer| peer.match_index) };
        let answered_at = peer.and_then(|peer| peer.last_contact);
        let heard_at = link.and_then(|link| link.last_contact);
        let last_contact = if is_own { Some(now) } else { answered_at.or(heard_at) };

        Member {
            identity: &node.name,
            number: node.id,
            votes: node.votes,
            leads: node.leads,
            state: state_name(member_status, is_lost),
            role: role(status, node.id, connected),
            address: address(node, link),
            host_name: None,
            keva_port: node.keva_port,
            user_port: node.user_port,
            connected,
            r#match: match_index.map(|index| index.0),
            lag: match_index.map(|index| status.last_index.0.saturating_sub(index.0)),
            last_contact_ms: last_contact.map(|time| now - time),
            silent_ms: None,
            version: if is_own { Some(env!("KEVA_VERSION")) } else { link.and_then(|link| link.version) },
            seen: Seen::default(),
            status: member_status,
            is_lost,
            refusal: link.and_then(|link| link.refusal),
            down_ms: answered_at.max(heard_at).map(|time| now - time),
            runs_without_data: false,
            has_lost_files: false,
            is_directory_replaced: false,
            has_unusable_certificate: false,
            lost_index: None,
            runs_twice_at: None,
            lacks_commit_in_term: false,
            trouble: Trouble::none(node.id),
            patience: None,
            cluster_name: None,
        }
    }

    pub(crate) fn client_address(&self) -> String {
        member_address(self.identity, self.address, self.user_port)
    }

    /// Adds the report on this member, if `troubles` has one.
    #[must_use]
    pub fn with(mut self, troubles: &[Trouble]) -> Member<'a> {
        if let Some(trouble) = troubles.iter().find(|trouble| trouble.id == self.number) {
            self.trouble = *trouble;
            if self.connected {
                self.silent_ms = trouble.silent_ms;
            }
        }
        self
    }

    /// Adds the member's own status report. Call it after [`Member::with`]. `leader` is the leader's status report.
    /// Without that, the member is not shown as caught up, because the leader may run an old release that does not say
    /// which members lag.
    #[must_use]
    pub fn with_report(
        mut self,
        report: Option<&Report>,
        leader: Option<&Report>,
        members: &'a [members::Member],
    ) -> Member<'a> {
        let Some(report) = report else { return self };
        let is_silent = self.trouble.silent_ms.is_some();
        // The links of a frozen process or a vanished host stay up for a while, and so does its last report.
        if is_silent && leader.is_none_or(|leader| report.reaches.contains(&leader.id)) {
            return self;
        }

        let keeps_up = leader.is_some() && !is_silent && self.trouble.lag.is_none();
        let reached = members.iter().filter(|member| report.reaches.contains(&member.id));
        self.seen = Seen {
            role: Some(report.role.as_str()),
            behind: if keeps_up { Some(0) } else { self.trouble.lag },
            disk_full: Some(report.is_full),
            reaches: Some(reached.map(|member| member.name.as_str()).collect()),
        };
        self
    }

    /// Whether the member is connected and not silent.
    pub(crate) fn is_up(&self) -> bool {
        self.connected && self.trouble.silent_ms.is_none()
    }

    /// Whether the two members are linked in both directions, according to their status reports. A member of an older
    /// release sends no report, and is assumed to have its link.
    pub(crate) fn is_linked_with(&self, other: &Member<'_>) -> bool {
        self.may_reach(other) && other.may_reach(self)
    }

    fn may_reach(&self, other: &Member<'_>) -> bool {
        self.seen.reaches.as_ref().is_none_or(|reached| reached.contains(&other.identity))
    }

    /// Whether the member can store no more data.
    pub(crate) fn is_full(&self) -> bool {
        self.trouble.is_full || self.trouble.refuses || self.has_lost_files
    }

    /// Whether the member counts toward fault tolerance: it answers, has caught up, and has disk space.
    pub(crate) fn counts(&self) -> bool {
        self.is_up() && self.trouble.lag.is_none() && !self.is_full()
    }
}

fn state_name(status: MemberStatus, is_lost: bool) -> &'static str {
    match status {
        MemberStatus::Voter if is_lost => "lost",
        MemberStatus::Voter => "voter",
        MemberStatus::Learner | MemberStatus::New => "joining",
        MemberStatus::Spare | MemberStatus::ReadOnly => "copy",
    }
}

/// The role to show for a member: see [`Member::role`].
fn role(status: &ReplicaStatus, id: NodeId, is_connected: bool) -> Option<&'static str> {
    if id == status.id {
        return Some(status.role.as_str());
    }
    if !is_connected {
        return None;
    }

    let leader = status.leader?;
    Some(if id == leader { "leader" } else { "follower" })
}

/// The address to show for a member. A node that has moved may still announce its old address, so the address of its
/// link is preferred. The exception is a loopback address, which is useless to other hosts.
fn address<'a>(node: &'a members::Member, link: Option<PeerLinkStatus<'a>>) -> &'a str {
    if let Some(link) = link
        && let Some([earlier, current]) = link.moved
        && (earlier == node.address || (earlier == ADDRESS_UNKNOWN && is_same_family(current, &node.address)))
        && !is_loopback(current)
    {
        return current;
    }
    &node.address
}

/// Whether both addresses are IPv4, or both IPv6. This helps to detect that a leader without a configured address has
/// moved. Reaching it at an address of the other family is no sign of a move, because a host can have both.
fn is_same_family(one: &str, other: &str) -> bool {
    matches!(
        (one.parse(), other.parse()),
        (Ok(IpAddr::V4(_)), Ok(IpAddr::V4(_))) | (Ok(IpAddr::V6(_)), Ok(IpAddr::V6(_)))
    )
}

/// Serializes a node ID as a string, because many JSON parsers lose precision on 64-bit numbers.
fn as_text<S: Serializer>(number: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}
