//! The host's uptime: a clock that never jumps, and keeps running while the host is suspended.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How long ago the host was started.
#[must_use]
pub fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the clock begins with 0")
}
