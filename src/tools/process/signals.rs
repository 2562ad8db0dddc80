//! Signal handling for commands: delays termination while cleanup is needed, and offers a pause that any
//! signal interrupts.
//!
//! A separate thread receives the signals, whatever the main thread is doing. Default actions are not used,
//! because process 1 (as in a container) has none.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, mem, process};

use rustix::process::Signal;
use signal_hook::{iterator, low_level};

use crate::common::logging::write_final_message;
use crate::common::os::launch::unblock_child_signal;
use crate::common::os::signals::{FAULTS, catch_if_sent, real_time_signals, take_sent_fault};
use crate::common::util::signals::{ENDING, IgnoredSignals, signal_of};
use crate::tools::failure::Failure;
use crate::tools::process::children::{kill_scripts_before_death, reap_unless_supervised};
use crate::tools::process::shutdown::ExitSignal;
use crate::tools::process::waker::Waker;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::log_file::flush_warnings;
use crate::tools::terminal::output::NonBlockingWarnings;

/// The signals that ask a process to stop.
pub(crate) const STOP_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// The signals of `Ctrl-C` and `Ctrl-\`.
pub(super) const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];
/// Signals that end a process by default. They usually report a defect, but any process can send them.
const DEFECTS: [Signal; 3] = [Signal::ABORT, Signal::TRAP, Signal::SYS];
/// Signals that suspend a process by default, and can be caught.
const SUSPENDING: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// Signals that a terminal sends to the command itself. Without a terminal they are passed on, because some servers are
/// controlled with them. They never end this process.
const FOR_COMMAND: [Signal; 4] = [Signal::WINCH, Signal::TTIN, Signal::TTOU, Signal::CONT];

static BEFORE_DEATH: OnceLock<fn(Signal)> = OnceLock::new();

/// The handle to the signal thread.
#[derive(Debug)]
pub struct Signals {
    state: Arc<Mutex<SignalState>>,
    /// Ends the main thread's pause at every signal, including SIGCHLD.
    waker: Waker,
}

/// The state that the signal thread shares with the other threads.
#[derive(Debug, Default)]
struct SignalState {
    /// The signals that have not been handled yet, oldest first, each once.
    pending: VecDeque<Signal>,
    /// The signals of [`FOR_COMMAND`] that wait to be passed on, oldest first, each once.
    for_command: VecDeque<Signal>,
    /// The number of live [`Deferral`]s, which postpone the effect of signals. At zero, a signal ends this process
    /// immediately.
    deferrals: u64,
    /// How many of the `deferrals` [allow a suspend](Signals::defer_exit).
    exit_deferrals: u64,
    /// Whether a signal ends the process immediately if another one is pending.
    ends_at_second: bool,
    /// A temporary file to remove if a signal ends the process.
    temp: Option<PathBuf>,
}

impl Signals {
    /// Installs the handlers. Ignored signals, as under `nohup`, stay ignored. The others end the process.
    ///
    /// # Errors
    /// The handlers cannot be installed.
    pub fn take_over() -> Result<Signals, Failure> {
        Signals::register().map_err(|error| Failure::failed(format!("cannot handle signals: {error}")))
    }

    /// Creates the handle without installing handlers.
    pub(crate) fn new() -> io::Result<Signals> {
        Ok(Signals { state: Arc::default(), waker: Waker::new()? })
    }

    fn register() -> io::Result<Signals> {
        let ignored = IgnoredSignals::read();
        let is_wanted = |signal: &Signal| !ignored.contains(*signal);
        let mut caught = [&ENDING[..], &DEFECTS].concat();
        // In a terminal, Ctrl-Z suspends the whole job. Elsewhere the user's command would run on while its
        // lock expires.
        if File::open("/dev/tty").is_err() {
            caught.push(Signal::TSTP);
            caught.extend(FOR_COMMAND);
        }
        caught.retain(is_wanted);

        let mut incoming = iterator::Signals::new(caught.into_iter().map(Signal::as_raw))?;
        for signal in real_time_signals().filter(is_wanted) {
            // Valgrind and emulators reserve some of these signals.
            let _ = incoming.add_signal(signal.as_raw());
        }
        incoming.add_signal(Signal::CHILD.as_raw())?;
        unblock_child_signal();
        for fault in FAULTS.into_iter().filter(is_wanted) {
            catch_if_sent(fault)?;
        }

        let signals = Signals::new()?;
        let state = Arc::clone(&signals.state);
        let waker = signals.waker();
        let started = start_thread(move || {
            for signal in incoming.forever().filter_map(signal_of) {
                if let Some(fault) = take_sent_fault() {
                    lock(&state).receive(fault);
                }
                if signal == Signal::CHILD {
                    reap_unless_supervised();
                } else {
                    lock(&state).receive(signal);
                }
                waker.wake();
            }
        });
        started.map_err(io::Error::other)?;
        Ok(signals)
    }

    /// Defers signals: none ends or suspends the process until the result is dropped. A pending one takes effect then.
    pub(crate) fn defer(&self) -> Deferral<'_> {
        lock(&self.state).deferrals += 1;
        Deferral {
            signals: self,
            allows_suspend: false,
            set_aside: VecDeque::new(),
            _warnings: NonBlockingWarnings::begin(),
        }
    }

    /// Like [`Signals::defer`], but SIGTSTP and SIGWINCH act as usual. Do not use it while a command runs or a key must
    /// be renewed.
    pub(crate) fn defer_exit(&self) -> Deferral<'_> {
        let mut deferral = self.defer();
        deferral.allows_suspend = true;
        lock(&self.state).exit_deferrals += 1;
        deferral
    }

    /// Makes a signal that was taken pending again.
    pub(super) fn put_back(&self, signal: Signal) {
        let mut state = lock(&self.state);
        state.pending.retain(|pending| *pending != signal);
        state.pending.push_front(signal);
    }

    /// Lets a second signal end the process, for a cleanup that the user may not want to wait for.
    pub(crate) fn end_at_second(&self) {
        lock(&self.state).ends_at_second = true;
    }

    /// Creates a temporary file that is removed if a signal ends the process. No signal is handled between
    /// creation and registration.
    pub(crate) fn create_temp(
        &self,
        temp: &Path,
        make: impl FnOnce(&Path) -> io::Result<File>,
    ) -> io::Result<File> {
        let mut state = lock(&self.state);
        let file = make(temp)?;
        state.temp = Some(temp.to_owned());
        Ok(file)
    }

    /// Stops tracking the temporary file.
    pub(crate) fn forget_temp(&self) {
        lock(&self.state).temp = None;
    }

    /// Whether a signal is pending.
    pub(crate) fn is_pending(&self) -> bool {
        !lock(&self.state).pending.is_empty()
    }

    /// Takes the oldest pending signal.
    pub(crate) fn take(&self) -> Option<Signal> {
        let mut state = lock(&self.state);
        state.for_command.pop_front().or_else(|| state.pending.pop_front())
    }

    /// Drops the signals that were meant for an earlier command. SIGTTIN would suspend a new one.
    pub(super) fn discard_for_command(&self) {
        lock(&self.state).for_command.clear();
    }

    /// Drops a signal if it is pending.
    pub(super) fn discard(&self, signal: Signal) {
        lock(&self.state).pending.retain(|pending| *pending != signal);
    }

    /// Returns a handle with which another thread can interrupt `pause`.
    pub(crate) fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Waits for `timeout` or until a signal arrives. A signal since the last pause also counts.
    pub(super) fn pause(&self, timeout: Duration) {
        self.waker.pause(timeout);
    }
}

/// Keeps signals from ending this process until it is dropped: see [`Signals::defer`].
#[must_use]
pub(crate) struct Deferral<'a> {
    signals: &'a Signals,
    set_aside: VecDeque<Signal>,
    allows_suspend: bool,
    /// Keeps warnings from blocking on a stalled log, because no signal could end that wait during the deferral.
    _warnings: NonBlockingWarnings,
}

impl Deferral<'_> {
    /// Hides the pending signals until the deferral ends, so that they are not passed on to a command.
    pub(crate) fn set_pending_aside(&mut self) {
        self.set_aside.append(&mut lock(&self.signals.state).pending);
    }

    /// Defers signals until the process exits, so that a late signal cannot replace an exit code that is already
    /// decided, or that the command will decide.
    pub(crate) fn keep_until_exit(self) {
        mem::forget(self);
    }
}

impl Drop for Deferral<'_> {
    fn drop(&mut self) {
        for signal in self.set_aside.iter().rev() {
            self.signals.put_back(*signal);
        }
        let mut state = lock(&self.signals.state);
        state.deferrals -= 1;
        if self.allows_suspend {
            state.exit_deferrals -= 1;
        }
        state.maybe_end();
    }
}

impl SignalState {
    fn receive(&mut self, signal: Signal) {
        let is_deferred = self.deferrals > self.exit_deferrals;
        if FOR_COMMAND.contains(&signal) || signal == Signal::TSTP {
            if !is_deferred && SUSPENDING.contains(&signal) {
                let _ = low_level::emulate_default_handler(signal.as_raw());
            }
            if is_deferred && signal != Signal::TSTP {
                self.for_command.retain(|earlier| *earlier != signal);
                self.for_command.push_back(signal);
            }
        } else if self.ends_at_second && !self.pending.is_empty() {
            self.end_if_pending();
        } else if !self.pending.contains(&signal) {
            self.pending.push_back(signal);
            self.maybe_end();
        }
    }

    fn maybe_end(&mut self) {
        if self.deferrals == 0 {
            self.end_if_pending();
        }
    }

    fn end_if_pending(&mut self) {
        // SIGXFSZ is skipped, because the write that caused it returns an error.
        self.pending.retain(|signal| *signal != Signal::XFSZ);
        let Some(&signal) = self.pending.front() else { return };
        if let Some(temp) = &self.temp {
            // A partial file is useless.
            let _ = fs::remove_file(temp);
        }
        end_by(signal)
    }
}

/// Converts a signal that asks for an exit. SIGHUP gives `None`, because many services take it as a request to reload.
pub(crate) fn as_exit_signal(signal: Signal) -> Option<ExitSignal> {
    match signal {
        Signal::INT => Some(ExitSignal::Interrupt),
        Signal::QUIT => Some(ExitSignal::Quit),
        Signal::TERM => Some(ExitSignal::Terminate),
        _ => None,
    }
}

/// Registers a function to call before a signal ends this process, because no `Drop` runs then. Any thread may call the
/// function, so it must not use [`Signals`]. Only the first function counts.
pub(crate) fn call_before_death(function: fn(Signal)) {
    BEFORE_DEATH.get_or_init(|| function);
}

/// Kills the running scripts and prints a message. Then dies from the signal's default action, so that the shell sees the
/// signal.
pub(crate) fn end_by(signal: Signal) -> ! {
    kill_scripts_before_death();
    if let Some(function) = BEFORE_DEATH.get() {
        function(signal);
    }
    let number = signal.as_raw();
    flush_warnings();
    write_final_message(&format!("keva: ended by {}", signal_text(signal)));
    if process::id() != 1 {
        let _ = low_level::emulate_default_handler(number);
    }
    process::exit(128 + number)
}

/// A signal's name, or its number.
pub(crate) fn signal_text(signal: Signal) -> String {
    let number = signal.as_raw();
    match low_level::signal_name(number) {
        Some(name) => name.to_owned(),
        None => format!("signal {number}"),
    }
}

fn lock(state: &Mutex<SignalState>) -> MutexGuard<'_, SignalState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
