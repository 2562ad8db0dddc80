//! The host's uptime: a clock that never jumps, and keeps running while the host is suspended.

use std::time::Duration;

use crate::common::os::clock;

/// The time since the host booted.
#[must_use]
pub fn uptime() -> Duration {
    clock::uptime()
}
