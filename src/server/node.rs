//! A node without its poll, its clock and its listening sockets: the steps of a turn, in their order.
//!
//! The event loop runs a [`Node`] over the system's sockets, the simulator over a network in memory. Both hand it what
//! is new on its sockets, then let it do one [`Step`] after the other. What one step leaves for the next are plain
//! fields. So the simulator sees what is about to happen, and lets the process stand still or die in between.

use std::rc::Rc;

use crate::limits::{
    BUSY_REQUESTS_MIN, HEARTBEATS_PER_ELECTION_TIMEOUT, MAINTENANCE_PAUSE_MS, SHUTDOWN_MS_MAX,
    WATCH_READ_BARRIER_ELECTIONS,
};
use crate::metrics::TurnTimes;
use crate::net::socket::{Network, Readiness};
use crate::net::source::Source;
use crate::peer::{PeerEvent, Peers};
use crate::raft::message::Envelope;
use crate::replica::io::{NodeStorage, Reply, StorageError};
use crate::replica::replica::Replica;
use crate::server::backup::Backups;
use crate::server::client::ClientContext;
use crate::server::clients::Clients;
use crate::server::requests::HUB_TICKET;
use crate::server::setup::NodeSetup;
use crate::server::status_tracker::StatusTracker;
use crate::util::time::Millis;
use crate::watch::Hub;

/// The steps of a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Reads what the sockets hold, within budgets.
    Read,
    /// Takes one input, and is repeated until there is none: peers first, then clients. Appends, queues, never blocks.
    Input,
    /// Does what is due. This comes after the input: a slow turn must not depose a leader whose heartbeat waits in a
    /// socket.
    Deadlines,
    /// Gathers what needs no sync.
    Gather,
    /// Sends it, so that the peers' disks work at the same time as this one.
    Send,
    /// One sync for everything that the turn wrote, or none. Applies what is committed.
    Sync,
    /// Answers clients, and gathers what the sync made possible: promises to peers, a new commit index.
    Answer,
    /// Gives the sockets all of it.
    Write,
    /// Begins what has time, and forgets whose clients went away.
    Tidy,
}

/// Everything that a running node consists of, but for what only an operating system has.
pub struct Node<S: NodeStorage> {
    /// Protocol and state machine.
    pub replica: Replica<S>,
    /// Links to the other nodes.
    pub peers: Peers,
    /// Connections of clients.
    pub clients: Clients,
    /// For [`Step::Send`] and [`Step::Write`].
    pub messages: Vec<Envelope>,
    /// For [`Step::Answer`].
    pub replies: Vec<Reply>,
    /// What all connections of clients share.
    pub context: Rc<ClientContext>,
    /// How long turns took: the event loop measures them.
    pub turns: TurnTimes,
    /// Who follows keys.
    pub hub: Hub,
    /// The snapshot that a client is being given.
    pub backups: Backups,
    pub(super) tracker: StatusTracker,
    /// How much of the snapshot in the making is written at once.
    snapshot_bytes: usize,
    /// When housekeeping is due.
    maintenance_at: Millis,
    /// How long the hub's questions may take.
    pub(super) read_barrier_ms: u64,
    step: Step,
    /// The time that the step works with.
    pub(super) now: Millis,
    is_asked_to_stop: bool,
    /// The node is stopping, and stops at this time at the latest.
    pub(super) stop_by: Option<Millis>,
}

impl<S: NodeStorage> Node<S> {
    /// A node that begins now, and serves up to `connections_max` clients at a time.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn new(
        now: Millis,
        setup: NodeSetup<'_, S>,
        network: Box<dyn Network>,
        connections_max: usize,
    ) -> Result<Node<S>, StorageError> {
        let context = Rc::new(setup.client_context());
        let others = setup.others();
        let heartbeat_ms = setup.node.wait_time_ms / HEARTBEATS_PER_ELECTION_TIMEOUT;
        let seed = setup.seed.wrapping_add(1);
        let peers = Peers::new(setup.identity(), &setup.sought(), network, heartbeat_ms, seed);
        let own = setup.node.member(setup.id, setup.process_id);
        let tracker = StatusTracker::new([own].into_iter().chain(others).collect());
        let replica = Replica::new(setup.replica_config(), setup.storage, now)?;
        let status = replica.status();
        context.set_names(&setup.node.identity, None);
        log::info!(
            "the log ends at {} in term {}, applied up to {}",
            status.last_index,
            status.term,
            status.applied_index
        );
        let mut node = Node {
            hub: Hub::new(replica.history(), replica.store()),
            backups: Backups::new(setup.portions.backup_bytes),
            snapshot_bytes: setup.portions.snapshot_bytes,
            maintenance_at: now,
            clients: Clients::new(Rc::clone(&context), connections_max),
            read_barrier_ms: setup.node.wait_time_ms * WATCH_READ_BARRIER_ELECTIONS,
            replica,
            peers,
            messages: Vec::new(),
            replies: Vec::new(),
            context,
            turns: TurnTimes::default(),
            tracker,
            step: Step::Read,
            now,
            is_asked_to_stop: false,
            stop_by: None,
        };
        node.look();
        Ok(node)
    }

    /// Takes what is new on a socket. Nothing is read before [`Step::Read`].
    pub fn handle_event(&mut self, now: Millis, source: Source, readiness: Readiness) {
        match source {
            Source::PeerLink(key) => self.peers.handle_event(now, key, readiness),
            Source::Client(key) => self.clients.handle_event(now, key, readiness),
            // Every turn asks the storage what it has done.
            Source::PeerListener | Source::ClientListener | Source::Signals | Source::Disk => {}
        }
    }

    /// Which step is next. [`Step::Read`]: the last turn is over.
    #[must_use]
    pub fn step(&self) -> Step {
        self.step
    }

    /// Does the next step.
    ///
    /// # Errors
    /// When the storage fails. Then nothing else may leave the node: the process must end.
    pub fn do_step(&mut self, clock: &dyn Fn() -> Millis) -> Result<(), StorageError> {
        self.step = match self.step {
            Step::Read => {
                // Nothing that is read in this turn came before this.
                self.now = clock();
                self.read();
                Step::Input
            }
            Step::Input => {
                if self.take_input()? {
                    Step::Input
                } else {
                    Step::Deadlines
                }
            }
            Step::Deadlines => {
                self.handle_deadlines()?;
                Step::Gather
            }
            Step::Gather => {
                // The process may have stood still since it looked at the clock. What was read then must not be taken
                // for older than it is: a key's life counts from here.
                self.now = clock();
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
                self.answer_all();
                self.follow();
                self.replica.drain_immediate(self.now, &mut self.messages)?;
                Step::Write
            }
            Step::Write => {
                self.send();
                self.write();
                Step::Tidy
            }
            Step::Tidy => {
                self.replica.prepare(self.snapshot_bytes)?;
                if self.maintenance_at <= self.now {
                    self.maintenance_at = self.now.after(MAINTENANCE_PAUSE_MS);
                    self.replica.maintain()?;
                }
                self.forget_cancelled();
                Step::Read
            }
        };
        Ok(())
    }

    fn read(&mut self) {
        self.peers.read(self.now);
        self.clients.read(self.now);
        // Last, so that what came before the signal is answered.
        if std::mem::take(&mut self.is_asked_to_stop) {
            self.start_shutdown();
        }
    }

    /// Says whether there was one.
    fn take_input(&mut self) -> Result<bool, StorageError> {
        match self.peers.events.pop_front() {
            Some(PeerEvent::Message(envelope)) => self.replica.handle_envelope(self.now, envelope)?,
            Some(PeerEvent::Connected { peer, process_id }) => {
                self.replica.handle_peer_connected(self.now, peer, process_id);
            }
            Some(PeerEvent::Met(other)) => self.replica.handle_peer_info(self.now, *other)?,
            Some(PeerEvent::OtherVersion { name }) => self.replica.handle_other_version(&name),
            Some(PeerEvent::Separated { peer }) => self.replica.handle_separation(self.now, peer)?,
            Some(PeerEvent::Lost { peer }) => self.replica.handle_peer_lost(self.now, peer),
            None => {
                let Some((ticket, action)) = self.clients.take_call() else { return Ok(false) };
                self.carry_out(ticket, action);
            }
        }
        Ok(true)
    }

    fn handle_deadlines(&mut self) -> Result<(), StorageError> {
        self.ask_for_hub();
        self.replica.handle_deadline(self.now)?;
        self.peers.handle_deadline(self.now);
        self.clients.handle_deadline(self.now);
        Ok(())
    }

    fn send(&mut self) {
        for envelope in self.messages.drain(..) {
            self.peers.send(self.now, &envelope);
        }
        self.peers.flush(self.now);
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let output = self.replica.sync(self.now)?;
        self.replies.extend(output.replies);
        self.messages.extend(output.messages);
        self.look();
        Ok(())
    }

    /// Takes note of who belongs to the cluster, and who leads it.
    fn look(&mut self) {
        let raft = self.replica.raft();
        let (index, configuration) = (raft.configuration_index(), raft.configuration());
        let membership = self.replica.membership();
        self.peers.set_membership(self.now, membership);
        let has_news = membership.is_some() && self.tracker.look_at_members(index, configuration);
        if has_news {
            self.peers.set_members(self.now, configuration.members());
        }
        let status = self.replica.status();
        if self.tracker.look(self.now, &status) || has_news {
            self.context.set_names(self.tracker.own_name(), self.tracker.leader());
        }
    }

    fn write(&mut self) {
        self.clients.write(self.now);
        for ticket in std::mem::take(&mut self.clients.drained) {
            self.hub.drained(ticket);
            self.backups.drained(ticket);
        }
    }

    fn forget_cancelled(&mut self) {
        for ticket in std::mem::take(&mut self.clients.cancelled) {
            self.replica.cancel(ticket);
            self.hub.remove(ticket);
            self.backups.forget(ticket, &mut self.replica);
        }
    }

    // ---- between two turns ----------------------------------------------------------------------

    /// Whether the next turn has something to do although nothing happened.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let has_input = self.is_asked_to_stop || self.peers.has_work() || self.clients.has_work();
        let has_input = has_input || self.replica.has_snapshot_to_write();
        has_input || self.backups.has_work() || self.hub.has_work(self.replica.history())
    }

    /// Whether so much waits that larger batches are worth more than an early next turn.
    pub(super) fn is_busy(&self) -> bool {
        let (waiting, raft) = (self.replica.in_flight(), self.replica.raft());
        waiting.writes + waiting.reads >= BUSY_REQUESTS_MIN
            || raft.last_index().0 - raft.commit_index().0 >= BUSY_REQUESTS_MIN as u64
    }

    /// When the next turn is due although nothing happens.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        let others = [
            self.peers.next_deadline(),
            self.clients.next_deadline(),
            self.hub.next_deadline(),
            self.stop_by,
            Some(self.maintenance_at),
        ];
        others.into_iter().flatten().fold(self.replica.next_deadline(), Millis::min)
    }

    // ---- the end --------------------------------------------------------------------------------

    /// Makes the next turn begin a clean stop.
    pub fn ask_to_stop(&mut self) {
        self.is_asked_to_stop = true;
    }

    /// Whether a clean stop has begun, or will in the next turn.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.is_asked_to_stop || self.stop_by.is_some()
    }

    /// Leadership goes to another node, what was received is answered, and nothing new begins.
    fn start_shutdown(&mut self) {
        self.stop_by = Some(self.now.after(SHUTDOWN_MS_MAX));
        self.backups.break_off(&mut self.replica, &mut self.clients);
        self.clients.start_shutdown(self.now);
        self.replica.cancel(HUB_TICKET);
        self.hub.end_waits();
        self.replica.start_shutdown(self.now);
    }

    /// The clean stop is over, or its time.
    #[must_use]
    pub fn is_done(&self, now: Millis) -> bool {
        let Some(stop_by) = self.stop_by else { return false };
        // With no peer to be reached, nobody is there to take leadership over.
        let is_transferred =
            self.replica.is_shut_down() || !self.peers.status().any(|peer| peer.is_connected);
        (is_transferred && self.clients.count() == 0) || stop_by <= now
    }

    /// After the last turn: everything is durable in the storage that this gives back.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn finish(mut self) -> Result<S, StorageError> {
        if self.clients.count() > 0 {
            log::warn!("stopping although some requests are not answered: they took too long");
        }
        self.replica.close()?;
        Ok(self.replica.into_storage())
    }
}
