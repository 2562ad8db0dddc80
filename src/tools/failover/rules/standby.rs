//! How a standby waits for a lock. A *standby* is a host with addresses, `--ready` or `--prefer`. It stays in the
//! lock's queue only while it could run the service.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::Error;
use crate::client::host::BootTime;
use crate::client::lock::{LockKey, Position, WaitPhase};
use crate::tools::failover::rules::preference::Preference;

/// How often an unhealthy standby checks whether it has recovered.
const SICK_PAUSE: Duration = Duration::from_millis(500);

/// The process that waits for a lock. It tells [`Standby::take`] whether its host is healthy.
pub trait Candidate {
    /// Whether this host could serve now: its network interfaces are usable, and its health checks pass.
    fn is_well(&self) -> bool;

    fn must_exit(&self) -> bool;

    /// Sleeps for `time`. May return early.
    fn pause(&self, time: Duration);

    fn on_event(&self, event: StandbyEvent);

    /// Called after each [`StandbyEvent::Joins`], with the lock and its new value.
    fn on_new_value(&self, _lock: &LockKey) {}
}

/// An event during a standby's wait for the lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StandbyEvent {
    /// The host joins the queue with a new lock value.
    Joins {
        has_claim: bool,
    },
    Phase(WaitPhase),
    /// The host has left the queue, because it is unhealthy.
    Left,
}

/// How a standby's wait for the lock has ended.
#[derive(Debug)]
pub enum WaitEnd {
    /// The lock was granted. The host may have become sick a moment ago.
    Granted(Box<LockKey>),
    TimedOut,
    Exiting,
}

/// A wait for a lock in which the host leaves the queue while it is unhealthy, and joins again when it has recovered.
#[derive(Clone, Copy, Debug)]
pub struct Standby<'a> {
    pub key: &'a str,
    pub ttl: Duration,
    /// The time limit of the wait, if there is one.
    pub wait: Option<Duration>,
    pub preference: Option<&'a Preference>,
    /// Whether the wait fails if another client holds the lock with slots.
    pub refuses_other_form: bool,
}

/// How one stay in the lock's queue has ended.
enum Stay {
    Ended(WaitEnd),
    FellSick,
    MayClaim,
}

impl Standby<'_> {
    /// Waits for the lock, even if no node has answered yet: hosts boot in any order.
    pub fn take(&self, client: &mut Client, candidate: &dyn Candidate) -> Result<WaitEnd, Error> {
        let deadline = self.wait.map(|wait| client.host().now() + wait);
        let mut has_claim = false;
        while !candidate.must_exit() {
            if !candidate.is_well() {
                if deadline.is_some_and(|deadline| client.host().has_passed(deadline)) {
                    return Ok(WaitEnd::TimedOut);
                }
                has_claim = false;
                candidate.pause(SICK_PAUSE);
                continue;
            }

            match self.stay_in_queue(client, candidate, deadline, has_claim)? {
                Stay::Ended(end) => return Ok(end),
                Stay::MayClaim => has_claim = true,
                Stay::FellSick => {
                    has_claim = false;
                    candidate.on_event(StandbyEvent::Left);
                }
            }
        }
        Ok(WaitEnd::Exiting)
    }

    fn stay_in_queue(
        &self,
        client: &mut Client,
        candidate: &dyn Candidate,
        deadline: Option<BootTime>,
        has_claim: bool,
    ) -> Result<Stay, Error> {
        candidate.on_event(StandbyEvent::Joins { has_claim });
        let host = Arc::clone(&client.host);
        let mut lock = LockKey::new(&*host, self.key, self.ttl);
        lock.refuses_other_form = self.refuses_other_form;
        let mut claim_delay = self.preference.and_then(Preference::claim_delay);
        if has_claim && let Some(preference) = self.preference {
            lock.value = preference.new_claim(&*host);
            claim_delay = None;
        }
        candidate.on_new_value(&lock);

        let claim_at = Cell::new(BootTime::NEVER);
        let mut report = |phase| {
            if let (WaitPhase::Blocked(Position::Queued(_)), Some(delay)) = (phase, claim_delay) {
                claim_at.set(claim_at.get().min(host.now() + delay));
            }
            candidate.on_event(StandbyEvent::Phase(phase));
        };
        // A call that was cancelled must stay so, even if the host recovers meanwhile.
        let was_sick = Cell::new(false);
        let must_leave = || {
            was_sick.set(was_sick.get() || !candidate.is_well());
            was_sick.get() || candidate.must_exit() || host.has_passed(claim_at.get())
        };

        let wait = deadline.map(|deadline| host.time_left(deadline));
        let mut call = client.call().unless(&must_leave);
        call.policy.outlast_outages(deadline);
        match lock.take(&mut call, wait, &mut report) {
            Ok(true) => Ok(Stay::Ended(WaitEnd::Granted(Box::new(lock)))),
            Ok(false) => Ok(Stay::Ended(WaitEnd::TimedOut)),
            Err(error) if !must_leave() => Err(error),
            // If the withdrawal has failed, the key expires.
            Err(_) if candidate.must_exit() => Ok(Stay::Ended(WaitEnd::Exiting)),
            Err(_) if was_sick.get() => Ok(Stay::FellSick),
            Err(_) => Ok(Stay::MayClaim),
        }
    }
}
