//! A host that serves floating addresses: its wait in line, and its tenures without a command.

use std::cell::RefCell;
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::lock::address::keeper::AddressKeeper;
use crate::cli::lock::check::BackgroundCheck;
use crate::cli::lock::ending::describe;
use crate::cli::lock::holders::Holders;
use crate::cli::lock::holding::{Duties, Holding};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::job::Job;
use crate::cli::process::signals::Signals;
use crate::cli::process::worker::IdleWorker;
use crate::cli::services::reporting::report;
use crate::cli::terminal::output::warn;
use crate::client::Client;
use crate::client::lock::{Candidate, LockKey, Standby, StandbyEvent, TenureEnd, WaitEnd, WaitPhase};

/// See the module documentation. Its owner defers the signals.
pub(in crate::cli::lock) struct FloatingHost<'a> {
    pub(in crate::cli::lock) standby: Standby<'a>,
    pub(in crate::cli::lock) addresses: &'a AddressKeeper,
    /// With a command, only the holder runs the check.
    pub(in crate::cli::lock) check: Option<BackgroundCheck>,
    pub(in crate::cli::lock) signals: &'a Signals,
}

impl FloatingHost<'_> {
    /// Takes turns with the other hosts. Returns only with a failure, or with a signal pending.
    pub(in crate::cli::lock) fn serve(
        &self,
        mut client: Client,
        release_timeout: Duration,
    ) -> Result<(), Failure> {
        loop {
            let worker = IdleWorker::start(self.signals.waker())?;
            let lock = self.take(&mut client)?;
            let duties = Duties {
                addresses: Some(self.addresses),
                standby_check: self.check.as_ref(),
                preference: self.standby.preference,
                release_timeout: Some(release_timeout),
                ..Duties::default()
            };
            let next_client = client.sibling();
            Holding::begin(self.standby.key, lock, client, worker, duties, self.signals)
                .run()
                .result_without_command()?;
            client = next_client;
        }
    }

    pub(in crate::cli::lock) fn take(&self, client: &mut Client) -> Result<LockKey, Failure> {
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
                self.addresses.check_permanent()?;
                Err(Failure::failed(format!("stopped waiting for the lock \"{key}\"")))
            }
        }
    }

    fn sickness(&self) -> Option<TenureEnd> {
        if let Some(obstacle) = self.addresses.obstacle() {
            return Some(TenureEnd::Obstacle(obstacle));
        }
        if self.check.as_ref().is_some_and(|check| !check.is_passing()) {
            return Some(TenureEnd::Sick);
        }
        None
    }
}

/// The host during one wait.
struct Waiter<'a> {
    host: &'a FloatingHost<'a>,
    holders: RefCell<Holders>,
}

impl Candidate for Waiter<'_> {
    fn is_well(&self) -> bool {
        self.host.sickness().is_none()
    }

    fn must_exit(&self) -> bool {
        self.host.signals.is_pending() || self.host.addresses.check_permanent().is_err()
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
