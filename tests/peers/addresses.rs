//! Where a peer is dialled after it has connected. The addresses are only pretended, and the test moves the time.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

use keva::common::limits::ADDRESS_TIMEOUT_MS;
use keva::node::net::socket::{Network, Socket, Tcp};
use keva::node::peer::addresses::CALLER_TIMEOUT_MS;
use keva::node::peer::greeting::Identity;
use keva::node::peer::{PeerEvent, Peers};
use keva::node::raft::members::Member;
use keva::node::raft::types::{NodeId, ProcessId};

use crate::links::{Node, identity, listen, run_until};
use crate::puppet::Puppet;
use support::cluster::wait_for;

/// A network that records each attempt, and reaches no host.
#[derive(Clone, Default, Debug)]
struct Attempts(Rc<RefCell<Vec<SocketAddr>>>);

impl Network for Attempts {
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn Socket>> {
        self.0.borrow_mut().push(remote);
        Err(ErrorKind::HostUnreachable.into())
    }
}

/// Node 2, which reports this address.
fn peer_at(address: &str) -> Identity {
    let mut peer = identity(2, 1);
    peer.own.address = address.into();
    peer
}

/// Node 2 is configured at 192.0.2.1, and reports `reported`. It connects from each of `sources`, and must be
/// dialled there.
fn assert_dialled_back(reported: &str, sources: &[&str]) {
    let listener = listen(0);
    let own = identity(listener.local_address().port().into(), 1);
    let peer = peer_at(reported);
    let attempts = Attempts::default();
    let mut node = Node::start(listener, own.clone(), &[]);
    node.peers = Peers::new(own.clone(), &[peer_at("192.0.2.1").own], Box::new(attempts.clone()), 50, 1);

    for source in sources {
        let source: SocketAddr = format!("{source}:{}", peer.own.keva_port).parse().expect("an address");
        let _link = Puppet::greet(&node, &peer);
        let (stream, _) = wait_for("the connection", || {
            node.listener.handle_event();
            node.listener.accept(node.now)
        });
        node.peers.accept(node.now, node.tcp.socket(stream), source);
        node.seen.clear();
        run_until(std::slice::from_mut(&mut node), "the hello", |nodes| {
            nodes[0].seen.iter().any(|event| matches!(event, PeerEvent::Greeted(_)))
        });

        // The log repeats the reported address.
        node.peers.set_members(node.now, &[own.own.clone(), peer.own.clone()]);
        attempts.0.take();
        for _ in 0..3 * CALLER_TIMEOUT_MS {
            node.now = node.now.after(1);
            node.peers.handle_deadline(node.now);
        }
        let mut dialled = attempts.0.take();
        dialled.dedup();
        assert!(dialled.contains(&source), "{source} is not among {dialled:?}");
    }
}

/// The peer restarts at a second address, gets a third while it runs, and connects again after an outage.
#[test]
fn an_outdated_report_does_not_hide_where_a_peer_is() {
    assert_dialled_back("192.0.2.2", &["192.0.2.2", "192.0.2.3", "192.0.2.3", "192.0.2.2", "192.0.2.1"]);
}

#[test]
fn a_node_that_has_missed_both_moves_finds_the_peer() {
    assert_dialled_back("192.0.2.2", &["192.0.2.3"]);
}

/// An interface gets a new number when its device is plugged in again.
#[test]
fn a_link_local_peer_is_dialled_on_its_interface() {
    assert_dialled_back("192.0.2.1", &["[fe80::2%7]", "[fe80::2%8]"]);
}

/// Only loopback addresses answer, and only from the second attempt on.
#[derive(Debug)]
struct Renumbered {
    tcp: Tcp,
    was_tried: Cell<bool>,
}

impl Network for Renumbered {
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn Socket>> {
        if remote.ip().is_loopback() && self.was_tried.replace(true) {
            return self.tcp.connect(remote);
        }
        Err(ErrorKind::HostUnreachable.into())
    }
}

/// Both hosts have moved, so the peer cannot call. Locks would be lost while the old address times out.
#[test]
fn a_peer_is_found_by_its_name_before_its_address_times_out() {
    let mut nodes = [listen(0), listen(0)].map(|listener| Node::start(listener, identity(1, 1), &[]));
    let [own, mut peer] = nodes.each_ref().map(|node| identity(node.id(), 1));
    peer.own.address = "192.0.2.1".into();
    peer.own.keva_port = nodes[1].listener.local_address().port();
    // The C library resolves this name without a name server.
    let contact = Member {
        id: NodeId(1),
        name: format!("127.1:{}", peer.own.keva_port),
        address: "127.1".into(),
        process_id: ProcessId::default(),
        ..peer.own.clone()
    };

    let network = Renumbered { tcp: nodes[0].tcp.clone(), was_tried: Cell::new(false) };
    nodes[0].peers = Peers::new(own.clone(), &[contact], Box::new(network), 50, 1);
    nodes[0].peers.set_members(nodes[0].now, &[own.own, peer.own.clone()]);
    nodes[1].peers = Peers::new(peer, &[], Box::new(Attempts::default()), 50, 1);

    run_until(&mut nodes, "the link", |nodes| nodes[0].is_connected_to(nodes[1].id()));
    assert!(nodes[0].now.0 < ADDRESS_TIMEOUT_MS, "{}", nodes[0].now);
}
