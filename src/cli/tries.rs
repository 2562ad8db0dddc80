//! The tries to get one answer from a cluster: how long each may take, which answers stay, and what is known when the
//! time is over.

use std::io::{self, ErrorKind};
use std::time::Duration;

use crate::cli::answer::{Answer, Meaning};
use crate::cli::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::failure::Failure;
use crate::cli::moment::Moment;
use crate::cli::request::Request;
use crate::limits::IDEMPOTENCY_MS_MIN;

/// A node gets at most this much time at once: another one may know more about the leader.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// At the very end of the time a node still gets this much.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);
/// A write that may have been done is not sent again after this time: the cluster may have forgotten it.
pub(super) const REPEATABLE: Duration = Duration::from_millis(IDEMPOTENCY_MS_MIN / 2);
/// The status of a node whose disk is full.
const FULL: u16 = 507;
/// The statuses of a node that finds no leader, or has not heard from it in time.
const LEADERLESS: [u16; 2] = [503, 504];

/// What the system says where no program listens.
const REFUSED: &str = "Connection refused";

/// Why a node has given no answer.
#[derive(Debug)]
pub(super) enum Trouble {
    /// No byte of the request was sent.
    NotSent(io::Error),
    /// The request may have had its effect.
    Unknown(io::Error),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Trouble {
        Trouble::Unknown(error)
    }
}

/// The tries to get one answer.
#[derive(Debug)]
pub(super) struct Tries {
    deadline: Moment,
    pub(super) count: usize,
    /// When the present one began.
    begun: Moment,
    /// When the first one began that may have had an effect.
    pub(super) unknown_since: Option<Moment>,
    /// How many nodes in a row cannot do it themselves, or are not there behind such a one, and what the one with the
    /// highest status says: a full disk goes before a wrong port.
    backoff: usize,
    refusal: Option<Answer>,
    /// Why the last one was in vain. What a node says tells more than that another one cannot be reached, and that more than
    /// that nothing listens.
    pub(super) reason: String,
}

impl Tries {
    pub(super) fn new(patience: Duration) -> Tries {
        let begun = Moment::now();
        Tries {
            deadline: begun + patience,
            count: 0,
            begun,
            unknown_since: None,
            backoff: 0,
            refusal: None,
            reason: String::new(),
        }
    }

    /// What the next one of so many nodes gets: half its share, because a node may take as long again to answer.
    pub(super) fn time(&mut self, nodes: usize) -> Duration {
        let others = u32::try_from(nodes - self.count % nodes).unwrap_or(u32::MAX);
        self.begun = Moment::now();
        (self.deadline.time_left() / others / 2).clamp(ATTEMPT_MIN, ATTEMPT_MAX)
    }

    /// The answer, if it is one that stays.
    pub(super) fn judge(
        &mut self,
        endpoint: &Endpoint,
        nodes: usize,
        result: Result<Answer, Trouble>,
    ) -> Option<Answer> {
        let backoff = std::mem::take(&mut self.backoff);
        let is_told = !self.reason.is_empty() && !self.reason.contains(REFUSED);
        let reason = match result {
            Ok(answer) => {
                let (reason, is_leaderless) = (answer.reason(), LEADERLESS.contains(&answer.head.status));
                match answer.meaning() {
                    Meaning::Final => return Some(answer),
                    Meaning::NotHere => {
                        self.backoff = backoff + 1;
                        let status = self.refusal.as_ref().map_or(0, |refusal| refusal.head.status);
                        if answer.head.status >= status {
                            self.refusal = Some(answer);
                        }
                    }
                    Meaning::NotDone => {}
                    Meaning::Unknown => {
                        self.unknown_since.get_or_insert(self.begun);
                    }
                }
                // It may say that there was no effect, which is true of this try alone.
                let needs_read_barrier = is_leaderless && self.unknown_since.is_some();
                Some(if needs_read_barrier { "no majority of the nodes answers".into() } else { reason })
            }
            Err(Trouble::NotSent(error)) => {
                // Who is not there changes nothing about what the others refuse, unless it comes back with room on its
                // disk.
                let is_full = self.refusal.as_ref().is_some_and(|refusal| refusal.head.status == FULL);
                if backoff > 0 && !is_full {
                    self.backoff = backoff + 1;
                }
                Some(error.to_string()).filter(|_| !is_told)
            }
            Err(Trouble::Unknown(error)) => {
                self.unknown_since.get_or_insert(self.begun);
                Some(match error.kind() {
                    // What a socket says when its time is over.
                    ErrorKind::WouldBlock => String::from("the node does not answer"),
                    _ => error.to_string(),
                })
            }
        };
        if let Some(reason) = reason {
            self.reason = format!("{endpoint}: {reason}");
        }
        // What was tried before may have been done: it would not be true that nothing was.
        let is_final = self.backoff >= nodes && self.unknown_since.is_none();
        if is_final { self.refusal.take() } else { None }
    }

    /// When there are no more of them.
    pub(super) fn end(&self, request: &Request) -> Moment {
        match self.unknown_since {
            Some(since) if request.method != "GET" => self.deadline.min(since + REPEATABLE),
            _ => self.deadline,
        }
    }

    pub(super) fn failure(&self, request: &Request) -> Failure {
        let (effect, advice) = match (request.method, self.unknown_since.is_some()) {
            ("GET", _) => ("", ""),
            (_, false) => ("; nothing was changed", ""),
            (_, true) => ("; whether it was done is unknown", "; see keva status"),
        };
        let is_elsewhere = self.reason.starts_with(ENDPOINT_DEFAULT) && self.reason.contains(REFUSED);
        let place = if is_elsewhere { "; --endpoint or KEVA_ENDPOINT says where the nodes are" } else { "" };
        Failure::failed(format!("no node could do it in time{effect}; {}{advice}{place}", self.reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise it could be done twice.
    #[test]
    fn a_write_is_not_repeated_when_it_may_be_forgotten() {
        let day = Duration::from_secs(86_400);
        let (mut tries, write) = (Tries::new(day), Request::write("POST", "/x", Vec::new()));
        assert_eq!(tries.end(&write), tries.deadline, "nothing was done yet");
        let now = Moment::now();
        tries.unknown_since = Some(now);
        assert!(tries.end(&write) < now + Duration::from_millis(IDEMPOTENCY_MS_MIN));
        assert_eq!(tries.end(&Request::get("/")), tries.deadline);
    }
}
