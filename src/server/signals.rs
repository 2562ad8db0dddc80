//! Signals as events of the poll. None ends the node without a word.
//!
//! | signal | what the node does |
//! |---|---|
//! | SIGTERM, SIGINT, SIGQUIT, SIGPWR, and SIGRTMIN+3, by which systemd stops containers | stops in good order, and at once when another one comes |
//! | SIGHUP | at a terminal, which was closed then, the same; else it goes on, and says that it reads nothing anew |
//! | the others that end programs | goes on, and says so |

use std::fs::File;
use std::io;

use mio::{Interest, Registry, Token};
use rustix::process::{Signal, WaitOptions, wait};
use signal_hook::low_level::signal_name;

use crate::util::signals::{ENDING, is_ignored};

/// The real-time signals of Linux that a C library leaves to programs.
const REAL_TIME: std::ops::RangeInclusive<i32> = if cfg!(target_env = "musl") { 35..=64 } else { 34..=64 };
/// SIGRTMIN+3, as the GNU C library counts them.
const HALT: i32 = 37;

/// See the module's text. While this exists, signals no longer end the process by themselves.
pub struct Signals {
    source: signal_hook_mio::v1_0::Signals,
    /// Whether the node was started at a terminal. When that is closed, nobody may be left who knows of the node.
    has_terminal: bool,
}

impl Signals {
    /// Takes the signals over. What comes before [`Signals::register`] is not lost.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn take_over() -> io::Result<Signals> {
        // `nohup` is for a node that is to stay when its terminal is closed.
        let is_wanted = |signal: &Signal| *signal != Signal::HUP || !is_ignored(*signal);
        let mut signals: Vec<i32> = ENDING.into_iter().filter(is_wanted).map(Signal::as_raw).collect();
        if std::process::id() == 1 {
            signals.push(Signal::CHILD.as_raw());
        }
        let source = signal_hook_mio::v1_0::Signals::new(signals)?;
        // Valgrind and emulators keep some of these for themselves.
        REAL_TIME.for_each(|signal| drop(source.add_signal(signal)));
        Ok(Signals { source, has_terminal: File::open("/dev/tty").is_ok() })
    }

    /// Reports them to the poll.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.source, token, Interest::READABLE)
    }

    /// Whether the process was asked to stop since the last call. Signals that came together count as one. `is_stopping`: it
    /// was asked earlier.
    pub fn take_stop(&mut self, is_stopping: bool) -> bool {
        let mut is_asked = false;
        for number in self.source.pending() {
            let name = signal_name(number).unwrap_or("a signal");
            match Signal::from_named_raw(number) {
                None if number == HALT => is_asked = true,
                // What others have left to process 1 of a container.
                Some(Signal::CHILD) => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
                Some(Signal::TERM | Signal::INT | Signal::QUIT | Signal::POWER) => is_asked = true,
                // Several are sent when a terminal is closed, or behind a SIGTERM: they do not mean more haste.
                Some(Signal::HUP) if is_stopping => {}
                Some(Signal::HUP) if self.has_terminal => is_asked = true,
                Some(Signal::HUP) => log::warn!(
                    "{name}: the node goes on as it is; to have it read a changed configuration, restart it; its log is \
                     what it was started with as standard error"
                ),
                _ => log::warn!("{name}: it has no meaning here, and the node goes on; stop it with SIGTERM"),
            }
        }
        is_asked
    }
}
