//! The rules that each step and each wait must keep. They read the world's own record, not the code under test.

use std::time::Duration;

use super::{Checked, DEFAULT_GRACE, MOVE_GRACE, Progress, World, require};
use crate::client::host::BootTime;
use crate::client::lock::Admission;
use crate::tools::failover::rules::{TenureOutcome, TenureStep};
use crate::tools::process::shutdown::{CHILD_GRACE, Remains, STUCK_AFTER};

impl World {
    pub(super) fn record_reasons_to_stop(&mut self) {
        if self.has_processes() && !self.is_safe() {
            self.past.lost_kill_at.get_or_insert(self.facts.deadlines.kill_at);
        } else if self.has_own_process() && self.past.sigterm_at.is_none() && self.must_give_way() {
            self.past.has_given_way = true;
            self.past.is_planned_move = !self.facts.is_sick && self.facts.obstacle.is_none();
            self.past.has_failed_check = self.facts.is_sick && self.facts.obstacle.is_none();
        }
    }

    /// Whether the tenure has ended the command, and not the user or the command itself.
    pub(super) fn was_forced(&self) -> bool {
        self.past.has_given_way || self.past.lost_kill_at.is_some()
    }

    /// Whether the tenure must end although killed processes are left.
    fn must_leave_processes(&self) -> bool {
        let is_stuck = self.past.all_killed_at.is_some_and(|at| at + STUCK_AFTER <= self.now);
        is_stuck && self.past.has_failed_check && !self.setup.has_stop_command
    }

    fn grace_ends_at(&self) -> BootTime {
        match (self.past.sigterm_at, self.setup.grace) {
            (Some(at), Some(grace)) => at + grace,
            (Some(at), None) if self.past.is_planned_move => at + MOVE_GRACE,
            (Some(at), None) if self.past.has_given_way => at + DEFAULT_GRACE,
            _ => BootTime::NEVER,
        }
    }

    /// Whether the service may still run, although the processes of the command have exited.
    fn may_service_run(&self) -> bool {
        if self.setup.has_stop_command {
            self.facts.command.is_some() && !self.past.has_stopped
        } else {
            self.past.was_killed && self.was_forced()
        }
    }

    pub(super) fn check_step(&self, step: &TenureStep) -> Checked {
        let is_settled_after = |progress| self.past.progress == progress && self.facts.are_addresses_settled;
        match step {
            TenureStep::AddAddresses => {
                require(self.past.progress == Progress::Granted, "the addresses are added first")?;
                require(self.facts.admission == Admission::Given, "nothing starts before the admission")?;
                require(self.is_safe(), "the addresses are added only under a safe lock")
            }
            TenureStep::StartCommand => {
                require(is_settled_after(Progress::Added), "the command starts after its addresses")?;
                require(self.facts.command.is_none(), "the command starts once")?;
                require(self.is_safe(), "the command starts only under a safe lock")
            }
            TenureStep::RunStop => {
                let is_serving = self.has_own_process() && self.remains == Remains::Running;
                require(self.setup.has_stop_command && !is_serving, "the stop command has a reason")?;
                require(self.stop_run.is_none(), "runs of the stop command do not overlap")
            }
            TenureStep::RemoveAddresses(_) => {
                if self.setup.has_stop_command && self.may_service_run() {
                    let has_expired = self.facts.deadlines.expires_at <= self.now;
                    require(self.past.has_tried_stop && has_expired, "the stop is tried until the expiry")?;
                }
                require(
                    !self.has_processes() || self.must_leave_processes(),
                    "all processes exit before the addresses go",
                )
            }
            TenureStep::Release { .. } => {
                require(is_settled_after(Progress::Removed), "the addresses go before the release")?;
                require(!self.may_service_run(), "the lock expires if the service may still run")
            }
            TenureStep::Finish(outcome) => self.check_finish(outcome),
            _ => Ok(()),
        }
    }

    fn check_finish(&self, outcome: &TenureOutcome) -> Checked {
        let has_failed = self.may_service_run() || !self.facts.are_addresses_settled;
        require(outcome.hindrance.is_some() == has_failed, "a hindrance means that a step has failed")?;
        if self.past.progress == Progress::Released {
            return Ok(());
        }
        require(self.past.progress == Progress::Removed, "the lock is renewed up to the last step")?;
        require(has_failed || self.facts.deadlines.kill_at <= self.now, "the lock is released if it can be")
    }

    pub(super) fn check_kill(&self) -> Checked {
        let mut allowed_at = self.grace_ends_at().min(self.past.lost_kill_at.unwrap_or(BootTime::NEVER));
        if let Some(exited_at) = self.past.exited_at {
            allowed_at = allowed_at.min(exited_at + self.setup.grace.unwrap_or(CHILD_GRACE));
        }
        require(self.past.sigterm_at.is_some(), "SIGTERM comes before SIGKILL")?;
        require(allowed_at <= self.now, "the processes get their whole grace")
    }

    /// Checks that nothing is due now, and that the caller wakes in time for all that will be due.
    pub(super) fn check_wait(&self) -> Checked {
        let wakes_while_safe = self.is_safe() && self.wake_at <= self.facts.deadlines.give_up_at;
        if self.facts.command.is_none() && matches!(self.past.progress, Progress::Granted | Progress::Added) {
            let must_end = self.must_give_way() || self.signal.is_some();
            return require(wakes_while_safe && !must_end, "a holder without a command gives up at once");
        }
        if !self.has_processes() {
            return require(self.wake_at < BootTime::NEVER, "each wait after the last exit has a limit");
        }
        if self.setup.has_stop_command && self.remains == Remains::Stopping && self.stop_run.is_none() {
            let is_due_soon = self.wake_at <= self.now + Duration::from_secs(1);
            require(is_due_soon, "the stop command runs from the first signal on")?;
        }
        if self.past.was_killed {
            let has_left = self.past.progress == Progress::Removed;
            return require(
                has_left || !self.must_leave_processes(),
                "a sick command that is stuck loses the lock",
            );
        }

        require(self.past.sigterm_at.is_some() || !self.was_forced(), "SIGTERM is sent at once")?;
        require(self.wake_at <= self.grace_ends_at(), "the grace ends with SIGKILL")?;
        match self.past.lost_kill_at {
            Some(kill_at) => require(self.wake_at <= kill_at, "a lost lock kills by `kill_at`"),
            None => require(wakes_while_safe, "a loss is noticed in time"),
        }
    }
}
