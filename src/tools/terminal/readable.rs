//! Waits for input with a timeout.

use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;

use crate::common::os::clock::poll_readable;

/// Polling interval when no timer can be created.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until `source` is readable, a signal arrives, or `timeout` has passed. Time in suspend counts.
pub(crate) fn wait_readable(source: impl AsFd, timeout: Duration) {
    let polled = poll_readable(source, timeout);
    if !matches!(polled, Ok(()) | Err(Errno::INTR)) {
        // Out of file descriptors: sleep briefly, and let the caller check again.
        thread::sleep(POLL_INTERVAL);
    }
}
