//! The packets of ARP and of IPv6's neighbour discovery that announce an address, or ask whether it is in use.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_ARP: u16 = 0x0806;
const ETHERTYPE_IPV6: u16 = 0x86dd;
const BROADCAST_MAC: [u8; 6] = [0xff; 6];

const ARP_ETHERNET: u16 = 1;
const ARP_REQUEST: u16 = 1;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The prefix of the groups that hosts join for their addresses. The last 24 bits are those of the address.
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
const ICMPV6: u8 = 58;
/// The IPv6 hop limit of neighbour discovery. Receivers take 255 as proof that no router has forwarded the
/// packet.
const HOP_LIMIT: u8 = 255;
const NEIGHBOUR_SOLICITATION: u8 = 135;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// The flag of a neighbour advertisement that marks its sender as a router. Without it, neighbours stop using a router
/// as their gateway.
const ROUTER_FLAG: u8 = 0x80;
const OVERRIDE_FLAG: u8 = 0x20;
/// The start of the option with the target's MAC address: its type, and its length in units of 8 bytes.
const TARGET_MAC_OPTION: [u8; 2] = [2, 1];

/// The offsets of fields in a received frame, which begins with its Ethernet header.
const SOURCE_MAC_AT: usize = 6;
const ARP_SENDER_AT: usize = 28;
const IPV6_NEXT_HEADER_AT: usize = 20;
const ICMPV6_TYPE_AT: usize = 54;
const ICMPV6_TARGET_AT: usize = 62;

/// An Ethernet frame. The kernel adds its header.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) destination: [u8; 6],
    pub(super) ethertype: u16,
    pub(super) payload: Vec<u8>,
}

impl Frame {
    /// The frame that makes neighbours send the traffic of an address to this host. For IPv4, it is a gratuitous ARP
    /// request, in which the address is both the sender and the target (RFC 5227, section 2.3).
    pub(super) fn announcement(address: IpAddr, mac_address: [u8; 6], is_router: bool) -> Frame {
        match address {
            IpAddr::V4(address) => arp_request(address, address, mac_address),
            IpAddr::V6(address) => neighbour_advertisement(address, mac_address, is_router),
        }
    }

    /// The frame that asks whether a machine has an address. Its sender has no IP address, so it changes no neighbour's
    /// cache (RFC 5227, section 2.1.1, and RFC 4862, section 5.4.2).
    pub(super) fn probe(address: IpAddr, mac_address: [u8; 6]) -> Frame {
        match address {
            IpAddr::V4(address) => arp_request(Ipv4Addr::UNSPECIFIED, address, mac_address),
            IpAddr::V6(address) => neighbour_solicitation(address),
        }
    }
}

/// The sender of a received frame, if the frame says that its sender has the address. The frame must have the EtherType
/// of the address's probe.
pub(super) fn claimant(frame: &[u8], address: IpAddr) -> Option<[u8; 6]> {
    let has = |offset: usize, bytes: &[u8]| frame.get(offset..offset + bytes.len()) == Some(bytes);
    let is_claim = match address {
        IpAddr::V4(address) => has(ARP_SENDER_AT, &address.octets()),
        IpAddr::V6(address) => {
            has(IPV6_NEXT_HEADER_AT, &[ICMPV6])
                && has(ICMPV6_TYPE_AT, &[NEIGHBOUR_ADVERTISEMENT])
                && has(ICMPV6_TARGET_AT, &address.octets())
        }
    };
    if is_claim { frame[SOURCE_MAC_AT..].first_chunk().copied() } else { None }
}

fn arp_request(sender: Ipv4Addr, target: Ipv4Addr, mac_address: [u8; 6]) -> Frame {
    let mut packet = Vec::new();
    packet.extend(ARP_ETHERNET.to_be_bytes());
    packet.extend(ETHERTYPE_IPV4.to_be_bytes());
    packet.extend([mac_address.len() as u8, target.octets().len() as u8]);
    packet.extend(ARP_REQUEST.to_be_bytes());
    packet.extend(mac_address);
    packet.extend(sender.octets());
    packet.extend([0; 6]);
    packet.extend(target.octets());
    Frame { destination: BROADCAST_MAC, ethertype: ETHERTYPE_ARP, payload: packet }
}

/// Builds an unsolicited neighbour advertisement (RFC 4861, sections 4.4 and 7.2.6).
fn neighbour_advertisement(address: Ipv6Addr, mac_address: [u8; 6], is_router: bool) -> Frame {
    let flags = if is_router { OVERRIDE_FLAG | ROUTER_FLAG } else { OVERRIDE_FLAG };
    let mut message = vec![NEIGHBOUR_ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    message.extend(address.octets());
    message.extend(TARGET_MAC_OPTION);
    message.extend(mac_address);
    icmpv6_multicast(address, ALL_NODES, message)
}

/// Builds a neighbour solicitation for the solicited-node group of the address (RFC 4861, section 4.3).
fn neighbour_solicitation(address: Ipv6Addr) -> Frame {
    let mut message = vec![NEIGHBOUR_SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    message.extend(address.octets());
    let group = Ipv6Addr::from_bits(SOLICITED_NODES.to_bits() | (address.to_bits() & 0xff_ffff));
    icmpv6_multicast(Ipv6Addr::UNSPECIFIED, group, message)
}

/// Gives an ICMPv6 message its checksum and its IPv6 header.
fn icmpv6_multicast(source: Ipv6Addr, group: Ipv6Addr, mut message: Vec<u8>) -> Frame {
    let length = (message.len() as u16).to_be_bytes();
    let addresses = [source.octets(), group.octets()].concat();
    let sum = checksum(&[&addresses[..], &length, &[0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());

    let version_and_flow = [0x60, 0, 0, 0];
    let payload = [&version_and_flow[..], &length, &[ICMPV6, HOP_LIMIT], &addresses, &message].concat();
    // A group's MAC address ends with the last four bytes of the group: RFC 2464, section 7.
    let mut destination = [0x33; 6];
    destination[2..].copy_from_slice(&group.octets()[12..]);
    Frame { destination, ethertype: ETHERTYPE_IPV6, payload }
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u16 = 0;
    for pair in bytes.as_chunks().0 {
        let (wrapped, has_carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum = wrapped + u16::from(has_carry);
    }
    !sum
}
