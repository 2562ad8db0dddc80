//! What the commands need of Linux's signals, and no safe crate offers: real-time signals, fault signals that
//! another process has sent, and a SIGKILL for the user's command when this process dies.

#![allow(unsafe_code, reason = "no safe crate has these functions; see the SAFETY comments")]

use std::ffi::{c_int, c_void};
use std::io::{self, PipeReader, PipeWriter, pipe};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::process::Command;
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::process::Signal;

/// The signals with which the processor reports a fault. Their handlers must not simply return.
pub(crate) const FAULTS: [Signal; 4] = [Signal::ILL, Signal::FPE, Signal::SEGV, Signal::BUS];

/// The command of fcntl(2) that chooses the signal for `O_ASYNC`. It has this number on all processors but
/// PA-RISC.
const F_SETSIG: c_int = 10;

/// The last fault signal that a process has sent, or 0.
static SENT_FAULT: AtomicI32 = AtomicI32::new(0);

/// The real-time signals that the C library leaves to programs.
pub(crate) fn real_time_signals() -> impl Iterator<Item = Signal> {
    // SAFETY: these are valid signals, and the C library says that it does not use them.
    (libc::SIGRTMIN()..=libc::SIGRTMAX()).map(|number| unsafe { Signal::from_raw_unchecked(number) })
}

/// The signal with this number.
pub(crate) fn signal_of(number: i32) -> Option<Signal> {
    if let Some(signal) = Signal::from_named_raw(number) {
        return Some(signal);
    }
    real_time_signals().find(|signal| signal.as_raw() == number)
}

/// Catches one of the [`FAULTS`] if a process sends it: this process then gets SIGCHLD, and
/// [`take_sent_fault`] returns the signal. A real fault still ends the process.
pub(crate) fn catch_if_sent(signal: Signal) -> io::Result<()> {
    // SAFETY: all zeros are a valid `sigaction` with an empty mask, and the handler has the form for
    // `SA_SIGINFO`.
    let result = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = on_fault as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART | libc::SA_ONSTACK;
        libc::sigaction(signal.as_raw(), &raw const action, std::ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn on_fault(number: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // SAFETY: the kernel passes a valid `info`. All calls are async-signal-safe, and cannot fail and change
    // `errno`.
    unsafe {
        let is_from_kernel = (*info).si_code > 0;
        if is_from_kernel {
            libc::signal(number, libc::SIG_DFL);
            libc::raise(number);
        } else {
            SENT_FAULT.store(number, Ordering::SeqCst);
            libc::raise(libc::SIGCHLD);
        }
    }
}

/// The fault signal that a process has sent since the last call.
pub(crate) fn take_sent_fault() -> Option<Signal> {
    let number = SENT_FAULT.swap(0, Ordering::SeqCst);
    Signal::from_named_raw(number)
}

/// Makes Linux kill a process or a process group if this process ends while the value exists, even by
/// `kill -9`.
///
/// `PR_SET_PDEATHSIG` would reach only the command, not the programs that its script runs. So this uses a
/// pipe: when one end closes, Linux sends the chosen signal to the owner of the other end.
#[derive(Debug)]
pub(crate) struct KillSwitch {
    reader: PipeReader,
    writer: PipeWriter,
}

impl KillSwitch {
    /// `target` is a process ID, or the negative ID of a process group.
    pub(crate) fn new(target: i32) -> io::Result<KillSwitch> {
        let switch = KillSwitch::unarmed()?;
        switch.arm(target)?;
        Ok(switch)
    }

    pub(super) fn unarmed() -> io::Result<KillSwitch> {
        let (reader, writer) = pipe()?;
        Ok(KillSwitch { reader, writer })
    }

    pub(super) fn arm(&self, target: i32) -> io::Result<()> {
        // Either end may be closed first.
        for end in self.ends() {
            control(end, F_SETSIG, libc::SIGKILL)?;
            control(end, libc::F_SETOWN, target)?;
            control(end, libc::F_SETFL, libc::O_ASYNC)?;
        }
        Ok(())
    }

    /// Delays the kill until `command` has ended too. It must print nothing.
    pub(super) fn share_with(&self, command: &mut Command) -> io::Result<()> {
        command.stdout(self.writer.try_clone()?).stderr(self.reader.try_clone()?);
        Ok(())
    }

    fn ends(&self) -> [BorrowedFd<'_>; 2] {
        [self.reader.as_fd(), self.writer.as_fd()]
    }
}

impl Drop for KillSwitch {
    fn drop(&mut self) {
        for end in self.ends() {
            // Clearing the flags of an open pipe cannot fail.
            let _ = control(end, libc::F_SETFL, 0);
        }
    }
}

/// fcntl(2), for commands whose argument is a number.
fn control(file: BorrowedFd<'_>, command: c_int, argument: c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the callers' commands read no memory.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
