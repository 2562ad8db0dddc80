//! The parts of sockets that POSIX does not have.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::{fs, io};

use rustix::net::sockopt::set_tcp_user_timeout;

/// The IPv6 addresses of this host. A service may be unable to see `/proc/net`.
const ADDRESS_TABLE: &str = "/proc/self/net/if_inet6";

/// The numbers of the interfaces that have a link-local IPv6 address.
pub(crate) fn link_local_interfaces() -> BTreeSet<u32> {
    // A host without IPv6 has no table.
    let table = fs::read_to_string(ADDRESS_TABLE).unwrap_or_default();
    table.lines().filter_map(link_local_interface).collect()
}

/// The interface in a line of `ADDRESS_TABLE`, if its address is link-local. A line of the table begins with an address
/// and the number of its interface, both hexadecimal.
fn link_local_interface(line: &str) -> Option<u32> {
    if !line.starts_with("fe80") {
        return None;
    }
    u32::from_str_radix(line.split_whitespace().nth(1)?, 16).ok()
}

/// Ends the connection if sent bytes are not acknowledged within this time.
pub(crate) fn limit_unacknowledged_time(socket: impl AsFd, timeout_ms: u32) -> io::Result<()> {
    Ok(set_tcp_user_timeout(socket, timeout_ms)?)
}

/// The address of a Unix socket that has no file.
pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_interfaces_with_a_link_local_address_count() {
        let table = "fe800000000000000000000000000001 1a 40 20 80    wlan0\n\
                     00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000002 02 40 20 80     eth0\n\
                     fe800000000000000000000000000003 02 40 20 80     eth0\n";
        assert_eq!(Vec::from_iter(table.lines().filter_map(link_local_interface)), [26, 2, 2]);
    }
}
