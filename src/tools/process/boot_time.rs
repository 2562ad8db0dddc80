//! A clock that keeps running while the host is suspended. Locks expire during a suspend, but `Instant` and
//! socket timeouts stand still.

use std::time::Duration;

pub(crate) use crate::client::host::BootTime;
use crate::common::util::uptime::uptime;

/// Wake-up interval when there is no deadline to check.
pub(crate) const IDLE_WAIT: Duration = Duration::from_secs(3600);

// Only the commands read the real clock. The client asks its host.
impl BootTime {
    pub(in crate::tools) fn now() -> BootTime {
        BootTime(uptime())
    }

    /// The time until this point, or zero if it has passed.
    pub(in crate::tools) fn time_left(self) -> Duration {
        self.since(BootTime::now())
    }

    pub(in crate::tools) fn has_passed(self) -> bool {
        self.time_left().is_zero()
    }

    /// The time since this point.
    pub(in crate::tools) fn elapsed(self) -> Duration {
        BootTime::now().since(self)
    }
}
