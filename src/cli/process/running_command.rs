//! Supervises the user's command: forwards signals to it, and can stop it with all its descendants.
//!
//! This process adopts the orphans, so that it finds all descendants.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitStatus, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;

use crate::cli::failure::{DETAILED_CODES_VARIABLE, Failure};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::effects::HAS_STARTED_COMMAND;
use crate::cli::process::exit_status::{describe_exit, exit_result};
use crate::cli::process::forwarding::{Forwarded, signal_unlisted_group};
use crate::cli::process::guard::{FOLLOW_INTERVAL, Guard, unmark};
use crate::cli::process::shell_run::reap_children;
use crate::cli::process::signals::{Signals, end_by};
use crate::cli::process::start::start_failure;
use crate::cli::process::stop_command::StopCommand;
use crate::cli::process::tree::{find_unlisted_child, has_children, own_descendants};
use crate::cli::process::witness::{Reach, SENDER_DELAY, Witnesses};
use crate::cli::terminal::output::warn_unless_blocked;
use crate::os::kill_switch::KillSwitch;
use crate::os::processes::{adopt_orphans, answer_by, follow, has_process_list, kill_known};
use crate::util::signals::signal_of;

/// Interval between rounds of SIGKILL, which catch processes that were forked in the meantime.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the descendants are counted during a stop. Only the exit of a child wakes this process.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a signal that a witness has reported is awaited here.
const OWN_SIGNAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Wake-up interval when there is no deadline to check.
pub(crate) const IDLE_WAIT: Duration = Duration::from_secs(3600);
/// How long descendants may keep running after the command, unless they are handling a request to stop.
const CHILD_GRACE: Duration = Duration::from_secs(5);
/// The signals that ask a process to stop.
const STOP_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// The same without SIGHUP, which many services take as a request to reload.
const EXIT_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// The signals of `Ctrl-C` and `Ctrl-\`.
const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// A child process and its descendants.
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
    /// When the last of the [`EXIT_SIGNALS`] has arrived, even if SIGHUP came after it.
    asked_to_exit_at: Option<BootTime>,
    /// When SIGTERM first reached all processes. Many programs skip their cleanup on a second one, and the
    /// processes of the cleanup must get none.
    terminated_at: Option<BootTime>,
    /// The time from then until SIGKILL, if it is limited.
    pub(crate) grace: Option<Duration>,
    /// The result of the last of the [`EXIT_SIGNALS`].
    forwarded: Forwarded,
    /// SIGKILL has ended a process before it could clean up.
    was_killed: bool,
    /// A process of another user could not be killed, and had to be waited for.
    pub(crate) was_kill_refused: bool,
    /// It runs beside the stop of the processes. With one, no process outlives the command.
    pub(crate) stop_command: Option<StopCommand>,
    /// Descendants that are not the command's: helpers, a health check, or a daemon of an earlier command.
    unrelated: Vec<Pid>,
    witnesses: Witnesses,
    guard: Option<Guard>,
}

impl RunningCommand {
    /// Starts the command `words`. It inherits input, output and environment, unless `prepare` changes them.
    pub(crate) fn start(
        words: &[OsString],
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        RunningCommand::spawn(words, prepare, own_descendants(&[]), None)
    }

    /// Like [`RunningCommand::start`]. If this process dies while it waits, all the command's processes are killed.
    pub(crate) fn start_guarded(
        words: &[OsString],
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        let unrelated = own_descendants(&[]);
        RunningCommand::spawn(words, prepare, unrelated, Some(Guard::start()))
    }

    fn spawn(
        words: &[OsString],
        prepare: impl FnOnce(&mut Command) -> &mut Command,
        mut unrelated: Vec<Pid>,
        guard: Option<Guard>,
    ) -> Result<RunningCommand, Failure> {
        let (program, arguments) = words.split_first().expect("the command line requires a command");
        let terminal = File::open("/dev/tty").ok();
        let mut command = Command::new(program);
        prepare(command.args(arguments).env_remove(DETAILED_CODES_VARIABLE));
        if terminal.is_none() {
            command.process_group(0);
        }

        adopt_orphans();
        let spawned = match &guard {
            Some(guard) => guard.spawn(&mut command),
            None => command.spawn(),
        };
        let child = spawned.map_err(|error| start_failure(program, &error))?;
        let pid = Pid::from_child(&child);
        if let Some(guard) = &guard {
            guard.arm_kill_switch(kill_target(pid, terminal.is_some()));
        }
        follow(pid);
        HAS_STARTED_COMMAND.store(true, Ordering::SeqCst);

        // An earlier witness could report a signal that the command has missed.
        let witnesses = Witnesses::start(terminal.is_some());
        unrelated.extend(witnesses.pids());
        unrelated.extend(guard.as_ref().and_then(Guard::pid));
        Ok(RunningCommand {
            pid,
            name: program.to_string_lossy().into_owned(),
            status: None,
            terminal,
            stop_signal: None,
            asked_to_exit_at: None,
            terminated_at: None,
            grace: None,
            forwarded: Forwarded::default(),
            was_killed: false,
            was_kill_refused: false,
            stop_command: None,
            unrelated,
            witnesses,
            guard,
        })
    }

    /// Starts a command and waits for it. A signal that stops the command also ends this process.
    pub(crate) fn run(
        words: &[OsString],
        signals: &Signals,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        RunningCommand::run_while(words, signals, || Some(IDLE_WAIT), prepare)
    }

    /// Like [`RunningCommand::run`], but stops the command when `watch` ends the [wait](RunningCommand::wait).
    pub(crate) fn run_while(
        words: &[OsString],
        signals: &Signals,
        watch: impl FnMut() -> Option<Duration>,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        signals.end_at_once(false);
        let mut command = RunningCommand::start(words, prepare).inspect_err(|_| signals.end_at_once(true))?;
        let has_exited = command.wait(signals, watch);
        if !has_exited {
            command.stop(signals, BootTime::now() + CHILD_GRACE);
        }

        if let Some(signal) = command.stop_signal {
            // The command may have handled Ctrl-C from the terminal and then succeeded.
            let is_handled = command.is_typed(signal) && command.has_succeeded();
            if !is_handled {
                signals.put_back(signal);
            }
        }
        signals.end_at_once(true);
        Ok(command)
    }

    /// Has the command killed if this process dies, for as long as the result exists.
    pub(crate) fn kill_switch(&self) -> Option<KillSwitch> {
        // This is only a last resort, and some sandboxes do not offer it.
        KillSwitch::new(kill_target(self.pid, self.terminal.is_some())).ok()
    }

    /// Pauses until a signal arrives or this command needs attention, at most for `time_left`.
    pub(crate) fn pause(&self, signals: &Signals, time_left: Duration) {
        let interval = if self.guard.is_some() { FOLLOW_INTERVAL } else { IDLE_WAIT };
        let until_stop_step = self.stop_command.as_ref().map_or(IDLE_WAIT, StopCommand::time_left);
        signals.pause(time_left.min(interval).min(until_stop_step).min(self.grace_end().time_left()));
    }

    /// When the time of [`RunningCommand::grace`] is over.
    pub(crate) fn grace_end(&self) -> BootTime {
        match (self.terminated_at, self.grace) {
            (Some(terminated_at), Some(grace)) => terminated_at + grace,
            _ => BootTime::NEVER,
        }
    }

    /// Waits for the command and forwards signals. `watch` returns the time until it must be called again, or
    /// `None` to stop waiting. Returns whether the command has exited, and its stop is complete.
    pub(crate) fn wait(&mut self, signals: &Signals, mut watch: impl FnMut() -> Option<Duration>) -> bool {
        while !self.advance(signals, watch().unwrap_or_default(), |_, _| {}) {
            let Some(time_left) = watch() else { return false };
            if self.grace_end().has_passed() {
                self.end(signals, BootTime::now());
                return true;
            }
            self.pause(signals, time_left);
        }

        let children = self.process_tree();
        let ending_signal = self.ending_signal();
        let is_stopped = ending_signal.is_some_and(|signal| STOP_SIGNALS.contains(&signal));
        if self.stop_signal.is_none() && !self.is_terminated() && (is_stopped || !children.is_empty()) {
            let delay = if is_stopped { SENDER_DELAY } else { Duration::ZERO };
            self.await_own_signal(signals, delay, watch().unwrap_or_default());
        }

        // A command that was ended by a signal could not clean up its children.
        let has_exited_by_itself =
            self.stop_signal.is_none() && !self.is_terminated() && ending_signal.is_none();
        if !has_exited_by_itself || self.stop_command.is_some() {
            return self.wait_for_children(signals, watch);
        }
        if self.guard.is_some() && !children.is_empty() {
            unmark(&self.unrelated);
        }
        self.end_helpers();
        true
    }

    /// A signal to all processes can end the command before this process has noticed it.
    fn await_own_signal(&mut self, signals: &Signals, delay: Duration, time_left: Duration) {
        let deadline = BootTime::now() + time_left;
        if self.witnesses.collect(delay, time_left) {
            let expected_by = deadline.min(BootTime::now() + OWN_SIGNAL_TIMEOUT);
            while !signals.is_pending() && !expected_by.has_passed() {
                signals.pause(expected_by.time_left());
            }
        }
        self.forward_pending(signals, deadline.time_left());
    }

    /// The rest of [`RunningCommand::wait`]. A start script exits at once, while its program still cleans up.
    fn wait_for_children(&mut self, signals: &Signals, mut watch: impl FnMut() -> Option<Duration>) -> bool {
        let is_ended_on_request = self.stop_signal.is_some() && self.stop_signal == self.ending_signal();
        let was_requested = self.is_terminated() || self.was_asked_to_exit() || is_ended_on_request;
        let grace = self.grace.unwrap_or(CHILD_GRACE);
        let mut kill_at = BootTime::now() + grace;
        let mut notice_at = BootTime::now() + CHILD_GRACE;
        loop {
            self.advance(signals, watch().unwrap_or_default(), |_, _| {});
            if !self.has_more() {
                self.end_helpers();
                return true;
            }
            let Some(time_left) = watch() else { return false };

            // Without a list, any process that is left may be cleaning up.
            // So in a chroot without /proc, only `--grace` ends one that ignores the signal.
            if has_process_list() {
                let children = self.process_tree();
                self.forwarded.stopping.retain(|pid| children.contains(pid));
            }
            if self.forwarded.stopping.is_empty() {
                self.terminate();
            }
            if was_requested && let Some(pid) = self.forwarded.stopping.first() {
                kill_at = BootTime::now() + grace;
                if notice_at.has_passed() {
                    notice_at = BootTime::NEVER;
                    warn_unless_blocked(&format!(
                        "waiting for process {pid} to stop; another signal gives it at most {grace:?}"
                    ));
                }
            }
            if kill_at.min(self.grace_end()).has_passed() {
                self.end(signals, BootTime::now());
                return true;
            }
            self.pause(signals, time_left.min(CHILD_POLL_INTERVAL));
        }
    }

    /// Keeps the command's signals away from another child of this process, and from its descendants.
    pub(crate) fn exclude(&mut self, pid: Pid) {
        self.unrelated.push(pid);
    }

    /// Forwards signals, and returns whether the command has exited. It does not wait for that. Only one place may
    /// reap the children of this process, so `on_exit` gets the status of each other child.
    pub(crate) fn has_exited(&mut self, signals: &Signals, on_exit: impl FnMut(Pid, WaitStatus)) -> bool {
        self.advance(signals, IDLE_WAIT, on_exit)
    }

    /// Like [`RunningCommand::has_exited`], within `time_left`.
    pub(crate) fn advance(
        &mut self,
        signals: &Signals,
        time_left: Duration,
        on_exit: impl FnMut(Pid, WaitStatus),
    ) -> bool {
        answer_by((BootTime::now() + time_left).0);
        self.forward_pending(signals, time_left);
        self.reap(on_exit);
        self.status.is_some()
    }

    /// Stops the command and its descendants: SIGTERM now, SIGKILL at `kill_at`. Processes that start in
    /// between, perhaps to clean up, get no SIGTERM.
    pub(crate) fn end(&mut self, signals: &Signals, kill_at: BootTime) {
        self.stop(signals, kill_at);
        // Further signals change nothing.
        while signals.take().is_some() {}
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
    fn stop(&mut self, signals: &Signals, kill_at: BootTime) {
        answer_by(kill_at.0);
        self.terminate();

        let kill_at = kill_at.min(self.grace_end());
        while self.has_more() {
            let left = kill_at.time_left();
            if !left.is_zero() {
                self.pause(signals, left.min(CHILD_POLL_INTERVAL));
                continue;
            }

            self.was_killed = true;
            // What needs no list comes first, because a list can take long.
            kill_known(&self.unrelated);
            signal_unlisted_group(self.pid, Signal::KILL);
            if self.status.is_none() {
                let _ = kill_process(self.pid, Signal::KILL);
            }
            answer_by(Duration::MAX);
            for pid in self.process_tree().into_iter().chain(find_unlisted_child(self.pid)) {
                let killed = kill_process(pid, Signal::KILL);
                if killed == Err(Errno::PERM) && !self.was_kill_refused {
                    self.was_kill_refused = true;
                    warn_unless_blocked(&format!(
                        "process {pid} belongs to another user and cannot be stopped; waiting (keva can kill it as \
                         root, or with AmbientCapabilities=CAP_KILL in its unit)"
                    ));
                }
            }
            signals.pause(POLL_INTERVAL);
        }
        self.end_helpers();
    }

    /// This process may die from a signal next, and then nothing is dropped.
    fn end_helpers(&mut self) {
        answer_by(Duration::MAX);
        self.guard = None;
        self.witnesses = Witnesses::default();
    }

    /// Whether SIGKILL has ended one of its processes, as far as this process can know.
    pub(crate) fn was_killed(&self) -> bool {
        self.was_killed || self.ending_signal() == Some(Signal::KILL)
    }

    fn ending_signal(&self) -> Option<Signal> {
        signal_of(self.status?.terminating_signal()?)
    }

    /// Whether a signal has asked the command to stop.
    pub(crate) fn was_asked_to_stop(&self) -> bool {
        self.stop_signal.is_some()
    }

    /// Like [`RunningCommand::was_asked_to_stop`], but without SIGHUP.
    pub(crate) fn was_asked_to_exit(&self) -> bool {
        self.asked_to_exit_at.is_some()
    }

    /// Whether that has happened within this time. Some programs survive SIGINT and SIGQUIT.
    pub(crate) fn was_asked_to_exit_within(&self, time: Duration) -> bool {
        self.asked_to_exit_at.is_some_and(|asked_at| !(asked_at + time).has_passed())
    }

    /// Whether its processes have got SIGTERM.
    pub(crate) fn is_terminated(&self) -> bool {
        self.terminated_at.is_some()
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.exit_status() == Some(0))
    }

    /// How it has exited. The text continues "the command".
    pub(crate) fn describe_exit(&self) -> String {
        self.status.map(describe_exit).unwrap_or_default()
    }

    /// Turns the command's exit status into this process's result, or ends this process.
    pub(crate) fn exit_result(&self) -> Result<(), Failure> {
        let Some(status) = self.status else { return Ok(()) };
        // Die from the signal that the user has sent. Then a shell stops its script after Ctrl-C, and a service
        // manager sees a clean stop.
        if let Some(signal) = self.ending_signal() {
            let is_ctrl_c = signal == Signal::INT && self.is_in_foreground();
            if is_ctrl_c || self.stop_signal == Some(signal) {
                end_by(signal);
            }
        }
        exit_result(&self.name, status)
    }

    /// Reaps exited children. Returns whether any of the command's processes remain.
    pub(crate) fn has_more(&mut self) -> bool {
        self.reap(|_, _| {});
        if self.unrelated.is_empty() || !has_process_list() {
            return has_children();
        }
        !self.process_tree().is_empty()
    }

    /// Reaps exited children, and runs the stop command when that is due.
    fn reap(&mut self, mut on_exit: impl FnMut(Pid, WaitStatus)) {
        reap_children(|pid, status| {
            if pid == self.pid {
                self.status = Some(status);
                return;
            }
            // Its process ID may be reused.
            self.unrelated.retain(|other| *other != pid);
            if let Some(stop_command) = &mut self.stop_command {
                stop_command.on_exit(pid, status);
            }
            on_exit(pid, status);
        });
        if (self.is_terminated() || self.was_asked_to_exit())
            && let Some(pid) = self.stop_command.as_mut().and_then(StopCommand::advance_early)
            && !self.unrelated.contains(&pid)
        {
            self.exclude(pid);
        }
        self.forwarded.terminate_adopted();
        if let Some(guard) = &mut self.guard {
            guard.follow_children(&self.unrelated);
        }
    }

    fn forward_pending(&mut self, signals: &Signals, time_left: Duration) {
        let deadline = BootTime::now() + time_left;
        self.witnesses.poll();
        while let Some(signal) = signals.take() {
            if STOP_SIGNALS.contains(&signal) {
                self.witnesses.collect(SENDER_DELAY, deadline.time_left());
                // `timeout` signals this process and then its group.
                signals.discard(signal);
                self.forward_stop(signal);
            } else if self.status.is_none() {
                let _ = kill_process(self.pid, signal);
            }
            if deadline.has_passed() {
                return;
            }
        }
    }

    fn forward_stop(&mut self, signal: Signal) {
        let is_urged = self.was_asked_to_exit() && self.status.is_some();
        self.stop_signal = Some(signal);
        if EXIT_SIGNALS.contains(&signal) {
            self.asked_to_exit_at = Some(BootTime::now());
        }

        let likely_reach = if self.is_typed(signal) { Reach::Job } else { Reach::ThisProcess };
        let reach = self.witnesses.take_reach(signal).unwrap_or(likely_reach);
        self.signal_tree(signal, reach);
        if is_urged && EXIT_SIGNALS.contains(&signal) {
            self.terminate();
            self.forwarded.stopping.clear();
        }
    }

    /// Sends one of the [`STOP_SIGNALS`] to the processes that should get it, except those within `reach`.
    fn signal_tree(&mut self, signal: Signal, reach: Reach) {
        let forwarded = Forwarded::send(signal, reach, self.pid, self.process_tree());
        if signal == Signal::TERM {
            self.terminated_at.get_or_insert(BootTime::now());
        }
        if EXIT_SIGNALS.contains(&signal) {
            self.forwarded = forwarded;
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

    /// Sends SIGTERM to all processes, unless they have it already.
    pub(crate) fn terminate(&mut self) {
        if !self.is_terminated() {
            self.signal_tree(Signal::TERM, Reach::ThisProcess);
        }
    }

    /// The command and its descendants.
    fn process_tree(&self) -> Vec<Pid> {
        let process_tree = own_descendants(&self.unrelated);
        // The child has not been reaped, so its process ID is still valid.
        if process_tree.is_empty() && self.status.is_none() { vec![self.pid] } else { process_tree }
    }
}

/// The command's process group, except in a terminal: there it also holds the user's script or pipeline.
fn kill_target(command: Pid, has_terminal: bool) -> i32 {
    let pid = command.as_raw_nonzero().get();
    if has_terminal { pid } else { -pid }
}
