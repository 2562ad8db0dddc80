//! A connection to one node that never makes the client wait for that node: not for the lookup of its name, for the
//! handshakes, or for a reply to begin.

use std::io::{self, ErrorKind};
use std::mem;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::host::{BootTime, Connecting};
use crate::client::transport::attempt::{NodePosition, Wakeups, receive};
use crate::client::transport::connection::{CONNECT_TIMEOUT, Connection};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;
use crate::client::transport::retry::AttemptTimes;

/// The polling interval for a name lookup, which has no socket that the client could wait on.
const LOOKUP_SLICE: Duration = Duration::from_millis(5);

/// A non-blocking connection to one node. It is closed after an error, and the next use connects again.
#[derive(Debug)]
pub(super) struct Channel {
    pub(super) node: NodePosition,
    stage: ChannelStage,
    /// Whether to use the addresses of the last name lookup instead of resolving the name again.
    trusts_lookup: bool,
}

/// How far a `Channel` has come with connecting and with its request.
#[derive(Debug, Default)]
enum ChannelStage {
    #[default]
    Closed,
    LookingUp {
        ends_at: BootTime,
    },
    Connecting(Connecting),
    Idle(Connection),
    Asked {
        connection: Connection,
        ends_at: BootTime,
    },
}

impl Channel {
    pub(super) fn new(node: NodePosition) -> Channel {
        Channel { node, stage: ChannelStage::Closed, trusts_lookup: false }
    }

    /// Creates a second channel to the node of an attempt in progress. It skips the name lookup, so it reaches the same
    /// address, even if the name server hangs.
    pub(super) fn beside(node: NodePosition) -> Channel {
        Channel { trusts_lookup: true, ..Channel::new(node) }
    }

    /// Continues to connect, and returns the connection once it is open. `timeout` applies separately to the lookup and
    /// to each handshake.
    pub(super) fn connect(
        &mut self,
        client: &mut Client,
        timeout: Duration,
    ) -> io::Result<Option<Connection>> {
        let timeout = timeout.min(CONNECT_TIMEOUT);
        let host = &*client.host;
        let endpoint = client.nodes.endpoint_mut(self.node);
        loop {
            match mem::take(&mut self.stage) {
                ChannelStage::Closed | ChannelStage::Asked { .. } => {
                    self.stage = ChannelStage::LookingUp { ends_at: host.now() + timeout };
                }
                ChannelStage::LookingUp { ends_at } => {
                    if !self.trusts_lookup {
                        if !endpoint.await_lookup(host, LOOKUP_SLICE) && !host.has_passed(ends_at) {
                            self.stage = ChannelStage::LookingUp { ends_at };
                            return Ok(None);
                        }
                        endpoint.look_up(host, Duration::ZERO)?;
                    }
                    let socket = endpoint.dial(host, self.node.address)?;
                    self.stage = ChannelStage::Connecting(Connecting::new(socket, timeout, host.now()));
                }
                ChannelStage::Connecting(mut connecting) => {
                    if connecting.advance(host.now())? {
                        return Ok(Some(Connection::over(connecting.socket)));
                    }
                    self.stage = ChannelStage::Connecting(connecting);
                    return Ok(None);
                }
                ChannelStage::Idle(mut connection) => {
                    if !connection.has_input() {
                        return Ok(Some(connection));
                    }
                }
            }
        }
    }

    /// Sends a small read request without blocking. Call it repeatedly: it returns `None` until the reply has arrived.
    pub(super) fn ask(
        &mut self,
        client: &mut Client,
        read: &Request,
        times: &AttemptTimes,
    ) -> io::Result<Option<Reply>> {
        let now = client.host().now();
        if let ChannelStage::Asked { connection, ends_at } = &mut self.stage {
            if !connection.has_input() && now < *ends_at {
                return Ok(None);
            }
            return self.take_reply().map(Some);
        }

        let Some(mut connection) = self.connect(client, times.connect)? else { return Ok(None) };
        let endpoint = &client.nodes.endpoints()[self.node.endpoint];
        connection.send(endpoint, read, &read.target(times.node), times.silence)?;
        self.stage = ChannelStage::Asked { connection, ends_at: now + times.reply };
        Ok(None)
    }

    fn take_reply(&mut self) -> io::Result<Reply> {
        let ChannelStage::Asked { mut connection, .. } = mem::take(&mut self.stage) else {
            return Err(ErrorKind::NotConnected.into());
        };
        let reply = receive(&mut connection, false)?;
        // Keep the connection only if the node confirms `Keva-Heartbeat`. Such a node closes the connection when it
        // needs the capacity for other clients.
        if connection.is_reusable() && reply.head.header("keva-heartbeat").is_some() {
            self.stage = ChannelStage::Idle(connection);
        }
        Ok(reply)
    }

    /// Adds the events that this channel waits for to `wakeups`. A closed or idle channel waits until `due_at`, the
    /// time of its next use.
    pub(super) fn add_wakeups<'a>(&'a self, due_at: BootTime, wakeups: &mut Wakeups<'a>) {
        match &self.stage {
            ChannelStage::Closed | ChannelStage::Idle(_) => wakeups.at(due_at),
            ChannelStage::LookingUp { .. } => wakeups.at(BootTime::default()),
            ChannelStage::Connecting(connecting) => {
                wakeups.on_input(&*connecting.socket);
                wakeups.at(connecting.ends_at);
            }
            ChannelStage::Asked { connection, .. } => wakeups.on_input(connection.socket()),
        }
    }
}
