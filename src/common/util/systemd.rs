//! Readiness notification for systemd.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::common::os::sockets::abstract_address;

pub(crate) const NOTIFY_VARIABLE: &str = "NOTIFY_SOCKET";

/// Tells systemd that this process has started, if its unit has `Type=notify`.
pub(crate) fn notify_ready() -> io::Result<()> {
    let Some(name) = std::env::var_os(NOTIFY_VARIABLE) else { return Ok(()) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => abstract_address(name),
        None => SocketAddr::from_pathname(&name),
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address?)?;
    Ok(())
}
