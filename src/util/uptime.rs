//! The host's uptime: a clock that never jumps, and keeps running while the host is suspended.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since the host booted.
#[must_use]
pub fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("uptime is not negative")
}
