//! A clock that keeps running while the host is suspended. Locks expire during a suspend, but `Instant` and
//! socket timeouts stand still.

use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use rustix::time::{timerfd_create, timerfd_settime};

pub(crate) use crate::client::host::BootTime;
use crate::util::uptime::uptime;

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
    let polled = poll_until(source, timeout);
    if !matches!(polled, Ok(()) | Err(Errno::INTR)) {
        // Out of file descriptors: sleep briefly, and let the caller check again.
        thread::sleep(POLL_INTERVAL);
    }
}

fn poll_until(source: impl AsFd, timeout: Duration) -> Result<(), Errno> {
    let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?;
    let nothing = Timespec { tv_sec: 0, tv_nsec: 0 };
    // A timeout of zero would disarm the timer.
    let timeout = timeout.max(Duration::from_millis(1));
    let it_value = Timespec::try_from(timeout).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 });
    let once = Itimerspec { it_interval: nothing, it_value };
    timerfd_settime(&timer, TimerfdTimerFlags::empty(), &once)?;

    let mut sources = [PollFd::new(&source, PollFlags::IN), PollFd::new(&timer, PollFlags::IN)];
    poll(&mut sources, None)?;
    Ok(())
}
