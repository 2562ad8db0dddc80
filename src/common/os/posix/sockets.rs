//! The parts of sockets that POSIX does not have.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;

/// The interfaces with a link-local address. None are known, so a link-local address works only if it names its
/// interface.
pub(crate) fn link_local_interfaces() -> BTreeSet<u32> {
    BTreeSet::new()
}

/// Does nothing. TCP's own limit applies, which is some minutes.
pub(crate) fn limit_unacknowledged_time(_socket: impl AsFd, _timeout_ms: u32) -> io::Result<()> {
    Ok(())
}

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has sockets whose name begins with @"))
}
