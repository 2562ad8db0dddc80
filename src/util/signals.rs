//! The signals whose default action ends the process.

use rustix::process::Signal;

/// The terminating signals that a healthy process can receive. Fault signals such as SIGSEGV are excluded,
/// and so is SIGPIPE, which Rust ignores from the start.
pub const ENDING: [Signal; 14] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::POWER,
    Signal::STKFLT,
];

/// The signals that this process was started with ignored, as `nohup` does with SIGHUP.
#[derive(Clone, Copy, Debug)]
pub struct IgnoredSignals(u64);

impl IgnoredSignals {
    /// Asks the system. Without `/proc`, no signal counts as ignored.
    #[must_use]
    pub fn read() -> IgnoredSignals {
        IgnoredSignals::of("self")
    }

    /// Those that another process ignores now.
    pub(crate) fn of(process: impl std::fmt::Display) -> IgnoredSignals {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
        IgnoredSignals(ignored_signals(&status))
    }

    /// Whether `signal` is ignored.
    #[must_use]
    pub fn contains(self, signal: Signal) -> bool {
        let bit = signal.as_raw() - 1;
        (self.0 >> bit) & 1 != 0
    }
}

/// Parses the mask of ignored signals from `/proc/self/status`.
fn ignored_signals(status: &str) -> u64 {
    let Some(mask) = status.lines().find_map(|line| line.strip_prefix("SigIgn:")) else { return 0 };
    u64::from_str_radix(mask.trim(), 16).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_bits() {
        assert_eq!(ignored_signals("Name:\tkeva\nSigBlk:\t00ff\nSigIgn:\t0000000000001001\n"), 0x1001);
        assert_eq!(ignored_signals("Name:\tkeva\n"), 0);
    }
}
