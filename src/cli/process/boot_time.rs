//! A clock that keeps running while the host is suspended. Locks expire during a suspend, but `Instant` and
//! socket timeouts stand still.

use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use rustix::io::Errno;

pub(crate) use crate::client::host::BootTime;
use crate::os::clock::poll_readable;
use crate::util::uptime::uptime;

/// Wake-up interval when there is no deadline to check.
pub(crate) const IDLE_WAIT: Duration = Duration::from_secs(3600);
/// Polling interval when no timer can be created.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

// Only the commands read the real clock. The client asks its host.
impl BootTime {
    pub(in crate::cli) fn now() -> BootTime {
        BootTime(uptime())
    }

    /// The time until this point, or zero if it has passed.
    pub(in crate::cli) fn time_left(self) -> Duration {
        self.since(BootTime::now())
    }

    pub(in crate::cli) fn has_passed(self) -> bool {
        self.time_left().is_zero()
    }

    /// The time since this point.
    pub(in crate::cli) fn elapsed(self) -> Duration {
        BootTime::now().since(self)
    }
}

/// Waits until `source` is readable, a signal arrives, or `timeout` has passed. Time in suspend counts.
pub(crate) fn wait_readable(source: impl AsFd, timeout: Duration) {
    let polled = poll_readable(source, timeout);
    if !matches!(polled, Ok(()) | Err(Errno::INTR)) {
        // Out of file descriptors: sleep briefly, and let the caller check again.
        thread::sleep(POLL_INTERVAL);
    }
}
