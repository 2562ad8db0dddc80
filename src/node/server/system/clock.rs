//! The running node's monotonic clock, and the detection of standstills: times in which the process did not run.

use std::time::Duration;

use crate::common::limits::STANDSTILL_MS;
use crate::common::util::time::Millis;
use crate::common::util::uptime::uptime;

/// For this many milliseconds after a standstill (a time in which the process did not run), the kernel's queues may
/// still deliver requests that were sent before it.
pub const STANDSTILL_ECHO_MS: u64 = 1_000;

/// Monotonic time since the node started. Changes of the wall clock do not affect it. It includes time during
/// which the host was suspended, because that time has passed for clients and other nodes too.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Duration,
    read: fn() -> Duration,
}

impl Clock {
    /// A clock that starts at 0.
    #[must_use]
    pub fn start() -> Clock {
        Clock::reading(uptime)
    }

    /// A clock that starts at 0 and uses another time source.
    #[must_use]
    pub fn reading(read: fn() -> Duration) -> Clock {
        Clock { start: read(), read }
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Millis {
        Clock::millis(self.elapsed())
    }

    /// The current time, at the system's full resolution.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        (self.read)().saturating_sub(self.start)
    }

    /// Converts a result of [`Clock::elapsed`].
    #[must_use]
    pub fn millis(elapsed: Duration) -> Millis {
        Millis(elapsed.as_secs() * 1_000 + u64::from(elapsed.subsec_millis()))
    }
}

/// Estimates how long requests may have waited before the node could read them.
///
/// The node reads its sockets at least once in each maintenance interval. A longer gap is a *standstill*: the
/// process or the host was suspended, or a turn was very slow. In the meantime clients may have given up, and
/// others may have written newer values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standstill {
    /// When the node last read its sockets.
    last_read_at: Millis,
    /// The length of the last standstill.
    length_ms: u64,
    /// The longer of the last standstill and the one immediately before it.
    standstill_ms: u64,
    /// Until this time, the kernel may still deliver requests that were sent before the standstill ended.
    backlog_until: Millis,
    /// The time of the last read that may have returned a request sent before the standstill ended.
    last_backlog_read_at: Millis,
}

impl Standstill {
    /// Notes that the node reads its sockets, and must be called each time. Returns [`Standstill::standstill_ms`] for
    /// the requests that it reads now.
    pub(crate) fn update(&mut self, now: Millis) -> u64 {
        let before = std::mem::replace(&mut self.last_read_at, now);
        if now - before > STANDSTILL_MS {
            // Requests from before the previous standstill may still be queued. Earlier standstills are
            // ignored, because a slow disk causes many in a row.
            let earlier_ms = if before < self.backlog_until { self.length_ms } else { 0 };
            self.length_ms = now - before;
            self.standstill_ms = self.length_ms.max(earlier_ms);
            self.backlog_until = now.after(STANDSTILL_ECHO_MS);
        }

        if before < self.backlog_until {
            self.last_backlog_read_at = now;
        }
        self.standstill_ms(now)
    }

    /// How long a request that was read at `read_at` may have waited unread while the node was suspended or stalled, in
    /// milliseconds.
    #[must_use]
    pub(crate) fn standstill_ms(&self, read_at: Millis) -> u64 {
        if read_at <= self.last_backlog_read_at { self.standstill_ms } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_lose_the_time_of_the_standstill() {
        let hour = 3_600_000;
        let echo = STANDSTILL_ECHO_MS;
        let reads = [
            (1_000, 0),
            // An idle node sleeps until its next maintenance, which may be late.
            (STANDSTILL_MS, 0),
            (STANDSTILL_MS, 0),
            (hour, hour),
            (echo - 1, hour),
            // More standstills follow before all requests are read, as with a slow disk.
            (3_000, hour),
            (3_000, 3_000),
            (3_000, 3_000),
            // The request may already have been queued at the previous read.
            (echo, 3_000),
            (echo, 0),
            (hour, hour),
        ];

        let mut standstill = Standstill::default();
        let mut now = Millis(0);
        for (pause, lost) in reads {
            now = now.after(pause);
            assert_eq!(standstill.update(now), lost, "at {now}");
        }
        assert_eq!(
            standstill.standstill_ms(Millis(hour)),
            hour,
            "a request that was read earlier has also waited through the standstill"
        );
    }
}
