//! A clock that keeps running while the host is suspended.

use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::{ClockId, Timespec, clock_gettime};

/// The timeout of `poll` stands still during a suspend. So a wait ends at most this long after the host has woken.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// On macOS, this clock counts a suspend: see clock_gettime(3).
pub(crate) fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().expect("uptime is not negative")
}

/// Waits until `source` is readable, a signal arrives, or `timeout` has passed by [`uptime`].
pub(crate) fn poll_readable(source: impl AsFd, timeout: Duration) -> Result<(), Errno> {
    let deadline = uptime().saturating_add(timeout);
    loop {
        let time_left = deadline.saturating_sub(uptime());
        let wait = Timespec::try_from(time_left.min(WAIT_MAX)).expect("the wait is short");
        let ready = poll(&mut [PollFd::new(&source, PollFlags::IN)], Some(&wait))?;
        if ready > 0 || time_left.is_zero() {
            return Ok(());
        }
    }
}
