//! The real host. No other file of the client calls the operating system.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{env, fs, process, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::geteuid;
use rustix::time::Timespec;

use crate::client::host::{BootTime, Host, NodeIdentity, Socket};
use crate::config::host_name;
use crate::secrets::AccessFile;
#[cfg(feature = "tls")]
use crate::secrets::tls::{self, ClientStream};
use crate::util::entropy::entropy;
use crate::util::files::{create_private, read_small};
use crate::util::lookup::socket_addresses;
use crate::util::uptime::uptime;

const CACHE_FOLDER: &str = "keva";

/// The result of the last successful lookup of each name and port.
type Lookups = BTreeMap<(String, u16), Vec<SocketAddr>>;

#[derive(Debug, Default)]
pub(crate) struct System {
    lookups: Arc<Mutex<Lookups>>,
}

impl Host for System {
    fn now(&self) -> BootTime {
        BootTime(uptime())
    }

    fn random(&self) -> u128 {
        entropy()
    }

    fn name(&self) -> String {
        host_name()
    }

    fn process_id(&self) -> u32 {
        process::id()
    }

    /// The C library has no timeout, so a thread asks it. A result that comes too late serves the next call.
    fn look_up(&self, name: &str, port: u16, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }

        let owned_name = name.to_owned();
        let lookups = Arc::clone(&self.lookups);
        let (sender, reply) = channel();
        thread::Builder::new().spawn(move || {
            let found = socket_addresses(&owned_name, port);
            if let Ok(addresses) = &found {
                let mut lookups = lookups.lock().unwrap_or_else(PoisonError::into_inner);
                lookups.insert((owned_name, port), addresses.clone());
            }
            // The caller may have stopped waiting.
            let _ = sender.send(found);
        })?;

        let error = match reply.recv_timeout(timeout) {
            Ok(Ok(addresses)) => return Ok(addresses),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(ErrorKind::TimedOut, "the lookup of the host name timed out"),
        };
        let lookups = self.lookups.lock().unwrap_or_else(PoisonError::into_inner);
        lookups.get(&(name.to_owned(), port)).cloned().ok_or(error)
    }

    fn connect(
        &self,
        address: SocketAddr,
        identity: Option<NodeIdentity<'_>>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Socket>> {
        let tcp = TcpStream::connect_timeout(&address, timeout)?;
        tcp.set_nodelay(true)?;
        let stream = match identity {
            None => Stream::Plain(tcp),
            #[cfg(feature = "tls")]
            Some(NodeIdentity { name, pins }) => {
                tcp.set_read_timeout(Some(timeout))?;
                Stream::Encrypted(Box::new(tls::connect(tcp, name, pins)?))
            }
            #[cfg(not(feature = "tls"))]
            Some(_) => return Err(io::Error::new(ErrorKind::Unsupported, "keva was built without TLS")),
        };
        Ok(Box::new(SystemSocket { stream, is_nonblocking: false, timeout: None }))
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        let mut sources = Vec::new();
        for &socket in sockets {
            let socket: &dyn Any = socket;
            let socket: &SystemSocket = socket.downcast_ref().expect("this host has opened it");
            sources.push(PollFd::new(socket.tcp(), PollFlags::IN));
        }
        let timeout = Timespec::try_from(timeout).expect("the wait is short");
        // After an error, such as an interruption, the caller comes back.
        let _ = poll(&mut sources, Some(&timeout));
    }

    fn sleep(&self, time: Duration) {
        thread::sleep(time);
    }

    fn read_access_file(&self, path: &Path) -> Option<AccessFile> {
        AccessFile::read(path).ok()
    }

    fn read_cache(&self, name: &str) -> Option<String> {
        let path = cache_home()?.join(CACHE_FOLDER).join(name);
        // Opening a pipe would block.
        if !path.is_file() {
            return None;
        }
        String::from_utf8(read_small(&path).ok()?).ok()
    }

    fn write_cache(&self, name: &str, text: &str) {
        if let Some(home) = cache_home() {
            // A full or read-only disk must not disturb the command.
            let _ = write_cache_file(&home.join(CACHE_FOLDER), name, text);
        }
    }
}

/// The user's cache directory, by the XDG Base Directory Specification.
fn cache_home() -> Option<PathBuf> {
    match env::var_os("XDG_CACHE_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => Some(path),
        _ => {
            env::home_dir().filter(|home| home.is_absolute() && home.is_dir()).map(|home| home.join(".cache"))
        }
    }
}

/// Replaces a file in one step. It is not synced, because a renewal may be waiting.
fn write_cache_file(folder: &Path, name: &str, text: &str) -> io::Result<()> {
    // Under sudo, the home may be that of a user who could not replace root's files.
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

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Encrypted(Box<ClientStream>),
}

/// A connection with its current options, so that only a change costs a system call.
#[derive(Debug)]
struct SystemSocket {
    stream: Stream,
    is_nonblocking: bool,
    timeout: Option<Duration>,
}

impl SystemSocket {
    fn tcp(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(tcp) => tcp,
            #[cfg(feature = "tls")]
            Stream::Encrypted(stream) => &stream.sock,
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.stream {
            Stream::Plain(tcp) => tcp,
            #[cfg(feature = "tls")]
            Stream::Encrypted(stream) => stream,
        }
    }
}

impl Socket for SystemSocket {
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
            Stream::Encrypted(stream) => stream.read(out),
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
