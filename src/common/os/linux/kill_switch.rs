//! The kill switch, which sends SIGKILL to the user's command when this process dies.

#![allow(unsafe_code, reason = "no safe crate has this function; see the SAFETY comment")]

use std::ffi::c_int;
use std::io::{self, PipeReader, PipeWriter, pipe};
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};

use crate::common::os::launch::Launch;

/// The command of fcntl(2) that chooses the signal for `O_ASYNC`. It has this number on all processors but
/// PA-RISC.
const F_SETSIG: c_int = 10;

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
    /// Arms a kill switch for `target`, which is a process ID, or the negative ID of a process group.
    pub(crate) fn new(target: i32) -> io::Result<KillSwitch> {
        let switch = KillSwitch::unarmed()?;
        switch.arm(target)?;
        Ok(switch)
    }

    pub(crate) fn unarmed() -> io::Result<KillSwitch> {
        let (reader, writer) = pipe()?;
        Ok(KillSwitch { reader, writer })
    }

    pub(crate) fn arm(&self, target: i32) -> io::Result<()> {
        // Either end may be closed first.
        for end in self.ends() {
            control(end, F_SETSIG, libc::SIGKILL)?;
            control(end, libc::F_SETOWN, target)?;
            control(end, libc::F_SETFL, libc::O_ASYNC)?;
        }
        Ok(())
    }

    /// Delays the kill until both this process and `command` have ended. `command` gets the switch's pipe as its
    /// output, so it must print nothing.
    pub(crate) fn share_with(&self, command: &mut Launch) -> io::Result<()> {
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
