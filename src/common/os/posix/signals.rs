//! The signals that POSIX has, and which of them a process ignores.

use std::{io, iter, mem, ptr};

use rustix::process::Signal;

#[cfg(not(target_os = "macos"))]
pub(crate) use crate::common::os::signal_masks::ignored_by;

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

/// Like [`ignored_here`], for another process. The mask is empty once that exits. The `ps` of macOS has no column for
/// it, so the kernel is asked.
#[cfg(target_os = "macos")]
#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
pub(crate) fn ignored_by(process: rustix::process::Pid) -> u64 {
    /// The size of `struct kinfo_proc` in `<sys/sysctl.h>`, which the crate `libc` lacks.
    const RECORD_BYTES: usize = 648;
    /// Where its field `kp_proc.p_flag` starts.
    const FLAGS_OFFSET: usize = 32;
    /// Where its field `kp_proc.p_sigignore` starts.
    const MASK_OFFSET: usize = 232;
    /// The flag `P_WEXIT`. An exiting process ignores all signals, which says nothing about its children.
    const EXITING: u32 = 0x2000;

    let mut name = [libc::CTL_KERN, libc::KERN_PROC, libc::KERN_PROC_PID, process.as_raw_pid()];
    let mut record = [0_u32; RECORD_BYTES / size_of::<u32>()];
    let mut length = RECORD_BYTES;
    // SAFETY: `name` has four numbers, and the call writes at most `length` bytes to `record`. It sets no value.
    let result = unsafe {
        libc::sysctl(name.as_mut_ptr(), 4, record.as_mut_ptr().cast(), &raw mut length, ptr::null_mut(), 0)
    };
    let field_at = |offset: usize| record[offset / size_of::<u32>()];
    if result != 0 || field_at(FLAGS_OFFSET) & EXITING != 0 {
        return 0;
    }
    u64::from(field_at(MASK_OFFSET))
}

#[allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]
fn is_ignored(number: i32) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only writes to `action`.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(number, ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}
