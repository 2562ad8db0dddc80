//! What the holder of a lock reports about its tenure.

use crate::client::host::BootTime;
use crate::client::lock::Admission;
use crate::common::services::{Reason, ReportedState};
use crate::tools::failover::rules::tenure::{Tenure, TenureEnd, TenureFacts};
use crate::tools::reporting::rules::OwnStatus;

impl OwnStatus {
    /// Updates the status of a lock's holder after each step of its `tenure`. See [`TenureEnd::reason`] for
    /// `command_end`.
    pub fn follow(
        &mut self,
        now: BootTime,
        tenure: &Tenure,
        facts: &TenureFacts,
        has_passed_check: bool,
        command_end: Option<Reason>,
    ) {
        self.setup.awaited_mount = None;
        if let Some(end) = tenure.end() {
            self.end(now, end.reason(command_end));
        } else if let Admission::Awaits(other) = &facts.admission {
            self.await_mount(now, other.clone());
        } else if facts.command.is_some_and(|command| command.is_ending()) {
            self.set(now, ReportedState::Stopping);
        } else if tenure.is_serving(facts) && has_passed_check {
            self.set(now, ReportedState::Active);
        } else {
            self.set(now, ReportedState::Starting);
        }
    }
}

impl TenureEnd {
    /// Converts this end into the reason that the host's record stores. `command_end` is set if the command has exited,
    /// or could not be started.
    #[must_use]
    pub fn reason(&self, command_end: Option<Reason>) -> Reason {
        match self {
            // Without `command_end`, the lock was granted too late to start the command.
            TenureEnd::Exited | TenureEnd::NotStarted => command_end.unwrap_or(Reason::Lost),
            TenureEnd::Signal => Reason::Signal,
            TenureEnd::Sick => Reason::CheckFailed,
            TenureEnd::Obstacle(_) => Reason::NoAddress,
            TenureEnd::Claimed => Reason::Claimed,
            TenureEnd::Lost => Reason::Lost,
        }
    }
}
