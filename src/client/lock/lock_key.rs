//! A lock: a key with a time to live (TTL) that is written only if it does not exist.
//!
//! ```text
//! request sent   renew                         give up       kill     lock expires
//!  |-- TTL / 6 --|-- TTL / 2 ------------------|-- TTL / 6 --|-- TTL / 6 --|
//! ```
//!
//! The client counts from just before it sends the request, on a clock that keeps running during suspend. The
//! cluster starts counting later, so the lock lasts at least as long as the client assumes.
//!
//! A lock exists only in the cluster that has granted it. If another cluster replaces that one, a waiter may get the
//! lock there at once, so the holder gives up at once.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, Refusal, if_condition_met};
use crate::client::host::{BootTime, Host};
use crate::client::keys::Written;
use crate::client::lock::margin::ElectionMargin;
use crate::client::lock::mount_key::{Admission, MountKey};
use crate::client::lock::renewal::{Renewal, renew};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::{Prepared, Request, TXN_PATH, in_millis};
use crate::common::util::holder_name::plain_name;

/// Timeout for deleting a lock's key after a signal or a failure, while the user waits.
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a lock's renewal is retried after a temporary error, such as a full disk.
const PAUSE: Duration = Duration::from_millis(200);

/// A holder reads or renews its key this often, so that it notices a deletion within a second. A watch would be
/// quicker, but needs a second connection for each lock.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The key of `keva lock` or `keva once`.
#[derive(Debug)]
pub struct LockKey {
    pub key: String,
    pub value: String,
    /// The revision of this client's last write.
    pub revision: u64,
    /// The maximum number of simultaneous holders, if the lock is a semaphore (`--slots`).
    pub(crate) slots: Option<u32>,
    pub(crate) ttl: Duration,
    /// Whether the holder can stop instantly, as when it has only a floating IP address and runs no command. It then
    /// needs no time for a graceful stop, and tries to renew the lock until the last deadline, `kill_at`.
    pub stops_at_once: bool,
    /// Whether taking the lock fails if another client holds it in its other form, with or without slots.
    pub(crate) refuses_other_form: bool,
    /// The key that the holder writes before it mounts an unfenced disk, and deletes with the lock.
    mount_key: Option<MountKey>,
    admission: Admission,
    /// The time just before the last successful write or renewal was first sent.
    pub(super) since: BootTime,
    /// The duration of the slowest renewal since the last check for slow renewals.
    slowest_renewal: Duration,
    /// A write that could not join the lock's queue, and whose outcome is unknown. The next attempt sends the same
    /// write again, so that a delayed duplicate has no effect.
    pub(super) stray_write: Option<Prepared>,
}

/// How long a lock can be used without another renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deadlines {
    /// When the command must be asked to stop.
    pub give_up_at: BootTime,
    /// When the command must be killed, so that it is gone before the lock expires.
    pub kill_at: BootTime,
    /// From when on another client may have the lock.
    pub expires_at: BootTime,
}

/// The work that a lock protects. It tells [`LockKey::keep_while_needed`] whether the lock is still needed.
pub trait Holder {
    /// Waits for up to `time`, including any time in which the host is suspended. Returns `None` while the lock is
    /// still needed, and otherwise how long to try to release it.
    fn pause(&mut self, time: Duration) -> Option<Duration>;

    fn on_renewed(&mut self, deadlines: Deadlines);

    /// Called when [`LockKey::admission`] has changed.
    fn on_admission(&mut self, _admission: &Admission) {}

    /// Called when a renewal took so long that slow disks may be the cause. Must not block.
    fn on_slow_renewal(&mut self, _margin: ElectionMargin) {}
}

/// A unique lock value that identifies this process: `name`, the process ID and a random part.
pub(crate) fn unique_value(host: &dyn Host, name: &str) -> String {
    format!("{name}:{}:{}", host.process_id(), host.random_name())
}

/// The [`unique_value`] with the name of this host.
pub(crate) fn own_name(host: &dyn Host) -> String {
    unique_value(host, &plain_name(&host.name()))
}

impl LockKey {
    pub fn new(host: &dyn Host, key: &str, ttl: Duration) -> LockKey {
        LockKey {
            key: key.to_owned(),
            value: own_name(host),
            revision: 0,
            slots: None,
            ttl,
            stops_at_once: false,
            refuses_other_form: false,
            admission: Admission::Given,
            mount_key: None,
            since: host.now(),
            slowest_renewal: Duration::ZERO,
            stray_write: None,
        }
    }

    /// Turns the lock into a semaphore for `slots` holders. Each holder has its own key below the name of the lock.
    pub fn use_slots(&mut self, slots: u32) -> Result<(), Error> {
        if self.key.is_empty() {
            return Err(Error::invalid("the key is empty"));
        }

        let name = self.key.strip_suffix('/').unwrap_or(&self.key);
        self.key = format!("{name}/{}", self.value);
        self.slots = Some(slots);
        Ok(())
    }

    /// Makes the holder's start depend on its mount key, which [`LockKey::keep_while_needed`] then tries to write.
    pub fn require_mount_key(&mut self, mount_key: MountKey) {
        self.mount_key = Some(mount_key);
        self.admission = Admission::Pending;
    }

    #[must_use]
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    pub(super) fn renewal_interval(&self) -> Duration {
        self.ttl / 6
    }

    #[must_use]
    pub fn deadlines(&self) -> Deadlines {
        let kill_at = self.since + self.ttl / 6 * 5;
        let give_up_at = if self.stops_at_once { kill_at } else { self.since + self.ttl / 3 * 2 };
        Deadlines { give_up_at, kill_at, expires_at: self.since + self.ttl }
    }

    /// Renews the lock until it is lost or no longer needed. Returns the timeout for the release, or `None` if another
    /// client has deleted or overwritten the key.
    pub fn keep_while_needed(
        &mut self,
        client: &mut Client,
        holder: &mut dyn Holder,
    ) -> Result<Option<Duration>, Error> {
        let mut due_at = self.since + self.renewal_interval();
        let mut look_at = self.since + LOOK_INTERVAL;
        let margin = ElectionMargin { ttl: self.ttl, outage_max: self.deadlines().give_up_at.since(due_at) };
        loop {
            if margin.ttl_needed(std::mem::take(&mut self.slowest_renewal)).is_some() {
                holder.on_slow_renewal(margin);
            }
            self.advance_admission(client, holder);
            if let Some(timeout) = holder.pause(client.host().time_left(due_at.min(look_at))) {
                return Ok(Some(timeout));
            }

            look_at = client.host().now() + LOOK_INTERVAL;
            if look_at < due_at {
                match self.look(client, due_at) {
                    Ok(true) => {}
                    Ok(false) => return Ok(None),
                    Err(error) if error.is_refused(Refusal::OtherCluster) => return Err(replaced()),
                    // The error is ignored here: the next renewal handles its cause.
                    Err(_) => look_at = due_at,
                }
                continue;
            }

            let give_up_at = self.deadlines().give_up_at;
            match self.renew(&mut client.call().in_same_cluster().within(self.ttl).before(give_up_at)) {
                Ok(true) => {
                    due_at = self.since + self.renewal_interval();
                    holder.on_renewed(self.deadlines());
                }
                Err(error) if error.is_refused(Refusal::OtherCluster) => return Err(replaced()),
                Err(_) if client.host().time_left(give_up_at) > PAUSE => due_at = client.host().now() + PAUSE,
                end => return end.map(|_| None),
            }
        }
    }

    /// Tries to write the mount key, unless that is done. It may delay a renewal, for which a group's TTL has room.
    fn advance_admission(&mut self, client: &mut Client, holder: &mut dyn Holder) {
        let Some(mount_key) = &self.mount_key else { return };
        if self.admission == Admission::Given {
            return;
        }
        let deadline = self.deadlines().give_up_at.min(client.host().now() + self.ttl / 3);
        if let Some(admission) =
            mount_key.take(&mut client.call().in_same_cluster().before(deadline), &self.value)
            && admission != self.admission
        {
            holder.on_admission(&admission);
            self.admission = admission;
        }
    }

    /// Reads the key, and returns whether it still has this client's value. The read is cancelled at `due_at`, so that
    /// it does not delay the next renewal.
    pub(crate) fn look(&self, client: &mut Client, due_at: BootTime) -> Result<bool, Error> {
        let host = Arc::clone(&client.host);
        let is_due = || host.has_passed(due_at);
        let item =
            client.call().in_same_cluster().within(self.ttl).unless(&is_due).get_repeatedly(&self.key)?;
        Ok(item.is_some_and(|item| item.value == self.value.as_bytes()))
    }

    /// Releases the lock, and with it the group's mounts. Returns whether it was still held.
    pub fn release(&self, call: &mut Call<'_>) -> Result<bool, Error> {
        call.policy.keeps_cluster = true;
        let mut deletions = vec![json!({"delete": self.key})];
        deletions.extend(self.mount_key.as_ref().map(|mount_key| json!({"delete": mount_key.key()})));
        let released = call.apply(self.while_held(&deletions));
        Ok(if_condition_met(released)?.is_some())
    }

    /// Renews the lock. Returns whether it was still held.
    pub(crate) fn renew(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        match renew(call, &self.key, self.ttl, self.revision)? {
            Renewal::Since(since) => {
                self.since = since;
                self.slowest_renewal = self.slowest_renewal.max(call.now().since(since));
                Ok(true)
            }
            // Another revision does not prove that the lock is lost: the command may have written the same
            // value, or a write of this client may have succeeded without a reply.
            Renewal::Changed => self.rewrite(call),
        }
    }

    /// Extends the lock by writing its key again, if the key still has this client's value. Unlike a renewal, this
    /// needs no known revision.
    pub(crate) fn rewrite(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        let put = json!({"put": self.key, "value": self.value, "ttl": in_millis(self.ttl)});
        let mut write = self.while_held(&[put]).harmless_twice().prepare(call.host());
        let result = send_lock_write(call, &mut write);
        self.record_write(&write, result)
    }

    /// The condition that this lock is held. It compares the value, not the revision, because a write may have
    /// succeeded without a reply.
    pub(crate) fn held_condition(&self) -> Value {
        json!({"key": self.key, "value": self.value})
    }

    /// A transaction that runs `operations` only while this lock is held.
    fn while_held(&self, operations: &[Value]) -> Request {
        let body = json!({"if": [self.held_condition()], "then": operations});
        Request::write("POST", TXN_PATH, body.to_string().into_bytes())
    }

    /// Records the result of a conditional write of the key, and returns whether it has succeeded. If so, the TTL
    /// counts from before its first attempt.
    pub(super) fn record_write(
        &mut self,
        write: &Prepared,
        result: Result<Reply, Error>,
    ) -> Result<bool, Error> {
        let Some(reply) = if_condition_met(result)? else { return Ok(false) };
        self.since = write.created_at;
        self.revision = Written::of(reply).revision;
        Ok(true)
    }
}

fn replaced() -> Error {
    let reason = "another cluster has replaced the one that granted it, as after a restore";
    Error::new(ErrorKind::Refused(Refusal::OtherCluster), reason)
}

/// Sends the write of a lock's key, and retries it for as long as the call lasts. Other writes are retried for only
/// five minutes, because the cluster may then forget their idempotency keys and apply them twice. A lock's write has a
/// condition that makes this harmless.
pub(crate) fn send_lock_write(call: &mut Call<'_>, write: &mut Prepared) -> Result<Reply, Error> {
    loop {
        let result = call.send(write);
        if result.is_ok() || !may_send_again(call) {
            return result.and_then(Reply::success);
        }
    }
}

pub(super) fn may_send_again(call: &Call<'_>) -> bool {
    call.policy.outlasts_outages(call.now()) && !call.is_cancelled()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::client::system::System;
    use crate::client::transport::fake_node::client_of;

    /// Answers one request with 200, and returns when it arrived.
    fn answer_once(node: &TcpListener) -> BootTime {
        let (mut stream, _) = node.accept().expect("a client");
        let _ = stream.read(&mut [0; 4096]).expect("a request");
        let heard_at = System::default().now();

        let reply = b"HTTP/1.1 200 OK\r\nKeva-Node: a\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(reply).expect("the client waits");
        heard_at
    }

    /// The cluster counts the TTL from the write, not from the arrival of the reply.
    #[test]
    fn a_late_reply_does_not_extend_the_lock() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = vec![node.local_addr().expect("it listens").to_string()];
        let node = std::thread::spawn(move || [answer_once(&node), answer_once(&node)]);
        let mut client = client_of(&endpoint, 300_000);
        let mut lock = LockKey::new(client.host(), "k", Duration::from_secs(60));

        assert_eq!(lock.try_take(&mut client.call()), Ok(true));
        let taken = lock.since;
        assert_eq!(lock.renew(&mut client.call()), Ok(true));

        let heard_at = node.join().expect("it was asked twice");
        assert!(taken <= heard_at[0] && lock.since <= heard_at[1], "{taken:?} {lock:?} {heard_at:?}");
        let Deadlines { give_up_at, kill_at, .. } = lock.deadlines();
        assert!(give_up_at < kill_at && kill_at < lock.since + lock.ttl);
    }
}
