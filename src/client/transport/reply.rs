//! A complete reply from a node, and whether the request should be retried.

use serde::Deserialize;

use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::transport::connection::ReplyHead;

/// Longest plain-text error body that is shown to the user, in bytes.
const TEXT_BYTES_MAX: usize = 500;

/// Error codes for an unknown path, method or parameter. A node of the same version knows all that this
/// client sends.
const UNKNOWN: [&str; 3] = ["no-such-path", "method-not-allowed", "unknown-parameter"];
/// Error codes that another node, or the same one a moment earlier, may not have given.
const PASSING: [&str; 5] =
    ["is-needed", "upgrade-needed", "nodes-too-old", "authentication-off", "unknown-parameter"];
/// Error codes for something that the cluster does not have. The status alone may come from another server.
const MISSING: [&str; 3] = ["no-such-token", "no-such-node", "no-ttl"];
/// The status for a missing or unknown token.
pub(crate) const UNAUTHORIZED: u16 = 401;
/// The status for a condition that is false.
pub(crate) const CONDITION_FAILED: u16 = 412;
/// The status for a full disk, and for the limit of memory.
pub(crate) const FULL: u16 = 507;
const OTHER_VERSION: &str =
    "the node runs another version of Keva: update the nodes, or use the keva command of their version";

/// An HTTP response with its whole body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Reply {
    pub(crate) head: ReplyHead,
    pub(crate) body: Vec<u8>,
}

/// The body of an error (RFC 9457).
#[derive(Deserialize)]
struct ProblemJson {
    detail: Option<String>,
    code: Option<String>,
}

impl Reply {
    /// Whether the request succeeded.
    pub(crate) fn is_success(&self) -> bool {
        self.head.status < 300
    }

    /// The reply if it is successful, and otherwise its error.
    pub(crate) fn success(self) -> Result<Reply, Error> {
        if self.is_success() { Ok(self) } else { Err(self.into_error()) }
    }

    /// Parses the body as JSON.
    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Error::bad_reply(format!("cannot parse the reply ({error}); {OTHER_VERSION}")))
    }

    /// The error for a reply that the caller has no use for.
    pub(crate) fn into_error(self) -> Error {
        let refusal = match self.head.status {
            // Proxies have statuses of their own for a request that they have passed on, such as 524.
            ..400 | 506 | 508.. => return Error::bad_reply(self.reason()),
            // 414: the key is too long even for a URL.
            400 | 414 => Refusal::Invalid,
            UNAUTHORIZED => Refusal::Unauthorized,
            403 => Refusal::Forbidden,
            CONDITION_FAILED => Refusal::ConditionFailed,
            413 if self.has_code("value-too-large") => Refusal::ValueTooLarge,
            413 => Refusal::TooLarge,
            FULL => Refusal::Full,
            _ if self.has_code("version-gone") => Refusal::VersionGone,
            _ if self.has_code("line-full") => Refusal::LineFull,
            _ if MISSING.iter().any(|code| self.has_code(code)) => Refusal::Missing,
            _ => Refusal::Other,
        };
        Error::new(ErrorKind::Refused(refusal), self.reason())
    }

    /// Whether the node does not know the path, the method or a parameter.
    pub(crate) fn is_unknown_request(&self) -> bool {
        UNKNOWN.iter().any(|code| self.has_code(code))
    }

    /// Whether another attempt of the same write has the place in line now.
    pub(super) fn is_taken_over(&self) -> bool {
        self.has_code("taken-over")
    }

    /// Whether the node has no connection to spare. Its other connections work.
    pub(super) fn is_out_of_connections(&self) -> bool {
        self.has_code("too-many-connections")
    }

    /// Whether it says nothing against the node's health, even if it refuses the request.
    pub(super) fn shows_life(&self) -> bool {
        self.head.status < 500 || self.is_out_of_connections()
    }

    /// Whether the node cannot stream another listing. It still answers with pages.
    pub(crate) fn is_out_of_listings(&self) -> bool {
        self.has_code("too-many-listings")
    }

    /// Whether this is an error with that code.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.code().as_deref() == Some(code)
    }

    /// The error message for the user.
    pub(crate) fn reason(&self) -> String {
        if let Some(detail) = self.detail() {
            return detail;
        }

        let status = self.head.status;
        match self.plain_text() {
            Some(text) => format!("the node answers with status {status}: {text}"),
            None => format!("the node answers with status {status}"),
        }
    }

    /// The status and the error code, without the node's sentence about what was changed.
    pub(crate) fn short_reason(&self) -> String {
        let status = self.head.status;
        match self.code() {
            Some(code) => format!("status {status} ({})", code.escape_debug()),
            None => format!("status {status}"),
        }
    }

    fn code(&self) -> Option<String> {
        serde_json::from_slice::<ProblemJson>(&self.body).ok()?.code
    }

    fn has_passing_code(&self) -> bool {
        self.code().is_some_and(|code| PASSING.contains(&code.as_str()))
    }

    /// The `detail` field, which every error from Keva has.
    fn detail(&self) -> Option<String> {
        let problem: ProblemJson = serde_json::from_slice(&self.body).ok()?;
        // The server may not be a Keva node, so it must not send control characters to the terminal.
        let detail = problem.detail?.replace(char::is_control, " ");
        if let Some(code) = problem.code
            && UNKNOWN.contains(&code.as_str())
        {
            return Some(format!("{detail}; {OTHER_VERSION}"));
        }
        Some(detail)
    }

    /// The body, if it is one printable line. Other programs send such errors, and so does a node on its
    /// `keva_port`.
    fn plain_text(&self) -> Option<&str> {
        let content_type = self.head.header("content-type")?;
        if !content_type.starts_with("text/plain") {
            return None;
        }

        let text = str::from_utf8(&self.body).ok()?.trim();
        if text.is_empty() || text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
            return None;
        }
        Some(text)
    }

    /// Classifies the reply for the retry loop.
    pub(crate) fn retry_class(&self) -> RetryClass {
        match self.head.status {
            400 if self.detail().is_none() => RetryClass::NotHere,
            400 | 409 if self.has_passing_code() => RetryClass::NotNow,
            409 if self.is_taken_over() => RetryClass::NotDone,
            503 if self.is_out_of_listings() => RetryClass::NotNow,
            // A proxy may say this when its connection to the node breaks.
            503 if self.detail().is_none() && self.code().is_none() => RetryClass::Unknown,
            status => RetryClass::of(status),
        }
    }
}

/// What a reply means for the retry loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryClass {
    /// Every node would give this reply.
    Final,
    /// Final, unless another attempt may have taken effect: this refusal knows nothing about that one.
    NotNow,
    /// This node refused the request and will refuse it again. Another node may accept it.
    NotHere,
    /// The request had no effect. A retry may succeed.
    NotDone,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl RetryClass {
    /// What a status means, whatever the body says.
    #[must_use]
    pub fn of(status: u16) -> RetryClass {
        match status {
            408 | 429 | 503 => RetryClass::NotDone,
            500 | 502 | 504 => RetryClass::Unknown,
            // A full disk, a lower limit, a proxy, or another program or version on that port.
            401 | 403 | 404 | 405 | 413 | 421 | 501 | 505 | 507 => RetryClass::NotHere,
            _ => RetryClass::Final,
        }
    }
}
