//! What the network layer and the replica hand one another.

use crate::kv::command::Write;
pub use crate::kv::history::{Change, ChangeKind, History};
pub use crate::kv::items::Item;
pub use crate::kv::outcome::{Applied, OperationResult, Refusal, TransactionResult};
pub use crate::kv::page::Listed;
pub use crate::kv::page::Page;
pub use crate::kv::range::KeyRange;
pub use crate::kv::store::Store;
use crate::raft::message::{Envelope, JoinError};
pub use crate::raft::message::{RemoveError, TransferError};
pub use crate::raft::raft::Config as RaftConfig;
pub use crate::raft::storage::{
    NodeStorage, SnapshotDraft, SnapshotMeta, SnapshotProgress, StorageError, StorageUse,
};
pub use crate::raft::types::RoleName;
use crate::raft::types::{ClusterId, EntryId, Index, NodeId, Term};
use crate::util::time::Millis;

/// The network layer's name for a waiting request. The replica only hands it back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Ticket(pub u64);

/// What a client asks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Change something.
    Write(Write),
    /// Read one key.
    Read {
        /// The key.
        key: String,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// List keys.
    List {
        /// Which.
        range: KeyRange,
        /// What is wanted of them.
        listing: Listing,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// Answer as soon as a linearizable read would be answered.
    Barrier,
    /// The same for the node itself, which always finds room for one.
    OwnBarrier,
    /// Make the leader hand its office over, and answer when that is done.
    TransferLeader {
        /// To this node; `None`: to any other one.
        to: Option<NodeId>,
    },
    /// Have the member of this name leave the cluster, and answer when that is certain.
    Remove {
        /// The member.
        name: String,
    },
}

impl Request {
    /// Whether what this node has applied will do, however old it is.
    pub(super) fn is_stale(&self) -> bool {
        matches!(
            self,
            Request::Read { consistency: Consistency::Stale, .. }
                | Request::List { consistency: Consistency::Stale, .. }
        )
    }
}

/// What is wanted of the keys of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// One page of them.
    Page {
        /// Most keys.
        limit: usize,
        /// Whether their values are wanted, too, so that they count.
        with_values: bool,
    },
    /// How many there are.
    Count,
}

/// How fresh a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// As if there were one copy: every write that was answered before the read began is seen.
    #[default]
    Linearizable,
    /// What this node has applied, without asking anyone. Works without a quorum.
    Stale,
}

/// The answer to a request, in full.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    /// Whose request.
    pub ticket: Ticket,
    /// The index that the answer reflects; for a write, the write's own.
    pub revision: Index,
    /// The answer itself.
    pub outcome: Outcome,
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The write was carried out, or could not be: for good, and with the same answer on every node. Never
    /// [`Applied::Skipped`], and never [`Applied::Repeated`]: the reply has the first one's revision and outcome then.
    Applied(Applied),
    /// The key's value, `None` when it is absent.
    Value(Option<Item>),
    /// A page of keys.
    Page(Page),
    /// How many keys there are.
    Count(u64),
    /// [`Request::Barrier`] is through.
    Reached,
    /// This node leads: leadership was handed over to it, or it had it already.
    HandedOver(NodeId),
    /// Leadership did not go to this node, or to any other one.
    NotHandedOver(Option<NodeId>, TransferError),
    /// The member is gone.
    Removed,
    /// It stays.
    NotRemoved(RemoveError),
    /// The request surely had and will have no effect. Trying again is safe.
    NotApplied(NotApplied),
    /// The leader was given the write, or told to hand over, and what came of it was not learned in time.
    OutcomeUnknown,
}

/// Why a request was not carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotApplied {
    /// Too much is waiting already.
    Overloaded,
    /// No leader was found, or it could not be reached or confirmed, within the request's time.
    NoLeader,
    /// Its time was over before anything was done; or a later write of the same node was ordered before it, so that it can
    /// never take effect.
    TooLate,
    /// This node is about to stop.
    Stopping,
    /// The disk of the leader is full: it takes only writes that need no more space than there is.
    DiskFull,
    /// A voter has no memory for more data.
    OutOfMemory,
    /// This node's disk is so full that it does not hear of what is written. The others do.
    Behind,
    /// This node is new, or lost its data, and waits for the others.
    NotReady,
    /// A new cluster was made of a member's data (`keva recover`), and clients may use that one by now.
    GivenUp,
}

/// Everything that may leave the node only after the turn's sync.
#[must_use]
#[derive(Default, Debug)]
pub struct TurnOutput {
    /// Promises to peers.
    pub messages: Vec<Envelope>,
    /// Answers to clients.
    pub replies: Vec<Reply>,
}

/// What a node is to its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MemberStatus {
    /// It has a vote.
    Voter,
    /// It gets everything, and then a vote.
    Learner,
    /// It gets everything, and a vote when another node loses its own, or with a second spare.
    Spare,
    /// It gets everything, and never a vote: its operator wants it so.
    ReadOnly,
    /// It belongs to none yet.
    #[default]
    New,
}

/// What a node knows about the cluster and itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// This node.
    pub id: NodeId,
    /// Its role.
    pub role: RoleName,
    /// Its term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Known to be committed.
    pub commit_index: Index,
    /// Applied to the state machine.
    pub applied_index: Index,
    /// The last entry of the log.
    pub last_index: Index,
    /// The entry before the first one in the log: `0@0` in a log from the beginning.
    pub log_start: EntryId,
    /// The newest whole snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The snapshot that is being written, or received from the leader.
    pub snapshot_draft: Option<SnapshotDraft>,
    /// What this node is to the cluster.
    pub standing: MemberStatus,
    /// The cluster, once this node belongs to one.
    pub cluster: Option<ClusterId>,
    /// The entry that lists the members. 0: there is none yet.
    pub configuration_index: Index,
    /// This node's disk has no room for more data.
    pub is_full: bool,
    /// Nor for what the leader sends: it does not hear of what is committed.
    pub falls_behind: bool,
    /// Why the cluster has not taken this node in for some seconds.
    pub join_error: Option<JoinError>,
    /// The members of whose data new clusters were made.
    pub separated: Vec<NodeId>,
    /// This node belongs to no cluster, and neither does anybody whom it has met.
    pub is_among_new: bool,
    /// This node is new, and waits for these hosts of its file before a cluster is founded. Empty afterwards.
    pub awaits: Vec<String>,
    /// The leader's disk has no room for more data, as far as this node knows. The leader's own word on the leader.
    pub leader_is_full: bool,
    /// How many keys there are.
    pub keys: u64,
    /// Bytes of these and their values.
    pub data_bytes: u64,
    /// On the leader: what it knows of each peer. Empty elsewhere.
    pub peers: Vec<PeerStatus>,
}

/// What a leader knows of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The peer.
    pub id: NodeId,
    /// Its log is known to equal the leader's up to here.
    pub match_index: Index,
    /// When it last answered.
    pub last_contact: Option<Millis>,
}

/// What waits on a node, for limits and metrics. All of it is bounded, and 0 on an idle node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct InFlight {
    /// Writes of this node's clients.
    pub writes: usize,
    /// Their payload bytes.
    pub write_bytes: usize,
    /// Linearizable reads and barriers of this node's clients.
    pub reads: usize,
    /// On the leader: payload bytes of other nodes' writes that are not in the log yet.
    pub held_bytes: usize,
    /// On the leader: payload bytes in the log that are not committed yet.
    pub uncommitted_bytes: usize,
}
