//! Something that fails now and then, such as a cable or a health check.

use fastrand::Rng;

use crate::runner::plan::exponential;

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Flapping {
    rng: Rng,
    mean_up_us: u64,
    mean_down_us: u64,
    is_up: bool,
    changes_at: u64,
}

impl Flapping {
    pub(super) fn new(now: u64, ttl_us: u64, mut rng: Rng) -> Flapping {
        let mean_up_us = ttl_us * [3, 10, 100][rng.usize(..3)];
        let changes_at = now + exponential(&mut rng, mean_up_us);
        Flapping { rng, mean_up_us, mean_down_us: ttl_us / 2, is_up: true, changes_at }
    }

    pub(super) fn is_up_at(&mut self, now: u64) -> bool {
        while self.changes_at <= now {
            self.is_up = !self.is_up;
            let mean_us = if self.is_up { self.mean_up_us } else { self.mean_down_us };
            self.changes_at += 1 + exponential(&mut self.rng, mean_us);
        }
        self.is_up
    }
}
