//! The only clock that the running node reads.

use std::time::Duration;

use crate::limits::{STANDSTILL_ECHO_MS, STANDSTILL_MS};
use crate::util::time::Millis;
use crate::util::uptime::uptime;

/// Milliseconds since the node was started, from a clock that never goes back. Wall clock changes do not show in it, and
/// the time that the host has slept does: to clients and to the other nodes it was as long.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Duration,
    read: fn() -> Duration,
}

impl Clock {
    /// A clock that begins at 0.
    #[must_use]
    pub fn start() -> Clock {
        Clock::reading(uptime)
    }

    /// The same for time that comes from elsewhere.
    #[must_use]
    pub fn reading(read: fn() -> Duration) -> Clock {
        Clock { start: read(), read }
    }

    /// The time now.
    #[must_use]
    pub fn now(&self) -> Millis {
        Clock::millis(self.elapsed())
    }

    /// The time now, as exactly as the system tells it.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        (self.read)().saturating_sub(self.start)
    }

    /// The point in time at which this much had passed.
    #[must_use]
    pub fn millis(elapsed: Duration) -> Millis {
        Millis(u64::try_from(elapsed.as_millis()).expect("a node does not run for half a billion years"))
    }
}

/// How long requests may have waited before the node could read them.
///
/// The node looks at its sockets at least as often as its housekeeping is due. Where it did not, its process or its host stood
/// still, or a turn took long. Clients may have given up meanwhile, and others may have written newer values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standstill {
    looked_at: Millis,
    /// Of the last one.
    length_ms: u64,
    /// The same, or the length of the one right before it, if that was longer.
    lost_ms: u64,
    /// What the system holds before this may have been sent before its end.
    echo_until: Millis,
    /// The last look that may have found such a request.
    last_echo: Millis,
}

impl Standstill {
    /// The node looks at its sockets now. Returns what [`Standstill::lost_ms`] says of requests that it reads.
    pub fn look(&mut self, now: Millis) -> u64 {
        let before = std::mem::replace(&mut self.looked_at, now);
        if now - before > STANDSTILL_MS {
            // What was sent before the last one may still be there. More are not counted: a slow disk makes many in a row.
            let earlier_ms = if before < self.echo_until { self.length_ms } else { 0 };
            self.length_ms = now - before;
            self.lost_ms = self.length_ms.max(earlier_ms);
            self.echo_until = now.after(STANDSTILL_ECHO_MS);
        }
        if before < self.echo_until {
            self.last_echo = now;
        }
        self.lost_ms(now)
    }

    /// How much of its time a request may have lost that was read at `read_at`, in milliseconds.
    #[must_use]
    pub fn lost_ms(&self, read_at: Millis) -> u64 {
        if read_at <= self.last_echo { self.lost_ms } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_lose_the_time_of_the_standstill() {
        let (hour, echo) = (3_600_000, STANDSTILL_ECHO_MS);
        let looks = [
            (1_000, 0),
            // At rest, the node sleeps until its next housekeeping, which may be late.
            (STANDSTILL_MS, 0),
            (STANDSTILL_MS, 0),
            (hour, hour),
            (echo - 1, hour),
            // It stands still again before all requests were read, and again. A slow disk does that.
            (3_000, hour),
            (3_000, 3_000),
            (3_000, 3_000),
            // It was there when the node looked last, or may have been.
            (echo, 3_000),
            (echo, 0),
            (hour, hour),
        ];
        let mut standstill = Standstill::default();
        let mut now = Millis(0);
        for (pause, lost) in looks {
            now = now.after(pause);
            assert_eq!(standstill.look(now), lost, "at {now}");
        }
        assert_eq!(
            standstill.lost_ms(Millis(hour)),
            hour,
            "what was read before has waited for others since then"
        );
    }
}
