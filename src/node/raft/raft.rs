//! [`Raft`]: the protocol state of one node, with its inputs and outputs.
//!
//! | subject | files |
//! |---|---|
//! | elections, leadership transfer | `election`, `election_timer`, `transfer` |
//! | early elections | `early_election`, `suspicion`, `failure_detector` |
//! | log replication | `append`, `progress`, `durability` |
//! | snapshots | `snapshot`, `snapshot_sender` |
//! | linearizable reads | `read_index`, `read_queue` |
//! | membership | `members`, `membership`, `plan` |
//! | failures of peers and disks | `peers`, `out_of_space`, `health` |
//! | accessors, invariants | `view`, `invariants` |

use std::collections::BTreeSet;

use crate::common::util::time::Millis;
use crate::node::raft::durability::Durability;
use crate::node::raft::election_timer::ElectionTimer;
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, Entries, EntryKind, encode_entry};
use crate::node::raft::failure_detector::FailureDetector;
use crate::node::raft::invariants::Watermarks;
use crate::node::raft::members::Configuration;
use crate::node::raft::membership::MemberTracker;
use crate::node::raft::message::{Envelope, Message, ReadContext, ReadRound};
use crate::node::raft::out_of_space::OutOfSpace;
use crate::node::raft::role::{Follower, Role};
use crate::node::raft::snapshot::IncomingSnapshot;
use crate::node::raft::storage::{
    Purpose, Result, SnapshotMeta, Storage, StorageError, last_id, snapshot_id,
};
use crate::node::raft::transfer::Resignation;
use crate::node::raft::types::{EntryId, HardState, Index, NodeId, Term};

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// The election timeout T, in milliseconds. A follower campaigns after a random time in [T, 2T) without a
    /// leader.
    pub election_timeout_ms: u64,
    /// How long after the last AppendEntries the leader waits before it sends one that carries only the
    /// commit index, in milliseconds. The next entries may carry the index instead. The delay does not apply
    /// to a peer whose clients are waiting.
    pub commit_delay_ms: u64,
    /// The seed for the randomized timeouts.
    pub seed: u64,
    /// The initial configuration, if this node may found a cluster: see [`Raft::set_founders`].
    pub founders: Option<Configuration>,
    /// Whether the first leader needs the votes of all founders, not only of a majority.
    pub is_founding_unanimous: bool,
    /// Whether this node takes part in early elections, which replace a silent leader before the election timeout.
    pub may_suspect: bool,
}

/// Why a proposal failed. In every case, nothing was appended.
#[derive(Debug)]
pub enum ProposeError {
    /// This node is not the leader.
    NotLeader,
    /// A leadership transfer is in progress. Retry when it has succeeded or failed.
    Transferring,
    /// The disk has no space for the entry.
    DiskFull,
    /// The log could not be written.
    Storage(StorageError),
}

/// The output of [`Raft::sync`].
#[must_use]
#[derive(Default, Debug)]
pub struct Synced {
    /// Messages that had to wait for the sync: vote requests, votes and acknowledgements. All are of the
    /// current term.
    pub messages: Vec<Envelope>,
    /// Confirmed reads. A context identifies one `ReadIndex` request. Its reads may be answered once the
    /// index is applied.
    pub reads: Vec<(ReadContext, Index)>,
    /// Set when a snapshot from the leader was installed: the caller must reload the state machine from it.
    /// It is the storage's newest snapshot, and its last entry is committed.
    pub restore: Option<SnapshotMeta>,
}

/// The Raft protocol of one node. It owns its storage and acts only when it is called:
///
/// - Input: [`step`](Raft::step), [`propose`](Raft::propose), [`read_index`](Raft::read_index),
///   [`handle_deadline`](Raft::handle_deadline), and the `handle_peer_*` notifications.
/// - Timer: [`next_deadline`](Raft::next_deadline).
/// - Output that may be sent before the sync: [`drain_immediate`](Raft::drain_immediate).
/// - The sync, and the output that waited for it: [`sync`](Raft::sync).
///
/// In each turn, the caller passes any number of inputs, drains, syncs once, and drains again.
#[derive(Clone, Debug)]
pub struct Raft<S: Storage> {
    pub(super) config: Config,
    /// The maximum number of unacknowledged bytes of entries for one peer. This bounds memory, as all may wait in the
    /// send buffer.
    pub(crate) in_flight_bytes_max: usize,
    /// The log, the newest snapshot and the hard state.
    pub(super) storage: S,
    /// Term and vote as last written to `storage`, durable or not. The term never decreases, and a vote does
    /// not change within its term.
    pub(super) hard_state: HardState,
    /// The highest index known to be committed. It never decreases, and lies between the start and the end of
    /// the log. It may be ahead of what is durable on this node, and of the copy in `hard_state`.
    pub(super) commit_index: Index,
    /// The commit index that is to be stored in `hard_state` as soon as possible: see [`Raft::keep_committed`].
    pub(super) commit_index_to_keep: Index,
    /// On a follower: this process has verified that its log matches the current leader's up to this index.
    /// Reset to 0 in each new term. A heartbeat cannot advance `commit_index` beyond it.
    pub(super) verified_index: Index,
    /// The role in the current term, with the state that belongs to it.
    pub(super) role: Role,
    pub(super) timer: ElectionTimer,
    /// Detects an unusually silent leader. `None` if this node takes no part in early elections.
    pub(super) detector: Option<FailureDetector>,
    /// Whether a request waits for the leader on this node.
    pub(super) has_demand: bool,
    /// The buffer in which new entries are encoded, except those of [`Raft::propose_large`].
    entry_buffer: Vec<u8>,
    pub(super) members: MemberTracker,
    pub(super) durability: Durability,
    pub(super) incoming: IncomingSnapshot,
    /// The peers whose disks were rolled back, that is, replaced by an older copy. Their messages are ignored
    /// for as long as this process runs.
    pub(super) rolled_back: BTreeSet<NodeId>,
    /// The peers that say that their files were deleted.
    pub(super) without_files: BTreeSet<NodeId>,
    /// What the leader last sent, if it did not fit on the disk. Always `None` on a leader.
    pub(super) out_of_space: Option<OutOfSpace>,
    pub(super) resignation: Option<Resignation>,
    /// Output: the messages for the next [`drain_immediate`](Raft::drain_immediate). None of them requires a
    /// sync.
    pub(super) outbox: Vec<Envelope>,
    /// The confirmed reads that the next sync returns in [`Synced::reads`].
    pub(super) confirmed_reads: Vec<(ReadContext, Index)>,
    /// The installed snapshot that the next sync returns in [`Synced::restore`].
    pub(super) restored: Option<SnapshotMeta>,
    pub(super) watermarks: Watermarks,
}

impl<S: Storage> Raft<S> {
    /// Starts as a follower from the stored state. No leader is known, so the node campaigns after a short
    /// delay. This does not disturb a working leader, because nodes that have a live leader refuse the
    /// pre-vote.
    ///
    /// # Errors
    /// When the hard state and the log contradict each other, which means that files were lost or mixed up.
    pub fn new(config: Config, storage: S, now: Millis) -> Result<Raft<S>> {
        let hard_state = storage.hard_state();
        let snapshot = snapshot_id(&storage);
        let last_index = storage.last_index();
        if hard_state.commit_index > last_index {
            return Err(StorageError::Refused(format!(
                "the log ends at entry {last_index}, but entry {} is known to be committed: log files are \
                 missing",
                hard_state.commit_index
            )));
        }
        if storage.term(last_index).is_none_or(|last_term| last_term > hard_state.term) {
            return Err(StorageError::Refused(format!(
                "the log ends in a later term than the hard state's term {}: the file hard-state is from an \
                 older copy",
                hard_state.term
            )));
        }

        let detector =
            if config.may_suspect { Some(FailureDetector::new(config.election_timeout_ms)) } else { None };
        let mut raft = Raft {
            in_flight_bytes_max: usize::MAX,
            timer: ElectionTimer::new(config.election_timeout_ms, config.seed, now),
            detector,
            has_demand: false,
            entry_buffer: Vec::new(),
            config,
            storage,
            hard_state,
            commit_index: hard_state.commit_index.max(snapshot.index),
            commit_index_to_keep: Index(0),
            verified_index: Index(0),
            role: Role::Follower(Follower::of(None)),
            members: MemberTracker::default(),
            durability: Durability::new(last_index, hard_state),
            incoming: IncomingSnapshot::default(),
            rolled_back: BTreeSet::new(),
            without_files: BTreeSet::new(),
            out_of_space: None,
            resignation: None,
            outbox: Vec::new(),
            confirmed_reads: Vec::new(),
            restored: None,
            watermarks: Watermarks::default(),
        };
        raft.reload_members()?;
        raft.reset_election_timer(now);
        raft.check_invariants();
        Ok(raft)
    }

    /// Processes a message from a peer. Messages addressed to another node are ignored.
    ///
    /// The sender need not be in this node's configuration: it may have joined while this node was down. It
    /// does not count towards any majority until it is in the configuration.
    ///
    /// # Errors
    /// When storage fails, or a peer reports that this node was rolled back or replaced.
    /// [`StorageError::Refused`] when the leader contradicts a committed entry.
    ///
    /// # Panics
    /// When two nodes claim to lead the same term.
    pub fn step(&mut self, now: Millis, envelope: Envelope) -> Result<()> {
        let Envelope { from, to, term, message } = envelope;
        if to != self.config.id || from == self.config.id {
            return Ok(());
        }
        if self.rolled_back.contains(&from) {
            self.send(from, Message::RolledBack);
            return Ok(());
        }
        if let Some(detector) = &mut self.detector {
            detector.on_message(now, from);
        }

        if !message.is_valid_in_any_term() {
            let is_current = self.enter_term(now, from, term, &message)?;
            if !is_current {
                return Ok(());
            }
        }
        if message.is_from_leader() {
            self.follow_leader(now, from)?;
        }

        self.dispatch(now, from, term, message)?;
        self.check_invariants();
        Ok(())
    }

    /// Passes a message to its handler.
    fn dispatch(&mut self, now: Millis, from: NodeId, term: Term, message: Message) -> Result<()> {
        match message {
            Message::PreVote { campaign_term, last, .. } => {
                self.handle_pre_vote(now, from, campaign_term, last);
            }
            Message::PreVoteResponse { campaign_term, granted } => {
                self.handle_pre_vote_response(now, from, term, campaign_term, granted)?;
            }
            Message::RequestVote { last, .. } => self.handle_request_vote(now, from, last)?,
            Message::RequestVoteResponse { granted } => self.handle_vote_response(now, from, granted)?,
            Message::AppendEntries { prev, entries, commit_index } => {
                self.handle_append_entries(from, prev, &entries, commit_index)?;
            }
            Message::AppendEntriesResponse { outcome } => self.handle_append_response(now, from, outcome),
            Message::Heartbeat { commit_index, round, is_full, .. } => {
                self.handle_heartbeat(from, commit_index, round, is_full)?;
            }
            Message::HeartbeatResponse { round, is_full, moved, .. } => {
                self.handle_heartbeat_response(now, from, round, is_full)?;
                // `moved` lists the members that have a new address. It also lists those from whose data
                // `keva recover` has made a new cluster (`is_separate`).
                for member in moved.iter().filter(|member| member.is_separate) {
                    self.handle_separation(now, member.id)?;
                }
            }
            Message::InstallSnapshot { snapshot, offset, chunk } => {
                self.handle_install_snapshot(from, snapshot, offset, &chunk)?;
            }
            Message::InstallSnapshotResponse { snapshot, outcome } => {
                self.handle_install_snapshot_response(now, from, snapshot, outcome);
            }
            Message::RolledBack => return Err(self.handle_rolled_back()),
            Message::Replaced => {
                let reason = "another working directory has replaced this node in the cluster";
                return Err(self.storage.start_over(reason.into()));
            }
            // The leader drops a request if the peer already has `READ_CONTEXTS_MAX` unanswered ones. That
            // needs no reply, because a peer never has more than `READ_CONTEXTS_ASKED_MAX` open, which is
            // lower.
            Message::ReadIndex { context } => {
                self.handle_forwarded_request(now, from);
                self.register_read(from, context);
            }
            Message::ReadIndexResponse { context, index } => self.handle_read_response(from, context, index),
            Message::TimeoutNow => self.handle_timeout_now(now, from)?,
            // Not part of the protocol: `Replica` or the links handle these.
            Message::AppendAbridged { .. }
            | Message::Forward { .. }
            | Message::Renew { .. }
            | Message::RenewResponse { .. }
            | Message::Renewed { .. }
            | Message::Reports { .. }
            | Message::TransferLeader { .. }
            | Message::TransferLeaderResponse { .. }
            | Message::StartKnown { .. }
            | Message::Removed
            | Message::Remove { .. }
            | Message::RemoveResponse { .. }
            | Message::Join { .. }
            | Message::JoinResponse { .. } => {}
        }
        Ok(())
    }

    /// Becomes a follower in the message's term if that term is newer. Returns whether the message is to be
    /// processed.
    fn enter_term(&mut self, now: Millis, from: NodeId, term: Term, message: &Message) -> Result<bool> {
        if term < self.term() {
            self.handle_stale(from, message);
            return Ok(false);
        }
        if term > self.term() {
            let is_ordinary_vote_request = matches!(message, Message::RequestVote { transfer: false, .. });
            if is_ordinary_vote_request && self.ignores_vote_requests(now) {
                self.note_ignored_candidate();
                return Ok(false);
            }
            self.become_follower(now, term, None)?;
        }
        Ok(true)
    }

    /// Handles a message from an earlier term, which changes no state. A stale leader or candidate gets a reply, from
    /// which it learns the current term. Otherwise a node with a higher term than the leader's would ignore that
    /// leader forever.
    fn handle_stale(&mut self, from: NodeId, message: &Message) {
        if message.is_from_leader() {
            let response = Message::HeartbeatResponse {
                round: ReadRound(0),
                is_full: self.is_full(),
                moved: Vec::new(),
                state_max: None,
            };
            self.send(from, response);
        } else if matches!(message, Message::RequestVote { .. }) {
            self.send(from, Message::RequestVoteResponse { granted: false });
        }
    }

    /// Appends a command to the leader's log. The entry is readable at once and durable after the next sync.
    /// It can still be lost until it is committed.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn propose(&mut self, payload: &[u8], purpose: Purpose) -> Result<EntryId, ProposeError> {
        self.reserve_for_proposal(payload.len(), purpose)?;
        self.append_own(EntryKind::Command, payload).map_err(ProposeError::Storage)
    }

    /// Like [`propose`](Raft::propose), but takes the payload's memory for the entry, and returns the entry.
    /// The messages to the peers share it. A payload that is refused stays with the caller.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub(crate) fn propose_large(
        &mut self,
        payload: &mut Vec<u8>,
        purpose: Purpose,
    ) -> Result<Entries, ProposeError> {
        self.reserve_for_proposal(payload.len(), purpose)?;

        let id = EntryId::new(self.term(), self.storage.last_index().next());
        let entries = Entries::around(id, std::mem::take(payload)).shared();
        if let Role::Leader(leader) = &mut self.role {
            leader.large_entry = entries.clone();
        }
        for entry in entries.iter() {
            self.storage.append(entry).map_err(ProposeError::Storage)?;
        }
        Ok(entries)
    }

    /// Checks that this node may append a command, and reserves disk space for it.
    fn reserve_for_proposal(&mut self, payload_bytes: usize, purpose: Purpose) -> Result<(), ProposeError> {
        let Role::Leader(leader) = &mut self.role else { return Err(ProposeError::NotLeader) };
        if leader.transfer.is_some() {
            return Err(ProposeError::Transferring);
        }

        let bytes = ENTRY_HEADER_BYTES + payload_bytes;
        let fits = self.storage.reserve(bytes, purpose).map_err(ProposeError::Storage)?;
        if !fits {
            leader.has_refused = true;
            return Err(ProposeError::DiskFull);
        }
        Ok(())
    }

    /// Runs the timers that are due at `now`: the node campaigns, sends heartbeats, or steps down because no
    /// majority responds.
    ///
    /// # Errors
    /// When storage fails.
    pub fn handle_deadline(&mut self, now: Millis) -> Result<()> {
        if self.is_leader() {
            self.handle_leader_deadline(now)?;
        } else if now >= self.timer.deadline() {
            self.handle_election_deadline(now)?;
        } else if now >= self.next_tick_at() {
            self.handle_tick(now)?;
        }
        self.check_invariants();
        Ok(())
    }

    /// When the next turn is due: see [`handle_deadline`](Raft::handle_deadline). `Millis(0)` if there is
    /// output to collect or a sync to start. A running sync sets no deadline, because the storage wakes the
    /// caller when it ends.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let must_sync = !self.durability.deferred().is_empty() || self.storage.is_dirty();
        let is_sync_due = must_sync && self.durability.syncing_since().is_none();
        let has_output =
            !self.outbox.is_empty() || !self.confirmed_reads.is_empty() || self.restored.is_some();
        if has_output || is_sync_due {
            return Millis(0);
        }
        let Role::Leader(leader) = &self.role else { return self.timer.deadline().min(self.next_tick_at()) };

        let mut deadline = leader.heartbeat_deadline;
        if let Some(transfer) = &leader.transfer {
            deadline = deadline.min(transfer.deadline).min(transfer.overdue_at);
        }
        for progress in leader.progress.values() {
            if let Some(due_at) = progress.commit_due_at(self.commit_index, self.config.commit_delay_ms) {
                deadline = deadline.min(due_at);
            }
        }
        deadline
    }

    /// Appends to `out` the messages that need not wait for the sync. On the leader, these include the new
    /// entries for every peer, so replication overlaps with the leader's own disk write.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn drain_immediate(&mut self, now: Millis, out: &mut Vec<Envelope>) -> Result<()> {
        self.maybe_report_full_disk();
        self.maybe_start_read_round();
        self.replicate(now)?;
        self.maybe_finish_transfer(now);
        out.append(&mut self.outbox);
        Ok(())
    }

    /// Starts a sync unless one is running, and returns the output that completed syncs have released. If
    /// nothing is waiting to be written, deferred messages are released at once.
    ///
    /// A candidate counts its own vote only when that is durable, so it can become the leader in this call.
    /// It then appends an entry that needs another sync: see [`next_deadline`](Raft::next_deadline).
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync(&mut self, now: Millis) -> Result<Synced> {
        self.advance_installation()?;
        let was_vote_pending = self.is_vote_pending();
        let mut messages = self.durability.sync(&mut self.storage, self.hard_state, now)?;

        // Drop deferred messages of earlier terms: they may refer to entries that have been truncated since.
        messages.retain(|envelope| envelope.term == self.term());
        // Drop the vote requests of an ended candidacy: a leader of the same term may have replaced the log
        // that they describe.
        if !matches!(self.role, Role::Candidate(_)) {
            messages.retain(|envelope| !matches!(envelope.message, Message::RequestVote { .. }));
        }

        if was_vote_pending && !self.is_vote_pending() {
            self.count_own_vote(now)?;
        }
        self.maybe_commit();
        self.keep_committed(self.commit_index_to_keep)?;
        self.check_invariants();

        let reads = std::mem::take(&mut self.confirmed_reads);
        let restore = self.restored.take();
        Ok(Synced { messages, reads, restore })
    }

    // ---- internals ------------------------------------------------------------------------------

    /// Queues a message. All outgoing messages pass through here, including those of `Replica`. A message
    /// that depends on durable state is deferred until the next sync completes (paper, figure 2).
    pub fn send(&mut self, to: NodeId, message: Message) {
        let must_wait = message.requires_sync();
        let envelope = Envelope { from: self.config.id, to, term: self.hard_state.term, message };
        if must_wait {
            self.durability.defer(envelope);
        } else {
            self.outbox.push(envelope);
        }
    }

    /// Sends a message to every peer.
    pub(super) fn broadcast(&mut self, message: &Message) {
        let peers = self.members.peers().clone();
        for &peer in peers.iter() {
            self.send(peer, message.clone());
        }
    }

    pub(super) fn last_id(&self) -> EntryId {
        last_id(&self.storage)
    }

    pub(super) fn append_own(&mut self, kind: EntryKind, payload: &[u8]) -> Result<EntryId> {
        let id = EntryId::new(self.term(), self.storage.last_index().next());
        self.entry_buffer.clear();
        let entry = encode_entry(id, kind, payload, &mut self.entry_buffer);
        self.storage.append(entry)?;
        Ok(id)
    }

    /// Writes term and vote atomically. The record also gets the commit index, limited to what is durable
    /// locally.
    pub(super) fn set_hard_state(&mut self, term: Term, vote: Option<NodeId>) -> Result<()> {
        if term > self.term() {
            self.verified_index = Index(0);
        }
        let commit_index = self.commit_index.min(self.durability.index());
        self.hard_state = HardState { term, vote, commit_index };
        self.storage.set_hard_state(self.hard_state)
    }
}
