//! Linux's side of floating addresses. It makes no decisions: see `client::lock::FloatingAddresses`.

mod carrier;
mod frames;
mod netlink;
mod packet_socket;
mod probe;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use crate::common::os::interfaces::{AssignedAddress, Interface, Network};
use crate::common::os::linux::network::carrier::is_connected;
use crate::common::os::linux::network::frames::Frame;
use crate::common::os::linux::network::netlink::Netlink;
use crate::common::os::linux::network::packet_socket::PacketSocket;
pub(crate) use crate::common::os::linux::network::probe::probe_address;

/// No interface has this index.
const NO_INTERFACE: u32 = 0;

/// The network of this host.
#[derive(Debug)]
struct HostNetwork {
    netlink: Netlink,
    packets: PacketSocket,
}

/// Opens the sockets for floating addresses. Fails at once without the needed capabilities, so that a standby does not
/// find that out during a failover. Processes that this thread starts later do not inherit the capabilities.
pub(crate) fn open_network() -> io::Result<Box<dyn Network + Send>> {
    match HostNetwork::open() {
        Ok(network) => Ok(Box::new(network)),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::PERM) => Err(io::Error::other(
            "--address needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW; run keva as root, or give its unit \
             AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW",
        )),
        Err(error) => Err(io::Error::other(format!(
            "--address needs sockets of the families AF_NETLINK and AF_PACKET, which cannot be used: {error}"
        ))),
    }
}

impl HostNetwork {
    fn open() -> io::Result<HostNetwork> {
        let packets = PacketSocket::open()?;
        let mut netlink = Netlink::open()?;
        // The kernel checks the right first. Unlike the list of capabilities, that is true in a container too.
        netlink.remove(NO_INTERFACE, IpAddr::V4(Ipv4Addr::UNSPECIFIED))?;

        let mut sets = capabilities(None)?;
        let own = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
        if sets.inheritable.intersects(own) {
            // This also removes them from the ambient set, so only a command of root gets them.
            sets.inheritable -= own;
            set_capabilities(None, sets)?;
        }
        Ok(HostNetwork { netlink, packets })
    }
}

impl Network for HostNetwork {
    fn addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        self.netlink.addresses()
    }

    fn interface(&mut self, index: u32) -> io::Result<Option<Interface>> {
        let Some(link) = self.netlink.link(index)? else { return Ok(None) };
        let has_carrier = is_connected(&link, &mut self.netlink)?;
        Ok(Some(Interface { has_carrier, ..link.interface }))
    }

    fn interface_index(&mut self, name: &str) -> io::Result<Option<u32>> {
        self.netlink.interface_index(name)
    }

    fn add(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        self.netlink.assign(interface_index, address, lifetime, libc::NLM_F_EXCL)
    }

    fn refresh(&mut self, interface_index: u32, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        self.netlink.assign(interface_index, address, lifetime, libc::NLM_F_REPLACE)
    }

    fn remove(&mut self, interface_index: u32, address: IpAddr) -> io::Result<()> {
        self.netlink.remove(interface_index, address)
    }

    fn announce(&mut self, interface: &Interface, address: IpAddr) {
        let Some(mac_address) = interface.mac_address else { return };
        let announcement = Frame::announcement(address, mac_address, interface.is_router);
        // The queue may be full, or the interface just gone. The next announcement follows soon.
        let _ = self.packets.send(interface.index, &announcement);
    }
}
