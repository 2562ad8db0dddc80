//! The host's uptime: a clock that never jumps, and keeps running while the host is suspended.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

// rustix passes 64 bits of seconds to musl. On 32-bit ARM, the crate libc binds musl's functions for 32 bits
// unless it has this flag. The clock would then return garbage, and the wall clock would end in 2038.
#[cfg(all(target_env = "musl", target_arch = "arm"))]
const _: () = assert!(
    size_of::<libc::timespec>() == size_of::<rustix::time::Timespec>(),
    "add `--cfg libc_unstable_musl_v1_2` to RUSTFLAGS, as scripts/package.sh does"
);

/// The time since the host booted.
#[must_use]
pub fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("uptime is not negative")
}
