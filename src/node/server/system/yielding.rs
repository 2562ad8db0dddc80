//! Decides whether the poll loop may yield the processor before it polls.
//!
//! If clients and peers share the processor, a yield lets more requests arrive, so that each turn finds a larger batch.
//! They soon wait for the node, and give the processor back. But a program that only computes keeps it for a whole time
//! slice. So a slow yield starts a backoff.

use std::time::Duration;

/// A longer yield has probably run an unrelated program. Linux gives such a program 2 to 4 ms on most
/// systems. With a tick of 1 ms and one core, its slices can be shorter than this, and then start no backoff.
const QUICK_YIELD_MAX: Duration = Duration::from_micros(1500);
/// The backoff is this many times as long as the slow yield, so such yields take about 3 % of the time.
const BACKOFF_FACTOR: u32 = 30;
/// The longest backoff. A yield can seem to last for hours if the host is suspended meanwhile.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The time without yields after a slow one. All times are those of the node's clock.
#[derive(Default, Debug)]
pub(in crate::node::server) struct YieldBackoff {
    ends_at: Duration,
}

impl YieldBackoff {
    /// Calls `yield_processor`, unless a backoff lasts. That function returns the time after the yield.
    pub(in crate::node::server) fn try_yield(
        &mut self,
        now: Duration,
        yield_processor: impl FnOnce() -> Duration,
    ) {
        if now < self.ends_at {
            return;
        }
        let ended_at = yield_processor();
        let duration = ended_at.saturating_sub(now);
        if duration > QUICK_YIELD_MAX {
            self.ends_at = ended_at + BACKOFF_MAX.min(duration * BACKOFF_FACTOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(100);

    /// Counts the yields of a loop that works for a second, in turns of 100 microseconds.
    fn count_yields(backoff: &mut YieldBackoff, start: Duration, yield_time: Duration) -> u32 {
        let mut now = start;
        let mut count = 0;
        for _ in 0..10_000 {
            now += Duration::from_micros(100);
            backoff.try_yield(now, || {
                now += yield_time;
                count += 1;
                now
            });
        }
        count
    }

    #[test]
    fn each_turn_yields_while_the_processor_comes_back_quickly() {
        assert_eq!(count_yields(&mut YieldBackoff::default(), START, Duration::from_micros(300)), 10_000);
    }

    #[test]
    fn a_busy_program_gets_few_time_slices() {
        let time_slice = Duration::from_millis(4);
        let lost = time_slice * count_yields(&mut YieldBackoff::default(), START, time_slice);
        assert!(lost > time_slice && lost < Duration::from_millis(50), "{lost:?}");
    }

    #[test]
    fn yields_resume_soon_after_the_host_was_suspended() {
        let mut backoff = YieldBackoff::default();
        let woken_at = START + Duration::from_secs(3600);
        backoff.try_yield(START, || woken_at);
        assert_eq!(count_yields(&mut backoff, woken_at, Duration::ZERO), 0);
        assert_eq!(count_yields(&mut backoff, woken_at + BACKOFF_MAX, Duration::ZERO), 10_000);
    }
}
