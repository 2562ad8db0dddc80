//! How a lock is taken: by waiting in its queue, or, if no queue is available, by watching the key and then racing the
//! other clients.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind, Refusal, if_condition_met};
use crate::client::host::BootTime;
use crate::client::keys::Put;
use crate::client::lock::lock_key::{LockKey, RELEASE_TIMEOUT, may_send_again, send_lock_write};
use crate::client::transport::fetch::WAIT_MAX;
use crate::client::transport::queue::Waiter;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Prepared;

/// The timeout for deleting the lock's key after an abandoned wait, if the previous request has just failed. It is
/// short, because the user may already have waited for [`RELEASE_TIMEOUT`].
const LAST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a waiter keeps its place in a lock's queue without sending a heartbeat. The lock's TTL applies instead if
/// it is longer. Without such a limit, dead waiters would get the lock one by one, and each would block it for a TTL.
/// `keva put` promises no heartbeats, so the limit does not apply to it.
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// The most renewals with which a client confirms that it still has a lock whose grant arrived late. The first renewal
/// is written to the log, so on slow disks its reply is late too, and proves as little. The second needs no disk.
const CONFIRMATIONS_MAX: usize = 2;

/// The progress that [`LockKey::take`] reports to its caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitPhase {
    /// A write of the lock's key may be pending. If `keva` exited now, that key could block other clients.
    Writing,
    /// No lock is held, and no write is pending.
    Idle,
    /// The wait for the lock has failed, and the client is undoing its write of the lock's key.
    Withdrawing,
    /// Another client has the lock. This is only a notice: the previous phase continues.
    Blocked(Position),
    /// The key was gone when its grant arrived, so the wait begins again. This is only a notice: the previous phase
    /// continues.
    GrantExpired,
}

/// How a client waits for a lock: at a position in the queue, or without a queue, racing the others when the key is
/// free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    Queued(usize),
    Racing,
}

impl LockKey {
    /// Waits for the lock up to `wait`, or without a limit. Returns whether this client has it.
    pub fn take(
        &mut self,
        call: &mut Call<'_>,
        wait: Option<Duration>,
        report: &mut dyn FnMut(WaitPhase),
    ) -> Result<bool, Error> {
        let deadline = wait.map(|wait| call.now() + wait);
        let result = self.take_by(call, deadline, report);
        let Some(mut write) = self.stray_write.take() else { return result };

        report(WaitPhase::Withdrawing);
        match withdraw(&mut call.client.call().single_round(), &mut write, [&*self]) {
            Ok(()) => result,
            Err(error) => Err(result.err().unwrap_or(error).after_possible_write()),
        }
    }

    fn take_by(
        &mut self,
        call: &mut Call<'_>,
        deadline: Option<BootTime>,
        report: &mut dyn FnMut(WaitPhase),
    ) -> Result<bool, Error> {
        let mut has_grant_expired = false;
        loop {
            let was_granted = self.wait_for_grant(call, deadline, report)?;
            let mut is_held = was_granted;
            let switches = call.client.cluster_switches();
            if was_granted && self.refuses_other_form {
                // This comes before the confirmations, which make up for the time that it takes.
                let looked = self.refuse_other_form(call).map(|()| true);
                self.release_if_failed(call, looked)?;
            }
            for _ in 0..CONFIRMATIONS_MAX {
                if is_held && call.is_grant_late(self.since, self.renewal_interval()) {
                    let renewed = self.renew(call);
                    // In another cluster, the same revision may be another client's.
                    is_held =
                        self.release_if_failed(call, renewed)? && call.client.cluster_switches() == switches;
                }
            }
            if is_held {
                return Ok(true);
            }

            if was_granted {
                report(WaitPhase::GrantExpired);
            }
            report(WaitPhase::Idle);
            if was_granted && has_grant_expired {
                // On slow disks, the write has waited behind this client's own retries, and so would each later one. A
                // disk that can grant the lock at all is done with them within the TTL.
                call.pause_until(deadline.unwrap_or(BootTime::NEVER).min(call.now() + self.ttl));
            }
            has_grant_expired = was_granted;
            call.policy.outlast_outages(deadline);
            if call.is_overdue(deadline) {
                return Ok(false);
            }
        }
    }

    /// Writes the key if it does not exist, and returns whether it did.
    pub fn try_take(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        let mut write = self.write_if_free(call);
        let result = send_lock_write(call, &mut write);
        self.conclude(call, &mut write, result)
    }

    /// Makes one attempt to get the lock, and returns whether its key was written. The client waits in the lock's
    /// queue. If there is no queue, it waits for the key to disappear, and competes with other clients to write it
    /// first.
    ///
    /// It also competes in that way if the queue, the disk or the memory is full. A wait for a semaphore slot then
    /// fails.
    fn wait_for_grant(
        &mut self,
        call: &mut Call<'_>,
        deadline: Option<BootTime>,
        report: &mut dyn FnMut(WaitPhase),
    ) -> Result<bool, Error> {
        report(WaitPhase::Writing);
        let mut write = self.write_if_free(call);
        let waiter = Waiter { key: &self.key, deadline, has_unique_value: true };
        let mut on_place = |place| report(WaitPhase::Blocked(Position::Queued(place)));
        let result = match call.wait_in_queue(&mut write, &waiter, &mut on_place) {
            // After a long outage, this client may have the key although the cluster has forgotten the write.
            // Then it must not wait behind itself.
            Err(_) if may_send_again(call) => send_lock_write(call, &mut write),
            result => result.and_then(Reply::success),
        };

        match &result {
            Err(error) if error.is_unanswered() => {
                // The user waits for the exit, and the cluster drops a waiter whose connection has ended. So the
                // withdrawal does not wait for a node to return.
                report(WaitPhase::Withdrawing);
                self.conclude(&mut call.client.call().single_round(), &mut write, result)
            }
            Err(error) if self.slots.is_none() && has_no_queue(error) => {
                if write.is_in_doubt() {
                    self.stray_write = Some(write);
                }
                self.race(call, deadline, report)
            }
            _ => self.conclude(call, &mut write, result),
        }
    }

    /// Tries to take the lock without its queue: waits a while for the key to disappear, and then tries to write it. If
    /// that fails, the caller must try the queue again. While other clients are queued, the key passes directly from
    /// one to the next, so this client would never find it free.
    fn race(
        &mut self,
        call: &mut Call<'_>,
        deadline: Option<BootTime>,
        report: &mut dyn FnMut(WaitPhase),
    ) -> Result<bool, Error> {
        report(WaitPhase::Idle);
        // With a full disk, a write would be refused before its condition is looked at.
        let mut is_gone = call.wait_until_gone(&self.key, call.now())?;
        call.policy.outlast_outages(deadline);
        if !is_gone && !call.is_overdue(deadline) {
            report(WaitPhase::Blocked(Position::Racing));
            let until = deadline.unwrap_or(BootTime::NEVER).min(call.now() + WAIT_MAX);
            is_gone = call.wait_until_gone(&self.key, until)?;
        }
        if !is_gone {
            return Ok(false);
        }

        report(WaitPhase::Writing);
        self.try_take(call)
    }

    /// Returns whether this client has the key after the `result` of `write`. If the outcome is unknown,
    /// tries to delete the key so that it does not block other clients.
    fn conclude(
        &mut self,
        call: &mut Call<'_>,
        write: &mut Prepared,
        result: Result<Reply, Error>,
    ) -> Result<bool, Error> {
        let written = self.record_write(write, result);
        if !write.is_in_doubt() {
            return written;
        }

        match written {
            Ok(true) => Ok(true),
            // The existing key may be from an earlier attempt whose idempotency key the cluster has
            // forgotten.
            Ok(false) => {
                let rewritten = self.rewrite(call);
                self.release_if_failed(call, rewritten)
            }
            Err(error) => match withdraw(call, write, [&*self]) {
                Ok(()) => Err(error),
                Err(_) => Err(error.after_possible_write()),
            },
        }
    }

    fn release_if_failed(&self, call: &mut Call<'_>, result: Result<bool, Error>) -> Result<bool, Error> {
        let Err(error) = result else { return result };
        match self.release(&mut cleanup(call, RELEASE_TIMEOUT)) {
            Ok(_) => Err(error),
            // The key expires.
            Err(_) => Err(error.after_possible_write()),
        }
    }

    /// Prepares the write that creates the key, on condition that the lock or a slot is free.
    fn write_if_free(&mut self, call: &Call<'_>) -> Prepared {
        if let Some(write) = self.stray_write.take() {
            return write;
        }

        let put = Put {
            ttl: Some(self.ttl),
            if_absent: self.slots.is_none(),
            slots: self.slots,
            ..Put::new(&self.key, self.value.as_str())
        };
        let mut request = put.into_request().harmless_twice();
        request.silence_max = Some(self.ttl.max(SILENCE_MIN));
        request.prepare(call.host())
    }
}

/// Undoes a write that may have created `keys`, and gives up its place in a queue. If this fails, the keys expire.
pub(crate) fn withdraw<'a>(
    call: &mut Call<'_>,
    write: &mut Prepared,
    keys: impl IntoIterator<Item = &'a LockKey>,
) -> Result<(), Error> {
    // A slow node may still hold the write, and apply it after the release. Once a retry has a reply, the cluster
    // knows the idempotency key, and the late copy has no effect.
    let retried = cleanup(call, RELEASE_TIMEOUT).send(write);
    let timeout = if retried.is_ok() { RELEASE_TIMEOUT } else { LAST_RELEASE_TIMEOUT };
    for key in keys {
        key.release(&mut cleanup(call, timeout))?;
    }
    if_condition_met(retried?.success())?;
    Ok(())
}

/// Creates a `Call` with a short timeout, for the requests that clean up after `failed`. They are sent even if `failed`
/// was cancelled.
fn cleanup<'a>(failed: &'a mut Call<'_>, timeout: Duration) -> Call<'a> {
    let call = failed.client.call().in_same_cluster().within(timeout);
    if failed.policy.is_single_round { call.single_round() } else { call }
}

/// Whether the error means that a write could not join the lock's queue, but may succeed without queueing.
fn has_no_queue(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Refused(Refusal::QueueFull | Refusal::Full))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fake_host::{FakeHost, ScriptedReply};
    use crate::client::transaction::transaction;

    #[test]
    fn a_withdrawal_releases_each_key() {
        let host = FakeHost::default();
        let done = ScriptedReply::reply(200, r#"{"succeeded":true,"revision":2,"results":[]}"#);
        host.world().steps.extend([done; 3]);
        let keys = ["period", "lease"].map(|name| LockKey::new(&host, name, Duration::from_secs(30)));
        let mut write = transaction(Vec::new(), &[]).prepare(&host);
        assert_eq!(withdraw(&mut host.client(&[]).call(), &mut write, &keys), Ok(()));
        let sent = host.world().requests.concat();
        for name in ["period", "lease"] {
            assert!(sent.contains(&format!(r#""delete":"{name}""#)), "{sent}");
        }
    }
}
