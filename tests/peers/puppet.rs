//! A peer whose process is played by the test.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

use keva::node::peer::frame::encode_frame;
use keva::node::peer::greeting::{Greeting, Identity};
use keva::node::raft::types::NodeId;
use rustix::net::{AddressFamily, SocketType, bind, connect, socket};

use crate::links::{LOOPBACK, Node, read_index, run_until};

/// One end of a link, which the test controls.
pub(crate) struct Puppet {
    pub(crate) stream: TcpStream,
}

pub(crate) fn connect_from(ip: IpAddr, target: SocketAddr) -> TcpStream {
    let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&socket, &SocketAddr::from((ip, 0))).unwrap();
    connect(&socket, &target).unwrap();
    TcpStream::from(socket)
}

impl Puppet {
    /// Dials `node` and greets it.
    pub(crate) fn greet(node: &Node, identity: &Identity) -> Puppet {
        Puppet::greet_from(LOOPBACK, node, identity)
    }

    /// The same from this address.
    pub(crate) fn greet_from(ip: IpAddr, node: &Node, identity: &Identity) -> Puppet {
        let mut stream = connect_from(ip, node.listener.local_address());
        stream.set_nonblocking(true).unwrap();
        let mut bytes = Vec::new();
        Greeting::Hello(identity.hello(Some(NodeId(node.id())), LOOPBACK)).encode(&mut bytes);
        stream.write_all(&bytes).unwrap();
        Puppet { stream }
    }

    /// Answers when `node` dials.
    pub(crate) fn welcome(node: &mut Node, listener: &TcpListener, identity: &Identity) -> Puppet {
        let mut stream = None;
        run_until(std::slice::from_mut(node), "the node to dial", |_| {
            stream = listener.accept().ok();
            stream.is_some()
        });
        let (mut stream, _) = stream.expect("it was waited for");
        stream.set_nonblocking(true).unwrap();
        let mut bytes = Vec::new();
        Greeting::Welcome(identity.hello(Some(NodeId(node.id())), LOOPBACK)).encode(&mut bytes);
        stream.write_all(&bytes).unwrap();
        run_until(std::slice::from_mut(node), "the link to stand", |nodes| {
            nodes[0].peers.status().all(|peer| peer.is_connected)
        });
        Puppet { stream }
    }

    /// Sends messages with these contexts until the socket takes no more. Returns how many.
    pub(crate) fn send(&mut self, from: u64, to: u64, contexts: std::ops::Range<u64>) -> u64 {
        let start = contexts.start;
        for context in contexts {
            let mut bytes = Vec::new();
            encode_frame(&read_index(from, to, context), &mut bytes);
            if self.stream.write_all(&bytes).is_err() {
                return context - start;
            }
        }
        panic!("the socket is bottomless");
    }

    pub(crate) fn is_closed(&mut self) -> bool {
        match self.stream.read(&mut [0; 4096]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() != ErrorKind::WouldBlock,
        }
    }
}
