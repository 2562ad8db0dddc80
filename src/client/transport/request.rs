//! Builds the requests that the client sends.

use std::time::Duration;

use crate::client::host::{BootTime, Host};
use crate::common::limits::{IDEMPOTENCY_MS_MIN, WAIT_MS_MAX};
use crate::common::secrets::Token;
use crate::common::util::percent::percent_encoded;

/// The path for listing, watching and deleting keys by prefix.
pub(crate) const KEYS_PATH: &str = "/v1/storage/keys";
/// The path for transactions.
pub(crate) const TXN_PATH: &str = "/v1/storage/txn";
/// A write with an unknown outcome is not retried after this time, because the cluster may have forgotten its
/// idempotency key.
pub(super) const RETRY_WINDOW: Duration = Duration::from_millis(IDEMPOTENCY_MS_MIN / 2);
/// The shortest wait of a long poll, because nodes refuse a wait of zero.
pub(super) const WAIT_MIN: Duration = Duration::from_millis(1);
const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// A request that is safe to retry: it reads, renews, has an idempotency key, or writes a key that no other
/// client writes.
#[derive(Clone, Debug, Default)]
#[must_use]
pub(crate) struct Request {
    pub(crate) method: &'static str,
    path: String,
    /// The query string. Each parameter is followed by `&`.
    query: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
    /// How long the node is asked to wait for a change. It extends the timeouts.
    pub(crate) wait: Duration,
    /// If set, asks the node to remove this write from a lock's queue when the client sends no heartbeat for this long.
    pub(crate) silence_max: Option<Duration>,
    /// The request is sent without the client's token.
    pub(crate) is_anonymous: bool,
    is_renewal: bool,
    needs_idempotency_key: bool,
    is_harmless_twice: bool,
    /// The caller only needs to know that the write has taken effect.
    pub(super) is_answer_optional: bool,
}

/// A request with its idempotency key. However often it is sent, it takes effect once.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(super) request: Request,
    /// When the request was prepared. No node can have seen it earlier.
    pub(crate) created_at: BootTime,
    /// The end of the [`RETRY_WINDOW`], in which a retry is safe. It is set once a call ends without knowing whether
    /// one of its attempts was applied. A later refusal does not clear it, with one exception: a queued write is sent
    /// again without `wait`, and its condition fails within the window.
    pub(super) window_end: Option<BootTime>,
    /// Whether the write was applied, but the cluster no longer stores its outcome, so that no retry can fetch it.
    pub(crate) is_answer_gone: bool,
    /// The access token that the last attempt was sent with.
    token: Option<Token>,
}

impl Prepared {
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.window_end.is_some()
    }

    /// Whether the cluster may have applied the write, and may forget its idempotency key before a retry arrives.
    pub(crate) fn may_be_forgotten(&self, now: BootTime) -> bool {
        self.window_end.is_some_and(|end| end <= now)
    }

    /// Handles the reply that the write was applied, but its outcome is no longer stored. The cluster rejects every
    /// further attempt with this idempotency key. So the retries end, or continue with a new key if the write is
    /// harmless to apply twice.
    pub(super) fn on_answer_gone(&mut self, host: &dyn Host) {
        if self.request.is_harmless_twice {
            self.request.headers.retain(|(name, _)| *name != IDEMPOTENCY_KEY);
            self.request.headers.push((IDEMPOTENCY_KEY, host.random_name()));
        } else {
            self.is_answer_gone = true;
            self.window_end = Some(host.now());
        }
    }

    /// Records the access token for the next attempt. The cluster stores idempotency keys per token name, so it may not
    /// recognize a retry with another token. A new token therefore ends the retries of a write that must apply once and
    /// has an unknown outcome.
    pub(super) fn use_token(&mut self, token: Option<&Token>, is_in_doubt: bool, now: BootTime) {
        if self.token.as_ref() == token {
            return;
        }
        let must_apply_once = self.request.needs_idempotency_key && !self.request.is_harmless_twice;
        if must_apply_once && (is_in_doubt || self.is_in_doubt()) {
            self.window_end = Some(now);
        }
        self.token = token.cloned();
    }

    /// The time from which the request must not be sent again, because it might be applied twice.
    pub(crate) fn expires_at(&self) -> BootTime {
        match self.window_end {
            Some(end) if !self.request.is_harmless_twice => end,
            _ => BootTime::NEVER,
        }
    }
}

impl Request {
    pub(crate) fn get(path: &str) -> Request {
        Request::new("GET", path, Vec::new())
    }

    /// A delete that takes effect once.
    pub(crate) fn delete(path: &str) -> Request {
        Request::write("DELETE", path, Vec::new())
    }

    /// A write that takes effect once, however many attempts it needs.
    pub(crate) fn write(method: &'static str, path: &str, body: Vec<u8>) -> Request {
        Request { needs_idempotency_key: true, ..Request::new(method, path, body) }
    }

    /// Marks the write as harmless to apply twice. The caller may then send it again later, even if the cluster may
    /// have forgotten its idempotency key.
    pub(crate) fn harmless_twice(self) -> Request {
        Request { is_harmless_twice: true, ..self }
    }

    /// Makes this request a heartbeat for the queued write `waiting`: it tells the node that the client is still alive.
    pub(super) fn heartbeat_of(self, waiting: &Request) -> Request {
        self.maybe_header("Keva-Waiter", waiting.waiter_name())
    }

    /// The name by which heartbeats refer to this queued write: its idempotency key. `None` if it promises no
    /// heartbeats.
    pub(super) fn waiter_name(&self) -> Option<&str> {
        self.silence_max?;
        self.headers.iter().find(|(name, _)| *name == IDEMPOTENCY_KEY).map(|(_, key)| key.as_str())
    }

    /// Gives a write its idempotency key.
    pub(crate) fn prepare(mut self, host: &dyn Host) -> Prepared {
        if self.needs_idempotency_key {
            self.headers.push((IDEMPOTENCY_KEY, host.random_name()));
        }
        Prepared {
            request: self,
            created_at: host.now(),
            window_end: None,
            is_answer_gone: false,
            token: None,
        }
    }

    /// Renews a key, or the keys with a prefix, for `ttl`.
    pub(crate) fn renew(path: &str, ttl: Duration) -> Request {
        let request = Request { is_renewal: true, ..Request::new("POST", path, Vec::new()) };
        request.flag("renew").parameter("ttl", in_millis(ttl)).heartbeat()
    }

    /// Marks a request that is repeated so often that its connection never seems idle. The mark allows a node at its
    /// connection limit to close that connection between two requests, as it would close an idle one.
    pub(crate) fn heartbeat(self) -> Request {
        self.header("Keva-Heartbeat", "?1")
    }

    /// A request without an idempotency key. It may be applied twice or late, so a write must not touch keys
    /// that other clients write.
    pub(crate) fn new(method: &'static str, path: &str, body: Vec<u8>) -> Request {
        Request { method, path: path.to_owned(), body, ..Request::default() }
    }

    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Request {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn maybe_header(self, name: &'static str, value: Option<impl Into<String>>) -> Request {
        match value {
            Some(value) => self.header(name, value),
            None => self,
        }
    }

    /// Adds a query parameter that has no value.
    pub(crate) fn flag(mut self, name: &str) -> Request {
        self.query.push_str(name);
        self.query.push('&');
        self
    }

    pub(crate) fn flag_if(self, name: &str, is_set: bool) -> Request {
        if is_set { self.flag(name) } else { self }
    }

    /// Adds a query parameter.
    pub(crate) fn parameter(self, name: &str, value: impl ToString) -> Request {
        let text = value.to_string();
        self.flag(&format!("{name}={}", percent_encoded(&text)))
    }

    /// Adds a query parameter if `value` is set.
    pub(crate) fn maybe_parameter(self, name: &str, value: Option<impl ToString>) -> Request {
        match value {
            Some(value) => self.parameter(name, value),
            None => self,
        }
    }

    /// Allows a stale read if `is_stale` is set: the node may then reply without asking the other nodes.
    pub(crate) fn consistency(self, is_stale: bool) -> Request {
        if is_stale { self.parameter("consistency", "stale") } else { self }
    }

    /// The path and query for the HTTP request line, with `timeout` as the node's time limit.
    pub(crate) fn target(&self, timeout: Duration) -> String {
        self.target_with_wait(timeout, Duration::ZERO)
    }

    /// Like [`Request::target`], but also asks the node to wait up to `left`, in a lock's queue or for a change.
    pub(super) fn target_with_wait(&self, timeout: Duration, left: Duration) -> String {
        let mut target = format!("{}?{}", self.path, self.query);
        if !left.is_zero() {
            // Rounded up, so that the node does not end the wait early.
            let millis = left.as_micros().div_ceil(1000).min(WAIT_MS_MAX.into());
            target += &format!("wait={millis}ms&");
        }
        format!("{target}timeout={}", in_millis(timeout))
    }

    /// Whether this is a write, whose outcome is unknown if a reply is lost. A renewal does not count: it changes no
    /// value, and the reply to any retry tells the client all it needs.
    pub(super) fn is_write(&self) -> bool {
        self.method != "GET" && !self.is_renewal
    }
}

/// Formats a duration for a query parameter.
pub(crate) fn in_millis(time: Duration) -> String {
    format!("{}ms", time.as_millis())
}

/// The URL path of a key.
pub(crate) fn key_path(key: &str) -> String {
    format!("/v1/storage/key/{}", percent_encoded(key))
}
