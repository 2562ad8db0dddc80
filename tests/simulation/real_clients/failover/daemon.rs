//! The daemon of one host, such as dockerd, and the two kinds of processes that talk to it: the command, which asks
//! for the service, and a run of the stop command. All of them go on while keva is suspended.
//!
//! The command can start the service as long as it lives. A stop ends only a service that has started.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::marks::Mark;
use crate::plan::exponential;

const NEVER: u64 = u64::MAX;

/// A run of the stop command. Times are true microseconds.
#[derive(Debug)]
struct StopRun {
    ends_at: u64,
    succeeds: bool,
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Daemon {
    rng: Rng,
    ttl_us: u64,
    /// The percentage of runs that fail or hang.
    pub(super) fault_percent: u32,
    pub(super) is_running: bool,
    /// When the command's start and the run's stop take effect, and when the command exits.
    starts_at: u64,
    stops_at: u64,
    exits_at: Option<u64>,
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
    pub(super) fn new(ttl_us: u64, mut rng: Rng) -> Daemon {
        Daemon {
            ttl_us,
            fault_percent: [0, 20, 50][rng.usize(..3)],
            is_running: false,
            starts_at: NEVER,
            stops_at: NEVER,
            exits_at: None,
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
        self.starts_at = now + self.draw_delay();
        self.exits_at = Some(now + 1 + exponential(&mut self.rng, self.ttl_us));
        self.was_overtaken = false;
        self.tag = Some(tag);
        self.busy_until.insert(tag, NEVER);
    }

    pub(super) fn has_command(&self) -> bool {
        self.exits_at.is_some()
    }

    pub(super) fn terminate_command(&mut self, now: u64) {
        let at = now + self.draw_delay();
        self.end_command_by(at);
    }

    pub(super) fn kill_command(&mut self, now: u64) {
        self.end_command_by(now);
        self.catch_up(now);
    }

    fn end_command_by(&mut self, at: u64) {
        if let Some(exits_at) = &mut self.exits_at {
            *exits_at = at.min(*exits_at);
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
        Some(run.succeeds)
    }

    pub(super) fn kill_run(&mut self) {
        self.run = None;
        self.stops_at = NEVER;
    }

    pub(super) fn kill_children(&mut self, now: u64) {
        self.kill_command(now);
        self.kill_run();
    }

    /// When the next child process exits.
    pub(super) fn next_exit_at(&self) -> u64 {
        let run_ends_at = self.run.as_ref().map_or(NEVER, |run| run.ends_at);
        run_ends_at.min(self.exits_at.unwrap_or(NEVER))
    }

    /// Lets all happen that is due, in the order of its times.
    pub(super) fn catch_up(&mut self, now: u64) {
        loop {
            let at = self.starts_at.min(self.stops_at).min(self.exits_at.unwrap_or(NEVER));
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
                self.exits_at = None;
                self.starts_at = NEVER;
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
