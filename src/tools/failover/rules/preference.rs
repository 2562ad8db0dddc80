//! The option `--prefer`, which moves a lock back to one host. That host waits in the queue with a *claim*, a value
//! such as `host1+preferred:PID:RANDOM`. The claim gives it a higher rank, so the holder gives way: see
//! `services/ranks.rs`.

use std::time::Duration;

use crate::client::host::Host;
use crate::client::lock::unique_value;
use crate::common::util::holder_name::{is_same_host, plain_name};

/// Which host is preferred, and whether it is this one.
#[derive(Clone, Debug)]
pub struct Preference {
    /// The name of the preferred host, in lower case.
    preferred: String,
    is_this_host: bool,
    delay: Duration,
}

impl Preference {
    /// Creates the preference as the host `own_name` sees it. The preferred host asks the holder for the lock only
    /// after it has waited in the queue for `delay`. Otherwise a host that keeps crashing would take the lock from the
    /// others at each start.
    /// A host with an unreliable link needs a longer delay, such as 15 minutes, for the same reason.
    #[must_use]
    pub fn new(own_name: &str, preferred: &str, delay: Duration) -> Preference {
        Preference {
            preferred: plain_name(&preferred.to_lowercase()),
            is_this_host: is_same_host(own_name, preferred),
            delay,
        }
    }

    #[must_use]
    pub(crate) fn is_this_host(&self) -> bool {
        self.is_this_host
    }

    /// How long this host waits in the queue before it asks the holder to give up the lock. `None` if it never asks.
    pub(super) fn claim_delay(&self) -> Option<Duration> {
        if self.is_this_host { Some(self.delay) } else { None }
    }

    pub(super) fn new_claim(&self, host: &dyn Host) -> String {
        unique_value(host, &self.claimant())
    }

    /// The prefix that marks a lock value as a claim of the preferred host: `HOST+preferred`.
    fn claimant(&self) -> String {
        format!("{}+preferred", self.preferred)
    }

    /// Whether a waiter's lock value is a claim: the value with which the preferred host asks the holder to give way.
    pub(super) fn is_claim(&self, value: &str) -> bool {
        value.split(':').next() == Some(&self.claimant())
    }

    /// Whether `host` is the preferred one.
    pub(super) fn names(&self, host: &str) -> bool {
        is_same_host(host, &self.preferred)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fake_host::FakeHost;

    #[test]
    fn a_host_has_its_name_with_and_without_its_domain() {
        let is_preferred = |own, preferred| Preference::new(own, preferred, Duration::ZERO).is_this_host();
        assert!(is_preferred("host1", "Host1"));
        assert!(is_preferred("host1.example.org", "host1"));
        assert!(is_preferred("host1", "host1.example.org"));
        assert!(!is_preferred("host10", "host1"));
        assert!(!is_preferred("host1.example.org", "host1.example.com"));
    }

    #[test]
    fn a_holder_yields_only_to_the_claim_of_the_preferred_host() {
        let host = FakeHost::default();
        let delay = Duration::from_secs(30);
        let holder = Preference::new("web2", "web1", delay);
        assert_eq!(holder.claim_delay(), None);
        for (name, must_yield) in [("web1", true), ("web10", false), ("web", false)] {
            let claimant = Preference::new(name, name, delay);
            assert_eq!(claimant.claim_delay(), Some(delay));
            let claim = claimant.new_claim(&host);
            assert_eq!(holder.is_claim(&claim), must_yield, "{name}");
        }
    }
}
