//! The processes of the user's command. They get the signals of this process, and those that their [`Shutdown`] demands.
//!
//! This process adopts the orphans, so that it finds all descendants.
//!
//! Ctrl-Z reaches only the terminal's foreground job. Under the `timeout` command, it therefore needs
//! `timeout --foreground`.
//!
//! By default, `timeout` sends no SIGKILL. So only `--grace` then ends a command that ignores SIGTERM.

use std::ffi::OsString;
use std::fs::File;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus, getpgrp};
use rustix::termios::tcgetpgrp;

use crate::common::os::kill_switch::KillSwitch;
use crate::common::os::launch::Launch;
use crate::common::os::processes::{adopt_orphans, answer_by, follow, has_process_list, kill_known};
use crate::tools::effects::HAS_STARTED_COMMAND;
use crate::tools::failure::{DETAILED_CODES_VARIABLE, Failure};
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::children::{Child, Role, Supervision, unrelated};
use crate::tools::process::exit::{Exit, ending_signal, reports_crash};
use crate::tools::process::forwarding::{Forwarded, signal_unlisted_group};
use crate::tools::process::guard::{FOLLOW_INTERVAL, Guard, unmark};
use crate::tools::process::killing::Killing;
use crate::tools::process::shutdown::{
    CHILD_GRACE, CommandStage, DETACH_TIME, ExitCause, Leftovers, Remains, Shutdown, ShutdownStep,
};
use crate::tools::process::signals::{KEYBOARD_SIGNALS, STOP_SIGNALS, Signals, as_exit_signal};
use crate::tools::process::start::start_failure;
use crate::tools::process::tree::{find_unlisted_child, has_children, own_descendants, without_detached};
use crate::tools::process::witness::{Reach, SENDER_DELAY, Witnesses};
use crate::tools::terminal::output::warn;

/// Interval between rounds of SIGKILL, which catch processes that were forked in the meantime.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
/// How often to check whether a starting command has completed its `exec`.
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often the descendants are counted during a stop. Only the exit of a child wakes this process.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long this process waits to receive a signal itself, after a witness shell has reported getting it.
const OWN_SIGNAL_TIMEOUT: Duration = Duration::from_millis(500);

/// What is killed if this process dies, even by `kill -9`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protection {
    None,
    /// If `keva` dies, the command's process group is killed. In a terminal, only the command itself is.
    KillSwitch,
    /// If `keva` dies, a guard process kills all processes of the command.
    Guard,
}

/// A child process and its descendants.
pub(super) struct RunningCommand {
    child: Child,
    program: OsString,
    /// The process was still loading its program at the last step.
    pub(super) is_starting: bool,
    protection: Protection,
    pub(super) shutdown: Shutdown,
    /// The controlling terminal, if any. With one, the command stays in the shell's job, so that it can read input and
    /// gets Ctrl-C and Ctrl-Z. Without one, it has its own process group, so that a signal to this process's group does
    /// not reach it twice.
    terminal: Option<File>,
    /// The most recent of the [`STOP_SIGNALS`] that was passed on to the command.
    stop_signal: Option<Signal>,
    /// The processes that were reached by the last signal that asked for an exit.
    forwarded: Forwarded,
    /// When the user is told of a child that is slow to stop.
    notice_at: BootTime,
    /// When the command has exited with [`ExitCause::Failure`]. From then on, its detached processes do not count.
    failed_at: Option<BootTime>,
    killing: Killing,
    witnesses: Witnesses,
    guard: Option<Guard>,
    _kill_switch: Option<KillSwitch>,
    supervision: Supervision,
}

impl RunningCommand {
    pub(super) fn start(
        words: &[OsString],
        protection: Protection,
        shutdown: Shutdown,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) -> Result<RunningCommand, Failure> {
        let program = words.first().expect("the command line requires a command");
        let terminal = File::open("/dev/tty").ok();
        let mut launch = Launch::new(words);
        launch.has_own_group = terminal.is_none();
        prepare(launch.env_remove(DETAILED_CODES_VARIABLE));

        let supervision = Supervision::begin();
        let guard = if protection == Protection::Guard { Some(Guard::start()) } else { None };
        if let Some(guard) = &guard {
            launch.mark = guard.mark();
        }
        adopt_orphans();
        let child = Child::start(launch, Role::Command).map_err(|error| start_failure(program, &error))?;

        let target = kill_target(child.pid, terminal.is_some());
        let mut kill_switch = None;
        if let Some(guard) = &guard {
            guard.arm_kill_switch(target);
        } else if protection == Protection::KillSwitch {
            // The kill switch is only a last resort, and some sandboxes do not offer it.
            kill_switch = KillSwitch::new(target).ok();
        }
        follow(child.pid);

        Ok(RunningCommand {
            // The witnesses start after the command. Otherwise they could report a signal that the command has missed.
            witnesses: Witnesses::start(terminal.is_some()),
            child,
            program: program.clone(),
            is_starting: true,
            protection,
            shutdown,
            terminal,
            stop_signal: None,
            forwarded: Forwarded::default(),
            notice_at: BootTime::NEVER,
            failed_at: None,
            killing: Killing::default(),
            guard,
            _kill_switch: kill_switch,
            supervision,
        })
    }

    /// Forwards signals, reaps children and advances the shutdown, all by `deadline`. Returns the time for the next
    /// call.
    pub(super) fn advance(&mut self, signals: &Signals, deadline: BootTime) -> BootTime {
        if self.shutdown.is_over() {
            self.supervision.reap();
            return BootTime::NEVER;
        }

        let deadline = self.shutdown.kill_at().unwrap_or(deadline);
        if self.shutdown.stage() != CommandStage::Killing {
            answer_by(deadline.0);
        }
        if self.shutdown.takes_signals() {
            self.forward_pending(signals, deadline);
        }

        self.supervision.reap();
        if self.is_starting && self.child.has_program() {
            self.is_starting = false;
            HAS_STARTED_COMMAND.store(true, Ordering::SeqCst);
            // The caller sees even the shortest command as running once.
            return BootTime::now();
        }
        self.forwarded.terminate_adopted(deadline);
        if let Some(guard) = &mut self.guard {
            guard.follow_children(&unrelated());
        }
        if let Some(status) = self.child.wait_status()
            && !self.shutdown.has_exited()
        {
            self.on_exit(status, signals, deadline);
        }
        self.advance_shutdown(deadline)
    }

    fn advance_shutdown(&mut self, deadline: BootTime) -> BootTime {
        loop {
            let remains = self.remains();
            match self.shutdown.next_step(BootTime::now(), remains) {
                ShutdownStep::Terminate => {
                    self.forwarded = self.signal_tree(Signal::TERM, Reach::ThisProcess, deadline);
                }
                ShutdownStep::Kill => return self.kill(),
                ShutdownStep::Wait(until) => {
                    self.maybe_name_slow_child();
                    return until.min(self.next_look_at());
                }
                ShutdownStep::Finish => {
                    self.end_helpers(deadline);
                    return BootTime::NEVER;
                }
            }
        }
    }

    /// Whether the descendants are listed at each step. That reads all processes of the host.
    fn counts_processes(&self) -> bool {
        let is_killing = self.shutdown.stage() == CommandStage::Killing;
        is_killing || self.shutdown.has_exited() || self.shutdown.kill_at().is_some()
    }

    fn next_look_at(&self) -> BootTime {
        if self.is_starting {
            BootTime::now() + START_POLL_INTERVAL
        } else if self.counts_processes() {
            BootTime::now() + CHILD_POLL_INTERVAL
        } else if self.guard.is_some() {
            BootTime::now() + FOLLOW_INTERVAL
        } else {
            BootTime::NEVER
        }
    }

    fn remains(&mut self) -> Remains {
        if self.shutdown.is_over() || !self.counts_processes() {
            return Remains::Running;
        }
        if !self.has_processes() {
            return Remains::Nothing;
        }
        if self.shutdown.stage() == CommandStage::Killing
            && self.killing.has_reached_all(&self.process_tree())
        {
            return Remains::Killed;
        }
        if self.failed_at.is_some_and(|at| !(at + DETACH_TIME).has_passed()) {
            return Remains::Stopping;
        }

        // Without a list of processes, any process that is left may be cleaning up. So in a chroot without /proc, only
        // `--grace` ends one that ignores the signal.
        if self.shutdown.awaits_cleanup() && has_process_list() {
            let process_tree = self.process_tree();
            self.forwarded.stopping.retain(|pid| process_tree.contains(pid));
        }
        if self.forwarded.stopping.is_empty() { Remains::Running } else { Remains::Stopping }
    }

    fn on_exit(&mut self, status: WaitStatus, signals: &Signals, deadline: BootTime) {
        let signal = ending_signal(status);
        let is_unexpected = self.stop_signal.is_none() && !self.shutdown.is_ending();
        let leaves_children = is_unexpected && !self.process_tree().is_empty();
        if is_unexpected && signal.is_some_and(|signal| STOP_SIGNALS.contains(&signal)) {
            self.await_own_signal(signals, SENDER_DELAY, deadline);
        } else if leaves_children {
            self.await_own_signal(signals, Duration::ZERO, deadline);
        }

        let stops_leftovers =
            status.exit_status() != Some(0) && self.shutdown.leftovers == Leftovers::StayAfterSuccess;
        let cause = match (signal, self.stop_signal) {
            // The program of a start script has crashed. Its workers must not keep serving beside the next command.
            (None, None) if self.protection != Protection::None && reports_crash(status) => {
                ExitCause::OtherSignal
            }
            (None, None) if leaves_children && stops_leftovers => {
                self.failed_at = Some(BootTime::now());
                ExitCause::Failure
            }
            (None, None) => ExitCause::Itself,
            (Some(Signal::KILL), _) => ExitCause::Kill,
            _ if signal == self.stop_signal => ExitCause::ForwardedSignal,
            _ => ExitCause::OtherSignal,
        };
        self.shutdown.on_exit(BootTime::now(), cause);
        self.notice_at = BootTime::now() + CHILD_GRACE;
        if leaves_children && self.guard.is_some() && self.shutdown.stage() == CommandStage::Detached {
            unmark(&unrelated());
        }
    }

    /// Waits briefly for a signal that may have ended the command, and forwards it. A signal to all processes can end
    /// the command before this process has noticed its own copy.
    fn await_own_signal(&mut self, signals: &Signals, delay: Duration, deadline: BootTime) {
        if self.witnesses.collect(delay, deadline.time_left()) {
            let expected_by = deadline.min(BootTime::now() + OWN_SIGNAL_TIMEOUT);
            while !signals.is_pending() && !expected_by.has_passed() {
                signals.pause(expected_by.time_left());
            }
            // That pause may have consumed the wake-up for a child's exit.
            self.supervision.reap();
        }
        self.forward_pending(signals, deadline);
    }

    fn maybe_name_slow_child(&mut self) {
        if let Some(pid) = self.forwarded.stopping.first()
            && self.shutdown.awaits_cleanup()
            && self.notice_at.has_passed()
        {
            self.notice_at = BootTime::NEVER;
            let grace = self.shutdown.child_grace();
            warn(&format!("waiting for process {pid} to stop; another signal gives it at most {grace:?}"));
        }
    }

    /// Sends one round of SIGKILL. Returns when the next one is due.
    fn kill(&mut self) -> BootTime {
        // The known processes are killed first, because listing all processes can take long.
        answer_by(Duration::ZERO);
        kill_known(&unrelated());
        signal_unlisted_group(self.child.pid, Signal::KILL);
        self.child.signal(Signal::KILL);

        answer_by(Duration::MAX);
        self.killing.kill_each(self.process_tree().into_iter().chain(find_unlisted_child(self.child.pid)));
        if self.shutdown.is_stuck() {
            self.killing.name_survivors();
            return BootTime::now() + CHILD_POLL_INTERVAL;
        }
        BootTime::now() + KILL_INTERVAL
    }

    /// Ends the guard process and the witness shells. `Drop` is not enough, because this process may die from a signal
    /// next.
    fn end_helpers(&mut self, deadline: BootTime) {
        answer_by(Duration::MAX);
        if let Some(guard) = self.guard.take() {
            if self.failed_at.is_some() {
                unmark(&unrelated());
            }
            guard.end(deadline);
        }
        self.witnesses.end(deadline);
    }

    /// Why the command's `exec` has failed, if it has.
    pub(super) fn start_failure(&self) -> Option<Failure> {
        Some(start_failure(&self.program, &self.child.start_error()?))
    }

    pub(super) fn exit(&self) -> Option<Exit> {
        if !self.shutdown.has_exited() {
            return None;
        }
        Some(Exit {
            status: self.child.wait_status()?,
            name: self.program.to_string_lossy().into_owned(),
            stop_signal: self.stop_signal,
            was_asked_to_exit: self.shutdown.was_asked(),
            is_in_foreground: self.is_in_foreground(),
            was_kill_refused: self.killing.was_refused,
        })
    }

    pub(super) fn has_processes(&self) -> bool {
        let counts_all = unrelated().is_empty() && self.failed_at.is_none();
        if counts_all || !has_process_list() {
            return has_children();
        }
        !self.process_tree().is_empty()
    }

    fn forward_pending(&mut self, signals: &Signals, deadline: BootTime) {
        self.witnesses.poll();
        while let Some(signal) = signals.take() {
            if STOP_SIGNALS.contains(&signal) {
                self.witnesses.collect(SENDER_DELAY, deadline.time_left());
                // `timeout` signals this process and then its group.
                signals.discard(signal);
                self.forward_stop(signal, deadline);
            } else {
                self.child.signal(signal);
            }
            if deadline.has_passed() {
                return;
            }
        }
    }

    fn forward_stop(&mut self, signal: Signal, deadline: BootTime) {
        self.stop_signal = Some(signal);
        let is_typed = KEYBOARD_SIGNALS.contains(&signal) && self.is_in_foreground();
        let likely_reach = if is_typed { Reach::Job } else { Reach::ThisProcess };
        let reach = self.witnesses.take_reach(signal).unwrap_or(likely_reach);
        let forwarded = self.signal_tree(signal, reach, deadline);
        if let Some(signal) = as_exit_signal(signal) {
            self.forwarded = forwarded;
            self.shutdown.on_asked(BootTime::now(), signal);
        }
    }

    /// Sends one of the [`STOP_SIGNALS`] to the processes that should get it, except those that the original sender has
    /// signalled already (`reach`).
    fn signal_tree(&self, signal: Signal, reach: Reach, deadline: BootTime) -> Forwarded {
        let deadline = deadline.min(self.shutdown.kill_due_at());
        Forwarded::send(signal, reach, self.child.pid, self.process_tree(), deadline)
    }

    /// Whether the command is in the terminal's foreground job.
    fn is_in_foreground(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
    }

    /// The command and its descendants.
    fn process_tree(&self) -> Vec<Pid> {
        let process_tree = own_descendants(&unrelated());
        // The child has not been reaped, so its process ID is still valid.
        if process_tree.is_empty() && self.child.wait_status().is_none() {
            vec![self.child.pid]
        } else if self.failed_at.is_some() {
            without_detached(process_tree)
        } else {
            process_tree
        }
    }
}

/// The target for the kill switch, as kill(2) takes it: the command's process group. In a terminal it is only the
/// command, because the group also contains the user's script or pipeline.
fn kill_target(command: Pid, has_terminal: bool) -> i32 {
    let pid = command.as_raw_nonzero().get();
    if has_terminal { pid } else { -pid }
}
