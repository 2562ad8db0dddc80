//! Finds the socket addresses of a host.
//!
//! A connection to a link-local IPv6 address must name an interface. Each host numbers its own interfaces, so
//! the addresses in the list of members and in access files have none.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::{fs, io};

/// The IPv6 addresses of this host. A service may be unable to see `/proc/net`.
const ADDRESS_TABLE: &str = "/proc/self/net/if_inet6";
/// On how many interfaces an address is tried. Those of containers have higher numbers than physical ones.
const INTERFACES_MAX: usize = 8;

/// Resolves a name or an IP address, which may block. A link-local address without an interface gets each of
/// this host's interfaces.
///
/// # Errors
/// If the name cannot be resolved.
pub fn socket_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    if !found.iter().any(lacks_interface) {
        return Ok(found);
    }
    // A host without IPv6 has no table.
    let table = fs::read_to_string(ADDRESS_TABLE).unwrap_or_default();
    Ok(with_interfaces(found, &table))
}

pub(crate) fn lacks_interface(address: &SocketAddr) -> bool {
    matches!(address, SocketAddr::V6(address) if address.ip().is_unicast_link_local() && address.scope_id() == 0)
}

/// Complete addresses come first, because an attempt on a wrong interface ends only with a timeout.
fn with_interfaces(found: Vec<SocketAddr>, table: &str) -> Vec<SocketAddr> {
    let interfaces: BTreeSet<u32> = table.lines().filter_map(link_local_interface).collect();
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

/// A line of the table begins with an address and the number of its interface, both hexadecimal.
fn link_local_interface(line: &str) -> Option<u32> {
    if !line.starts_with("fe80") {
        return None;
    }
    u32::from_str_radix(line.split_whitespace().nth(1)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_link_local_addresses_without_an_interface_get_one() {
        let table = "fe800000000000000000000000000001 1a 40 20 80    wlan0\n\
                     00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000002 02 40 20 80     eth0\n\
                     fe800000000000000000000000000003 02 40 20 80     eth0\n";
        let parse = |list: &str| -> Vec<SocketAddr> {
            list.split(' ').map(|address| address.parse().expect("an address")).collect()
        };
        let found = parse("[fe80::7]:1 [fe80::8%5]:1 [fd00::7]:1 192.0.2.1:1");
        let expected = parse("[fe80::8%5]:1 [fd00::7]:1 192.0.2.1:1 [fe80::7%2]:1 [fe80::7%26]:1");
        assert_eq!(with_interfaces(found, table), expected);
    }
}
