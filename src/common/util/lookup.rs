//! Finds the socket addresses of a host.
//!
//! A connection to a link-local IPv6 address must name an interface. Each host numbers its own interfaces, so
//! the addresses in the list of members and in access files have none.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

use crate::common::os::sockets::link_local_interfaces;

/// The maximum number of network interfaces on which a link-local address is tried. Those of containers have higher
/// numbers than physical ones, so they are left out first.
const INTERFACES_MAX: usize = 8;

/// Resolves a name or an IP address, which may block. A link-local address without an interface gets each of
/// this host's interfaces.
///
/// # Errors
/// If the name cannot be resolved.
pub(crate) fn socket_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if !found.iter().any(lacks_interface) {
        return Ok(found);
    }
    Ok(with_interfaces(found, &link_local_interfaces()))
}

pub(crate) fn lacks_interface(address: &SocketAddr) -> bool {
    matches!(address, SocketAddr::V6(address) if address.ip().is_unicast_link_local() && address.scope_id() == 0)
}

/// Adds the possible interfaces to link-local addresses that have none. Complete addresses come first, because an
/// attempt on a wrong interface ends only with a timeout.
fn with_interfaces(found: Vec<SocketAddr>, interfaces: &BTreeSet<u32>) -> Vec<SocketAddr> {
    let (incomplete, mut addresses): (Vec<_>, Vec<_>) = found.into_iter().partition(lacks_interface);
    for address in incomplete {
        let SocketAddr::V6(mut address) = address else { continue };
        for interface in interfaces.iter().take(INTERFACES_MAX) {
            address.set_scope_id(*interface);
            addresses.push(address.into());
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_link_local_addresses_without_an_interface_get_one() {
        let parse = |list: &str| -> Vec<SocketAddr> {
            list.split(' ').map(|address| address.parse().expect("an address")).collect()
        };
        let found = parse("[fe80::7]:1 [fe80::8%5]:1 [fd00::7]:1 192.0.2.1:1");
        let expected = parse("[fe80::8%5]:1 [fd00::7]:1 192.0.2.1:1 [fe80::7%2]:1 [fe80::7%26]:1");
        assert_eq!(with_interfaces(found, &BTreeSet::from([2, 26])), expected);
    }
}
