//! A preferred host gets its lock back. It waits in line with a *claim*, a value such as `host1+preferred:PID:RANDOM`,
//! and the other hosts release the lock when they see that.
//!
//! A claim only causes releases, so it cannot give two holders. A host either claims or yields, so hosts that
//! prefer different ones cannot pass the lock around.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::host::Host;
use crate::client::lock::lock_key::unique_value;
use crate::util::holder_name::plain_name;

/// How often a holder reads the line. That read cannot wait for a change.
pub const CLAIM_LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Which host is preferred, and whether it is this one.
#[derive(Clone, Debug)]
pub struct Preference {
    /// How the value of a claim begins.
    claimant: String,
    is_this_host: bool,
    delay: Duration,
}

impl Preference {
    /// The preferred host claims the lock after it has been in line for `delay`. Otherwise one that keeps crashing
    /// would take the lock from the others at each start.
    #[must_use]
    pub fn new(own_name: &str, preferred: &str, delay: Duration) -> Preference {
        let own_name = own_name.to_lowercase();
        let preferred = preferred.to_lowercase();
        Preference {
            claimant: format!("{}+preferred", plain_name(&preferred)),
            is_this_host: is_name_of(&preferred, &own_name) || is_name_of(&own_name, &preferred),
            delay,
        }
    }

    #[must_use]
    pub fn is_this_host(&self) -> bool {
        self.is_this_host
    }

    /// How long this host waits in line before it claims the lock. `None` if it never does.
    pub(super) fn claim_delay(&self) -> Option<Duration> {
        if self.is_this_host { Some(self.delay) } else { None }
    }

    pub(super) fn new_claim(&self, host: &dyn Host) -> String {
        unique_value(host, &self.claimant)
    }

    /// Whether a holder must release the lock. It asks right after the grant, and then every [`CLAIM_LOOK_INTERVAL`].
    pub fn must_yield(&self, call: &mut Call<'_>, key: &str) -> Result<bool, Error> {
        if self.is_this_host {
            return Ok(false);
        }

        call.policy.keeps_cluster = true;
        let is_claim = |value: &String| value.split(':').next() == Some(&self.claimant);
        Ok(call.waiting_values(key)?.iter().any(is_claim))
    }
}

/// Whether `full_name` is `name`, with or without a domain.
fn is_name_of(name: &str, full_name: &str) -> bool {
    full_name.strip_prefix(name).is_some_and(|domain| domain.is_empty() || domain.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fake_host::{A, FakeHost};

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
            let line = format!(r#"{{"waiters": [{{"place": 1, "key": "k", "value": "{claim}"}}]}}"#);
            host.reply(&[A], &format!("HTTP/1.1 200 OK\r\nKeva-Node: a\r\n\r\n{line}"));
            assert_eq!(holder.must_yield(&mut host.client(&[A]).call(), "k"), Ok(must_yield), "{name}");
        }
    }
}
