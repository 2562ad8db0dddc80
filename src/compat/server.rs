//! Released functions of the server.

use std::rc::Rc;

use crate::replica::io::NodeStorage;
use crate::server::client::{ClientConnection, ClientContext};
use crate::server::clock::Clock;
use crate::server::signals::Signals;
use crate::server::{Listeners, NodeSetup, RunError, run_with};
use crate::util::time::Millis;

/// Runs a node until a signal stops it. Returns the storage, fully synced, for the caller to close. `clock`
/// must have just been started. The node takes no part in early elections.
///
/// # Errors
/// If the storage or an essential system call fails, or a second signal forces the stop. The process must
/// then exit without using the storage again.
pub fn run<S: NodeStorage>(
    setup: NodeSetup<'_, S>,
    listeners: Listeners,
    signals: Signals,
    clock: Clock,
) -> Result<S, RunError> {
    run_with(setup, listeners, signals, clock, false)
}

impl ClientConnection {
    /// A connection over the limit for the number of connections. It gets one response: 503, unless the
    /// request is a health check. The response waits for the request, because many clients treat an earlier
    /// response as a broken connection.
    #[must_use]
    pub fn surplus(now: Millis, context: Rc<ClientContext>) -> ClientConnection {
        let mut connection = ClientConnection::new(now, context);
        connection.is_surplus = true;
        connection.serves_only_probes = true;
        connection
    }
}
