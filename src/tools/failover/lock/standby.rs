//! Waits for a lock as a standby: a host that stays in the queue only while it could run the service.

use std::cell::RefCell;
use std::time::Duration;

use crate::client::Client;
use crate::client::lock::{LockKey, WaitPhase};
use crate::tools::failover::group::standby::MemberWatch;
use crate::tools::failover::lock::address::keeper::AddressKeeper;
use crate::tools::failover::lock::check::BackgroundCheck;
use crate::tools::failover::lock::ending::describe;
use crate::tools::failover::lock::holders::Holders;
use crate::tools::failover::rules::{Candidate, Standby, StandbyEvent, TenureEnd, WaitEnd};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::reporting::report;
use crate::tools::terminal::output::warn;

/// A host that waits for the lock, with the addresses and checks that decide whether it may queue. The caller must
/// defer signals.
pub(super) struct StandbyHost<'a> {
    pub(super) standby: Standby<'a>,
    pub(super) addresses: Option<&'a AddressKeeper>,
    /// The checks that must pass: `--ready`, and without a command also `--check`.
    pub(super) checks: Vec<&'a BackgroundCheck>,
    pub(super) members: Option<&'a MemberWatch>,
    pub(super) signals: &'a Signals,
}

impl StandbyHost<'_> {
    pub(super) fn take(&self, client: &mut Client) -> Result<LockKey, Failure> {
        let key = self.standby.key;
        let waiter = Waiter { host: self, holders: RefCell::new(Holders::of_key(client.another(), key)) };
        match self.standby.take(client, &waiter)? {
            WaitEnd::Granted(lock) => {
                waiter.holders.borrow().announce_grant(key, true);
                Ok(*lock)
            }
            WaitEnd::TimedOut => match self.sickness() {
                Some(reason) => Err(Failure::busy(format!("--wait has run out, and {}", describe(&reason)))),
                None => Err(Holders::of_key(client.another(), key).busy(client.timeout())),
            },
            WaitEnd::Exiting => {
                self.check_addresses()?;
                Err(Failure::failed(format!("stopped waiting for the lock \"{key}\"")))
            }
        }
    }

    /// Fails if this host can never take the floating IP addresses.
    fn check_addresses(&self) -> Result<(), Failure> {
        self.addresses.map_or(Ok(()), AddressKeeper::check_permanent)
    }

    fn sickness(&self) -> Option<TenureEnd> {
        if let Some(obstacle) = self.addresses.and_then(AddressKeeper::obstacle) {
            return Some(TenureEnd::Obstacle(obstacle));
        }
        let has_active_member = self.members.is_some_and(|members| !members.is_idle());
        if has_active_member || self.checks.iter().any(|check| !check.is_passing()) {
            return Some(TenureEnd::Sick);
        }
        None
    }
}

/// Reports and logs what happens while a standby host waits for the lock.
struct Waiter<'a> {
    host: &'a StandbyHost<'a>,
    holders: RefCell<Holders>,
}

impl Candidate for Waiter<'_> {
    fn is_well(&self) -> bool {
        self.host.sickness().is_none()
    }

    fn must_exit(&self) -> bool {
        self.host.signals.is_pending() || self.host.check_addresses().is_err()
    }

    fn pause(&self, time: Duration) {
        if let Some(sickness) = self.host.sickness() {
            report(|status, now| status.fall_sick(now, sickness.reason(None)));
        }
        Job::new(self.host.signals).wait(BootTime::now() + time);
    }

    fn on_new_value(&self, lock: &LockKey) {
        report(|status, now| status.join(now, lock));
    }

    fn on_event(&self, event: StandbyEvent) {
        let key = self.host.standby.key;
        let signals = self.host.signals;
        match event {
            StandbyEvent::Joins { has_claim: true } => {
                warn("this is the preferred host; asking the holder to give way");
            }
            StandbyEvent::Joins { has_claim: false } => self.holders.borrow_mut().forget_position(),
            StandbyEvent::Left => warn(&format!("left the queue for the lock \"{key}\"")),
            StandbyEvent::Phase(WaitPhase::Blocked(position)) => {
                self.holders.borrow_mut().announce(position, true);
            }
            StandbyEvent::Phase(WaitPhase::Withdrawing) if signals.is_pending() => signals.end_at_second(),
            StandbyEvent::Phase(WaitPhase::GrantExpired) => self.holders.borrow_mut().explain_expired_grant(),
            StandbyEvent::Phase(_) => {}
        }
    }
}
