//! The simulated network as nodes see it: the sockets of `keva::node::net::socket`.

use std::cell::RefCell;
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use keva::common::util::pack::pack;
use keva::node::net::socket::{self, Readiness};
use keva::node::net::source::Source;
use keva::node::peer::greeting::Greeting;

use crate::cluster::network::{Network, ReadEnd, Socket, Status};

const FIRST_CLIENT: Ipv4Addr = Ipv4Addr::new(127, 200, 0, 0);

/// The address from which a client's host connects.
pub(crate) fn client_address(host: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::from_bits(FIRST_CLIENT.to_bits() + host as u32))
}

impl Network {
    /// A node's current IP address.
    pub(crate) fn address_of(&self, node: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::from_bits(self.first_host.to_bits() + (self.moves[node] << 8) + node as u32))
    }

    /// Which node has this address.
    fn host_at(&self, address: IpAddr) -> Option<usize> {
        (0..self.moves.len()).find(|node| self.address_of(*node) == address)
    }

    /// Gives the node a new address. The old one is never used again.
    pub(crate) fn change_address(&mut self, node: usize) {
        self.moves[node] += 1;
    }
}

/// The network, from one host.
#[derive(Clone, Debug)]
pub(crate) struct HostNetwork {
    pub(crate) network: Rc<RefCell<Network>>,
    pub(crate) host: usize,
}

impl HostNetwork {
    /// One of the host's sockets, for a process.
    pub(crate) fn connection(&self, socket: Socket) -> Box<dyn socket::Socket> {
        Box::new(Connection { network: Rc::clone(&self.network), socket, has_written: false, greeting: None })
    }
}

impl socket::Network for HostNetwork {
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn socket::Socket>> {
        let mut network = self.network.borrow_mut();
        let to = network.host_at(remote.ip()).ok_or(ErrorKind::HostUnreachable)?;
        Ok(self.connection(network.dial(self.host, to)))
    }
}

/// One socket of a process. It is closed with the process at the latest.
#[derive(Debug)]
struct Connection {
    network: Rc<RefCell<Network>>,
    socket: Socket,
    has_written: bool,
    greeting: Option<NeutralGreeting>,
}

/// A greeting without the program's version. The length of the version would shift the faults of the network, so
/// that a seed would mean another run in the next release.
#[derive(Debug)]
struct NeutralGreeting {
    unsent: Vec<u8>,
    /// By how much the node's own greeting is longer.
    removed_bytes: usize,
}

impl NeutralGreeting {
    fn from_start_of(bytes: &[u8]) -> Option<NeutralGreeting> {
        let Ok(Some((Greeting::Hello(hello) | Greeting::Welcome(hello), len))) = Greeting::decode(bytes)
        else {
            return None;
        };
        // Encoding the hello again would drop the fields that only the links know.
        let field = [pack(&"version"), pack(&hello.version)].concat();
        let start = bytes.windows(field.len()).position(|window| window == field).expect("it has a version");
        let body =
            [&bytes[16..start], &pack(&"version"), &pack(&""), &bytes[start + field.len()..len]].concat();

        let prefix = [&bytes[..8], &(body.len() as u32).to_le_bytes()].concat();
        let crc = crc32c::crc32c_append(crc32c::crc32c(&prefix), &body);
        let unsent = [&prefix[..], &crc.to_le_bytes(), &body].concat();
        Some(NeutralGreeting { removed_bytes: len - unsent.len(), unsent })
    }
}

impl Connection {
    /// Returns how many of the node's bytes are done.
    fn send(&mut self, bytes: &[u8]) -> usize {
        if !self.has_written {
            self.has_written = true;
            self.greeting = NeutralGreeting::from_start_of(bytes);
        }
        let mut network = self.network.borrow_mut();
        let Some(mut greeting) = self.greeting.take() else { return network.write(self.socket, bytes) };

        let following = &bytes[greeting.unsent.len() + greeting.removed_bytes..];
        let count = network.write(self.socket, &[&greeting.unsent, following].concat());
        if count >= greeting.unsent.len() {
            return count + greeting.removed_bytes;
        }
        greeting.unsent.drain(..count);
        self.greeting = Some(greeting);
        count
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.network.borrow_mut().close(self.socket);
    }
}

impl socket::Socket for Connection {
    fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        let mut network = self.network.borrow_mut();
        network.register(self.socket, source);
        if matches!(source, Source::PeerLink(_)) {
            network.set_silence_timeout(self.socket, silence_ms);
        }
        Ok(())
    }

    fn expect_reader(&self, silence_ms: u64) -> io::Result<()> {
        self.network.borrow_mut().set_silence_timeout(self.socket, silence_ms);
        Ok(())
    }

    fn remote_ip(&self) -> IpAddr {
        client_address(self.network.borrow().host_of(self.socket ^ 1))
    }

    fn is_connected(&self) -> io::Result<bool> {
        match self.network.borrow().status(self.socket) {
            Status::Connecting => Ok(false),
            Status::Open => Ok(true),
            Status::Refused => Err(ErrorKind::ConnectionRefused.into()),
            Status::Silent => Err(ErrorKind::TimedOut.into()),
            Status::Broken | Status::Closed | Status::Forgotten => Err(ErrorKind::ConnectionReset.into()),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let status = self.network.borrow().status(self.socket);
        match status {
            Status::Open => match self.send(bytes) {
                0 => Err(ErrorKind::WouldBlock.into()),
                count => Ok(count),
            },
            Status::Connecting => Err(ErrorKind::WouldBlock.into()),
            _ => Err(ErrorKind::BrokenPipe.into()),
        }
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        self.network.borrow_mut().shut_write(self.socket);
        Ok(())
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut network = self.network.borrow_mut();
        match network.read_some(self.socket, buffer) {
            0 => match network.read(self.socket, &mut Vec::new()) {
                ReadEnd::Empty => Err(ErrorKind::WouldBlock.into()),
                ReadEnd::Ended => Ok(0),
                ReadEnd::Refused => Err(ErrorKind::ConnectionRefused.into()),
                ReadEnd::Broken => Err(ErrorKind::ConnectionReset.into()),
                ReadEnd::Silent => Err(ErrorKind::TimedOut.into()),
            },
            count => Ok(count),
        }
    }
}

/// What an event says about a socket in this state.
pub(crate) fn readiness(status: Status, has_input: bool, is_ended: bool) -> Readiness {
    let is_over = !matches!(status, Status::Open | Status::Connecting);
    Readiness {
        is_readable: has_input || is_ended || is_over,
        is_writable: status == Status::Open,
        is_read_closed: is_ended,
        is_over,
    }
}
