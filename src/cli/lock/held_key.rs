//! The key of `keva hold`. Its value need not be unique, so only the revision tells whose it is.
//!
//! The first write is unconditional, and so is the first after a deletion. All others require that the key is
//! absent or this client's own. So among several holders of one key, the one that became healthy last wins.

use std::time::Duration;

use crate::cli::client::Client;
use crate::cli::client::request::{Request, in_millis, key_path};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;

/// A key that is written, renewed and deleted again.
#[derive(Debug)]
pub(super) struct HeldKey {
    client: Client,
    path: String,
    value: String,
    ttl: Duration,
    /// The user's `--timeout`.
    pub(super) timeout: Duration,
    /// The time just before the last successful [`HeldKey::keep`] sent its request. `None`: the key is not
    /// being kept.
    since: Option<BootTime>,
    /// A write has succeeded since the start or the last [`HeldKey::delete`].
    has_written: bool,
    /// The revision that this client last wrote. `None` if the key has been changed since.
    revision: Option<u64>,
    /// A write that has no reply yet.
    unanswered: Option<SentWrite>,
}

/// A write that may have to be sent again.
#[derive(Debug)]
struct SentWrite {
    request: Request,
    first_sent_at: BootTime,
}

impl HeldKey {
    /// Does not contact the cluster.
    pub(super) fn new(client: Client, key: &str, value: &str, ttl: Duration) -> HeldKey {
        HeldKey {
            timeout: client.timeout,
            client,
            path: key_path(key),
            value: value.to_owned(),
            ttl,
            since: None,
            has_written: false,
            revision: None,
            unanswered: None,
        }
    }

    /// Writes the key, renews it, or writes it again if it is gone.
    pub(super) fn keep(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        // While the key can be saved, every node gets its turn before it expires.
        let until_expiry = self.since.map_or(Duration::ZERO, |since| (since + self.ttl).time_left());
        let timeout = if until_expiry > self.ttl / 3 { until_expiry } else { self.timeout };
        self.client.retry_for(timeout);

        if self.unanswered.is_some() {
            return self.finish_write(is_cancelled);
        }
        if !self.has_written {
            return self.write(self.write_value(), is_cancelled);
        }

        if let Some(revision) = self.revision {
            self.renew(revision, is_cancelled)?;
        }
        if self.revision.is_some() {
            return Ok(());
        }

        // Even a write that is refused costs a log entry, so an older holder only looks.
        let asked_at = BootTime::now();
        let exists = self.exists(is_cancelled)?;
        if !exists {
            self.write(self.write_value().flag("if_absent"), is_cancelled)?;
        }
        if self.revision.is_none() {
            // Another client has the key. The next look is due when a renewal would be.
            self.since = Some(asked_at);
        }
        Ok(())
    }

    /// Fails if the key could not be written. It changes nothing, because no key has this revision.
    pub(super) fn try_write(&mut self) -> Result<(), Failure> {
        let request = self.write_value().parameter("if_rev", i64::MAX);
        self.client.fetch(&request)?.condition_held()?;
        Ok(())
    }

    /// Whether the key was this client's own at the last reply.
    pub(super) fn is_held(&self) -> bool {
        self.has_written && self.revision.is_some()
    }

    /// Whether any client has the key.
    fn exists(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<bool, Failure> {
        let reply = self.client.fetch_unless(&Request::get(&self.path), is_cancelled)?;
        match reply.head.status {
            200 => Ok(true),
            204 => Ok(false),
            _ => Err(reply.into_failure()),
        }
    }

    /// Forgets the revision if the key no longer has it.
    fn renew(&mut self, revision: u64, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        let sent_at = BootTime::now();
        let renewal = Request::renew(&self.path, self.ttl).parameter("if_rev", revision);
        let reply = self.client.fetch_unless(&renewal, is_cancelled)?;
        if reply.needs_upgrade() {
            return self.write(self.write_value().parameter("if_rev", revision), is_cancelled);
        }

        let is_renewed = reply.condition_held()?;
        if is_renewed {
            self.since = Some(sent_at);
        } else {
            self.revision = None;
        }
        Ok(())
    }

    fn write(&mut self, request: Request, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        self.unanswered = Some(SentWrite { request, first_sent_at: BootTime::now() });
        self.client.is_in_doubt = false;
        self.finish_write(is_cancelled)
    }

    /// Sends the unanswered write, unchanged, until it succeeds or its condition fails: only its own reply
    /// tells its revision.
    fn finish_write(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        let Some(write) = &self.unanswered else { return Ok(()) };
        let reply = self.client.fetch_unless(&write.request, is_cancelled)?;
        let revision = reply.head.etag();
        let is_written = reply.condition_held()?;

        if is_written {
            self.has_written = true;
            self.revision = revision;
            self.since = Some(write.first_sent_at);
        } else {
            self.revision = None;
        }
        self.unanswered = None;
        Ok(())
    }

    /// Deletes the key if it still has the revision that this client wrote.
    pub(super) fn delete(
        &mut self,
        timeout: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), Failure> {
        self.client.retry_for(timeout);
        let finished = if self.client.is_in_doubt { self.finish_write(is_cancelled) } else { Ok(()) };
        self.since = None;
        self.has_written = false;
        finished?;

        let Some(revision) = self.revision else { return Ok(()) };
        let request = Request::delete(&self.path).parameter("if_rev", revision);
        self.client.fetch_unless(&request, is_cancelled)?.condition_held()?;
        self.revision = None;
        Ok(())
    }

    /// Turns notices off, because the command now uses the terminal.
    pub(super) fn disable_notices(&mut self) {
        self.client.notice.is_off = true;
    }

    /// Time until [`HeldKey::keep`] is due.
    pub(super) fn until_renewal(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| (since + self.ttl / 3).time_left())
    }

    /// A request that writes the value with its TTL.
    fn write_value(&self) -> Request {
        let request = Request::write("PUT", &self.path, self.value.clone().into_bytes());
        request.parameter("ttl", in_millis(self.ttl))
    }
}
