//! The jobs of `keva lock`, `once` and `hold`.

use std::cell::OnceCell;
use std::time::Duration;

use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{Deadlines, HeldKey, Holder, LockKey, Position, RELEASE_TIMEOUT, WaitPhase};
use keva::client::{Call, Client, Error};

use super::host::{SimHost, micros};
use super::jobs::{Job, effect_of};
use super::report::{KeyClaim, WriteResult};
use super::time_limit::{CONNECT_MAX, TimeLimit, request_time};
use crate::runner::marks::Mark;

const LOCK_KEY: &str = "client/lock";
const ONCE_KEY: &str = "client/once";
pub(super) const SLOTS_PREFIX: &str = "client/slots/";
pub(super) const HELD_KEY: &str = "client/held";
/// A withdrawal that ends within this time has not run into a timeout.
const PROMPT_US: u64 = 1_000_000;
/// The pause of `keva hold` after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Job {
    pub(super) fn lock(&mut self, host: &SimHost, client: &mut Client, slots: Option<u32>) {
        host.next_tag();
        let mut lock = LockKey::new(host, if slots.is_some() { SLOTS_PREFIX } else { LOCK_KEY }, self.ttl);
        if let Some(slots) = slots {
            lock.use_slots(slots).expect("the key is not empty");
        }
        if !self.wait_for_lock(host, client, &mut lock) {
            return;
        }

        host.mark(Mark::ClientTookLock);
        let mut command = LockedCommand {
            host,
            key: lock.key.clone(),
            slots: slots.unwrap_or(1),
            ends_at: host.now() + self.draw_time(self.ttl),
            give_up_at: BootTime::default(),
            release_timeout: self.timeout.min(RELEASE_TIMEOUT),
        };
        command.rely_on(lock.deadlines());
        // Some processes are killed, so that their locks expire.
        host.set_signal_fatal(self.rng.u32(..4) == 0);

        let result = lock.keep_while_needed(client, &mut command).and_then(|kept| match kept {
            Some(timeout) => lock.release(&mut client.call().within(timeout)),
            None => Ok(false),
        });
        host.mark(if result == Ok(true) { Mark::ClientReleasedLock } else { Mark::ClientLostLock });
        report_release(host, &lock.key, result);
    }

    pub(super) fn wait_for_lock(&mut self, host: &SimHost, client: &mut Client, lock: &mut LockKey) -> bool {
        let wait = [None, Some(Duration::ZERO), Some(self.draw_time(self.ttl))][self.rng.usize(..3)];
        let longest_wait = wait.unwrap_or(BootTime::NEVER.0);
        let deadline = host.now() + longest_wait;
        let mut on_phase = |phase| match phase {
            WaitPhase::Idle => host.set_signal_fatal(true),
            WaitPhase::Writing | WaitPhase::Withdrawing => host.set_signal_fatal(false),
            WaitPhase::Blocked(Position::Queued(_)) => host.mark(Mark::ClientWaitedInLine),
            WaitPhase::Blocked(Position::Racing) => host.mark(Mark::ClientRaced),
            WaitPhase::GrantExpired => {}
        };

        // With a full queue, seven requests may follow the deadline: two for the line, a read, a write, a rewrite after a
        // doubt, and a late grant's renewal and rewrite.
        let time = longest_wait + CONNECT_MAX + 7 * request_time(self.timeout);
        let key = lock.key.clone();
        let result = acquire(host, client, &key, time, |call| lock.take(call, wait, &mut on_phase));
        if result == Ok(false) {
            assert!(deadline <= host.now(), "the wait for a lock ends early");
            host.mark(Mark::ClientFoundLockBusy);
        }
        result == Ok(true)
    }

    pub(super) fn once(&mut self, host: &SimHost, client: &mut Client) {
        host.next_tag();
        let mut lock = LockKey::new(host, ONCE_KEY, self.ttl);
        let result =
            acquire(host, client, ONCE_KEY, 2 * request_time(self.timeout), |call| lock.try_take(call));
        if result != Ok(true) {
            return;
        }

        host.mark(Mark::ClientRanOnce);
        host.claim(ONCE_KEY, KeyClaim::Held { slots: 1, kill_at: micros(lock.deadlines().kill_at.0) });
        host.pause(self.draw_time(self.ttl));
        // As with `--until-success`, after the command has failed.
        if self.rng.bool() {
            host.claim(ONCE_KEY, KeyClaim::Unused);
            let timeout = self.timeout.min(RELEASE_TIMEOUT);
            let limit = TimeLimit::new("a release", request_time(timeout));
            let result = host.limited(limit, || lock.release(&mut client.call().within(timeout)));
            report_release(host, ONCE_KEY, result);
        }
    }

    /// The command becomes healthy and unhealthy a few times.
    pub(super) fn hold(&mut self, host: &SimHost, client: &mut Client) {
        let mut key = HeldKey::new(HELD_KEY, &host.next_tag().to_string(), self.ttl);
        loop {
            self.keep_while_healthy(host, client, &mut key);

            let is_last = host.has_signal() || self.rng.bool();
            let timeout = self.timeout.min(RELEASE_TIMEOUT);
            let limit = TimeLimit::new("the deletion of a held key", 2 * request_time(timeout));
            match host.limited(limit, || key.delete(&mut client.call().within(timeout))) {
                Ok(()) => {
                    host.mark(Mark::ClientDeletedKey);
                    host.claim(HELD_KEY, if is_last { KeyClaim::Gone } else { KeyClaim::Absent });
                }
                Err(error) => drop(effect_of(host, &error)),
            }
            if is_last {
                return;
            }
            host.pause(self.draw_time(self.ttl / 3));
        }
    }

    fn keep_while_healthy(&mut self, host: &SimHost, client: &mut Client, key: &mut HeldKey) {
        let until = if self.stays_healthy { BootTime::NEVER } else { host.now() + self.draw_time(self.ttl) };
        let is_over = || host.has_signal() || until <= host.now();
        while !is_over() {
            // A renewal, a rewrite, a read and a write.
            let limit = TimeLimit::new("keeping a key", 4 * request_time(self.timeout.max(self.ttl)));
            match host.limited(limit.cancellable(Duration::ZERO), || key.keep(client, &is_over)) {
                Ok(()) if key.is_held() => {
                    host.mark(Mark::ClientKeptKey);
                    host.claim(HELD_KEY, KeyClaim::Written);
                }
                Ok(()) => host.mark(Mark::ClientYieldedKey),
                Err(error) => {
                    effect_of(host, &error);
                    host.pause(RETRY_PAUSE);
                }
            }
            host.pause(key.due_at().min(until).since(host.now()));
        }
    }
}

/// Runs `take`, which may need `time` and then a withdrawal. Reports what its result says about the key.
fn acquire(
    host: &SimHost,
    client: &mut Client,
    key: &str,
    time: Duration,
    take: impl FnOnce(&mut Call<'_>) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let cancelled_at = OnceCell::new();
    let is_cancelled = || {
        if host.has_signal() {
            cancelled_at.get_or_init(|| host.true_time());
        }
        host.has_signal()
    };
    let withdrawal = 2 * request_time(RELEASE_TIMEOUT);
    let limit = TimeLimit::new("taking a lock", time + withdrawal).cancellable(withdrawal);
    let result = host.limited(limit, || take(&mut client.call().unless(&is_cancelled)));

    let trouble_at = host.state.lock().trouble_at;
    let could_withdraw =
        cancelled_at.get().is_some_and(|at| trouble_at < *at && host.true_time() < at + PROMPT_US);
    match &result {
        Ok(true) => host.claim(key, KeyClaim::Written),
        Ok(false) => host.claim(key, KeyClaim::Gone),
        Err(error) if effect_of(host, error) != WriteResult::Unknown => host.claim(key, KeyClaim::Gone),
        Err(_) if could_withdraw => {
            host.mark(Mark::ClientWithdrew);
            host.claim(key, KeyClaim::Gone);
        }
        Err(_) => {}
    }
    result
}

/// Whether the client has released the lock or has found it lost, it no longer has the key.
fn report_release(host: &SimHost, key: &str, result: Result<bool, Error>) {
    match result {
        Ok(_) => host.claim(key, KeyClaim::Gone),
        Err(error) => drop(effect_of(host, &error)),
    }
}

/// The command that runs under a lock. It ignores the request to stop, and so runs until `kill_at`.
struct LockedCommand<'a> {
    host: &'a SimHost,
    key: String,
    slots: u32,
    ends_at: BootTime,
    give_up_at: BootTime,
    release_timeout: Duration,
}

impl LockedCommand<'_> {
    fn rely_on(&mut self, deadlines: Deadlines) {
        self.give_up_at = deadlines.give_up_at;
        self.host
            .claim(&self.key, KeyClaim::Held { slots: self.slots, kill_at: micros(deadlines.kill_at.0) });
    }
}

impl Holder for LockedCommand<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        let host = self.host;
        host.set_limit(None);
        host.pause(time.min(self.ends_at.since(host.now())));

        if host.has_signal() || self.ends_at <= host.now() {
            host.claim(&self.key, KeyClaim::Unused);
            host.set_limit(Some(TimeLimit::new("a release", request_time(self.release_timeout))));
            return Some(self.release_timeout);
        }
        // A rewrite may follow, which gets one attempt even after the deadline.
        let time = request_time(self.give_up_at.since(host.now())) + request_time(Duration::ZERO);
        host.set_limit(Some(TimeLimit::new("a renewal", time)));
        None
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.host.mark(Mark::ClientRenewedLock);
        self.rely_on(deadlines);
    }
}
