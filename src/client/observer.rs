//! Reports the progress of a request, so that a command can tell its user about a long wait.

use std::fmt::Debug;
use std::time::Duration;

/// Is notified whenever a request begins to wait for a reply.
pub(crate) trait Observer: Send + Sync + Debug {
    /// Called when a request begins to wait. `expected` is how long a healthy node may take. `outage_after` is set if
    /// the call retries without a limit: it is the timeout after which an ordinary call would fail.
    fn on_wait(&self, expected: Duration, outage_after: Option<Duration>) -> Box<dyn WaitObserver>;

    /// Called when a read must wait for the end of a large change, with a message that says so.
    fn on_mark(&self, _message: &str) {}
}

/// Receives the attempts and errors of one request while it waits. It is dropped when the wait ends.
pub(crate) trait WaitObserver {
    fn on_attempt(&self, _endpoint: &str) {}

    /// Called with the most informative error so far, and the endpoint that it is about.
    fn on_error(&self, _endpoint: &str, _reason: String) {}

    fn on_reply(&self) {}
}

/// An observer that ignores all events.
#[derive(Debug)]
pub(crate) struct Silent;

impl Observer for Silent {
    fn on_wait(&self, _: Duration, _: Option<Duration>) -> Box<dyn WaitObserver> {
        Box::new(Silent)
    }
}

impl WaitObserver for Silent {}
