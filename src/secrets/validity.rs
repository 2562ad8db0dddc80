//! The validity period of a certificate.

use std::time::{SystemTime, UNIX_EPOCH};

/// A period in seconds since 1970. Both ends are included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// The first valid second.
    pub begins: u64,
    /// The last valid second.
    pub ends: u64,
}

impl Validity {
    /// [`Validity::problem`] at the current time of this host.
    #[must_use]
    pub fn problem_now(self) -> Option<&'static str> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.problem(since_1970.as_secs())
    }

    /// Why clients refuse the certificate at this time, and what to do.
    #[must_use]
    pub fn problem(self, second: u64) -> Option<&'static str> {
        if second < self.begins {
            return Some("is not valid yet, so clients refuse it: check the clock of this host");
        }
        if second > self.ends {
            return Some("has expired, so clients refuse it: put a new one into certificate_file");
        }
        None
    }
}
