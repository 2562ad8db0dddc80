//! [`Raft`]: the protocol state of one node, with its inputs and outputs.
//!
//! | subject | files |
//! |---|---|
//! | elections, leadership transfer | `election`, `election_timer`, `transfer` |
//! | log replication | `append`, `progress`, `durability` |
//! | snapshots | `snapshot`, `sending` |
//! | linearizable reads | `read_index`, `read_queue` |
//! | membership | `members`, `membership`, `plan` |
//! | failures of peers and disks | `peers`, `out_of_space`, `health` |
//! | accessors, invariants | `view`, `invariants` |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::limits::{COPY_PATIENCE, LEADER_LOST_PAUSE_MS};
use crate::raft::entry::{ENTRY_HEADER_BYTES, EntryKind, encode_entry};
use crate::raft::invariants::Watermarks;
use crate::raft::members::{Configuration, Member};
use crate::raft::message::{Envelope, Message, ReadContext, ReadRound};
use crate::raft::out_of_space::OutOfSpace;
use crate::raft::role::{Follower, Role};
use crate::raft::storage::{Purpose, SnapshotMeta, Storage, StorageError, snapshot_id};
use crate::raft::types::{EntryId, HardState, Index, NodeId, Term};
use crate::util::rng::Rng;
use crate::util::time::Millis;

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// The election timeout T, in milliseconds. A follower campaigns after a random time in [T, 2T) without a leader.
    pub election_timeout_ms: u64,
    /// How long after the last AppendEntries the leader waits before it sends one that carries only the commit index,
    /// in milliseconds. The next entries may carry the index instead. The delay does not apply to a peer whose clients
    /// are waiting.
    pub commit_news_pause_ms: u64,
    /// The seed for the randomized timeouts.
    pub seed: u64,
    /// The initial configuration, if this node may found a cluster: see [`Raft::set_founders`].
    pub founders: Option<Configuration>,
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
    /// Messages that had to wait for the sync: vote requests, votes and acknowledgements. All are of the current term.
    pub messages: Vec<Envelope>,
    /// Confirmed reads. The reads of a context may be answered once its index is applied.
    pub reads: Vec<(ReadContext, Index)>,
    /// Set when a snapshot from the leader was installed: the caller must reload the state machine from it. It is the
    /// storage's newest snapshot, and its last entry is committed.
    pub restore: Option<SnapshotMeta>,
}

/// What a sync sets free when it is over.
#[derive(Clone, Debug)]
pub(super) struct SyncPoint {
    /// The last entry that was written when the sync began, and is still the same.
    pub(super) last_index: Index,
    term: Term,
    pub(super) began: Millis,
    /// The promises that were made until then.
    messages: Vec<Envelope>,
}

/// The Raft state machine of one node. It owns its storage and acts only when it is called:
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
    /// Who belongs to the cluster.
    pub(super) members: Configuration,
    /// The entry that says so. 0: this node is about to found a cluster with them, or knows of none.
    pub(super) members_index: Index,
    /// The members without this node.
    pub(super) peers: Arc<[NodeId]>,
    pub(super) storage: S,
    pub(super) role: Role,
    /// As written; durable up to `synced_term`.
    pub(super) hard_state: HardState,
    pub(super) commit_index: Index,
    /// This process has compared its log with that of the current term's leader up to here.
    pub(super) verified_index: Index,
    /// The log is durable here up to this entry.
    pub(super) synced_index: Index,
    pub(super) synced_term: Term,
    /// When a node that is not the leader campaigns.
    pub(super) election_deadline: Millis,
    /// When this node last heard from the leader that it follows.
    pub(super) leader_contact: Millis,
    /// Elections are held after short pauses, doubled each time, because the leader is known to be gone. The number
    /// of tries so far.
    pub(super) hurry: Option<u32>,
    /// The snapshot of a leader that the storage's draft holds the beginning of.
    pub(super) installing: Option<SnapshotMeta>,
    /// Who has sent a part of it, and is to hear of it once the disk has it.
    pub(super) owes_snapshot_answer: Option<NodeId>,
    /// Installed, and not yet told.
    pub(super) restored: Option<SnapshotMeta>,
    /// Nodes whose disks went back in time.
    pub(super) suspects: BTreeSet<NodeId>,
    /// What members have said of themselves since they were started.
    pub(super) news: BTreeMap<NodeId, Member>,
    /// What the leader sent last found no space.
    pub(super) lack: Option<OutOfSpace>,
    pub(super) rng: Rng,
    pub(super) outbox: Vec<Envelope>,
    pub(super) outbox_after_sync: Vec<Envelope>,
    /// The sync that goes on.
    pub(super) sync_point: Option<SyncPoint>,
    pub(super) confirmed_reads: Vec<(ReadContext, Index)>,
    pub(super) watermarks: Watermarks,
}

impl<S: Storage> Raft<S> {
    /// Starts as a follower from the stored state. No leader is known, so the node campaigns after a short delay. This
    /// does not disturb a working leader, because nodes that have a live leader refuse the pre-vote.
    ///
    /// # Errors
    /// When the hard state and the log contradict each other, which means that files were lost or mixed up.
    pub fn new(config: Config, storage: S, now: Millis) -> Result<Raft<S>, StorageError> {
        let hard_state = storage.hard_state();
        let (snapshot, last_index) = (snapshot_id(&storage), storage.last_index());
        if hard_state.commit_index > last_index {
            return Err(StorageError::Refused(format!(
                "the log ends at entry {last_index}, but entry {} is known to be committed: log files are missing",
                hard_state.commit_index
            )));
        }
        if storage.term(last_index).is_none_or(|last_term| last_term > hard_state.term) {
            return Err(StorageError::Refused(format!(
                "the log ends in a later term than the hard state's term {}: the hard state is from an older copy",
                hard_state.term
            )));
        }
        let commit_index = hard_state.commit_index.max(snapshot.index);
        let mut raft = Raft {
            rng: Rng::new(config.seed),
            members: Configuration::default(),
            members_index: Index(0),
            peers: Arc::default(),
            config,
            storage,
            role: Role::Follower(Follower::of(None)),
            hard_state,
            commit_index,
            verified_index: Index(0),
            synced_index: last_index,
            synced_term: hard_state.term,
            election_deadline: now,
            leader_contact: now,
            hurry: Some(0),
            installing: None,
            owes_snapshot_answer: None,
            restored: None,
            suspects: BTreeSet::new(),
            news: BTreeMap::new(),
            lack: None,
            outbox: Vec::new(),
            outbox_after_sync: Vec::new(),
            sync_point: None,
            confirmed_reads: Vec::new(),
            watermarks: Watermarks::default(),
        };
        raft.look_up_members()?;
        raft.reset_election_deadline(now);
        raft.check_invariants();
        Ok(raft)
    }

    /// Processes a message from a peer. Messages addressed to another node are ignored.
    ///
    /// The sender need not be in this node's configuration: it may have joined while this node was down. It does not
    /// count towards any majority until it is in the configuration.
    ///
    /// # Errors
    /// When storage fails, and [`StorageError::Refused`] when the leader contradicts a committed entry.
    ///
    /// # Panics
    /// When two nodes claim to lead the same term.
    pub fn step(&mut self, now: Millis, envelope: Envelope) -> Result<(), StorageError> {
        let Envelope { from, to, term, message } = envelope;
        if to != self.config.id || from == self.config.id {
            return Ok(());
        }
        if self.suspects.contains(&from) {
            self.send(from, Message::RolledBack);
            return Ok(());
        }
        if !message.stands_outside_terms() && !self.enter_term(now, from, term, &message)? {
            return Ok(());
        }
        match message {
            Message::PreVote { campaign_term, last, .. } => {
                self.handle_pre_vote(now, from, campaign_term, last);
            }
            Message::PreVoteResponse { campaign_term, granted } => {
                self.handle_pre_vote_response(now, from, term, campaign_term, granted)?;
            }
            Message::RequestVote { last, .. } => self.handle_request_vote(now, from, last)?,
            Message::RequestVoteResponse { granted } => {
                self.handle_request_vote_response(now, from, granted)?;
            }
            Message::AppendEntries { prev, entries, commit_index } => {
                self.follow_leader(now, from)?;
                self.handle_append_entries(from, prev, &entries, commit_index)?;
            }
            Message::AppendEntriesResponse { outcome } => {
                self.handle_append_entries_response(now, from, outcome);
            }
            Message::Heartbeat { commit_index, round, is_full, .. } => {
                self.follow_leader(now, from)?;
                self.handle_heartbeat(from, commit_index, round, is_full)?;
            }
            Message::HeartbeatResponse { round, is_full, moved, .. } => {
                self.handle_heartbeat_response(now, from, round, is_full)?;
                let separated = moved.iter().filter(|member| member.is_separate);
                separated.map(|member| member.id).try_for_each(|id| self.handle_separation(now, id))?;
            }
            Message::InstallSnapshot { snapshot, offset, chunk } => {
                self.follow_leader(now, from)?;
                self.handle_install_snapshot(from, snapshot, offset, &chunk)?;
            }
            Message::InstallSnapshotResponse { snapshot, outcome } => {
                self.handle_install_snapshot_response(now, from, snapshot, outcome);
            }
            Message::RolledBack => return Err(self.handle_rolled_back()),
            Message::Replaced => {
                let reason = "another working directory has this node's place in the cluster";
                return Err(self.storage.start_over(reason.into()));
            }
            // Senders stay below the limit on pending contexts. Requests beyond it are dropped.
            Message::ReadIndex { context } => {
                self.handle_question(now, from);
                self.register_read(from, context);
            }
            Message::ReadIndexResponse { context, index } => {
                self.handle_read_index_response(from, context, index);
            }
            Message::TimeoutNow => self.handle_timeout_now(now, from)?,
            // Not part of the protocol: `Replica` handles these.
            Message::Forward { .. }
            | Message::TransferLeader { .. }
            | Message::TransferLeaderResponse { .. }
            | Message::StartKnown { .. }
            | Message::Removed
            | Message::Remove { .. }
            | Message::RemoveResponse { .. }
            | Message::Join { .. }
            | Message::JoinResponse { .. } => {}
        }
        self.check_invariants();
        Ok(())
    }

    /// Steps down into the message's term if that is newer. Returns whether the message is to be processed.
    fn enter_term(
        &mut self,
        now: Millis,
        from: NodeId,
        term: Term,
        message: &Message,
    ) -> Result<bool, StorageError> {
        if term < self.term() {
            self.handle_stale(from, message);
            return Ok(false);
        }
        if term > self.term() {
            if matches!(message, Message::RequestVote { transfer: false, .. }) && self.has_live_leader(now) {
                return Ok(false);
            }
            self.become_follower(now, term, None)?;
        }
        Ok(true)
    }

    /// A message from an earlier term changes no state. A stale leader or candidate gets a reply, from which it learns
    /// the current term. Without the reply, a leader could never reach a node whose term has run ahead.
    fn handle_stale(&mut self, from: NodeId, message: &Message) {
        match message {
            message if message.is_from_leader() => {
                let (round, is_full) = (ReadRound(0), self.is_full());
                self.send(
                    from,
                    Message::HeartbeatResponse { round, is_full, moved: Vec::new(), state_max: None },
                );
            }
            Message::RequestVote { .. } => self.send(from, Message::RequestVoteResponse { granted: false }),
            _ => {}
        }
    }

    /// Appends a command to the leader's log. The entry is readable at once and durable after the next sync. It can
    /// still be lost until it is committed.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn propose(&mut self, payload: &[u8], purpose: Purpose) -> Result<EntryId, ProposeError> {
        let Role::Leader(leader) = &mut self.role else { return Err(ProposeError::NotLeader) };
        if leader.transfer.is_some() {
            return Err(ProposeError::Transferring);
        }
        let bytes = ENTRY_HEADER_BYTES + payload.len();
        if !self.storage.reserve(bytes, purpose).map_err(ProposeError::Storage)? {
            leader.has_refused = true;
            return Err(ProposeError::DiskFull);
        }
        self.append_own(EntryKind::Command, payload).map_err(ProposeError::Storage)
    }

    /// Runs the timers that are due at `now`: the node campaigns, sends heartbeats, or steps down without a quorum.
    ///
    /// # Errors
    /// When storage fails.
    pub fn handle_deadline(&mut self, now: Millis) -> Result<(), StorageError> {
        match &self.role {
            Role::Leader(_) => self.handle_leader_deadline(now)?,
            _ if now >= self.election_deadline => self.handle_election_deadline(now)?,
            _ => {}
        }
        self.check_invariants();
        Ok(())
    }

    /// When the next turn is due: see [`handle_deadline`](Raft::handle_deadline). `Millis(0)` if there is output to
    /// collect or a sync to start. A running sync sets no deadline, because the storage wakes the caller when it ends.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let must_sync = !self.outbox_after_sync.is_empty() || self.storage.is_dirty();
        let has_work = !self.outbox.is_empty() || !self.confirmed_reads.is_empty() || self.restored.is_some();
        if has_work || must_sync && self.sync_point.is_none() {
            return Millis(0);
        }
        match &self.role {
            Role::Leader(leader) => {
                let transfer = leader.transfer.iter().map(|transfer| transfer.deadline);
                let peers = leader.progress.values();
                let pause = self.config.commit_news_pause_ms;
                let news = peers.filter_map(|progress| progress.commit_news_at(self.commit_index, pause));
                transfer.chain(news).fold(leader.heartbeat_deadline, Millis::min)
            }
            _ => self.election_deadline,
        }
    }

    /// Appends to `out` the messages that need not wait for the sync. On the leader, these include the new entries for
    /// every peer, so replication overlaps with the leader's own disk write.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn drain_immediate(&mut self, now: Millis, out: &mut Vec<Envelope>) -> Result<(), StorageError> {
        self.maybe_start_read_round();
        self.replicate(now)?;
        self.maybe_finish_transfer(now);
        out.append(&mut self.outbox);
        Ok(())
    }

    /// Starts a sync unless one is running, and returns the output that completed syncs have released. If nothing is
    /// waiting to be written, held messages are released at once.
    ///
    /// The call can win an election, which appends an entry that needs another sync: see
    /// [`next_deadline`](Raft::next_deadline).
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync(&mut self, now: Millis) -> Result<Synced, StorageError> {
        self.advance_installation()?;
        let mut messages = self.pass_sync_point()?;
        if self.sync_point.is_none() {
            self.sync_point = Some(SyncPoint {
                last_index: self.storage.last_index(),
                term: self.term(),
                began: now,
                messages: std::mem::take(&mut self.outbox_after_sync),
            });
            if self.storage.is_dirty() {
                self.storage.begin_sync()?;
            }
            messages.append(&mut self.pass_sync_point()?);
        }
        // Drop held messages of earlier terms: they may refer to entries that have been truncated since.
        messages.retain(|envelope| envelope.term == self.term());
        // Drop the vote requests of an ended candidacy: a leader of the same term may have replaced the log that they
        // describe.
        if !matches!(self.role, Role::Candidate(_)) {
            messages.retain(|envelope| !matches!(envelope.message, Message::RequestVote { .. }));
        }
        if self.synced_term == self.term() {
            self.count_own_vote(now)?;
        }
        self.maybe_commit();
        self.check_invariants();
        let reads = std::mem::take(&mut self.confirmed_reads);
        Ok(Synced { messages, reads, restore: self.restored.take() })
    }

    /// If the sync is over, takes note of what it has made durable, and returns the promises that may leave.
    fn pass_sync_point(&mut self) -> Result<Vec<Envelope>, StorageError> {
        if self.sync_point.is_none() || self.storage.is_syncing()? {
            return Ok(Vec::new());
        }
        let point = self.sync_point.take().expect("looked at above");
        self.synced_index = self.synced_index.max(point.last_index);
        self.synced_term = point.term;
        Ok(point.messages)
    }

    /// Entries behind `last_kept` are removed: those that take their places are not durable because they were.
    pub(super) fn forget_synced_behind(&mut self, last_kept: Index) {
        self.synced_index = self.synced_index.min(last_kept);
        if let Some(point) = &mut self.sync_point {
            point.last_index = point.last_index.min(last_kept);
        }
    }

    /// Makes the commit index durable, so that after a restart the node knows it without asking its peers.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn checkpoint(&mut self) -> Result<(), StorageError> {
        self.set_hard_state(self.term(), self.hard_state.vote)?;
        self.storage.sync()
    }

    // ---- helpers --------------------------------------------------------------------------------

    /// Queues a message. All outgoing messages pass through here, including those of `Replica`. A message that depends
    /// on durable state is held until the next sync completes (paper, section 5.1).
    pub fn send(&mut self, to: NodeId, message: Message) {
        let queue = if message.requires_sync() { &mut self.outbox_after_sync } else { &mut self.outbox };
        queue.push(Envelope { from: self.config.id, to, term: self.hard_state.term, message });
    }

    pub(super) fn last_id(&self) -> EntryId {
        let index = self.storage.last_index();
        EntryId::new(self.storage.term(index).expect("the term of the last entry is always known"), index)
    }

    pub(super) fn append_own(&mut self, kind: EntryKind, payload: &[u8]) -> Result<EntryId, StorageError> {
        let id = EntryId::new(self.term(), self.storage.last_index().next());
        let mut bytes = Vec::with_capacity(payload.len() + ENTRY_HEADER_BYTES);
        self.storage.append(encode_entry(id, kind, payload, &mut bytes))?;
        Ok(id)
    }

    /// Writes term and vote atomically. The record also gets the commit index, limited to what is durable locally.
    pub(super) fn set_hard_state(&mut self, term: Term, vote: Option<NodeId>) -> Result<(), StorageError> {
        if term > self.term() {
            self.verified_index = Index(0);
        }
        self.hard_state = HardState { term, vote, commit_index: self.commit_index.min(self.synced_index) };
        self.storage.set_hard_state(self.hard_state)
    }

    /// Becomes a follower in `term`. The election timer keeps running, because a higher term alone is no reason to
    /// postpone an election. Only a former leader, whose timer was not running, restarts it.
    pub(super) fn become_follower(
        &mut self,
        now: Millis,
        term: Term,
        leader: Option<NodeId>,
    ) -> Result<(), StorageError> {
        assert!(term >= self.term(), "terms never go back");
        if term > self.term() {
            self.set_hard_state(term, None)?;
        }
        let was_leader = self.is_leader();
        self.role = Role::Follower(Follower::of(leader));
        if was_leader {
            self.reset_election_deadline(now);
        }
        Ok(())
    }

    /// Waits for a random time in [T, 2T); when the leader is known to be gone, for a short time that doubles with
    /// each try until it reaches T. Who has no vote leaves it to those who have: it is needed only when the newest log
    /// is its own.
    pub(super) fn reset_election_deadline(&mut self, now: Millis) {
        let timeout = self.config.election_timeout_ms;
        let mut wait = timeout;
        if !self.is_voter() {
            wait = COPY_PATIENCE * timeout;
        } else if let Some(tries) = self.hurry {
            let pause = LEADER_LOST_PAUSE_MS.checked_shl(tries).unwrap_or(timeout);
            self.hurry = (pause < timeout).then_some(tries + 1);
            wait = pause.min(timeout);
        }
        self.election_deadline = now.after(self.rng.range(wait, 2 * wait));
    }
}
