//! The signals whose default action ends the process.

use rustix::process::{Pid, Signal};

pub(crate) use crate::common::os::signals::ENDING;
use crate::common::os::signals::{ignored_by, ignored_here, real_time_signals};

/// The signal with this number.
pub(crate) fn signal_of(number: i32) -> Option<Signal> {
    if let Some(signal) = Signal::from_named_raw(number) {
        return Some(signal);
    }
    real_time_signals().find(|signal| signal.as_raw() == number)
}

/// The signals that were already ignored when this process started, as SIGHUP is under `nohup`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IgnoredSignals(u64);

impl IgnoredSignals {
    /// Reads the signals that this process ignores. Without `/proc`, no signal counts as ignored.
    #[must_use]
    pub(crate) fn read() -> IgnoredSignals {
        IgnoredSignals(ignored_here())
    }

    /// The signals that another process ignores now.
    pub(crate) fn of(process: Pid) -> IgnoredSignals {
        IgnoredSignals(ignored_by(process))
    }

    /// Whether `signal` is ignored.
    #[must_use]
    pub(crate) fn contains(self, signal: Signal) -> bool {
        let bit = signal.as_raw() - 1;
        (self.0 >> bit) & 1 != 0
    }
}
