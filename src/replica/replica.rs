//! The replica: Raft, the state machine and the waiting requests of one node, as one deterministic machine.
//!
//! In each turn, the owner calls `handle_*`, `submit` and `cancel` any number of times, then
//! [`Replica::handle_deadline`], [`Replica::drain_immediate`], [`Replica::sync`], and `drain_immediate` again.

use std::collections::BTreeMap;

use crate::kv::history::History;
use crate::kv::store::Store;
use crate::limits::WRITE_SEQ_START_BITS;
use crate::raft::members::Membership;
use crate::raft::message::{Envelope, Message, Trouble};
use crate::raft::raft::{Config, Raft};
use crate::raft::storage::{NodeStorage, StorageError};
use crate::raft::types::{Index, NodeId, ProcessId, Term};
use crate::replica::bootstrap::{Bootstrap, BootstrapConfig, Claim, check_cluster};
use crate::replica::clock::Clock;
use crate::replica::io::{NotApplied, Outcome, Reply, Request, Ticket, TurnOutput};
use crate::replica::leadership::Leadership;
use crate::replica::reads::{Reads, before_first_context};
use crate::replica::removal::Removal;
use crate::replica::restore::{Restoring, restore};
use crate::replica::snapshots::Snapshots;
use crate::replica::transfer_leader::Transfers;
use crate::replica::writes::Writes;
use crate::util::time::{LogicalTime, Millis};

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// The settings of Raft.
    pub raft: Config,
    /// This node and, in case it belongs to no cluster yet, the other nodes.
    pub beginning: BootstrapConfig,
    /// See [`PeerInfo::digest`](crate::replica::bootstrap::PeerInfo::digest).
    pub digest: u64,
    /// The minimum log size in bytes at which a snapshot is taken. With more data, the threshold is a third of the
    /// data's size.
    pub snapshot_log_bytes: u64,
    /// Bytes of past changes that are kept for watches.
    pub history_bytes: usize,
    /// How many keys one turn processes for a prefix delete, for count requests, and when it loads the leader's snapshot.
    pub keys_per_turn: usize,
}

/// See the module's text.
pub struct Replica<S: NodeStorage> {
    pub(super) raft: Raft<S>,
    pub(super) store: Store,
    /// The state that takes its place, as soon as it was read.
    pub(super) restoring: Option<Restoring>,
    pub(super) writes: Writes,
    pub(super) reads: Reads,
    pub(super) leadership: Leadership,
    pub(super) transfers: Transfers,
    pub(super) removals: Vec<Removal>,
    /// The others have removed this node.
    pub(super) is_removed: bool,
    /// Of a peer: the process that was known before all that have greeted this one.
    pub(super) known_before: BTreeMap<NodeId, ProcessId>,
    /// What others have said of their place.
    pub(super) claims: BTreeMap<NodeId, Claim>,
    pub(super) bootstrap: Bootstrap,
    /// When the arrival was looked at last.
    pub(super) arrival_looked_at: Millis,
    /// The cluster that the working directory is known to belong to.
    pub(super) membership: Option<Membership>,
    /// The newest committed list of members that was looked at.
    pub(super) settled: Index,
    pub(super) clock: Clock,
    pub(super) history: History,
    pub(super) keys_per_turn: usize,
    /// The term and leader that everything offered and asked was meant for.
    view: (Term, Option<NodeId>),
    /// The members that do not count, as that leader said last.
    pub(super) reported: Vec<Trouble>,
    /// How large a state this node has memory for, once that was measured.
    pub(super) state_bytes_max: Option<u64>,
    pub(super) snapshots: Snapshots,
    /// The last life of each peer that this process met.
    lives: BTreeMap<NodeId, ProcessId>,
    /// Answers found since the last turn's end.
    pub(super) replies: Vec<Reply>,
    stopping: bool,
    /// The term in which this node, while stopping, began to hand its leadership over.
    transferred_in: Option<Term>,
}

impl<S: NodeStorage> Replica<S> {
    /// Starts from what the storage holds. The newest snapshot is loaded now; entries known to be committed are applied
    /// in the first turns.
    ///
    /// # Errors
    /// When the storage fails, or this version of Keva cannot read the snapshot.
    ///
    /// # Panics
    /// When the incarnation of this node is 0.
    pub fn new(config: ReplicaConfig, storage: S, now: Millis) -> Result<Replica<S>, StorageError> {
        assert!(config.beginning.own.is_met(), "incarnations start at 1");
        let mut store = restore(&storage)?;
        store.set_changes_max(config.history_bytes);
        let Config { id, seed, election_timeout_ms, .. } = config.raft;
        let before_first = before_first_context(seed);
        let mut raft = Raft::new(config.raft, storage, now)?;
        let is_alone = config.digest != 0 && config.beginning.others.is_empty();
        check_cluster(raft.configuration(), &config.beginning, is_alone)?;
        raft.learn(now, config.beginning.own.clone())?;
        let incarnation = config.beginning.own.process_id.incarnation;
        let mut replica = Replica {
            // Sequence numbers start at a random value: after a disk was rolled back, an incarnation may be used twice,
            // but a write ID must not.
            writes: Writes::new(id, incarnation, seed >> (u64::BITS - WRITE_SEQ_START_BITS)),
            // After an election timeout without a response, this node would give up on the leader anyway.
            reads: Reads::new(before_first, election_timeout_ms),
            leadership: Leadership::default(),
            transfers: Transfers::default(),
            removals: Vec::new(),
            is_removed: raft.storage().is_removed(),
            known_before: BTreeMap::new(),
            claims: BTreeMap::new(),
            bootstrap: Bootstrap::new(config.beginning, config.digest, now),
            arrival_looked_at: now,
            membership: None,
            settled: Index(0),
            clock: Clock::starting_at(store.logical_time(), now),
            history: History::new(store.applied_index(), config.history_bytes),
            keys_per_turn: config.keys_per_turn,
            view: (raft.term(), raft.leader()),
            reported: Vec::new(),
            state_bytes_max: None,
            snapshots: Snapshots::new(config.snapshot_log_bytes),
            lives: BTreeMap::new(),
            replies: Vec::new(),
            stopping: false,
            transferred_in: None,
            store,
            restoring: None,
            raft,
        };
        // The first handshake must already name the cluster.
        replica.keep_cluster()?;
        Ok(replica)
    }

    /// Handles a message from a peer. The link's handshake has verified the sender.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_envelope(&mut self, now: Millis, envelope: Envelope) -> Result<(), StorageError> {
        let (from, term) = (envelope.from, envelope.term);
        match envelope.message {
            Message::Forward { payloads } => self.on_forward(now, from, payloads),
            Message::StartKnown { process_id } => {
                self.check_process_id(process_id)?;
                self.on_trusted(from)?;
            }
            Message::Removed => self.on_removed(),
            Message::Remove { name } => self.on_remove(now, from, name),
            Message::RemoveResponse { name, error } => self.on_remove_response(&name, error),
            Message::TransferLeader { to } => self.on_transfer_request(from, term, to),
            Message::TransferLeaderResponse { to, error } => self.on_transfer_response(term, to, error),
            Message::Join { member } => self.on_join(now, from, member)?,
            Message::JoinResponse { id, error } => self.on_join_response(id, error),
            _ => self.step(now, envelope)?,
        }
        Ok(())
    }

    /// Passes a message to Raft. Heartbeats also carry the leader's time and the health of the members.
    fn step(&mut self, now: Millis, mut envelope: Envelope) -> Result<(), StorageError> {
        let Envelope { from, to, term, .. } = envelope;
        let news = match &mut envelope.message {
            Message::Heartbeat { time, troubles, .. } => Some((*time, std::mem::take(troubles))),
            Message::HeartbeatResponse { state_max: Some(bytes), .. } if self.raft.has_peer(from) => {
                self.leadership.state_bytes_max.insert(from, *bytes);
                None
            }
            _ => None,
        };
        self.raft.step(now, envelope)?;
        self.compare_with(from)?;
        self.on_view();
        if let Some((time, troubles)) =
            news.filter(|_| to == self.raft.id() && self.view == (term, Some(from)))
        {
            self.reported = troubles;
            if time > LogicalTime::default() {
                self.clock.hear(term, time);
            }
        }
        Ok(())
    }

    /// Handles a new outgoing link to a peer. `process_id` is from its handshake. Messages on an earlier link may be lost.
    ///
    /// A higher incarnation than before means that the peer was restarted. A lower one, or the same one with another
    /// process, means that its disk was replaced by an older copy.
    pub fn handle_peer_connected(&mut self, now: Millis, peer: NodeId, process_id: ProcessId) {
        // Only the peer's own disk can tell whether its process succeeds the known one, or runs on an older copy.
        let known = self.raft.last_met(peer).map(|member| member.process_id);
        let known = self.known_before.get(&peer).copied().or(known).unwrap_or_default();
        self.raft.send(peer, Message::StartKnown { process_id: known });
        if !self.raft.has_peer(peer) {
            return;
        }
        let known = self.lives.insert(peer, process_id).unwrap_or(process_id);
        if process_id != known && self.raft.leader() == Some(peer) {
            // The leader restarted so fast that this node did not see it go. It no longer leads.
            self.raft.handle_peer_lost(now, peer);
        }
        if !process_id.can_follow(known) {
            self.raft.handle_peer_rolled_back(now, peer);
        }
        self.raft.handle_peer_connected(peer);
        self.on_view();
        if self.raft.leader() == Some(peer) {
            self.writes.offer_again();
            self.reads.ask_again();
            self.transfers.tell_again();
        }
    }

    /// Checks a process of this node that other nodes have met against the working directory.
    ///
    /// # Errors
    /// When that process is later than this one, or never ran on this directory: the directory is an outdated copy.
    pub(super) fn check_process_id(&mut self, known: ProcessId) -> Result<(), StorageError> {
        if self.bootstrap.own().process_id.can_follow(known) && self.raft.storage().may_have_had(known) {
            return Ok(());
        }
        let error = self.raft.handle_rolled_back();
        if matches!(error, StorageError::Refused(_)) {
            // The directory is certainly outdated, and must not serve again.
            self.raft.storage_mut().set_removed(true)?;
        }
        Err(error)
    }

    /// A new cluster was made from this peer's data (`keva recover`). See [`Raft::handle_separation`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_separation(&mut self, now: Millis, peer: NodeId) -> Result<(), StorageError> {
        self.raft.handle_separation(now, peer)
    }

    /// Whether this node knows that a recovered cluster has replaced this one. Clients may be using the other cluster now.
    pub(super) fn is_given_up(&self) -> bool {
        self.raft.separated().next().is_some()
    }

    /// The peer's process is known to have ended: its link broke and a new connection was refused.
    pub fn handle_peer_lost(&mut self, now: Millis, peer: NodeId) {
        self.raft.handle_peer_lost(now, peer);
        self.on_view();
    }

    /// Accepts a client's request. Each ticket gets exactly one reply, unless it is cancelled. The reply comes in a
    /// [`TurnOutput`]: possibly in this turn, and at the latest in the first turn at or after `deadline`.
    ///
    /// # Panics
    /// When a write breaks a rule of [`Command::check`](crate::kv::command::Command::check), or the ticket is waiting
    /// already.
    pub fn submit(&mut self, now: Millis, ticket: Ticket, request: Request, deadline: Millis) {
        let waits = self.writes.has_ticket(ticket) || self.reads.has_ticket(ticket);
        let waits = waits || self.transfers.waiting.iter().any(|waiting| waiting.ticket == ticket);
        let waits = waits || self.removals.iter().any(|removal| removal.ticket == ticket);
        assert!(!waits, "{ticket:?} is waiting already; each request needs its own ticket");
        if let Some(reason) = self.refusal(now, &request, deadline) {
            return self.answer(ticket, Outcome::NotApplied(reason));
        }
        let taken = match request {
            Request::Write(write) => self.writes.add(ticket, write, deadline),
            request => self.reads.add(ticket, request, deadline),
        };
        if let Err(reason) = taken {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    /// Why this node refuses the request immediately, if it does.
    fn refusal(&self, now: Millis, request: &Request, deadline: Millis) -> Option<NotApplied> {
        let is_transfer = matches!(request, Request::TransferLeader { .. });
        let is_about_members = is_transfer || matches!(request, Request::Remove { .. });
        match request {
            _ if self.stopping && is_transfer => Some(NotApplied::Stopping),
            _ if deadline <= now && !request.is_stale() => Some(NotApplied::NoLeader),
            _ if !self.raft.is_member() => Some(NotApplied::NotReady),
            _ if !request.is_stale() && !is_about_members && self.is_given_up() => Some(NotApplied::GivenUp),
            Request::Write(write) if self.has_no_space_for(write) => Some(NotApplied::DiskFull),
            _ => None,
        }
    }

    /// Drops the request of a client that has gone; no reply follows. A write that may be in some log continues, any
    /// other is dropped. Unknown tickets are ignored, because their reply may just have been sent.
    pub fn cancel(&mut self, ticket: Ticket) {
        self.replies.retain(|reply| reply.ticket != ticket);
        let _ = self.writes.cancel(ticket) || self.reads.cancel(ticket);
        // A change that the leader was already asked for is not withdrawn.
        self.transfers.waiting.retain(|waiting| waiting.ticket != ticket);
        self.removals.retain(|removal| removal.ticket != ticket);
    }

    /// Runs the timers that are due. Called after the turn's input, so that a message that has arrived prevents a timeout.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn handle_deadline(&mut self, now: Millis) -> Result<(), StorageError> {
        // The client that asked for the removal is answered first.
        if self.is_removed && self.replies.is_empty() {
            if !self.raft.storage().is_removed() {
                self.raft.storage_mut().set_removed(true)?;
            }
            return Err(StorageError::Removed);
        }
        self.arrival_looked_at = now;
        self.advance_bootstrap(now)?;
        self.raft.handle_deadline(now)?;
        self.on_view();
        self.reads.maybe_ask_again(now);
        Ok(())
    }

    /// When the next turn is due without any input. 0 when work is left over.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let left_over = self.restoring.is_some()
            || self.raft.commit_index() > self.store.applied_index()
            || self.reads.has_ready(self.store.applied_index())
            || self.store.has_discarded()
            || !self.replies.is_empty()
            || self.is_removed;
        if left_over {
            return Millis(0);
        }
        let waiting = self.writes.next_deadline().min(self.reads.next_deadline());
        let waiting = waiting.min(self.transfers.next_deadline()).min(self.bootstrap_deadline());
        let waiting = waiting.min(self.removal_deadline());
        self.raft.next_deadline().min(waiting).min(self.upkeep_deadline())
    }

    /// Offers the waiting writes, sends a query for the waiting reads, and returns the messages that may leave before
    /// the turn's sync. Called twice per turn: the call after the sync announces a new commit index and starts the work
    /// that the sync has enabled.
    ///
    /// `now` must have been read after the turn's input. It becomes the time of the entries proposed here, and a TTL
    /// must not start before the client has sent its request. The same holds for [`Replica::sync`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn drain_immediate(&mut self, now: Millis, out: &mut Vec<Envelope>) -> Result<(), StorageError> {
        self.clock.set(now);
        let raft = &mut self.raft;
        self.reads.maybe_ask(now, |context| raft.read_index(context));
        match self.raft.leader() {
            Some(leader) if leader == self.raft.id() => {
                self.propose_waiting(now)?;
                self.propose_upkeep(now)?;
            }
            Some(leader) => self.forward_waiting(now, leader)?,
            None => {}
        }
        self.advance_transfers(now);
        let first = out.len();
        self.raft.drain_immediate(now, out)?;
        self.complete_heartbeats(now, &mut out[first..]);
        Ok(())
    }

    /// Makes the turn's changes durable, applies the committed entries, and returns the messages and replies that
    /// waited for that.
    ///
    /// # Errors
    /// When the storage fails, or when this version of Keva cannot read a committed entry.
    pub fn sync(&mut self, now: Millis) -> Result<TurnOutput, StorageError> {
        let synced = self.raft.sync(now)?;
        if let Some(snapshot) = synced.restore {
            self.restoring = Some(Restoring::new(snapshot));
        }
        self.advance_restore(now)?;
        for (context, index) in synced.reads {
            self.reads.confirm(context, index);
        }
        self.on_view();
        self.maybe_transfer(now);
        self.leadership.uncommitted.free_to(self.raft.commit_index());
        self.apply_committed(now)?;
        self.keep_cluster()?;
        self.maybe_start_leading(now);
        self.answer_ready_reads();
        self.give_up_when_behind();
        self.store.free_discarded(self.keys_per_turn);
        self.end_transfers(now);
        self.advance_removals(now);
        // Deadlines come last, so that a result that is ready after a long turn is returned instead of a timeout.
        let revision = self.store.applied_index();
        self.writes.expire(now, revision, &mut self.replies);
        self.reads.expire(now, revision, &mut self.replies);
        Ok(TurnOutput { messages: synced.messages, replies: std::mem::take(&mut self.replies) })
    }

    /// Begins a clean stop: transfers leadership, and lets the waiting requests finish, including those still in transit.
    pub fn start_shutdown(&mut self, now: Millis) {
        self.stopping = true;
        self.maybe_transfer(now);
    }

    /// Whether the stop is complete: no client waits, and the transfer of leadership has succeeded or failed.
    #[must_use]
    pub fn is_shut_down(&self) -> bool {
        let waits = self.writes.has_clients() || self.reads.in_flight() > 0 || !self.replies.is_empty();
        let waits = waits || !self.transfers.waiting.is_empty() || !self.removals.is_empty();
        let keeps_office = self.raft.is_leader()
            && (self.transferred_in != Some(self.raft.term()) || self.raft.is_transferring());
        self.stopping && !waits && !keeps_office
    }

    /// The last step of a clean stop: makes the commit index durable.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.raft.checkpoint()
    }

    /// The current state, without any guarantee of freshness. For status pages and checks.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The latest changes of keys, in the order of the log.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The protocol core, for checks in simulators and tests.
    #[must_use]
    pub fn raft(&self) -> &Raft<S> {
        &self.raft
    }

    /// Consumes the replica and returns its storage.
    #[must_use]
    pub fn into_storage(self) -> S {
        self.raft.into_storage()
    }

    /// Must be called after anything that may change the term or the leader. Writes and queries sent to an earlier
    /// leader may be lost, and [`Leadership`] is valid for one leadership only.
    fn on_view(&mut self) {
        let view = (self.raft.term(), self.raft.leader());
        if view == self.view {
            return;
        }
        self.view = view;
        self.reported.clear();
        self.writes.offer_again();
        self.reads.ask_again();
        self.leadership = Leadership::default();
        self.transfers.wishes.clear();
    }

    /// Lets a stopping leader transfer leadership, once per term, even if it was elected after the stop began. It first
    /// waits for a commit in its term, because only then does it know which nodes can take over.
    fn maybe_transfer(&mut self, now: Millis) {
        let term = self.raft.term();
        if self.stopping && self.raft.has_committed_in_term() && self.transferred_in != Some(term) {
            self.transferred_in = Some(term);
            self.raft.transfer_leadership(now, None);
        }
    }

    /// Fails the waiting requests while the disk has no space for the leader's entries: they could only time out.
    fn give_up_when_behind(&mut self) {
        if self.raft.falls_behind() {
            let revision = self.store.applied_index();
            self.reads.give_up(self.raft.commit_index(), revision, &mut self.replies);
            self.writes.give_up(revision, &mut self.replies);
        }
    }

    pub(super) fn answer(&mut self, ticket: Ticket, outcome: Outcome) {
        self.replies.push(Reply { ticket, revision: self.store.applied_index(), outcome });
    }
}
