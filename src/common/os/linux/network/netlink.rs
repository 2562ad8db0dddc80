//! Reads interfaces, and reads and changes addresses: see rtnetlink(7). Numbers are in the host's byte order.
//!
//! It parses only the attributes that Keva needs. `netlink-packet-route` 1.0 parses all, and refuses a whole interface
//! if one is unusual, such as an alias that is not UTF-8. That host could then take no address.

use std::ffi::c_int;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::netdevice::name_to_index;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send, socket_with,
};

use crate::common::os::interfaces::{AssignedAddress, Interface, full_length};

/// The sizes of `nlmsghdr`, `ifaddrmsg`, `ifinfomsg` and `rtattr`.
const MESSAGE_HEADER_BYTES: usize = 16;
const ADDRESS_HEADER_BYTES: usize = 8;
const LINK_HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER_BYTES: usize = 4;
/// Messages and attributes begin at a multiple of this.
const ALIGNMENT: usize = 4;
/// The size of the receive buffer. The kernel puts at most 32 KiB of a list into one datagram.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// The maximum number of attempts to read a list from the kernel. A list is read again if it has changed meanwhile,
/// because it may lack entries.
const LIST_ATTEMPTS_MAX: u32 = 100;

/// Constants from linux/if_addr.h and linux/if_link.h.
const IFA_FLAGS: u16 = 8;
const IFA_F_NOPREFIXROUTE: u32 = 0x200;
const IFLA_INET6_CONF: u16 = 2;
const LIFETIME_FOREVER: u32 = u32::MAX;

/// A connection to the kernel.
#[derive(Debug)]
pub(super) struct Netlink {
    socket: OwnedFd,
    sequence: u32,
    datagram: Vec<u8>,
}

/// An interface as the kernel reports it, with its relation to other interfaces.
pub(super) struct Link {
    pub(super) interface: Interface,
    /// The type that `ip link add` takes, such as `bridge`. It is empty for most hardware.
    pub(super) kind: String,
    /// The interface through which a VLAN sends. `None` if that is in another network namespace.
    pub(super) parent: Option<u32>,
    /// The bridge or the bond whose port this interface is.
    master: Option<u32>,
}

/// The messages of a reply, without their headers.
#[derive(Default)]
struct Messages {
    bodies: Vec<Vec<u8>>,
    is_inconsistent: bool,
}

impl Netlink {
    pub(super) fn open() -> io::Result<Netlink> {
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        connect(&socket, &SocketAddrNetlink::new(0, 0))?;
        Ok(Netlink { socket, sequence: 0, datagram: vec![0; DATAGRAM_BYTES_MAX] })
    }

    pub(super) fn addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        let bodies = self.list(libc::RTM_GETADDR, &[0; ADDRESS_HEADER_BYTES])?;
        Ok(bodies.iter().filter_map(|body| parse_address(body)).collect())
    }

    /// The ports of a bridge or a bond.
    pub(super) fn ports(&mut self, master: u32) -> io::Result<Vec<Link>> {
        let mut request = vec![0; LINK_HEADER_BYTES];
        push_attribute(&mut request, libc::IFLA_MASTER, &master.to_ne_bytes());
        let bodies = self.list(libc::RTM_GETLINK, &request)?;
        // A kernel may ignore the request's filter.
        Ok(bodies
            .iter()
            .filter_map(|body| parse_link(body))
            .filter(|link| link.master == Some(master))
            .collect())
    }

    /// Reads a list that has not changed meanwhile, and returns the bodies of its messages.
    fn list(&mut self, kind: u16, request: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        for _ in 0..LIST_ATTEMPTS_MAX {
            let list = self.ask(kind, libc::NLM_F_DUMP, request)?;
            if !list.is_inconsistent {
                return Ok(list.bodies);
            }
        }
        Err(io::Error::other("they changed during each attempt to read them"))
    }

    pub(super) fn link(&mut self, index: u32) -> io::Result<Option<Link>> {
        let mut header = [0; LINK_HEADER_BYTES];
        header[4..8].copy_from_slice(&index.to_ne_bytes());
        match self.ask(libc::RTM_GETLINK, libc::NLM_F_ACK, &header) {
            Ok(found) => Ok(found.bodies.first().and_then(|body| parse_link(body))),
            Err(Errno::NODEV) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn interface_index(&self, name: &str) -> io::Result<Option<u32>> {
        match name_to_index(&self.socket, name) {
            Ok(index) => Ok(Some(index)),
            Err(Errno::NODEV) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Assigns an address to an interface. `mode` says what happens if the interface has it already.
    pub(super) fn assign(
        &mut self,
        index: u32,
        address: IpAddr,
        lifetime: Duration,
        mode: c_int,
    ) -> io::Result<()> {
        let mut body = address_message(index, address);
        // The lock excludes duplicates, and their detection would make an IPv6 address useless for over a second.
        push_attribute(&mut body, IFA_FLAGS, &(libc::IFA_F_NODAD | IFA_F_NOPREFIXROUTE).to_ne_bytes());
        // With a preferred lifetime, an IPv6 address would become the source of the host's own connections.
        let preferred = 0;
        let valid = u32::try_from(lifetime.as_secs()).unwrap_or(LIFETIME_FOREVER - 1);
        let cache_info = [preferred, valid, 0, 0].map(u32::to_ne_bytes);
        push_attribute(&mut body, libc::IFA_CACHEINFO, cache_info.as_flattened());

        self.ask(libc::RTM_NEWADDR, libc::NLM_F_ACK | libc::NLM_F_CREATE | mode, &body)?;
        Ok(())
    }

    pub(super) fn remove(&mut self, index: u32, address: IpAddr) -> io::Result<()> {
        match self.ask(libc::RTM_DELADDR, libc::NLM_F_ACK, &address_message(index, address)) {
            // For a missing interface, IPv4 has one error and IPv6 others.
            Ok(_) | Err(Errno::ADDRNOTAVAIL | Errno::NODEV | Errno::NXIO) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a request, and reads the reply up to its acknowledgement or the end of its list.
    fn ask(&mut self, kind: u16, flags: c_int, body: &[u8]) -> Result<Messages, Errno> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut request = Vec::new();
        request.extend(((MESSAGE_HEADER_BYTES + body.len()) as u32).to_ne_bytes());
        request.extend(kind.to_ne_bytes());
        request.extend(((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
        request.extend(self.sequence.to_ne_bytes());
        request.resize(MESSAGE_HEADER_BYTES, 0);
        request.extend(body);
        retry_on_intr(|| send(&self.socket, &request, SendFlags::empty()))?;

        let mut messages = Messages::default();
        loop {
            let (length, _) =
                retry_on_intr(|| recv(&self.socket, &mut self.datagram[..], RecvFlags::empty()))?;
            let mut rest = &self.datagram[..length];
            while !rest.is_empty() {
                let message = Message::take(&mut rest).ok_or(Errno::BADMSG)?;
                // The rest of a reply that has failed.
                if message.sequence != self.sequence {
                    continue;
                }

                messages.is_inconsistent |= message.flags & libc::NLM_F_DUMP_INTR != 0;
                if !matches!(message.kind, libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                    messages.bodies.push(message.body.to_vec());
                    continue;
                }
                return match u32_at(message.body, 0).ok_or(Errno::BADMSG)?.cast_signed() {
                    0.. => Ok(messages),
                    code => Err(Errno::from_raw_os_error(-code)),
                };
            }
        }
    }
}

struct Message<'a> {
    kind: c_int,
    flags: c_int,
    sequence: u32,
    body: &'a [u8],
}

impl<'a> Message<'a> {
    /// Takes the first message of a datagram.
    fn take(datagram: &mut &'a [u8]) -> Option<Message<'a>> {
        let bytes = *datagram;
        let length = u32_at(bytes, 0)? as usize;
        let body = bytes.get(MESSAGE_HEADER_BYTES..length)?;
        *datagram = bytes.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        Some(Message {
            kind: u16_at(bytes, 4)?.into(),
            flags: u16_at(bytes, 6)?.into(),
            sequence: u32_at(bytes, 8)?,
            body,
        })
    }
}

/// Builds the part of a request that identifies one IP address, with the prefix length /32 or /128.
fn address_message(index: u32, address: IpAddr) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(address) => (libc::AF_INET, address.octets().to_vec()),
        IpAddr::V6(address) => (libc::AF_INET6, address.octets().to_vec()),
    };
    let mut body = vec![family as u8, full_length(address), 0, libc::RT_SCOPE_UNIVERSE];
    body.extend(index.to_ne_bytes());
    push_attribute(&mut body, libc::IFA_LOCAL, &octets);
    // Without it, a removal in IPv4 would match any prefix length.
    push_attribute(&mut body, libc::IFA_ADDRESS, &octets);
    body
}

/// Parses a message that describes an address. `None` for other families than IPv4 and IPv6.
fn parse_address(body: &[u8]) -> Option<AssignedAddress> {
    let ([family, prefix_length, flags, ..], attributes) =
        body.split_first_chunk::<ADDRESS_HEADER_BYTES>()?;
    // On a point-to-point link, `IFA_ADDRESS` is the other end.
    let octets =
        attribute(attributes, libc::IFA_LOCAL).or_else(|| attribute(attributes, libc::IFA_ADDRESS))?;
    let address = match c_int::from(*family) {
        libc::AF_INET => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
        libc::AF_INET6 => IpAddr::from(<[u8; 16]>::try_from(octets).ok()?),
        _ => return None,
    };
    let valid = attribute(attributes, libc::IFA_CACHEINFO).and_then(|cache_info| u32_at(cache_info, 4));
    let lifetime = valid.filter(|seconds| *seconds != LIFETIME_FOREVER);
    Some(AssignedAddress {
        address,
        prefix_length: *prefix_length,
        interface_index: u32_at(body, 4)?,
        is_deprecated: u32::from(*flags) & libc::IFA_F_DEPRECATED != 0,
        lifetime: lifetime.map(|seconds| Duration::from_secs(seconds.into())),
    })
}

fn parse_link(body: &[u8]) -> Option<Link> {
    let attributes = body.get(LINK_HEADER_BYTES..)?;
    let number = |kind| attribute(attributes, kind).and_then(|value| u32_at(value, 0));
    let kind =
        attribute(attributes, libc::IFLA_LINKINFO).and_then(|info| attribute(info, libc::IFLA_INFO_KIND));
    let is_parent_elsewhere = number(libc::IFLA_LINK_NETNSID).is_some();
    Some(Link {
        interface: parse_interface(body)?,
        kind: parse_text(kind.unwrap_or_default()),
        parent: if is_parent_elsewhere { None } else { number(libc::IFLA_LINK) },
        master: number(libc::IFLA_MASTER),
    })
}

fn parse_text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).trim_end_matches('\0').to_owned()
}

fn parse_interface(body: &[u8]) -> Option<Interface> {
    let attributes = body.get(LINK_HEADER_BYTES..)?;
    let name = attribute(attributes, libc::IFLA_IFNAME)?;
    let mut mac_address = None;
    if u16_at(body, 2)? == libc::ARPHRD_ETHER {
        mac_address = attribute(attributes, libc::IFLA_ADDRESS)?.try_into().ok();
    }

    // `IFF_RUNNING` can lag by a second, and `IFF_LOWER_UP` is set before a port has authenticated.
    let connected = libc::IFF_UP | libc::IFF_LOWER_UP | libc::IFF_RUNNING;
    Some(Interface {
        index: u32_at(body, 4)?,
        name: parse_text(name),
        mac_address,
        has_carrier: u32_at(body, 8)?.cast_signed() & connected == connected,
        is_router: ipv6_forwarding(attributes).is_some_and(|setting| setting != 0),
    })
}

/// Reads `forwarding`, the first of an interface's IPv6 settings. `/proc/sys` has it too, but a systemd unit may hide
/// that directory.
fn ipv6_forwarding(attributes: &[u8]) -> Option<u32> {
    let families = attribute(attributes, libc::IFLA_AF_SPEC)?;
    let ipv6 = attribute(families, libc::AF_INET6 as u16)?;
    u32_at(attribute(ipv6, IFLA_INET6_CONF)?, 0)
}

/// Appends an attribute to a message. The length of `value` must be a multiple of [`ALIGNMENT`].
fn push_attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    body.extend(((ATTRIBUTE_HEADER_BYTES + value.len()) as u16).to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(value);
}

/// The value of the first attribute of this kind.
fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16_at(attributes, 0)?);
        let value = attributes.get(ATTRIBUTE_HEADER_BYTES..length)?;
        if u16_at(attributes, 2)? & libc::NLA_TYPE_MASK as u16 == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(ALIGNMENT)..)?;
    }
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}
