//! The table of peers and links: receiving and sending messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use crate::common::limits::{
    ELECTION_TIMEOUT_MS_MIN, GREETING_BYTES_MAX, GREETING_TIMEOUT_MS, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN,
    PEER_SEND_BYTES_MAX, PEER_SILENCE_HEARTBEATS, PEER_SILENCE_MS_MAX, READ_BYTES_MAX,
    REFUSALS_REMEMBERED_MAX, REPORTED_PEERS_MAX,
};
use crate::common::util::rng::Rng;
use crate::common::util::time::Millis;
use crate::node::metrics::Traffic;
use crate::node::net::slab::{Key, Slab};
use crate::node::net::socket::{Network, Readiness, Socket};
use crate::node::net::source::Source;
use crate::node::net::throttle::Throttle;
use crate::node::peer::debug_log::summary;
use crate::node::peer::duplicates::Duplicates;
use crate::node::peer::frame::{decode_frame, queue_frame};
use crate::node::peer::greeting::{Duplicate, FileFaults, Greeting, GreetingError, Identity};
use crate::node::peer::link::{Direction, Link, LinkError, LinkStage};
use crate::node::peer::peer::Peer;
use crate::node::raft::members::{Member, Membership};
use crate::node::raft::message::{Envelope, Message, Report};
use crate::node::raft::types::{NodeId, ProcessId, RoleName};
use crate::node::replica::cluster::bootstrap::PeerInfo;
use crate::node::replica::cluster::join_list::ListClaim;

/// The maximum number of accepted peer links that wait for their greeting. Above this, one of them is closed.
pub const PEER_GREETINGS_MAX: usize = 32;
/// The maximum number of bytes read from one peer in one turn, so that one peer cannot delay the others.
pub const PEER_READ_BYTES_PER_TURN_MAX: usize = 1 << 20;
/// Shortest time that a link waits for the peer's host to acknowledge data, in milliseconds: see
/// [`PEER_SILENCE_HEARTBEATS`]. A link should survive a few lost packets or a brief pause.
pub const PEER_SILENCE_MS_MIN: u64 = 500;

/// Milliseconds between two [`PeerEvent::Sending`] while a long message arrives. This is below the shortest election
/// timeout, so that a follower starts no election while its leader is still sending.
const SENDING_REPORT_PAUSE_MS: u64 = ELECTION_TIMEOUT_MS_MIN / 2;

/// What the links report to the replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEvent {
    /// The link to the peer is up, so messages can be sent again. Messages sent on an earlier link may be
    /// lost.
    ///
    /// Also reported when a restarted peer greets this node, before the first message from the new process.
    /// No message from an earlier process follows. The event is repeated when the link to the new process is
    /// up.
    Connected {
        /// The peer.
        peer: NodeId,
        /// The peer's process.
        process_id: ProcessId,
    },
    /// Another node has greeted this one, with this information about itself.
    Greeted(Box<PeerInfo>),
    /// An address from `--join` leads to this node.
    FoundSelf(ListClaim),
    /// A configured node answers with another protocol version.
    OtherVersion {
        /// Its name in this node's keva.toml.
        name: String,
    },
    /// The node at a member's address belongs to a new cluster, which `keva recover` created from this
    /// cluster's data.
    Separated {
        /// The member.
        peer: NodeId,
    },
    /// The peer's process has ended.
    Lost {
        /// The peer.
        peer: NodeId,
    },
    /// More bytes of a long message from the peer have arrived. Repeated until the message is complete.
    Sending {
        /// The peer.
        peer: NodeId,
    },
    /// A message whose sender and receiver match the link that it arrived on.
    Message(Envelope),
}

/// The last attempt by a node of another cluster to connect to this node.
#[derive(Debug)]
pub(super) struct ForeignCall {
    pub(super) at: Millis,
    /// The IP address that the connection came from, with the caller's `keva_port`.
    pub(super) address: String,
    pub(super) refusal: String,
}

/// A check whether a node's known process still runs, after a new process has greeted with the same ID: see
/// `succession.rs`.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) peer: NodeId,
    pub(super) newcomer: ProcessId,
    pub(super) duplicate: Duplicate,
    /// The link to the known process. `None` if it could not be opened.
    pub(super) link: Option<Key>,
    pub(super) until: Millis,
}

/// All other nodes and the links to and from them.
///
/// Calling order in a turn: [`Peers::handle_event`] and [`Peers::accept`] for what the poll reported,
/// [`Peers::read`], take all [`Peers::events`], [`Peers::handle_deadline`]; then [`Peers::send`] and
/// [`Peers::flush`] as often as needed.
pub struct Peers {
    pub(super) identity: Identity,
    pub(super) network: Box<dyn Network>,
    pub(super) peers: Vec<Peer>,
    pub(super) links: Slab<Link>,
    pub(super) probes: Vec<Probe>,
    /// Other running processes with this node's ID, as peers have reported them in this turn. Each comes with the
    /// reporting peer's membership. Such a process may be the original, and this node its clone.
    pub(crate) clones: Vec<(ProcessId, Membership)>,
    pub(crate) duplicates: Duplicates,
    /// Whether this node's files were deleted or replaced while it ran. Its greetings tell the peers.
    pub(super) file_faults: FileFaults,
    /// Links whose sockets may have more to read.
    readable: VecDeque<Key>,
    /// Events for the replica, oldest first.
    pub events: VecDeque<PeerEvent>,
    /// This node is about to found a cluster, so it dials back any member of an existing one: see
    /// `call_back`.
    pub is_about_to_found: bool,
    /// The address at which a peer last reached this node, if it differs from the configured one.
    pub(super) own_address: Option<String>,
    /// A host of `--join` that leads to this node, and that other hosts can use.
    pub(super) own_contact: Option<String>,
    /// The other nodes and the addresses to join, from this node's keva.toml or flags. These addresses are
    /// tried first, because a node may have a different address as seen from here.
    pub(super) configured: Vec<Member>,
    /// The longest backoff between attempts to reach a peer, in milliseconds.
    pub(super) redial_backoff_ms_max: u64,
    /// A link is closed if the peer's host acknowledges nothing for this many milliseconds.
    silence_ms: u64,
    /// The earliest time at which more nodes to contact may be added.
    pub(super) next_search_at: Millis,
    /// When to check next whether a configured node is missing from the known peers.
    pub(super) next_comparison_at: Millis,
    pub(super) rng: Rng,
    pub(super) unknown_sender_warnings: Throttle,
    /// By node name: why that node refused this one, or was refused. Cleared when a link comes up.
    pub(super) refusals: BTreeMap<String, String>,
    /// The peers that were logged as unreachable, so that the line is not repeated. Each name comes with the reason for
    /// the refusal, or an empty text if there was no refusal.
    pub(super) logged_troubles: BTreeSet<(String, String)>,
    /// By node name: when a node of a related cluster (one that began with the same data) was last seen.
    pub(super) related_nodes: BTreeMap<String, Millis>,
    /// By node name: the last attempt to connect by a node of another cluster, unless that cluster began with the same
    /// data as this one.
    pub(super) foreign_calls: BTreeMap<String, ForeignCall>,
    /// This node's role, and whether its disk was full, when it last sent status reports to its peers. `None`: a link,
    /// a member or a report has changed since.
    pub(super) reported: Option<(RoleName, bool)>,
    scratch: Vec<u8>,
    /// Bytes received and sent on all links.
    pub traffic: Rc<Traffic>,
}

impl Peers {
    /// Creates the list of peers with the `configured` nodes, whose IDs are not known yet. Dialling starts with the
    /// first [`Peers::handle_deadline`].
    ///
    /// `heartbeat_ms` is the heartbeat interval. Within fixed bounds it also limits the backoff, so that a
    /// restarted peer hears from the leader after about one interval.
    #[must_use]
    pub fn new(
        identity: Identity,
        configured: &[Member],
        network: Box<dyn Network>,
        heartbeat_ms: u64,
        seed: u64,
    ) -> Peers {
        let silence_ms = PEER_SILENCE_HEARTBEATS * heartbeat_ms;
        let mut peers = Peers {
            identity,
            network,
            peers: Vec::new(),
            links: Slab::default(),
            probes: Vec::new(),
            clones: Vec::new(),
            duplicates: Duplicates::default(),
            file_faults: FileFaults::default(),
            readable: VecDeque::new(),
            events: VecDeque::new(),
            is_about_to_found: false,
            own_address: None,
            own_contact: None,
            configured: configured.to_vec(),
            redial_backoff_ms_max: heartbeat_ms.clamp(PEER_REDIAL_MS_MIN, PEER_REDIAL_MS_MAX),
            silence_ms: silence_ms.clamp(PEER_SILENCE_MS_MIN, PEER_SILENCE_MS_MAX),
            next_search_at: Millis(0),
            next_comparison_at: Millis(0),
            rng: Rng::new(seed),
            unknown_sender_warnings: Throttle::default(),
            refusals: BTreeMap::new(),
            logged_troubles: BTreeSet::new(),
            related_nodes: BTreeMap::new(),
            foreign_calls: BTreeMap::new(),
            reported: None,
            scratch: vec![0; READ_BYTES_MAX],
            traffic: Rc::default(),
        };
        peers.peers = configured.iter().map(|member| peers.new_peer(member)).collect();
        peers
    }

    /// Adds a connection that was accepted on `keva_port`.
    pub fn accept(&mut self, now: Millis, socket: Box<dyn Socket>, remote: SocketAddr) {
        self.limit_greetings(now);
        if let Err(error) = self.add_link(now, socket, remote, Direction::Incoming) {
            log::warn!("cannot set up the connection from a node at {remote}: {error}");
        }
    }

    /// Prevents silent connections from blocking the connections of members. At the limit, closes the oldest
    /// connection that has not greeted yet, preferably one that does not come from a peer's address.
    fn limit_greetings(&mut self, now: Millis) {
        let mut silent = Vec::new();
        for (key, link) in self.links.iter() {
            if link.direction == Direction::Incoming && link.stage == LinkStage::Greeting {
                silent.push((self.is_from_peer(link), link.greeting_deadline, key));
            }
        }

        if silent.len() >= PEER_GREETINGS_MAX
            && let Some((.., key)) = silent.into_iter().min()
        {
            self.fail(now, key, LinkError::Timeout);
        }
    }

    /// Whether the link comes from an address of some peer.
    fn is_from_peer(&self, link: &Link) -> bool {
        let mut addresses = self.peers.iter().flat_map(|peer| peer.addresses.iter());
        addresses.any(|address| address.is_at(link.remote.ip()))
    }

    pub(super) fn add_link(
        &mut self,
        now: Millis,
        socket: Box<dyn Socket>,
        remote: SocketAddr,
        direction: Direction,
    ) -> io::Result<Key> {
        let greeting_deadline = now.after(GREETING_TIMEOUT_MS);
        let dialled = self.peers.iter().find(|peer| direction == Direction::Outgoing(peer.id));
        let silence_ms = match dialled {
            Some(peer) => peer.attempts.silences.timeout_ms(now, self.silence_ms),
            None => self.silence_ms,
        };

        let link = Link::new(socket, remote, direction, greeting_deadline, Rc::clone(&self.traffic));
        let key = self.links.insert(link);
        if let Err(error) = self.link_mut(key).register(Source::PeerLink(key), silence_ms) {
            self.links.remove(key);
            return Err(error);
        }
        Ok(key)
    }

    /// Handles a poll event for a link. The data is read later, by [`Peers::read`].
    pub fn handle_event(&mut self, now: Millis, key: Key, readiness: Readiness) {
        let Some(link) = self.links.get_mut(key) else { return };
        link.socket.handle_event(readiness);

        let may_write = readiness.is_writable || readiness.is_over;
        let written = if may_write { link.handle_writable() } else { Ok(()) };
        if let Err(error) = written {
            // Read what the peer sent before it closed: it may be a refusal with the reason.
            self.read_link(now, key);
            self.fail(now, key, error);
            return;
        }
        if readiness.is_readable || readiness.is_read_closed || readiness.is_over {
            self.mark_readable(key);
        }
    }

    /// Schedules a link for the next [`Peers::read`].
    pub(super) fn mark_readable(&mut self, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        if !link.is_readable && link.stage != LinkStage::Connecting {
            link.is_readable = true;
            self.readable.push_back(key);
        }
    }

    /// Reads from all readable links, up to a limit for each.
    pub fn read(&mut self, now: Millis) {
        // A link that is queued again waits for the next turn.
        for _ in 0..self.readable.len() {
            let Some(key) = self.readable.pop_front() else { break };
            self.read_link(now, key);
        }
    }

    fn read_link(&mut self, now: Millis, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        if link.stage == LinkStage::Connecting {
            return;
        }

        // The small limit keeps an unknown sender from filling the memory.
        let budget = if link.is_up() { PEER_READ_BYTES_PER_TURN_MAX } else { GREETING_BYTES_MAX };
        let buffered = link.input.len();
        let scratch_len = budget.min(READ_BYTES_MAX);
        let may_have_more = link.read(&mut self.scratch[..scratch_len], budget);
        let has_grown = link.input.len() > buffered;

        if let Err(error) = self.process(now, key) {
            self.fail(now, key, error);
        }
        if has_grown {
            self.report_long_message(now, key);
        }
        match may_have_more {
            Ok(false) => {}
            Ok(true) => self.readable.push_back(key),
            Err(error) => self.fail(now, key, error),
        }
    }

    /// Emits `PeerEvent::Sending` at intervals while a long frame is still arriving on a link, so that the peer does
    /// not seem silent. Call it after bytes have arrived.
    fn report_long_message(&mut self, now: Millis, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        let LinkStage::Up(peer, _) = link.stage else { return };
        if link.input.is_empty() {
            return;
        }

        let since = link.unreported_since.unwrap_or(now);
        link.unreported_since = Some(since);
        if now - since >= SENDING_REPORT_PAUSE_MS {
            link.unreported_since = Some(now);
            self.peer_mut(peer).last_contact = Some(now);
            self.events.push_back(PeerEvent::Sending { peer });
        }
    }

    /// Handles all complete greetings and frames in a link's input.
    fn process(&mut self, now: Millis, key: Key) -> Result<(), LinkError> {
        while let Some(link) = self.links.get_mut(key) {
            match link.stage {
                LinkStage::Connecting => break,
                LinkStage::Greeting if link.held.is_some() && !link.input.is_empty() => {
                    return Err(GreetingError::Malformed.into());
                }
                LinkStage::Greeting => {
                    let Some((greeting, len)) = Greeting::decode(link.input.as_slice())? else { break };
                    link.input.consume(len);
                    self.handle_greeting(now, key, greeting)?;
                }
                LinkStage::Up(peer, _) if link.direction == Direction::Incoming => {
                    let frame = decode_frame(link.input.as_slice(), peer, self.identity.own.id)?;
                    let Some((envelope, len)) = frame else { break };
                    link.input.consume(len);
                    link.unreported_since = None;
                    self.handle_envelope(now, key, peer, envelope)?;
                }
                LinkStage::Up(..) if link.input.is_empty() => break,
                LinkStage::Up(..) => {
                    return Err(LinkError::RefusedHere("it sent data on a one-way link".into()));
                }
            }
        }
        Ok(())
    }

    fn handle_envelope(
        &mut self,
        now: Millis,
        key: Key,
        peer: NodeId,
        envelope: Envelope,
    ) -> Result<(), LinkError> {
        if envelope.from != peer || envelope.to != self.identity.own.id {
            return Err(LinkError::RefusedHere(format!(
                "{} sent a message from {} to {} on its own link to {}",
                self.name_of(peer),
                self.name_of(envelope.from),
                self.name_of(envelope.to),
                self.identity.own.name
            )));
        }

        log::debug!("received {}", summary(&envelope));
        self.peer_mut(peer).last_contact = Some(now);
        // `moved`: members whose address, as the sender knows it, is newer than the one in the configuration.
        if let Message::PreVote { moved, .. } | Message::HeartbeatResponse { moved, .. } = &envelope.message {
            for member in moved {
                self.update_moved(member);
            }
        }
        match envelope.message {
            Message::Reports { reports } => self.keep_reports(key, reports),
            _ => self.events.push_back(PeerEvent::Message(envelope)),
        }
        Ok(())
    }

    fn keep_reports(&mut self, key: Key, mut reports: Vec<Report>) {
        // They are passed on, and must fit in a frame together with those of all other peers.
        for report in &mut reports {
            report.reaches.truncate(REPORTED_PEERS_MAX);
        }
        self.link_mut(key).reports = reports;
        self.reported = None;
    }

    /// Takes the address that another node reports for `member`.
    fn update_moved(&mut self, member: &Member) {
        for peer in &mut self.peers {
            // A peer with a link to this node has reported its address itself.
            if peer.id == member.id && peer.incoming.is_none() {
                peer.update_from(member);
            }
        }
    }

    /// Whether work is left that no poll event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.readable.is_empty() || !self.events.is_empty()
    }

    /// Queues a message for its receiver, or drops it if the link is not up.
    pub fn send(&mut self, now: Millis, envelope: Envelope) {
        let peer = self.peers.iter().find(|peer| peer.id == envelope.to);
        let Some(key) = peer.and_then(Peer::outgoing_link) else { return };
        let link = self.link_mut(key);
        if !link.is_up() {
            return;
        }

        log::debug!("sending {}", summary(&envelope));
        queue_frame(envelope, &mut link.output);
        if link.output.len() > PEER_SEND_BYTES_MAX {
            self.fail(now, key, LinkError::Overflow);
        }
    }

    /// Writes queued bytes until the sockets are full.
    pub fn flush(&mut self, now: Millis) {
        for index in 0..self.peers.len() {
            if let Some(key) = self.peers[index].outgoing_link() {
                self.flush_link(now, key);
            }
        }
    }

    pub(super) fn flush_link(&mut self, now: Millis, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        if !link.has_output() {
            return;
        }
        if let Err(error) = link.flush() {
            self.fail(now, key, error);
        }
    }

    /// Closes a link, and handles the consequences for its peer.
    pub(super) fn fail(&mut self, now: Millis, key: Key, error: LinkError) {
        let Some(link) = self.links.remove(key) else { return };
        self.reported = None;
        match (link.direction, link.stage) {
            (Direction::Outgoing(peer), LinkStage::Up(..)) => {
                self.outgoing_closed(now, peer, link.is_stable(now), error);
            }
            (Direction::Outgoing(peer), _) => self.dial_failed(now, peer, link.remote, error),
            (Direction::Incoming, LinkStage::Up(peer, _)) => self.incoming_closed(now, key, peer, error),
            (Direction::Incoming, _) => self.refuse_unknown_sender(now, link, &error),
            (Direction::Probe, _) => self.on_probe_closed(now, key),
        }
    }

    /// Records that this node and the node `name` refuse each other. Ignored while a link to that name is up:
    /// the refusal then concerns another node with the same name.
    pub(super) fn record_refusal(&mut self, name: &str, reason: &str) {
        let is_up = self.peers.iter().any(|peer| peer.name == name && self.is_up(peer));
        let has_capacity = self.refusals.len() < REFUSALS_REMEMBERED_MAX || self.refusals.contains_key(name);
        if has_capacity && !is_up {
            self.refusals.insert(name.to_owned(), reason.to_owned());
        }
    }

    pub(super) fn is_up(&self, peer: &Peer) -> bool {
        let Some(key) = peer.outgoing_link() else { return false };
        self.links.get(key).is_some_and(Link::is_up)
    }

    /// A node's name for a message, or its ID if the node is unknown.
    fn name_of(&self, id: NodeId) -> String {
        if id == self.identity.own.id {
            return self.identity.own.name.clone();
        }
        match self.peers.iter().find(|peer| peer.id == id) {
            Some(peer) => peer.name.clone(),
            None => id.to_string(),
        }
    }

    pub(super) fn find_peer(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    pub(super) fn peer_mut(&mut self, id: NodeId) -> &mut Peer {
        self.find_peer(id).expect("a link's peer is in the table")
    }

    pub(super) fn link_mut(&mut self, key: Key) -> &mut Link {
        self.links.get_mut(key).expect("the link is open")
    }
}
