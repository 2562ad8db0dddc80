//! An attempt that waits for a node's reply. The client cannot tell a slow node from one that hangs, so it keeps
//! waiting for one node while it asks the next.

use std::io;

use crate::client::call::Client;
use crate::client::host::BootTime;
use crate::client::transport::attempt::{Attempt, Wakeups, receive};
use crate::client::transport::connection::Connection;
use crate::client::transport::proof::{Proof, Proven};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;

/// An attempt whose request was sent, and that waits for the reply.
#[derive(Debug)]
pub(super) struct OpenAttempt {
    pub(super) attempt: Attempt,
    pub(super) connection: Connection,
    /// The deadline for the reply.
    pub(super) ends_at: BootTime,
    /// A reply without `Keva-*` headers, held back while the client verifies that Keva is behind its address.
    unproven: Option<(Reply, Proof)>,
}

impl OpenAttempt {
    pub(super) fn new(attempt: Attempt, connection: Connection, ends_at: BootTime) -> OpenAttempt {
        OpenAttempt { attempt, connection, ends_at, unproven: None }
    }

    /// Polls for the reply. Returns the result once the reply has come, or the time is up. With `is_stream`, the body
    /// of a successful reply is left unread.
    pub(super) fn advance(
        &mut self,
        client: &mut Client,
        request: &Request,
        is_stream: bool,
    ) -> Option<io::Result<Reply>> {
        let node = self.attempt.node;
        if self.unproven.is_none() {
            if !self.connection.has_input() && !client.host().has_passed(self.ends_at) {
                return None;
            }
            let reply = match receive(&mut self.connection, client.nodes.endpoints(), node, is_stream) {
                Ok(reply) => reply,
                Err(error) => return Some(Err(error)),
            };
            if !reply.needs_proof() {
                return Some(Ok(reply));
            }
            self.unproven = Some((reply, Proof::new(node)));
        }

        let (_, proof) = self.unproven.as_mut()?;
        let proven = match proof.advance(client, request) {
            Some(proven) => proven,
            None if client.host().has_passed(self.ends_at) => Proven::Nothing,
            None => return None,
        };
        if proven == Proven::Address {
            client.nodes.endpoint_mut(node).trust(node.address);
        }
        let (mut reply, _) = self.unproven.take()?;
        reply.head.is_trusted = proven != Proven::Nothing;
        Some(Ok(reply))
    }

    pub(super) fn add_wakeups<'a>(&'a self, wakeups: &mut Wakeups<'a>) {
        match &self.unproven {
            Some((_, proof)) => proof.add_wakeups(wakeups),
            None => wakeups.on_input(self.connection.socket()),
        }
    }
}
