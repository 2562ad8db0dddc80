//! The messages between nodes. They have the names used in the Raft paper and thesis.

use serde::{Deserialize, Deserializer, Serialize};

use crate::common::util::pack::short_list;
use crate::common::util::time::LogicalTime;
use crate::node::raft::entry::Entries;
use crate::node::raft::members::Member;
use crate::node::raft::storage::SnapshotMeta;
use crate::node::raft::types::{EntryId, Index, NodeId, ProcessId, RoleName, Term, counter};

/// The number of a heartbeat round. A response to round N confirms the reads of all rounds up to N, because
/// those arrived before the heartbeat was sent. The leader counts rounds up within its term, and never takes
/// the number from a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ReadRound(#[serde(deserialize_with = "counter")] pub u64);

/// The requesting node's ID for a batch of reads. Only that node interprets it, and only by testing for
/// equality.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ReadContext(pub u64);

/// A message with its sender, receiver and the sender's term.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's current term.
    pub term: Term,
    /// The message itself.
    pub message: Message,
}

/// Everything that is sent on a peer link after the handshake.
///
/// `Raft::step` handles the protocol's messages, and `Replica::handle_envelope` handles the rest. A new
/// variant needs a new [`LEVEL`](crate::common::limits::levels::LEVEL). A new field needs a default for nodes that do
/// not send it. The compiler points out the other places to change.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in `campaign_term`. Changes neither the receiver's
    /// term nor its vote (thesis, section 9.6).
    PreVote {
        /// The sender's term plus one.
        campaign_term: Term,
        /// The sender's last log entry.
        last: EntryId,
        /// Members that the sender has seen at another address than the configuration gives. They are passed on here
        /// because the configuration cannot be updated without a leader.
        #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "short_list")]
        moved: Vec<Member>,
    },
    /// Answers [`Message::PreVote`].
    PreVoteResponse {
        /// The request's term.
        campaign_term: Term,
        /// Whether the sender would grant a real vote.
        granted: bool,
    },
    /// Requests a vote in the envelope's term (paper, section 5.2).
    RequestVote {
        /// The candidate's last log entry, durable on the candidate.
        last: EntryId,
        /// The election is part of a leadership transfer, so voters respond even if they have a live leader
        /// (thesis, section 4.2.3).
        transfer: bool,
    },
    /// Answers [`Message::RequestVote`].
    RequestVoteResponse {
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Carries the log entries after `prev`, or only the commit index (paper, section 5.3).
    AppendEntries {
        /// The entry immediately before `entries`.
        prev: EntryId,
        /// The entries. On a link, their bytes follow the serialized message.
        #[serde(skip)]
        entries: Entries,
        /// The leader's commit index. 0 in a probe without entries, so that the receiver responds.
        commit_index: Index,
    },
    /// Answers [`Message::AppendEntries`], unless that only advanced the commit index.
    AppendEntriesResponse {
        /// Whether the entries were accepted.
        outcome: AppendOutcome,
    },
    /// Asserts the sender's leadership.
    Heartbeat {
        /// The leader's commit index, limited to the receiver's match index.
        commit_index: Index,
        /// Echoed in the response.
        round: ReadRound,
        /// The leader's disk is full, so it would refuse new writes.
        #[serde(default)]
        is_full: bool,
        /// The leader's logical time, or 0 while the leader may not use its clock yet. `Replica` sets and
        /// reads this field; `Raft` leaves it at 0.
        #[serde(default, deserialize_with = "logical_time")]
        time: LogicalTime,
        /// The unhealthy members, so that every node can report the effect of another failure. `Replica` sets
        /// and reads this field; `Raft` leaves it empty.
        #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "short_list")]
        troubles: Vec<Trouble>,
    },
    /// Answers [`Message::Heartbeat`].
    HeartbeatResponse {
        /// The heartbeat's round.
        round: ReadRound,
        /// The sender's disk is full.
        #[serde(default)]
        is_full: bool,
        /// Members that the sender has seen at a new address, as in [`Message::PreVote`]. The leader may have no other
        /// way to find such a member: the old address no longer works, and the member may not know the new leader.
        #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "short_list")]
        moved: Vec<Member>,
        /// The largest state that fits in the sender's memory, in bytes. `Raft` neither sets nor reads this
        /// field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state_max: Option<u64>,
    },
    /// A chunk of the leader's newest snapshot, for a peer that needs compacted entries (paper, section 7).
    /// An empty chunk is a probe for the peer's offset.
    InstallSnapshot {
        /// Identifies the snapshot.
        snapshot: SnapshotMeta,
        /// The chunk's position in the snapshot, in bytes.
        #[serde(deserialize_with = "counter")]
        offset: u64,
        /// The content. On a link, its bytes follow the serialized message.
        #[serde(skip)]
        chunk: Vec<u8>,
    },
    /// Answers [`Message::InstallSnapshot`].
    InstallSnapshotResponse {
        /// The request's snapshot.
        snapshot: SnapshotMeta,
        /// The receiver's progress, or its refusal.
        outcome: SnapshotOutcome,
    },
    /// The receiver's disk was rolled back: it is older than a state that the sender has seen, or lacks
    /// entries that it acknowledged. The receiver may have forgotten votes or entries, and must start over.
    RolledBack,
    /// Tells the receiver which of its processes (runs) the cluster has seen. If the receiver's current process is
    /// neither that one nor a later one, its working directory was replaced by an older copy.
    StartKnown {
        /// A process of the receiver that the sender knows of. Normally it is the one that was on record before the
        /// running sender first saw the receiver restart. The default value if the sender knows of none.
        #[serde(rename = "life")]
        process_id: ProcessId,
    },
    /// Another working directory has replaced the receiver in the cluster. The receiver must start over.
    Replaced,
    /// The receiver was removed from the cluster.
    Removed,
    /// Asks the leader which index must be applied before the reads of `context` may be answered (thesis,
    /// section 6.4).
    ReadIndex {
        /// Echoed in the response.
        context: ReadContext,
    },
    /// Answers [`Message::ReadIndex`] once the leader has confirmed its leadership.
    ReadIndexResponse {
        /// The request's context.
        context: ReadContext,
        /// The reads may be answered once this index is applied.
        index: Index,
    },
    /// Tells the target of a leadership transfer to start an election at once (thesis, section 3.10).
    TimeoutNow,
    /// Forwards proposals from the sender's clients to the leader, in order. Without any, it is only a sign
    /// of life.
    Forward {
        /// The payloads. On a link, their bytes follow the serialized message.
        #[serde(skip)]
        payloads: Vec<Vec<u8>>,
    },
    /// Forwards a client's request for a leadership transfer. It is valid only in the envelope's term, so it
    /// never deposes a later leader.
    #[serde(rename = "HandOver")]
    TransferLeader {
        /// The target, or `None` for any suitable voter.
        to: Option<NodeId>,
    },
    /// Reports that [`Message::TransferLeader`] failed. There is no response on success: the sender sees the
    /// new leader.
    #[serde(rename = "HandOverResponse")]
    TransferLeaderResponse {
        /// The request's target.
        to: Option<NodeId>,
        /// Why the request failed.
        error: TransferError,
    },
    /// Forwards a client's request to remove a member. The sender retries it until the member is gone.
    Remove {
        /// The member's name.
        name: String,
    },
    /// Reports that [`Message::Remove`] failed.
    RemoveResponse {
        /// The name in the request.
        name: String,
        /// Why the request failed.
        error: RemoveError,
    },
    /// A new node asks to join the cluster. A follower forwards the request to the leader.
    Join {
        /// The new node's description of itself.
        member: Box<Member>,
    },
    /// Reports that [`Message::Join`] failed. It returns along the path of the request.
    JoinResponse {
        /// The new node.
        id: NodeId,
        /// Why the request failed.
        error: JoinError,
    },
    /// Asks the leader to renew keys without a log entry.
    Renew {
        /// The renewal, encoded like a write. On a link, its bytes follow the serialized message.
        #[serde(skip)]
        payload: Vec<u8>,
    },
    /// Answers [`Message::Renew`].
    RenewResponse {
        /// The sequence number in the payload.
        seq: u64,
        /// The leader's applied index.
        revision: Index,
        /// The encoded outcome. Empty: the renewal needs an entry.
        #[serde(with = "serde_bytes")]
        outcome: Vec<u8>,
    },
    /// Tells a peer that a write has left a key's value unchanged, so the leader has only renewed the key's time to
    /// live. The message may be lost.
    Renewed {
        /// The key.
        key: String,
    },
    /// A shortened [`Message::AppendEntries`]. It omits the large values that the receiver itself has
    /// forwarded to the leader.
    AppendAbridged {
        /// The entry immediately before the first one.
        prev: EntryId,
        /// The last entry.
        last: EntryId,
        /// Each entry, or only its beginning. On a link, their bytes follow the serialized message.
        #[serde(skip)]
        parts: Vec<Vec<u8>>,
        /// The leader's commit index.
        commit_index: Index,
    },
    /// The state of the sender and of its peers, for the status. It never leaves the module `peer`.
    Reports {
        /// The sender's own report, and those that it has received directly from other nodes.
        #[serde(deserialize_with = "short_list")]
        reports: Vec<Report>,
    },
}

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The node.
    pub id: NodeId,
    /// Its role.
    pub role: RoleName,
    /// Its disk has no space for more data.
    pub is_full: bool,
    /// The members to which its link is up.
    #[serde(deserialize_with = "short_list")]
    pub reaches: Vec<NodeId>,
}

fn logical_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogicalTime, D::Error> {
    counter(deserializer).map(LogicalTime)
}

/// The [`Trouble::lag`] of a peer whose log the leader does not know yet. The peer must not conclude that it has caught
/// up, so the leader cannot leave the lag out.
pub(crate) const LAG_UNKNOWN: u64 = 0;

/// Why a member is unhealthy: see [`Raft::troubles`](crate::node::raft::raft::Raft::troubles).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Trouble {
    /// The member.
    pub id: NodeId,
    /// Milliseconds since its last response, if that is an election timeout or more.
    pub silent_ms: Option<u64>,
    /// The number of entries that it lacks, if writes would have to wait for it. For the leader: the entries
    /// that its stalled disk has not synced. For a peer whose log is not known yet: 0.
    pub lag: Option<u64>,
    /// The member's disk has no space for more data. It still accepts entries while its reserved disk space lasts.
    pub is_full: bool,
    /// Whether the member refused what the leader last sent.
    pub refuses: bool,
    /// Whether the member has no memory for more data. The whole cluster then refuses writes that grow the data, except
    /// small locks that fit into an allowance above the limit.
    pub is_out_of_memory: bool,
}

impl Trouble {
    /// The value for a healthy member, with no problem set.
    #[must_use]
    pub fn none(id: NodeId) -> Trouble {
        Trouble { id, silent_ms: None, lag: None, is_full: false, refuses: false, is_out_of_memory: false }
    }
}

/// Why a leadership transfer failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum TransferError {
    /// A transfer to another node is in progress.
    Busy,
    /// The target has not responded recently or lags too far. Without a named target, this is true of all
    /// voters.
    NoSuccessor,
    /// The target did not become leader within an election timeout. It still may, if TimeoutNow arrives late.
    GivenUp,
}

/// Why a member cannot be removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum RemoveError {
    /// No member has this name.
    NotFound,
    /// Too few of the other voters are available to continue without it.
    IsNeeded,
    /// The member is the only voter.
    VotesAlone,
}

/// Why a new node cannot join.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum JoinError {
    /// No leader is known.
    NoLeader,
    /// A member of the same name is alive.
    NameInUse,
    /// The cluster has the maximum number of members.
    Full,
    /// The node has reached nodes of different clusters, and cannot tell which one to join.
    TwoClusters,
    /// An operator removed the node while it was joining.
    Removed,
    /// The node's program does not support the cluster's format level.
    TooOld,
    /// No node has responded. Used locally and never sent.
    Unanswered,
}

/// The result of an InstallSnapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum SnapshotOutcome {
    /// The follower has all bytes before `next_offset`, and waits for the rest.
    Receiving {
        /// The offset from which the leader should continue.
        #[serde(deserialize_with = "counter")]
        next_offset: u64,
    },
    /// The snapshot was installed or was not needed. The follower's durable log matches the leader's up to
    /// `match_index`.
    Installed {
        /// At least the snapshot's last index.
        match_index: Index,
    },
    /// The follower cannot accept the snapshot now: its disk is full, or the content failed verification.
    Refused,
}

/// The result of an AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The follower's durable log matches the leader's up to `match_index`.
    Accepted {
        /// The index of `prev` plus the number of entries accepted. This is not the follower's last index,
        /// because its log may continue with entries from another leader.
        match_index: Index,
    },
    /// The follower's log does not contain `prev`.
    Rejected {
        /// The index of the request's `prev`, by which the leader recognizes a stale response.
        prev_index: Index,
        /// The follower's last entry that may still match: neither its index nor its term is greater than
        /// that of `prev`.
        hint: EntryId,
    },
}

/// How a message relates to terms and to durable state.
#[derive(PartialEq, Eq)]
enum MessageClass {
    /// Like `InTerm`, but the receiver relies on state that the sender must sync first (paper, section 5.1:
    /// "updated on stable storage before responding").
    AfterSync,
    /// Valid only in its term. A receiver with a lower term moves to that term.
    InTerm,
    /// Valid in any term, and does not by itself change the receiver's term (thesis, section 9.6).
    AnyTerm,
}

impl Message {
    /// The message's class. The match is deliberately exhaustive, so that every new variant has to be classified.
    fn class(&self) -> MessageClass {
        match self {
            // The candidate's term, its vote for itself, and the log that it advertises.
            Message::RequestVote { .. } => MessageClass::AfterSync,
            // The voter's term and vote.
            Message::RequestVoteResponse { .. } => MessageClass::AfterSync,
            // The entries that the leader will count.
            Message::AppendEntriesResponse { .. } => MessageClass::AfterSync,
            // Everything that the snapshot covers.
            Message::InstallSnapshotResponse { .. } => MessageClass::AfterSync,
            // The leader counts itself only after its own sync, so it may send entries earlier. A heartbeat
            // response says only that the sender knows no higher term. The remaining messages pass requests
            // between followers and the leader, and have lasting effects only through the log.
            Message::AppendEntries { .. }
            | Message::AppendAbridged { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatResponse { .. }
            | Message::InstallSnapshot { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexResponse { .. }
            | Message::TimeoutNow
            | Message::Forward { .. }
            | Message::Renew { .. }
            | Message::RenewResponse { .. }
            | Message::Renewed { .. }
            | Message::TransferLeader { .. }
            | Message::TransferLeaderResponse { .. } => MessageClass::InTerm,
            Message::PreVote { .. }
            | Message::PreVoteResponse { .. }
            | Message::RolledBack
            | Message::StartKnown { .. }
            | Message::Replaced
            | Message::Removed
            | Message::Remove { .. }
            | Message::RemoveResponse { .. }
            | Message::Reports { .. }
            | Message::Join { .. }
            | Message::JoinResponse { .. } => MessageClass::AnyTerm,
        }
    }

    /// Whether the message is valid in any term.
    pub(super) fn is_valid_in_any_term(&self) -> bool {
        self.class() == MessageClass::AnyTerm
    }

    /// Whether the message may be sent only after a sync.
    #[must_use]
    pub fn requires_sync(&self) -> bool {
        self.class() == MessageClass::AfterSync
    }

    /// Whether the message is an AppendEntries, a heartbeat or a snapshot chunk. These show that the sender
    /// is the leader.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Message::AppendEntries { .. } | Message::Heartbeat { .. } | Message::InstallSnapshot { .. }
        )
    }
}
