//! The rollout lock (the key `turn`), and the requests that a host makes while it holds that lock.

use std::time::Duration;

use serde_json::{Value, json};

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::host::BootTime;
use crate::client::lock::{Holder, LockKey, RELEASE_TIMEOUT};
use crate::client::transaction::Condition;
use crate::tools::deliver::rules::keys::Rollout;
use crate::tools::deliver::rules::stop::Stop;

/// The time to live of the rollout lock. A host that is cut off rolls back after two thirds of this time. An election
/// is much shorter, so it aborts no trial.
pub const ROLLOUT_LOCK_TTL: Duration = Duration::from_secs(10);

/// The rollout lock, held by this host. Only its holder may try a change.
pub(super) struct RolloutLock<'a> {
    client: &'a mut Client,
    lock: LockKey,
    stop_key: String,
}

impl<'a> RolloutLock<'a> {
    /// Acquires the rollout lock. Waits in the lock's queue for up to `wait`, or without a limit if that is `None`.
    pub(super) fn take(
        client: &'a mut Client,
        rollout: &Rollout,
        wait: Option<Duration>,
    ) -> Result<RolloutLock<'a>, Error> {
        let mut lock = LockKey::new(client.host(), &rollout.lock_key(), ROLLOUT_LOCK_TTL);
        let is_held = lock.take(&mut client.call(), wait, &mut |_| {})?;
        require_lock(is_held)?;
        Ok(RolloutLock { client, lock, stop_key: rollout.stop_key() })
    }

    /// Begins a request that only the cluster that granted the lock may answer. The lock means nothing in another one.
    pub(super) fn call(&mut self) -> Call<'_> {
        self.client.call().in_same_cluster()
    }

    pub(super) fn now(&self) -> BootTime {
        self.client.host().now()
    }

    /// Renews the lock until `holder` no longer needs that.
    pub(super) fn hold(&mut self, holder: &mut dyn Holder) -> Result<(), Error> {
        require_lock(self.lock.keep_while_needed(self.client, holder)?.is_some())
    }

    /// Confirms that the host still reaches the cluster and holds the lock. It opens a new connection, because the
    /// change may be a bad firewall rule that blocks only new ones. It reads instead of writing, because a write could
    /// take effect although its reply never arrives.
    pub(super) fn confirm(&mut self) -> Result<(), Error> {
        self.client.disconnect();
        require_lock(self.lock.look(self.client, self.lock.deadlines().give_up_at)?)
    }

    /// The lock's value, which is unique for each acquisition.
    pub(super) fn name(&self) -> String {
        self.lock.value.clone()
    }

    pub(super) fn write_stop(&mut self, stop: &Stop, replaced: Option<&Stop>) -> Result<(), Error> {
        let before = match replaced {
            Some(old) => self.stop_condition(old),
            None => Condition::Absent.to_json(&self.stop_key),
        };
        let put = json!({"put": self.stop_key, "value": String::from_utf8_lossy(&stop.value)});
        require_lock(self.transact(&[self.lock.held_condition(), before], &put)?)
    }

    /// Deletes a stop key (the key that halts a rollout) that no longer applies to the current configuration. Fails if
    /// the rollout lock is lost, because the configuration that this host has read may then be outdated.
    pub(super) fn delete_outdated_stop(&mut self, stop: &Stop) -> Result<(), Error> {
        let conditions = [self.lock.held_condition(), self.stop_condition(stop)];
        require_lock(self.transact(&conditions, &json!({"delete": self.stop_key}))?)
    }

    /// Deletes the stop key that this host wrote before its trial, if it still exists, so that other hosts may try the
    /// change. Call this after a trial that found no fault in the change. That result stays true if the rollout lock is
    /// lost, so the delete does not require the lock.
    pub(super) fn delete_own_stop(&mut self, stop: &Stop) -> Result<(), Error> {
        self.transact(&[self.stop_condition(stop)], &json!({"delete": self.stop_key}))?;
        Ok(())
    }

    /// Releases the rollout lock. A failure is ignored, because the lock then expires.
    pub(super) fn release(self) {
        let _ = self.lock.release(&mut self.client.call().within(RELEASE_TIMEOUT));
    }

    fn stop_condition(&self, stop: &Stop) -> Value {
        json!({"key": self.stop_key, "value": String::from_utf8_lossy(&stop.value)})
    }

    /// Runs `operation` in a transaction if all `conditions` are true, and returns whether they were.
    fn transact(&mut self, conditions: &[Value], operation: &Value) -> Result<bool, Error> {
        let body = json!({"if": conditions, "then": [operation]});
        match self.call().transact(body.to_string().into_bytes()) {
            Ok(transacted) => Ok(transacted.succeeded),
            Err(error) if error.is_refused(Refusal::ConditionFailed) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn require_lock(is_held: bool) -> Result<(), Error> {
    if is_held {
        return Ok(());
    }
    let reason =
        "this host's lock of the rollout has expired, or another client has changed the keys of the rollout";
    Err(Error::new(ErrorKind::Refused(Refusal::ConditionFailed), reason))
}
