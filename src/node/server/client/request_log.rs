//! Counts each request for its token, and logs the requests that were refused or slow. At the level `debug`, it logs all.
//!
//! A line has the method, the path, the token's name and the client's address. It never has a body, a query, a header or
//! the `detail` of an error, because each of them can hold a value or a secret.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use arrayvec::ArrayString;

use crate::common::token_usage::TokenKind;
use crate::common::util::time::Millis;
use crate::node::api::auth::usage::{CountedConnection, TokenUsage};
use crate::node::api::failure::OVER_QUOTA;
use crate::node::api::request::target::Target;
use crate::node::api::responder::Answer;
use crate::node::http::head::RequestHead;
use crate::node::http::status::Status;
use crate::node::server::client::denied::Attempt;

/// A request that takes this long is logged, unless it has asked to wait.
pub const SLOW_REQUEST: Duration = Duration::from_secs(1);
/// The bytes of a method that are kept for the log.
const METHOD_BYTES_MAX: usize = 8;
/// The bytes of a request target that are kept for the log. They are stored inline, so that a request needs no
/// allocation of its own.
const TARGET_BYTES_MAX: usize = 112;

/// The client of one connection.
#[derive(Debug, Default)]
pub(super) struct RequestSource {
    /// The client's IP address.
    pub(super) address: Option<Rc<str>>,
    /// The connection counts for the token of its latest request. A proxy may send several tokens on one connection.
    counted: Option<CountedConnection>,
    /// The request whose head was read last, until the outbox takes it. This is a vector of at most one element, so
    /// that all requests share one allocation, and a stream keeps none.
    label: Vec<RequestLabel>,
}

impl RequestSource {
    /// Counts a request whose head has arrived at `now`, the time since the process started. A head that is read
    /// again counts only if its token was unknown before.
    pub(super) fn begin_request(
        &mut self,
        now: Duration,
        head: &RequestHead<'_, '_>,
        usage: &Rc<TokenUsage>,
        attempt: Attempt,
    ) {
        let is_counted = self.usage().is_some_and(|counted| Rc::ptr_eq(counted, usage));
        if attempt == Attempt::First || !is_counted {
            usage.count_request(now, self.address.as_ref());
        }
        if !is_counted {
            self.counted = Some(CountedConnection::new(usage));
        }
        self.label.reserve_exact(1);
        self.label.push(RequestLabel {
            usage: Rc::clone(usage),
            address: self.address.clone(),
            method: truncated(head.method),
            target: truncated(head.target),
            is_truncated: head.target.len() > TARGET_BYTES_MAX,
        });
    }

    /// Takes the label of the current request. `None` if its head is malformed.
    pub(super) fn take_label(&mut self) -> Option<RequestLabel> {
        self.label.pop()
    }

    /// Puts back the label of a request that the outbox will take again.
    pub(super) fn return_label(&mut self, label: Option<RequestLabel>) {
        self.label.extend(label);
    }

    /// Frees the space for a label, unless it holds one.
    pub(super) fn release(&mut self) {
        self.label.shrink_to_fit();
    }

    /// The counters for the token of the latest request.
    pub(super) fn usage(&self) -> Option<&Rc<TokenUsage>> {
        self.counted.as_ref().map(CountedConnection::usage)
    }
}

/// The longest start of `text` that fits into `BYTES`.
fn truncated<const BYTES: usize>(text: &str) -> ArrayString<BYTES> {
    let mut start = ArrayString::new();
    start.push_str(&text[..text.floor_char_boundary(BYTES)]);
    start
}

/// What a log line says about a request.
#[derive(Debug)]
pub(super) struct RequestLabel {
    usage: Rc<TokenUsage>,
    address: Option<Rc<str>>,
    method: ArrayString<METHOD_BYTES_MAX>,
    /// The start of the request target. Its query is removed only when a line is written.
    target: ArrayString<TARGET_BYTES_MAX>,
    is_truncated: bool,
}

/// How long a request has taken.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// The time since the process started.
    pub(super) now: Duration,
    pub(super) duration: Duration,
    /// The client has asked to wait, so the request is never slow.
    pub(super) may_wait: bool,
}

impl Timing {
    fn now_ms(self) -> Millis {
        Millis(self.now.as_millis() as u64)
    }
}

/// How a request has ended.
#[derive(Clone, Copy)]
pub(super) enum RequestEnd {
    Response(Status),
    /// An error, with its code.
    Problem(Status, &'static str),
    /// The connection was closed before the response.
    Closed,
}

impl RequestEnd {
    /// The end that this answer gives to its request.
    pub(super) fn of(answer: &Answer) -> RequestEnd {
        match answer {
            Ok(response) => RequestEnd::Response(response.status),
            Err(problem) => RequestEnd::Problem(problem.status, problem.code),
        }
    }
}

/// Counts and logs the end of a request. `label` is `None` if its head is malformed.
pub(super) fn record(label: Option<&RequestLabel>, end: RequestEnd, timing: Timing) {
    let Some(label) = label else {
        log::debug!("a request without a valid head: {end}");
        return;
    };
    log::debug!("{label}: {end} after {} ms", timing.duration.as_millis());

    if let RequestEnd::Problem(status, _) = end
        && matches!(status.code, 401 | 403)
    {
        label.usage.count_refusal(label.address.as_ref());
        // Other responses with 401 name no token: `ClientContext::warn_of_token` logs those that had one.
        let is_logged = status == Status::FORBIDDEN || label.usage.kind() == TokenKind::Revoked;
        if is_logged && label.usage.refusal_lines.borrow_mut().permits(timing.now_ms()) {
            log::warn!("refused {label}: {end}");
        }
    }
    if matches!(end, RequestEnd::Problem(_, OVER_QUOTA))
        && label.usage.refusal_lines.borrow_mut().permits(timing.now_ms())
    {
        log::warn!("refused {label}: {end}");
    }

    let is_slow = timing.duration >= SLOW_REQUEST && !timing.may_wait;
    if is_slow && label.usage.slow_lines.borrow_mut().permits(timing.now_ms()) {
        log::info!("slow request: {label}: {end} after {} ms", timing.duration.as_millis());
    }
}

impl RequestLabel {
    /// The path, still percent-encoded. A truncated one ends with three dots.
    fn path(&self) -> String {
        let Ok(Target { path, .. }) = Target::parse(&self.target) else { return String::from("(invalid)") };
        if !self.is_truncated || self.target.contains('?') {
            return path.to_owned();
        }
        // The logger hides a token by its form, and would not recognize a part of one.
        let is_of_token = |character: char| character.is_ascii_alphanumeric() || "_-".contains(character);
        format!("{}...", path.trim_end_matches(is_of_token))
    }
}

impl fmt::Display for RequestLabel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.as_deref().unwrap_or("an unknown address");
        write!(formatter, "{} {:?} by {} from {address}", self.method, self.path(), self.usage)
    }
}

impl fmt::Display for RequestEnd {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestEnd::Response(status) => write!(formatter, "{}", status.code),
            RequestEnd::Problem(status, code) => write!(formatter, "{} {code}", status.code),
            RequestEnd::Closed => formatter.write_str("closed without a response"),
        }
    }
}
