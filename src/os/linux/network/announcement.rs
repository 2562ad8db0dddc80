//! The packets that make neighbours send an address's traffic to this host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_ARP: u16 = 0x0806;
const ETHERTYPE_IPV6: u16 = 0x86dd;
const BROADCAST_MAC: [u8; 6] = [0xff; 6];

const ARP_ETHERNET: u16 = 1;
const ARP_REQUEST: u16 = 1;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];
const ICMPV6: u8 = 58;
/// The IPv6 hop limit of a neighbour advertisement. Receivers take 255 as proof that no router has forwarded the
/// packet.
const HOP_LIMIT: u8 = 255;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// The flag of a neighbour advertisement that marks its sender as a router. Without it, neighbours stop using a router
/// as their gateway.
const ROUTER_FLAG: u8 = 0x80;
const OVERRIDE_FLAG: u8 = 0x20;
/// The start of the option with the target's MAC address: its type, and its length in units of 8 bytes.
const TARGET_MAC_OPTION: [u8; 2] = [2, 1];

/// An Ethernet frame. The kernel adds its header.
#[derive(Debug)]
pub(super) struct Announcement {
    pub(super) destination: [u8; 6],
    pub(super) ethertype: u16,
    pub(super) payload: Vec<u8>,
}

impl Announcement {
    pub(super) fn new(address: IpAddr, mac_address: [u8; 6], is_router: bool) -> Announcement {
        match address {
            IpAddr::V4(address) => Announcement {
                destination: BROADCAST_MAC,
                ethertype: ETHERTYPE_ARP,
                payload: arp_request(address, mac_address),
            },
            IpAddr::V6(address) => Announcement {
                destination: ALL_NODES_MAC,
                ethertype: ETHERTYPE_IPV6,
                payload: neighbour_advertisement(address, mac_address, is_router),
            },
        }
    }
}

/// Builds a gratuitous ARP request, in which the address is both the sender and the target (RFC 5227, section 2.3).
fn arp_request(address: Ipv4Addr, mac_address: [u8; 6]) -> Vec<u8> {
    let address = address.octets();
    let mut packet = Vec::new();
    packet.extend(ARP_ETHERNET.to_be_bytes());
    packet.extend(ETHERTYPE_IPV4.to_be_bytes());
    packet.extend([mac_address.len() as u8, address.len() as u8]);
    packet.extend(ARP_REQUEST.to_be_bytes());
    packet.extend(mac_address);
    packet.extend(address);
    packet.extend([0; 6]);
    packet.extend(address);
    packet
}

/// Builds an unsolicited neighbour advertisement with its IPv6 header (RFC 4861, sections 4.4 and 7.2.6).
fn neighbour_advertisement(address: Ipv6Addr, mac_address: [u8; 6], is_router: bool) -> Vec<u8> {
    let flags = if is_router { OVERRIDE_FLAG | ROUTER_FLAG } else { OVERRIDE_FLAG };
    let mut message = vec![NEIGHBOUR_ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    message.extend(address.octets());
    message.extend(TARGET_MAC_OPTION);
    message.extend(mac_address);

    let length = (message.len() as u16).to_be_bytes();
    let addresses = [address.octets(), ALL_NODES.octets()].concat();
    let sum = checksum(&[&addresses[..], &length, &[0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());

    let version_and_flow = [0x60, 0, 0, 0];
    [&version_and_flow[..], &length, &[ICMPV6, HOP_LIMIT], &addresses, &message].concat()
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
