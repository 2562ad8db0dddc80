//! One socket to or from a peer, with its buffers.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

use crate::limits::{
    CONNECT_TIMEOUT_MS, GREETING_TIMEOUT_MS, PEER_IDLE_MS_MAX, PEER_SETTLED_MS, PEER_SILENCE_MS_MAX,
};
use crate::metrics::Traffic;
use crate::net::buffer::Buffer;
use crate::net::socket::Socket;
use crate::net::source::Source;
use crate::peer::frame::FrameError;
use crate::peer::greeting::{Greeting, GreetingError};
use crate::peer::seal::{Seal, SealError};
use crate::raft::types::{NodeId, ProcessId};
use crate::secrets::{Keyring, Secret};
use crate::util::time::Millis;

/// Which side began a link. Messages travel from the side that dialled to the side that accepted, never back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    /// This node dialled that peer.
    Outgoing(NodeId),
    /// Somebody dialled this node.
    Incoming,
}

/// How far a link is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LinkStage {
    /// The system is still establishing the connection.
    Connecting,
    /// The other side's greeting is awaited.
    Greeting,
    /// Greeted by this peer's process.
    Up(NodeId, ProcessId),
}

/// Why a link ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The other side closed it.
    #[error("the other side closed the link")]
    Closed,
    /// The system reports an error.
    #[error(transparent)]
    Io(io::Error),
    /// Its host is gone, or the network between the two.
    #[error("it does not answer")]
    Silent,
    /// The other side does not speak this protocol.
    #[error(transparent)]
    Greeting(#[from] GreetingError),
    /// The other side sends nonsense.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The other side does not want this node, for the reason it gives.
    #[error("refused by the other side: {0}")]
    Refused(String),
    /// What came was not sealed by who has the other end.
    #[error("what came was not sealed with this cluster's secret, or changed on the way")]
    Seal,
    /// This node does not want the other side.
    #[error("{0}")]
    Unwanted(String),
    /// It took the connection, and its greeting did not come in time.
    #[error("no greeting in time; nodes answer at their keva_port, not at their user_port")]
    Timeout,
    /// The peer takes messages more slowly than they come.
    #[error("too much waits to be sent")]
    Overflow,
    /// The peer has begun a newer link, or a later process of it has.
    #[error("a newer link or process has taken its place")]
    Replaced,
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        if error.kind() == ErrorKind::TimedOut { LinkError::Silent } else { LinkError::Io(error) }
    }
}

impl LinkError {
    /// Trying again soon is pointless: somebody has to change a configuration first.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, LinkError::Refused(_) | LinkError::Unwanted(_) | LinkError::Greeting(_))
    }
}

/// A socket to or from a peer.
pub(super) struct Link {
    pub(super) socket: Box<dyn Socket>,
    pub(super) remote: SocketAddr,
    pub(super) direction: Direction,
    pub(super) stage: LinkStage,
    /// When the greeting must be there.
    pub(super) greeting_deadline: Millis,
    /// When it was greeted.
    up_since: Option<Millis>,
    /// What was received: greetings, and then frames.
    pub(super) input: Buffer,
    seal: Seal,
    /// What waits for the socket.
    pub(super) output: Buffer,
    /// The front of it as it leaves on a sealed link.
    wire: Buffer,
    /// The socket may have more to read: edge-triggered events are told only once.
    pub(super) is_readable: bool,
    /// The socket may take more.
    is_writable: bool,
    /// Of all links.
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
            up_since: None,
            input: Buffer::new(),
            seal: Seal::None,
            output: Buffer::new(),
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

    /// When it is given up unless it gets further, and why.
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

    /// Whether the link has stood for so long that its end is an event and no symptom.
    pub(super) fn is_stable(&self, now: Millis) -> bool {
        self.up_since.is_some_and(|since| now - since >= PEER_SETTLED_MS)
    }

    /// Begins to report the socket's events. A host that vanished without a word is noticed: on a link that this node sends on
    /// when nothing is acknowledged for `silence_ms`, on one that it reads when the system asks after a while.
    pub(super) fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        match self.direction {
            Direction::Incoming => self.socket.register(source, PEER_SILENCE_MS_MAX),
            Direction::Outgoing(_) => {
                self.socket.register(source, PEER_IDLE_MS_MAX)?;
                self.socket.expect_reader(silence_ms)
            }
        }
    }

    /// The socket can be written, or is over: a connection that was being established stands, or never will. Sends what
    /// waits.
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

    /// Reads up to about `budget` bytes, and says whether there may be more. An error: the link is over, behind what was read.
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
            Seal::Closed(channel) => {
                channel.open(bytes, |plain| input.extend(plain)).map_err(|_| LinkError::Seal)
            }
            Seal::None | Seal::Opening(_) => {
                input.extend(bytes);
                Ok(())
            }
        }
    }

    /// Whether only the two nodes can read and write what is said here.
    pub(super) fn is_sealed(&self) -> bool {
        matches!(self.seal, Seal::Closed(_))
    }

    /// This side has dialled: says that everything else is to be sealed.
    pub(super) fn begin_seal(&mut self, secret: &Secret) {
        let (seal, opening) = Seal::open(secret);
        self.seal = seal;
        Greeting::Opening(opening).encode(self.output.tail());
    }

    /// The other side has dialled, and opens like this.
    pub(super) fn accept_seal(&mut self, secrets: &Keyring, opening: &[u8]) -> Result<(), SealError> {
        let (seal, answer) = Seal::accept(secrets, opening)?;
        Greeting::Answer(answer).encode(self.wire.tail());
        self.close_seal(seal)
    }

    /// The other side has answered the opening.
    pub(super) fn finish_seal(&mut self, answer: &[u8]) -> Result<(), SealError> {
        let seal = std::mem::take(&mut self.seal).finish(answer)?;
        self.close_seal(seal)
    }

    /// Everything is sealed from here on, also what was received already.
    fn close_seal(&mut self, seal: Seal) -> Result<(), SealError> {
        self.seal = seal;
        let received = std::mem::take(&mut self.input);
        self.push(received.as_slice()).map_err(|_| SealError::Broken)
    }

    /// The greeting was accepted. Bytes behind it are the first frames.
    pub(super) fn handle_greeted(&mut self, now: Millis, peer: NodeId, process_id: ProcessId) {
        self.up_since = Some(now);
        self.stage = LinkStage::Up(peer, process_id);
    }

    /// Gives the socket what it takes.
    pub(super) fn flush(&mut self) -> Result<(), LinkError> {
        while self.is_writable {
            let out = match &mut self.seal {
                Seal::Closed(channel) => {
                    if self.wire.is_empty() && !self.output.is_empty() {
                        channel.seal(&mut self.output, &mut self.wire);
                    }
                    &mut self.wire
                }
                Seal::None | Seal::Opening(_) => &mut self.output,
            };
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
    use crate::net::socket::{Network, Tcp};

    /// The advice about ports is for hosts that took the connection.
    #[test]
    fn a_dead_host_is_told_from_a_wrong_port() {
        let poll = mio::Poll::new().expect("the system has polls");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let remote = listener.local_addr().expect("it listens");
        let registry = poll.registry().try_clone().expect("another handle");
        let socket = Tcp(Rc::new(registry)).connect(remote).expect("it begins");
        let greeting_deadline = Millis(GREETING_TIMEOUT_MS);
        let mut link =
            Link::new(socket, remote, Direction::Outgoing(NodeId(2)), greeting_deadline, Rc::default());
        let end = |link: &Link| link.deadline().map(|(at, error)| (at.0, error.to_string()));
        assert_eq!(end(&link), Some((CONNECT_TIMEOUT_MS, "it does not answer".into())));
        link.stage = LinkStage::Greeting;
        assert!(end(&link).is_some_and(|(at, text)| at == GREETING_TIMEOUT_MS && text.contains("keva_port")));
    }
}
