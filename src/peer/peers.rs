//! The table of peers and their links: what comes in, what goes out.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use crate::limits::{
    ADDRESS_TIMEOUT_MS, GREETING_BYTES_MAX, GREETING_TIMEOUT_MS, NODES_MAX, PEER_GREETINGS_MAX,
    PEER_READ_BYTES_PER_TURN_MAX, PEER_REDIAL_MS_MAX, PEER_REDIAL_MS_MIN, PEER_SEND_BYTES_MAX,
    PEER_SILENCE_HEARTBEATS, PEER_SILENCE_MS_MAX, PEER_SILENCE_MS_MIN, READ_BYTES_MAX, REFUSALS_TOLD_MAX,
};
use crate::metrics::Traffic;
use crate::net::resolver::PeerAddress;
use crate::net::slab::{Key, Slab};
use crate::net::socket::{Network, Readiness, Socket};
use crate::net::source::Source;
use crate::net::throttle::Throttle;
use crate::peer::frame::{decode_frame, encode_frame};
use crate::peer::greeting::{Greeting, Identity};
use crate::peer::link::{Direction, Link, LinkError, Stage};
use crate::peer::peer::{Outgoing, Peer, Silences};
use crate::peer::summary::summary;
use crate::raft::members::{Member, Membership};
use crate::raft::message::{Envelope, Message};
use crate::raft::types::{Incarnation, Index, NodeId, ProcessId};
use crate::replica::bootstrap::PeerInfo;
use crate::util::rng::Rng;
use crate::util::time::Millis;

/// What the links have to say to the replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEvent {
    /// The link to the peer stands: messages to it will leave again. What was sent on an earlier link may be lost. Or a
    /// later process of the peer has greeted this node: told before the first message from that process, and no message
    /// from an earlier one follows. The link to it stands a little later, and is told then.
    Connected {
        /// The peer.
        peer: NodeId,
        /// Which process of the peer greeted.
        process_id: ProcessId,
    },
    /// Another node has greeted this one: what it says of itself.
    Met(Box<PeerInfo>),
    /// A node that this one was told of answers with another version of the protocol.
    OtherVersion {
        /// What this node's file calls it.
        name: String,
    },
    /// Where this node looks for a member, a new cluster answers that was made of this one's data (`keva recover`).
    Separated {
        /// The member.
        peer: NodeId,
    },
    /// The peer's process has ended.
    Lost {
        /// The peer.
        peer: NodeId,
    },
    /// A message, from the member that it names as its sender and for this node.
    Message(Envelope),
}

/// What a peer is called of which only the address is known.
pub(super) fn contact_name(other: &Member) -> String {
    format!("{}:{}", other.address, other.keva_port)
}

/// All other nodes and the links to and from them.
///
/// Calling order in a turn: [`Peers::handle_event`] and [`Peers::accept`] for what the poll reported, [`Peers::read`],
/// all of [`Peers::events`], [`Peers::handle_deadline`]; then [`Peers::send`] and [`Peers::flush`] as often as there is
/// something to send.
pub struct Peers {
    pub(super) identity: Identity,
    pub(super) network: Box<dyn Network>,
    pub(super) peers: Vec<Peer>,
    pub(super) links: Slab<Link>,
    /// Links whose sockets may have more to read.
    readable: Vec<Key>,
    /// What happened, in order, for the replica.
    pub events: VecDeque<PeerEvent>,
    /// Where another node has reached this one last, if that is not the address in its file.
    pub(super) own_address: Option<String>,
    /// The other nodes as this node's file has them. Where it leads to counts: an address may be another one from here.
    pub(super) others: Vec<Member>,
    /// The longest pause between attempts to reach a peer.
    pub(super) redial_pause_max: u64,
    /// A link on which the peer's host acknowledges nothing for so many milliseconds is given up.
    silence_ms: u64,
    /// When members that are lost may be looked for again at the addresses of `others`.
    pub(super) seek_at: Millis,
    pub(super) rng: Rng,
    pub(super) stranger_warnings: Throttle,
    /// Why a node, by its name, and this one do not speak with one another, since the last link that stood.
    pub(super) backoff: BTreeMap<String, String>,
    /// Nodes of other clusters that began with the same data as this one's, by their names, and when they were heard last.
    pub(super) relatives: BTreeMap<String, Millis>,
    scratch: Vec<u8>,
    /// What all links together have read and written.
    pub traffic: Rc<Traffic>,
}

impl Peers {
    /// Links between the node of `identity` and the `others` of its configuration, whose numbers are not known yet.
    /// Dialling begins with the first [`Peers::handle_deadline`].
    ///
    /// A peer that comes back should not be without a leader's word for much longer than `heartbeat_ms`, the time between two
    /// heartbeats: attempts to reach it are no further apart, within bounds.
    #[must_use]
    pub fn new(
        identity: Identity,
        others: &[Member],
        network: Box<dyn Network>,
        heartbeat_ms: u64,
        seed: u64,
    ) -> Peers {
        let mut peers = Peers {
            identity,
            network,
            peers: Vec::new(),
            links: Slab::default(),
            readable: Vec::new(),
            events: VecDeque::new(),
            own_address: None,
            others: others.to_vec(),
            redial_pause_max: heartbeat_ms.clamp(PEER_REDIAL_MS_MIN, PEER_REDIAL_MS_MAX),
            silence_ms: (PEER_SILENCE_HEARTBEATS * heartbeat_ms)
                .clamp(PEER_SILENCE_MS_MIN, PEER_SILENCE_MS_MAX),
            seek_at: Millis(0),
            rng: Rng::new(seed),
            stranger_warnings: Throttle::default(),
            backoff: BTreeMap::new(),
            relatives: BTreeMap::new(),
            scratch: vec![0; READ_BYTES_MAX],
            traffic: Rc::default(),
        };
        peers.peers = others.iter().map(|member| peers.peer(member)).collect();
        peers
    }

    /// A node that nothing is known of yet but what the list of members says, or its greeting.
    fn peer(&self, member: &Member) -> Peer {
        let place = self.others.iter().find(|other| other.name == member.name).unwrap_or(member);
        let mut peer = Peer {
            id: member.id,
            // A number that only stands for a node is nobody's.
            is_id_known: member.is_met(),
            is_guest: false,
            name: place.name.clone(),
            membership: None,
            address: PeerAddress::new(&place.address, place.keva_port),
            elsewhere: None,
            is_elsewhere: false,
            stood_elsewhere: None,
            seen_at: None,
            outgoing: Outgoing::Waiting { until: Millis(0), is_refused: false },
            process_id: None,
            heard: member.process_id.incarnation,
            incoming: None,
            failures: 0,
            refused_secrets: 0,
            was_up: false,
            brief_links: 0,
            silences: Silences::default(),
            version: None,
            last_contact: None,
            warnings: Throttle::default(),
        };
        peer.see_at(&member.address, member.keva_port);
        peer
    }

    /// Takes a connection to this node's port for peers.
    pub fn accept(&mut self, now: Millis, socket: Box<dyn Socket>, remote: SocketAddr) {
        self.limit_greetings(now);
        if let Err(error) = self.insert(now, socket, remote, Direction::Incoming) {
            log::warn!("cannot use the connection of a node at {remote}: {error}");
        }
    }

    /// Whoever connects and says nothing must not keep members out: such a link makes room, the oldest from where no
    /// member is, if there is one.
    fn limit_greetings(&mut self, now: Millis) {
        let is_silent = |link: &Link| link.direction == Direction::Incoming && link.stage == Stage::Greeting;
        let is_members =
            |link: &Link| self.peers.iter().flat_map(Peer::places).any(|place| place.is_at(link.remote.ip()));
        let silent = self.links.iter().filter(|(_, link)| is_silent(link));
        let silent: Vec<_> = silent.map(|(key, link)| (is_members(link), link.greet_by, key)).collect();
        if silent.len() >= PEER_GREETINGS_MAX
            && let Some((.., key)) = silent.into_iter().min()
        {
            self.fail(now, key, LinkError::Timeout);
        }
    }

    pub(super) fn insert(
        &mut self,
        now: Millis,
        socket: Box<dyn Socket>,
        remote: SocketAddr,
        direction: Direction,
    ) -> io::Result<Key> {
        let greet_by = now.after(GREETING_TIMEOUT_MS);
        let dialled = self.peers.iter().find(|peer| direction == Direction::Outgoing(peer.id));
        let silence_ms =
            dialled.map_or(self.silence_ms, |peer| peer.silences.timeout_ms(now, self.silence_ms));
        let key = self.links.insert(Link::new(socket, remote, direction, greet_by, Rc::clone(&self.traffic)));
        let link = self.links.get_mut(key).expect("just inserted");
        if let Err(error) = link.register(Source::PeerLink(key), silence_ms) {
            self.links.remove(key);
            return Err(error);
        }
        Ok(key)
    }

    /// Takes what the poll reports about a link. Reading itself waits for [`Peers::read`].
    pub fn handle_event(&mut self, now: Millis, key: Key, readiness: Readiness) {
        let Some(link) = self.links.get_mut(key) else { return };
        link.socket.handle_event(readiness);
        let may_write = readiness.is_writable || readiness.is_over;
        if may_write && let Err(error) = link.handle_writable() {
            // What the peer said before it closed counts: it may be the reason.
            self.read_link(now, key);
            self.fail(now, key, error);
            return;
        }
        if readiness.is_readable || readiness.is_read_closed || readiness.is_over {
            self.mark_readable(key);
        }
    }

    /// Makes [`Peers::read`] look at a link.
    pub(super) fn mark_readable(&mut self, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        if !link.is_readable && link.stage != Stage::Connecting {
            link.is_readable = true;
            self.readable.push(key);
        }
    }

    /// Reads what came, up to a bound per link.
    pub fn read(&mut self, now: Millis) {
        for key in std::mem::take(&mut self.readable) {
            self.read_link(now, key);
        }
    }

    fn read_link(&mut self, now: Millis, key: Key) {
        let Some(link) = self.links.get_mut(key).filter(|link| link.stage != Stage::Connecting) else {
            return;
        };
        // A stranger does not fill the memory.
        let budget = if link.awaits_greeting() { GREETING_BYTES_MAX } else { PEER_READ_BYTES_PER_TURN_MAX };
        let end = link.read(&mut self.scratch[..budget.min(READ_BYTES_MAX)], budget);
        self.process(now, key);
        match end {
            Ok(false) => {}
            Ok(true) => self.readable.push(key),
            Err(error) => self.fail(now, key, error),
        }
    }

    /// Takes everything out of what a link has received.
    fn process(&mut self, now: Millis, key: Key) {
        while let Some(link) = self.links.get_mut(key) {
            let result = match link.stage {
                Stage::Connecting => return,
                Stage::Greeting => match Greeting::decode(link.input.as_slice()) {
                    Ok(None) => return,
                    Ok(Some((greeting, len))) => {
                        link.input.consume(len);
                        self.handle_greeting(now, key, greeting)
                    }
                    Err(error) => Err(error.into()),
                },
                Stage::Up(peer, _) if link.direction == Direction::Incoming => {
                    match decode_frame(link.input.as_slice()) {
                        Ok(None) => return,
                        Ok(Some((envelope, len))) => {
                            link.input.consume(len);
                            self.handle_envelope(now, peer, envelope)
                        }
                        Err(error) => Err(error.into()),
                    }
                }
                Stage::Up(..) if link.input.is_empty() => return,
                Stage::Up(..) => Err(LinkError::Unwanted("it sends on a link that is not its own".into())),
            };
            if let Err(error) = result {
                self.fail(now, key, error);
            }
        }
    }

    fn handle_envelope(&mut self, now: Millis, peer: NodeId, envelope: Envelope) -> Result<(), LinkError> {
        if envelope.from != peer || envelope.to != self.identity.own.id {
            return Err(LinkError::Unwanted(format!(
                "{peer} sent a message from {} to {} on its own link to {}",
                envelope.from, envelope.to, self.identity.own.id
            )));
        }
        log::debug!("received {}", summary(&envelope));
        self.peer_mut(peer).last_contact = Some(now);
        if let Message::PreVote { moved, .. } | Message::HeartbeatResponse { moved, .. } = &envelope.message {
            for member in moved {
                // Whoever calls this node has said itself where it is.
                let is_sought = |peer: &&mut Peer| peer.id == member.id && peer.incoming.is_none();
                self.peers.iter_mut().filter(is_sought).for_each(|peer| peer.hear_of(member));
            }
        }
        self.events.push_back(PeerEvent::Message(envelope));
        Ok(())
    }

    /// What greetings say from here on: see [`Hello::membership`](super::greeting::Hello::membership).
    /// Whoever is no member greets anew when that changes: who wants to join hears of the cluster, and who was removed, of that.
    pub fn set_membership(&mut self, now: Millis, membership: Option<Membership>) {
        let before = std::mem::replace(&mut self.identity.membership, membership);
        if before == membership {
            return;
        }
        // Who hears that it is a member may be none any more: those who know that tell it when they are greeted.
        let is_member = |it: Option<Membership>| it.is_some_and(|it| it.listed > Index(0));
        let is_news = is_member(membership) && !is_member(before);
        let guests = self.peers.iter().filter(|peer| peer.is_guest || is_news).map(|peer| peer.id);
        for guest in guests.collect::<Vec<NodeId>>() {
            self.end_links(now, guest, || LinkError::Replaced);
        }
    }

    /// These are the members of this node's cluster. Whoever belongs to another one is sent away, also when it was met before.
    pub fn set_members(&mut self, now: Millis, members: &[Member]) {
        let is_over = |peer: &&Peer| {
            !peer.is_guest && !peer.is_contact() && members.iter().all(|member| member.id != peer.id)
        };
        let over: Vec<NodeId> = self.peers.iter().filter(is_over).map(|peer| peer.id).collect();
        over.into_iter().for_each(|id| self.end_links(now, id, || LinkError::Replaced));
        // An address to try is tried once, and may lead to another cluster.
        self.peers.iter_mut().filter(|peer| !peer.is_contact()).for_each(|peer| peer.is_guest = true);
        let own = &self.identity.own;
        // A lost directory of this node may still be one of them. Or this host has got the address that another one had.
        let is_elsewhere = |member: &Member| self.others.iter().any(|other| other.name == member.name);
        let others = members
            .iter()
            .filter(|member| member.id != own.id && (is_elsewhere(member) || !member.has_address_of(own)));
        // A number that only stands for a node is not looked for when the node is there under its own.
        let is_there = |name: &str| {
            members.iter().any(|member| member.is_met() && member.name == name)
                || self.peers.iter().any(|peer| peer.is_id_known && peer.name == name)
        };
        let others = others.filter(|member| member.is_met() || !is_there(&member.name));
        for member in others.collect::<Vec<_>>() {
            let new = self.peer(member);
            match self.peers.iter_mut().find(|peer| peer.id == member.id) {
                None => self.peers.push(new),
                Some(peer) => {
                    peer.is_guest = false;
                    peer.hear_of(member);
                }
            }
        }
        let check = |peer: &Peer| {
            let result = self.identity.check_membership(&peer.name, peer.membership);
            result.err().map(|reason| (peer.id, reason))
        };
        for (id, reason) in self.peers.iter().filter_map(check).collect::<Vec<_>>() {
            self.end_links(now, id, || LinkError::Unwanted(reason.clone()));
        }
    }

    /// Ends both links with a peer.
    fn end_links(&mut self, now: Millis, id: NodeId, reason: impl Fn() -> LinkError) {
        let Some(peer) = self.peers.iter().find(|peer| peer.id == id) else { return };
        let outgoing = match peer.outgoing {
            Outgoing::Link(key) => Some(key),
            Outgoing::Waiting { .. } => None,
        };
        for key in [peer.incoming, outgoing].into_iter().flatten() {
            self.fail(now, key, reason());
        }
    }

    /// Who greets is known from here on, and will be called back. An error: there are too many whom nobody knows.
    pub(super) fn know(&mut self, now: Millis, member: &Member) -> Result<(), LinkError> {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.id == member.id) {
            peer.is_id_known = true;
            return Ok(());
        }
        // As long as there is no cluster, whoever has a name of the configuration is that node, also on a new directory.
        let has_no_cluster = self.identity.membership.is_none();
        let is_it = |peer: &&mut Peer| {
            peer.name == member.name && !peer.is_guest && (has_no_cluster || !peer.is_id_known)
        };
        if let Some(peer) = self.peers.iter_mut().find(is_it) {
            let before = peer.id;
            if peer.is_id_known {
                self.end_links(now, before, || LinkError::Replaced);
            }
            return self.adopt(now, before, member.id);
        }
        // An earlier directory of it, most likely, whose process is gone.
        let earlier = self.peers.iter().find(|peer| peer.is_guest && peer.name == member.name);
        if let Some(earlier) = earlier.map(|peer| peer.id) {
            self.end_links(now, earlier, || LinkError::Replaced);
        }
        if self.peers.iter().filter(|peer| peer.is_guest && !peer.is_gone()).count() >= NODES_MAX {
            return Err(LinkError::Unwanted("too many unknown nodes call".into()));
        }
        let mut peer = self.peer(member);
        // Another host may have its name now. Then nobody answers any more where this node's file leads.
        let is_same_host = |it: &Peer| it.name == member.name && it.is_at(&member.address, member.keva_port);
        peer.is_elsewhere = peer.elsewhere.is_some() && !self.peers.iter().any(is_same_host);
        self.peers.push(Peer { is_guest: true, is_id_known: true, ..peer });
        Ok(())
    }

    /// The node whose number was not known, or another one, has this number.
    pub(super) fn adopt(&mut self, now: Millis, before: NodeId, id: NodeId) -> Result<(), LinkError> {
        if before != id
            && let Some(known) = self.peers.iter_mut().find(|peer| peer.id == id)
        {
            // Not to be dialled any more, but under its number: each such link would end the one that stands.
            known.is_guest = false;
            self.peer_mut(before).is_guest = true;
            return Err(LinkError::Replaced);
        }
        let peer = self.peer_mut(before);
        if before == id && peer.is_id_known {
            return Ok(());
        }
        if let Some(incoming) = peer.incoming.take() {
            self.fail(now, incoming, LinkError::Replaced);
        }
        let peer = self.peer_mut(before);
        (peer.id, peer.is_id_known, peer.process_id, peer.heard) = (id, true, None, Incarnation(0));
        if let Outgoing::Link(key) = peer.outgoing
            && let Some(link) = self.links.get_mut(key)
        {
            link.direction = Direction::Outgoing(id);
        }
        Ok(())
    }

    /// Members that are not where they were may be found at the addresses that this node was told to try, and through the
    /// nodes of its file, also when they are no members that it knows of.
    pub(super) fn seek(&mut self, now: Millis) {
        if now < self.seek_at {
            return;
        }
        self.seek_at = now.after(ADDRESS_TIMEOUT_MS);
        let is_known =
            |other: &&Member| self.peers.iter().any(|peer| peer.id == other.id || peer.name == other.name);
        let contact = |other: &Member| {
            let peer = self.peer(&Member { name: contact_name(other), ..other.clone() });
            Peer { address: peer.address.quiet(), ..peer }
        };
        let contacts: Vec<Peer> = self.others.iter().filter(|it| !is_known(it)).map(contact).collect();
        self.peers.extend(contacts);
    }

    /// Whether there is work that no event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.readable.is_empty() || !self.events.is_empty()
    }

    /// Queues a message for its receiver. Dropped when no link to it stands.
    pub fn send(&mut self, now: Millis, envelope: &Envelope) {
        let peer = self.peers.iter().find(|peer| peer.id == envelope.to);
        let Some(Outgoing::Link(key)) = peer.map(|peer| peer.outgoing) else { return };
        let link = self.links.get_mut(key).expect("a peer's link lives as long as the peer points to it");
        if !matches!(link.stage, Stage::Up(..)) {
            return;
        }
        log::debug!("sending {}", summary(envelope));
        encode_frame(envelope, link.output.tail());
        if link.output.len() > PEER_SEND_BYTES_MAX {
            self.fail(now, key, LinkError::Overflow);
        }
    }

    /// Gives the sockets what they take.
    pub fn flush(&mut self, now: Millis) {
        for index in 0..self.peers.len() {
            if let Outgoing::Link(key) = self.peers[index].outgoing {
                self.flush_link(now, key);
            }
        }
    }

    pub(super) fn flush_link(&mut self, now: Millis, key: Key) {
        let Some(link) = self.links.get_mut(key) else { return };
        if let Err(error) = link.flush() {
            self.fail(now, key, error);
        }
    }

    /// Closes a link.
    pub(super) fn fail(&mut self, now: Millis, key: Key, error: LinkError) {
        let Some(link) = self.links.remove(key) else { return };
        match (link.direction, link.stage) {
            (Direction::Outgoing(peer), Stage::Up(..)) => {
                self.handle_standing_over(now, peer, link.is_settled(now), error);
            }
            (Direction::Outgoing(peer), _) => self.handle_outgoing_failed(now, peer, link.remote, error),
            (Direction::Incoming, Stage::Up(peer, _)) => self.handle_incoming_over(now, key, peer, error),
            (Direction::Incoming, _) => self.refuse_stranger(now, link, &error),
        }
    }

    /// One of the two nodes does not want the other. As long as a link stands, that is somebody else of this name.
    pub(super) fn note_refusal(&mut self, name: &str, reason: &str) {
        let is_up = self.peers.iter().any(|peer| peer.name == name && self.is_up(peer));
        let has_room = self.backoff.len() < REFUSALS_TOLD_MAX || self.backoff.contains_key(name);
        if has_room && !is_up {
            self.backoff.insert(name.to_owned(), reason.to_owned());
        }
    }

    pub(super) fn is_up(&self, peer: &Peer) -> bool {
        let Outgoing::Link(key) = peer.outgoing else { return false };
        self.links.get(key).is_some_and(|link| matches!(link.stage, Stage::Up(..)))
    }

    pub(super) fn peer_mut(&mut self, id: NodeId) -> &mut Peer {
        self.peers.iter_mut().find(|peer| peer.id == id).expect("whoever has a link is known")
    }
}
