//! A node without its poll, clock and listening sockets: the steps of a turn.
//!
//! The event loop runs a [`Node`] over real sockets, and the simulator runs it over an in-memory network.
//! Both pass it the socket events and then run one [`Step`] at a time. Steps pass data to each other in plain
//! fields, so the simulator can inspect that data, and can pause or kill the process between any two steps.

use std::rc::Rc;

use crate::common::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, MAINTENANCE_PAUSE_MS, SHUTDOWN_MS_MAX};
use crate::common::util::time::Millis;
use crate::node::metrics::TurnTimes;
use crate::node::net::socket::{Network, Readiness};
use crate::node::net::source::Source;
use crate::node::peer::greeting::FileFaults;
use crate::node::peer::{PeerEvent, Peers};
use crate::node::raft::message::Envelope;
use crate::node::replica::io::{NodeStorage, ReplicaStatus, Reply, StorageError};
use crate::node::replica::replica::Replica;
use crate::node::server::client::ClientContext;
use crate::node::server::client::clients::Clients;
use crate::node::server::large_writes::LargeWrites;
use crate::node::server::member_names::MemberNames;
use crate::node::server::requests::HUB_TICKET;
use crate::node::server::revocation::{Revocation, TRUST_TICKET};
use crate::node::server::scans::Scans;
use crate::node::server::setup::NodeSetup;
use crate::node::server::status_tracker::StatusTracker;
use crate::node::watch::Hub;

/// The timeout of the read barrier that precedes a watch's keepalive comment, in election timeouts. If the node reaches
/// no leader in that time, it closes its watch streams. A normal failover takes up to two election timeouts.
pub const WATCH_READ_BARRIER_ELECTIONS: u64 = 3;
/// With this many waiting requests or uncommitted entries, a node yields the CPU before its next turn. With
/// fewer, yielding only adds delay: next to a running compiler, it halved a single client's throughput.
pub(crate) const BUSY_REQUESTS_MIN: usize = 5;

/// One turn of the event loop, in order.
///
/// One thread runs all steps. It waits for the disk only in rare cases: for example when the disk is full,
/// when too many writes are queued, or to install the leader's snapshot. Between turns it polls the sockets
/// until an event arrives or the next deadline is due; if work is left, the poll returns at once. Helper
/// threads do the slow disk work, and wake the poll when they finish.
///
/// Correctness and speed both depend on the order:
///
/// - Input comes before deadlines. A heartbeat that waited in a socket during a slow turn is handled before
///   the election timer is checked, so a slow turn does not start an election against a live leader.
/// - Sending comes before the sync. The followers write the leader's entries while the leader's own disk
///   writes them.
/// - Raft defers votes and acknowledgements until the sync that covers them has finished, so they cannot
///   be sent early.
/// - A storage error ends the turn at once, and nothing more is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Reads from the sockets of peers and clients, up to a byte limit.
    Read,
    /// Handles one input, and repeats until none is left: peers' events first, then clients' requests. It
    /// appends to the log and queues output, but does not write to sockets.
    Input,
    /// Handles the timers that are due: elections, heartbeats, timeouts and new connections to peers.
    Deadlines,
    /// Proposes or forwards the waiting writes. Collects the messages that need no sync, such as the leader's
    /// new entries.
    Collect,
    /// Sends the messages that need no sync to the peers.
    Send,
    /// Takes the result of a finished sync, and starts the next one unless a sync is still running. One sync
    /// covers everything written since the previous one started. Then applies the committed entries.
    Sync,
    /// Turns replies into responses, and changes into watch events. Collects the messages that the sync made
    /// possible, such as a new commit index.
    Answer,
    /// Writes messages, responses and events to the sockets.
    Write,
    /// Advances background work (the next part of a snapshot, the next log file, maintenance), and cancels
    /// the requests of clients that have disconnected.
    Background,
}

/// All state of a running node, except for its operating system resources.
pub struct Node<S: NodeStorage> {
    /// Raft and the state machine.
    pub replica: Replica<S>,
    /// Links to the other nodes.
    pub peers: Peers,
    /// Connections of clients.
    pub clients: Clients,
    /// Messages that wait for [`Step::Send`] or [`Step::Write`].
    pub messages: Vec<Envelope>,
    /// Replies that wait for [`Step::Answer`].
    pub replies: Vec<Reply>,
    /// State shared by all client connections.
    pub context: Rc<ClientContext>,
    /// Durations of turns, measured by the event loop.
    pub turns: TurnTimes,
    /// The hub holds all subscriptions, and sends them the changes of their keys.
    pub hub: Hub,
    /// The backup and the listings that are being sent to clients.
    pub scans: Scans,
    pub(super) tracker: StatusTracker,
    pub(super) member_names: MemberNames,
    /// The node would not start with the operator's certificate files as they are now.
    pub(super) has_unusable_certificate: bool,
    pub(super) revocation: Revocation,
    pub(super) large_writes: LargeWrites,
    /// Bytes of the node's own snapshot that are written in one turn.
    snapshot_bytes: usize,
    /// When maintenance is due.
    maintenance_at: Millis,
    /// The timeout of the read barriers which confirm that watches and long polls have missed no change.
    pub(super) read_barrier_ms: u64,
    /// Whether the operator has said that every host which reaches the node is trusted.
    pub(super) trusts_network: bool,
    step: Step,
    /// The time of the current step.
    pub(super) now: Millis,
    is_asked_to_stop: bool,
    /// Set during a shutdown: the time at which the node stops at the latest.
    pub(super) stop_by: Option<Millis>,
}

impl<S: NodeStorage> Node<S> {
    /// Creates a node that serves up to `connections_max` clients at a time.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn new(
        now: Millis,
        setup: NodeSetup<'_, S>,
        network: Box<dyn Network>,
        connections_max: usize,
    ) -> Result<Node<S>, StorageError> {
        let context = Rc::new(setup.client_context());
        let trusts_network = setup.config.trusts_network;
        let others = setup.others();
        let heartbeat_ms = setup.node.wait_time_ms / HEARTBEATS_PER_ELECTION_TIMEOUT;
        let seed = setup.seed.wrapping_add(1);
        let peers = Peers::new(setup.identity(), &setup.dial_targets(), network, heartbeat_ms, seed);
        let own_member = setup.node.member(setup.id, setup.process_id);
        let mut members = vec![own_member];
        members.extend(others);
        let tracker = StatusTracker::new(members);

        let mut replica = Replica::new(setup.replica_config(), setup.storage, now)?;
        if let Some(digest) = setup.config.access.rights_digest() {
            replica.set_file_rights(digest);
        }
        context.set_names(&setup.node.identity, None);
        log_recovery(&replica.status());

        let mut node = Node {
            member_names: MemberNames::new(&setup.config.contacts),
            has_unusable_certificate: false,
            hub: Hub::new(replica.recent_changes(), replica.store()),
            scans: Scans::new(setup.batch_sizes.backup_bytes),
            snapshot_bytes: setup.batch_sizes.snapshot_bytes,
            maintenance_at: now,
            clients: Clients::new(Rc::clone(&context), connections_max),
            read_barrier_ms: setup.node.wait_time_ms * WATCH_READ_BARRIER_ELECTIONS,
            trusts_network,
            replica,
            peers,
            messages: Vec::new(),
            replies: Vec::new(),
            context,
            turns: TurnTimes::default(),
            tracker,
            revocation: Revocation::default(),
            large_writes: LargeWrites::default(),
            step: Step::Read,
            now,
            is_asked_to_stop: false,
            stop_by: None,
        };
        node.publish_status();
        node.adopt_tokens()?;
        Ok(node)
    }

    /// Handles a poll event for a socket. The data is read later, in [`Step::Read`].
    pub fn handle_event(&mut self, now: Millis, source: Source, readiness: Readiness) {
        match source {
            Source::PeerLink(key) => self.peers.handle_event(now, key, readiness),
            Source::Client(key) => self.clients.handle_event(now, key, readiness),
            // The event loop handles listeners and signals, and every turn checks the disk's progress.
            Source::PeerListener | Source::ClientListener | Source::Signals | Source::Disk => {}
        }
    }

    /// The next step. [`Step::Read`] means that the last turn is complete.
    #[must_use]
    pub fn step(&self) -> Step {
        self.step
    }

    /// Runs all steps of a turn.
    ///
    /// # Errors
    /// See [`Node::do_step`].
    pub(crate) fn do_turn(&mut self, clock: &dyn Fn() -> Millis) -> Result<(), StorageError> {
        loop {
            self.do_step(clock)?;
            if self.step == Step::Read {
                return Ok(());
            }
        }
    }

    /// Runs the next step.
    ///
    /// # Errors
    /// If the storage fails. The node must then send nothing more, and the process must exit.
    #[inline(always)]
    pub fn do_step(&mut self, clock: &dyn Fn() -> Millis) -> Result<(), StorageError> {
        self.step = match self.step() {
            Step::Read => {
                // The time for all input of this turn.
                self.now = clock();
                self.read()?;
                Step::Input
            }
            Step::Input => {
                let had_input = self.take_input()?;
                if had_input { Step::Input } else { Step::Deadlines }
            }
            Step::Deadlines => {
                self.handle_deadlines()?;
                Step::Collect
            }
            Step::Collect => {
                // The process may have been suspended since it read the clock. Read it again, so that the
                // input does not seem older than it is: a key's TTL starts at this time.
                self.now = clock();
                self.replica.set_wall_clock(self.context.wall_clock_s());
                self.replica.drain_immediate(self.now, &mut self.messages)?;
                Step::Send
            }
            Step::Send => {
                self.send();
                Step::Sync
            }
            Step::Sync => {
                self.sync()?;
                Step::Answer
            }
            Step::Answer => {
                self.answer_clients()?;
                Step::Write
            }
            Step::Write => {
                self.send();
                self.write();
                Step::Background
            }
            Step::Background => {
                self.advance_background()?;
                Step::Read
            }
        };
        Ok(())
    }

    fn read(&mut self) -> Result<(), StorageError> {
        self.peers.read(self.now);
        while let Some((living, membership)) = self.peers.clones.pop() {
            self.replica.check_clone(living, membership)?;
        }
        self.renew_trust();
        self.clients.limit_memory(self.replica.connections_bytes_max());
        self.clients.read(self.now);
        // This comes last, so that requests that arrived before the signal are answered.
        if self.is_asked_to_stop {
            self.is_asked_to_stop = false;
            self.start_shutdown();
        }
        Ok(())
    }

    /// Handles one input. Returns whether there was one.
    fn take_input(&mut self) -> Result<bool, StorageError> {
        match self.peers.events.pop_front() {
            Some(PeerEvent::Message(envelope)) => self.replica.handle_envelope(self.now, envelope)?,
            Some(PeerEvent::Connected { peer, process_id }) => {
                if self.peers.file_faults_of(peer).lost_index.is_some() {
                    self.replica.handle_peer_lost_tail(self.now, peer);
                }
                self.replica.handle_peer_connected(self.now, peer, process_id);
            }
            Some(PeerEvent::Greeted(other)) => {
                self.replica.set_peers_without_files(self.peers.without_files());
                self.replica.handle_peer_info(self.now, *other)?;
            }
            Some(PeerEvent::FoundSelf(claim)) => self.replica.handle_own_claim(self.now, claim)?,
            Some(PeerEvent::OtherVersion { name }) => self.replica.handle_other_version(&name),
            Some(PeerEvent::Separated { peer }) => self.replica.handle_separation(self.now, peer)?,
            Some(PeerEvent::Sending { peer }) => self.replica.handle_peer_sending(self.now, peer),
            Some(PeerEvent::Lost { peer }) => self.replica.handle_peer_lost(self.now, peer),
            None => {
                let Some((ticket, action)) = self.clients.take_call() else { return Ok(false) };
                match self.clients.admit_surplus(ticket, &action) {
                    Ok(()) => self.admit_or_queue(ticket, action),
                    Err(problem) => self.refuse(ticket, problem),
                }
            }
        }
        Ok(true)
    }

    fn handle_deadlines(&mut self) -> Result<(), StorageError> {
        self.advance_large_writes();
        self.submit_hub_barrier();
        self.replica.handle_deadline(self.now)?;
        self.peers.handle_deadline(self.now);
        self.clients.handle_deadline(self.now);
        Ok(())
    }

    fn send(&mut self) {
        for envelope in self.messages.drain(..) {
            self.peers.send(self.now, envelope);
        }
        self.peers.flush(self.now);
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let output = self.replica.sync(self.now)?;
        assert!(self.replies.is_empty(), "each turn answers all its replies");
        self.replies = output.replies;
        self.messages.extend(output.messages);
        for key in output.renewed {
            self.hub.on_renewed(&key);
        }
        self.publish_status();
        Ok(())
    }

    /// Passes changes of membership and leadership on to the peers and the response headers, and logs them.
    fn publish_status(&mut self) {
        let raft = self.replica.raft();
        let index = raft.configuration_index();
        let configuration = raft.configuration();
        let membership = self.replica.membership();
        self.peers.set_membership(self.now, membership);
        self.peers.is_about_to_found = self.replica.is_about_to_found();

        let mut members_changed = false;
        if membership.is_some() {
            members_changed = self.tracker.update_members(index, configuration);
        }
        if members_changed {
            self.peers.set_members(self.now, configuration.members());
        }

        let faults = FileFaults {
            has_lost_files: raft.storage().has_lost_files(),
            is_directory_replaced: raft.storage().is_directory_replaced(),
            has_unusable_certificate: self.has_unusable_certificate,
            lost_index: raft.lost_index(),
        };
        self.peers.set_file_faults(self.now, faults);
        self.peers.send_reports(self.now, raft.role(), raft.is_disk_full());

        let leader_changed = self.tracker.update(self.now, &self.replica);
        if leader_changed || members_changed {
            self.context.set_names(self.tracker.own_name(), self.tracker.leader());
        }
        self.publish_members();
    }

    fn answer_clients(&mut self) -> Result<(), StorageError> {
        self.adopt_tokens()?;
        self.answer_all();
        self.advance_streams();
        self.replica.drain_immediate(self.now, &mut self.messages)?;
        Ok(())
    }

    fn write(&mut self) {
        self.clients.write(self.now);
        for ticket in std::mem::take(&mut self.clients.drained) {
            self.hub.drained(ticket);
            self.scans.drained(ticket);
        }
    }

    fn advance_background(&mut self) -> Result<(), StorageError> {
        self.replica.prepare(self.snapshot_bytes)?;
        if self.maintenance_at <= self.now {
            self.maintenance_at = self.now.after(MAINTENANCE_PAUSE_MS);
            self.replica.maintain()?;
        }
        self.forget_cancelled();

        Ok(())
    }

    fn forget_cancelled(&mut self) {
        for ticket in std::mem::take(&mut self.clients.cancelled) {
            self.replica.cancel(ticket);
            self.hub.remove(ticket);
            self.revocation.at_barrier.remove(&ticket);
            self.large_writes.forget(ticket);
            self.scans.forget(ticket, &mut self.replica);
        }
    }

    // ---- between two turns ----------------------------------------------------------------------

    /// Whether work is left that no poll event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.is_asked_to_stop
            || self.peers.has_work()
            || self.clients.has_work()
            || self.replica.has_snapshot_to_write()
            || self.scans.has_work()
            || self.may_start_large_write()
            || self.hub.has_work(self.replica.recent_changes())
    }

    /// Whether so many requests are pending that it is better to delay the turn and collect a larger batch.
    pub(super) fn is_busy(&self) -> bool {
        let waiting = self.replica.in_flight();
        if waiting.writes + waiting.reads >= BUSY_REQUESTS_MIN {
            return true;
        }

        let raft = self.replica.raft();
        let uncommitted = raft.last_index().0 - raft.commit_index().0;
        uncommitted >= BUSY_REQUESTS_MIN as u64
    }

    /// When the next turn is due if no event arrives.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let others = [
            self.peers.next_deadline(),
            self.clients.next_deadline(),
            self.hub.next_deadline(),
            self.trust_deadline(),
            self.large_writes.next_deadline(),
            self.stop_by,
            Some(self.maintenance_at),
        ];
        others.into_iter().flatten().fold(self.replica.next_deadline(), Millis::min)
    }

    // ---- shutdown -------------------------------------------------------------------------------

    /// Makes the next turn start a clean shutdown.
    pub fn ask_to_stop(&mut self) {
        self.is_asked_to_stop = true;
    }

    /// Whether a clean shutdown has started, or starts in the next turn.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.is_asked_to_stop || self.stop_by.is_some()
    }

    /// Transfers leadership, finishes the requests in progress, and accepts no new ones. So a load balancer
    /// should try the next node when a connection is refused, or closed without an answer.
    fn start_shutdown(&mut self) {
        self.stop_by = Some(self.now.after(SHUTDOWN_MS_MAX));
        self.scans.abort(&mut self.replica, &mut self.clients);
        self.clients.start_shutdown(self.now);
        self.replica.cancel(HUB_TICKET);
        self.replica.cancel(TRUST_TICKET);
        self.hub.end_waits();
        self.replica.start_shutdown(self.now);
    }

    /// Whether the shutdown is complete or has timed out.
    #[must_use]
    pub fn is_done(&self, now: Millis) -> bool {
        let Some(stop_by) = self.stop_by else { return false };
        // If no peer is connected, no node can take over the leadership.
        let is_transferred =
            self.replica.is_shut_down() || !self.peers.status().any(|peer| peer.is_connected);
        let is_complete = is_transferred && self.clients.count() == 0;
        is_complete || stop_by <= now
    }

    /// Ends the node after its last turn, and returns the storage, fully synced.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn finish(mut self) -> Result<S, StorageError> {
        if self.clients.count() > 0 {
            log::warn!("stopping with unanswered requests: they took too long");
        }
        self.replica.close()?;
        Ok(self.replica.into_storage())
    }
}

fn log_recovery(status: &ReplicaStatus) {
    log::info!(
        "the Raft log ends at entry {} in term {}, and is applied up to entry {}",
        status.last_index,
        status.term,
        status.applied_index
    );
}
