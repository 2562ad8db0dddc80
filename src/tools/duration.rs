//! Durations on the command line and in messages.

use std::time::Duration;

use crate::common::config::units::{parse_duration_ms, rough_duration, show_duration_ms};
use crate::common::limits::TTL_MS_MAX;
use crate::tools::terminal::table::counted;

/// Shortest TTL of `keva lock`, in milliseconds. A renewal must fit in half of it.
pub const LOCK_TTL_MS_MIN: u64 = 1_000;

pub(super) fn duration_or_zero(text: &str) -> Result<Duration, String> {
    match parse_duration_ms(text) {
        Ok(millis) => Ok(Duration::from_millis(millis)),
        Err(error) => Err(format!("it {error}; write 500ms, 30s, 5m, 2h or 7d")),
    }
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let time = duration_or_zero(text)?;
    if time.is_zero() {
        return Err(String::from("it must be greater than zero"));
    }
    Ok(time)
}

/// Formats a duration in the largest unit that fits twice, as in `90 minutes` or `3 days`.
pub(super) fn rough_text(time: Duration) -> String {
    let (number, unit) = rough_duration(time.as_secs());
    counted(number, unit)
}

/// Formats whole seconds as an option takes them, as in `74h`.
pub(super) fn exact_text(time: Duration) -> String {
    show_duration_ms(time.as_secs().saturating_mul(1000))
}

/// Parses a key's time to live.
pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if time > Duration::from_millis(TTL_MS_MAX) {
        return Err(String::from("it must be at most 3650d"));
    }
    Ok(time)
}

/// Parses a lock's time to live, which must be long enough for several requests.
pub(super) fn lock_ttl(text: &str) -> Result<Duration, String> {
    let time = ttl(text)?;
    if time < Duration::from_millis(LOCK_TTL_MS_MIN) {
        return Err(String::from("it must be at least 1s, so that there is time to renew the lock"));
    }
    Ok(time)
}
