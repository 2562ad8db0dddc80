//! Finds out whether an interface is connected to the network outside this host.
//!
//! The kernel gives a bridge a carrier while any of its ports has one, even the port of a virtual machine. So this follows
//! bridges, bonds and VLANs down to their physical ports. A tunnel counts as a physical port.

use std::io;

use crate::common::os::linux::network::netlink::{Link, Netlink};

/// The kinds of interfaces that lead only to this host's containers and virtual machines, or nowhere. A tap is a `tun`.
const LOCAL_KINDS: [&str; 4] = ["veth", "netkit", "tun", "dummy"];
/// The kinds of interfaces that send through their ports.
const KINDS_WITH_PORTS: [&str; 3] = ["bridge", "bond", "team"];
/// The kinds of interfaces that send through one parent.
const KINDS_WITH_PARENT: [&str; 3] = ["vlan", "macvlan", "ipvlan"];
/// How many interfaces can be stacked. It is the kernel's `MAX_NEST_DEV`.
const DEPTH_MAX: u32 = 8;

/// Whether an interface has a carrier, and so has one of the physical ports below it, if it has any.
pub(super) fn is_connected(link: &Link, netlink: &mut Netlink) -> io::Result<bool> {
    Ok(physical_carrier(link, netlink, DEPTH_MAX)?.unwrap_or(link.interface.has_carrier))
}

/// Whether an interface leads to a physical port with a carrier. `None` if it leads to no physical port at all.
fn physical_carrier(link: &Link, netlink: &mut Netlink, depth_left: u32) -> io::Result<Option<bool>> {
    let kind = link.kind.as_str();
    if LOCAL_KINDS.contains(&kind) || depth_left == 0 {
        return Ok(None);
    }
    let lower_links = if KINDS_WITH_PORTS.contains(&kind) {
        netlink.ports(link.interface.index)?
    } else if KINDS_WITH_PARENT.contains(&kind)
        && let Some(parent) = link.parent
    {
        Vec::from_iter(netlink.link(parent)?)
    } else {
        return Ok(Some(link.interface.has_carrier));
    };

    let mut carrier = None;
    for lower in &lower_links {
        match physical_carrier(lower, netlink, depth_left - 1)? {
            Some(true) => return Ok(Some(link.interface.has_carrier)),
            Some(false) => carrier = Some(false),
            None => {}
        }
    }
    Ok(carrier)
}
