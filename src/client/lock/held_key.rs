//! The key that `keva hold` keeps alive while its command runs. Other clients may write the same value, so this client
//! recognizes its own write by the key's revision.
//!
//! The first write is unconditional, and so is the first after a deletion. All others require that the key is
//! absent or this client's own. So among several holders of one key, the one that became healthy last wins.

use std::time::Duration;

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, if_condition_met};
use crate::client::host::BootTime;
use crate::client::keys::{Put, Versions};
use crate::client::lock::renewal::{Renewal, renew};
use crate::client::transport::request::{Prepared, Request};

/// The key that `keva hold` writes, renews while its command runs, and deletes at the end.
#[derive(Debug)]
pub struct HeldKey {
    key: String,
    value: String,
    ttl: Duration,
    /// The time just before the last successful [`HeldKey::keep`] sent its request. `None`: the key is not
    /// being kept.
    since: Option<BootTime>,
    /// A write has succeeded, or may have, since the start or the last [`HeldKey::delete`].
    has_written: bool,
    /// The revision that this client last wrote. `None` if the key has been changed since.
    revision: Option<u64>,
    /// A write that has no reply yet.
    unanswered: Option<Prepared>,
    /// The last write was given up without a reply, so the key may be this client's at an unknown revision.
    has_lost_track: bool,
}

impl HeldKey {
    #[must_use]
    pub fn new(key: &str, value: &str, ttl: Duration) -> HeldKey {
        HeldKey {
            key: key.to_owned(),
            value: value.to_owned(),
            ttl,
            since: None,
            has_written: false,
            revision: None,
            unanswered: None,
            has_lost_track: false,
        }
    }

    /// Writes the key, renews it, or writes it again if it is gone.
    pub fn keep(&mut self, client: &mut Client, is_cancelled: &dyn Fn() -> bool) -> Result<(), Error> {
        // While the key can still be saved, the timeout ends at its expiry, so that every node is tried before then.
        let until_expiry =
            self.since.map_or(Duration::ZERO, |since| client.host().time_left(since + self.ttl));
        let timeout = if until_expiry > self.ttl / 3 { until_expiry } else { client.timeout() };
        let call = &mut client.call().within(timeout).unless(is_cancelled);

        if self.unanswered.is_some() {
            return self.finish_write(call);
        }
        if !self.has_written {
            return self.write(call, self.put().into_request());
        }
        if let Some(revision) = self.revision {
            self.renew(call, revision)?;
        }
        if self.revision.is_some() {
            return Ok(());
        }

        // Even a write that is refused costs a log entry, so an older holder reads first.
        let asked_at = call.now();
        if call.get(&self.key)?.is_none() {
            self.write(call, Put { if_absent: true, ..self.put() }.into_request().harmless_twice())?;
        }
        if self.revision.is_none() {
            // Another client has the key. The next read is due when a renewal would be.
            self.since = Some(asked_at);
        }
        Ok(())
    }

    /// Checks that the cluster would accept a write of the key. Changes nothing.
    pub fn check_write(&self, call: &mut Call<'_>) -> Result<(), Error> {
        call.check_write(self.put())
    }

    /// Whether the cluster's last reply showed that the key is still the one that this client wrote.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.has_written && self.revision.is_some()
    }

    /// When [`HeldKey::keep`] is due.
    #[must_use]
    pub fn due_at(&self) -> BootTime {
        self.since.map_or(BootTime::default(), |since| since + self.ttl / 3)
    }

    /// Deletes the key if it still has the revision that this client wrote.
    pub fn delete(&mut self, call: &mut Call<'_>) -> Result<(), Error> {
        let is_in_doubt = self.unanswered.as_ref().is_some_and(Prepared::is_in_doubt);
        let finished = if is_in_doubt { self.finish_write(call) } else { Ok(()) };
        self.since = None;
        self.has_written = false;
        finished?;

        if let Some(revision) = self.revision {
            if_condition_met(call.delete(&self.key, Some(revision), Versions::Keep))?;
            self.revision = None;
        }
        if self.has_lost_track
            && call.get(&self.key)?.is_some_and(|found| found.value == self.value.as_bytes())
        {
            return Err(Error::new(
                ErrorKind::Unknown,
                "a write got no answer in time, so keva cannot tell whether the key is its own",
            ));
        }
        self.has_lost_track = false;
        Ok(())
    }

    /// Renews the key's time to live. Forgets `revision` if the key was changed or deleted since.
    fn renew(&mut self, call: &mut Call<'_>, revision: u64) -> Result<(), Error> {
        match renew(call, &self.key, self.ttl, revision)? {
            Renewal::Since(since) => self.since = Some(since),
            Renewal::Changed => self.revision = None,
        }
        Ok(())
    }

    fn write(&mut self, call: &mut Call<'_>, request: Request) -> Result<(), Error> {
        self.unanswered = Some(request.prepare(call.host()));
        self.finish_write(call)
    }

    /// Retries the write that has no reply yet, until it succeeds or its condition fails. The client needs that reply
    /// for the write's revision, by which it later recognizes the key as its own.
    fn finish_write(&mut self, call: &mut Call<'_>) -> Result<(), Error> {
        let Some(write) = &mut self.unanswered else { return Ok(()) };
        let reply = match call.send(write) {
            Err(_) if write.is_answer_gone => {
                // The write has taken effect. Only the value can tell whether the key is still its own.
                let found = call.get(&self.key).map_err(Error::after_possible_write)?;
                self.revision =
                    found.filter(|item| item.value == self.value.as_bytes()).map(|item| item.revision);
                self.since = Some(write.created_at);
                self.has_written = true;
                self.has_lost_track = false;
                self.unanswered = None;
                return Ok(());
            }
            Err(error) if call.host().has_passed(write.expires_at()) => {
                // The write is given up: without a condition, a retry could replace a newer holder's value. If it was
                // applied, the key expires.
                self.unanswered = None;
                self.has_written = true;
                self.has_lost_track = true;
                return Err(error);
            }
            sent => sent?,
        };

        match if_condition_met(reply.success()) {
            Ok(Some(reply)) => {
                self.has_written = true;
                self.has_lost_track = false;
                self.revision = reply.head.etag();
                self.since = Some(write.created_at);
            }
            Ok(None) => self.revision = None,
            Err(error) if write.is_in_doubt() => return Err(error.after_possible_write()),
            Err(error) => return Err(error),
        }
        self.unanswered = None;
        Ok(())
    }

    fn put(&self) -> Put<'_> {
        Put { ttl: Some(self.ttl), ..Put::new(&self.key, self.value.as_str()) }
    }
}
