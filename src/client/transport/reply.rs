//! A complete reply, whether it is from Keva, and whether the request should be retried.
//!
//! Any web server says 200, and a proxy has statuses of its own. So a *foreign* reply, which does not show that Keva
//! has made it, is never a success, and never ends the search for a node.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::transport::connection::ReplyHead;

/// Longest plain-text error body that is shown to the user, in bytes.
const TEXT_BYTES_MAX: usize = 500;

/// Error codes for an unknown path, method or parameter. A node of the same version knows all that this
/// client sends.
const UNKNOWN: [&str; 3] = ["no-such-path", "method-not-allowed", "unknown-parameter"];
/// Error codes of refusals that another node, or the same node at another time, might not give. So such a refusal of a
/// retry does not prove that an earlier attempt, whose reply was lost, has failed too.
const PASSING: [&str; 5] =
    ["is-needed", "upgrade-needed", "nodes-too-old", "authentication-off", "unknown-parameter"];
/// Error codes for a token, node or TTL that does not exist. The code is checked because the HTTP status alone may come
/// from a server that is not Keva.
const MISSING: [&str; 3] = ["no-such-token", "no-such-node", "no-ttl"];
/// The lowest status of an error.
const BAD_REQUEST: u16 = 400;
/// The status for a missing or unknown token.
pub(crate) const UNAUTHORIZED: u16 = 401;
/// The status for a condition that is false.
const CONDITION_FAILED: u16 = 412;
/// The status for a full disk, and for the limit of memory.
pub(crate) const FULL: u16 = 507;
/// A wrapper does not hand its token to its command, which may be any program.
const NESTED_COMMAND: &str =
    "a keva that another keva runs needs that option too, or the variable KEVA_ACCESS_FILE";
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
    /// A field whose presence identifies the error as Keva's. Other servers send `detail` and `code` too, but not this
    /// field.
    applied: Option<IgnoredAny>,
}

impl Reply {
    /// Whether the request succeeded.
    pub(crate) fn is_success(&self) -> bool {
        self.head.status < 300 && !self.is_foreign()
    }

    /// Whether nothing shows that this reply comes from Keva. Any web server says `200`, so a success needs a `Keva-*`
    /// header. An error is also recognized by its body, because a `401` has no such header.
    pub(super) fn is_foreign(&self) -> bool {
        !self.head.has_keva_header() && !self.is_problem()
    }

    fn is_problem(&self) -> bool {
        let Some(problem) = self.problem() else { return false };
        problem.code.is_some() && problem.detail.is_some() && problem.applied.is_some()
    }

    /// The body of an error, if it is JSON. The body of a success is a user's data, and may be long.
    fn problem(&self) -> Option<ProblemJson> {
        if self.head.status < BAD_REQUEST {
            return None;
        }
        serde_json::from_slice(&self.body).ok()
    }

    /// Whether the write's condition was false. A `412` counts only if it comes from Keva.
    pub(super) fn is_condition_failed(&self) -> bool {
        self.head.status == CONDITION_FAILED && !self.is_foreign()
    }

    /// Whether the node has refused because it is not in the client's cluster.
    pub(super) fn is_other_cluster(&self) -> bool {
        self.head.status == 421 && self.has_code("other-cluster")
    }

    /// Whether this reply comes from a proxy or another server, and means only that no Keva node was reached. False if
    /// a proxy has refused the token or the request itself, because that is not an outage.
    pub(super) fn finds_no_node(&self) -> bool {
        self.is_foreign() && self.refusal() == Refusal::Other
    }

    /// Whether a server that is not Keva has refused the request as malformed. That server may be unrelated to the
    /// cluster, so a real node may still accept the request.
    pub(super) fn is_foreign_bad_request(&self) -> bool {
        self.is_foreign() && self.refusal() == Refusal::Invalid
    }

    /// Whether the reply comes from an unrelated web server, rather than from Keva or from a proxy that failed to reach
    /// a node.
    pub(super) fn is_from_web_server(&self) -> bool {
        self.finds_no_node() && (self.head.status < 500 || self.head.status == 501)
    }

    /// The reply if it is successful, and otherwise its error.
    pub(crate) fn success(self) -> Result<Reply, Error> {
        if self.is_success() { Ok(self) } else { Err(self.into_error()) }
    }

    /// Parses the body as JSON.
    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        let unparsed = |error: &dyn Display| {
            Error::bad_reply(format!("cannot parse the reply ({error}); {OTHER_VERSION}"))
        };
        // The parser would check each string by itself.
        let text = simdutf8::basic::from_utf8(&self.body).map_err(|error| unparsed(&error))?;
        serde_json::from_str(text).map_err(|error| unparsed(&error))
    }

    /// The node's wall-clock time from the `Date` header, in whole seconds since 1970.
    pub(crate) fn date(&self) -> Result<Duration, Error> {
        let date = self.head.header("date").unwrap_or_default();
        let time = httpdate::parse_http_date(date).map_err(Error::bad_reply)?;
        time.duration_since(UNIX_EPOCH).map_err(Error::bad_reply)
    }

    /// Converts a failed or unexpected reply into an error.
    pub(crate) fn into_error(self) -> Error {
        let kind = match self.head.status {
            ..400 | 506 | 508.. => ErrorKind::BadReply,
            _ if self.finds_no_node() => ErrorKind::NotApplied,
            _ if self.has_code("upgrade-needed") => ErrorKind::NeedsUpgrade,
            _ => ErrorKind::Refused(self.refusal()),
        };
        Error::new(kind, self.reason())
    }

    fn refusal(&self) -> Refusal {
        match self.head.status {
            // 414: the key is too long even for a URL.
            400 | 414 => Refusal::Invalid,
            UNAUTHORIZED => Refusal::Unauthorized,
            403 => Refusal::Forbidden,
            _ if self.is_condition_failed() => Refusal::ConditionFailed,
            413 if self.has_code("value-too-large") => Refusal::ValueTooLarge,
            413 => Refusal::TooLarge,
            FULL => Refusal::Full,
            _ if self.is_other_cluster() => Refusal::OtherCluster,
            _ if self.has_code("version-gone") => Refusal::VersionGone,
            _ if self.has_code("line-full") => Refusal::QueueFull,
            _ if MISSING.iter().any(|code| self.has_code(code)) => Refusal::Missing,
            _ => Refusal::Other,
        }
    }

    /// Whether the node does not know the path, the method or a parameter.
    fn is_unknown_request(&self) -> bool {
        UNKNOWN.iter().any(|code| self.has_code(code))
    }

    /// Whether another attempt of the same write has taken over this attempt's place in the queue.
    pub(super) fn is_taken_over(&self) -> bool {
        self.has_code("taken-over")
    }

    /// Whether an earlier attempt has taken effect, and the cluster no longer stores its outcome.
    pub(super) fn is_answer_gone(&self) -> bool {
        self.head.status == 504 && self.has_code("answer-gone")
    }

    /// Whether the node has no connection to spare. Its other connections work.
    pub(super) fn is_out_of_connections(&self) -> bool {
        self.has_code("too-many-connections")
    }

    /// Whether the reply comes from a node that seems healthy, even if it refuses the request.
    pub(super) fn shows_life(&self) -> bool {
        (self.head.status < 500 || self.is_out_of_connections()) && !self.is_foreign()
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
        if let Some(detail) = self.detail()
            && !self.is_from_web_server()
        {
            return detail;
        }

        let status = self.head.status;
        match self.plain_text() {
            Some(text) => format!("the node answers with status {status}: {text}"),
            None if self.is_from_web_server() => format!(
                "the server answers with status {status}, but is not Keva; check the address, and that a proxy \
                 there passes on this path and the Keva- headers"
            ),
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

    /// Keva's error code in the body. `None` for a reply from another server, even if its code looks like Keva's.
    fn code(&self) -> Option<String> {
        if self.is_foreign() {
            return None;
        }
        self.problem()?.code
    }

    fn has_passing_code(&self) -> bool {
        self.code().is_some_and(|code| PASSING.contains(&code.as_str()))
    }

    /// The `detail` field, which every error from Keva has.
    fn detail(&self) -> Option<String> {
        let problem: ProblemJson = serde_json::from_slice(&self.body).ok()?;
        // The server may not be a Keva node, so it must not send control characters to the terminal.
        let detail = problem.detail?.replace(char::is_control, " ");
        if self.is_unknown_request() {
            return Some(format!("{detail}; {OTHER_VERSION}"));
        }
        if self.has_code("token-needed") || self.has_code("https-needed") {
            return Some(format!("{detail}; {NESTED_COMMAND}"));
        }
        Some(detail)
    }

    /// The body of an error, if it is one printable line. Other programs send such errors, and so does a node on its
    /// `keva_port`.
    fn plain_text(&self) -> Option<&str> {
        let content_type = self.head.header("content-type")?;
        if self.head.status < BAD_REQUEST || !content_type.starts_with("text/plain") {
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
        let status = self.head.status;
        if self.is_foreign() {
            return RetryClass::of_foreign(status);
        }
        match status {
            400 | 409 if self.has_passing_code() => RetryClass::NotNow,
            FULL if self.has_code("over-quota") => RetryClass::NotNow,
            409 if self.is_taken_over() => RetryClass::NotDone,
            503 if self.is_out_of_listings() => RetryClass::NotNow,
            _ => RetryClass::of(status),
        }
    }
}

/// What a reply means for the retry loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryClass {
    /// Every node would give this reply.
    Final,
    /// A refusal that another node, or the same node at another time, might not give. It ends the request, unless
    /// another attempt may have been applied: the refusal does not tell what became of that attempt.
    NotNow,
    /// This node refused the request and will refuse it again. Another node may accept it.
    NotHere,
    /// The request had no effect. A retry may succeed.
    NotDone,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl RetryClass {
    /// Classifies a reply by its HTTP status alone.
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

    fn of_foreign(status: u16) -> RetryClass {
        match (status, RetryClass::of(status)) {
            (400..500, RetryClass::Final) => RetryClass::NotHere,
            // A proxy may have passed the request on. It says 503 or 524 when it loses the node after that.
            (_, RetryClass::Final) | (503, _) => RetryClass::Unknown,
            (_, class) => class,
        }
    }
}
