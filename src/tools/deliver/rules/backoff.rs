//! The backoff before a host tries a change again, after a failure that the host itself may have caused.

use std::time::Duration;

use crate::client::host::BootTime;
use crate::tools::deliver::rules::report::FaultKind;

/// The first pause before a host tries a failed change again. It doubles with each further failure of that change.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The longest pause of a sick host: one whose service was unhealthy before the change. Such a host keeps trying,
/// because it may need the change to become healthy.
const SICK_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// The longest pause after an I/O error. It is short, because only another trial shows that the disk works again.
const IO_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The pause between a host's trials of one change.
#[derive(Default)]
pub(super) struct TrialBackoff {
    pause: Duration,
    ends_at: BootTime,
    cause: FaultKind,
}

impl TrialBackoff {
    /// Starts the pause after a failed trial. It is twice as long as the last one, up to the limit for this cause.
    pub(super) fn on_failure(&mut self, now: BootTime, cause: FaultKind) {
        let pause_max = if cause == FaultKind::Io { IO_PAUSE_MAX } else { SICK_PAUSE_MAX };
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, pause_max);
        self.ends_at = now + self.pause;
        self.cause = cause;
    }

    /// Whether the pause ends early once the service passes its checks. After an I/O error it does not, because a host
    /// with a full disk still passes them.
    pub(super) fn ends_when_healthy(&self) -> bool {
        self.cause != FaultKind::Io
    }

    pub(super) fn end(&mut self) {
        self.ends_at = BootTime::default();
    }

    pub(super) fn is_over(&self, now: BootTime) -> bool {
        self.ends_at <= now
    }
}
