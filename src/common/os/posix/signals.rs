//! The signals that POSIX has, and which of them this process ignores.

use std::{io, iter, mem, ptr};

use rustix::process::{Pid, Signal};

/// The terminating signals that a healthy process can receive. Fault signals such as SIGSEGV are excluded,
/// and so is SIGPIPE, which Rust ignores from the start.
pub(crate) const ENDING: [Signal; 11] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::XCPU,
    Signal::XFSZ,
];

/// The signals besides the usual ones that ask a node to stop. POSIX has none.
pub(crate) const SHUTDOWN: [i32; 0] = [];

/// The fault signals to catch. None is caught, because macOS does not tell a real fault from a signal that a process
/// has sent.
pub(crate) const FAULTS: [Signal; 0] = [];

/// The highest signal that all systems have.
const SIGNAL_MAX: i32 = 31;

pub(crate) fn real_time_signals() -> impl Iterator<Item = Signal> {
    iter::empty()
}

pub(crate) fn catch_if_sent(_signal: Signal) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn take_sent_fault() -> Option<Signal> {
    None
}

/// The signals that this process ignores, as a mask whose lowest bit is signal 1.
pub(crate) fn ignored_here() -> u64 {
    let mut mask = 0;
    for number in 1..=SIGNAL_MAX {
        if is_ignored(number) {
            mask |= 1 << (number - 1);
        }
    }
    mask
}

/// The signals that another process ignores. POSIX does not tell, so the mask is empty: each process that has got a
/// signal may be handling it.
pub(crate) fn ignored_by(_process: Pid) -> u64 {
    0
}

#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
fn is_ignored(number: i32) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only writes to `action`.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(number, ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}
