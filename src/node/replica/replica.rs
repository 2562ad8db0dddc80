//! The replica: Raft, the state machine and the waiting requests of one node, combined. It is deterministic.
//!
//! In each turn, the server calls `handle_*`, `submit` and `cancel` any number of times, then
//! [`Replica::handle_deadline`], [`Replica::drain_immediate`], [`Replica::sync`], and `drain_immediate`
//! again.

use crate::common::limits::memory::Shares;
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::kv::recent_changes::RecentChanges;
use crate::node::kv::store::Store;
use crate::node::raft::message::{Envelope, Message, Trouble};
use crate::node::raft::raft::{Config, Raft};
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{Index, NodeId, Term};
use crate::node::replica::clock::Clock;
use crate::node::replica::cluster::bootstrap::{Bootstrap, BootstrapConfig};
use crate::node::replica::cluster::membership::MembershipState;
use crate::node::replica::cluster::requests::ClusterRequests;
use crate::node::replica::cluster::stored_cluster::{check_cluster, has_begun_to_join};
use crate::node::replica::erasure::Erasures;
use crate::node::replica::io::{MemoryUse, NotApplied, Outcome, Reply, Ticket, TurnOutput};
use crate::node::replica::leader::Leadership;
use crate::node::replica::level::Levels;
use crate::node::replica::look_ahead::LookAhead;
use crate::node::replica::queues::waits::Waits;
use crate::node::replica::read_rights::ReadRights;
use crate::node::replica::reads::{Reads, before_first_context};
use crate::node::replica::renewal::outbox::RenewalOutbox;
use crate::node::replica::restore::{Restoring, restore};
use crate::node::replica::snapshots::Snapshots;
use crate::node::replica::unanswered::UnansweredPreVotes;
use crate::node::replica::writes::Writes;

/// A process's write sequence numbers start at a random value with this many bits, so that they are not
/// reused after a disk is rolled back.
pub(crate) const WRITE_SEQ_START_BITS: u32 = 40;
/// The most capacity that the list of replies keeps between turns of the poll loop.
const REPLIES_KEPT_MAX: usize = 128;

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// The settings of Raft.
    pub raft: Config,
    /// This node and, in case it belongs to no cluster yet, the other nodes.
    pub bootstrap: BootstrapConfig,
    /// A hash of the node names in keva.toml: see [`PeerInfo::digest`](crate::node::replica::cluster::bootstrap::PeerInfo::digest).
    pub digest: u64,
    /// A snapshot is normally due when the log has this many bytes or a third of the data's size, whichever
    /// is larger.
    pub snapshot_log_bytes: u64,
    /// Bytes of past changes that are kept for watches.
    pub recent_changes_bytes: usize,
    /// How many keys one turn processes for a prefix delete, for count requests, and when it loads the
    /// leader's snapshot.
    pub keys_per_turn: usize,
}

/// One node's Raft, state machine and waiting requests. See the module documentation.
///
/// Every waiting ticket is in exactly one of `writes`, `waits`, `renewals`, `reads`, `cluster_requests` and
/// `replies`.
pub struct Replica<S: NodeStorage> {
    /// The protocol, which owns the storage.
    pub(super) raft: Raft<S>,
    /// The state machine. Its applied index never decreases, and never exceeds Raft's commit index.
    pub(super) store: Store,
    /// The commit index when this process started. Token changes up to it cause no log message when they are applied
    /// again, because earlier processes have reported them.
    pub(super) committed_at_start: Index,
    /// The leader's snapshot while it is being loaded. No entry is applied until this snapshot has replaced
    /// `store`.
    pub(super) restoring: Option<Restoring>,
    /// The latest changes to `store`, without gaps, for watches.
    pub(super) recent_changes: RecentChanges,
    /// The logical time by which keys expire.
    pub(super) clock: Clock,
    /// The wall-clock time that is recorded in writes, in seconds since 1970.
    pub(super) wall_clock_s: u64,
    /// This node's own snapshots of `store`.
    pub(super) snapshots: Snapshots,
    /// The schedule for erasing forgotten values from this node's files.
    pub(super) erasures: Erasures,
    /// How many keys a long job handles in one turn: see [`ReplicaConfig::keys_per_turn`].
    pub(super) keys_per_turn: usize,
    /// This node's memory limit. `None` until it is set.
    pub(super) memory: Option<MemoryUse>,
    /// How the memory limit is currently divided among its uses.
    pub(super) shares: Shares,
    /// The keys that unapplied entries may change. Set while the state machine is stalled.
    pub(super) look_ahead: Option<LookAhead>,
    pub(super) read_rights: ReadRights,

    /// Client writes that wait for their entry to be applied.
    pub(super) writes: Writes,
    /// Writes that have left `writes`, and wait for a lock or a slot.
    pub(super) waits: Waits,
    /// Renewals that wait for the leader's decision. Those that need an entry move to `writes`.
    pub(super) renewals: RenewalOutbox,
    /// The client requests other than writes and renewals. Each waits here until its read index is known and applied. A
    /// stale read needs no index.
    pub(super) reads: Reads,
    /// Transfers and removals that have left `reads`, and wait until the leader or the configuration has
    /// changed.
    pub(super) cluster_requests: ClusterRequests,
    /// Replies that the next [`Replica::sync`] returns.
    pub(super) replies: Vec<Reply>,
    /// The keys that were renewed by a write of the same value, for [`TurnOutput::renewed`].
    pub(super) renewed: Vec<String>,

    /// The term and leader that the waiting writes and `ReadIndex` requests were sent to. See
    /// [`Replica::check_leader_change`].
    term_and_leader: (Term, Option<NodeId>),
    /// What this node tracks while it is the leader. Reset when `term_and_leader` changes.
    pub(super) leadership: Leadership,
    /// The unhealthy members, from the leader's last heartbeat. Cleared when `term_and_leader` changes.
    pub(super) leader_troubles: Vec<Trouble>,
    /// The members in `leader_troubles`. They stay when the leader changes.
    pub(super) last_unhealthy: Vec<NodeId>,
    /// The peers that do not answer while there is no leader. Cleared when a leader is known.
    pub(super) unanswered: UnansweredPreVotes,
    /// When the last message from a leader arrived.
    pub(super) leader_heard_at: Option<Millis>,
    /// The leader that was last heard from. Cleared when this node starts leading.
    pub(super) last_leader: Option<NodeId>,

    /// This node's own description, and its search for a cluster while it is new.
    pub(super) bootstrap: Bootstrap,
    /// The cluster that this node belongs to, and what its peers have said about themselves.
    pub(super) membership: MembershipState,
    /// What peers have said about format levels.
    pub(super) levels: Levels,
    /// The cluster has removed this node. Never reset: the node stops once `replies` is empty.
    pub(super) is_removed: bool,
    /// A clean shutdown has begun. Never reset.
    pub(super) stopping: bool,
    /// The last term in which this node, while stopping, began to transfer its leadership. It tries once per
    /// term.
    pub(super) transferred_in: Option<Term>,
}

impl<S: NodeStorage> Replica<S> {
    /// Starts from what the storage holds. The newest snapshot is loaded now; entries known to be committed
    /// are applied in the first turns.
    ///
    /// # Errors
    /// When the storage fails, this version of Keva cannot read the snapshot, or the stored cluster does not
    /// match the settings.
    ///
    /// # Panics
    /// When the incarnation of this node is 0.
    pub fn new(mut config: ReplicaConfig, storage: S, now: Millis) -> Result<Replica<S>, StorageError> {
        assert!(config.bootstrap.own.is_met(), "incarnations start at 1");

        let store = restore(&storage)?;

        let Config { id, seed, election_timeout_ms, is_founding_unanimous, .. } = config.raft;
        let before_first = before_first_context(seed);
        let mut raft = Raft::new(config.raft, storage, now)?;

        // The settings describe a cluster of one: no other node is listed, and this node may found a cluster
        // (a digest of 0 means that it only joins).
        let is_alone = config.digest != 0 && config.bootstrap.others.is_empty();
        check_cluster(raft.configuration(), &config.bootstrap, is_alone)?;
        if is_alone && has_begun_to_join(raft.storage()) {
            config.bootstrap.has_lost_data = true;
        }
        raft.learn(now, config.bootstrap.own.clone())?;

        let incarnation = config.bootstrap.own.process_id.incarnation;
        // Sequence numbers start at a random value: after a disk was replaced by an older copy, an
        // incarnation may be used twice, but a write ID must not.
        let first_seq = seed >> (u64::BITS - WRITE_SEQ_START_BITS);
        let writes = Writes::new(id, incarnation, first_seq);
        let mut replica = Replica {
            renewals: RenewalOutbox::new(writes.id_of(first_seq), election_timeout_ms),
            writes,
            waits: Waits::default(),
            // A `ReadIndex` request is sent again after one election timeout without a response. After that
            // much silence, this node would give up on the leader anyway.
            reads: Reads::new(before_first, election_timeout_ms),
            leadership: Leadership::default(),
            cluster_requests: ClusterRequests::default(),
            is_removed: raft.storage().is_removed(),
            levels: Levels::new(config.bootstrap.own.level_max),
            bootstrap: Bootstrap::new(config.bootstrap, config.digest, is_founding_unanimous, now),
            membership: MembershipState::default(),
            clock: Clock::starting_at(store.logical_time(), now),
            wall_clock_s: 0,
            recent_changes: RecentChanges::new(store.applied_index(), config.recent_changes_bytes),
            keys_per_turn: config.keys_per_turn,
            term_and_leader: (raft.term(), raft.leader()),
            leader_troubles: Vec::new(),
            last_unhealthy: Vec::new(),
            unanswered: UnansweredPreVotes::new(election_timeout_ms),
            leader_heard_at: None,
            last_leader: None,
            memory: None,
            shares: Shares::new(u64::MAX, 0),
            look_ahead: None,
            read_rights: ReadRights::default(),
            snapshots: Snapshots::new(config.snapshot_log_bytes),
            erasures: Erasures::default(),
            replies: Vec::new(),
            renewed: Vec::new(),
            stopping: false,
            transferred_in: None,
            store,
            committed_at_start: raft.storage().hard_state().commit_index,
            restoring: None,
            raft,
        };

        // The first handshake must already name the cluster.
        replica.record_membership()?;
        replica.schedule_erasure_if_due();
        Ok(replica)
    }

    /// Handles a message from a peer. The link's handshake has verified the sender.
    ///
    /// # Errors
    /// When the storage fails, the message shows that this node was rolled back or replaced, or the leader
    /// contradicts a committed entry.
    pub fn handle_envelope(&mut self, now: Millis, envelope: Envelope) -> Result<(), StorageError> {
        let Envelope { from, term, .. } = envelope;
        self.unanswered.on_heard(from);
        match envelope.message {
            Message::Forward { payloads } => self.on_forward(now, from, payloads),
            Message::AppendAbridged { prev, last, parts, commit_index } => {
                let message = self.unabridge(prev, last, &parts, commit_index);
                self.step(now, Envelope { message, ..envelope })?;
            }
            Message::Renew { payload } => self.on_renew(now, from, term, &payload),
            Message::RenewResponse { seq, revision, outcome } => {
                self.on_renew_response(from, seq, revision, &outcome);
            }
            Message::Renewed { key } => self.on_renewed(from, key),
            Message::StartKnown { process_id } => {
                self.check_process_id(process_id)?;
                self.on_trusted(from)?;
            }
            Message::Removed => self.on_removed(),
            Message::Remove { name } => self.on_remove(now, from, name),
            Message::RemoveResponse { name, error } => self.on_remove_response(&name, error),
            Message::TransferLeader { to } => self.leader(now).on_transfer_request(from, term, to),
            Message::TransferLeaderResponse { to, error } => self.on_transfer_response(term, to, error),
            Message::Join { member } => self.on_join(now, from, member)?,
            Message::JoinResponse { id, error } => self.on_join_response(id, error),
            _ => self.step(now, envelope)?,
        }
        Ok(())
    }

    /// Passes a message to Raft. Heartbeats also carry the leader's time and the health of the members.
    fn step(&mut self, now: Millis, mut envelope: Envelope) -> Result<(), StorageError> {
        let is_accepted = self.check_leader(&envelope)?;
        if !is_accepted {
            return Ok(());
        }
        let Envelope { from, to, term, .. } = envelope;
        let mut heartbeat = None;
        match &mut envelope.message {
            Message::Heartbeat { time, troubles, .. } => heartbeat = Some((*time, std::mem::take(troubles))),
            Message::HeartbeatResponse { state_max, .. } if self.raft.has_peer(from) => {
                self.leadership.on_memory_report(from, *state_max);
            }
            _ => {}
        }

        self.raft.step(now, envelope)?;
        self.compare_configuration(from)?;
        self.check_leader_change();

        let is_from_leader = to == self.raft.id() && self.term_and_leader == (term, Some(from));
        if !is_from_leader {
            return Ok(());
        }

        self.leader_heard_at = Some(now);
        self.last_leader = Some(from);
        if let Some((time, troubles)) = heartbeat {
            self.last_unhealthy = troubles.iter().map(|trouble| trouble.id).collect();
            self.leader_troubles = troubles;
            if time > LogicalTime::default() {
                self.clock.hear(term, time);
            }
        }
        Ok(())
    }

    /// Records that a new cluster was made from this peer's data (`keva recover`). See [`Raft::handle_separation`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_separation(&mut self, now: Millis, peer: NodeId) -> Result<(), StorageError> {
        self.raft.handle_separation(now, peer)
    }

    /// Whether this node knows that a recovered cluster has replaced this one. Clients may be using the other
    /// cluster now.
    pub(super) fn is_cluster_given_up(&self) -> bool {
        self.raft.separated().next().is_some()
    }

    /// Reports that a long message from the peer is still arriving. See [`Raft::handle_peer_sending`].
    pub fn handle_peer_sending(&mut self, now: Millis, peer: NodeId) {
        self.raft.handle_peer_sending(now, peer);
        if self.raft.leader() == Some(peer) {
            self.leader_heard_at = Some(now);
        }
    }

    /// Reports that the peer's process has ended: its link broke and a new connection was refused.
    pub fn handle_peer_lost(&mut self, now: Millis, peer: NodeId) {
        self.raft.handle_peer_lost(now, peer);
        self.check_leader_change();
    }

    /// Reports that a peer knows that it has lost the end of its log: see [`Raft::handle_peer_lost_tail`].
    pub(crate) fn handle_peer_lost_tail(&mut self, now: Millis, peer: NodeId) {
        self.raft.handle_peer_lost_tail(now, peer);
    }

    /// Sets the list of peers that have lost their files: see [`Raft::set_peers_without_files`].
    pub(crate) fn set_peers_without_files(&mut self, peers: impl Iterator<Item = NodeId>) {
        self.raft.set_peers_without_files(peers);
    }

    /// Runs the timers that are due. Called after the turn's input, so that a message that has arrived
    /// prevents a timeout.
    ///
    /// # Errors
    /// When the storage fails. `StorageError::Removed` when the cluster has removed this node.
    pub fn handle_deadline(&mut self, now: Millis) -> Result<(), StorageError> {
        if self.raft.storage().is_removed() {
            return Err(StorageError::Removed);
        }
        // The client that asked for the removal is answered first.
        if self.is_removed && self.replies.is_empty() {
            self.raft.storage_mut().set_removed(true)?;
            return Err(StorageError::Removed);
        }

        self.on_bootstrap_deadline(now)?;
        self.raft.set_demand(self.needs_leader());
        self.raft.handle_deadline(now)?;
        self.check_leader_change();
        self.reads.maybe_ask_again(now);
        self.advance_waits(now);
        Ok(())
    }

    /// The time at which the next turn must run, even if no input arrives. 0 (immediately) if work is left
    /// over.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let has_work_left = self.restoring.is_some()
            || (self.raft.commit_index() > self.store.applied_index() && !self.waits_for_snapshot())
            || self.reads.has_ready(self.store.applied_index())
            || (self.is_leading() && self.leadership.has_renewal_work(self.store.applied_index()))
            || self.store.has_discarded()
            || self.store.is_counting_quotas()
            || !self.replies.is_empty()
            || self.is_removed;
        if has_work_left {
            return Millis(0);
        }
        let mut deadline = self.raft.next_deadline();
        if self.may_propose() {
            deadline = deadline.min(self.leadership.next_deadline(&self.store, &self.clock));
        }
        deadline
            .min(self.writes.next_deadline())
            .min(self.reads.next_deadline())
            .min(self.renewals.next_deadline())
            .min(self.waits_deadline())
            .min(self.cluster_requests.next_deadline())
            .min(self.bootstrap_deadline())
    }

    /// Proposes or forwards the waiting writes, requests a read index for the waiting reads, and appends to
    /// `out` the messages that need no sync. Called twice per turn: the call after the sync announces a new
    /// commit index and starts the work that the sync has enabled.
    ///
    /// `now` must have been read after the turn's input. It becomes the time of the entries proposed here,
    /// and a TTL must not start before the client has sent its request. The same holds for [`Replica::sync`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn drain_immediate(&mut self, now: Millis, out: &mut Vec<Envelope>) -> Result<(), StorageError> {
        self.clock.set(now);
        let raft = &mut self.raft;
        self.reads.maybe_ask(now, |context| raft.read_index(context));
        self.send_renewals(now);
        self.leadership.ask_barrier_for_renewals(&mut self.raft, &mut self.reads);

        match self.raft.leader() {
            Some(leader) if leader == self.raft.id() => self.propose_all(now)?,
            Some(leader) => self.forward_waiting(now, leader)?,
            None => {}
        }
        self.advance_transfers(now);

        let first = out.len();
        self.raft.drain_immediate(now, out)?;
        self.complete_heartbeats(now, &mut out[first..]);
        self.leadership.abridge(&mut out[first..]);
        match self.raft.leader() {
            Some(_) => self.unanswered.clear(),
            None => self.unanswered.on_sent(now, &out[first..]),
        }
        Ok(())
    }

    /// Starts a sync unless one is running, and does not wait for it. Applies the committed entries. Returns
    /// the replies that are ready, and the messages that finished syncs have released.
    ///
    /// # Errors
    /// When the storage fails, or when this version of Keva cannot read a committed entry.
    pub fn sync(&mut self, now: Millis) -> Result<TurnOutput, StorageError> {
        self.waits.begin_turn();
        let synced = self.raft.sync(now)?;
        if let Some(snapshot) = synced.restore {
            self.restoring = Some(Restoring::new(snapshot));
        }
        self.advance_restore(now)?;

        for (context, index) in synced.reads {
            self.reads.confirm(context, index);
            self.leadership.on_barrier_passed(context, index);
        }
        self.check_leader_change();
        self.maybe_transfer(now);

        self.apply_committed(now)?;
        self.record_membership()?;
        self.note_caught_up();
        self.maybe_start_leading(now);
        // Before the reads are answered: a write that has waited for this leader is judged by the level.
        self.raise_to_lowest_level(now)?;

        self.decide_renewals(now);
        self.answer_ready_reads();
        self.give_up_when_behind();
        self.store.free_discarded(self.keys_per_turn);
        self.store.count_quotas(self.keys_per_turn);
        self.end_transfers(now);
        self.advance_removals(now);

        // Deadlines come last, so that a result that is ready after a long turn is returned instead of a
        // timeout.
        let revision = self.store.applied_index();
        let has_backlog = self.is_leading() && revision < self.raft.commit_index();
        let reason = if has_backlog { NotApplied::Overloaded } else { NotApplied::NoLeader };
        self.writes.expire(now, reason, revision, &mut self.replies);
        self.reads.expire(now, revision, &mut self.replies);
        self.renewals.expire(now, revision, &mut self.replies);
        self.doubt_refusals(now)?;

        let replies = std::mem::take(&mut self.replies);
        let renewed = std::mem::take(&mut self.renewed);
        Ok(TurnOutput { messages: synced.messages, replies, renewed })
    }

    /// Takes back the emptied list of [`TurnOutput::replies`], so that the next turn needs no new one.
    pub(crate) fn reuse_replies(&mut self, mut emptied: Vec<Reply>) {
        if self.replies.is_empty() && emptied.capacity() <= REPLIES_KEPT_MAX {
            emptied.clear();
            self.replies = emptied;
        }
    }

    /// The current state, without any guarantee of freshness. For status pages and checks.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The latest changes of keys, in the order of the log.
    #[must_use]
    pub fn recent_changes(&self) -> &RecentChanges {
        &self.recent_changes
    }

    /// Read access to Raft, for the server, the simulator and tests.
    #[must_use]
    pub fn raft(&self) -> &Raft<S> {
        &self.raft
    }

    /// Consumes the replica and returns its storage.
    #[must_use]
    pub fn into_storage(self) -> S {
        self.raft.into_storage()
    }

    /// Resends the waiting requests and resets the leader's state, if the term or the leader has changed.
    /// Must be called after anything that may change either. Writes and `ReadIndex` requests sent to an
    /// earlier leader may be lost, and [`Leadership`] is valid for one leadership only.
    pub(super) fn check_leader_change(&mut self) {
        let term_and_leader = (self.raft.term(), self.raft.leader());
        if term_and_leader == self.term_and_leader {
            return;
        }

        self.term_and_leader = term_and_leader;
        self.leader_troubles.clear();
        self.writes.offer_again();
        self.ask_leader_again();
        if self.raft.leader().is_some_and(|leader| !self.raft.leads(leader)) {
            self.cluster_requests.resend_removals();
        }
        self.leadership = Leadership::default();
    }

    /// Retries the requests whose response may be lost with a leader or a link.
    pub(super) fn ask_leader_again(&mut self) {
        self.reads.ask_again();
        self.renewals.send_again();
    }

    /// While the disk has no space for the leader's entries, ends the requests that could only time out.
    /// Reads fail if their read index is above the commit index. Writes that may be in some log or wait in a
    /// queue end with an unknown outcome.
    fn give_up_when_behind(&mut self) {
        if self.raft.falls_behind() {
            let revision = self.store.applied_index();
            self.reads.give_up(self.raft.commit_index(), revision, &mut self.replies);
            self.writes.give_up(revision, &mut self.replies);
            self.waits.give_up_all(revision, &mut self.replies);
        }
    }

    pub(super) fn answer(&mut self, ticket: Ticket, outcome: Outcome) {
        self.replies.push(Reply { ticket, revision: self.store.applied_index(), outcome });
    }
}
