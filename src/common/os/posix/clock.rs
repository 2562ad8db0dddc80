//! A clock that keeps running while the host is suspended.

use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::Timespec;

/// Longest single wait. The timeout of `poll` stands still during a suspend. So a wait ends at most this long after the
/// host has woken.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The time since the host booted. On macOS, this clock counts a suspend. `CLOCK_MONOTONIC` does too, but can step back
/// with the wall clock.
#[allow(unsafe_code, reason = "rustix lacks this clock on macOS; see the SAFETY comment")]
pub(crate) fn uptime() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes to `time`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC_RAW, &raw mut time) };
    assert_eq!(result, 0, "the system has this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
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
