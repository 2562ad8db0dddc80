//! The types that the server and the replica exchange: requests, replies and status.

use std::sync::Arc;

use crate::common::util::time::Millis;
pub use crate::node::kv::attribution::Attribution;
use crate::node::kv::command::Write;
pub(crate) use crate::node::kv::history_page::HistoryPage;
pub use crate::node::kv::history_page::{HistoryQuery, HistoryScope, ListedChange};
pub use crate::node::kv::item::Item;
pub use crate::node::kv::outcome::{Applied, OperationResult, ReadResult, Refusal, TransactionResult};
pub use crate::node::kv::page::Listed;
pub(crate) use crate::node::kv::page::Page;
pub(crate) use crate::node::kv::queues::{ListedWaiter, QueuesPage};
pub use crate::node::kv::range::KeyRange;
pub use crate::node::kv::recent_changes::{Change, ChangeKind, RecentChanges};
pub(crate) use crate::node::kv::selection::Folder;
pub use crate::node::kv::selection::{Filter, SelectedPage, Selection, Values};
pub use crate::node::kv::store::Store;
pub use crate::node::kv::token_limits::{LimitsChange, Setting};
pub(crate) use crate::node::kv::tokens::{AddedToken, Tokens};
pub use crate::node::kv::tokens::{StoredRights, StoredToken, TokenChange};
pub use crate::node::kv::version::{Before, Position};
pub use crate::node::kv::views::ScanId;
use crate::node::raft::members::Member;
use crate::node::raft::message::{Envelope, JoinError};
pub use crate::node::raft::message::{RemoveError, TransferError};
pub use crate::node::raft::raft::Config as RaftConfig;
pub use crate::node::raft::storage::{
    NodeStorage, SnapshotDraft, SnapshotMeta, SnapshotProgress, StorageError, StorageUse,
};
pub use crate::node::raft::types::RoleName;
use crate::node::raft::types::{ClusterId, EntryId, Index, NodeId, Term};

/// The server's ID for a waiting request. The replica only returns it with the reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Ticket(pub u64);

/// A client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Change the data. Before a command that needs a new format level, submit a [`Request::Barrier`]. Otherwise this
    /// node might refuse the command because of outdated state.
    Write(Write),
    /// Read one key.
    Read {
        /// The key. The request shares it with its responder.
        key: Arc<str>,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// List keys.
    List {
        /// The keys to list.
        range: KeyRange,
        /// What is returned.
        listing: Listing,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// List the writes that wait in a queue for a key.
    Waiters {
        /// The key, or the prefix of slots.
        key: String,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// Read the value that a key had at a revision.
    ReadAt {
        /// The key.
        key: String,
        /// The revision.
        revision: Index,
        /// A value that was replaced or deleted up to this revision counts as not kept.
        hidden_until: Index,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// List the changes of keys.
    History {
        /// Which changes.
        query: Box<HistoryQuery>,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// A read barrier: answer as soon as a linearizable read would be answered.
    Barrier,
    /// A barrier for the node's own use. It is never refused because too many reads wait.
    OwnBarrier,
    /// Transfer leadership, and answer when that is done.
    TransferLeader {
        /// The new leader. `None`: any other node.
        to: Option<NodeId>,
    },
    /// Remove a member, and answer when that is committed.
    Remove {
        /// The member's name.
        name: String,
    },
}

impl Request {
    /// The request to submit before a scan of `range`. Once it is answered, the state is fresh enough for the scan.
    #[must_use]
    pub(crate) fn before_scan(range: &KeyRange, consistency: Consistency) -> Request {
        match consistency {
            Consistency::Linearizable => Request::Barrier,
            // A dummy read: the replica answers it as soon as no entry is partly applied. It needs no right
            // that the scan does not need.
            Consistency::Stale => Request::Read { key: range.prefix.as_str().into(), consistency },
        }
    }

    /// Whether this node may answer from its applied state, however old that is.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(
            self,
            Request::Read { consistency: Consistency::Stale, .. }
                | Request::List { consistency: Consistency::Stale, .. }
                | Request::Waiters { consistency: Consistency::Stale, .. }
                | Request::ReadAt { consistency: Consistency::Stale, .. }
                | Request::History { consistency: Consistency::Stale, .. }
        )
    }
}

/// What a listing returns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listing {
    /// One page of keys.
    Page {
        /// The maximum number of keys.
        limit: usize,
        /// Whether values are returned too. They then count towards the size of the page.
        with_values: bool,
    },
    /// One page with folders, a filter or previews.
    Selected(Box<Selection>),
    /// One page of the queues in which writes wait.
    Queues {
        /// The maximum number of queues.
        limit: usize,
    },
    /// All keys with their values, in one page of up to `WHOLE_RANGE_BYTES_MAX`.
    Whole,
    /// The number of keys.
    Count,
}

/// How fresh a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Consistency {
    /// The read sees every write that was answered before the read began.
    #[default]
    Linearizable,
    /// The read sees what this node has applied. No other node is asked, so it works without a majority.
    Stale,
}

/// The replica's reply to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The request that is answered.
    pub ticket: Ticket,
    /// For a write: the index of the entry that decided it. Otherwise: the applied index of the state that
    /// was read.
    pub revision: Index,
    /// The answer itself.
    pub outcome: Outcome,
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The write was applied or rejected, permanently and with the same result on every node. Never
    /// [`Applied::Skipped`], [`Applied::Waiting`] or [`Applied::Retry`]: a retry gets the revision and
    /// outcome of the first attempt.
    Applied(Applied),
    /// The key's value, `None` when it is absent. For [`Request::ReadAt`], `None` means that the value is not known.
    Value(Option<Item>),
    /// A page of keys.
    Page(Page),
    /// A page with folders, a filter or previews.
    Selected(Box<SelectedPage>),
    /// A page of the queues for locks and slots.
    Queues(QueuesPage),
    /// The number of keys.
    Count(u64),
    /// The waiters, in order.
    Waiters(Vec<ListedWaiter>),
    /// A page of changes.
    History(HistoryPage),
    /// The [`Request::Barrier`] was passed.
    Reached,
    /// The given node leads: leadership was transferred to it, or it was the leader already.
    Transferred(NodeId),
    /// Leadership was not transferred to the given node (`None`: to any other node).
    NotTransferred(Option<NodeId>, TransferError),
    /// The member was removed.
    Removed,
    /// The member was not removed.
    NotRemoved(RemoveError),
    /// The write had no effect, because these members are not known to support its format level.
    NodesTooOld(Vec<String>),
    /// The request had no effect, because it needs a format level that only `keva upgrade` turns on.
    UpgradeNeeded,
    /// The request certainly had no effect and never will. Retrying is safe.
    NotApplied(NotApplied),
    /// The request may have reached the leader, but its result was not known by the deadline.
    OutcomeUnknown,
    /// The write is a retry, and was not executed. An earlier attempt has taken effect, but its outcome is no longer
    /// stored.
    AnswerGone,
}

/// Why a request had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotApplied {
    /// Too many requests are waiting already.
    Overloaded,
    /// No leader was found, reached or confirmed by the request's deadline.
    NoLeader,
    /// The deadline passed before anything was done. Or a later write of the same node was ordered first, so
    /// this one can never take effect.
    TooLate,
    /// This node is about to stop.
    Stopping,
    /// The leader's disk is full: it accepts only writes that do not grow the data.
    DiskFull,
    /// A voter has no memory for more data.
    OutOfMemory,
    /// The write would exceed the quota of its token.
    OverQuota,
    /// This node's disk is too full to store new entries. The other nodes still receive them.
    Behind,
    /// This node is new or has lost its data, and is waiting for the other nodes.
    NotReady,
    /// A new cluster was made from a member's data (`keva recover`), and clients may be using that one now.
    GivenUp,
    /// The write waited for a lock or a slot, and the leader dropped this node's waiters because the node did
    /// not keep up.
    LostPlace,
}

/// The output of [`Replica::sync`](crate::node::replica::replica::Replica::sync).
#[must_use]
#[derive(Default, Debug)]
pub struct TurnOutput {
    /// Messages to peers that had to wait until this node's writes were durable.
    pub messages: Vec<Envelope>,
    /// Replies to the requests of clients.
    pub replies: Vec<Reply>,
    /// The keys whose time to live was renewed by a write that left the value unchanged. A node may miss some.
    pub renewed: Vec<String>,
}

/// A node's part in its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MemberStatus {
    /// A member that votes.
    Voter,
    /// A member that replicates the log, and gets a vote when it has caught up.
    Learner,
    /// A learner that is held back to keep the number of voters odd. It is promoted when a voter is removed, or
    /// together with a second spare.
    Spare,
    /// A learner that never gets a vote (`votes = false`).
    ReadOnly,
    /// A node that belongs to no cluster yet.
    #[default]
    New,
}

impl MemberStatus {
    /// The status of `member`, which is one of `members`.
    pub(crate) fn of(member: &Member, members: &[Member]) -> MemberStatus {
        if member.votes {
            MemberStatus::Voter
        } else if member.is_spare(members) {
            MemberStatus::Spare
        } else if member.may_vote {
            MemberStatus::Learner
        } else {
            MemberStatus::ReadOnly
        }
    }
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
    /// The leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// The highest index known to be committed.
    pub commit_index: Index,
    /// The highest index applied to the state machine.
    pub applied_index: Index,
    /// The last entry of the log.
    pub last_index: Index,
    /// The entry before the first one in the log. Term 0 and index 0 if the log was never compacted.
    pub log_start: EntryId,
    /// The newest complete snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The snapshot that is being written, or received from the leader.
    pub snapshot_draft: Option<SnapshotDraft>,
    /// This node's part in the cluster.
    pub member_status: MemberStatus,
    /// The cluster, once this node belongs to one.
    pub cluster: Option<ClusterId>,
    /// The index of the newest configuration entry. 0: there is none yet.
    pub configuration_index: Index,
    /// This node's disk has no space for more data.
    pub is_full: bool,
    /// This node's disk has no space even for the entries that the leader replicates, so its commit index cannot
    /// advance.
    pub falls_behind: bool,
    /// Why this node has been unable to join for several seconds.
    pub join_error: Option<JoinError>,
    /// The members from whose data new clusters were made (`keva recover`).
    pub separated: Vec<NodeId>,
    /// Why the hosts of the `--join` list have not founded a cluster yet. `None` once a cluster is known.
    pub founding_obstacle: Option<String>,
    /// The hosts of keva.toml that a new node waits for before it founds a cluster. Empty on a member.
    pub awaits: Vec<String>,
    /// The leader's disk has no space for more data, as far as this node knows.
    pub leader_is_full: bool,
    /// The number of keys.
    pub keys: u64,
    /// The size of all keys and values in bytes.
    pub data_bytes: u64,
    /// The estimated memory of keys, values and waiters that counts towards the memory limit, in bytes.
    pub data_memory_bytes: u64,
    /// This node's memory and its limit. `None` until measured.
    pub memory: Option<MemoryUse>,
    /// The cluster's format level.
    pub level: u16,
    /// All members support a higher level.
    pub can_upgrade: bool,
    /// Leases, queues, and how this node's clients have used them.
    pub coordination: CoordinationStatus,
    /// The versions of keys.
    pub history: HistoryStatus,
    /// On the leader: what it knows of each peer. Empty elsewhere.
    pub peers: Vec<PeerStatus>,
}

/// The size and the limits of the history: the old versions of keys that the cluster keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HistoryStatus {
    /// The number of versions.
    pub versions: usize,
    /// The memory that is charged for the old versions of keys, in bytes.
    pub bytes: u64,
    /// How many bytes of old versions the operator has chosen to keep.
    pub keep_bytes: u64,
    /// The budget that memory and disk space allow.
    pub budget_bytes: u64,
    /// The revision of the oldest version, and its time in seconds since 1970.
    pub oldest: Option<(Index, u64)>,
}

/// The leases and queues of the cluster, and what this process has done for its own clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CoordinationStatus {
    /// The number of keys that have a lease.
    pub leases: u64,
    /// The number of queues for locks and slots.
    pub queues: usize,
    /// The number of waiters in all queues.
    pub waiters: usize,
    /// This process's renewals.
    pub renewals: RenewalCounts,
    /// How this process's waits for locks and slots have ended.
    pub waits: WaitCounts,
}

/// How many renewals have succeeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RenewalCounts {
    /// The renewals that the leader made in memory, without a log entry.
    pub in_memory: u64,
    /// The renewals that needed a log entry.
    pub logged: u64,
}

/// How many waits for locks and slots have ended, by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WaitCounts {
    /// The waits in which the client got its key.
    pub granted: u64,
    /// The waits that timed out.
    pub timed_out: u64,
    /// The waits that ended because the client disconnected, or this node could not keep the client's place in the
    /// queue.
    pub abandoned: u64,
}

/// A node's memory and its limit, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryUse {
    /// What the process uses.
    pub process_bytes: u64,
    /// What the process may use: the lowest of `memory_max` and the limits of the system.
    pub process_bytes_max: u64,
    /// The part of `process_bytes_max` that keys and values may use.
    pub data_bytes_max: u64,
}

/// What a leader knows of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The peer.
    pub id: NodeId,
    /// Its log is known to match the leader's up to this index.
    pub match_index: Index,
    /// When it last answered.
    pub last_contact: Option<Millis>,
}

/// What waits on a node, for limits and metrics. All of it is bounded, and 0 on an idle node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct InFlight {
    /// Writes of this node's clients.
    pub writes: usize,
    /// The payload bytes of the waiting writes.
    pub write_bytes: usize,
    /// Linearizable reads, barriers and renewals of this node's clients.
    pub reads: usize,
    /// On the leader: payload bytes of other nodes' writes that are not in the log yet.
    pub forwarded_bytes: usize,
    /// On the leader: payload bytes in the log that are not committed yet.
    pub uncommitted_bytes: usize,
}
