//! One socket to or from a peer, with its buffers.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

use crate::common::limits::{GREETING_TIMEOUT_MS, PEER_SETTLED_MS, PEER_SILENCE_MS_MAX};
use crate::common::secrets::{Keyring, Secret};
use crate::common::util::time::Millis;
use crate::node::metrics::Traffic;
use crate::node::net::buffer::Buffer;
use crate::node::net::socket::Socket;
use crate::node::net::source::Source;
use crate::node::peer::frame::FrameError;
use crate::node::peer::greeting::{Greeting, GreetingError, Hello};
use crate::node::peer::seal::{Seal, SealError};
use crate::node::peer::send_queue::SendQueue;
use crate::node::raft::message::Report;
use crate::node::raft::types::{NodeId, ProcessId};

/// Milliseconds within which the TCP connection to a peer must be established. The kernel resends SYN after
/// 1, 2, 4 and more seconds, so dialling again is faster.
pub const CONNECT_TIMEOUT_MS: u64 = 1_000;
/// The TCP keepalive timeout of outgoing links, in milliseconds, in place of [`PEER_SILENCE_MS_MAX`]. It is long so
/// that probes are rare: these links also have a short timeout for acknowledgements, so one lost probe would close
/// them.
pub(crate) const PEER_IDLE_MS_MAX: u64 = 3_600_000;

/// Which side opened a link. Messages travel only from the side that dialled to the side that accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    /// This node dialled that peer.
    Outgoing(NodeId),
    /// This node dialled only to learn whether a process still answers: see `succession.rs`.
    Probe,
    /// Another node, or an unknown program, dialled this node.
    Incoming,
}

/// The progress of a link's handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LinkStage {
    /// The TCP connection is being established.
    Connecting,
    /// Waiting for the other side's greeting.
    Greeting,
    /// The greetings with this process of this peer are complete.
    Up(NodeId, ProcessId),
}

/// Why a link ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The other side closed it.
    #[error("the other side closed the link")]
    Closed,
    /// The operating system reports an error.
    #[error(transparent)]
    Io(io::Error),
    /// The peer's host, or the network to it, is down.
    #[error("it does not answer")]
    Silent,
    /// The other side does not speak this protocol.
    #[error(transparent)]
    Greeting(#[from] GreetingError),
    /// The other side sent an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The other side refused this node, for this reason.
    #[error("refused by the other side: {0}")]
    Refused(String),
    /// The received data failed authentication.
    #[error("received data was not encrypted with this cluster's secret, or was changed in transit")]
    Seal,
    /// This node refused the other side, for this reason.
    #[error("{0}")]
    RefusedHere(String),
    /// The connection was established, but no greeting arrived in time.
    #[error("no greeting arrived in time; check that the port is the node's keva_port, not its user_port")]
    Timeout,
    /// The peer reads more slowly than this node sends.
    #[error("the send buffer is full: the other side reads too slowly")]
    Overflow,
    /// This node closed the link because it is out of date, for example after a newer link or a restart of
    /// the peer.
    #[error("it was replaced by a newer link or process")]
    Replaced,
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        if error.kind() == ErrorKind::TimedOut { LinkError::Silent } else { LinkError::Io(error) }
    }
}

impl LinkError {
    /// Whether the host answered that no process listens on the port.
    pub(super) fn is_port_closed(&self) -> bool {
        matches!(self, LinkError::Io(error) if error.kind() == ErrorKind::ConnectionRefused)
    }

    /// Whether a quick retry is pointless, because the operator probably has to change a setting first.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, LinkError::Refused(_) | LinkError::RefusedHere(_) | LinkError::Greeting(_))
    }
}

/// A socket to or from a peer.
pub(super) struct Link {
    pub(super) socket: Box<dyn Socket>,
    pub(super) remote: SocketAddr,
    pub(super) direction: Direction,
    pub(super) stage: LinkStage,
    /// When the handshake times out.
    pub(super) greeting_deadline: Millis,
    /// The other side's greeting, while a probe checks whether its sender is a clone.
    pub(super) held: Option<Box<Hello>>,
    /// Where the other side listens, as far as its greeting shows that.
    pub(super) listener: SocketAddr,
    /// When the greetings were complete.
    up_since: Option<Millis>,
    /// Received plaintext: greetings, then frames.
    pub(super) input: Buffer,
    /// When the incomplete frame in `input` began to arrive, or when its progress was last reported to the replica.
    pub(super) unreported_since: Option<Millis>,
    /// The state of the link's encryption. An encrypted link is called *sealed*.
    seal: Seal,
    /// Plaintext that waits to be sent.
    pub(super) output: SendQueue,
    /// The nodes' status reports that were last sent or received on this link.
    pub(super) reports: Vec<Report>,
    /// Encrypted bytes that are ready for the socket. Unused on a plaintext link.
    wire: Buffer,
    /// The socket may have more to read. Events are edge-triggered, so this is reported only once.
    pub(super) is_readable: bool,
    /// The socket may accept more bytes.
    is_writable: bool,
    /// Byte counters, shared by all links.
    traffic: Rc<Traffic>,
}

impl Link {
    pub(super) fn new(
        socket: Box<dyn Socket>,
        remote: SocketAddr,
        direction: Direction,
        greeting_deadline: Millis,
        traffic: Rc<Traffic>,
    ) -> Link {
        let is_connected = direction == Direction::Incoming;
        Link {
            socket,
            remote,
            direction,
            stage: if is_connected { LinkStage::Greeting } else { LinkStage::Connecting },
            greeting_deadline,
            held: None,
            listener: remote,
            up_since: None,
            input: Buffer::new(),
            unreported_since: None,
            seal: Seal::None,
            output: SendQueue::default(),
            reports: Vec::new(),
            wire: Buffer::new(),
            is_readable: false,
            is_writable: is_connected,
            traffic,
        }
    }

    /// Whether the greetings are complete.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.stage, LinkStage::Up(..))
    }

    /// When the current stage times out, and with which error.
    pub(super) fn deadline(&self) -> Option<(Millis, LinkError)> {
        match self.stage {
            LinkStage::Connecting => {
                let connect_by = self.greeting_deadline.0 - (GREETING_TIMEOUT_MS - CONNECT_TIMEOUT_MS);
                Some((Millis(connect_by), LinkError::Silent))
            }
            LinkStage::Greeting => Some((self.greeting_deadline, LinkError::Timeout)),
            LinkStage::Up(..) => None,
        }
    }

    /// Whether the link has been up for long enough that its end counts as an outage, not as a failed
    /// attempt.
    pub(super) fn is_stable(&self, now: Millis) -> bool {
        self.up_since.is_some_and(|since| now - since >= PEER_SETTLED_MS)
    }

    /// Registers the socket with the poll, and sets the timeouts that detect a vanished host. An outgoing
    /// link fails when sent data is not acknowledged for `silence_ms`. An incoming link relies on TCP
    /// keepalive.
    pub(super) fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        match self.direction {
            Direction::Incoming => self.socket.register(source, PEER_SILENCE_MS_MAX),
            Direction::Outgoing(_) | Direction::Probe => {
                self.socket.register(source, PEER_IDLE_MS_MAX)?;
                self.socket.expect_reader(silence_ms)
            }
        }
    }

    /// Handles a socket that is writable or has failed. Completes a pending connect, then sends the queued bytes.
    pub(super) fn handle_writable(&mut self) -> Result<(), LinkError> {
        if self.stage == LinkStage::Connecting {
            if !self.socket.is_connected()? {
                return Ok(());
            }
            self.stage = LinkStage::Greeting;
        }
        self.is_writable = true;
        self.flush()
    }

    /// Reads up to about `budget` bytes, and returns whether there may be more. After an error the link
    /// cannot be used, but the bytes read before it are still in `input`.
    pub(super) fn read(&mut self, scratch: &mut [u8], budget: usize) -> Result<bool, LinkError> {
        let mut total = 0;
        while total < budget {
            match self.socket.read(scratch) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(count) => {
                    self.traffic.received.update(|bytes| bytes + count as u64);
                    self.push(&scratch[..count])?;
                    total += count;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_readable = false;
                    return Ok(false);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    fn push(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let Link { seal, input, .. } = self;
        match seal {
            Seal::Established(channel) => {
                channel.open(bytes, |plain| input.extend(plain)).map_err(|_| LinkError::Seal)
            }
            Seal::None | Seal::Opening(_) => {
                input.extend(bytes);
                Ok(())
            }
        }
    }

    /// Whether the link is encrypted and authenticated.
    pub(super) fn is_sealed(&self) -> bool {
        matches!(self.seal, Seal::Established(_))
    }

    /// On the dialling side: queues the opening, which is the first message of the encryption handshake.
    pub(super) fn begin_seal(&mut self, secret: &Secret) {
        let (seal, opening) = Seal::open(secret);
        self.seal = seal;
        Greeting::Opening(opening).encode(self.output.tail());
    }

    /// On the accepting side: checks the first message of the encryption handshake, and queues the answer.
    pub(super) fn accept_seal(&mut self, secrets: &Keyring, opening: &[u8]) -> Result<(), SealError> {
        let (seal, answer) = Seal::accept(secrets, opening)?;
        Greeting::Answer(answer).encode(self.wire.tail());
        self.start_encryption(seal)
    }

    /// On the dialling side: checks the answer in the encryption handshake, and turns encryption on.
    pub(super) fn finish_seal(&mut self, answer: &[u8]) -> Result<(), SealError> {
        let opening = std::mem::take(&mut self.seal);
        let seal = opening.finish(answer)?;
        self.start_encryption(seal)
    }

    /// Turns encryption on. Bytes that were received but not yet consumed are ciphertext too.
    fn start_encryption(&mut self, seal: Seal) -> Result<(), SealError> {
        self.seal = seal;
        let received = std::mem::take(&mut self.input);
        self.push(received.as_slice()).map_err(|_| SealError::Broken)
    }

    /// Marks the link as up. Any bytes after the accepted greeting are the first frames.
    pub(super) fn handle_greeted(&mut self, now: Millis, peer: NodeId, process_id: ProcessId) {
        self.up_since = Some(now);
        self.stage = LinkStage::Up(peer, process_id);
    }

    /// Whether bytes wait to be sent.
    pub(super) fn has_output(&self) -> bool {
        !self.output.is_empty() || !self.wire.is_empty()
    }

    /// Writes queued bytes until the socket is full.
    pub(super) fn flush(&mut self) -> Result<(), LinkError> {
        while self.is_writable {
            if let Seal::Established(channel) = &mut self.seal
                && self.wire.is_empty()
                && !self.output.front().is_empty()
            {
                channel.seal(self.output.front(), &mut self.wire);
            }

            let out = if self.is_sealed() { &mut self.wire } else { self.output.front() };
            if out.is_empty() {
                break;
            }

            match self.socket.write(out.as_slice()) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(count) => {
                    self.traffic.sent.update(|bytes| bytes + count as u64);
                    out.consume(count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::node::net::socket::{Network, Tcp};

    /// The error for a link that times out mentions `keva_port` only if the host has accepted the TCP connection.
    #[test]
    fn a_dead_host_and_a_wrong_port_give_different_errors() {
        let poll = mio::Poll::new().expect("a poll");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let remote = listener.local_addr().expect("it listens");
        let registry = poll.registry().try_clone().expect("another handle");
        let socket = Tcp(Rc::new(registry)).connect(remote).expect("the connect starts");
        let greeting_deadline = Millis(GREETING_TIMEOUT_MS);
        let mut link =
            Link::new(socket, remote, Direction::Outgoing(NodeId(2)), greeting_deadline, Rc::default());

        let end = |link: &Link| link.deadline().map(|(at, error)| (at.0, error.to_string()));
        assert_eq!(end(&link), Some((CONNECT_TIMEOUT_MS, "it does not answer".into())));
        link.stage = LinkStage::Greeting;
        let (at, text) = end(&link).expect("the greeting has a deadline");
        assert_eq!(at, GREETING_TIMEOUT_MS);
        assert!(text.contains("keva_port"), "{text}");
    }
}
