//! What only the leader does: it decides which writes enter the log, adds entries of its own, and renews keys.
//!
//! | file | subject |
//! |---|---|
//! | `admission` | when a write is rejected, and why; **start reading here** |
//! | `appending` | acts on that verdict; no other file appends a command |
//! | `forwarded` | the writes of other nodes, while they wait for their verdict |
//! | `backlog` | whether the leader is too far behind with applying |
//! | `quota` | whether a write fits the quota of its token |
//! | `memory` | how much memory the voters have left |
//! | `reserve` | which writes may use the last space of full disks |
//! | `pending_outcomes` | whether a retry will still find its stored outcome |
//! | `own_entries` | entries that no client has asked for; `expiry`, `version_limits` and `waiters` propose them |
//! | `old_level` | the entries that raise an old format level |
//! | `renewals` | renewals in memory, with their `renewal_inbox` and the `deadlines` of leases |
//! | `transfers` | requests to make another node the leader |

mod admission;
pub mod appending;
mod backlog;
mod deadlines;
pub mod expiry;
mod forwarded;
mod memory;
mod old_level;
pub(crate) mod own_entries;
mod pending_outcomes;
mod quota;
pub(super) mod renewal_inbox;
mod renewals;
pub(super) mod reserve;
mod transfers;
mod version_limits;
mod waiters;

use std::collections::BTreeMap;

use crate::common::limits::memory::Shares;
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;
use crate::node::raft::in_flight::InFlight;
use crate::node::raft::message::Envelope;
use crate::node::raft::raft::Raft;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{Index, NodeId};
use crate::node::replica::abridged::Abridger;
use crate::node::replica::clock::Clock;
use crate::node::replica::io::MemoryUse;
use crate::node::replica::leader::backlog::Backlog;
use crate::node::replica::leader::deadlines::Deadlines;
use crate::node::replica::leader::expiry::Stall;
use crate::node::replica::leader::forwarded::ForwardedWrites;
use crate::node::replica::leader::own_entries::OwnEntries;
use crate::node::replica::leader::pending_outcomes::PendingOutcomes;
use crate::node::replica::leader::quota::PendingGrowth;
use crate::node::replica::leader::renewal_inbox::RenewalInbox;
use crate::node::replica::leader::transfers::TransferRequest;
use crate::node::replica::level::Levels;
use crate::node::replica::replica::Replica;

/// What a leader remembers between turns. It is reset whenever the term or the leader changes. The struct exists in
/// every role, because a newly elected leader gets requests and reports before it is ready to propose.
#[derive(Default, Debug)]
pub(super) struct Leadership {
    forwarded: ForwardedWrites,
    /// The arrival time of the oldest write that waits to be appended to the log.
    writes_wait_since: Option<LogicalTime>,
    /// The newest write of each node that found no disk space, until it is rejected.
    without_space: BTreeMap<NodeId, WriteId>,
    /// The bytes of the commands that were applied since disk space became short.
    shortage_bytes: usize,
    /// The entries that are not committed yet, with their payload bytes.
    uncommitted: InFlight,
    backlog: Backlog,
    pending_outcomes: PendingOutcomes,
    /// It is tracked only while some token has a quota.
    pending_growth: PendingGrowth,
    /// The unapplied requests for locks, each with the memory that it needs if it has to wait in a queue.
    joining: InFlight,
    own_entries: OwnEntries,
    abridger: Abridger,

    /// Each peer's memory limit for keys in bytes, from its last heartbeat response.
    peer_limits: BTreeMap<NodeId, u64>,
    /// The bytes of memory that were left when a write was rejected close to the limit. Smaller writes are
    /// rejected too, until there is more room than that.
    rejected_at_room: Option<u64>,
    /// The last entry that frees the memory of one key and uses it for another. Similar writes wait until it is
    /// applied, so that the freed memory is not counted twice. It is tracked only while the keys exceed both their
    /// memory limit and the allowance above it.
    last_reallocation: Index,

    /// The newest time in the log.
    logged_time: LogicalTime,
    /// Whether an entry that carries this leader's logical time is applied. Only then may the leader renew keys in
    /// memory: that entry ensures that no later leader's clock runs ahead of this one and expires the keys early.
    has_applied_time: bool,
    stall: Option<Stall>,
    /// When the keys with a lease expire.
    deadlines: Deadlines,
    renewals: RenewalInbox,

    /// Since when each peer has been silent or lagging, as far as this leader has observed. It decides when the peer's
    /// clients are dropped from the lock queues.
    behind_since: BTreeMap<NodeId, Millis>,
    /// The former leader, if it was replaced for its silence and has not kept up since.
    silent_predecessor: Option<NodeId>,
    /// The requested transfers, without duplicates. After a turn, only those remain that agree with the
    /// transfer in progress.
    transfers: Vec<TransferRequest>,
}

/// A short-lived view for the leader's work: its [`Leadership`], and the parts of the replica that it may use.
pub(super) struct Leader<'a, S: NodeStorage> {
    leadership: &'a mut Leadership,
    raft: &'a mut Raft<S>,
    store: &'a Store,
    clock: &'a Clock,
    levels: &'a Levels,
    memory: Option<MemoryUse>,
    shares: Shares,
    /// The ID of the leader's own entries.
    own_id: WriteId,
    now: Millis,
    wall_clock_s: u64,
}

impl<S: NodeStorage> Replica<S> {
    pub(super) fn leader(&mut self, now: Millis) -> Leader<'_, S> {
        Leader {
            leadership: &mut self.leadership,
            raft: &mut self.raft,
            store: &self.store,
            clock: &self.clock,
            levels: &self.levels,
            memory: self.memory,
            shares: self.shares,
            own_id: self.writes.id_of(0),
            now,
            wall_clock_s: self.wall_clock_s,
        }
    }

    /// Whether this node is the leader and has applied the first entry of its term. Only then may it log and
    /// send the time.
    pub(super) fn is_leading(&self) -> bool {
        self.raft.is_leader() && self.clock.term() == self.raft.term()
    }

    /// Whether the leader may append commands.
    ///
    /// A new leader first waits until all entries of earlier terms are committed and applied. So the
    /// uncommitted log stays bounded over any number of elections, and the leader's time is not earlier than
    /// any time in the log.
    pub(super) fn may_propose(&self) -> bool {
        self.is_leading() && !self.raft.is_transferring()
    }

    /// Starts leading once the first entry of this leader's term is applied.
    pub(super) fn maybe_start_leading(&mut self, now: Millis) {
        let term = self.raft.term();
        let applied_term = self.raft.storage().term(self.store.applied_index());
        let has_started = self.clock.term() >= term;
        if !self.raft.is_leader() || applied_term != Some(term) || has_started {
            return;
        }

        let written = self.store.logical_time();
        self.clock.start_leading(term, written, now);
        self.leadership.logged_time = written;
        self.leadership.deadlines.start(self.clock.read(now));
        if let Some(former) = self.last_leader.take()
            && let Some(heard_at) = self.leader_heard_at
        {
            self.leader(now).suspect_former_leader(former, heard_at);
        }
        // Followers forward no write until they have this time.
        self.raft.broadcast_heartbeat();
    }
}

impl Leadership {
    /// Stops tracking the entries that are now committed or applied.
    pub(super) fn advance_to(&mut self, committed: Index, applied: Index) {
        self.uncommitted.free_to(committed);
        self.backlog.advance_to(committed, applied);
        self.joining.free_to(applied);
        self.pending_outcomes.free_to(applied);
        self.pending_growth.free_to(applied);
    }

    /// Cuts large values out of the entries for the followers that forwarded them: see [`Abridger::abridge`].
    pub(super) fn abridge(&mut self, messages: &mut [Envelope]) {
        self.abridger.abridge(messages);
    }

    /// The payload bytes of the forwarded writes that wait, and those that are proposed but not committed.
    pub(super) fn in_flight(&self) -> (usize, usize) {
        (self.forwarded.bytes(), self.uncommitted.bytes())
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// The time that goes into the log.
    fn time(&self) -> LogicalTime {
        self.clock.read(self.now)
    }

    fn level(&self) -> u16 {
        self.raft.configuration().level
    }
}
