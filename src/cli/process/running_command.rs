//! The processes of the user's command. They get the signals of this process, and those that their [`Shutdown`] demands.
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
use crate::cli::process::children::{Child, Role, Supervision, unrelated};
use crate::cli::process::effects::HAS_STARTED_COMMAND;
use crate::cli::process::exit::{Exit, ending_signal};
use crate::cli::process::forwarding::{Forwarded, signal_unlisted_group};
use crate::cli::process::guard::{FOLLOW_INTERVAL, Guard, unmark};
use crate::cli::process::signals::{KEYBOARD_SIGNALS, STOP_SIGNALS, Signals, as_exit_signal};
use crate::cli::process::start::start_failure;
use crate::cli::process::tree::{find_unlisted_child, has_children, own_descendants};
use crate::cli::process::witness::{Reach, SENDER_DELAY, Witnesses};
use crate::cli::terminal::output::warn;
use crate::client::shutdown::{CHILD_GRACE, CommandStage, ExitCause, Remains, Shutdown, ShutdownStep};
use crate::os::kill_switch::KillSwitch;
use crate::os::processes::{adopt_orphans, answer_by, follow, has_process_list, kill_known};

/// Interval between rounds of SIGKILL, which catch processes that were forked in the meantime.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the descendants are counted during a stop. Only the exit of a child wakes this process.
const CHILD_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a signal that a witness has reported is awaited here.
const OWN_SIGNAL_TIMEOUT: Duration = Duration::from_millis(500);

/// What is killed if this process dies, even by `kill -9`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protection {
    None,
    /// The command's process group. In a terminal, only the command.
    KillSwitch,
    /// All its processes.
    Guard,
}

/// A child process and its descendants.
pub(super) struct RunningCommand {
    child: Child,
    name: String,
    pub(super) shutdown: Shutdown,
    /// With a terminal, the command stays in the shell's job, so that it can read input and gets Ctrl-C and
    /// Ctrl-Z. Without one, it has its own process group, so that a signal to this process's group does not
    /// reach it twice.
    terminal: Option<File>,
    /// The last of the [`STOP_SIGNALS`].
    stop_signal: Option<Signal>,
    /// The result of the last signal that has asked for an exit.
    forwarded: Forwarded,
    /// When the user is told of a child that is slow to stop.
    notice_at: BootTime,
    was_kill_refused: bool,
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
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<RunningCommand, Failure> {
        let (program, arguments) = words.split_first().expect("the command line requires a command");
        let terminal = File::open("/dev/tty").ok();
        let mut command = Command::new(program);
        prepare(command.args(arguments).env_remove(DETAILED_CODES_VARIABLE));
        if terminal.is_none() {
            command.process_group(0);
        }

        let supervision = Supervision::begin();
        let guard = if protection == Protection::Guard { Some(Guard::start()) } else { None };
        adopt_orphans();
        let started = match &guard {
            Some(guard) => guard.start_command(&mut command),
            None => Child::start(&mut command, Role::Command),
        };
        let child = started.map_err(|error| start_failure(program, &error))?;

        let target = kill_target(child.pid, terminal.is_some());
        let mut kill_switch = None;
        if let Some(guard) = &guard {
            guard.arm_kill_switch(target);
        } else if protection == Protection::KillSwitch {
            // It is only a last resort, and some sandboxes do not offer it.
            kill_switch = KillSwitch::new(target).ok();
        }
        follow(child.pid);
        HAS_STARTED_COMMAND.store(true, Ordering::SeqCst);

        Ok(RunningCommand {
            // An earlier witness could report a signal that the command has missed.
            witnesses: Witnesses::start(terminal.is_some()),
            child,
            name: program.to_string_lossy().into_owned(),
            shutdown,
            terminal,
            stop_signal: None,
            forwarded: Forwarded::default(),
            notice_at: BootTime::NEVER,
            was_kill_refused: false,
            guard,
            _kill_switch: kill_switch,
            supervision,
        })
    }

    /// Does all that is due, by `deadline`. Returns when there is more.
    pub(super) fn advance(&mut self, signals: &Signals, deadline: BootTime) -> BootTime {
        if self.shutdown.is_over() {
            self.supervision.reap();
            return BootTime::NEVER;
        }

        if self.shutdown.stage() != CommandStage::Killing {
            answer_by(self.shutdown.kill_at().unwrap_or(deadline).0);
        }
        if self.shutdown.takes_signals() {
            self.forward_pending(signals, deadline);
        }

        self.supervision.reap();
        self.forwarded.terminate_adopted();
        if let Some(guard) = &mut self.guard {
            guard.follow_children(&unrelated());
        }
        if let Some(status) = self.child.wait_status()
            && !self.shutdown.has_exited()
        {
            self.on_exit(status, signals, deadline);
        }
        self.advance_shutdown()
    }

    fn advance_shutdown(&mut self) -> BootTime {
        loop {
            let remains = self.remains();
            match self.shutdown.next_step(BootTime::now(), remains) {
                ShutdownStep::Terminate => {
                    self.forwarded = self.signal_tree(Signal::TERM, Reach::ThisProcess);
                }
                ShutdownStep::Kill => {
                    self.kill();
                    return BootTime::now() + KILL_INTERVAL;
                }
                ShutdownStep::Wait(until) => {
                    self.maybe_name_slow_child();
                    return until.min(self.next_look_at());
                }
                ShutdownStep::Finish => {
                    self.end_helpers();
                    return BootTime::NEVER;
                }
            }
        }
    }

    /// Whether the descendants are listed at each step. That reads all processes of the host.
    fn counts_processes(&self) -> bool {
        !self.shutdown.is_over() && (self.shutdown.has_exited() || self.shutdown.kill_at().is_some())
    }

    fn next_look_at(&self) -> BootTime {
        if self.counts_processes() {
            BootTime::now() + CHILD_POLL_INTERVAL
        } else if self.guard.is_some() {
            BootTime::now() + FOLLOW_INTERVAL
        } else {
            BootTime::NEVER
        }
    }

    fn remains(&mut self) -> Remains {
        if !self.counts_processes() {
            return Remains::Running;
        }
        if !self.has_processes() {
            return Remains::Nothing;
        }

        // Without a list, any process that is left may be cleaning up.
        // So in a chroot without /proc, only `--grace` ends one that ignores the signal.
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

        let cause = match (signal, self.stop_signal) {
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

    /// A signal to all processes can end the command before this process has noticed it.
    fn await_own_signal(&mut self, signals: &Signals, delay: Duration, deadline: BootTime) {
        if self.witnesses.collect(delay, deadline.time_left()) {
            let expected_by = deadline.min(BootTime::now() + OWN_SIGNAL_TIMEOUT);
            while !signals.is_pending() && !expected_by.has_passed() {
                signals.pause(expected_by.time_left());
            }
            // That pause may have taken the wake-up for an exit.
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

    fn kill(&mut self) {
        // What needs no list comes first, because a list can take long.
        answer_by(Duration::ZERO);
        kill_known(&unrelated());
        signal_unlisted_group(self.child.pid, Signal::KILL);
        self.signal_command(Signal::KILL);

        answer_by(Duration::MAX);
        for pid in self.process_tree().into_iter().chain(find_unlisted_child(self.child.pid)) {
            let killed = kill_process(pid, Signal::KILL);
            if killed == Err(Errno::PERM) && !self.was_kill_refused {
                self.was_kill_refused = true;
                warn(&format!(
                    "process {pid} belongs to another user and cannot be stopped; waiting (keva can kill it as \
                     root, or with AmbientCapabilities=CAP_KILL in its unit)"
                ));
            }
        }
    }

    /// This process may die from a signal next, and then nothing is dropped.
    fn end_helpers(&mut self) {
        answer_by(Duration::MAX);
        self.guard = None;
        self.witnesses = Witnesses::default();
    }

    pub(super) fn exit(&self) -> Option<Exit> {
        Some(Exit {
            status: self.child.wait_status()?,
            name: self.name.clone(),
            stop_signal: self.stop_signal,
            was_asked_to_exit: self.shutdown.was_asked(),
            is_in_foreground: self.is_in_foreground(),
            was_kill_refused: self.was_kill_refused,
        })
    }

    pub(super) fn has_processes(&self) -> bool {
        if unrelated().is_empty() || !has_process_list() {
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
                self.forward_stop(signal);
            } else {
                self.signal_command(signal);
            }
            if deadline.has_passed() {
                return;
            }
        }
    }

    fn forward_stop(&mut self, signal: Signal) {
        self.stop_signal = Some(signal);
        let is_typed = KEYBOARD_SIGNALS.contains(&signal) && self.is_in_foreground();
        let likely_reach = if is_typed { Reach::Job } else { Reach::ThisProcess };
        let reach = self.witnesses.take_reach(signal).unwrap_or(likely_reach);
        let forwarded = self.signal_tree(signal, reach);
        if let Some(signal) = as_exit_signal(signal) {
            self.forwarded = forwarded;
            self.shutdown.on_asked(BootTime::now(), signal);
        }
    }

    /// Sends one of the [`STOP_SIGNALS`] to the processes that should get it, except those within `reach`.
    fn signal_tree(&self, signal: Signal, reach: Reach) -> Forwarded {
        Forwarded::send(signal, reach, self.child.pid, self.process_tree())
    }

    fn signal_command(&self, signal: Signal) {
        self.child.unless_reaped(|pid| {
            // It may belong to another user.
            let _ = kill_process(pid, signal);
        });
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
        } else {
            process_tree
        }
    }
}

/// The command's process group, except in a terminal: there it also holds the user's script or pipeline.
fn kill_target(command: Pid, has_terminal: bool) -> i32 {
    let pid = command.as_raw_nonzero().get();
    if has_terminal { pid } else { -pid }
}
