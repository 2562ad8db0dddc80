//! A small shell script that runs beside the user's command, and is connected to this process by a socket.
//!
//! It is not a second `keva`, because `pkill keva` and `killall keva` must miss it.

use std::env;
use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;

use crate::cli::process::boot_time::{BootTime, wait_readable};
use crate::cli::process::children::{Child, Role};
use crate::os::kill_switch::KillSwitch;
use crate::os::processes::has_arguments;

/// The script is in a variable, so that `ps` shows a short line.
const ARGUMENTS: [&str; 2] = ["-c", "eval \"$SCRIPT\""];
/// How long a shell may need to react on an overloaded host.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The process group of a [`HelperShell`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProcessGroup {
    Own,
    Inherited,
}

/// The script must exit at the end of its input.
#[derive(Debug)]
pub(super) struct HelperShell {
    child: Child,
    socket: UnixStream,
    has_exited: bool,
}

impl HelperShell {
    /// Fails without `/bin/sh`, as in a minimal container.
    pub(super) fn start(
        name: &str,
        script: &str,
        group: ProcessGroup,
        shared: Option<&KillSwitch>,
    ) -> io::Result<HelperShell> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let other_end = OwnedFd::from(other_end);

        let mut path = OsString::from("/usr/bin:/bin:");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut command = Command::new("/bin/sh");
        command.args(ARGUMENTS).arg(name).current_dir("/");
        command.env_clear().env("SCRIPT", script).env("PATH", path);
        command.stdin(other_end.try_clone()?).stdout(other_end).stderr(Stdio::null());
        if let Some(kill_switch) = shared {
            kill_switch.share_with(&mut command)?;
        }
        if group == ProcessGroup::Own {
            command.process_group(0);
        }
        Ok(HelperShell { child: Child::start(&mut command, Role::Helper)?, socket, has_exited: false })
    }

    /// Whether a read has found the end of the output.
    pub(super) fn has_exited(&self) -> bool {
        self.has_exited
    }

    pub(super) fn send_line(&self, line: &str) {
        // If the shell is gone, the next read shows that.
        let _ = (&self.socket).write(format!("{line}\n").as_bytes());
    }

    /// The next byte of the output. `None` at its end, or if there is none by the deadline.
    pub(super) fn read(&mut self, deadline: BootTime) -> Option<u8> {
        let mut byte = [0];
        while !self.has_exited {
            match self.socket.read(&mut byte) {
                Ok(1) => return Some(byte[0]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if deadline.has_passed() {
                        break;
                    }
                    wait_readable(&self.socket, deadline.time_left());
                }
                _ => self.has_exited = true,
            }
        }
        None
    }
}

impl Drop for HelperShell {
    /// Reaps the shell, because process 1 of a container often does not.
    fn drop(&mut self) {
        if self.has_exited {
            return;
        }

        let _ = self.socket.shutdown(Shutdown::Write);
        let deadline = BootTime::now() + ANSWER_TIMEOUT;
        while self.read(deadline).is_some() {}
        if self.has_exited {
            self.child.await_exit();
        }
    }
}

/// Whether a process is a [`HelperShell`] of any `keva`, or its subshell.
pub(super) fn is_helper_shell(pid: Pid) -> bool {
    has_arguments(pid, &ARGUMENTS)
}
