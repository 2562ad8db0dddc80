//! Time as the core sees it: a number of milliseconds that the caller passes in.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Sub;

/// A point in time: milliseconds on a monotonic clock with an arbitrary start. The event loop reads the clock
/// before and after a turn's input and passes the value down. Lower layers never read a clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Millis(pub u64);

impl Millis {
    /// Later than every deadline that will ever be set.
    pub const NEVER: Millis = Millis(u64::MAX);

    /// This point plus `millis`, saturating at [`Millis::NEVER`].
    #[must_use]
    pub fn after(self, millis: u64) -> Millis {
        Millis(self.0.saturating_add(millis))
    }
}

impl Sub for Millis {
    type Output = u64;

    /// The milliseconds from `earlier` to `self`, 0 when `earlier` is not earlier.
    fn sub(self, earlier: Millis) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Hash for Millis {
    /// Hashes nothing, so that the model checker merges states that differ only in timing. That is sound
    /// because safety must not depend on time.
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// The cluster's agreed time, in milliseconds. It starts with the cluster and advances while a majority runs.
/// The leader writes it into the log. It never goes back and never runs faster than real time. 0 means
/// unknown.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct LogicalTime(pub u64);

impl LogicalTime {
    /// This point plus `millis`.
    #[must_use]
    pub fn after(self, millis: u64) -> LogicalTime {
        LogicalTime(self.0.saturating_add(millis))
    }
}

impl Sub for LogicalTime {
    type Output = u64;

    /// The milliseconds from `earlier` to `self`, 0 when `earlier` is not earlier.
    fn sub(self, earlier: LogicalTime) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
