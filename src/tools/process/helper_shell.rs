//! A small shell script that runs beside the user's command, and is connected to this process by a socket.
//!
//! It is not a second `keva`, because `pkill keva` and `killall keva` must miss it.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;
use std::time::Duration;
use std::{env, iter};

use rustix::process::{Pid, Signal};

use crate::common::os::kill_switch::KillSwitch;
use crate::common::os::launch::{Launch, Stream};
use crate::common::os::processes::has_arguments;
use crate::common::os::records::Mark;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::children::{Child, Role};
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::readable::wait_readable;

/// The arguments of the shell. The script is in an environment variable, so that `ps` shows a short line.
const ARGUMENTS: [&str; 2] = ["-c", "eval \"$SCRIPT\""];
/// How long a shell may need to react on an overloaded host.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest wait for a shell or a thread, even after a deadline.
const WAIT_MIN: Duration = Duration::from_millis(20);

/// The process group of a [`HelperShell`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProcessGroup {
    Own,
    Inherited,
}

/// A shell that runs a script beside the user's command, with a socket as its input and output. The script must exit at
/// the end of its input.
#[derive(Debug)]
pub(super) struct HelperShell {
    child: Child,
    socket: UnixStream,
    has_exited: bool,
    /// The deadline until which `drop` waits for the shell's exit. The wait is never longer than `ANSWER_TIMEOUT`.
    pub(super) exit_by: BootTime,
}

impl HelperShell {
    /// Starts a shell that runs `script`. Without `/bin/sh`, as in a minimal container, the process exits at once.
    pub(super) fn start(
        name: &str,
        script: &str,
        group: ProcessGroup,
        mark: Mark,
        shared: Option<&KillSwitch>,
    ) -> io::Result<HelperShell> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let other_end = OwnedFd::from(other_end);

        let mut path = OsString::from("/usr/bin:/bin:");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut launch = Launch::new(&["/bin/sh", ARGUMENTS[0], ARGUMENTS[1], name]);
        launch.has_own_group = group == ProcessGroup::Own;
        launch.starts_in_root = true;
        launch.mark = mark;
        launch.env_clear().env("SCRIPT", script).env("PATH", path);
        launch.stdin(other_end.try_clone()?).stdout(other_end).stderr(Stream::Null);
        if let Some(kill_switch) = shared {
            kill_switch.share_with(&mut launch)?;
        }
        Ok(HelperShell {
            child: Child::start(launch, Role::Helper)?,
            socket,
            has_exited: false,
            exit_by: BootTime::NEVER,
        })
    }

    /// Whether the shell is known to have exited, because a read has reached the end of its output.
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
        let deadline = BootTime::now() + self.exit_by.time_left().clamp(WAIT_MIN, ANSWER_TIMEOUT);
        while self.read(deadline).is_some() {}
        if self.has_exited {
            self.child.await_exit();
        } else if !self.child.has_program() {
            // The shell's `exec` hangs, and the shell is no longer needed.
            self.child.signal(Signal::KILL);
        }
    }
}

/// The processes of a command that are a [`HelperShell`] of an inner `keva`, or its subshell.
///
/// The arguments of a process may be swapped out, so another thread reads them. Those that it has not read within
/// `timeout` count as ordinary processes.
pub(super) fn find_helper_shells(process_tree: &[Pid], timeout: Duration) -> Vec<Pid> {
    let deadline = BootTime::now() + timeout.clamp(WAIT_MIN, ANSWER_TIMEOUT);
    let candidates = process_tree.to_vec();
    let (sender, found) = mpsc::channel();
    let started = start_thread(move || {
        for pid in candidates {
            if has_arguments(pid, &ARGUMENTS) {
                let _ = sender.send(pid);
            }
        }
    });
    if started.is_err() {
        // No thread can be started, so read here. The command of an inner `keva` must still get only one signal.
        return process_tree.iter().copied().filter(|pid| has_arguments(*pid, &ARGUMENTS)).collect();
    }
    iter::from_fn(|| found.recv_timeout(deadline.time_left()).ok()).collect()
}
