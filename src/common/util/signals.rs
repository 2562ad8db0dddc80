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

/// The signals that a process ignores, as it does with SIGHUP under `nohup`.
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn what_another_process_ignores_is_seen() {
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' USR1; trap : USR2; echo; read line"]);
        let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        shell.stdout.take().expect("a pipe").read_exact(&mut [0]).expect("the traps are set");

        let pid = Pid::from_child(&shell);
        assert!(IgnoredSignals::of(pid).contains(Signal::USR1));
        assert!(!IgnoredSignals::of(pid).contains(Signal::USR2));

        drop(shell.stdin.take());
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)
            .expect("it ends with its input");
        assert!(!IgnoredSignals::of(pid).contains(Signal::USR2), "a zombie has not begun to ignore it");
        shell.wait().expect("it has ended");
    }
}
