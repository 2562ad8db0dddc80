//! A request to one node, and the wait for its reply.

use std::io::{self, ErrorKind, Read as _};
use std::time::Duration;

use crate::client::host::{BootTime, Host, Socket};
use crate::client::transport::connection::Connection;
use crate::client::transport::reply::Reply;

/// Largest reply kept in memory, in bytes. The largest transaction result fits, even in base64.
const REPLY_BYTES_MAX: u64 = 64 << 20;
/// The longest time that the client blocks in one wait. After it, the caller checks for signals, and reads a clock that
/// includes time spent suspended.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Identifies a node by two indexes: into the client's endpoints, and into that endpoint's IP addresses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct NodePosition {
    pub(crate) endpoint: usize,
    pub(crate) address: usize,
}

/// One try of a request at one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Attempt {
    pub(crate) node: NodePosition,
    pub(crate) begun: BootTime,
    /// Whether the attempt reuses the connection of an earlier request, which the node may just have closed.
    pub(crate) is_reused: bool,
}

/// Why an attempt got no reply.
#[derive(Debug)]
pub(crate) enum AttemptError {
    /// No byte of the request was sent.
    NotSent(io::Error),
    /// The request may have taken effect.
    Unknown(io::Error),
}

/// The events that end the client's next wait: input on one of the sockets, or the earliest deadline.
#[derive(Default)]
pub(super) struct Wakeups<'a> {
    sockets: Vec<&'a dyn Socket>,
    until: Option<BootTime>,
}

impl<'a> Wakeups<'a> {
    pub(super) fn at(&mut self, time: BootTime) {
        self.until = Some(self.until.map_or(time, |until| until.min(time)));
    }

    pub(super) fn on_input(&mut self, socket: &'a dyn Socket) {
        self.sockets.push(socket);
    }

    pub(super) fn wait(self, host: &dyn Host) {
        let left = host.time_left(self.until.unwrap_or(BootTime::NEVER));
        host.wait_for_input(&self.sockets, left.min(LOOK_INTERVAL));
    }
}

/// Reads a reply. Fails with `WouldBlock` if none of it has arrived yet. With `is_stream`, the body of a successful
/// reply is left unread.
pub(crate) fn receive(connection: &mut Connection, is_stream: bool) -> io::Result<Reply> {
    if !connection.has_input() {
        return Err(ErrorKind::WouldBlock.into());
    }
    let head = connection.receive_head()?;
    let mut body = Vec::new();
    if is_stream && head.status == 200 {
        return Ok(Reply { head, body });
    }

    connection.take(REPLY_BYTES_MAX + 1).read_to_end(&mut body)?;
    if body.len() as u64 > REPLY_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "the reply is too long to come from Keva"));
    }
    Ok(Reply { head, body })
}
