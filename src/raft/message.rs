//! What nodes say to one another, by the names of the Raft paper and thesis.

use serde::{Deserialize, Deserializer, Serialize};

use crate::raft::entry::Entries;
use crate::raft::members::Member;
use crate::raft::storage::SnapshotMeta;
use crate::raft::types::{EntryId, Index, NodeId, ProcessId, Term, counter};
use crate::util::time::LogicalTime;

/// Names a round of heartbeats: an ack with this number answers a heartbeat sent after every read with a number up to
/// it was registered. Counts up within a leadership; never taken from a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize)]
pub struct ReadRound(#[serde(deserialize_with = "counter")] pub u64);

/// The asking node's own name for a group of reads. Only ever compared for equality, by the node that chose it.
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
    /// What is said.
    pub message: Message,
}

/// Everything that goes over a peer link after the greeting.
///
/// What the protocol says to itself is handled in `Raft::step`, everything else in `Replica::handle_envelope`. A new
/// kind of message needs a new [`LEVEL`](crate::raft::members::LEVEL), a new field a default for nodes that do not send it;
/// the compiler asks for the rest.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Would you vote for me in `campaign_term`? Changes nothing on the receiver (thesis, section 9.6).
    PreVote {
        /// The term after the sender's.
        campaign_term: Term,
        /// The sender's last log entry.
        last: EntryId,
        /// Members that it has met elsewhere than the list says: without a leader nobody writes that down.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        moved: Vec<Member>,
    },
    /// Answers [`Message::PreVote`].
    PreVoteResponse {
        /// The term that was asked about.
        campaign_term: Term,
        /// Whether a real vote would be given.
        granted: bool,
    },
    /// Vote for me in the envelope's term (paper, section 5.2).
    RequestVote {
        /// The candidate's last log entry, durable on the candidate.
        last: EntryId,
        /// The old leader asked for this election: a voter that hears from a leader votes all the same (thesis,
        /// section 4.2.3).
        transfer: bool,
    },
    /// Answers [`Message::RequestVote`].
    RequestVoteResponse {
        /// Whether the vote is given.
        granted: bool,
    },
    /// Log entries behind `prev`, or just news of the commit index (paper, section 5.3).
    AppendEntries {
        /// The entry before the first one carried.
        prev: EntryId,
        /// What follows `prev`. On a link the bytes travel behind the message, not in it.
        #[serde(skip)]
        entries: Entries,
        /// The leader's commit index; 0 without entries, when an answer is wanted.
        commit_index: Index,
    },
    /// Answers [`Message::AppendEntries`], unless that brought only news of the commit index.
    AppendEntriesResponse {
        /// What became of it.
        outcome: AppendOutcome,
    },
    /// I am still the leader.
    Heartbeat {
        /// What the receiver has of the committed entries: never beyond what it is known to hold.
        commit_index: Index,
        /// To be echoed.
        round: ReadRound,
        /// The leader's disk is full: new writes would be refused.
        #[serde(default)]
        is_full: bool,
        /// The leader's logical time, for who applies the entries; 0 as long as the leader must not use its own. The
        /// protocol leaves it at 0, and looks at it nowhere.
        #[serde(default, deserialize_with = "logical_time")]
        time: LogicalTime,
        /// The members that do not count, so that every node can say what the next failure would do. The protocol leaves it
        /// empty, too.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        troubles: Vec<Trouble>,
    },
    /// Answers [`Message::Heartbeat`].
    HeartbeatResponse {
        /// The heartbeat's round.
        round: ReadRound,
        /// The sender's disk is full.
        #[serde(default)]
        is_full: bool,
        /// As in [`Message::PreVote`]: the leader may be new to one that has moved, and does not hear from it.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        moved: Vec<Member>,
        /// How large a state the sender has memory for, in bytes. The protocol leaves it out, and looks at it nowhere.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state_max: Option<u64>,
    },
    /// A part of the leader's newest snapshot, for a peer that lacks entries which the log has no more (paper, section
    /// 7). Without a chunk it asks how far the peer is.
    InstallSnapshot {
        /// Which snapshot.
        snapshot: SnapshotMeta,
        /// Where the chunk belongs.
        #[serde(deserialize_with = "counter")]
        offset: u64,
        /// The content from there on. On a link the bytes travel behind the message, not in it.
        #[serde(skip)]
        chunk: Vec<u8>,
    },
    /// Answers [`Message::InstallSnapshot`].
    InstallSnapshotResponse {
        /// The request's snapshot.
        snapshot: SnapshotMeta,
        /// What became of it.
        outcome: SnapshotOutcome,
    },
    /// Your disk is an older copy of one that the sender has met, or lacks what you acknowledged to the sender: you may
    /// have forgotten what you promised, and must start over.
    RolledBack,
    /// The cluster has met this process of yours. If yours does not come after it, your working directory is an older copy.
    StartKnown {
        /// The one that was known before those that have greeted the sender's process; the default when there was none.
        #[serde(rename = "life")]
        process_id: ProcessId,
    },
    /// Another working directory has your place in the cluster: start over.
    Replaced,
    /// You were removed from the cluster.
    Removed,
    /// Which index must be applied before the reads of `context` may be answered (thesis, section 6.4)?
    ReadIndex {
        /// To be echoed.
        context: ReadContext,
    },
    /// Answers [`Message::ReadIndex`] once the leader is sure of being the leader.
    ReadIndexResponse {
        /// The request's context.
        context: ReadContext,
        /// Apply up to here, then answer.
        index: Index,
    },
    /// Start an election at once: the leader hands its office over (thesis, section 3.10).
    TimeoutNow,
    /// Proposals of the sender's clients for the leader, in order.
    Forward {
        /// The proposals' payloads. On a link the bytes travel behind the message, not in it.
        #[serde(skip)]
        payloads: Vec<Vec<u8>>,
    },
    /// A client of the sender wants the leader of the envelope's term to hand its office over. Means nothing in any
    /// other term, so that it never deposes a later leader.
    #[serde(rename = "HandOver")]
    TransferLeader {
        /// Who is to take over; `None`: whoever is fit.
        to: Option<NodeId>,
    },
    /// Answers [`Message::TransferLeader`] when nothing comes of it. Otherwise the next leader is the answer.
    #[serde(rename = "HandOverResponse")]
    TransferLeaderResponse {
        /// The request's.
        to: Option<NodeId>,
        /// Why not.
        error: TransferError,
    },
    /// A client of the sender wants the leader to remove the member of this name. Repeated until it is gone.
    Remove {
        /// The member.
        name: String,
    },
    /// Answers [`Message::Remove`] when nothing comes of it.
    RemoveResponse {
        /// The request's.
        name: String,
        /// Why not.
        error: RemoveError,
    },
    /// A new node wants to belong to the cluster. Who does not lead passes it on.
    Join {
        /// What it says of itself.
        member: Box<Member>,
    },
    /// Answers [`Message::Join`] when nothing comes of it, the way that it came.
    JoinResponse {
        /// The new node.
        id: NodeId,
        /// Why not.
        error: JoinError,
    },
}

fn logical_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogicalTime, D::Error> {
    counter(deserializer).map(LogicalTime)
}

/// Why a member does not count: see [`Raft::troubles`](crate::raft::raft::Raft::troubles).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Trouble {
    /// The member.
    pub id: NodeId,
    /// It has not answered for so many milliseconds, which is an election timeout or more.
    pub silent_ms: Option<u64>,
    /// It lacks so many entries, and writes would have to wait for it. Of the leader: its disk has not stored them.
    pub lag: Option<u64>,
    /// Its disk has no space for more data. It still takes entries, as long as its reserve lasts.
    pub is_full: bool,
    /// It has refused what the leader sent last.
    pub refuses: bool,
    /// It has no memory for more data, so no node takes any.
    pub is_out_of_memory: bool,
}

impl Trouble {
    /// Nothing is wrong with this member.
    #[must_use]
    pub fn none(id: NodeId) -> Trouble {
        Trouble { id, silent_ms: None, lag: None, is_full: false, refuses: false, is_out_of_memory: false }
    }
}

/// Why a leader stays in office although it was asked to hand it over.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum TransferError {
    /// It is being handed over already, to another node.
    Busy,
    /// The node that is to take over was not heard from lately, or lacks too much; or this is so of all nodes.
    NoSuccessor,
    /// The other node did not take over within an election timeout. It may still do so, if it gets the word late.
    GivenUp,
}

/// Why a member stays.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum RemoveError {
    /// There is none of this name.
    NotFound,
    /// Too few of the others are there to go on without it.
    IsNeeded,
    /// Nobody else votes.
    VotesAlone,
}

/// Why a new node cannot join.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum JoinError {
    /// No leader is known that could decide.
    NoLeader,
    /// A member of the same name is alive.
    NameInUse,
    /// There are as many members as there may be.
    Full,
    /// It has met nodes of different clusters, and does not know which one is meant.
    TwoClusters,
    /// An operator has removed it while it joined.
    Removed,
    /// Its program does not know the formats that the cluster uses.
    TooOld,
    /// Nobody has answered. Never sent.
    Unanswered,
}

/// What became of an InstallSnapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum SnapshotOutcome {
    /// The receiver has everything before this offset and waits for the rest.
    Receiving {
        /// Send from here on.
        #[serde(deserialize_with = "counter")]
        next_offset: u64,
    },
    /// The receiver's log equals the sender's up to here, durably: the snapshot is installed, or was not needed.
    Installed {
        /// At least the snapshot's last entry.
        match_index: Index,
    },
    /// It cannot be taken at the moment: the disk is full, or what arrived is not what was sent.
    Refused,
}

/// What became of an AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The receiver's log equals the sender's up to here, durably.
    Accepted {
        /// `prev` plus the entries of the message; never the receiver's own last index (which may be another
        /// leader's tail).
        match_index: Index,
    },
    /// The receiver does not have `prev`.
    Rejected {
        /// The message's `prev` index, so that a late answer is told from a fresh one.
        prev_index: Index,
        /// The receiver's last entry that may still be common: the largest one whose index is not above `prev` and
        /// whose term is not above `prev`'s.
        hint: EntryId,
    },
}

/// What a kind of message has to do with disks and terms.
#[derive(PartialEq, Eq)]
enum Class {
    /// The receiver may rely on something that the sender must have made durable before (paper, section 5.1: "updated on
    /// stable storage before responding"), in this term.
    Promise,
    /// It means something in its term only, and begins it where it is not known yet.
    OfTerm,
    /// It changes no term by itself, and says the same in any (thesis, section 9.6).
    Timeless,
}

impl Message {
    /// Exhaustive on purpose: a new kind has to answer the question.
    fn class(&self) -> Class {
        match self {
            // The candidate's term, its vote for itself, and the log that it advertises.
            Message::RequestVote { .. } => Class::Promise,
            // The voter's term and vote.
            Message::RequestVoteResponse { .. } => Class::Promise,
            // The entries that the leader will count.
            Message::AppendEntriesResponse { .. } => Class::Promise,
            // Everything that the snapshot covers.
            Message::InstallSnapshotResponse { .. } => Class::Promise,
            // A leader counts itself only after its own sync, so its entries may travel earlier. A heartbeat's answer only
            // says that no newer term is known. The rest is between clients' nodes and the leader, and becomes a promise
            // only through the log.
            Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatResponse { .. }
            | Message::InstallSnapshot { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexResponse { .. }
            | Message::TimeoutNow
            | Message::Forward { .. }
            | Message::TransferLeader { .. }
            | Message::TransferLeaderResponse { .. } => Class::OfTerm,
            Message::PreVote { .. }
            | Message::PreVoteResponse { .. }
            | Message::RolledBack
            | Message::StartKnown { .. }
            | Message::Replaced
            | Message::Removed
            | Message::Remove { .. }
            | Message::RemoveResponse { .. }
            | Message::Join { .. }
            | Message::JoinResponse { .. } => Class::Timeless,
        }
    }

    /// Whether it says the same in any term.
    pub(super) fn stands_outside_terms(&self) -> bool {
        self.class() == Class::Timeless
    }

    /// Whether it leaves only after a sync.
    #[must_use]
    pub fn requires_sync(&self) -> bool {
        self.class() == Class::Promise
    }

    /// Whether only a leader says this.
    pub(super) fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Message::AppendEntries { .. } | Message::Heartbeat { .. } | Message::InstallSnapshot { .. }
        )
    }
}
