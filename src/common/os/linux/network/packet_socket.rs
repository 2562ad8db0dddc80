//! Sends and receives Ethernet frames: see packet(7).

#![allow(unsafe_code, reason = "rustix has no type for sockaddr_ll; see the SAFETY comment")]

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketAddrAny, SocketFlags, SocketType, bind, recv, sendto,
    socket_with,
};

use crate::common::os::linux::network::frames::Frame;

/// A socket that only sends Ethernet frames. It has no protocol, so it receives nothing.
#[derive(Debug)]
pub(super) struct PacketSocket(OwnedFd);

impl PacketSocket {
    pub(super) fn open() -> io::Result<PacketSocket> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(PacketSocket(socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, None)?))
    }

    pub(super) fn send(&self, interface_index: u32, frame: &Frame) -> io::Result<()> {
        sendto(&self.0, &frame.payload, SendFlags::empty(), &socket_address(interface_index, frame))?;
        Ok(())
    }
}

/// A socket that receives the frames of one interface and one EtherType, with their Ethernet headers.
pub(super) struct ReplySocket(OwnedFd);

impl ReplySocket {
    /// Opens the socket for the replies to a frame. Each call of `receive` waits for at most `timeout`.
    pub(super) fn open(interface_index: u32, request: &Frame, timeout: Duration) -> io::Result<ReplySocket> {
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        set_socket_timeout(&socket, Timeout::Recv, Some(timeout))?;
        bind(&socket, &socket_address(interface_index, request))?;
        Ok(ReplySocket(socket))
    }

    /// Receives the beginning of the next frame. It is empty if no frame has arrived in time.
    pub(super) fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
        match recv(&self.0, &mut *buffer, RecvFlags::empty()) {
            Ok((length, _)) => Ok(&buffer[..length]),
            Err(Errno::AGAIN | Errno::INTR) => Ok(&[]),
            Err(error) => Err(error.into()),
        }
    }
}

/// The interface, the EtherType and the destination of a frame. `bind` uses only the first two.
fn socket_address(interface_index: u32, frame: &Frame) -> SocketAddrAny {
    let mut address = libc::sockaddr_ll {
        sll_family: AddressFamily::PACKET.as_raw(),
        sll_protocol: frame.ethertype.to_be(),
        sll_ifindex: interface_index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: frame.destination.len() as u8,
        sll_addr: [0; 8],
    };
    address.sll_addr[..frame.destination.len()].copy_from_slice(&frame.destination);

    let length = size_of_val(&address) as u32;
    // SAFETY: the pointer leads to a whole socket address of this length, which has no padding.
    unsafe { SocketAddrAny::read((&raw const address).cast(), length) }
}
