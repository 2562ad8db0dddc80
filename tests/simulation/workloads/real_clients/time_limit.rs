//! Every call ends in its time. Only the time in which the host is awake counts.
//!
//! The client lets a request or a reply take long while its bytes keep moving. So a stall within a message has a limit
//! of its own, and does not count either.

use std::time::Duration;

use super::host::micros;

/// The shortest time for an attempt, and the longest between two looks at the clock.
const STEP: Duration = Duration::from_millis(100);
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(2);
const GRACE_MAX: Duration = Duration::from_secs(2);
const STALL_MAX: Duration = Duration::from_secs(7);

/// The longest time for one request. Its last attempt begins within the timeout, connects, and waits for the reply.
pub(super) fn request_time(timeout: Duration) -> Duration {
    let connect = (2 * timeout).clamp(2 * STEP, CONNECT_MAX);
    let grace = (timeout / 4).clamp(STEP, GRACE_MAX);
    timeout + connect + grace + 2 * STEP
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct TimeLimit {
    call: &'static str,
    total: Duration,
    after_signal: Duration,
    spent_us: u64,
    spent_after_signal_us: u64,
}

impl TimeLimit {
    pub(super) fn new(call: &'static str, total: Duration) -> TimeLimit {
        TimeLimit { call, total, after_signal: total, spent_us: 0, spent_after_signal_us: 0 }
    }

    /// The signal cancels the call, which may then take this long to clean up.
    pub(super) fn cancellable(self, cleanup: Duration) -> TimeLimit {
        TimeLimit { after_signal: CONNECT_MAX + STEP + cleanup, ..self }
    }

    pub(super) fn spend(&mut self, waited_us: u64, since_signal_us: Option<u64>) {
        self.spent_us += waited_us;
        self.spent_after_signal_us += waited_us.min(since_signal_us.unwrap_or(0));

        let TimeLimit { call, total, after_signal, .. } = *self;
        assert!(self.spent_us <= micros(total), "{call} takes more than {total:?}");
        let is_prompt = self.spent_after_signal_us <= micros(after_signal);
        assert!(is_prompt, "{call} goes on for more than {after_signal:?} after a signal");
    }

    pub(super) fn check_stall(&self, waited_us: u64) {
        assert!(waited_us <= micros(STALL_MAX), "{} waits {waited_us} us for the next byte", self.call);
    }
}
