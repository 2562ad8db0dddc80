//! Asks the local network whether a machine has an address, as duplicate address detection does.
//!
//! It cannot notice a machine that is switched off.

use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::common::os::interfaces::Interface;
use crate::common::os::linux::network::frames::{Frame, claimant};
use crate::common::os::linux::network::packet_socket::{PacketSocket, ReplySocket};

/// How many probes are sent. A probe or its answer may be lost.
const PROBES_MAX: u32 = 3;
/// How long each probe waits for an answer. A later answer still counts during the next probe.
const ANSWER_TIME: Duration = Duration::from_millis(350);
/// The longest single wait for a frame.
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(50);
/// How much of each frame is read. It covers the target of a neighbour advertisement.
const FRAME_BYTES_MAX: usize = 128;

/// The MAC address of a machine that answers for an IP address. `None` if none does, or if the interface is no Ethernet.
pub(crate) fn probe_address(interface: &Interface, address: IpAddr) -> io::Result<Option<[u8; 6]>> {
    let Some(mac_address) = interface.mac_address else { return Ok(None) };
    let probe = Frame::probe(address, mac_address);
    let sender = PacketSocket::open()?;
    let replies = ReplySocket::open(interface.index, &probe, RECEIVE_TIMEOUT)?;
    let mut buffer = [0; FRAME_BYTES_MAX];
    for _ in 0..PROBES_MAX {
        sender.send(interface.index, &probe)?;
        let sent_at = Instant::now();
        while sent_at.elapsed() < ANSWER_TIME {
            if let Some(machine) = claimant(replies.receive(&mut buffer)?, address) {
                return Ok(Some(machine));
            }
        }
    }
    Ok(None)
}
