//! How nodes find one another by address, even after they have moved, lost their disks or changed their names.

use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::time::Instant;

use keva::common::limits::{ADDRESS_TIMEOUT_MS, ADDRESS_UNKNOWN};
use keva::common::secrets::{Keyring, Secret};
use keva::common::util::time::Millis;
use keva::node::net::listener::Listener;
use keva::node::net::socket::{Network, Socket};
use keva::node::net::source::Source;
use keva::node::peer::addresses::CALLER_TIMEOUT_MS;
use keva::node::peer::greeting::{Greeting, Identity};
use keva::node::peer::link::CONNECT_TIMEOUT_MS;
use keva::node::peer::peers::PEER_GREETINGS_MAX;
use keva::node::peer::{PeerEvent, Peers};
use keva::node::raft::members::{Member, Membership};
use keva::node::raft::types::{Index, NodeId, ProcessId};
use keva::node::replica::cluster::join_list::ListClaim;

use crate::links::{LOOPBACK, Node, identity, listen, others, run_for, run_until};
use crate::puppet::{Puppet, connect_from};
use support::cluster::PATIENCE;
use support::members::{member, membership};

/// Two listening sockets and their ports.
fn two_listeners() -> ([Listener; 2], [u16; 2]) {
    let listeners = [listen(0), listen(0)];
    let ports = listeners.each_ref().map(|listener| listener.local_address().port());
    (listeners, ports)
}

/// Addresses are enough. One of them may lead back to the node itself, and two may lead to the same peer. A node learns its
/// own address from its peers.
#[test]
fn addresses_lead_to_nodes() {
    let new_node = |id: u64| {
        let own =
            Member { address: ADDRESS_UNKNOWN.into(), keva_port: id as u16, ..member(NodeId(id), 1000) };
        Identity { own, membership: None, ..identity(id, 1) }
    };
    let start = |listener: Listener| {
        let id = listener.local_address().port().into();
        Node::start(listener, new_node(id), &[])
    };
    let mut nodes = vec![start(listen(0)), start(listen(0))];
    let ids = [nodes[0].id(), nodes[1].id()];
    let ports = [(1, ids[0] as u16), (2, ids[1] as u16), (3, ids[1] as u16), (4, ids[0] as u16)];
    let contacts = others(&ports, NodeId(0));
    let contacts: Vec<Member> =
        contacts.into_iter().map(|it| Member { name: format!("somewhere:{}", it.id.0), ..it }).collect();
    for node in &mut nodes {
        node.reset_peers(new_node(node.id()), &contacts);
    }
    run_until(&mut nodes, "one link each way", |nodes| {
        let has_only = |node: &Node, id| node.is_connected_to(id) && node.peers.status().count() == 1;
        has_only(&nodes[0], ids[1]) && has_only(&nodes[1], ids[0])
    });
    for node in &nodes {
        let has_met = |event: &PeerEvent| match event {
            PeerEvent::Greeted(it) => it.member.address == "127.0.0.1" && it.seen_at == "127.0.0.1",
            _ => false,
        };
        assert!(node.seen.iter().any(has_met), "{:?}", node.seen);
    }
    // A peer that was found once is dialled again when it is down.
    nodes.remove(0);
    run_for(&mut nodes, 200);
    assert!(!nodes[0].is_connected_to(ids[0]));
    assert_eq!(nodes[0].peers.status().count(), 1);
}

/// A refusal is no longer reported once its cause is gone, even for a peer that was known only by its address.
#[test]
fn a_refusal_ends_with_its_reason() {
    let ([here, there], [own, other]) = two_listeners();
    let start = |listener: Listener, cluster: Option<u64>, starts: u64, to: u16| {
        let id = listener.local_address().port().into();
        let known = identity(id, starts);
        let own = Member { address: ADDRESS_UNKNOWN.into(), keva_port: id as u16, ..known.own };
        let identity = Identity { own, membership: cluster.and_then(membership), ..known };
        let contact = Member { name: format!("somewhere:{to}"), ..others(&[(1, to)], NodeId(0)).remove(0) };
        let mut node = Node::start(listener, identity.clone(), &[]);
        node.reset_peers(identity, &[contact]);
        node
    };
    let is_refused = |node: &Node| node.peers.named().any(|(_, refusal)| refusal.is_some());
    let mut nodes = vec![start(here, Some(7), 1, other), start(there, Some(8), 1, own)];
    run_until(&mut nodes, "a refusal", |nodes| is_refused(&nodes[0]));
    drop(nodes.pop());
    nodes.push(start(listen(other), None, 2, own));
    run_until(&mut nodes, "both to meet", |nodes| nodes[0].is_connected_to(other.into()));
    assert!(!is_refused(&nodes[0]));
}

/// A new node reports a host of its keva.toml that speaks another version of the protocol.
#[test]
fn another_version_is_reported() {
    let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let new = Identity { membership: None, ..identity(1, 1) };
    let mut nodes = [Node::start(listen(0), new, &[(2, listener.local_addr().unwrap().port())])];
    let mut refusal = Vec::new();
    Greeting::Refusal("what?".into()).encode(&mut refusal);
    refusal[4] = 4;
    let (mut links, told) = (Vec::new(), PeerEvent::OtherVersion { name: NodeId(2).to_string() });
    run_until(&mut nodes, "the event", |nodes| {
        links.extend(listener.accept().map(|(mut link, _)| link.write_all(&refusal).map(|()| link)));
        nodes[0].seen.contains(&told)
    });
}

/// While a node was down, all its peers got new directories and so new IDs. It finds them anyway. A node that has lost its
/// data and knows no peer is found by those that dial its old ID.
#[test]
fn peers_with_new_ids_are_found() {
    let start = |listener: Listener, ports: &[(u64, u16)], is_new: bool| {
        let id = listener.local_address().port().into();
        let own =
            Member { address: ADDRESS_UNKNOWN.into(), keva_port: id as u16, ..member(NodeId(id), 1000) };
        let known = identity(id, 1);
        let membership = known.membership.filter(|_| !is_new);
        Node::start(listener, Identity { own, membership, ..known }, ports)
    };
    for is_new in [false, true] {
        let here = listen(0);
        let gone = [(1, here.local_address().port())];
        let mut nodes = vec![start(here, &[], is_new), start(listen(0), &gone, false)];
        let ids = [nodes[0].id(), nodes[1].id()];
        run_until(&mut nodes, "both to meet", |nodes| {
            nodes[0].is_connected_to(ids[1]) && nodes[1].is_connected_to(ids[0])
        });
    }
}

/// A new node that was started with `--join`, and a contact for each of the `ports`.
fn listed_node(listener: Listener, name: &str, ports: &[u16]) -> Node {
    let port = listener.local_address().port();
    let known = identity(port.into(), 1);
    let own = Member { name: name.into(), address: ADDRESS_UNKNOWN.into(), keva_port: port, ..known.own };
    let new = Identity { own, membership: None, claim: ListClaim::new(&["list".into()]), ..known };
    let contact = |port: &u16| Member {
        name: format!("somewhere:{port}"),
        process_id: ProcessId::default(),
        ..others(&[(u64::from(*port) << 16, *port)], NodeId(0)).remove(0)
    };
    let mut node = Node::start(listener, new.clone(), &[]);
    node.reset_peers(new, &ports.iter().map(contact).collect::<Vec<Member>>());
    node
}

/// A member dials the ID of a lost disk. The new node there calls back if it would otherwise found a second cluster.
#[test]
fn a_node_that_is_about_to_found_calls_a_member_back() {
    let ([here, there], [own, other]) = two_listeners();
    let (silent, known) = (listen(0), identity(other.into(), 1));
    let caller = Member { address: ADDRESS_UNKNOWN.into(), keva_port: other, ..known.own };
    let mut nodes = [
        listed_node(here, "new", &[silent.local_address().port()]),
        Node::start(there, Identity { own: caller, ..known }, &[(1, own)]),
    ];
    run_until(&mut nodes, "a refusal", |nodes| nodes[1].peers.status().any(|peer| peer.refusal.is_some()));
    assert!(nodes[0].peers.status().all(|peer| peer.id != NodeId(other.into())), "it waits for its list");
    nodes[0].peers.is_about_to_found = true;
    let is_member = |event: &PeerEvent| matches!(event, PeerEvent::Greeted(it) if it.membership.is_some());
    run_until(&mut nodes, "the member's greeting", |nodes| nodes[0].seen.iter().any(is_member));
}

/// While a host of the list is missing, the links with the other hosts stay.
#[test]
fn a_missing_host_does_not_disturb_the_others() {
    let ([here, there], [_, other]) = two_listeners();
    let silent = listen(0);
    let list = [other, silent.local_address().port()];
    let mut nodes = [listed_node(here, "attic", &list), listed_node(there, "pi", &[])];
    run_until(&mut nodes, "both to meet", |nodes| nodes[0].is_connected_to(other.into()));
    for _ in 0..3 * ADDRESS_TIMEOUT_MS / 100 {
        nodes[0].now = nodes[0].now.after(100);
        nodes[0].turn();
        assert_eq!(nodes[0].peers.status().count(), 2, "the other host is dialled again");
    }
}

/// Two new hosts have the same name. Neither takes the place of the other.
#[test]
fn new_hosts_with_equal_names_are_told_apart() {
    let ([here, there], [own, first]) = two_listeners();
    let mut nodes = vec![listed_node(here, "attic", &[first]), listed_node(there, "pi", &[])];
    run_until(&mut nodes, "the first one", |nodes| nodes[0].is_connected_to(first.into()));
    nodes.push(listed_node(listen(0), "pi", &[own]));
    run_until(&mut nodes, "both", |nodes| nodes[1..].iter().all(|node| nodes[0].is_connected_to(node.id())));
}

/// A host of the list loses its power and its disk, so its link to this node stays open. It comes back with a new ID, and
/// greets first. The old ID must not be dialled any more: each attempt would replace the link to the new one.
#[test]
fn an_open_link_does_not_keep_a_replaced_host_in_the_table() {
    let here = listen(0);
    let own = here.local_address().port();
    let there = TcpListener::bind((LOOPBACK, 0)).unwrap();
    there.set_nonblocking(true).unwrap();
    let port = there.local_addr().unwrap().port();
    let known = identity(1, 1);
    let member = Member { name: "pi".into(), address: ADDRESS_UNKNOWN.into(), keva_port: port, ..known.own };
    let old = Identity { own: member, membership: None, claim: ListClaim::new(&["list".into()]), ..known };

    let mut nodes = vec![listed_node(here, "attic", &[port])];
    let link_to_old = Puppet::welcome(&mut nodes[0], &there, &old);
    let mut link_from_old = Puppet::greet(&nodes[0], &old);
    run_until(&mut nodes, "the welcome", |_| link_from_old.stream.peek(&mut [0]).is_ok());

    drop(there);
    nodes.push(listed_node(listen(port), "pi", &[own]));
    run_until(&mut nodes, "the new ID", |nodes| nodes[0].is_connected_to(port.into()));

    drop(link_to_old);
    run_until(&mut nodes, "the old link to be closed", |_| link_from_old.is_closed());
    run_until(&mut nodes, "only the new ID to be left", |nodes| {
        nodes[0].peers.status().count() == 1 && nodes[0].is_connected_to(port.into())
    });
}

/// A node that is not yet a member, and whose membership is older than all current nodes, keeps dialling the hosts of its
/// keva.toml.
#[test]
fn an_outdated_membership_does_not_stop_the_search() {
    let ([here, there], [own, other]) = two_listeners();
    let membership = identity(1, 1).membership.map(|it| Membership { listed: Index(0), ..it });
    let new = Identity { membership, ..identity(own.into(), 1) };
    let in_file = others(&[(1, other)], NodeId(0)).remove(0);
    let mut nodes =
        vec![Node::start(here, new.clone(), &[]), Node::start(there, identity(other.into(), 1), &[])];
    let in_file =
        Member { name: NodeId(other.into()).to_string(), process_id: ProcessId::default(), ..in_file };
    nodes[0].reset_peers(new.clone(), &[in_file]);
    run_until(&mut nodes, "both to meet", |nodes| nodes[0].is_connected_to(other.into()));
    nodes[0].peers.set_members(Millis(0), &[Member { id: NodeId(2), ..new.own }]);
    drop(nodes.pop());
    nodes.push(Node::start(listen(other), identity(other.into(), 2), &[]));
    run_until(&mut nodes, "the other one to be found again", |nodes| {
        let is_found = |event: &PeerEvent| matches!(event, PeerEvent::Connected { process_id, .. } if process_id.incarnation.0 == 2);
        nodes[0].seen.iter().any(is_found)
    });
}

/// A node whose host name does not resolve here is dialled at the address from which it connected.
#[test]
fn a_peer_with_an_unresolvable_name_is_reached() {
    let ([here, there], [own, other]) = two_listeners();
    let named = |port: u16| {
        let known = identity(port.into(), 1);
        Identity { own: Member { address: "no such name".into(), keva_port: port, ..known.own }, ..known }
    };
    let mut nodes =
        vec![Node::start(here, named(own), &[]), Node::start(there, named(other), &[(own.into(), own)])];
    nodes[0].reset_peers(named(own), &[named(other).own]);
    run_until(&mut nodes, "one to reach the other", |nodes| nodes[1].is_connected_to(own.into()));
    let since = Instant::now();
    while !nodes[0].is_connected_to(other.into()) {
        // Name lookups can be slow, and there are pauses between them.
        assert!(since.elapsed() < PATIENCE, "it is never called back");
        nodes[0].now = nodes[0].now.after(10);
        nodes.iter_mut().for_each(Node::turn);
    }
}

/// keva.toml has an old address for a peer that connects: that of the replaced host, which does not respond, or its own
/// before it moved, where nothing listens. The node dials the new address long before the old one times out.
#[test]
fn a_peer_is_dialled_where_it_connects_from() {
    for has_moved in [false, true] {
        let (earlier, ([here, there], [own, caller])) = (listen(0), two_listeners());
        let id = if has_moved { caller.into() } else { 1 };
        let known = others(&[(id, earlier.local_address().port())], NodeId(0)).remove(0);
        let _silent = (!has_moved).then_some(earlier);
        let (member, new) = (identity(own.into(), 1), identity(caller.into(), 1));
        let moved =
            Member { name: known.name.clone(), address: "127.0.0.1".into(), keva_port: caller, ..new.own };
        let membership = new.membership.filter(|_| has_moved);
        let new = Identity { own: moved, membership, ..identity(caller.into(), 1) };
        let known = Member { process_id: identity(1, 1).own.process_id, ..known };
        let mut nodes =
            vec![Node::start(here, member.clone(), &[]), Node::start(there, new, &[(own.into(), own)])];
        nodes[0].reset_peers(member, &[known]);
        let since = nodes[0].now;
        run_until(&mut nodes, "the caller to be called back", |nodes| {
            nodes[0].is_connected_to(caller.into())
        });
        assert!(nodes[0].now - since < ADDRESS_TIMEOUT_MS, "moved: {has_moved}");
    }
}

/// A peer connects from a new address. The node dials that address as soon as the link to the old one ends.
#[test]
fn a_peer_that_moves_is_dialled_there() {
    let (here, earlier) = (listen(0), TcpListener::bind((LOOPBACK, 0)).unwrap());
    let (own, port) = (here.local_address().port(), earlier.local_addr().unwrap().port());
    let later = TcpListener::bind(("127.0.0.2", port)).unwrap();
    [&earlier, &later].iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
    let own = identity(own.into(), 1);
    let own = Identity { own: Member { address: "192.0.2.9".into(), ..own.own }, ..own };
    let mut nodes = [Node::start(here, own.clone(), &[(port.into(), port)])];
    let peer = Member { address: "127.0.0.1".into(), keva_port: port, ..identity(port.into(), 1).own };
    let peer = Identity { own: peer, ..own };
    let old = Puppet::greet_from(LOOPBACK, &nodes[0], &peer);
    let dialled = Puppet::welcome(&mut nodes[0], &earlier, &peer);
    let new = Puppet::greet_from(IpAddr::from([127, 0, 0, 2]), &nodes[0], &peer);
    drop(dialled);
    let dialled = Puppet::welcome(&mut nodes[0], &later, &peer);
    // The status shows the move, too.
    let peers = &nodes[0].peers;
    assert_eq!(peers.status().next().and_then(|peer| peer.moved), Some(["127.0.0.1", "127.0.0.2"]));
    assert_eq!(peers.own_status().moved, Some(["192.0.2.9", "127.0.0.1"]), "its own file is wrong");

    // The peer is down for so long that its old address is tried again. That attempt is dropped when the peer connects.
    drop((old, new, dialled, earlier, later));
    run_until(&mut nodes, "the link to end", |nodes| !nodes[0].is_connected_to(port.into()));
    for _ in 0..ADDRESS_TIMEOUT_MS / 100 + 1 {
        nodes[0].now = nodes[0].now.after(100);
        nodes[0].turn();
    }
    let later = TcpListener::bind(("127.0.0.2", port)).unwrap();
    later.set_nonblocking(true).unwrap();
    let (back_at, _back) = (nodes[0].now, Puppet::greet_from(IpAddr::from([127, 0, 0, 2]), &nodes[0], &peer));
    let _dialled = Puppet::welcome(&mut nodes[0], &later, &peer);
    assert!(nodes[0].now - back_at < CALLER_TIMEOUT_MS / 2, "{back_at} to {}", nodes[0].now);
}

/// A single node is renamed when the first others join. A new member reads the older configurations first.
#[test]
fn a_member_with_a_new_name_is_reached() {
    let (here, there) = (listen(0), TcpListener::bind((LOOPBACK, 0)).unwrap());
    there.set_nonblocking(true).unwrap();
    let (own, port) = (here.local_address().port(), there.local_addr().unwrap().port());
    let own = identity(own.into(), 1);
    let renamed = Member { name: "attic".into(), keva_port: port, ..identity(port.into(), 1).own };
    let mut node = Node::start(here, own.clone(), &[(port.into(), port)]);
    node.peers.set_members(Millis(0), &[own.own.clone(), renamed.clone()]);
    Puppet::welcome(&mut node, &there, &Identity { own: renamed, ..own });
}

/// A network in which no host answers.
#[derive(Clone, Default, Debug)]
struct Dead {
    /// How long each link may stay without an acknowledgement, in the order in which they were dialled.
    dialled: Rc<RefCell<Vec<u64>>>,
}

impl Network for Dead {
    fn connect(&self, _remote: SocketAddr) -> io::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

impl Read for Dead {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}

impl Socket for Dead {
    fn register(&mut self, _source: Source, _silence_ms: u64) -> io::Result<()> {
        Ok(())
    }

    fn expect_reader(&self, silence_ms: u64) -> io::Result<()> {
        self.dialled.borrow_mut().push(silence_ms);
        Ok(())
    }

    fn is_connected(&self) -> io::Result<bool> {
        Ok(false)
    }

    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A peer connects after a network outage. The node dials again at once and does not wait for its pending attempt.
#[test]
fn a_peer_that_calls_is_dialled_again_at_once() {
    let (here, network) = (listen(0), Dead::default());
    let own = identity(here.local_address().port().into(), 1);
    let mut nodes = [Node::start(here, own.clone(), &[])];
    nodes[0].peers = Peers::new(own, &others(&[(2, 7)], NodeId(1)), Box::new(network.clone()), 50, 1);
    nodes[0].turn();
    let _link = Puppet::greet(&nodes[0], &identity(2, 1));
    run_until(&mut nodes, "another try", |_| network.dialled.borrow().len() == 2);
    assert!(nodes[0].now < Millis(CONNECT_TIMEOUT_MS));
}

/// The kernel retries less and less often, so the node keeps starting new attempts, and gives up silent links. Then it
/// reconnects soon after an outage of any length.
#[test]
fn a_dead_network_is_tried_again_and_again() {
    for (heartbeat_ms, silence_ms) in [(10, 500), (100, 500), (300, 900), (30_000, 10_000)] {
        let network = Dead::default();
        let others = others(&[(2, 7)], NodeId(1));
        let mut peers = Peers::new(identity(1, 1), &others, Box::new(network.clone()), heartbeat_ms, 1);
        let (mut now, mut last) = (Millis(0), Millis(0));
        while now < Millis(60_000) {
            let count = network.dialled.borrow().len();
            peers.handle_deadline(now);
            if network.dialled.borrow().len() > count {
                assert!(now - last <= CONNECT_TIMEOUT_MS + heartbeat_ms, "{last} to {now}");
                last = now;
            }
            now = peers.next_deadline().expect("it goes on");
        }
        assert!(network.dialled.borrow().iter().all(|silence| *silence == silence_ms));
    }
}

/// A peer advertises an address that does not work from here. After a restart, it is found again at the address in this
/// node's keva.toml.
#[test]
fn the_configured_address_is_never_forgotten() {
    let ([here, there], [own, other]) = two_listeners();
    let member = identity(own.into(), 1);
    let start = |listener: Listener, starts: u64| {
        let known = identity(other.into(), starts);
        // Nothing listens there.
        let own_word = Member { address: "127.0.0.2".into(), keva_port: 1, ..known.own };
        Node::start(listener, Identity { own: own_word, ..known }, &[(own.into(), own)])
    };
    let mut nodes = vec![Node::start(here, member, &[(other.into(), other)]), start(there, 1)];
    let is_met = |nodes: &[Node]| nodes[0].is_connected_to(other.into());
    run_until(&mut nodes, "both to meet", is_met);
    drop(nodes.pop());
    // Long enough for both addresses to time out.
    for _ in 0..3 * ADDRESS_TIMEOUT_MS / 100 {
        nodes[0].now = nodes[0].now.after(100);
        nodes[0].turn();
    }
    nodes.push(start(listen(other), 2));
    run_until(&mut nodes, "both to meet again", is_met);
}

/// A member that has moved is not treated as a stranger at its new address.
#[test]
fn strangers_do_not_displace_a_member_that_has_moved() {
    let listener = listen(0);
    let (own, target) = (identity(1, 1), listener.local_address());
    let [file, moved] =
        [9, 2].map(|last| Member { address: format!("127.0.0.{last}"), ..identity(2, 1).own });
    let mut node = Node::start(listener, own.clone(), &[]);
    node.reset_peers(own.clone(), std::slice::from_ref(&file));
    node.peers.set_members(Millis(0), &[own.own, moved]);
    let member = connect_from(IpAddr::from([127, 0, 0, 2]), target);
    node.turn();
    let strangers = (0..PEER_GREETINGS_MAX + 1).map(|_| {
        let stranger = TcpStream::connect(target).unwrap();
        node.turn();
        stranger
    });
    let _strangers: Vec<TcpStream> = strangers.collect();
    member.set_nonblocking(true).unwrap();
    let closed = (&member).read(&mut [0; 1]);
    assert!(closed.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "it was sent away");
}

/// The node has no address of the caller, so only the calls show the second cluster.
#[test]
fn a_caller_from_another_cluster_is_reported_for_a_while() {
    for (name, has_secret, expected) in
        [("n2", true, Some("n2")), ("n1", true, Some("127.0.0.1:1")), ("n2", false, None)]
    {
        let secrets = Keyring::parse(&Secret::random().to_text()).unwrap();
        let ([here, there], [own_port, _]) = two_listeners();
        let own = Identity { secrets: secrets.clone(), ..identity(1, 1) };
        let mut caller = Identity { membership: membership(8), ..identity(2, 1) };
        caller.own.name = name.into();
        if has_secret {
            caller.secrets = secrets;
        }

        let mut nodes = vec![Node::start(here, own, &[]), Node::start(there, caller, &[(1, own_port)])];
        run_until(&mut nodes, "a refusal", |nodes| {
            nodes[1].peers.named().any(|(_, refusal)| refusal.is_some())
        });
        let callers = |node: &Node| {
            Vec::from_iter(node.peers.foreign_callers().into_iter().map(|(name, _)| name.to_owned()))
        };
        assert_eq!(callers(&nodes[0]), Vec::from_iter(expected), "{name}");

        let now = nodes[0].now;
        nodes[0].peers.handle_deadline(now.after(20_000));
        assert_eq!(callers(&nodes[0]), Vec::from_iter(expected), "{name}");
        nodes[0].peers.handle_deadline(now.after(30_000));
        assert!(callers(&nodes[0]).is_empty(), "{name}");
    }
}
