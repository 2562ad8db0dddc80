//! A listening socket.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rustix::io::{FdFlags, fcntl_setfd, ioctl_fionbio};
use rustix::net::{self, AddressFamily, SocketType, sockopt};

use crate::common::util::time::Millis;
use crate::node::net::throttle::Throttle;

/// Milliseconds for which accepting pauses when no further connection can be opened. This avoids a busy loop.
pub(crate) const ACCEPT_PAUSE_MS: u64 = 25;

/// The listen backlog: Linux's default maximum. When it is full, a new connection gets no answer, and the
/// client retries after 1, 2, 4 and more seconds.
const WAITING_CONNECTIONS_MAX: i32 = 4096;

/// A listening socket that remembers whether connections may be waiting, because edge-triggered events come
/// only once.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    local: SocketAddr,
    setting: &'static str,
    is_ready: bool,
    /// No connections are accepted before this time.
    paused_until: Millis,
    warnings: Throttle,
}

impl Listener {
    /// Listens on the first of `addresses` that this host supports. The later ones are fallbacks for hosts
    /// without IPv6. `setting` is the name of the port in the configuration.
    ///
    /// # Errors
    /// If the port is in use or not permitted, or no address works. The text says what to change.
    pub fn bind(addresses: &[IpAddr], port: u16, setting: &'static str) -> Result<Listener, String> {
        let mut problem = String::new();
        for ip in addresses {
            let address = SocketAddr::new(*ip, port);
            match Listener::bind_to(address, setting) {
                Ok(listener) => return Ok(listener),
                Err(error) => {
                    problem = explain(address, setting, &error);
                    if !is_address_unusable(&error) {
                        break;
                    }
                    log::debug!("{problem}");
                }
            }
        }
        Err(problem)
    }

    fn bind_to(address: SocketAddr, setting: &'static str) -> io::Result<Listener> {
        let socket = listen(address)?;
        let local = socket.local_addr()?;
        Ok(Listener {
            socket,
            local,
            setting,
            is_ready: false,
            paused_until: Millis(0),
            warnings: Throttle::default(),
        })
    }

    /// The address that the socket listens on.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// Registers the socket with the poll.
    ///
    /// # Errors
    /// If the system call fails.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.socket, token, Interest::READABLE)
    }

    /// Notes that the poll has reported waiting connections.
    pub fn handle_event(&mut self) {
        self.is_ready = true;
    }

    /// The next connection. Returns `None` if none is waiting (wait for a poll event) or if accepting is
    /// paused (wait for [`Listener::next_deadline`]).
    pub fn accept(&mut self, now: Millis) -> Option<(TcpStream, SocketAddr)> {
        while self.next_deadline() <= now {
            match self.socket.accept() {
                Ok(connection) => return Some(connection),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_ready = false,
                // The client gave up while it waited. Try the next connection.
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) => self.handle_accept_error(now, &error),
            }
        }
        None
    }

    /// Stops accepting for [`ACCEPT_PAUSE_MS`]. New connections wait in the backlog.
    pub fn pause(&mut self, now: Millis) {
        self.paused_until = now.after(ACCEPT_PAUSE_MS);
    }

    /// Pauses accepting after an error, and logs a warning. The process is most likely out of file descriptors or
    /// memory. No new event will come, and an immediate retry would spin.
    fn handle_accept_error(&mut self, now: Millis, error: &io::Error) {
        self.pause(now);
        if self.warnings.permits(now) {
            log::warn!(
                "cannot accept connections on {} ({}): {error}; trying again every {ACCEPT_PAUSE_MS} ms; \
                 if this continues, raise the limit of open files (ulimit -n, LimitNOFILE=)",
                self.local,
                self.setting
            );
        }
    }

    /// When [`Listener::accept`] should be called next.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        if self.is_ready { self.paused_until } else { Millis::NEVER }
    }
}

/// Explains why the node cannot listen on `address`, and what to change.
fn explain(address: SocketAddr, setting: &str, error: &io::Error) -> String {
    let advice = match error.kind() {
        ErrorKind::AddrInUse => format!(
            "another process uses this port: stop it if it is another Keva, or set a different {setting} in \
             this node's [[node]] table in keva.toml (--config-file)"
        ),
        ErrorKind::PermissionDenied => format!(
            "only root may use this port: set {setting} to 1024 or more in keva.toml, or give the program \
             the capability CAP_NET_BIND_SERVICE"
        ),
        ErrorKind::AddrNotAvailable => String::from(
            "no interface of this host has that address: set this node's bind_address in keva.toml to an \
             address of this host, or to 0.0.0.0",
        ),
        _ => format!("check {setting} and bind_address of this node in keva.toml"),
    };
    format!("cannot listen on {address} ({setting}): {error}; {advice}")
}

/// Like the standard library's `bind`, but the IPv6 wildcard always accepts IPv4 too, regardless of the
/// host's `bindv6only`.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket(family, SocketType::STREAM, None)?;
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    ioctl_fionbio(&socket, true)?;

    sockopt::set_socket_reuseaddr(&socket, true)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }

    net::bind(&socket, &address)?;
    net::listen(&socket, WAITING_CONNECTIONS_MAX)?;
    Ok(TcpListener::from_std(socket.into()))
}

/// Whether the host lacks this address or its address family, so that another address may work.
fn is_address_unusable(error: &io::Error) -> bool {
    let no_such_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(no_such_family)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener as StdListener, TcpStream as StdStream};

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    /// Reserved for documentation (RFC 5737): no host has it.
    const NOT_HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn a_taken_port_is_named_with_its_setting() {
        let taken = StdListener::bind((LOOPBACK, 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = Listener::bind(&[LOOPBACK], port, "keva_port").unwrap_err();
        assert!(error.contains(&format!("127.0.0.1:{port} (keva_port)")), "{error}");
        assert!(error.contains("another process uses this port"), "{error}");

        let fallback = Listener::bind(&[LOOPBACK, Ipv4Addr::UNSPECIFIED.into()], port, "keva_port");
        assert!(fallback.is_err(), "a port in use does not trigger the fallback");
    }

    #[test]
    fn an_address_that_the_host_does_not_have_is_skipped() {
        let listener = Listener::bind(&[NOT_HERE, LOOPBACK], 0, "user_port").unwrap();
        assert_eq!(listener.local_address().ip(), LOOPBACK);
        let error = Listener::bind(&[NOT_HERE], 0, "user_port").unwrap_err();
        assert!(error.contains("bind_address"), "{error}");
    }

    /// After an error the listener pauses instead of spinning, and then retries without a new event.
    #[test]
    fn accepting_pauses_after_an_error() {
        let mut listener = Listener::bind(&[LOOPBACK], 0, "user_port").unwrap();
        let _client = StdStream::connect(listener.local_address()).unwrap();
        assert!(listener.accept(Millis(0)).is_none(), "no event yet");

        listener.handle_event();
        let out_of_descriptors = io::Error::from_raw_os_error(rustix::io::Errno::MFILE.raw_os_error());
        listener.handle_accept_error(Millis(0), &out_of_descriptors);
        assert!(listener.accept(Millis(1)).is_none());
        assert_eq!(listener.next_deadline(), Millis(ACCEPT_PAUSE_MS));

        assert!(listener.accept(Millis(ACCEPT_PAUSE_MS)).is_some());
        assert!(listener.accept(Millis(ACCEPT_PAUSE_MS)).is_none());
        assert_eq!(listener.next_deadline(), Millis::NEVER, "the next event restarts accepting");
    }
}
