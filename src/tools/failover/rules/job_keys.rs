//! The keys of a job of `keva once`.
//!
//! | key | with `--every` | without | it exists |
//! |---|---|---|---|
//! | the *period's key* | `KEY/PERIOD` | `KEY` | from the start of a run, for as long as no other run may follow |
//! | the *lease* | `KEY/.running` | `KEY.running` | while a run goes on |
//!
//! Both names begin with `KEY`, so a token needs only the right for that prefix.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;

use crate::common::util::holder_name::{LEASE_SUFFIX, is_holder_name};

/// The time to live of a key that a running job renews. After a crash, other hosts wait this long.
pub const JOB_LEASE_TTL: Duration = Duration::from_secs(30);

/// What one call of `keva once` wants to run, and under which rules.
#[derive(Clone, Debug)]
pub struct JobPlan {
    /// The key that the user has named.
    pub key: String,
    /// The name of the period. `None` without `--every`.
    pub period: Option<String>,
    /// How long the period's key lasts, from the start of the run.
    pub ttl: Duration,
    /// The time between two runs: `--every`, or else `--ttl`.
    pub interval: Duration,
    pub lease_ttl: Duration,
    /// Whether the period's key lasts only after a success.
    pub until_success: bool,
    /// Whether the job runs without the lease, even beside an earlier run.
    pub allows_overlap: bool,
    /// The wall clock at the call. Other hosts show the run's age from it.
    pub called_at: Timestamp,
}

/// The run that holds the lease of a job. It is stored as `HOST:PID:RANDOM TIME PERIOD EVERY`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobLease {
    pub(super) process: String,
    pub called_at: Timestamp,
    pub period: Option<String>,
    /// The seconds of `--every`. `None` without that option, and in a lease of 0.9.0.
    pub(super) every_s: Option<u64>,
}

impl JobPlan {
    #[must_use]
    pub fn period_key(&self) -> String {
        self.prefix() + self.period.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub(crate) fn lease_key(&self) -> String {
        self.prefix() + LEASE_SUFFIX
    }

    pub(super) fn lease_of(&self, process: String) -> JobLease {
        let every_s = self.period.as_ref().map(|_| self.interval.as_secs());
        JobLease { process, called_at: self.called_at, period: self.period.clone(), every_s }
    }

    fn prefix(&self) -> String {
        if self.period.is_none() || self.key.ends_with('/') {
            return self.key.clone();
        }
        format!("{}/", self.key)
    }

    /// How long a call waits for the lease of an earlier run, before it skips the job.
    ///
    /// After a power cut of all hosts, the lease of a dead run lasts up to twice its time to live. That must not cost
    /// the only call of a day. A job that runs often waits less, so that its calls do not pile up.
    pub(super) fn lease_wait(&self) -> Duration {
        (2 * self.lease_ttl).min(self.interval / 10)
    }
}

impl JobLease {
    /// Parses the value of a lease. `None` if `keva once` has not written it.
    pub(super) fn parse(value: &[u8]) -> Option<JobLease> {
        let mut words = str::from_utf8(value).ok()?.split(' ');
        let process = words.next()?;
        if !is_holder_name(process) {
            return None;
        }
        let called_at = words.next()?.parse().ok()?;
        let period = words.next().map(String::from);
        let every_s = words.next().and_then(|seconds| seconds.parse().ok());
        Some(JobLease { process: process.to_owned(), called_at, period, every_s })
    }

    #[must_use]
    pub fn host(&self) -> &str {
        self.process.split_once(':').map_or(&self.process, |(host, _)| host)
    }

    /// The period that a call for `own_period` reports to its service, if it skips because of this run.
    ///
    /// A call that reports a period says that some host has started the job for it. The service would be `unknown` if
    /// no host reported that run.
    #[must_use]
    pub fn period_to_report<'a>(&'a self, own_period: &'a str) -> &'a str {
        self.period.as_deref().map_or(own_period, |period| period.min(own_period))
    }
}

impl fmt::Display for JobLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.0}", self.process, self.called_at)?;
        if let Some(period) = &self.period {
            write!(f, " {period}")?;
        }
        if let Some(every_s) = self.every_s {
            write!(f, " {every_s}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_read_as_it_was_written() {
        let day = Some(String::from("2026-03-29"));
        for (period, every_s) in [(None, None), (day.clone(), None), (day, Some(86_400))] {
            let process = format!("host1:7:{:032x}", 1);
            let lease = JobLease { process, called_at: Timestamp::UNIX_EPOCH, period, every_s };
            assert_eq!(JobLease::parse(lease.to_string().as_bytes()), Some(lease));
        }
        assert_eq!(JobLease::parse(b"yes 1970-01-01T00:00:00Z"), None);
    }
}
