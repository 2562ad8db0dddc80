//! A host that serves floating addresses: its wait in line, and its turns as the holder without a command.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::lock::address::keeper::{AddressKeeper, OBSTACLE_INTERVAL};
use crate::cli::lock::check::BackgroundCheck;
use crate::cli::lock::holders::Holders;
use crate::cli::lock::renewer::Renewer;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::warn_unless_blocked;
use crate::client::Client;
use crate::client::lock::{
    CLAIM_LOOK_INTERVAL, Candidate, LockKey, Obstacle, RELEASE_TIMEOUT, Standby, StandbyEvent, Turn,
    WaitPhase,
};

/// See the module documentation.
pub(in crate::cli::lock) struct FloatingHost<'a> {
    pub(in crate::cli::lock) standby: Standby<'a>,
    pub(in crate::cli::lock) addresses: &'a AddressKeeper,
    /// With a command, only the holder runs the check.
    pub(in crate::cli::lock) check: Option<BackgroundCheck>,
    pub(in crate::cli::lock) signals: &'a Signals,
}

/// Why a holder gives the addresses up.
enum Reason {
    Signal,
    Lost,
    Obstacle(Obstacle),
    Sick,
    Claimed,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Signal => f.write_str("keva was asked to stop"),
            Reason::Lost => f.write_str("it is no longer safe"),
            Reason::Obstacle(obstacle) => obstacle.fmt(f),
            Reason::Sick => f.write_str("the check has failed"),
            Reason::Claimed => f.write_str("the preferred host waits for it"),
        }
    }
}

impl FloatingHost<'_> {
    /// Takes turns with the other hosts. Returns only with a failure, or with a signal pending.
    pub(in crate::cli::lock) fn serve(&self, mut client: Client, release_timeout: Duration) -> Failure {
        loop {
            let lock = match self.take(&mut client) {
                Ok(lock) => lock,
                Err(failure) => return failure,
            };
            let next_client = client.sibling();
            if let Err(failure) = self.hold(client, lock, release_timeout) {
                return failure;
            }
            client = next_client;
        }
    }

    pub(in crate::cli::lock) fn take(&self, client: &mut Client) -> Result<LockKey, Failure> {
        // Otherwise the signal thread would reap the check.
        self.signals.end_at_once(false);
        let key = self.standby.key;
        let waiter = Waiter { host: self, holders: RefCell::new(Holders::of_key(client.another(), key)) };
        match self.standby.take(client, &waiter)? {
            Turn::Granted(lock) => Ok(*lock),
            Turn::TimedOut => match self.sickness() {
                Some(reason) => Err(Failure::busy(format!("--wait has run out, and {reason}"))),
                None => Err(Holders::of_key(client.another(), key).busy(client.timeout())),
            },
            Turn::Exiting => {
                self.addresses.check_permanent()?;
                Err(Failure::failed(format!("stopped waiting for the lock \"{key}\"")))
            }
        }
    }

    /// One turn as the holder.
    fn hold(&self, client: Client, mut lock: LockKey, release_timeout: Duration) -> Result<(), Failure> {
        let key = self.standby.key;
        let mut line_reader = client.another();
        lock.stops_at_once = true;
        let renewer = Renewer::start(client, lock, self.signals)?;
        warn_unless_blocked(&format!("got the lock \"{key}\""));

        let reason = self.await_reason(&renewer, &mut line_reader);
        if matches!(reason, Reason::Lost) {
            warn_unless_blocked(&format!("lost the lock \"{key}\": {}", renewer.cause_of_loss()));
            self.addresses.remove(self.signals)?;
            renewer.release_within(release_timeout, self.signals);
            return Ok(());
        }

        warn_unless_blocked(&format!("giving up the lock \"{key}\": {reason}"));
        self.addresses.remove(self.signals)?;
        // It makes no difference now if the lock was lost meanwhile.
        let _ = renewer.release(RELEASE_TIMEOUT, self.signals);
        match reason {
            Reason::Obstacle(Obstacle::Permanent(reason)) => Err(Failure::failed(reason)),
            _ => Ok(()),
        }
    }

    /// Adds the addresses, unless there is a reason against that. Returns once there is one.
    fn await_reason(&self, renewer: &Renewer, line_reader: &mut Client) -> Reason {
        if let Some(reason) = self.find_reason(renewer, line_reader) {
            return reason;
        }
        if let Err(obstacle) = self.addresses.add(renewer, self.signals) {
            return Reason::Obstacle(obstacle);
        }

        loop {
            let look_at = BootTime::now() + CLAIM_LOOK_INTERVAL;
            while !look_at.has_passed() {
                if let Some(reason) = self.local_reason(renewer) {
                    return reason;
                }
                self.signals.pause(renewer.time_left().unwrap_or_default().min(OBSTACLE_INTERVAL));
            }
            if let Some(reason) = self.find_reason(renewer, line_reader) {
                return reason;
            }
        }
    }

    fn find_reason(&self, renewer: &Renewer, line_reader: &mut Client) -> Option<Reason> {
        if let Some(preference) = self.standby.preference {
            let must_leave = || self.local_reason(renewer).is_some();
            let mut call = line_reader.call().within(self.standby.ttl / 2).unless(&must_leave);
            // Without an answer, it is better to serve than to yield.
            if preference.must_yield(&mut call, self.standby.key) == Ok(true) {
                return Some(Reason::Claimed);
            }
        }
        self.local_reason(renewer)
    }

    /// A reason that needs no request.
    fn local_reason(&self, renewer: &Renewer) -> Option<Reason> {
        if renewer.time_left().is_none() {
            return Some(Reason::Lost);
        }
        if self.signals.is_pending() {
            return Some(Reason::Signal);
        }
        self.sickness()
    }

    fn sickness(&self) -> Option<Reason> {
        if let Some(obstacle) = self.addresses.obstacle() {
            return Some(Reason::Obstacle(obstacle));
        }
        if self.check.as_ref().is_some_and(|check| !check.is_passing()) {
            return Some(Reason::Sick);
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
        self.host.signals.pause(time);
    }

    fn on_event(&self, event: StandbyEvent) {
        let key = self.host.standby.key;
        let signals = self.host.signals;
        match event {
            StandbyEvent::Joins { has_claim: true } => {
                warn_unless_blocked("this is the preferred host; asking the holder to give way");
            }
            StandbyEvent::Joins { has_claim: false } => self.holders.borrow_mut().forget_position(),
            StandbyEvent::Left => warn_unless_blocked(&format!("left the queue for the lock \"{key}\"")),
            StandbyEvent::Phase(WaitPhase::Blocked(position)) => {
                self.holders.borrow_mut().announce(position, true);
            }
            StandbyEvent::Phase(WaitPhase::Withdrawing) if signals.is_pending() => signals.end_at_second(),
            StandbyEvent::Phase(WaitPhase::GrantExpired) => self.holders.borrow_mut().explain_expired_grant(),
            StandbyEvent::Phase(_) => {}
        }
    }
}
