//! Counts the log lines of the nodes, and prints them with `--trace`.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    /// Log lines above the debug level.
    pub(crate) static LINES: Cell<u64> = const { Cell::new(0) };
    /// Streams to clients that a node has aborted.
    pub(crate) static STREAMS_BROKEN_OFF: Cell<u64> = const { Cell::new(0) };
    /// Those of them that were backups.
    pub(crate) static BACKUPS_BROKEN_OFF: Cell<u64> = const { Cell::new(0) };
}

/// Counts the nodes' log lines above the debug level.
struct LineCounter;

/// Whether log lines are also printed.
static IS_TRACING: AtomicBool = AtomicBool::new(false);

impl log::Log for LineCounter {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        LINES.set(LINES.get() + u64::from(record.level() < log::Level::Debug));
        if IS_TRACING.load(Ordering::Relaxed) {
            println!("             {}", record.args());
        }
        let text = record.args().as_str().unwrap_or_default();
        if text == "aborted a client's stream" {
            STREAMS_BROKEN_OFF.set(STREAMS_BROKEN_OFF.get() + 1);
        } else if text.starts_with("aborted a client's backup") {
            BACKUPS_BROKEN_OFF.set(BACKUPS_BROKEN_OFF.get() + 1);
        }
    }

    fn flush(&self) {}
}

/// Installs the logger. Call it once.
pub(crate) fn count_lines(is_tracing: bool) {
    IS_TRACING.store(is_tracing, Ordering::Relaxed);
    log::set_logger(&LineCounter).expect("no other logger is installed");
    log::set_max_level(log::LevelFilter::Debug);
}
