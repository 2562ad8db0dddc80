//! The sans-I/O state machine that ends the user's command: one SIGTERM, a grace period, and then SIGKILL. The caller
//! sends the signals.
//!
//! The exit of the command's own process is not a stage, because its children can outlive it. For example, a start
//! script exits at once, while its program still cleans up.

use std::time::Duration;

use crate::client::host::BootTime;

/// The default time from the command's exit until its remaining children get SIGKILL. It can be extended while they are
/// cleaning up after a signal to stop.
pub(crate) const CHILD_GRACE: Duration = Duration::from_secs(5);
/// How long the leftovers of a failed command may take to load `nohup` or `setsid`, or to end by themselves.
pub(super) const DETACH_TIME: Duration = Duration::from_secs(1);
/// A command that still runs this long after SIGINT or SIGQUIT counts as having survived the signal. This is systemd's
/// default stop timeout.
pub(crate) const SURVIVAL_TIME: Duration = Duration::from_secs(90);
/// Processes that outlive SIGKILL for this long are stuck in the kernel, as on a hanging disk.
pub const STUCK_AFTER: Duration = Duration::from_secs(2);

/// How far the shutdown of a command and all its descendants has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandStage {
    Running,
    /// The command has received SIGINT or SIGQUIT. Some programs survive those, so this stage may never end.
    Asked {
        at: BootTime,
    },
    /// The command has received SIGTERM, and gets no second one. Many programs skip their cleanup on a second SIGTERM,
    /// and the processes that the cleanup starts must not get one at all.
    Terminated {
        at: BootTime,
    },
    Killing,
    /// The command has exited by itself, and its children may go on.
    Detached,
    Gone,
}

/// A signal that asks for an exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitSignal {
    Interrupt,
    Quit,
    Terminate,
}

/// Why the command's own process has exited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitCause {
    Itself,
    /// The process has exited by itself with an error, under [`Leftovers::StayAfterSuccess`].
    Failure,
    /// The process died from a signal that `keva` forwarded to it.
    ForwardedSignal,
    Kill,
    /// Some other signal was involved in the exit, so the process may not have stopped its children.
    OtherSignal,
}

/// What happens to the children of a command that exits by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leftovers {
    Stay,
    /// After a failure, only those under `nohup` or `setsid` stay. The script has missed its `wait` for the others, and
    /// they would run beside the next holder.
    StayAfterSuccess,
    Stop,
}

/// The state of the command's processes that still exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remains {
    Nothing,
    /// At least one process has received a signal to stop, and does not ignore it.
    Stopping,
    /// Every process has received SIGKILL, so none can execute any more of its code.
    Killed,
    Running,
}

/// The action that the caller must take next to shut the command down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShutdownStep {
    /// Send SIGTERM to all processes.
    Terminate,
    /// Send SIGKILL to all processes. It is repeated, because they may have forked meanwhile.
    Kill,
    /// Wait until this time, or until a process has exited.
    Wait(BootTime),
    Finish,
}

/// The children of a command that has exited.
#[derive(Clone, Copy, Debug)]
struct Orphans {
    kill_at: BootTime,
    /// Whether the children get time to clean up, because the exit was requested. `kill_at` is then postponed while one
    /// of them is handling a signal to stop.
    may_clean_up: bool,
}

/// The state machine that decides when a command's processes get SIGTERM and SIGKILL. The caller sends the signals.
#[derive(Clone, Copy, Debug)]
pub struct Shutdown {
    stage: CommandStage,
    /// The time from SIGTERM until SIGKILL, if it is limited.
    grace: Option<Duration>,
    pub leftovers: Leftovers,
    must_terminate: bool,
    /// The deadline for SIGKILL, if [`Shutdown::stop`] has set one.
    kill_at: Option<BootTime>,
    orphans: Option<Orphans>,
    last_signal: Option<ExitSignal>,
    was_killed: bool,
    /// The time since which all remaining processes have had SIGKILL ([`Remains::Killed`]).
    all_killed_at: Option<BootTime>,
    is_stuck: bool,
}

impl Shutdown {
    #[must_use]
    pub fn new(grace: Option<Duration>) -> Shutdown {
        Shutdown {
            stage: CommandStage::Running,
            grace,
            leftovers: Leftovers::Stay,
            must_terminate: false,
            kill_at: None,
            orphans: None,
            last_signal: None,
            was_killed: false,
            all_killed_at: None,
            is_stuck: false,
        }
    }

    /// Records that `signal` was forwarded to the command.
    pub fn on_asked(&mut self, now: BootTime, signal: ExitSignal) {
        if self.was_asked()
            && let Some(orphans) = &mut self.orphans
        {
            // A second signal means that the user does not want to wait for the cleanup.
            orphans.may_clean_up = false;
            self.must_terminate = true;
        }
        self.last_signal = Some(signal);
        if self.lacks_sigterm() {
            self.stage = if signal == ExitSignal::Terminate {
                CommandStage::Terminated { at: now }
            } else {
                CommandStage::Asked { at: now }
            };
        }
    }

    pub fn on_exit(&mut self, now: BootTime, cause: ExitCause) {
        let was_requested =
            self.stage != CommandStage::Running || self.must_terminate || cause == ExitCause::ForwardedSignal;
        let terminate_at = if cause == ExitCause::Failure { now + DETACH_TIME } else { now };
        self.orphans =
            Some(Orphans { kill_at: terminate_at + self.child_grace(), may_clean_up: was_requested });
        if cause == ExitCause::Kill {
            self.was_killed = true;
        }
        if cause == ExitCause::Itself && !was_requested && self.leftovers != Leftovers::Stop {
            self.stage = CommandStage::Detached;
        }
    }

    /// Schedules SIGTERM, unless the processes have received it already. `default_grace` applies if no grace period is
    /// set yet.
    pub fn terminate(&mut self, default_grace: Option<Duration>) {
        self.must_terminate = true;
        self.grace = self.grace.or(default_grace);
        if self.stage == CommandStage::Detached {
            self.stage = CommandStage::Running;
        }
    }

    /// Like [`Shutdown::terminate`], with SIGKILL at `kill_at`. After several calls, the earliest time applies.
    pub fn stop(&mut self, kill_at: BootTime) {
        self.terminate(None);
        self.kill_at = Some(kill_at.min(self.kill_at.unwrap_or(BootTime::NEVER)));
    }

    pub fn next_step(&mut self, now: BootTime, remains: Remains) -> ShutdownStep {
        if self.is_over() {
            return ShutdownStep::Finish;
        }
        self.follow_kill(now, remains);
        if remains == Remains::Nothing {
            self.stage = CommandStage::Gone;
            return ShutdownStep::Finish;
        }

        let has_idle_orphans = self.has_exited() && remains == Remains::Running;
        if (self.must_terminate || has_idle_orphans) && self.lacks_sigterm() {
            self.stage = CommandStage::Terminated { at: now };
            return ShutdownStep::Terminate;
        }
        if self.awaits_cleanup() && remains == Remains::Stopping {
            self.orphans = Some(Orphans { kill_at: now + self.child_grace(), may_clean_up: true });
        }

        let due_at = self.kill_due_at();
        if now < due_at {
            return ShutdownStep::Wait(due_at);
        }
        self.stage = CommandStage::Killing;
        self.was_killed = true;
        ShutdownStep::Kill
    }

    fn follow_kill(&mut self, now: BootTime, remains: Remains) {
        if remains == Remains::Killed {
            self.all_killed_at.get_or_insert(now);
        } else {
            self.all_killed_at = None;
        }
        self.is_stuck = self.all_killed_at.is_some_and(|at| at + STUCK_AFTER <= now);
    }

    /// When SIGKILL is due, as far as that is known.
    pub(crate) fn kill_due_at(&self) -> BootTime {
        let limit = self.kill_at.or(self.orphans.map(|orphans| orphans.kill_at)).unwrap_or(BootTime::NEVER);
        match (self.stage, self.grace) {
            (CommandStage::Killing, _) => BootTime::default(),
            (CommandStage::Terminated { at }, Some(grace)) => limit.min(at + grace),
            _ => limit,
        }
    }

    fn lacks_sigterm(&self) -> bool {
        matches!(self.stage, CommandStage::Running | CommandStage::Asked { .. })
    }

    #[must_use]
    pub fn stage(&self) -> CommandStage {
        self.stage
    }

    /// The deadline for SIGKILL, if [`Shutdown::stop`] has set one.
    #[must_use]
    pub fn kill_at(&self) -> Option<BootTime> {
        self.kill_at
    }

    /// Whether signals to `keva` are forwarded to the command. After [`Shutdown::stop`] they stay pending, because an
    /// enclosing `keva lock` that loses its lock in the same outage must not cause a second SIGTERM.
    #[must_use]
    pub fn takes_signals(&self) -> bool {
        self.kill_at.is_none() && self.stage != CommandStage::Killing && !self.is_over()
    }

    #[must_use]
    pub(crate) fn child_grace(&self) -> Duration {
        self.grace.unwrap_or(CHILD_GRACE)
    }

    /// Whether SIGKILL for the command's children is postponed while they clean up. That is so if the command was asked
    /// to stop and has exited, unless a fixed deadline for SIGKILL is set, or the user has sent a second signal.
    #[must_use]
    pub(crate) fn awaits_cleanup(&self) -> bool {
        self.kill_at.is_none() && self.orphans.is_some_and(|orphans| orphans.may_clean_up)
    }

    /// Whether the command's own process has exited.
    #[must_use]
    pub fn has_exited(&self) -> bool {
        self.orphans.is_some()
    }

    /// Whether the command has exited, has received SIGTERM, or is about to receive it.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.has_exited() || self.must_terminate || !self.lacks_sigterm()
    }

    /// Whether the shutdown is complete: all processes are gone, or may keep running.
    #[must_use]
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.stage, CommandStage::Detached | CommandStage::Gone)
    }

    /// The time until which the command is neither health-checked nor restarted, because it may be about to exit. After
    /// SIGINT or SIGQUIT this is the end of the grace period: a command that still runs then has survived the signal.
    #[must_use]
    pub(crate) fn undisturbed_until(&self, default_grace: Duration) -> BootTime {
        match self.stage {
            _ if self.is_ending() => BootTime::NEVER,
            CommandStage::Asked { at } => at + self.grace.unwrap_or(default_grace),
            _ => BootTime::default(),
        }
    }

    /// The last signal that was forwarded to the command, as recorded by [`Shutdown::on_asked`].
    #[must_use]
    pub(crate) fn last_signal(&self) -> Option<ExitSignal> {
        self.last_signal
    }

    #[must_use]
    pub fn was_asked(&self) -> bool {
        self.last_signal.is_some()
    }

    /// Whether `keva` itself has decided to end the command, for example through [`Shutdown::terminate`].
    #[must_use]
    pub(crate) fn was_stopped(&self) -> bool {
        self.must_terminate
    }

    /// Whether processes are left, although all have had SIGKILL for [`STUCK_AFTER`].
    #[must_use]
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// Whether SIGKILL has ended a process before it could clean up.
    #[must_use]
    pub fn was_killed(&self) -> bool {
        self.was_killed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_to_detach_is_no_part_of_the_grace() {
        let grace = Duration::from_secs(1);
        let terminate_at = BootTime::default() + DETACH_TIME;
        let mut shutdown = Shutdown::new(Some(grace));
        shutdown.on_exit(BootTime::default(), ExitCause::Failure);
        assert_eq!(shutdown.next_step(terminate_at, Remains::Running), ShutdownStep::Terminate);
        assert_eq!(
            shutdown.next_step(terminate_at, Remains::Stopping),
            ShutdownStep::Wait(terminate_at + grace)
        );
    }
}
