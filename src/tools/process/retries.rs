//! When `keva pull` and `keva watch` run a failed command again.

use std::time::Duration;

use crate::tools::duration::rough_text;
use crate::tools::process::boot_time::BootTime;
use crate::tools::terminal::output::warn;

/// The pause before a retry doubles between these limits.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Counts the failures of the user's command for one change of the keys.
#[derive(Clone, Copy)]
pub(crate) struct Retries {
    /// `None` means no limit: a service that has missed a change stays wrong until its command succeeds.
    limit: Option<u32>,
    failures: u32,
}

impl Retries {
    pub(crate) fn new(limit: Option<u32>) -> Retries {
        Retries { limit, failures: 0 }
    }

    pub(crate) fn are_used_up(self) -> bool {
        self.limit.is_some_and(|limit| self.failures >= limit)
    }

    /// Prints `failure` with what happens next. Returns the time of the retry, if there is one.
    pub(crate) fn on_failure(&mut self, failure: &str) -> Option<BootTime> {
        if self.are_used_up() {
            warn(&format!("{failure}; continuing"));
            return None;
        }

        let pause = RETRY_PAUSE_MAX.min(RETRY_PAUSE_MIN * 2_u32.saturating_pow(self.failures));
        let advice = if self.limit.is_none() && self.failures == 0 {
            ", and until it succeeds; --command-retries limits that"
        } else {
            ""
        };
        warn(&format!("{failure}; trying again in {}{advice}", rough_text(pause)));
        self.failures = self.failures.saturating_add(1);
        Some(BootTime::now() + pause)
    }

    pub(crate) fn on_success(self, revision: u64) {
        if self.failures > 0 {
            warn(&format!("the command has now succeeded at revision {revision}"));
        }
    }
}
