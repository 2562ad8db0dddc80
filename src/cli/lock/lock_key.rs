//! A lock: a key with a time to live (TTL) that is written only if it does not exist.
//!
//! ```text
//! request sent           renew                 give up         lock expires
//!  |-- TTL / 3 ----------|-- TTL / 3 ----------|-- TTL / 3 ----|
//! ```
//!
//! The client counts from just before it sends the request, on a clock that keeps running during suspend. The
//! cluster starts counting later, so the lock lasts at least as long as the client assumes.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use crate::cli::client::Client;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::{Request, TXN_PATH, in_millis, key_path, random_name};
use crate::cli::failure::{EXIT_BUSY, Failure};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;
use crate::cli::process::signals::Signals;
use crate::config::host_name;

/// Timeout for deleting the key after a signal or a failure, while the user waits.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for deleting the key when the nodes have just been silent for [`RELEASE_TIMEOUT`].
const LAST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Most characters of the holder's name in a message.
const HOLDER_CHARS_MAX: usize = 200;

/// The key of `keva lock`, `keva hold` or `keva once`.
#[derive(Debug)]
pub(crate) struct LockKey {
    client: Client,
    pub(crate) key: String,
    pub(crate) value: String,
    ttl: Duration,
    /// The user's `--timeout`.
    pub(crate) timeout: Duration,
    /// The time just before the last successful renewal was sent.
    since: BootTime,
    /// The revision that [`LockKey::keep`] last wrote. `None` if another client has written the key since.
    revision: Option<String>,
    /// A write by [`LockKey::keep`] that has no reply yet.
    unanswered: Option<SentWrite>,
}

/// A write that may have to be sent again.
#[derive(Clone, Debug)]
struct SentWrite {
    request: Request,
    first_sent_at: BootTime,
}

impl SentWrite {
    fn new(request: Request) -> SentWrite {
        SentWrite { request, first_sent_at: BootTime::now() }
    }
}

/// A unique lock value that identifies this process: host, process ID and a random part.
fn holder_name() -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-._".contains(character);
    let host = host_name().replace(|character| !is_plain(character), "-");
    format!("{host}:{}:{}", std::process::id(), random_name())
}

impl LockKey {
    /// Does not contact the cluster.
    pub(crate) fn new(client: Client, key: &str, ttl: Duration) -> LockKey {
        LockKey {
            timeout: client.timeout,
            client,
            key: key.to_owned(),
            value: holder_name(),
            ttl,
            since: BootTime::now(),
            revision: None,
            unanswered: None,
        }
    }

    /// Writes the key unconditionally.
    pub(crate) fn put(&mut self) -> Result<(), Failure> {
        self.unanswered = Some(SentWrite::new(self.write_value()));
        self.client.retry_for(self.timeout);
        self.write_own(&|| false)
    }

    /// Renews the key, or writes it again if it is gone. Never overwrites another client's write, even of the
    /// same value.
    pub(crate) fn keep(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        // While the key can be saved, every node gets its turn before it expires.
        let until_expiry = (self.since + self.ttl).time_left();
        let timeout = if until_expiry > self.ttl / 3 { until_expiry } else { self.timeout };
        self.client.retry_for(timeout);
        self.write_own(is_cancelled)
    }

    /// Finishes the unanswered write, or sends a new one, until this client or another one has the key.
    fn write_own(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<(), Failure> {
        loop {
            // Resend a write unchanged until it succeeds or its condition fails: only its own reply tells its
            // revision.
            if self.unanswered.is_none() {
                self.unanswered = Some(SentWrite::new(self.conditional_write()));
            }
            let SentWrite { request, first_sent_at } = self.unanswered.clone().expect("it was just set");

            let reply = self.client.fetch_unless(&request, is_cancelled)?;
            let revision = reply.head.header("etag").map(|tag| tag.trim_matches('"').to_owned());
            let is_written = reply.condition_held()?;
            self.unanswered = None;

            if is_written {
                self.revision = revision;
                self.since = first_sent_at;
                return Ok(());
            }
            if self.revision.is_none() {
                // Another client has the key. The next attempt is due when a renewal would be.
                self.since = first_sent_at;
                return Ok(());
            }

            // The key was overwritten or is gone. The next round writes it only if it is gone.
            self.revision = None;
        }
    }

    /// Deletes the key if it still has the revision that [`LockKey::keep`] wrote.
    pub(crate) fn delete_own(&mut self, timeout: Duration) -> Result<(), Failure> {
        self.client.retry_for(timeout);
        if self.unanswered.is_some() && self.client.is_in_doubt {
            self.write_own(&|| false)?;
        }

        let Some(revision) = &self.revision else { return Ok(()) };
        let request = Request::delete(&key_path(&self.key)).parameter("if_rev", revision);
        self.client.fetch(&request)?.condition_held()?;
        Ok(())
    }

    /// Takes the lock. Waits for it up to `wait`, or without a limit.
    pub(crate) fn take(&mut self, wait: Option<Duration>, signals: &Signals) -> Result<(), Failure> {
        let deadline = wait.map(|wait| BootTime::now() + wait);
        let mut should_warn = stderr().is_terminal();

        loop {
            signals.end_at_once(false);
            let mut is_held = self.try_take(signals)?;
            // After a slow reply, little of the TTL may be left.
            if is_held && self.until_renewal().is_zero() {
                is_held = self.confirm(signals)?;
            }
            if is_held {
                return Ok(());
            }

            // No lock is held, so a signal may end the process at once.
            signals.end_at_once(true);
            // A node has answered, so the endpoints are right, and an outage is only more time to wait.
            match deadline {
                Some(deadline) => self.client.retry_until(deadline + self.timeout),
                None => self.client.retry_forever(),
            }

            let is_overdue = deadline.is_some_and(BootTime::has_passed);
            if should_warn && !is_overdue {
                should_warn = false;
                let holder = self.holder();
                warn(&format!("{holder} has the lock \"{}\"; waiting for it", self.key));
            }
            self.wait_until_gone(deadline)?;
        }
    }

    /// Writes the key if it does not exist, and returns whether it did.
    pub(crate) fn try_take(&mut self, signals: &Signals) -> Result<bool, Failure> {
        let request = self.write_value().flag("if_absent");
        let is_written = self.acquire(&request, signals)?;
        if is_written {
            return Ok(true);
        }

        // The existing key may be from an earlier attempt whose idempotency key the cluster has forgotten.
        if self.client.is_in_doubt {
            return self.confirm(signals);
        }
        Ok(false)
    }

    /// Renews the key before the command starts. Returns whether it was held.
    fn confirm(&mut self, signals: &Signals) -> Result<bool, Failure> {
        self.acquire(&self.renewal(), signals)
    }

    /// Sends a conditional write of the key until a signal arrives, and returns whether it was applied. If
    /// the outcome is unknown, tries to delete the key so that it does not block other clients.
    fn acquire(&mut self, request: &Request, signals: &Signals) -> Result<bool, Failure> {
        let since = BootTime::now();
        let written = match self.send_until_signal(request, signals) {
            Ok(reply) => self.record_write(reply, since),
            Err(failure) => Err(failure),
        };

        if written.is_err() && self.client.is_in_doubt {
            self.withdraw(request);
        }
        written
    }

    fn send_until_signal(&mut self, request: &Request, signals: &Signals) -> Result<Reply, Failure> {
        loop {
            let result = self.client.fetch_unless(request, &|| signals.is_pending());
            // The client gives up when a repetition could be applied again. For this write, that does no
            // harm.
            let should_retry = result.is_err() && self.client.outlasts_outages() && !signals.is_pending();
            if !should_retry {
                return result;
            }
        }
    }

    /// Undoes a write whose outcome is unknown. If this fails, the key expires.
    fn withdraw(&mut self, request: &Request) {
        // A slow node may still hold the write, and apply it after the release. Once a repetition has a
        // reply, the cluster knows the idempotency key, and the late copy has no effect.
        self.client.retry_for(RELEASE_TIMEOUT);
        let is_answered = self.client.fetch(request).is_ok();

        let timeout = if is_answered { RELEASE_TIMEOUT } else { LAST_RELEASE_TIMEOUT };
        let _ = self.release(timeout);
    }

    /// Renews the lock. Returns whether it was still held.
    pub(crate) fn renew(&mut self, timeout: Duration) -> Result<bool, Failure> {
        let since = BootTime::now();
        self.client.retry_for(timeout);
        let reply = self.client.fetch(&self.renewal())?;
        self.record_write(reply, since)
    }

    fn renewal(&self) -> Request {
        let key = json(&self.key);
        let value = json(&self.value);
        let ttl = self.ttl.as_millis();
        self.while_held(&format!("{{\"put\":{key},\"value\":{value},\"ttl\":\"{ttl}ms\"}}"))
    }

    /// Releases the lock. Returns whether it was still held.
    pub(crate) fn release(&mut self, timeout: Duration) -> Result<bool, Failure> {
        let request = self.while_held(&format!("{{\"delete\":{}}}", json(&self.key)));
        self.client.retry_for(timeout);
        self.client.fetch(&request)?.condition_held()
    }

    /// Turns notices off, because the command now uses the terminal.
    pub(crate) fn disable_notices(&mut self) {
        self.client.notice.is_off = true;
    }

    /// Time until the next renewal is due.
    pub(crate) fn until_renewal(&self) -> Duration {
        (self.since + self.ttl / 3).time_left()
    }

    /// When the command must be asked to stop.
    pub(crate) fn give_up_at(&self) -> BootTime {
        self.since + self.ttl / 3 * 2
    }

    /// When the command must be killed, so that it is gone before the lock expires.
    pub(crate) fn kill_at(&self) -> BootTime {
        self.since + self.ttl / 6 * 5
    }

    /// A request that writes the value with its TTL.
    fn write_value(&self) -> Request {
        let request = Request::write("PUT", &key_path(&self.key), self.value.clone().into_bytes());
        request.parameter("ttl", in_millis(self.ttl))
    }

    /// Like [`LockKey::write_value`], but only over this client's own last write, or if the key does not
    /// exist.
    fn conditional_write(&self) -> Request {
        match &self.revision {
            Some(revision) => self.write_value().parameter("if_rev", revision),
            None => self.write_value().flag("if_absent"),
        }
    }

    /// A transaction that runs `operation` only while this lock is held. It compares the value, not the
    /// revision, because a renewal may have succeeded without a reply.
    fn while_held(&self, operation: &str) -> Request {
        let key = json(&self.key);
        let value = json(&self.value);
        let body = format!("{{\"if\":[{{\"key\":{key},\"value\":{value}}}],\"then\":[{operation}]}}");
        Request::write("POST", TXN_PATH, body.into_bytes())
    }

    /// Whether a conditional write succeeded. If so, the TTL now counts from `since`.
    fn record_write(&mut self, reply: Reply, since: BootTime) -> Result<bool, Failure> {
        let is_written = reply.condition_held()?;
        if is_written {
            self.since = since;
        }
        Ok(is_written)
    }

    /// Waits until the lock is free, or fails at the deadline.
    fn wait_until_gone(&mut self, deadline: Option<BootTime>) -> Result<(), Failure> {
        let request = Request::get(&key_path(&self.key)).flag("if_absent");
        let reply = self.client.wait(&request, 304, deadline)?;
        match reply.head.status {
            204 => Ok(()),
            304 => {
                let holder = self.holder();
                let advice = "try again later, or with a longer --wait";
                let reason = format!("{holder} has the lock \"{}\"; {advice}", self.key);
                Err(Failure { code: EXIT_BUSY, reason })
            }
            _ => Err(reply.into_failure()),
        }
    }

    /// The lock's current holder, for messages.
    fn holder(&mut self) -> String {
        let request = Request::get(&key_path(&self.key));
        match self.client.fetch(&request) {
            Ok(reply) if reply.head.status == 200 => {
                let name = String::from_utf8_lossy(&reply.body);
                let shortened: String = name.chars().take(HOLDER_CHARS_MAX).collect();
                format!("{shortened:?}")
            }
            _ => String::from("another client"),
        }
    }
}

fn json(text: &str) -> String {
    serde_json::to_string(text).expect("any text can be written as JSON")
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::cli::client::ClientOptions;

    /// Answers one request with 200, and returns when it arrived.
    fn answer_once(node: &TcpListener) -> BootTime {
        let (mut stream, _) = node.accept().expect("a client");
        let _ = stream.read(&mut [0; 4096]).expect("a request");
        let heard_at = BootTime::now();

        let reply = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(reply).expect("the client waits");
        heard_at
    }

    /// The cluster counts the TTL from the write, not from the arrival of the reply.
    #[test]
    fn a_late_reply_does_not_extend_the_lock() {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = vec![node.local_addr().expect("it listens").to_string()];
        let node = std::thread::spawn(move || [answer_once(&node), answer_once(&node)]);
        let access = ClientOptions { endpoint, access_file: None, timeout: 60 * RELEASE_TIMEOUT };
        let client = Client::new(&access).expect("an address with a port");
        let mut lock = LockKey::new(client, "k", Duration::from_secs(60));
        let signals = Signals::new().expect("a pair of sockets");

        assert_eq!(lock.try_take(&signals), Ok(true));
        let taken = lock.since;
        assert_eq!(lock.renew(60 * RELEASE_TIMEOUT), Ok(true));

        let heard_at = node.join().expect("it was asked twice");
        assert!(taken <= heard_at[0] && lock.since <= heard_at[1], "{taken:?} {lock:?} {heard_at:?}");
        assert!(lock.give_up_at() < lock.kill_at() && lock.kill_at() < lock.since + lock.ttl);
    }
}
