//! The retry state of one request: the timeout of each attempt, which replies are final, and the error at the deadline.

use std::io;
use std::time::Duration;

use crate::cli::boot_time::BootTime;
use crate::cli::connection::describe_error;
use crate::cli::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::failure::Failure;
use crate::cli::reply::{Reply, RetryClass};
use crate::cli::request::Request;
use crate::limits::IDEMPOTENCY_MS_MIN;

/// Longest timeout of one attempt. Another node may know more about the leader.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// Shortest timeout of one attempt, even just before the deadline.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);
/// A write with an unknown outcome is not retried after this time, because the cluster may have forgotten its idempotency
/// key.
pub(super) const RETRY_WINDOW: Duration = Duration::from_millis(IDEMPOTENCY_MS_MIN / 2);
/// The status for a full disk.
const FULL: u16 = 507;
/// The statuses for "no leader" and "no reply from the leader in time".
const LEADERLESS: [u16; 2] = [503, 504];

/// The system's error text when no program listens on the port.
const REFUSED: &str = "Connection refused";

/// Why an attempt got no reply.
#[derive(Debug)]
pub(super) enum AttemptError {
    /// No byte of the request was sent.
    NotSent(io::Error),
    /// The request may have taken effect.
    Unknown(io::Error),
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> AttemptError {
        AttemptError::Unknown(error)
    }
}

/// The state of the attempts to get one reply.
#[derive(Debug, Default)]
pub(super) struct RetryState {
    deadline: BootTime,
    pub(super) count: usize,
    /// When the current attempt began.
    begun: BootTime,
    /// When the first attempt with an unknown outcome began.
    pub(super) unknown_since: Option<BootTime>,
    /// Consecutive nodes that refused the request, or were unreachable after one that refused.
    refusals: usize,
    /// The refusal with the highest status, so that a full disk is reported rather than a wrong port.
    refusal: Option<Reply>,
    /// The most useful recent error. A node's reply ranks above a connection error, and that above "connection refused".
    pub(super) reason: String,
}

impl RetryState {
    pub(super) fn new(timeout: Duration) -> RetryState {
        RetryState { deadline: BootTime::now() + timeout, ..RetryState::default() }
    }

    /// Starts an attempt and returns its timeout: half of this node's share of the remaining time, because the reply may
    /// take as long again.
    pub(super) fn start_attempt(&mut self, nodes: usize) -> Duration {
        let others = u32::try_from(nodes - self.count % nodes).unwrap_or(u32::MAX);
        self.begun = BootTime::now();
        (self.deadline.time_left() / others / 2).clamp(ATTEMPT_MIN, ATTEMPT_MAX)
    }

    /// Records the result of an attempt. Returns the reply if it is final.
    pub(super) fn record(
        &mut self,
        endpoint: &Endpoint,
        nodes: usize,
        result: Result<Reply, AttemptError>,
    ) -> Option<Reply> {
        let refusals = std::mem::take(&mut self.refusals);
        let has_reason = !self.reason.is_empty() && !self.reason.contains(REFUSED);
        let reason = match result {
            Ok(reply) => {
                let (reason, is_leaderless) = (reply.reason(), LEADERLESS.contains(&reply.head.status));
                match reply.retry_class() {
                    RetryClass::Final => return Some(reply),
                    RetryClass::NotHere => {
                        self.refusals = refusals + 1;
                        let status = self.refusal.as_ref().map_or(0, |refusal| refusal.head.status);
                        if reply.head.status >= status {
                            self.refusal = Some(reply);
                        }
                    }
                    RetryClass::NotDone => {}
                    RetryClass::Unknown => {
                        self.unknown_since.get_or_insert(self.begun);
                    }
                }
                // The reply may say that the request had no effect, but that is true only of this attempt.
                let is_in_doubt = is_leaderless && self.unknown_since.is_some();
                Some(if is_in_doubt { "no majority of the nodes answers".into() } else { reason })
            }
            Err(AttemptError::NotSent(error)) => {
                // An unreachable node counts as refusing too. The exception is a full disk: that node may return with free
                // space.
                let is_full = self.refusal.as_ref().is_some_and(|refusal| refusal.head.status == FULL);
                if refusals > 0 && !is_full {
                    self.refusals = refusals + 1;
                }
                Some(error.to_string()).filter(|_| !has_reason)
            }
            Err(AttemptError::Unknown(error)) => {
                self.unknown_since.get_or_insert(self.begun);
                Some(describe_error(&error))
            }
        };
        if let Some(reason) = reason {
            self.reason = format!("{endpoint}: {reason}");
        }
        // A refusal says that nothing was changed, so it cannot be final after an unknown outcome.
        let is_final = self.refusals >= nodes && self.unknown_since.is_none();
        if is_final { self.refusal.take() } else { None }
    }

    /// The time at which retries stop.
    pub(super) fn end(&self, request: &Request) -> BootTime {
        match self.unknown_since {
            Some(since) if request.method != "GET" => self.deadline.min(since + RETRY_WINDOW),
            _ => self.deadline,
        }
    }

    pub(super) fn failure(&self, request: &Request) -> Failure {
        let (effect, advice) = match (request.method, self.unknown_since.is_some()) {
            ("GET", _) => ("", ""),
            (_, false) => ("; nothing was changed", ""),
            (_, true) => ("; whether it was done is unknown", "; see keva status"),
        };
        let is_default_down = self.reason.starts_with(ENDPOINT_DEFAULT) && self.reason.contains(REFUSED);
        let hint = if is_default_down { "; set the nodes with --endpoint or KEVA_ENDPOINT" } else { "" };
        Failure::failed(format!(
            "no node completed the request in time{effect}; {}{advice}{hint}",
            self.reason
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the write could be applied twice.
    #[test]
    fn a_write_is_not_repeated_when_it_may_be_forgotten() {
        let day = Duration::from_secs(86_400);
        let (mut retry, write) = (RetryState::new(day), Request::write("POST", "/x", Vec::new()));
        assert_eq!(retry.end(&write), retry.deadline, "nothing was done yet");
        let now = BootTime::now();
        retry.unknown_since = Some(now);
        assert!(retry.end(&write) < now + Duration::from_millis(IDEMPOTENCY_MS_MIN));
        assert_eq!(retry.end(&Request::get("/")), retry.deadline);
    }
}
