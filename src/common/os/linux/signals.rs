//! Linux's own signals, the fault signals that another process has sent, and the signal masks of a process.

#![allow(unsafe_code, reason = "no safe crate has these functions; see the SAFETY comments")]

use std::ffi::{c_int, c_void};
use std::io;
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::process::Signal;

pub(crate) use crate::common::os::signal_masks::ignored_by;
use crate::common::os::signal_masks::{parse_mask, read_status};

/// The terminating signals that a healthy process can receive. Fault signals such as SIGSEGV are excluded,
/// and so is SIGPIPE, which Rust ignores from the start.
pub(crate) const ENDING: [Signal; 14] = [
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

/// The signals besides the usual ones that ask a node to stop: SIGPWR, and SIGRTMIN+3 in glibc's numbering, which
/// systemd sends to a container.
pub(crate) const SHUTDOWN: [i32; 2] = [libc::SIGPWR, 37];

/// The signals with which the processor reports a fault. Their handlers must not simply return.
pub(crate) const FAULTS: [Signal; 4] = [Signal::ILL, Signal::FPE, Signal::SEGV, Signal::BUS];

/// The last fault signal that a process has sent, or 0.
static SENT_FAULT: AtomicI32 = AtomicI32::new(0);

/// The real-time signals that the C library leaves to programs.
pub(crate) fn real_time_signals() -> impl Iterator<Item = Signal> {
    // SAFETY: these are valid signals, and the C library says that it does not use them.
    (libc::SIGRTMIN()..=libc::SIGRTMAX()).map(|number| unsafe { Signal::from_raw_unchecked(number) })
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

/// The signals that this process ignores, as a mask whose lowest bit is signal 1. None without `/proc`.
pub(crate) fn ignored_here() -> u64 {
    parse_mask(&read_status("self"), "SigIgn:")
}

/// Whether the process with this ID still exists although it was sent SIGKILL.
pub(super) fn has_survived_kill(process: &str) -> bool {
    has_pending_kill(&read_status(process))
}

fn has_pending_kill(status: &str) -> bool {
    // After a fatal SIGTERM, the kernel marks each thread with SIGKILL, and drops later signals to the whole process.
    let pending = parse_mask(status, "SigPnd:") | parse_mask(status, "ShdPnd:");
    let kill_bit = 1 << (libc::SIGKILL - 1);
    pending & kill_bit != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_is_pending_for_the_process_or_for_its_thread() {
        assert!(has_pending_kill("SigPnd:\t0000\nShdPnd:\t0100\n"));
        assert!(has_pending_kill("SigPnd:\t0100\nShdPnd:\t4000\n"));
        assert!(!has_pending_kill("SigPnd:\t0000\nShdPnd:\t4000\n"));
    }
}
