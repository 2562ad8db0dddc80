//! The client's interface to the machine that it runs on. The simulator implements it deterministically, from a seed.

use std::any::Any;
use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::ops::Add;
use std::path::Path;
use std::time::Duration;

use crate::common::secrets::{AccessFile, Pin};

/// A point in time, counted from the boot of the host. The clock keeps running while the host is suspended,
/// because locks expire meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct BootTime(pub Duration);

impl BootTime {
    /// A time that is never reached.
    pub const NEVER: BootTime = BootTime(Duration::from_secs(1 << 40));

    /// The time from `earlier` to this point, or zero.
    #[must_use]
    pub fn since(self, earlier: BootTime) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for BootTime {
    type Output = BootTime;

    fn add(self, time: Duration) -> BootTime {
        BootTime(self.0 + time)
    }
}

/// What a node must prove in the TLS handshake.
#[derive(Clone, Copy, Debug)]
pub struct NodeIdentity<'a> {
    /// The name or the address that the client has dialled.
    pub name: &'a str,
    /// The pinned public keys, of which the node must have one. If empty, a trusted CA must have certified `name`.
    pub pins: &'a [Pin],
}

/// The handshake that a new connection is in, or `Connected` once all are complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectStage {
    Tcp,
    Tls,
    Connected,
}

/// A connection. A read or a write that times out fails with `WouldBlock`. Dropping it closes it.
pub trait Socket: Read + Write + Send + Debug + Any {
    /// Advances the TCP and TLS handshakes without blocking. Fails with `InvalidData` if the node cannot prove its
    /// identity. No other method may be called before the socket is connected.
    fn advance_connect(&mut self) -> io::Result<ConnectStage>;

    /// Sets the timeout of each later read and write. Zero makes them non-blocking.
    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()>;
}

/// The machine that the client runs on: its clock, randomness, network and files. Timeouts may not count the time in
/// which the machine is suspended.
pub trait Host: Send + Sync + Debug {
    fn now(&self) -> BootTime;

    /// The wall-clock time in Unix milliseconds, for timestamps that later processes read. This clock can jump.
    fn unix_millis(&self) -> Option<u64> {
        None
    }

    /// A random number that no other call returns, on any host.
    fn random(&self) -> u128;

    fn name(&self) -> String;

    fn process_id(&self) -> u32;

    /// How many connections the process can use at once, each from a thread of its own. It is at least 1.
    fn connections_max(&self) -> usize {
        1
    }

    /// Resolves a host name, or an IP address given as text, to socket addresses.
    fn look_up(&self, name: &str, port: u16, timeout: Duration) -> io::Result<Vec<SocketAddr>>;

    /// Starts a name lookup, or joins the one in progress, and waits for it up to the timeout. Returns whether it has
    /// finished, so that [`Host::look_up`] will not block.
    fn await_lookup(&self, _name: &str, _port: u16, _timeout: Duration) -> bool {
        true
    }

    /// Begins to connect, with TLS if there is an `identity`.
    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>>;

    /// Like [`Host::dial`] with TLS. Without pins, the certificate may have one of the other names instead.
    fn dial_with_names(
        &self,
        address: SocketAddr,
        identity: NodeIdentity<'_>,
        _other_names: &[String],
    ) -> io::Result<Box<dyn Socket>> {
        self.dial(address, Some(identity))
    }

    /// Waits until one of this host's `sockets` has input, has ended, or can advance its connect. It may return early.
    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration);

    fn sleep(&self, time: Duration);

    /// Reads the access file, which has the client's credentials. `None` if the file cannot be read now.
    fn read_access_file(&self, path: &Path) -> Option<AccessFile>;

    /// What [`Host::write_cache`] has last stored under this name, in any process of the user.
    fn read_cache(&self, _name: &str) -> Option<String> {
        None
    }

    /// Stores `text` under `name` for later processes of this user. This is best effort: the text may be lost, and a
    /// host need not have a cache at all.
    fn write_cache(&self, _name: &str, _text: &str) {}
}

impl dyn Host + '_ {
    /// The time until `time`, or zero if it has passed.
    pub(crate) fn time_left(&self, time: BootTime) -> Duration {
        time.since(self.now())
    }

    pub fn has_passed(&self, time: BootTime) -> bool {
        time <= self.now()
    }

    /// Waits until a dialled socket is connected.
    pub(crate) fn finish_connect(
        &self,
        socket: Box<dyn Socket>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Socket>> {
        let mut connecting = Connecting::new(socket, timeout, self.now());
        while !connecting.advance(self.now())? {
            self.wait_for_input(&[&*connecting.socket], self.time_left(connecting.ends_at));
        }
        Ok(connecting.socket)
    }

    /// A unique name: 128 random bits in hexadecimal.
    pub(crate) fn random_name(&self) -> String {
        format!("{:032x}", self.random())
    }
}

/// A socket that is not connected yet. The TCP handshake and the TLS handshake each get the whole timeout.
#[derive(Debug)]
pub(crate) struct Connecting {
    pub(crate) socket: Box<dyn Socket>,
    pub(crate) ends_at: BootTime,
    stage: ConnectStage,
    timeout: Duration,
}

impl Connecting {
    pub(crate) fn new(socket: Box<dyn Socket>, timeout: Duration, now: BootTime) -> Connecting {
        Connecting { socket, ends_at: now + timeout, stage: ConnectStage::Tcp, timeout }
    }

    /// Advances the handshakes without blocking, and returns whether the socket is connected.
    pub(crate) fn advance(&mut self, now: BootTime) -> io::Result<bool> {
        let stage = self.socket.advance_connect()?;
        if stage != self.stage {
            self.stage = stage;
            self.ends_at = now + self.timeout;
        }
        match stage {
            ConnectStage::Connected => Ok(true),
            _ if now < self.ends_at => Ok(false),
            ConnectStage::Tcp => Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")),
            ConnectStage::Tls => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}
