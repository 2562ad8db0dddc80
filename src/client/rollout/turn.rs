//! The lock `turn`, and the requests that are made under it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::host::BootTime;
use crate::client::lock::{Holder, LockKey, RELEASE_TIMEOUT};
use crate::client::rollout::keys::Rollout;
use crate::client::rollout::stop::Stop;
use crate::client::transaction::Condition;

/// A host that is cut off goes back after two thirds of it. An election is much shorter.
pub const TURN_TTL: Duration = Duration::from_secs(10);

/// The right to try a change.
pub(super) struct Turn<'a> {
    client: &'a mut Client,
    lock: LockKey,
    stop_key: String,
}

impl<'a> Turn<'a> {
    /// Waits in line up to `wait`, or without a limit.
    pub(super) fn take(
        client: &'a mut Client,
        rollout: &Rollout,
        wait: Option<Duration>,
    ) -> Result<Turn<'a>, Error> {
        let mut lock = LockKey::new(client.host(), &rollout.turn_key(), TURN_TTL);
        let is_held = lock.take(&mut client.call(), wait, &mut |_| {})?;
        require_turn(is_held)?;
        Ok(Turn { client, lock, stop_key: rollout.stop_key() })
    }

    /// A turn means nothing in another cluster.
    pub(super) fn call(&mut self) -> Call<'_> {
        self.client.call().in_same_cluster()
    }

    pub(super) fn now(&self) -> BootTime {
        self.client.host().now()
    }

    /// Renews the lock until `holder` no longer needs that.
    pub(super) fn hold(&mut self, holder: &mut dyn Holder) -> Result<(), Error> {
        require_turn(self.lock.keep_while_needed(self.client, holder)?.is_some())
    }

    /// Proves that the host reaches the cluster now. A firewall may spare connections that exist, so it uses a new one.
    /// It is a read, because a write can take effect without an answer.
    pub(super) fn confirm(&mut self) -> Result<(), Error> {
        self.client.disconnect();
        require_turn(self.lock.look(self.client, self.lock.deadlines().give_up_at)?)
    }

    /// No other turn has it.
    pub(super) fn name(&self) -> String {
        self.lock.value.clone()
    }

    pub(super) fn write_stop(&mut self, stop: &Stop, replaced: Option<&Stop>) -> Result<(), Error> {
        let before = match replaced {
            Some(old) => self.stop_condition(old),
            None => Condition::Absent.to_json(&self.stop_key),
        };
        let put = json!({"put": self.stop_key, "value": String::from_utf8_lossy(&stop.value)});
        require_turn(self.transact(&[self.lock.held_condition(), before], &put)?)
    }

    /// Only the holder of the turn knows that its keys are the newest.
    pub(super) fn delete_outdated_stop(&mut self, stop: &Stop) -> Result<(), Error> {
        let conditions = [self.lock.held_condition(), self.stop_condition(stop)];
        require_turn(self.transact(&conditions, &json!({"delete": self.stop_key}))?)
    }

    /// The stop stands for no failure, and that stays true if the turn is lost. The stop may be gone already.
    pub(super) fn delete_own_stop(&mut self, stop: &Stop) -> Result<(), Error> {
        self.transact(&[self.stop_condition(stop)], &json!({"delete": self.stop_key}))?;
        Ok(())
    }

    /// If it fails, the lock expires.
    pub(super) fn release(self) {
        let _ = self.lock.release(&mut self.client.call().within(RELEASE_TIMEOUT));
    }

    fn stop_condition(&self, stop: &Stop) -> Value {
        json!({"key": self.stop_key, "value": String::from_utf8_lossy(&stop.value)})
    }

    /// Returns whether the conditions were true.
    fn transact(&mut self, conditions: &[Value], operation: &Value) -> Result<bool, Error> {
        let body = json!({"if": conditions, "then": [operation]});
        match self.call().transact(body.to_string().into_bytes()) {
            Ok(transacted) => Ok(transacted.succeeded),
            Err(error) if error.is_refused(Refusal::ConditionFailed) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn require_turn(is_held: bool) -> Result<(), Error> {
    if is_held {
        return Ok(());
    }
    let reason =
        "this host's lock of the rollout has expired, or another client has changed the keys of the rollout";
    Err(Error::new(ErrorKind::Refused(Refusal::ConditionFailed), reason))
}
