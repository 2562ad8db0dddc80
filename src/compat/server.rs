//! Released functions of the server.

use std::rc::Rc;

use crate::server::client::{ClientConnection, ClientContext};
use crate::util::time::Millis;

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
