//! The socket traits, and their implementation over TCP.
//!
//! The tables of clients and peers use only the traits [`Network`] and [`Socket`]. A real node runs them over
//! [`Tcp`]. The simulator runs the same tables over an in-memory network, where it can inject any fault.

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use rustix::net::sockopt;

use crate::common::os::sockets::limit_unacknowledged_time;
use crate::common::util::socket_error::connection_error_or;
use crate::node::net::source::Source;

/// The silence timeout divided by this number is the interval between TCP keepalive probes. The first probe is sent
/// after half of the timeout.
const PROBES: u32 = 10;

/// Opens connections to other hosts.
pub trait Network: Debug {
    /// Starts to connect. Register the socket, and check [`Socket::is_connected`] after its next event.
    ///
    /// # Errors
    /// If the attempt fails immediately.
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn Socket>>;
}

/// One non-blocking connection. An operation that cannot proceed returns [`io::ErrorKind::WouldBlock`], and
/// an event follows when it can. Dropping the socket closes it.
pub trait Socket: Read + Debug {
    /// Registers the socket for edge-triggered events from `source`, and turns off Nagle's algorithm.
    /// Keepalive probes fail the connection if the other host does not answer for `silence_ms`.
    ///
    /// # Errors
    /// If a system call fails.
    fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()>;

    /// Makes the connection fail if the other side accepts no sent data for `silence_ms`, whether its host is gone or
    /// it only stopped reading.
    ///
    /// # Errors
    /// If the system call fails.
    fn expect_reader(&self, silence_ms: u64) -> io::Result<()>;

    /// Whether the connection is established. Always true for an accepted connection.
    ///
    /// # Errors
    /// If the connection attempt has failed.
    fn is_connected(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Whether the traffic is safe from eavesdropping: it is encrypted, or stays on this host.
    fn is_private(&self) -> bool {
        true
    }

    /// The IP address of the other side. A socket that uses no real network reports this host.
    fn remote_ip(&self) -> IpAddr {
        Ipv4Addr::LOCALHOST.into()
    }

    /// Whether the other side has begun a TLS session.
    fn is_tls(&self) -> bool {
        false
    }

    /// Handles a poll event, which invalidates any cached readiness.
    fn handle_event(&mut self, _readiness: Readiness) {}

    /// The extra work (such as a TLS handshake) that reads have caused since the last call, as an equivalent
    /// number of bytes.
    fn take_effort(&mut self) -> usize {
        0
    }

    /// About how many bytes the socket holds in buffers of this process.
    fn buffered_bytes(&self) -> usize {
        0
    }

    /// Sends a prefix of `bytes`, and returns its length.
    ///
    /// # Errors
    /// If the connection has ended, or the write would block.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize>;

    /// Shuts down the writing half. Reading continues.
    ///
    /// # Errors
    /// If the connection has ended.
    fn shut_down_write(&mut self) -> io::Result<()>;
}

/// What an event says about a socket.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Readiness {
    /// There may be something to read.
    pub is_readable: bool,
    /// The socket may accept more bytes.
    pub is_writable: bool,
    /// The other side has closed its writing half. Earlier data can still be read.
    pub is_read_closed: bool,
    /// The connection has failed, or is closed in both directions.
    pub is_over: bool,
}

impl From<&Event> for Readiness {
    fn from(event: &Event) -> Readiness {
        Readiness {
            is_readable: event.is_readable(),
            is_writable: event.is_writable(),
            is_read_closed: event.is_read_closed(),
            is_over: event.is_error() || event.is_write_closed(),
        }
    }
}

/// The operating system's network. Its events come from the poll that owns the registry.
#[derive(Clone, Debug)]
pub struct Tcp(pub Rc<Registry>);

impl Tcp {
    /// Wraps a TCP stream.
    #[must_use]
    pub fn socket(&self, stream: TcpStream) -> Box<dyn Socket> {
        Box::new(self.tcp_socket(stream))
    }

    fn tcp_socket(&self, stream: TcpStream) -> TcpSocket {
        let remote = canonical_ip(stream.peer_addr());
        let is_loopback = remote.is_some_and(|ip| ip.is_loopback());
        let is_local = is_loopback || remote == canonical_ip(stream.local_addr());
        // The address is unknown if the connection is reset already, or not established yet.
        let remote_ip = remote.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        TcpSocket {
            stream,
            registry: Rc::clone(&self.0),
            remote_ip,
            is_local,
            is_drained: false,
            is_ending: false,
        }
    }
}

/// The IP address of one end of a connection, if it is known.
fn canonical_ip(end: io::Result<SocketAddr>) -> Option<IpAddr> {
    Some(end.ok()?.ip().to_canonical())
}

impl Network for Tcp {
    fn connect(&self, remote: SocketAddr) -> io::Result<Box<dyn Socket>> {
        let stream = TcpStream::connect(remote)?;
        Ok(self.socket(stream))
    }
}

#[derive(Debug)]
struct TcpSocket {
    stream: TcpStream,
    registry: Rc<Registry>,
    remote_ip: IpAddr,
    /// The other end is on this host.
    is_local: bool,
    /// The last read did not fill its buffer, so the socket is empty and an event will announce more data
    /// (epoll(7), questions 9 and 12). Without this flag, half of all reads would return nothing.
    is_drained: bool,
    is_ending: bool,
}

impl TcpSocket {
    fn set_options(&self, silence_ms: u64) -> io::Result<()> {
        self.stream.set_nodelay(true)?;

        let silence = Duration::from_millis(silence_ms);
        sockopt::set_socket_keepalive(&self.stream, true)?;
        sockopt::set_tcp_keepidle(&self.stream, silence / 2)?;
        sockopt::set_tcp_keepintvl(&self.stream, silence / PROBES)?;
        sockopt::set_tcp_keepcnt(&self.stream, PROBES / 2)?;
        Ok(())
    }
}

impl Socket for TcpSocket {
    fn register(&mut self, source: Source, silence_ms: u64) -> io::Result<()> {
        self.set_options(silence_ms).map_err(|error| connection_error_or(&self.stream, error))?;

        // Register both interests for the connection's whole lifetime. Events are edge-triggered, so an idle
        // connection costs nothing.
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.registry.register(&mut self.stream, Token::from(source), interest)
    }

    fn expect_reader(&self, silence_ms: u64) -> io::Result<()> {
        let timeout_ms = u32::try_from(silence_ms).unwrap_or(u32::MAX);
        limit_unacknowledged_time(&self.stream, timeout_ms)
    }

    fn is_connected(&self) -> io::Result<bool> {
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn is_private(&self) -> bool {
        self.is_local
    }

    fn remote_ip(&self) -> IpAddr {
        self.remote_ip
    }

    fn handle_event(&mut self, readiness: Readiness) {
        self.is_drained = false;
        // The end of the stream must still be read, and no further event will announce it.
        if readiness.is_read_closed || readiness.is_over {
            self.is_ending = true;
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn shut_down_write(&mut self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)
    }
}

impl Read for TcpSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let was_drained = std::mem::take(&mut self.is_drained);
        if was_drained && !self.is_ending {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let count = self.stream.read(buffer)?;
        self.is_drained = count > 0 && count < buffer.len();
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    /// A failure to set a socket option must not hide that the connection was refused. Linux accepts options on a
    /// refused connection, so the test forces the failure with a keepalive time above Linux's maximum.
    #[test]
    fn a_refused_option_does_not_hide_a_refused_connection() {
        let registry = Rc::new(mio::Poll::new().unwrap().registry().try_clone().unwrap());
        // The port of a connected client is reserved, and has no listener.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let stream = TcpStream::connect(client.local_addr().unwrap()).unwrap();
        poll(&mut [PollFd::new(&stream, PollFlags::OUT)], None).unwrap();

        let error = Tcp(registry).tcp_socket(stream).register(Source::Signals, 86_400_000).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    /// Keepalive detects a vanished host within the silence timeout, even on an idle connection.
    #[test]
    fn silent_hosts_are_noticed() {
        let registry = Rc::new(mio::Poll::new().unwrap().registry().try_clone().unwrap());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        for (silence_ms, probe_after_s) in [(30_000, 15), (100, 1), (3_600_000, 1800)] {
            let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let mut socket = Tcp(Rc::clone(&registry)).tcp_socket(TcpStream::from_std(stream));
            socket.register(Source::Signals, silence_ms).unwrap();
            assert!(sockopt::socket_keepalive(&socket.stream).unwrap());
            assert_eq!(sockopt::tcp_keepidle(&socket.stream).unwrap().as_secs(), probe_after_s);

            #[cfg(not(posix_back_end))]
            {
                assert_eq!(sockopt::tcp_user_timeout(&socket.stream).unwrap(), 0, "a reader may pause");
                socket.expect_reader(silence_ms).unwrap();
                assert_eq!(u64::from(sockopt::tcp_user_timeout(&socket.stream).unwrap()), silence_ms);
            }
        }
    }
}
