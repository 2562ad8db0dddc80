//! An attempt that waits for a node's reply. The client cannot tell a slow node from one that hangs, so it keeps
//! waiting for one node while it asks the next.

use std::io;

use crate::client::host::{BootTime, Host};
use crate::client::transport::attempt::{Attempt, receive};
use crate::client::transport::connection::Connection;
use crate::client::transport::reply::Reply;

/// An attempt whose request was sent, and that waits for the reply.
#[derive(Debug)]
pub(super) struct OpenAttempt {
    pub(super) attempt: Attempt,
    pub(super) connection: Connection,
    /// The deadline for the reply.
    pub(super) ends_at: BootTime,
}

impl OpenAttempt {
    /// Polls for the reply. Returns the result once the reply has come, or the time is up. With `is_stream`, the body
    /// of a successful reply is left unread.
    pub(super) fn advance(&mut self, host: &dyn Host, is_stream: bool) -> Option<io::Result<Reply>> {
        if !self.connection.has_input() && !host.has_passed(self.ends_at) {
            return None;
        }
        Some(receive(&mut self.connection, is_stream))
    }
}
