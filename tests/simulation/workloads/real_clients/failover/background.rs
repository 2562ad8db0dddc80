//! The threads of `keva lock` that need no request.

use std::time::Duration;

use keva::client::host::BootTime;
use keva::tools::process::health::Health;

use super::holding::Holding;
use super::keeper::Keeper;
use crate::workloads::real_clients::flapping::Flapping;
use crate::workloads::real_clients::host::{SimHost, micros};

/// It runs whenever the process waits.
#[derive(Debug)]
pub(in crate::workloads::real_clients) struct Background {
    pub(super) keeper: Option<Keeper>,
    /// With a command, only the holder runs the check.
    pub(super) has_command: bool,
    pub(super) check: Flapping,
    pub(super) health: Health,
    pub(super) holding: Option<Holding>,
}

impl Background {
    /// Does all that is due. Returns when there is more.
    pub(in crate::workloads::real_clients) fn advance(&mut self, host: &SimHost) -> u64 {
        loop {
            self.check_if_due(host);
            let mut due_at = u64::MAX;
            if let Some(holding) = &mut self.holding {
                due_at = holding.advance(host, self.keeper.as_ref(), self.health.is_sick());
            }
            if let Some(keeper) = &mut self.keeper {
                let has_acted =
                    keeper.advance(host, self.holding.as_ref().and_then(Holding::address_deadlines));
                due_at = due_at.min(if has_acted { 0 } else { keeper.due_at() });
            }

            due_at = due_at.min(self.check_due_at());
            if host.true_time() < due_at {
                return due_at;
            }
        }
    }

    fn check_due_at(&self) -> u64 {
        let has_started = self.holding.as_ref().is_some_and(|holding| holding.command.is_some());
        if self.has_command && !has_started { u64::MAX } else { micros(self.health.due_at().0) }
    }

    fn check_if_due(&mut self, host: &SimHost) {
        let now_us = host.true_time();
        if now_us < self.check_due_at() {
            return;
        }
        let now = BootTime(Duration::from_micros(now_us));
        if self.check.is_up_at(now_us) {
            self.health.on_success(now);
        } else {
            self.health.on_failure(now);
        }
    }
}
