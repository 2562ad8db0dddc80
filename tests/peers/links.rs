//! Peer links over loopback sockets: several nodes' tables of peers, each with a poll of its own, in one thread.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::rc::Rc;
use std::time::{Duration, Instant};

use keva::common::secrets::Keyring;
use keva::common::util::time::Millis;
use keva::node::net::listener::Listener;
use keva::node::net::socket::Tcp;
use keva::node::net::source::Source;
use keva::node::peer::frame::encode_frame;
use keva::node::peer::greeting::Identity;
use keva::node::peer::peers::{PEER_GREETINGS_MAX, PEER_READ_BYTES_PER_TURN_MAX, PEER_SILENCE_MS_MIN};
use keva::node::peer::{PeerEvent, Peers};
use keva::node::raft::entry::Entries;
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, Message, ReadContext};
use keva::node::raft::types::{EntryId, Incarnation, Index, NodeId, ProcessId, RoleName, Term};
use keva::node::server::system::clock::Clock;
use mio::{Events, Poll, Token};

use crate::patient_tcp::PatientTcp;
use crate::puppet::Puppet;
use support::cluster::PATIENCE;
use support::members::{member, membership};

/// The random part of every process ID, unless a test says otherwise.
const PROCESS: u64 = 5;
pub(crate) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The network side of one node: everything of a turn but the replica.
pub(crate) struct Node {
    poll: Poll,
    pub(crate) tcp: Tcp,
    events: Events,
    clock: Clock,
    /// What the clock showed in the last turn.
    looked_at: Millis,
    /// The node's own time. It advances by at most a millisecond per turn, even if the machine stalls.
    pub(crate) now: Millis,
    /// Its time is frozen.
    is_frozen: bool,
    pub(crate) listener: Listener,
    pub(crate) peers: Peers,
    pub(crate) seen: Vec<PeerEvent>,
}

impl Node {
    pub(crate) fn start(listener: Listener, identity: Identity, ports: &[(u64, u16)]) -> Node {
        let mut listener = listener;
        let poll = Poll::new().unwrap();
        listener.register(poll.registry(), Token::from(Source::PeerListener)).unwrap();
        let others = others(ports, identity.own.id);
        let tcp = tcp(&poll);
        let peers = Peers::new(identity, &others, Box::new(PatientTcp(tcp.clone())), 50, 1);
        Node {
            poll,
            tcp,
            events: Events::with_capacity(64),
            clock: Clock::start(),
            looked_at: Millis(0),
            now: Millis(0),
            is_frozen: false,
            listener,
            peers,
            seen: Vec::new(),
        }
    }

    /// Replaces the table of peers, which closes all links. The listening socket stays.
    pub(crate) fn reset_peers(&mut self, identity: Identity, others: &[Member]) {
        self.peers = Peers::new(identity, others, Box::new(PatientTcp(self.tcp.clone())), 50, 1);
    }

    /// How many links to peers have come up so far.
    fn links_made(&self) -> usize {
        self.seen.iter().filter(|event| matches!(event, PeerEvent::Connected { .. })).count()
    }

    pub(crate) fn turn(&mut self) {
        self.poll.poll(&mut self.events, Some(Duration::ZERO)).unwrap();
        let looked_at = std::mem::replace(&mut self.looked_at, self.clock.now());
        if self.looked_at > looked_at && !self.is_frozen {
            self.now = self.now.after(1);
        }
        let now = self.now;
        for event in &self.events {
            match Source::of(event.token()) {
                Source::PeerListener => self.listener.handle_event(),
                Source::PeerLink(key) => self.peers.handle_event(now, key, event.into()),
                other => panic!("an event of {other:?}"),
            }
        }
        while let Some((stream, remote)) = self.listener.accept(now) {
            self.peers.accept(now, self.tcp.socket(stream), remote);
        }
        self.peers.read(now);
        self.seen.extend(self.peers.events.drain(..));
        self.peers.handle_deadline(now);
        self.peers.flush(now);
    }

    pub(crate) fn send(&mut self, to: u64, context: u64) {
        self.send_envelope(&read_index(self.id(), to, context));
    }

    pub(crate) fn send_envelope(&mut self, envelope: &Envelope) {
        self.peers.send(self.now, envelope.clone());
        self.peers.flush(self.now);
    }

    pub(crate) fn id(&self) -> u64 {
        self.listener.local_address().port().into()
    }

    pub(crate) fn is_connected_to(&self, id: u64) -> bool {
        self.peers.status().any(|peer| peer.id == NodeId(id) && peer.is_connected)
    }
}

fn tcp(poll: &Poll) -> Tcp {
    Tcp(Rc::new(poll.registry().try_clone().unwrap()))
}

/// In these tests, the ID of a node is its port.
pub(crate) fn identity(node: u64, incarnation: u64) -> Identity {
    Identity {
        own: Member {
            process_id: ProcessId { incarnation: Incarnation(incarnation), process: PROCESS },
            ..member(NodeId(node), 1000)
        },
        membership: membership(7),
        cluster_name: None,
        digest: 11,
        claim: None,
        has_lost_data: false,
        secrets: Keyring::default(),
    }
}

pub(crate) fn others(ports: &[(u64, u16)], own: NodeId) -> Vec<Member> {
    let others = ports.iter().filter(|(id, _)| NodeId(*id) != own);
    let at_port = |(id, port): &(u64, u16)| Member {
        address: "127.0.0.1".into(),
        keva_port: *port,
        ..member(NodeId(*id), 1000)
    };
    others.map(at_port).collect()
}

pub(crate) fn read_index(from: u64, to: u64, context: u64) -> Envelope {
    let message = Message::ReadIndex { context: ReadContext(context) };
    Envelope { from: NodeId(from), to: NodeId(to), term: Term(1), message }
}

pub(crate) fn listen(port: u16) -> Listener {
    Listener::bind(&[LOOPBACK], port, "keva_port").unwrap()
}

/// A cluster whose nodes know one another, every link up.
fn cluster(size: usize) -> Vec<Node> {
    let listeners: Vec<Listener> = (0..size).map(|_| listen(0)).collect();
    let ports = listeners.iter().map(|listener| listener.local_address().port());
    let ports: Vec<(u64, u16)> = ports.map(|port| (port.into(), port)).collect();
    let members: Vec<u64> = ports.iter().map(|(id, _)| *id).collect();
    let start = |listener: Listener| {
        let id = listener.local_address().port().into();
        Node::start(listener, identity(id, 1), &ports)
    };
    let mut nodes: Vec<Node> = listeners.into_iter().map(start).collect();
    let all_up = |nodes: &[Node]| {
        nodes.iter().all(|node| members.iter().all(|id| *id == node.id() || node.is_connected_to(*id)))
    };
    run_until(&mut nodes, "every link to stand", all_up);
    nodes
}

fn ports_of(nodes: &[Node]) -> Vec<(u64, u16)> {
    nodes.iter().map(|node| (node.id(), node.listener.local_address().port())).collect()
}

/// Runs turns of all nodes until `is_done`.
pub(crate) fn run_until(nodes: &mut [Node], what: &str, mut is_done: impl FnMut(&[Node]) -> bool) {
    let start = Instant::now();
    while !is_done(nodes) {
        assert!(start.elapsed() < PATIENCE, "waited in vain for {what}");
        nodes.iter_mut().for_each(Node::turn);
    }
}

/// Runs turns of all nodes until this much of the first node's time has passed.
pub(crate) fn run_for(nodes: &mut [Node], time_ms: u64) {
    let end = nodes[0].now.after(time_ms);
    run_until(nodes, "a while to pass", |nodes| nodes[0].now >= end);
}

#[test]
fn reports_are_sent_once() {
    let mut nodes = cluster(3);
    let sender = nodes[0].id();

    for (role, is_full) in [(RoleName::Follower, false), (RoleName::Leader, false), (RoleName::Leader, true)]
    {
        let now = nodes[0].now;
        nodes[0].peers.send_reports(now, role, is_full);
        let own = nodes[0].peers.own_report(role, is_full);
        run_until(&mut nodes, "the report", |nodes| nodes[1].peers.report_of(NodeId(sender)) == Some(&own));

        let sent_bytes = nodes[0].peers.traffic.sent.get();
        nodes[0].peers.send_reports(now, role, is_full);
        nodes[0].peers.flush(now);
        assert_eq!(nodes[0].peers.traffic.sent.get(), sent_bytes, "nothing has changed");
    }
}

#[test]
fn a_frame_larger_than_the_socket_gets_through() {
    let mut nodes = cluster(2);
    let (from, to) = (nodes[0].id(), nodes[1].id());
    let payloads = vec![vec![9; 16 << 20]];
    let message = Message::Forward { payloads };
    let envelope = Envelope { from: NodeId(from), to: NodeId(to), term: Term(1), message };
    nodes[0].send_envelope(&envelope);
    // The machine stalls while the socket is full. No time passes for the nodes.
    std::thread::sleep(Duration::from_millis(4 * PEER_SILENCE_MS_MIN));

    let event = PeerEvent::Message(envelope);
    run_until(&mut nodes, "the frame", |nodes| {
        assert!(nodes[0].is_connected_to(to), "the link has ended");
        nodes[1].seen.contains(&event)
    });
}

/// Small messages keep their place between large ones, which the link does not copy.
#[test]
fn large_and_small_messages_stay_in_order() {
    let mut nodes = cluster(2);
    let from = NodeId(nodes[0].id());
    let to = NodeId(nodes[1].id());
    let entries = Entries::around(EntryId::new(Term(1), Index(1)), vec![8; 300_000]);
    let messages = [
        Message::TimeoutNow,
        Message::AppendEntries { prev: EntryId::default(), entries, commit_index: Index(0) },
        Message::ReadIndex { context: ReadContext(7) },
        Message::Forward { payloads: vec![vec![9; 300_000]] },
        Message::Removed,
    ];
    let envelopes = messages.map(|message| Envelope { from, to, term: Term(1), message });
    let now = nodes[0].now;
    for envelope in &envelopes {
        nodes[0].peers.send(now, envelope.clone());
    }

    let events = envelopes.map(PeerEvent::Message);
    run_until(&mut nodes, "the messages", |nodes| nodes[1].seen.contains(&events[4]));
    let received = nodes[1].seen.iter().filter(|event| matches!(event, PeerEvent::Message(_)));
    assert!(received.eq(&events));
}

/// Heartbeats are queued after a long frame, so its bytes must show that the sender is alive.
#[test]
fn a_frame_that_arrives_slowly_is_reported() {
    let mut nodes = cluster(2);
    let sender = nodes.remove(1).id();
    let mut puppet = Puppet::greet(&nodes[0], &identity(sender, 1));
    let message = Message::Forward { payloads: vec![vec![9; 1 << 20]] };
    let envelope = Envelope { from: NodeId(sender), to: NodeId(nodes[0].id()), term: Term(1), message };
    let mut frame = Vec::new();
    encode_frame(&envelope, &mut frame);

    let sending = PeerEvent::Sending { peer: NodeId(sender) };
    let mut pieces = frame.chunks(1024);
    while !nodes[0].seen.contains(&sending) {
        let piece = pieces.next().expect("the frame is reported before it is complete");
        puppet.stream.write_all(piece).unwrap();
        run_for(&mut nodes, 1);
    }
    assert!(!nodes[0].seen.contains(&PeerEvent::Message(envelope)));
}

/// All other nodes notice a process that exits: without a timeout, and only once.
#[test]
fn the_end_of_a_process_is_noticed_at_once() {
    let mut nodes = cluster(3);
    let dead = nodes.remove(0);
    let dead_id = dead.id();
    nodes.iter_mut().for_each(|node| node.is_frozen = true);
    drop(dead);
    let lost = PeerEvent::Lost { peer: NodeId(dead_id) };
    let is_lost = |node: &Node| node.seen.contains(&lost);
    run_until(&mut nodes, "the loss to be noticed", |nodes| nodes.iter().all(is_lost));
    nodes.iter_mut().for_each(|node| node.is_frozen = false);
    run_for(&mut nodes, 100);
    for node in &nodes {
        assert_eq!(node.seen.iter().filter(|event| **event == lost).count(), 1);
        assert_eq!(node.seen.iter().filter(|event| matches!(event, PeerEvent::Lost { .. })).count(), 1);
    }
}

/// A paused node reads a request to join from a peer that has exited since. The peer may have joined and been removed in
/// the meantime, so the request is dropped.
#[test]
fn a_join_request_of_a_lost_peer_is_dropped() {
    let mut nodes = cluster(2);
    let mut gone = nodes.remove(1);
    let (here, id) = (nodes[0].id(), gone.id());
    let message = Message::Join { member: Box::new(member(NodeId(id), 1000)) };
    gone.send_envelope(&Envelope { message, ..read_index(id, here, 1) });
    gone.send(here, 2);
    drop(gone);
    let lost = PeerEvent::Lost { peer: NodeId(id) };
    run_until(&mut nodes, "its end to be noticed", |nodes| nodes[0].seen.contains(&lost));
    let messages = nodes[0].seen.iter().filter(|event| matches!(event, PeerEvent::Message(_)));
    assert!(messages.eq([&PeerEvent::Message(read_index(id, here, 2))]));
}

/// Once a newer process has greeted, messages of the old one are dropped, because its disk may be gone. This holds for the
/// same working directory and for another one.
#[test]
fn a_later_process_silences_the_earlier_one() {
    for (is_same, incarnation) in [(true, 10), (false, 1)] {
        let mut nodes = cluster(1);
        let (target, peer) = (nodes[0].id(), 1);
        // Nothing listens on that port: only the links from the peer matter here.
        let ports = [(target, 0), (peer, 1)];
        // There is no cluster yet, so a node is identified by its name.
        let new_node = |id, start| Identity { membership: None, ..identity(id, start) };
        nodes[0].reset_peers(new_node(target, 1), &others(&ports, NodeId(target)));
        let old_process = new_node(peer, 9);
        let mut old = Puppet::greet(&nodes[0], &old_process);
        let count =
            |node: &Node| node.seen.iter().filter(|event| matches!(event, PeerEvent::Message(_))).count();
        let mut hello = Vec::new();
        encode_frame(&read_index(peer, target, 0), &mut hello);
        run_until(&mut nodes, "the greeting", |nodes| {
            nodes[0].peers.status().any(|peer| peer.version.is_some())
        });
        // More than the node reads from a link in one turn.
        let sent = old.send(peer, target, 1..u64::MAX);
        assert!(sent * hello.len() as u64 > PEER_READ_BYTES_PER_TURN_MAX as u64, "{sent} messages");
        let new_id = if is_same { peer } else { peer + 1 };
        let mut new_process = new_node(peer, incarnation);
        new_process.own.id = NodeId(new_id);
        let mut new = Puppet::greet(&nodes[0], &new_process);
        run_until(&mut nodes, "the old link to end", |_| old.is_closed());
        let seen = count(&nodes[0]);
        assert!((seen as u64) < sent, "all {sent} messages were read before the new link came");
        let met = PeerEvent::Greeted(Box::new(new_process.hello(None, LOOPBACK).peer_info()));
        let at = nodes[0].seen.iter().rposition(|event| *event == met);
        let rest = &nodes[0].seen[at.expect("the new process is told of")..];
        assert!(
            !rest.iter().any(|event| matches!(event, PeerEvent::Message(_))),
            "something of the old link came late"
        );
        let first = u64::MAX - 1;
        let mut bytes = Vec::new();
        encode_frame(&read_index(new_id, target, first), &mut bytes);
        new.stream.write_all(&bytes).unwrap();
        let expected = PeerEvent::Message(read_index(new_id, target, first));
        run_until(&mut nodes, "the new process's message", |nodes| nodes[0].seen.contains(&expected));

        // A late greeting of the old process changes nothing. With two directories, the node cannot tell which is older.
        if is_same {
            let mut late = Puppet::greet(&nodes[0], &old_process);
            run_until(&mut nodes, "the late greeting to be refused", |_| late.is_closed());
            assert!(!new.is_closed());
        }
    }
}

/// The link to an old process is replaced by one to the process that has greeted. That process is not lost while its own
/// link is up, even if nothing listens on its port.
#[test]
fn a_peer_with_an_incoming_link_is_not_lost() {
    let mut nodes = cluster(1);
    let (target, peer) = (nodes[0].id(), 1);
    let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let ports = [(target, 0), (peer, listener.local_addr().unwrap().port())];
    let own = identity(target, 1);
    nodes[0].reset_peers(own, &others(&ports, NodeId(target)));
    let mut earlier = Puppet::welcome(&mut nodes[0], &listener, &identity(peer, 1));
    let process_id = identity(peer, 2);
    let link = Puppet::greet(&nodes[0], &process_id);
    // The earlier process does not answer the probe.
    run_until(&mut nodes, "the probe", |_| listener.accept().is_ok());
    run_until(&mut nodes, "the link to the earlier process to end", |_| earlier.is_closed());
    drop(Puppet::welcome(&mut nodes[0], &listener, &process_id));
    drop(listener);
    let lost = PeerEvent::Lost { peer: NodeId(peer) };
    run_for(&mut nodes, 100);
    assert!(!nodes[0].seen.contains(&lost), "{:?}", nodes[0].seen);
    drop(link);
    run_until(&mut nodes, "the loss to be noticed", |nodes| nodes[0].seen.contains(&lost));
}

/// A process that still listens is not lost, even if its links break.
#[test]
fn a_broken_link_alone_is_no_loss() {
    let mut nodes = cluster(2);
    let (ports, id) = (ports_of(&nodes), nodes[1].id());
    // All its links close, but its listening socket stays, so no connection is refused.
    nodes[1].reset_peers(identity(id, 1), &others(&ports, NodeId(id)));
    run_until(&mut nodes, "the link to come back", |nodes| nodes[0].links_made() == 2);
    assert!(!nodes[0].seen.iter().any(|event| matches!(event, PeerEvent::Lost { .. })));
}

/// Two processes with one identity may displace each other's link to a third node. They must back off, and not reconnect as
/// fast as they can with a log line each time.
#[test]
fn two_processes_with_one_identity_do_not_spin() {
    let mut nodes = cluster(2);
    let (ports, id) = (ports_of(&nodes), nodes[1].id());
    let mut copy = identity(id, 1);
    copy.own.process_id.process += 1;
    nodes.push(Node::start(listen(0), copy, &ports));
    run_for(&mut nodes, 1_000);
    for node in &nodes {
        assert!(node.links_made() < 100, "{} links in a second", node.links_made());
    }
    assert!(
        nodes[0].links_made() > 0 && nodes[1].links_made() + nodes[2].links_made() > 0,
        "one of them is heard"
    );
}

/// The same with two working directories, of which neither is known to be the newer one.
#[test]
fn two_processes_with_one_identity_and_two_disks_do_not_spin() {
    let mut nodes = cluster(2);
    let (ports, id) = (ports_of(&nodes), nodes[1].id());
    let namesake = Member { id: NodeId(id + 1), ..member(NodeId(id), 1000) };
    let other = Identity { own: namesake, ..identity(id, 1) };
    nodes.push(Node::start(listen(0), other, &ports));
    run_for(&mut nodes, 1_000);
    for node in &nodes {
        let ups = node.links_made();
        assert!((1..300).contains(&ups), "{ups} links in a second");
    }
}

/// Connections that send nothing, or nonsense, lock no member out and do not pile up.
#[test]
fn silent_and_noisy_strangers_do_not_keep_members_out() {
    let mut nodes = cluster(2);
    let (ports, old) = (ports_of(&nodes), nodes.remove(1));
    drop(old);
    let target = nodes[0].listener.local_address();
    let mut strangers = Vec::new();
    for number in 0..3 * PEER_GREETINGS_MAX {
        let mut stranger = std::net::TcpStream::connect(target).unwrap();
        if number % 2 == 0 {
            stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        }
        strangers.push(stranger);
        nodes[0].turn();
    }
    nodes[0].turn();
    strangers.iter().for_each(|stranger| stranger.set_nonblocking(true).unwrap());
    let is_open = |stranger: &&std::net::TcpStream| {
        let mut stranger = *stranger;
        // Noisy ones are told why they are refused.
        while stranger.read(&mut [0; 1024]).is_ok_and(|count| count > 0) {}
        stranger.read(&mut [0; 1]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    // The last noisy one may have displaced a silent one before it was refused.
    let open = strangers.iter().filter(is_open).count();
    assert!((PEER_GREETINGS_MAX - 1..=PEER_GREETINGS_MAX).contains(&open), "{open} silent strangers");
    nodes.push(Node::start(listen(ports[1].1), identity(ports[1].0, 2), &ports));
    run_until(&mut nodes, "the member", |nodes| nodes[1].is_connected_to(ports[0].0));
}
