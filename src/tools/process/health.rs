//! When the next health check is due, and when its failures make a service sick.

use std::time::Duration;

use crate::client::host::BootTime;

/// The longest pause after a failed health check. It is short, so that a starting service is soon seen to be healthy.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Whether a service is still starting, healthy, or unhealthy, according to its health check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HealthStage {
    Starting { until: BootTime },
    Passing,
    Sick,
}

/// What a failed check means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckOutcome {
    /// The failure does not count, because the service is starting or was sick already.
    Ignored,
    Tolerated {
        failures: u32,
        failures_max: u32,
    },
    Sick,
}

/// The state of a repeated health check: its recent results, and when its next run is due.
#[derive(Debug)]
pub struct Health {
    interval: Duration,
    /// The pause after a failed check while the service starts or is sick.
    retry_pause: Duration,
    failures_max: u32,
    stage: HealthStage,
    /// The number of consecutive failed checks, up to `failures_max`. Failures that are ignored while the service
    /// starts do not count.
    failures: u32,
    due_at: BootTime,
}

impl Health {
    /// Creates the state, with the first check due at once. Failures before the first success count only from
    /// `started_by` on.
    #[must_use]
    pub fn new(interval: Duration, failures_max: u32, started_by: BootTime) -> Health {
        let stage = HealthStage::Starting { until: started_by };
        let retry_pause = interval.min(RETRY_PAUSE_MAX);
        Health { interval, retry_pause, failures_max, stage, failures: 0, due_at: BootTime::default() }
    }

    /// Makes the whole interval pass between two checks, even while they fail.
    pub(crate) fn keep_interval(&mut self) {
        self.retry_pause = self.interval;
    }

    #[must_use]
    pub fn due_at(&self) -> BootTime {
        self.due_at
    }

    /// Whether the service counts as healthy: a check has succeeded, and fewer than `failures_max` have failed since.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.stage == HealthStage::Passing
    }

    #[must_use]
    pub fn is_sick(&self) -> bool {
        self.stage == HealthStage::Sick
    }

    /// Records a successful check. Returns whether this is a recovery from failures that had counted.
    pub fn on_success(&mut self, now: BootTime) -> bool {
        let had_failures = self.failures > 0;
        self.due_at = now + self.interval;
        self.stage = HealthStage::Passing;
        self.failures = 0;
        had_failures
    }

    pub fn on_failure(&mut self, now: BootTime) -> CheckOutcome {
        self.due_at = now + self.retry_pause;
        let is_counted = match self.stage {
            HealthStage::Starting { until } => until <= now,
            HealthStage::Passing => true,
            HealthStage::Sick => false,
        };
        if !is_counted {
            return CheckOutcome::Ignored;
        }

        self.failures += 1;
        if self.failures < self.failures_max {
            self.due_at = now + self.interval;
            return CheckOutcome::Tolerated { failures: self.failures, failures_max: self.failures_max };
        }
        self.stage = HealthStage::Sick;
        CheckOutcome::Sick
    }

    /// Makes the service sick without further checks.
    pub(crate) fn fall_sick(&mut self) {
        self.stage = HealthStage::Sick;
        self.failures = self.failures_max;
    }

    /// Moves the first check to `due_at`. Failures before the first success are ignored for `start_time` from then.
    pub(crate) fn delay_start(&mut self, due_at: BootTime, start_time: Duration) {
        self.due_at = due_at;
        self.stage = HealthStage::Starting { until: due_at + start_time };
    }

    /// Makes the next check due after the interval, but no sooner than in a second.
    pub(crate) fn postpone(&mut self, now: BootTime) {
        self.due_at = now + self.interval.max(RETRY_PAUSE_MAX);
    }

    /// Resets the count of failed checks.
    pub(crate) fn forget_failures(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_in_a_row_after_the_start_make_a_service_sick() {
        let at = |seconds| BootTime(Duration::from_secs(seconds));
        let state = |health: &Health| (health.is_passing(), health.is_sick(), health.due_at());
        let tolerated = CheckOutcome::Tolerated { failures: 1, failures_max: 2 };
        let mut health = Health::new(Duration::from_secs(5), 2, at(10));
        for (now, verdict, is_sick, due_at) in [
            (9, CheckOutcome::Ignored, false, 10),
            (10, tolerated, false, 15),
            (15, CheckOutcome::Sick, true, 16),
            (16, CheckOutcome::Ignored, true, 17),
        ] {
            assert_eq!(health.on_failure(at(now)), verdict, "at {now}");
            assert_eq!(state(&health), (false, is_sick, at(due_at)), "at {now}");
        }

        assert!(health.on_success(at(20)));
        assert_eq!(state(&health), (true, false, at(25)));
        assert_eq!(health.on_failure(at(25)), tolerated);
        health.postpone(at(26));
        health.forget_failures();
        assert_eq!(state(&health), (true, false, at(31)));
        assert!(!health.on_success(at(31)), "the failure was forgotten");

        health.keep_interval();
        for now in [36, 41, 46] {
            health.on_failure(at(now));
            assert_eq!(health.due_at(), at(now + 5));
        }
        assert!(health.is_sick());
    }
}
