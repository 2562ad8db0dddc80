//! Tells a user at a terminal how far a long task is. Scripts and cron get nothing.

use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use crate::tools::terminal::output::warn;

/// Delay before the first message. A shorter task needs none.
const DELAY: Duration = Duration::from_secs(1);
/// Interval between messages. Each is a whole line, so that warnings and signals cannot garble it.
const INTERVAL: Duration = Duration::from_secs(3);

/// The progress of one task. The default prints nothing.
#[derive(Debug, Default)]
pub(crate) struct ProgressMeter {
    task: &'static str,
    /// When the next message is due. `None` without a terminal.
    due: Option<Instant>,
}

impl ProgressMeter {
    pub(crate) fn start(task: &'static str) -> ProgressMeter {
        let due = if stderr().is_terminal() { Some(Instant::now() + DELAY) } else { None };
        ProgressMeter { task, due }
    }

    /// Prints a message if one is due.
    pub(crate) fn report(&mut self, done: u64, total: u64) {
        let Some(due) = self.due else { return };
        if due <= Instant::now() {
            let percent = done.saturating_mul(100) / total.max(1);
            warn(&format!("{}: {done} of {total} ({percent} %)", self.task));
            self.due = Some(Instant::now() + INTERVAL);
        }
    }
}
