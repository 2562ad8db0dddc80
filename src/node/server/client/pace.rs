//! The timeout of a transfer: it must not stall, and it must keep a minimum speed.

use crate::common::util::time::Millis;

/// A client that sends or reads a body at fewer bytes per second is disconnected, so that slow clients cannot
/// hold all connections.
pub(crate) const CLIENT_BYTES_PER_SECOND_MIN: u64 = 1 << 10;

/// The progress of one transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    began: Millis,
    last: Millis,
    bytes: u64,
}

impl Pace {
    /// Starts a transfer.
    pub(crate) fn new(now: Millis) -> Pace {
        Pace { began: now, last: now, bytes: 0 }
    }

    /// Records `count` transferred bytes.
    pub(crate) fn advance(&mut self, now: Millis, count: usize) {
        if count > 0 {
            self.last = now;
            self.bytes += count as u64;
        }
    }

    /// When the transfer times out: after `stall_ms` without a byte, or when it is `stall_ms` behind a
    /// transfer at the minimum speed.
    pub(crate) fn deadline(&self, stall_ms: u64) -> Millis {
        let earned_ms = self.bytes.saturating_mul(1000) / CLIENT_BYTES_PER_SECOND_MIN;
        let stalled_at = self.last.after(stall_ms);
        let too_slow_at = self.began.after(stall_ms).after(earned_ms);
        stalled_at.min(too_slow_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_stalls_nor_trickles() {
        let mut pace = Pace::new(Millis(0));
        assert_eq!(pace.deadline(30_000), Millis(30_000));
        // One byte a second never stalls, but is below the minimum speed.
        for second in 1..=31 {
            pace.advance(Millis(second * 1000), 1);
        }
        assert!(pace.deadline(30_000) < Millis(30_100), "{}", pace.deadline(30_000));
        // Even a fast transfer may pause only for the stall timeout.
        pace.advance(Millis(31_000), 100 << 20);
        assert_eq!(pace.deadline(30_000), Millis(61_000));
    }
}
