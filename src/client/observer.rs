//! Reports how a request gets on, so that a command can tell its user of a long wait.

use std::fmt::Debug;
use std::time::Duration;

pub(crate) trait Observer: Send + Sync + Debug {
    /// A request begins to wait. `expected` is how long a healthy node may take. `outage_after` is set if the
    /// call retries without a limit: it is the time after which another call would fail.
    fn on_wait(&self, expected: Duration, outage_after: Option<Duration>) -> Box<dyn WaitObserver>;
}

/// Follows one wait, and is dropped at its end.
pub(crate) trait WaitObserver {
    fn on_attempt(&self, _endpoint: &str) {}

    /// The most useful error so far, and the endpoint that it is about.
    fn on_error(&self, _endpoint: &str, _reason: String) {}

    fn on_reply(&self) {}
}

/// Ignores all reports.
#[derive(Debug)]
pub(crate) struct Silent;

impl Observer for Silent {
    fn on_wait(&self, _: Duration, _: Option<Duration>) -> Box<dyn WaitObserver> {
        Box::new(Silent)
    }
}

impl WaitObserver for Silent {}
