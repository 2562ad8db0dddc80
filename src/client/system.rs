//! The `Host` implementation for the real machine. No other file of the client calls the operating system.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, process, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Resource, geteuid, getrlimit};
use rustix::time::Timespec;

use crate::client::host::{BootTime, ConnectStage, Host, NodeIdentity, Socket};
use crate::common::config::host_name;
use crate::common::secrets::AccessFile;
#[cfg(feature = "tls")]
use crate::common::secrets::tls::{self, ClientStream};
use crate::common::util::cache_folder::cache_folder;
use crate::common::util::entropy::entropy;
use crate::common::util::files::{create_private, read_small};
use crate::common::util::lookup::socket_addresses;
use crate::common::util::socket_error::connection_error_or;
use crate::common::util::uptime::uptime;

/// How long the result of a name lookup that finished after its caller's timeout stays usable for the next call.
const LOOKUP_FRESH_FOR: Duration = Duration::from_secs(2);
/// Open files that a command needs besides its connections.
const OTHER_FILES_MAX: u64 = 16;

/// The state of the name lookups for one host name and port.
#[derive(Debug, Default)]
struct Lookup {
    is_running: bool,
    /// The finish time and result of a lookup that no call has used yet.
    unused: Option<(Duration, io::Result<()>)>,
    /// The addresses from the last successful lookup.
    addresses: Option<Vec<SocketAddr>>,
}

/// The name lookups of a `System`. Each runs in a thread, because the C library's resolver takes no timeout.
#[derive(Debug, Default)]
struct Lookups {
    by_name: Mutex<BTreeMap<(String, u16), Lookup>>,
    finished: Condvar,
}

impl Lookups {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, u16), Lookup>> {
        self.by_name.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, name: String, port: u16) {
        let found = socket_addresses(&name, port);
        let mut by_name = self.lock();
        let lookup = by_name.entry((name, port)).or_default();
        let result = found.map(|addresses| lookup.addresses = Some(addresses));
        lookup.unused = Some((uptime(), result));
        lookup.is_running = false;
        self.finished.notify_all();
    }
}

/// The `Host` that uses the real operating system.
#[derive(Debug, Default)]
pub struct System {
    lookups: Arc<Lookups>,
}

impl Host for System {
    fn now(&self) -> BootTime {
        BootTime(uptime())
    }

    fn unix_millis(&self) -> Option<u64> {
        jiff::Timestamp::now().as_millisecond().try_into().ok()
    }

    fn random(&self) -> u128 {
        entropy()
    }

    /// Idle connections stay open, so all must fit within `ulimit -n`.
    fn connections_max(&self) -> usize {
        let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        usize::try_from(files_max.saturating_sub(OTHER_FILES_MAX)).unwrap_or(usize::MAX).max(1)
    }

    fn name(&self) -> String {
        // Reports, marks and lock values must agree on the name, even if the host is renamed meanwhile.
        static NAME: LazyLock<String> = LazyLock::new(host_name);
        NAME.clone()
    }

    fn process_id(&self) -> u32 {
        process::id()
    }

    fn look_up(&self, name: &str, port: u16, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }

        self.await_lookup(name, port, timeout);
        let mut by_name = self.lookups.lock();
        let lookup = by_name.entry((name.to_owned(), port)).or_default();
        match (lookup.unused.take(), &lookup.addresses) {
            (_, Some(addresses)) => Ok(addresses.clone()),
            (Some((_, Err(error))), None) => Err(error),
            _ => Err(io::Error::new(ErrorKind::TimedOut, "the lookup of the host name timed out")),
        }
    }

    fn await_lookup(&self, name: &str, port: u16, timeout: Duration) -> bool {
        if name.parse::<IpAddr>().is_ok() {
            return true;
        }

        let key = (name.to_owned(), port);
        let mut by_name = self.lookups.lock();
        let lookup = by_name.entry(key.clone()).or_default();
        let is_fresh = lookup.unused.as_ref().is_some_and(|(at, _)| uptime() < *at + LOOKUP_FRESH_FOR);
        if !lookup.is_running && !is_fresh {
            let lookups = Arc::clone(&self.lookups);
            let name = name.to_owned();
            let spawned = thread::Builder::new().spawn(move || lookups.run(name, port));
            lookup.is_running = spawned.is_ok();
            lookup.unused = spawned.err().map(|error| (uptime(), Err(error)));
        }
        let waited =
            self.lookups.finished.wait_timeout_while(by_name, timeout, |by_name| by_name[&key].is_running);
        waited.is_ok_and(|(_, wait)| !wait.timed_out())
    }

    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        match identity {
            None => Ok(SystemSocket::connecting(Stream::Plain(dial_tcp(address)?))),
            #[cfg(feature = "tls")]
            Some(identity) => self.dial_with_names(address, identity, &[]),
            #[cfg(not(feature = "tls"))]
            Some(_) => Err(io::Error::new(ErrorKind::Unsupported, "keva was built without TLS")),
        }
    }

    #[cfg(feature = "tls")]
    fn dial_with_names(
        &self,
        address: SocketAddr,
        identity: NodeIdentity<'_>,
        other_names: &[String],
    ) -> io::Result<Box<dyn Socket>> {
        let stream = tls::client_stream(dial_tcp(address)?, identity.name, other_names, identity.pins)?;
        Ok(SystemSocket::connecting(Stream::Encrypted(Box::new(stream), identity.pins.to_vec())))
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        let mut sources = Vec::new();
        for &socket in sockets {
            let socket: &dyn Any = socket;
            let socket: &SystemSocket = socket.downcast_ref().expect("this host has opened it");
            let event = if socket.is_accepted { PollFlags::IN } else { PollFlags::OUT };
            sources.push(PollFd::new(socket.tcp(), event));
        }
        let timeout = Timespec::try_from(timeout).expect("the wait is short");
        // Errors such as an interruption are ignored, because the caller waits in a loop.
        let _ = poll(&mut sources, Some(&timeout));
    }

    fn sleep(&self, time: Duration) {
        thread::sleep(time);
    }

    fn read_access_file(&self, path: &Path) -> Option<AccessFile> {
        AccessFile::read(path).ok()
    }

    fn read_cache(&self, name: &str) -> Option<String> {
        let path = cache_folder()?.join(name);
        // Opening a pipe would block.
        if !path.is_file() {
            return None;
        }
        String::from_utf8(read_small(&path).ok()?).ok()
    }

    fn write_cache(&self, name: &str, text: &str) {
        if let Some(folder) = cache_folder() {
            // A full or read-only disk must not disturb the command.
            let _ = write_cache_file(&folder, name, text);
        }
    }
}

/// Begins to connect, and does not wait.
fn dial_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let tcp = TcpStream::from(mio::net::TcpStream::connect(address)?);
    tcp.set_nodelay(true).map_err(|error| connection_error_or(&tcp, error))?;
    Ok(tcp)
}

/// Replaces a cache file atomically. The file is not synced, because that could delay the renewal of a lock.
fn write_cache_file(folder: &Path, name: &str, text: &str) -> io::Result<()> {
    // Under sudo, the home directory may belong to another user, who could not replace root's files later.
    let nearest = folder.ancestors().find_map(|path| path.metadata().ok());
    if geteuid().is_root() && nearest.is_some_and(|metadata| metadata.uid() != 0) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;

    let temporary = folder.join(format!("{name}.{:x}", entropy()));
    let mut file = create_private(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| fs::rename(&temporary, folder.join(name)));
    if written.is_err() {
        fs::remove_file(&temporary)?;
    }
    written
}

/// A TCP connection, with or without TLS.
#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Encrypted(Box<ClientStream>, Vec<crate::common::secrets::Pin>),
}

/// A real socket. It remembers its current options, so that only changing one costs a system call.
#[derive(Debug)]
struct SystemSocket {
    stream: Stream,
    /// The TCP handshake is complete.
    is_accepted: bool,
    is_nonblocking: bool,
    timeout: Option<Duration>,
}

impl SystemSocket {
    fn connecting(stream: Stream) -> Box<dyn Socket> {
        Box::new(SystemSocket { stream, is_accepted: false, is_nonblocking: true, timeout: None })
    }

    fn tcp(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(tcp) => tcp,
            #[cfg(feature = "tls")]
            Stream::Encrypted(stream, _) => &stream.sock,
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.stream {
            Stream::Plain(tcp) => tcp,
            #[cfg(feature = "tls")]
            Stream::Encrypted(stream, _) => stream,
        }
    }
}

impl Socket for SystemSocket {
    fn advance_connect(&mut self) -> io::Result<ConnectStage> {
        if !self.is_accepted {
            if let Some(error) = self.tcp().take_error()? {
                return Err(error);
            }
            if self.tcp().peer_addr().is_err() {
                return Ok(ConnectStage::Tcp);
            }
            self.is_accepted = true;
        }
        #[cfg(feature = "tls")]
        if let Stream::Encrypted(stream, pins) = &mut self.stream {
            match tls::advance_handshake(stream, pins) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(ConnectStage::Tls),
                result => result?,
            }
        }
        Ok(ConnectStage::Connected)
    }

    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        if self.is_nonblocking != timeout.is_zero() {
            self.tcp().set_nonblocking(timeout.is_zero())?;
            self.is_nonblocking = timeout.is_zero();
        }
        if !timeout.is_zero() && self.timeout != Some(timeout) {
            self.tcp().set_read_timeout(Some(timeout))?;
            self.tcp().set_write_timeout(Some(timeout))?;
            self.timeout = Some(timeout);
        }
        Ok(())
    }
}

impl Read for SystemSocket {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match &mut self.stream {
            Stream::Plain(tcp) => tcp.read(out),
            #[cfg(feature = "tls")]
            Stream::Encrypted(stream, _) => stream.read(out),
        }
    }
}

impl Write for SystemSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}
