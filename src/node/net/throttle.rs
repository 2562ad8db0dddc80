//! Keeps a persistent problem from flooding the log.

use crate::common::util::time::Millis;

/// Milliseconds until a warning about a lasting problem is repeated. The pause doubles up to the maximum.
pub(crate) const REPEATED_WARNING_PAUSE_MS_MIN: u64 = 10_000;
/// Longest pause between two warnings about a lasting problem, in milliseconds.
pub(crate) const REPEATED_WARNING_PAUSE_MS_MAX: u64 = 600_000;

/// Permits the first message of one kind, and later ones after pauses that double.
#[derive(Debug)]
pub struct Throttle {
    not_before: Millis,
    pause: u64,
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle { not_before: Millis(0), pause: REPEATED_WARNING_PAUSE_MS_MIN }
    }
}

impl Throttle {
    /// Whether a message may be logged at `now`. If so, the next pause starts.
    pub(crate) fn permits(&mut self, now: Millis) -> bool {
        if now < self.not_before {
            return false;
        }
        self.not_before = now.after(self.pause);
        self.pause = (self.pause * 2).min(REPEATED_WARNING_PAUSE_MS_MAX);
        true
    }

    /// Starts again with the shortest pause. The next message is permitted after `grace` milliseconds, so
    /// that a short problem is not logged.
    pub fn reset(&mut self, now: Millis, grace: u64) {
        *self = Throttle { not_before: now.after(grace), ..Throttle::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_problem_is_logged_less_and_less_often() {
        let mut throttle = Throttle::default();
        let hour = 3_600_000;
        let times: Vec<u64> = (0..hour).step_by(100).filter(|now| throttle.permits(Millis(*now))).collect();
        assert_eq!(times[..4], [0, 10_000, 30_000, 70_000]);
        assert!(times.len() < 20, "{} lines in an hour", times.len());

        throttle.reset(Millis(hour), 2_000);
        assert!(!throttle.permits(Millis(hour + 1_999)));
        assert!(throttle.permits(Millis(hour + 2_000)));
    }
}
