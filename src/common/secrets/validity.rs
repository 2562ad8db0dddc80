//! The validity period of a certificate, and what a client finds when it verifies one.

use std::time::Duration;
#[cfg(feature = "tls")]
use std::time::{SystemTime, UNIX_EPOCH};

/// A certificate is due for renewal only within this many seconds of its end: seven days.
const RENEWAL_SECONDS: u64 = 7 * 86_400;
/// Limits the time for renewal to the last tenth of a certificate's period, because some last only for a day.
const RENEWAL_DIVISOR: u64 = 10;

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
    #[cfg(feature = "tls")]
    #[must_use]
    pub(crate) fn problem_now(self) -> Option<&'static str> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.problem(since_1970.as_secs())
    }

    /// The seconds that are left at this time, if the certificate is still valid, but due for renewal.
    #[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "only TLS has certificates"))]
    pub(super) fn left_if_due(self, second: u64) -> Option<u64> {
        let left = self.ends.checked_sub(second)?;
        let period = self.ends.saturating_sub(self.begins);
        if left < RENEWAL_SECONDS && left < period / RENEWAL_DIVISOR { Some(left) } else { None }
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

/// What a client without pins finds when it verifies a server's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "only TLS has certificates"))]
pub(crate) enum CertificateState {
    Valid,
    /// A valid certificate that is due for renewal, with the time that it has left.
    ExpiresIn(Duration),
    Expired,
    NotValidYet,
    /// A certificate with none of the names that the client expects.
    OtherName,
    /// No trusted CA has signed it, or it has another defect.
    Untrusted,
}
