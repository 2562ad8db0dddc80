//! A lock: a key with a time to live (TTL) that is written only if it does not exist.
//!
//! ```text
//! request sent           renew                 give up         lock expires
//!  |-- TTL / 3 ----------|-- TTL / 3 ----------|-- TTL / 3 ----|
//! ```
//!
//! The client counts from just before it sends the request, on a clock that keeps running during suspend. The
//! cluster starts counting later, so the lock lasts at least as long as the client assumes.

use std::time::Duration;

use crate::cli::client::Client;
use crate::cli::client::line::Waiter;
use crate::cli::client::reply::{CONDITION_FAILED, FULL, Reply};
use crate::cli::client::request::{Request, TXN_PATH, in_millis, key_path, random_name};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::signals::Signals;
use crate::config::host_name;

/// Timeout for deleting the key after a signal or a failure, while the user waits.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for deleting the key when the nodes have just been silent for [`RELEASE_TIMEOUT`].
const LAST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The key of `keva lock` or `keva once`.
#[derive(Debug)]
pub(crate) struct LockKey {
    pub(super) client: Client,
    pub(crate) key: String,
    pub(crate) value: String,
    /// The number of holders, if the key is one of several slots.
    pub(super) slots: Option<u32>,
    ttl: Duration,
    /// The time just before the last successful write or renewal was first sent.
    since: BootTime,
    /// The revision of this client's last write.
    pub(super) revision: u64,
}

/// How a wait in line has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    Granted,
    NotGranted,
    /// The cluster has no lines, or no space in them.
    NoLine,
}

/// A unique lock value that identifies this process: host, process ID and a random part.
fn holder_name() -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-._".contains(character);
    let host = host_name().replace(|character| !is_plain(character), "-");
    format!("{host}:{}:{}", std::process::id(), random_name())
}

/// Whether [`holder_name`] can have made this value.
pub(crate) fn is_holder_name(value: &str) -> bool {
    let parts: Vec<&str> = value.splitn(3, ':').collect();
    let [host, process, random] = parts[..] else { return false };
    let is_random_name = random.len() == 32 && random.bytes().all(|byte| byte.is_ascii_hexdigit());
    !host.contains('/') && process.parse::<u32>().is_ok() && is_random_name
}

impl LockKey {
    /// Does not contact the cluster.
    pub(crate) fn new(client: Client, key: &str, ttl: Duration) -> LockKey {
        let key = key.to_owned();
        LockKey { client, key, value: holder_name(), slots: None, ttl, since: BootTime::now(), revision: 0 }
    }

    /// Makes this one of `slots` keys below the name of the lock.
    pub(super) fn use_slots(&mut self, slots: u32) -> Result<(), Failure> {
        if self.key.is_empty() {
            return Err(Failure::usage("the key is empty"));
        }

        let name = self.key.strip_suffix('/').unwrap_or(&self.key);
        self.key = format!("{name}/{}", self.value);
        self.slots = Some(slots);
        Ok(())
    }

    /// Waits in line until the deadline or a signal. `on_place` learns the place from time to time.
    pub(super) fn wait_in_line(
        &mut self,
        deadline: Option<BootTime>,
        signals: &Signals,
        on_place: &mut dyn FnMut(usize),
    ) -> Result<Turn, Failure> {
        let write = self.write_if_free();
        let since = BootTime::now();
        let waiter = Waiter { write: &write, key: &self.key, deadline };
        let mut result = self.client.wait_in_line(&waiter, &|| signals.is_pending(), on_place);
        // After a long outage, this client may have the key although the cluster has forgotten the write.
        // Then it must not wait behind itself.
        if result.is_err() && self.should_retry(signals) {
            result = self.send_until_signal(&write, signals);
        }

        if result.is_err() {
            // The user waits for the exit, and the cluster drops a waiter whose connection has ended. So the
            // withdrawal does not wait for a node to return.
            self.client.is_single_round = true;
            signals.end_at_second();
        }

        if self.slots.is_none() && result.as_ref().is_ok_and(has_no_line) {
            return Ok(Turn::NoLine);
        }
        let is_taken = self.conclude(&write, since, result, signals)?;
        Ok(if is_taken { Turn::Granted } else { Turn::NotGranted })
    }

    /// Writes the key if it does not exist, and returns whether it did.
    pub(crate) fn try_take(&mut self, signals: &Signals) -> Result<bool, Failure> {
        let write = self.write_if_free();
        let since = BootTime::now();
        let result = self.send_until_signal(&write, signals);
        self.conclude(&write, since, result, signals)
    }

    /// Returns whether this client has the key after the `result` of `write`. If the outcome is unknown,
    /// tries to delete the key so that it does not block other clients.
    fn conclude(
        &mut self,
        write: &Request,
        since: BootTime,
        result: Result<Reply, Failure>,
        signals: &Signals,
    ) -> Result<bool, Failure> {
        let written = result.and_then(|reply| self.record_write(reply, since));
        if !self.client.is_in_doubt {
            return written;
        }

        match written {
            Ok(true) => Ok(true),
            // The existing key may be from an earlier attempt whose idempotency key the cluster has
            // forgotten.
            Ok(false) => {
                let rewritten = self.rewrite(&mut |lock, request| lock.send_until_signal(request, signals));
                self.client.is_in_doubt = false;
                self.release_if_failed(rewritten)
            }
            Err(failure) => {
                self.withdraw(write);
                Err(failure)
            }
        }
    }

    /// Renews the key before the command starts. Returns whether it was held.
    pub(super) fn confirm(&mut self, signals: &Signals) -> Result<bool, Failure> {
        let renewed = self.renew_with(&mut |lock, request| lock.send_until_signal(request, signals));
        self.release_if_failed(renewed)
    }

    fn release_if_failed(&mut self, result: Result<bool, Failure>) -> Result<bool, Failure> {
        if result.is_err() {
            // If this fails too, the key expires.
            let _ = self.release(RELEASE_TIMEOUT);
        }
        result
    }

    fn send_until_signal(&mut self, request: &Request, signals: &Signals) -> Result<Reply, Failure> {
        loop {
            let result = self.client.fetch_unless(request, &|| signals.is_pending());
            if result.is_ok() || !self.should_retry(signals) {
                return result;
            }
        }
    }

    /// Whether to send a failed request again. The client stops repeating a write after five minutes, because
    /// it might then be applied twice. A lock's write has a condition that makes this harmless.
    fn should_retry(&self, signals: &Signals) -> bool {
        self.client.outlasts_outages() && !signals.is_pending()
    }

    /// Undoes a write whose outcome is unknown, and gives up its place in line. If this fails, the key
    /// expires.
    fn withdraw(&mut self, write: &Request) {
        // A slow node may still hold the write, and apply it after the release. Once a repetition has a
        // reply, the cluster knows the idempotency key, and the late copy has no effect.
        self.client.retry_for(RELEASE_TIMEOUT);
        let is_answered = self.client.fetch(write).is_ok();

        let timeout = if is_answered { RELEASE_TIMEOUT } else { LAST_RELEASE_TIMEOUT };
        let _ = self.release(timeout);
    }

    /// Renews the lock. Returns whether it was still held.
    pub(crate) fn renew(&mut self, timeout: Duration) -> Result<bool, Failure> {
        let deadline = BootTime::now() + timeout;
        self.renew_with(&mut |lock, request| {
            lock.client.retry_for(deadline.time_left());
            lock.client.fetch(request)
        })
    }

    fn renew_with(&mut self, send: &mut SendRequest<'_>) -> Result<bool, Failure> {
        let since = BootTime::now();
        let renewal = Request::renew(&key_path(&self.key), self.ttl).parameter("if_rev", self.revision);
        let reply = send(self, &renewal)?;
        if reply.is_success() {
            self.since = since;
            return Ok(true);
        }

        // Another revision does not prove that the lock is lost: the command may have written the same value,
        // or a write of this client may have succeeded without a reply.
        if reply.head.status == CONDITION_FAILED || reply.needs_upgrade() {
            return self.rewrite(send);
        }
        Err(reply.into_failure())
    }

    /// Writes the key again if it still has this client's value. Every release of Keva can do that.
    fn rewrite(&mut self, send: &mut SendRequest<'_>) -> Result<bool, Failure> {
        let key = json(&self.key);
        let value = json(&self.value);
        let ttl = self.ttl.as_millis();
        let request = self.while_held(&format!("{{\"put\":{key},\"value\":{value},\"ttl\":\"{ttl}ms\"}}"));

        let since = BootTime::now();
        let reply = send(self, &request)?;
        self.record_write(reply, since)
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

    /// A request that writes the value with its TTL, if the lock or a slot is free.
    fn write_if_free(&self) -> Request {
        let request = Request::write("PUT", &key_path(&self.key), self.value.clone().into_bytes());
        let request = request.parameter("ttl", in_millis(self.ttl));
        match self.slots {
            Some(slots) => request.parameter("slots", slots),
            None => request.flag("if_absent"),
        }
    }

    /// A transaction that runs `operation` only while this lock is held. It compares the value, not the
    /// revision, because a write may have succeeded without a reply.
    fn while_held(&self, operation: &str) -> Request {
        let key = json(&self.key);
        let value = json(&self.value);
        let body = format!("{{\"if\":[{{\"key\":{key},\"value\":{value}}}],\"then\":[{operation}]}}");
        Request::write("POST", TXN_PATH, body.into_bytes())
    }

    /// Whether a conditional write succeeded. If so, the TTL now counts from `since`.
    fn record_write(&mut self, reply: Reply, since: BootTime) -> Result<bool, Failure> {
        if reply.head.status == CONDITION_FAILED {
            return Ok(false);
        }
        if !reply.is_success() {
            return Err(reply.into_upgrade_failure());
        }

        self.since = since;
        // The reply to a transaction has no `ETag`.
        self.revision = reply.head.etag().or(reply.head.number("keva-revision")).unwrap_or_default();
        Ok(true)
    }
}

/// Sends a request, with the retries that suit the caller.
type SendRequest<'a> = dyn FnMut(&mut LockKey, &Request) -> Result<Reply, Failure> + 'a;

/// Whether a write could not join a line, but may succeed without one.
fn has_no_line(reply: &Reply) -> bool {
    reply.needs_upgrade() || reply.has_code("line-full") || reply.head.status == FULL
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
