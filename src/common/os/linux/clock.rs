//! A clock that keeps running while the host is suspended.

use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::{ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use rustix::time::{clock_gettime, timerfd_create, timerfd_settime};

// rustix passes 64 bits of seconds to musl. On 32-bit ARM, the crate libc binds musl's functions for 32 bits
// unless it has this flag. The clock would then return garbage, and the wall clock would end in 2038.
#[cfg(all(target_env = "musl", target_arch = "arm"))]
const _: () = assert!(
    size_of::<libc::timespec>() == size_of::<rustix::time::Timespec>(),
    "add `--cfg libc_unstable_musl_v1_2` to RUSTFLAGS, as scripts/package.sh does"
);

pub(crate) fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("uptime is not negative")
}

/// Waits until `source` is readable, a signal arrives, or `timeout` has passed by [`uptime`].
pub(crate) fn poll_readable(source: impl AsFd, timeout: Duration) -> Result<(), Errno> {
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
