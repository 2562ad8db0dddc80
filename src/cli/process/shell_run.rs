//! One run of a shell command that the user has given in an option, such as a health check.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait};

use crate::cli::process::tree::descendants;
use crate::os::kill_switch::KillSwitch;

/// It has a process group of its own. Dropping it kills what is left of it.
#[derive(Debug)]
pub(crate) struct ShellRun {
    pub(crate) pid: Pid,
    has_exited: bool,
    _kill_switch: Option<KillSwitch>,
}

/// How a run has failed. The text continues a sentence such as "the check".
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunFailure {
    #[error("failed with exit code {0}")]
    ExitCode(i32),
    #[error("was ended by a signal")]
    Signal,
    #[error("did not end within {0:.1?}")]
    Timeout(Duration),
    #[error("cannot be started: {0}")]
    NotStarted(io::Error),
}

/// An empty script would always succeed. It usually comes from a variable that is not set.
pub(crate) fn shell_script(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(String::from("it must not be empty"));
    }
    Ok(text.to_owned())
}

impl ShellRun {
    /// Its standard output is discarded.
    pub(crate) fn start(script: &str) -> Result<ShellRun, RunFailure> {
        ShellRun::start_with(script, |command| command.stdout(Stdio::null()))
    }

    pub(crate) fn start_with(
        script: &str,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<ShellRun, RunFailure> {
        let mut command = Command::new("sh");
        prepare(command.args(["-c", script]).stdin(Stdio::null()).process_group(0));
        // It is only a last resort, and some sandboxes do not offer it.
        let kill_switch = KillSwitch::unarmed().ok();
        let pid = Pid::from_child(&command.spawn().map_err(RunFailure::NotStarted)?);
        if let Some(kill_switch) = &kill_switch {
            let _ = kill_switch.arm(-pid.as_raw_nonzero().get());
        }
        Ok(ShellRun { pid, has_exited: false, _kill_switch: kill_switch })
    }

    /// Takes note of a child process that has exited. If that is this run, returns its result.
    pub(crate) fn on_exit(&mut self, pid: Pid, status: WaitStatus) -> Option<Result<(), RunFailure>> {
        if pid != self.pid {
            return None;
        }

        self.has_exited = true;
        Some(match status.exit_status() {
            Some(0) => Ok(()),
            Some(code) => Err(RunFailure::ExitCode(code)),
            None => Err(RunFailure::Signal),
        })
    }
}

impl Drop for ShellRun {
    fn drop(&mut self) {
        // Programs such as `timeout` leave the process group. Any of these may have just exited.
        if !self.has_exited {
            let children = descendants(self.pid, &[]);
            // The shell goes first, or it would report the end of its children.
            let _ = kill_process(self.pid, Signal::KILL);
            for pid in children {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        let _ = kill_process_group(self.pid, Signal::KILL);
    }
}

/// Reaps all children that have exited. Only one place at a time may do that.
pub(crate) fn reap_children(mut on_exit: impl FnMut(Pid, WaitStatus)) {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => on_exit(pid, status),
            Err(Errno::INTR) => {}
            Ok(None) | Err(_) => return,
        }
    }
}
