//! Reads, writes, renews and deletes one key, or all keys with a prefix.

use std::time::Duration;

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::{Error, Refusal, if_condition_met};
use crate::client::host::BootTime;
use crate::client::transaction::{UNREACHED_REVISION, only_puts_and_deletes};
use crate::client::transport::queue::Waiter;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::{KEYS_PATH, Request, TXN_PATH, in_millis, key_path};

/// A write that waited in a lock's queue for less than this is trusted to have a key that still exists. After a longer
/// wait, the client may have to confirm that with a renewal. Without this minimum, a key with a tiny TTL would expire
/// before each confirmation, and be written again and again.
const CONFIRM_AFTER_MIN: Duration = Duration::from_millis(100);

/// The value and metadata of a key, as a read returns them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    pub value: Vec<u8>,
    pub revision: u64,
    /// The value's content type. The node guesses one if the value was stored without it.
    pub content_type: Option<String>,
    /// The key's remaining time to live, in whole seconds.
    pub ttl: Option<Duration>,
}

/// What a write does to the value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewValue {
    Set(Vec<u8>),
    Append(Vec<u8>),
    Add(i64),
}

/// A write of one key.
#[derive(Clone, Debug)]
pub struct Put<'a> {
    pub key: &'a str,
    pub value: NewValue,
    pub content_type: Option<&'a str>,
    pub ttl: Option<Duration>,
    /// Asks to keep the key's time to live. `ttl` must then be `None`.
    pub keeps_ttl: bool,
    pub if_revision: Option<u64>,
    pub if_absent: bool,
    /// Makes the key's folder a semaphore with this many slots: the write succeeds only if the key exists already, or
    /// if the folder has fewer keys than this.
    pub slots: Option<u32>,
}

/// The result of a [`Put`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    pub revision: u64,
    /// The new value after [`NewValue::Add`], as text.
    pub sum: Vec<u8>,
}

/// What a deletion does to the earlier values in the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Versions {
    Keep,
    Forget,
}

/// The result of a transaction that has run one of its branches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transacted {
    /// The conditions were true.
    pub succeeded: bool,
    /// The results as raw JSON. `None` if the reply was lost and the cluster no longer stores the outcome.
    pub json: Option<Vec<u8>>,
}

/// The result of a delete by prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deleted {
    pub count: u64,
    pub revision: u64,
}

/// The reply to a delete by prefix: the number of deleted keys.
#[derive(Deserialize)]
struct DeletedJson {
    deleted: u64,
}

/// The reply to a renewal by prefix: the number of renewed keys.
#[derive(Deserialize)]
struct RenewedJson {
    renewed: u64,
}

/// The part of a transaction's reply that tells whether its conditions were true.
#[derive(Deserialize)]
struct TransactedJson {
    succeeded: bool,
}

impl<'a> Put<'a> {
    /// Creates a write that sets the value, with no TTL and no condition.
    pub fn new(key: &'a str, value: impl Into<Vec<u8>>) -> Put<'a> {
        let value = NewValue::Set(value.into());
        Put {
            key,
            value,
            content_type: None,
            ttl: None,
            keeps_ttl: false,
            if_revision: None,
            if_absent: false,
            slots: None,
        }
    }

    pub(super) fn into_request(self) -> Request {
        let path = key_path(self.key);
        let request = match self.value {
            NewValue::Set(value) => Request::write("PUT", &path, value),
            NewValue::Append(value) => Request::write("POST", &path, value).flag("append"),
            NewValue::Add(number) => Request::write("POST", &path, Vec::new()).parameter("add", number),
        };
        let ttl = if self.keeps_ttl { Some(String::from("keep")) } else { self.ttl.map(in_millis) };
        request
            .maybe_parameter("ttl", ttl)
            .maybe_parameter("if_rev", self.if_revision)
            .maybe_parameter("slots", self.slots)
            .flag_if("if_absent", self.if_absent)
            .maybe_header("Content-Type", self.content_type)
    }
}

impl Written {
    pub(crate) fn of(reply: Reply) -> Written {
        // The reply to a transaction has no `ETag`.
        let revision = reply.head.etag().or(reply.head.number("keva-revision")).unwrap_or_default();
        Written { revision, sum: reply.body }
    }
}

impl Item {
    fn of(reply: Reply) -> Item {
        Item {
            revision: reply.head.etag().unwrap_or_default(),
            content_type: reply.head.header("content-type").map(String::from),
            ttl: reply.head.number("keva-ttl").map(Duration::from_secs),
            value: reply.body,
        }
    }
}

/// Converts the reply to a read of one key into its item, or `None` if the key does not exist.
fn found(reply: Reply) -> Result<Option<Item>, Error> {
    match reply.head.status {
        200 => Ok(Some(Item::of(reply))),
        204 => Ok(None),
        _ => Err(reply.into_error()),
    }
}

impl Call<'_> {
    /// Reads a key linearizably. `None` if the key does not exist.
    pub fn get(&mut self, key: &str) -> Result<Option<Item>, Error> {
        found(self.fetch(Request::get(&key_path(key)))?)
    }

    /// Like [`Call::get`], for a read that is repeated several times a second.
    pub(super) fn get_repeatedly(&mut self, key: &str) -> Result<Option<Item>, Error> {
        found(self.fetch(Request::get(&key_path(key)).heartbeat())?)
    }

    /// Like [`Call::get`], but a node answers from its local state, which may be stale.
    pub(crate) fn get_stale(&mut self, key: &str) -> Result<Option<Item>, Error> {
        found(self.fetch(Request::get(&key_path(key)).consistency(true))?)
    }

    /// Reads the value that the key had at `revision`.
    pub(crate) fn get_at(&mut self, key: &str, revision: u64, is_stale: bool) -> Result<Item, Error> {
        let request = Request::get(&key_path(key)).consistency(is_stale).parameter("rev", revision);
        self.execute(request).map(Item::of)
    }

    /// Like [`Call::get`], but waits for the key to exist.
    pub fn wait_for(&mut self, key: &str, wait: Duration) -> Result<Option<Item>, Error> {
        found(self.poll(&Request::get(&key_path(key)), 204, self.now() + wait)?)
    }

    /// Waits until the key no longer exists, at most until `until`. Returns whether the key is gone.
    pub(crate) fn wait_until_gone(&mut self, key: &str, until: BootTime) -> Result<bool, Error> {
        let reply = self.poll(&Request::get(&key_path(key)).flag("if_absent"), 304, until)?;
        match reply.head.status {
            204 => Ok(true),
            304 => Ok(false),
            _ => Err(reply.into_error()),
        }
    }

    pub fn put(&mut self, put: Put<'_>) -> Result<Written, Error> {
        self.execute(put.into_request()).map(Written::of)
    }

    /// Like [`Call::put`], but returns no result. So it succeeds even if the reply was lost and the cluster remembers
    /// only that the write was applied.
    pub fn store(&mut self, put: Put<'_>) -> Result<(), Error> {
        self.apply(put.into_request())?;
        Ok(())
    }

    /// Like [`Call::put`], but waits in the cluster's queue for up to `wait`, until the key or a semaphore slot is
    /// free.
    pub fn put_queued(&mut self, put: &Put<'_>, wait: Duration) -> Result<Written, Error> {
        let waiter = Waiter { key: put.key, deadline: Some(self.now() + wait), has_unique_value: false };
        loop {
            match self.put_queued_once(put, &waiter) {
                // The place in the queue or the granted key was lost, for example while this host was suspended.
                Err(error)
                    if error.is_refused(Refusal::ConditionFailed) && !self.is_overdue(waiter.deadline) => {}
                result => return result,
            }
        }
    }

    fn put_queued_once(&mut self, put: &Put<'_>, waiter: &Waiter<'_>) -> Result<Written, Error> {
        let mut write = put.clone().into_request().prepare(self.host());
        let reply = self.wait_in_queue(&mut write, waiter, &mut |_| {})?;
        let written = match reply.success() {
            Err(error) if write.is_in_doubt() && !error.is_refused(Refusal::ConditionFailed) => {
                return Err(error.after_possible_write());
            }
            result => Written::of(result?),
        };
        if let Some(ttl) = put.ttl
            && self.is_grant_late(write.created_at, ttl / 3)
        {
            self.confirm_grant(put.key, ttl, written.revision)?;
        }
        Ok(written)
    }

    fn confirm_grant(&mut self, key: &str, ttl: Duration, revision: u64) -> Result<(), Error> {
        match self.renew(key, ttl, Some(revision)) {
            Err(error) if !error.is_refused(Refusal::ConditionFailed) => Err(error.after_possible_write()),
            result => result,
        }
    }

    /// Whether the reply to a queued write came so long after `sent_at` that its key may be about to expire, or gone.
    /// The client cannot tell when in that time the TTL began, so it must then confirm the key with a renewal.
    pub(super) fn is_grant_late(&self, sent_at: BootTime, allowed: Duration) -> bool {
        self.now().since(sent_at) >= CONFIRM_AFTER_MIN.max(allowed)
    }

    /// Checks that the nodes would accept this write, without changing the key. Only the nodes know their limits and
    /// the token's rights, so the write is sent with a condition that is never true.
    pub fn check_write(&mut self, put: Put<'_>) -> Result<(), Error> {
        if_condition_met(self.put(Put { if_revision: Some(UNREACHED_REVISION), ..put }))?;
        Ok(())
    }

    /// Restarts a key's time to live. Fails with `ConditionFailed` if the key no longer exists.
    pub fn renew(&mut self, key: &str, ttl: Duration, if_revision: Option<u64>) -> Result<(), Error> {
        self.execute(Request::renew(&key_path(key), ttl).maybe_parameter("if_rev", if_revision))?;
        Ok(())
    }

    /// Restarts the time to live of the keys with a prefix, and returns how many were renewed.
    pub(crate) fn renew_prefix(&mut self, prefix: &str, ttl: Duration) -> Result<u64, Error> {
        let request = Request::renew(KEYS_PATH, ttl).parameter("prefix", prefix);
        let RenewedJson { renewed } = self.execute(request)?.parse()?;
        Ok(renewed)
    }

    pub fn delete(&mut self, key: &str, if_revision: Option<u64>, versions: Versions) -> Result<(), Error> {
        self.apply_delete(Request::delete(&key_path(key)).maybe_parameter("if_rev", if_revision), versions)?;
        Ok(())
    }

    /// Deletes all keys with a prefix, and returns how many there were. `None` if the delete was applied, but the reply
    /// was lost and the cluster no longer stores the outcome.
    pub fn delete_prefix(&mut self, prefix: &str, versions: Versions) -> Result<Option<Deleted>, Error> {
        let request = Request::delete(KEYS_PATH).parameter("prefix", prefix);
        let Some(reply) = self.apply_delete(request, versions)? else { return Ok(None) };
        let DeletedJson { deleted } = reply.parse()?;
        Ok(Some(Deleted { count: deleted, revision: Written::of(reply).revision }))
    }

    fn apply_delete(&mut self, request: Request, versions: Versions) -> Result<Option<Reply>, Error> {
        match versions {
            Versions::Keep => self.apply(request),
            Versions::Forget => self.apply(request.flag("forget")),
        }
    }

    /// Runs a transaction that the user has written.
    pub fn transact(&mut self, json: Vec<u8>) -> Result<Transacted, Error> {
        let needs_answer = !only_puts_and_deletes(&json);
        let request = Request::write("POST", TXN_PATH, json);
        let answer = if needs_answer { Some(self.execute(request)?) } else { self.apply(request)? };
        let Some(reply) = answer else { return Ok(Transacted { succeeded: true, json: None }) };
        let TransactedJson { succeeded } = reply.parse()?;
        Ok(Transacted { succeeded, json: Some(reply.body) })
    }
}
