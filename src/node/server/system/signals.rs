//! Signals as poll events. No signal that can be caught ends the node without a log line.
//!
//! | signal | what the node does |
//! |---|---|
//! | SIGTERM, SIGINT, SIGQUIT, SIGPWR | clean shutdown; a second signal forces it |
//! | SIGRTMIN+3 (systemd, for containers) | the same |
//! | SIGHUP | in a terminal: clean shutdown; otherwise it keeps running and logs that it does not reload |
//! | other signals that end a program by default | keeps running and logs a warning |

use std::fs::File;
use std::io;

use mio::{Interest, Registry, Token};
use rustix::process::{Signal, WaitOptions, wait};
use signal_hook::low_level::signal_name;

use crate::common::os::signals::{SHUTDOWN, real_time_signals};
use crate::common::util::signals::{ENDING, IgnoredSignals};

/// The signal handlers. While this exists, signals no longer end the process directly.
pub struct Signals {
    source: signal_hook_mio::v1_0::Signals,
    /// Whether the node was started from a terminal. If so, it stops when the terminal closes, so that it is
    /// not left running unnoticed.
    has_terminal: bool,
}

impl Signals {
    /// Installs the handlers. Signals that arrive before [`Signals::register`] are not lost.
    ///
    /// # Errors
    /// If a system call fails.
    pub fn take_over() -> io::Result<Signals> {
        let mut signals = Vec::new();
        for signal in ENDING {
            // Under `nohup`, the node keeps running when its terminal closes.
            if signal == Signal::HUP && IgnoredSignals::read().contains(signal) {
                continue;
            }
            signals.push(signal.as_raw());
        }
        if std::process::id() == 1 {
            signals.push(Signal::CHILD.as_raw());
        }

        let source = signal_hook_mio::v1_0::Signals::new(signals)?;
        for signal in real_time_signals() {
            // Valgrind and emulators reserve some of these signals.
            let _ = source.add_signal(signal.as_raw());
        }
        Ok(Signals { source, has_terminal: File::open("/dev/tty").is_ok() })
    }

    /// Registers the signals with the poll.
    ///
    /// # Errors
    /// If the system call fails.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.source, token, Interest::READABLE)
    }

    /// Whether a signal has requested a stop since the last call. Signals that arrive together count as one.
    /// `is_stopping`: an earlier signal has already requested it.
    pub(crate) fn take_stop(&mut self, is_stopping: bool) -> bool {
        let mut wants_stop = false;
        for number in self.source.pending() {
            let name = signal_name(number).unwrap_or("a signal");
            match Signal::from_named_raw(number) {
                _ if SHUTDOWN.contains(&number) => wants_stop = true,
                Some(Signal::CHILD) => reap_orphans(),
                Some(Signal::TERM | Signal::INT | Signal::QUIT) => wants_stop = true,
                // SIGHUP may come several times when a terminal closes, or after a SIGTERM. It must not force
                // the stop.
                Some(Signal::HUP) if is_stopping => {}
                Some(Signal::HUP) if self.has_terminal => wants_stop = true,
                Some(Signal::HUP) => log::warn!(
                    "{name}: the node keeps running and reloads nothing; restart it to apply a changed \
                     configuration; it still logs to the standard error that it was started with"
                ),
                _ => log::warn!("{name}: ignored, the node keeps running; use SIGTERM to stop it"),
            }
        }
        wants_stop
    }
}

/// Reaps the child processes that have exited. As process 1 of a container, the node inherits every orphaned process,
/// and those would otherwise remain as zombies.
fn reap_orphans() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}
