//! Supervises the user's command: forwards signals to it, and can stop it with all its descendants.
//!
//! This process is a child subreaper, so orphans become its children instead of children of process 1. All
//! descendants can therefore be found, and none is left once this process has no children.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry, File};
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgrp, getpid, kill_process, set_child_subreaper, wait,
};
use rustix::termios::tcgetpgrp;

use crate::cli::failure::{DETAILED_CODES_VARIABLE, EXIT_NOT_FOUND, EXIT_NOT_STARTED, EXIT_SIGNAL, Failure};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::effects::HAS_STARTED_COMMAND;
use crate::cli::process::output::warn;
use crate::cli::process::signals::{Signals, end_by, signal_text};
use crate::cli::process::system_signals::{KillSwitch, signal_of};

/// Interval between rounds of SIGKILL, which catch processes that were forked in the meantime.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Wake-up interval when there is no deadline to check.
pub(crate) const IDLE_WAIT: Duration = Duration::from_secs(3600);
/// How long descendants may keep running after a signal has ended the command.
const CHILD_GRACE: Duration = Duration::from_secs(5);
/// The signals that ask a process to stop.
const STOP_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// The same without SIGHUP, which many services take as a request to reload.
const EXIT_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// The signals of `Ctrl-C` and `Ctrl-\`.
const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// A child process and its descendants.
#[derive(Debug)]
pub(crate) struct RunningCommand {
    pid: Pid,
    name: String,
    /// Set when the command has exited.
    status: Option<WaitStatus>,
    /// With a terminal, the command stays in the shell's job, so that it can read input and gets Ctrl-C and
    /// Ctrl-Z. Without one, it has its own process group, so that a signal to this process's group does not
    /// reach it twice.
    terminal: Option<File>,
    /// The last signal that asked it to stop.
    stop_signal: Option<Signal>,
    /// One of [`EXIT_SIGNALS`] has arrived, even if SIGHUP came after it.
    was_asked_to_exit: bool,
    /// Processes that were already sent SIGTERM. Many programs skip their cleanup on a second one.
    terminated: Vec<Pid>,
    /// Descendants that are not the command's: a health check, or a daemon that an earlier command started.
    unrelated: Vec<Pid>,
}

impl RunningCommand {
    /// Starts the command `words`. It inherits input, output and environment, unless `prepare` changes them.
    pub(crate) fn start(
        words: &[OsString],
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        let (program, arguments) = words.split_first().expect("the command line requires a command");
        let terminal = File::open("/dev/tty").ok();
        let mut command = Command::new(program);
        prepare(command.args(arguments).env_remove(DETAILED_CODES_VARIABLE));
        if terminal.is_none() {
            command.process_group(0);
        }

        // Needed to find orphans. It cannot fail on Linux.
        let _ = set_child_subreaper(Some(getpid()));
        let name = program.to_string_lossy().into_owned();
        let unrelated = descendants(getpid(), &[]);
        let child = command.spawn().map_err(|error| start_failure(program, &error))?;
        HAS_STARTED_COMMAND.store(true, Ordering::SeqCst);

        let pid = Pid::from_child(&child);
        Ok(RunningCommand {
            pid,
            name,
            status: None,
            terminal,
            stop_signal: None,
            was_asked_to_exit: false,
            terminated: Vec::new(),
            unrelated,
        })
    }

    /// Starts a command and waits for it. A signal that stops the command also ends this process.
    pub(crate) fn run(
        words: &[OsString],
        signals: &Signals,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        signals.end_at_once(false);
        let mut command = RunningCommand::start(words, prepare)?;
        command.wait(signals, || Some(IDLE_WAIT));

        if let Some(signal) = command.stop_signal {
            // The command may have handled Ctrl-C from the terminal and then succeeded.
            let is_handled = command.is_typed(signal) && command.has_succeeded();
            if !is_handled {
                end_by(signal);
            }
        }
        signals.end_at_once(true);
        Ok(command)
    }

    /// Makes Linux kill the command if this process dies, for as long as the result exists. That includes its
    /// process group, except in a terminal: there the group also holds the user's shell script or pipeline.
    pub(crate) fn kill_switch(&self) -> Option<KillSwitch> {
        let pid = self.pid.as_raw_nonzero().get();
        let target = if self.terminal.is_some() { pid } else { -pid };
        // This is only a last resort, and some sandboxes do not offer it.
        KillSwitch::new(target).ok()
    }

    /// Waits for the command and forwards signals. `watch` returns the time until it must be called again, or
    /// `None` to stop waiting. Returns whether the command has exited.
    pub(crate) fn wait(&mut self, signals: &Signals, mut watch: impl FnMut() -> Option<Duration>) -> bool {
        loop {
            while let Some(signal) = signals.take() {
                self.forward(signal);
            }

            let has_more = self.has_more();
            if let Some(status) = self.status {
                // A command that was ended by a signal could not clean up its children, so that is done
                // below.
                let has_exited_by_itself = self.stop_signal.is_none() && !status.signaled();
                if has_exited_by_itself || !has_more {
                    return true;
                }
            }

            let Some(time_left) = watch() else { return false };
            if self.status.is_some() {
                let kill_at = BootTime::now() + time_left.min(CHILD_GRACE);
                self.end(signals, kill_at);
                return true;
            }
            signals.pause(time_left);
        }
    }

    /// Keeps the command's signals away from another child of this process, and from its descendants.
    pub(crate) fn exclude(&mut self, pid: Pid) {
        self.unrelated.push(pid);
    }

    /// Forwards signals, and returns whether the command has exited. It does not wait. Only one place may
    /// reap the children of this process, so `on_exit` gets the status of each other child.
    pub(crate) fn has_exited(&mut self, signals: &Signals, on_exit: impl FnMut(Pid, WaitStatus)) -> bool {
        while let Some(signal) = signals.take() {
            self.forward(signal);
        }

        self.reap(on_exit);
        self.status.is_some()
    }

    /// Stops the command and its descendants: SIGTERM now, SIGKILL at `kill_at`. Processes that start in
    /// between, perhaps to clean up, get no SIGTERM. Returns `false` if a process of another user could not
    /// be killed and had to be waited for.
    pub(crate) fn end(&mut self, signals: &Signals, kill_at: BootTime) -> bool {
        let is_ended = self.stop(signals, kill_at);
        // Further signals change nothing.
        while signals.take().is_some() {}
        is_ended
    }

    /// Like [`RunningCommand::end`], before the command starts again. A signal that asks for an exit
    /// meanwhile ends this process afterwards. Other signals were meant for the old command.
    pub(crate) fn end_for_restart(&mut self, signals: &Signals, kill_at: BootTime) {
        self.stop(signals, kill_at);
        while let Some(signal) = signals.take() {
            if EXIT_SIGNALS.contains(&signal) {
                end_by(signal);
            }
        }
    }

    /// Leaves the signals that arrive meanwhile pending.
    fn stop(&mut self, signals: &Signals, kill_at: BootTime) -> bool {
        self.terminate();

        let mut is_refused = false;
        while self.has_more() {
            let left = kill_at.time_left();
            if !left.is_zero() {
                signals.pause(left);
                continue;
            }

            for pid in self.process_tree() {
                let killed = kill_process(pid, Signal::KILL);
                if killed == Err(Errno::PERM) && !is_refused {
                    is_refused = true;
                    warn(&format!("process {pid} belongs to another user and cannot be stopped; waiting"));
                }
            }
            signals.pause(POLL_INTERVAL);
        }
        !is_refused
    }

    /// Whether a signal has asked the command to stop.
    pub(crate) fn was_asked_to_stop(&self) -> bool {
        self.stop_signal.is_some()
    }

    /// Like [`RunningCommand::was_asked_to_stop`], but without SIGHUP.
    pub(crate) fn was_asked_to_exit(&self) -> bool {
        self.was_asked_to_exit
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.exit_status() == Some(0))
    }

    /// Turns the command's exit status into this process's result.
    pub(crate) fn exit_result(&self) -> Result<(), Failure> {
        let Some(status) = self.status else { return Ok(()) };
        match status.exit_status() {
            Some(0) => Ok(()),
            Some(number) => Err(Failure { code: exit_code(number), reason: String::new() }),
            None => {
                let signal_number = status.terminating_signal().unwrap_or_default();
                Err(self.signal_failure(signal_number))
            }
        }
    }

    /// The result for a command that a signal has ended. Does not return if the user has sent that signal.
    fn signal_failure(&self, number: i32) -> Failure {
        let mut signal_name = number.to_string();
        if let Some(signal) = signal_of(number) {
            // Die from the same signal. Then a shell stops its script after Ctrl-C, and a service manager
            // sees a clean stop.
            let is_ctrl_c = signal == Signal::INT && self.is_in_foreground();
            if is_ctrl_c || self.stop_signal == Some(signal) {
                end_by(signal);
            }
            signal_name = signal_text(signal);
        }

        let reason = format!("{} was ended by {signal_name}", self.name);
        Failure { code: EXIT_SIGNAL + exit_code(number), reason }
    }

    /// Reaps exited children. Returns whether any of the command's processes remain.
    fn has_more(&mut self) -> bool {
        let has_children = self.reap(|_, _| {});
        has_children && (self.unrelated.is_empty() || !self.process_tree().is_empty())
    }

    /// Reaps exited children. Returns whether this process has any other children.
    fn reap(&mut self, mut on_exit: impl FnMut(Pid, WaitStatus)) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.pid => self.status = Some(status),
                Ok(Some((pid, status))) => {
                    // Its process ID may be reused.
                    self.unrelated.retain(|other| *other != pid);
                    on_exit(pid, status);
                }
                Err(Errno::INTR) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    fn forward(&mut self, signal: Signal) {
        if STOP_SIGNALS.contains(&signal) {
            self.stop_signal = Some(signal);
        }
        self.was_asked_to_exit |= EXIT_SIGNALS.contains(&signal);

        // The terminal has sent it to the command already.
        if self.is_typed(signal) {
            return;
        }
        if signal == Signal::TERM {
            self.terminated.clear();
            self.terminate();
            return;
        }

        // Signals such as SIGHUP may mean "reload", and would kill children that do not handle them.
        let receivers = if KEYBOARD_SIGNALS.contains(&signal) { self.process_tree() } else { vec![self.pid] };
        for pid in receivers {
            // The process may have just exited.
            let _ = kill_process(pid, signal);
        }
    }

    /// Whether the user has probably typed this signal in the command's terminal.
    fn is_typed(&self, signal: Signal) -> bool {
        KEYBOARD_SIGNALS.contains(&signal) && self.is_in_foreground()
    }

    /// Whether the command is in the terminal's foreground job.
    fn is_in_foreground(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
    }

    /// Sends SIGTERM to each process that has not received it yet.
    fn terminate(&mut self) {
        for pid in self.process_tree() {
            if self.terminated.contains(&pid) {
                continue;
            }

            let is_sent = kill_process(pid, Signal::TERM).is_ok();
            if is_sent {
                // A suspended process handles the signal only after SIGCONT.
                let _ = kill_process(pid, Signal::CONT);
            }
            self.terminated.push(pid);
        }
    }

    /// The command and its descendants.
    fn process_tree(&self) -> Vec<Pid> {
        let process_tree = descendants(getpid(), &self.unrelated);
        // The child has not been reaped, so its process ID is still valid.
        if process_tree.is_empty() && self.status.is_none() { vec![self.pid] } else { process_tree }
    }
}

/// Becomes the command `words`, with the same process ID. Returns only if that fails.
pub(crate) fn replace_process(
    words: &[OsString],
    prepare: impl FnOnce(&mut Command) -> &mut Command,
) -> Failure {
    let (program, arguments) = words.split_first().expect("the command line requires a command");
    let error = prepare(Command::new(program).args(arguments).env_remove(DETAILED_CODES_VARIABLE)).exec();
    start_failure(program, &error)
}

fn start_failure(program: &OsStr, error: &io::Error) -> Failure {
    let code = if error.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_NOT_STARTED };
    Failure { code, reason: format!("cannot start {}: {error}; nothing was done", program.display()) }
}

fn exit_code(number: i32) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}

/// All descendants of `ancestor`, parents first, in any process group or session. Skips `unrelated` and
/// their descendants. Empty if `/proc` is missing.
pub(crate) fn descendants(ancestor: Pid, unrelated: &[Pid]) -> Vec<Pid> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let mut processes: Vec<Process> = entries.flatten().filter_map(|entry| Process::read(&entry)).collect();
    processes.retain(|process| !unrelated.contains(&process.pid));

    let mut process_tree = vec![ancestor];
    let mut next = 0;
    while let Some(parent) = process_tree.get(next).copied() {
        for process in &processes {
            if process.parent == parent {
                process_tree.push(process.pid);
            }
        }
        next += 1;
    }
    process_tree.split_off(1)
}

/// A process of this host.
struct Process {
    pid: Pid,
    parent: Pid,
}

impl Process {
    /// Reads an entry of `/proc`. `None` if it is not a process, has no parent, or is gone.
    fn read(entry: &DirEntry) -> Option<Process> {
        let number = entry.file_name().to_str()?.parse().ok()?;
        let pid = Pid::from_raw(number)?;

        // The kernel truncates process names, even in the middle of a UTF-8 character.
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let parent = parent(&String::from_utf8_lossy(&stat))?;
        Some(Process { pid, parent })
    }
}

/// The parent process ID in `/proc/PID/stat`. It follows the process ID, the name (which may contain any
/// character) and the state.
fn parent(stat: &str) -> Option<Pid> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let number = rest.split(' ').nth(1)?.parse().ok()?;
    Pid::from_raw(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel truncates this name in the middle of its last character.
    #[test]
    fn names_do_not_hide_processes() {
        let directory = tempfile::tempdir().expect("a scratch directory");
        let program = directory.path().join("fourteen-bytesé");
        std::os::unix::fs::symlink("/bin/sleep", &program).expect("a name that is free");

        let mut child = std::process::Command::new(&program).arg("60").spawn().expect("it starts");
        assert!(descendants(getpid(), &[]).contains(&Pid::from_child(&child)));

        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }

    #[test]
    fn names_do_not_hide_parents() {
        assert_eq!(parent("12 (a) R 3) S 7 12 12 0"), Pid::from_raw(7));
        assert_eq!(parent("1 (init) S 0 1 1 0"), None);
        assert_eq!(parent(""), None);
    }
}
