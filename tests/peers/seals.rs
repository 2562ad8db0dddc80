//! Encrypted links between nodes that share a secret: which nodes are accepted, and what an eavesdropper sees.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use keva::common::secrets::{Keyring, Secret};
use keva::node::net::listener::Listener;
use keva::node::peer::PeerEvent;
use keva::node::peer::greeting::{Greeting, Identity};
use keva::node::peer::seal::SEALED_MESSAGES_PER_KEY;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::{NodeId, Term};

use crate::links::{LOOPBACK, Node, identity, listen, read_index, run_for, run_until};

/// Two nodes with these secrets, one per line. `port` gets the ports of both, and returns where the first dials the second.
fn two_nodes(secrets: [&[&Secret]; 2], port: impl Fn([u16; 2]) -> u16) -> Vec<Node> {
    let listeners = [listen(0), listen(0)];
    let ids = [0, 1].map(|position| u64::from(listeners[position].local_address().port()));
    let ports =
        [[(ids[0], 0), (ids[1], port(ids.map(|id| id as u16)))], [(ids[0], ids[0] as u16), (ids[1], 0)]];
    let start = |(position, listener): (usize, Listener)| {
        let lines: Vec<String> = secrets[position].iter().map(|secret: &&Secret| secret.to_text()).collect();
        let secrets = Keyring::parse(&lines.join("\n")).unwrap_or_default();
        Node::start(listener, Identity { secrets, ..identity(ids[position], 1) }, &ports[position][..])
    };
    listeners.into_iter().enumerate().map(start).collect()
}

fn are_connected(nodes: &[Node]) -> bool {
    nodes[0].is_connected_to(nodes[1].id()) && nodes[1].is_connected_to(nodes[0].id())
}

// The links work at each step of a secret rotation. A node with a secret never connects to a node without it.
#[test]
fn only_nodes_that_share_a_secret_connect() {
    let (old, new) = (&Secret::random(), &Secret::random());
    let good: [[&[&Secret]; 2]; 5] = [
        [&[old], &[old]],
        [&[new, old], &[old]],
        [&[new, old], &[new, old]],
        [&[new], &[new, old]],
        [&[], &[]],
    ];
    for secrets in good {
        let mut nodes = two_nodes(secrets, |[_, port]| port);
        run_until(&mut nodes, "the links to stand", are_connected);
        let (from, to) = (nodes[0].id(), nodes[1].id());
        nodes[0].send(to, 3);
        let message = PeerEvent::Message(read_index(from, to, 3));
        run_until(&mut nodes, "the message", |nodes| nodes[1].seen.contains(&message));
    }
    let bad: [[&[&Secret]; 2]; 3] = [[&[old], &[new]], [&[old], &[]], [&[], &[old]]];
    for secrets in bad {
        let mut nodes = two_nodes(secrets, |[_, port]| port);
        run_for(&mut nodes, 200);
        assert!(nodes.iter().all(|node| node.seen.is_empty()), "{secrets:?}");
        assert!(!nodes[0].is_connected_to(nodes[1].id()) && !nodes[1].is_connected_to(nodes[0].id()));
    }
}

// A link that leads back to its own node is rejected, although both ends have the secret.
#[test]
fn a_node_does_not_take_itself_for_another() {
    let secret = Secret::random();
    let mut nodes = two_nodes([&[&secret], &[&secret]], |[own, _]| own);
    let (first, second) = (nodes[0].id(), nodes[1].id());
    run_until(&mut nodes, "the other link to stand", |nodes| nodes[1].is_connected_to(first));
    run_for(&mut nodes, 200);
    let is_up = nodes[0].seen.iter().any(|event| matches!(event, PeerEvent::Connected { .. }));
    assert!(!nodes[0].is_connected_to(second) && !is_up, "{:?}", nodes[0].seen);
}

/// What the node answers to these first bytes of a link.
fn answer(nodes: &mut [Node], bytes: &[u8]) -> Greeting {
    let mut stream = TcpStream::connect(nodes[0].listener.local_address()).unwrap();
    stream.write_all(bytes).unwrap();
    stream.set_nonblocking(true).unwrap();
    let (mut received, mut answer) = (Vec::new(), None);
    run_until(nodes, "an answer", |_| {
        let mut piece = [0; 4096];
        let count = stream.read(&mut piece).unwrap_or(0);
        received.extend_from_slice(&piece[..count]);
        answer = Greeting::decode(&received).unwrap();
        answer.is_some()
    });
    answer.unwrap().0
}

// A valid greeting without the secret is refused, with a reason that helps the operator.
#[test]
fn strangers_read_why_they_are_refused() {
    let secret = Secret::random();
    let mut nodes = two_nodes([&[&secret], &[&secret]], |[_, port]| port);
    let (target, peer) = (nodes[0].id(), nodes[1].id());
    let mut hello = Vec::new();
    Greeting::Hello(identity(peer, 2).hello(Some(NodeId(target)), LOOPBACK)).encode(&mut hello);
    let mut opening = Vec::new();
    Greeting::Opening(vec![9; 56]).encode(&mut opening);
    for (bytes, word) in [(hello, "no secret"), (opening, "secret 09090909")] {
        let Greeting::Refusal(reason) = answer(&mut nodes, &bytes) else { panic!("it was let in") };
        assert!(reason.contains(word) && reason.contains(&secret.id().to_string()), "{reason}");
        assert!(reason.contains("copy secret_file from one node"), "{reason}");
    }
}

// However often the other side refuses, the node never falls back to plaintext.
#[test]
fn a_refusal_does_not_open_the_link() {
    let (secret, listener) = (Secret::random(), TcpListener::bind(("127.0.0.1", 0)).unwrap());
    listener.set_nonblocking(true).unwrap();
    let mut nodes = two_nodes([&[&secret], &[&secret]], |_| listener.local_addr().unwrap().port());
    nodes.truncate(1);
    let mut refusal = Vec::new();
    Greeting::Refusal("no".into()).encode(&mut refusal);
    for _ in 0..3 {
        let (mut link, mut first) = (None, [0; 72]);
        run_until(&mut nodes, "the node to dial and speak", |_| {
            link = link.take().or_else(|| {
                let (stream, _) = listener.accept().ok()?;
                stream.set_nonblocking(true).unwrap();
                Some(stream)
            });
            link.as_ref()
                .is_some_and(|stream| stream.peek(&mut first).is_ok_and(|count| count == first.len()))
        });
        let mut stream = link.unwrap();
        assert!(matches!(Greeting::decode(&first), Ok(Some((Greeting::Opening(_), 72)))), "{first:?}");
        stream.write_all(&refusal).unwrap();
    }
}

/// Relays one connection to the node at `port`, and records what the dialling side sends.
fn record(port: u16) -> (u16, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let (own, record) = (listener.local_addr().unwrap().port(), Arc::new(Mutex::new(Vec::new())));
    let kept = Arc::clone(&record);
    std::thread::spawn(move || {
        let (mut from, _) = listener.accept().unwrap();
        let mut to = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let (mut back_from, mut back_to) = (to.try_clone().unwrap(), from.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut back_from, &mut back_to));
        let mut piece = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut piece) {
            kept.lock().unwrap().extend_from_slice(&piece[..count]);
            to.write_all(&piece[..count]).unwrap();
        }
    });
    (own, record)
}

// An eavesdropper sees no value, and a replay has no effect, even while the link is up.
#[test]
fn a_recording_is_of_no_use() {
    const VALUE: &[u8] = b"attack at dawn";
    for is_sealed in [true, false] {
        let secret = Secret::random();
        let lines: &[&Secret] = if is_sealed { &[&secret] } else { &[] };
        let recorded = Mutex::new(Arc::default());
        let mut nodes = two_nodes([lines, lines], |[_, port]| {
            let (port, record) = record(port);
            *recorded.lock().unwrap() = record;
            port
        });
        run_until(&mut nodes, "the links to stand", are_connected);
        let (from, to) = (nodes[0].id(), nodes[1].id());
        let message = Message::Forward { payloads: vec![VALUE.to_vec()] };
        let envelope = Envelope { from: NodeId(from), to: NodeId(to), term: Term(1), message };
        nodes[0].send_envelope(&envelope);
        run_until(&mut nodes, "the message", |nodes| {
            nodes[1].seen.contains(&PeerEvent::Message(envelope.clone()))
        });
        let bytes = recorded.lock().unwrap().lock().unwrap().clone();
        let is_readable = bytes.windows(VALUE.len()).any(|window| window == VALUE);
        assert_eq!(is_readable, !is_sealed, "the search finds what can be found");
        if !is_sealed {
            continue;
        }
        nodes.iter_mut().for_each(|node| node.seen.clear());
        let mut again = TcpStream::connect(nodes[1].listener.local_address()).unwrap();
        // The opening is accepted. The bytes after it show that the sender does not have its keys.
        for part in [&bytes[..72], &bytes[72..]] {
            again.write_all(part).unwrap();
            run_for(&mut nodes, 50);
        }
        assert!(nodes.iter().all(|node| node.seen.is_empty()), "{:?} {:?}", nodes[0].seen, nodes[1].seen);
        nodes[0].send(to, 3);
        let message = PeerEvent::Message(read_index(from, to, 3));
        run_until(&mut nodes, "a message on the link that stood", |nodes| nodes[1].seen.contains(&message));
    }
}

/// A link may be up for months. Both ends replace its keys at the same message.
#[test]
fn links_outlive_their_keys() {
    let secret = Secret::random();
    let mut nodes = two_nodes([&[&secret], &[&secret]], |[_, port]| port);
    run_until(&mut nodes, "the links to stand", are_connected);
    let to = nodes[1].id();
    let last = SEALED_MESSAGES_PER_KEY + 100;
    for context in 0..=last {
        nodes[0].send(to, context);
        if context % 100 == 0 {
            nodes.iter_mut().for_each(Node::turn);
        }
    }
    let message = PeerEvent::Message(read_index(nodes[0].id(), to, last));
    run_until(&mut nodes, "the last message", |nodes| nodes[1].seen.last() == Some(&message));
}

/// The certificate is public. A server that shows it without its private key is refused.
#[cfg(feature = "tls")]
#[test]
fn a_certificate_without_its_key_is_no_node() {
    use keva::common::secrets::certificate::{pin, server_certificate};
    use keva::common::secrets::tls::{connect, server};
    use rustls::crypto::ring::sign::any_supported_type;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::server::{ClientHello, ResolvesServerCert};
    use rustls::sign::CertifiedKey;
    use rustls::version::{TLS12, TLS13};

    /// Shows a certificate whether or not the key is its own.
    #[derive(Debug)]
    struct Shown(Arc<CertifiedKey>);
    impl ResolvesServerCert for Shown {
        fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            Some(Arc::clone(&self.0))
        }
    }
    let [cluster, stranger] = [Secret::random(), Secret::random()];
    let [(certificate, own), (_, other)] =
        [&cluster, &stranger].map(|secret| server_certificate(secret, vec!["host1".into()]));
    let provider = Arc::clone(server(certificate.as_bytes(), own.as_bytes()).unwrap().crypto_provider());
    for (version, key, is_node) in
        [(&TLS12, &own, true), (&TLS12, &other, false), (&TLS13, &own, true), (&TLS13, &other, false)]
    {
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let config = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
        let config = config.with_cert_resolver(Arc::new(Shown(Arc::new(CertifiedKey::new(chain, key)))));
        let listener = TcpListener::bind((LOOPBACK, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let thread = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut connection = rustls::ServerConnection::new(Arc::new(config)).unwrap();
            while connection.is_handshaking() && connection.complete_io(&mut stream).is_ok() {}
        });
        let connected = connect(TcpStream::connect(address).unwrap(), "host1", &[pin(&cluster)]);
        assert_eq!(connected.is_ok(), is_node, "{version:?}: {:?}", connected.err());
        thread.join().unwrap();
    }
}
