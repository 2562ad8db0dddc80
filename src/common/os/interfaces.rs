//! The kernel's operations for floating addresses, as a trait. The simulator has its own implementation.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// A network interface of this host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Interface {
    pub index: u32,
    pub name: String,
    /// The hardware address. `None` if it is not an Ethernet interface.
    pub mac_address: Option<[u8; 6]>,
    /// The interface is up, and connected. A bridge with physical ports is connected only if one of those is.
    pub has_carrier: bool,
    /// The interface forwards IPv6 packets.
    pub is_router: bool,
}

/// An address that an interface has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AssignedAddress {
    pub address: IpAddr,
    pub prefix_length: u8,
    pub interface_index: u32,
    /// The host does not choose this address as the source of new connections.
    pub is_deprecated: bool,
    /// The time until the kernel removes the address. `None` if it is permanent.
    pub lifetime: Option<Duration>,
}

/// The interfaces and addresses of this host. Each call may block.
pub trait Network {
    /// The addresses of all interfaces.
    fn addresses(&mut self) -> io::Result<Vec<AssignedAddress>>;

    fn interface(&mut self, index: u32) -> io::Result<Option<Interface>>;

    fn interface_index(&mut self, name: &str) -> io::Result<Option<u32>>;

    /// Adds a single IP address (/32 or /128), for a lifetime of whole seconds. The address is marked as deprecated, so
    /// that it is not the source of new connections. Fails if the interface has it already.
    fn add(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()>;

    /// Like [`Network::add`], but replaces the lifetime of an address that is there.
    fn refresh(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()>;

    /// Removes a single IP address (/32 or /128). A missing address is no error.
    fn remove(&mut self, interface_index: u32, address: IpAddr) -> io::Result<()>;

    /// Tells the neighbours that the address is here. The packet may be lost.
    fn announce(&mut self, interface: &Interface, address: IpAddr);
}

/// The prefix length of a single address.
#[must_use]
pub fn full_length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}
