//! Builds the requests that commands send.

use std::time::Duration;

use crate::cli::process::output::warn;
use crate::config::pattern_hint;
use crate::util::entropy::entropy;
use crate::util::percent::percent_encoded;

/// The path for listing, watching and deleting keys by prefix.
pub(crate) const KEYS_PATH: &str = "/v1/storage/keys";
/// The path for transactions.
pub(crate) const TXN_PATH: &str = "/v1/storage/txn";

/// A request that is safe to retry: it reads, has an idempotency key, or writes a key that no other client
/// writes.
#[derive(Clone, Debug, Default)]
#[must_use]
pub(crate) struct Request {
    pub(crate) method: &'static str,
    path: String,
    /// Each parameter is followed by `&`.
    query: String,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
    /// How long the node is asked to wait for a change. It extends the timeouts.
    pub(crate) wait: Duration,
}

impl Request {
    /// A read.
    pub(crate) fn get(path: &str) -> Request {
        Request::new("GET", path, Vec::new())
    }

    /// A delete that takes effect once.
    pub(crate) fn delete(path: &str) -> Request {
        Request::write("DELETE", path, Vec::new())
    }

    /// A write that takes effect once, however often it is sent.
    pub(crate) fn write(method: &'static str, path: &str, body: Vec<u8>) -> Request {
        Request::new(method, path, body).header("Idempotency-Key", random_name())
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

    /// Adds the `prefix` parameter, and warns if it looks like a pattern.
    pub(crate) fn prefix(self, prefix: Option<&String>) -> Request {
        let Some(prefix) = prefix else { return self };
        if let Some(hint) = pattern_hint(prefix) {
            warn(&hint);
        }
        self.parameter("prefix", prefix)
    }

    /// With `is_stale`, the node may reply without asking the other nodes.
    pub(crate) fn consistency(self, is_stale: bool) -> Request {
        if is_stale { self.parameter("consistency", "stale") } else { self }
    }

    /// The request target, with the timeout that the node is given.
    pub(crate) fn target(&self, timeout: Duration) -> String {
        format!("{}?{}timeout={}", self.path, self.query, in_millis(timeout))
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

/// A unique name: 128 random bits in hexadecimal.
pub(crate) fn random_name() -> String {
    format!("{:032x}", entropy())
}
