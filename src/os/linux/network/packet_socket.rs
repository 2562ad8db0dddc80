//! Sends Ethernet frames: see packet(7).

#![allow(unsafe_code, reason = "rustix has no type for sockaddr_ll; see the SAFETY comment")]

use std::io;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SendFlags, SocketAddrAny, SocketFlags, SocketType, sendto, socket_with};

use crate::os::linux::network::announcement::Announcement;

/// A socket that only sends Ethernet frames. It has no protocol, so it receives nothing.
#[derive(Debug)]
pub(super) struct PacketSocket(OwnedFd);

impl PacketSocket {
    pub(super) fn open() -> io::Result<PacketSocket> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(PacketSocket(socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, None)?))
    }

    pub(super) fn send(&self, interface_index: u32, frame: &Announcement) -> io::Result<()> {
        let mut destination = libc::sockaddr_ll {
            sll_family: AddressFamily::PACKET.as_raw(),
            sll_protocol: frame.ethertype.to_be(),
            sll_ifindex: interface_index.cast_signed(),
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: frame.destination.len() as u8,
            sll_addr: [0; 8],
        };
        destination.sll_addr[..frame.destination.len()].copy_from_slice(&frame.destination);

        let length = size_of_val(&destination) as u32;
        // SAFETY: the pointer leads to a whole socket address of this length, which has no padding.
        let destination = unsafe { SocketAddrAny::read((&raw const destination).cast(), length) };
        sendto(&self.0, &frame.payload, SendFlags::empty(), &destination)?;
        Ok(())
    }
}
