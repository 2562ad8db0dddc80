//! The daemon of one host, such as dockerd, and the two kinds of processes that talk to it: the command, which asks
//! for the service, and a run of the stop command. All of them go on while keva is suspended.
//!
//! The command may have a child. Both can start the service as long as they live. A stop ends only a service that has started.

use std::collections::BTreeMap;

use fastrand::Rng;
use keva::client::lock::Deadlines;
use keva::tools::process::shutdown::{ExitCause, ExitSignal, Remains, STUCK_AFTER};

use super::Scenario;
use crate::runner::marks::Mark;
use crate::runner::plan::exponential;
use crate::workloads::real_clients::host::micros;

const NEVER: u64 = u64::MAX;

/// A run of the stop command. Times are true microseconds.
#[derive(Debug)]
struct StopRun {
    ends_at: u64,
    succeeds: bool,
}

/// What has happened to the latest command.
#[derive(Debug, Default)]
struct CommandRecord {
    /// It ignores SIGTERM, and so does its child.
    is_deaf: bool,
    /// A signal ends it without a request.
    crashes: bool,
    was_asked: bool,
    terminated_at: Option<u64>,
    /// How long its processes outlive SIGKILL, as on a hanging disk. Their last request can still start the service.
    stuck_us: u64,
    was_killed: bool,
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Daemon {
    rng: Rng,
    scenario: Scenario,
    /// Those of the lock of the latest command.
    pub(super) deadlines: Option<Deadlines>,
    command: CommandRecord,
    ttl_us: u64,
    /// The percentage of runs that fail or hang.
    pub(super) fault_percent: u32,
    pub(super) is_running: bool,
    /// When the command's start and the run's stop take effect, and when the command and its child exit.
    starts_at: u64,
    stops_at: u64,
    exits_at: Option<u64>,
    child_exits_at: Option<u64>,
    run: Option<StopRun>,
    /// A stop has come before the start of the present command.
    was_overtaken: bool,
    /// The lock of the latest command, until both the command and its service have ended.
    tag: Option<u64>,
    /// By tag: when that was.
    pub(super) busy_until: BTreeMap<u64, u64>,
    pub(super) marks: Vec<Mark>,
}

impl Daemon {
    pub(super) fn new(scenario: Scenario, mut rng: Rng) -> Daemon {
        Daemon {
            scenario,
            deadlines: None,
            command: CommandRecord::default(),
            ttl_us: micros(scenario.ttl),
            fault_percent: [0, 20, 50][rng.usize(..3)],
            is_running: false,
            starts_at: NEVER,
            stops_at: NEVER,
            exits_at: None,
            child_exits_at: None,
            run: None,
            was_overtaken: false,
            tag: None,
            busy_until: BTreeMap::new(),
            marks: Vec::new(),
            rng,
        }
    }

    /// Mostly a moment, but often a good part of the TTL.
    fn draw_delay(&mut self) -> u64 {
        let mean_us = if self.rng.bool() { self.ttl_us / 100 } else { self.ttl_us / 3 };
        1 + exponential(&mut self.rng, mean_us)
    }

    pub(super) fn start_command(&mut self, now: u64, tag: u64) {
        if self.scenario.has_stop_command {
            self.starts_at = now + self.draw_delay();
        }
        if self.rng.bool() {
            self.child_exits_at = Some(now + 1 + exponential(&mut self.rng, 2 * self.ttl_us));
        }
        self.command = CommandRecord {
            is_deaf: self.rng.u32(..4) == 0,
            crashes: self.rng.u32(..4) == 0,
            ..CommandRecord::default()
        };
        self.exits_at = Some(now + 1 + exponential(&mut self.rng, self.ttl_us));
        if self.command.is_deaf && self.rng.bool() {
            self.command.stuck_us = self.rng.u64(..3 * micros(STUCK_AFTER));
        }
        self.was_overtaken = false;
        self.tag = Some(tag);
        self.busy_until.insert(tag, NEVER);
    }

    /// Often a hanging disk is why the check has failed. The command then ends only some time after SIGKILL.
    pub(super) fn on_failed_check(&mut self) {
        if self.rng.bool() {
            self.command.is_deaf = true;
            self.command.stuck_us = self.rng.u64(..3 * micros(STUCK_AFTER));
            self.exits_at = self.exits_at.and(Some(NEVER));
        }
    }

    /// Whether the command or its child lives.
    pub(super) fn has_command(&self) -> bool {
        self.exits_at.is_some() || self.child_exits_at.is_some()
    }

    pub(super) fn remains(&self) -> Remains {
        if !self.has_command() {
            Remains::Nothing
        } else if self.was_killed() {
            Remains::Killed
        } else if self.command.terminated_at.is_some() && !self.command.is_deaf {
            Remains::Stopping
        } else {
            Remains::Running
        }
    }

    pub(super) fn exit_cause(&self) -> Option<ExitCause> {
        if self.exits_at.is_some() {
            return None;
        }
        Some(if self.command.crashes || self.command.was_asked {
            ExitCause::OtherSignal
        } else {
            ExitCause::Itself
        })
    }

    pub(super) fn was_killed(&self) -> bool {
        self.command.was_killed
    }

    /// The command survives any signal but SIGTERM.
    pub(super) fn forward_signal(&mut self, now: u64) -> ExitSignal {
        self.command.was_asked = true;
        if self.rng.u32(..3) == 0 {
            return ExitSignal::Quit;
        }
        if self.command.terminated_at.is_none() {
            self.terminate_command(now);
        }
        ExitSignal::Terminate
    }

    pub(super) fn terminate_command(&mut self, now: u64) {
        assert!(self.command.terminated_at.is_none(), "a command gets a second SIGTERM");
        self.command.terminated_at = Some(now);
        if !self.command.is_deaf {
            let command_at = now + self.draw_delay();
            let child_at = now + self.draw_delay();
            self.end_command_by(command_at, child_at);
        }
    }

    pub(super) fn kill_command(&mut self, now: u64) {
        assert!(self.command.terminated_at.is_some(), "a command gets SIGKILL before SIGTERM");
        self.command.was_killed = true;
        let ends_at = now + self.command.stuck_us;
        self.exits_at = self.exits_at.and(Some(ends_at));
        self.child_exits_at = self.child_exits_at.and(Some(ends_at));
        self.catch_up(now);
    }

    /// The child goes on without the lock, so it no longer counts.
    pub(super) fn detach_child(&mut self, now: u64) {
        let is_own_exit =
            self.exit_cause() == Some(ExitCause::Itself) && self.command.terminated_at.is_none();
        assert!(
            is_own_exit && !self.scenario.has_stop_command,
            "a child may outlive the lock: {:?}",
            self.command
        );
        self.end_command_by(now, now);
        self.catch_up(now);
    }

    fn end_command_by(&mut self, command_at: u64, child_at: u64) {
        self.exits_at = self.exits_at.map(|at| at.min(command_at));
        self.child_exits_at = self.child_exits_at.map(|at| at.min(child_at));
    }

    /// A keva that runs sends each signal in time.
    pub(super) fn check_running_process(&mut self, now: u64) {
        self.catch_up(now);
        let Some(deadlines) = self.deadlines.filter(|_| self.has_command() && !self.was_killed()) else {
            return;
        };
        assert!(now < micros(deadlines.kill_at.0), "a command runs after kill_at");
        match (self.command.terminated_at, self.scenario.grace) {
            (None, _) => {
                assert!(now < micros(deadlines.give_up_at.0), "a command has no SIGTERM at give_up_at");
            }
            (Some(at), Some(grace)) => assert!(now < at + micros(grace), "a command runs after its grace"),
            (Some(_), None) => {}
        }
    }

    pub(super) fn start_run(&mut self, now: u64) {
        let mut run = StopRun { ends_at: now + 1 + self.draw_delay() / 3, succeeds: true };
        self.stops_at = self.rng.u64(now..run.ends_at);
        if self.rng.u32(..100) < self.fault_percent {
            run.succeeds = false;
            if self.rng.bool() {
                run.ends_at = NEVER;
            }
            // A failure does not prove that the service still runs.
            if self.rng.u32(..4) > 0 {
                self.stops_at = NEVER;
            }
        }
        self.run = Some(run);
    }

    /// Whether the run has succeeded, once it has ended.
    pub(super) fn take_result(&mut self, now: u64) -> Option<bool> {
        let run = self.run.take_if(|run| run.ends_at <= now)?;
        if !run.succeeds && self.is_running {
            self.marks.push(Mark::StopFailed);
        }
        Some(run.succeeds)
    }

    pub(super) fn time_out_run(&mut self) {
        if self.is_running {
            self.marks.push(Mark::StopHung);
        }
        self.kill_run();
    }

    fn kill_run(&mut self) {
        self.run = None;
        self.stops_at = NEVER;
    }

    pub(super) fn kill_children(&mut self, now: u64) {
        self.end_command_by(now, now);
        self.catch_up(now);
        self.kill_run();
    }

    /// When the next child process exits.
    pub(super) fn next_exit_at(&self) -> u64 {
        let run_ends_at = self.run.as_ref().map_or(NEVER, |run| run.ends_at);
        run_ends_at.min(self.command_changes_at())
    }

    fn command_changes_at(&self) -> u64 {
        self.exits_at.unwrap_or(NEVER).min(self.child_exits_at.unwrap_or(NEVER))
    }

    /// Lets all happen that is due, in the order of its times.
    pub(super) fn catch_up(&mut self, now: u64) {
        loop {
            let at = self.starts_at.min(self.stops_at).min(self.command_changes_at());
            if now < at {
                return;
            }

            if at == self.starts_at {
                self.starts_at = NEVER;
                self.is_running = true;
                self.marks.push(if self.was_overtaken {
                    Mark::StopOvertookStart
                } else {
                    Mark::ServiceStarted
                });
            } else if at == self.stops_at {
                self.stops_at = NEVER;
                self.is_running = false;
                self.was_overtaken = true;
            } else {
                self.exits_at.take_if(|exits_at| *exits_at == at);
                self.child_exits_at.take_if(|exits_at| *exits_at == at);
                if !self.has_command() {
                    self.starts_at = NEVER;
                }
            }

            if !self.is_running
                && !self.has_command()
                && let Some(tag) = self.tag.take()
            {
                self.busy_until.insert(tag, at);
            }
        }
    }
}
