//! Decides whether a lock's TTL is long enough for its holder to keep it during a leader election. Elections take
//! longer on slow disks.

use std::time::Duration;

/// How long the followers need to notice that their leader is silent.
const DETECTION_TIME: Duration = Duration::from_millis(500);
/// The number of disk syncs in a row from the start of an election until the new leader has answered a renewal.
const ELECTION_SYNCS: u32 = 6;
/// The shortest sync time that counts as slow. A faster disk causes no advice to raise the TTL.
const SLOW_SYNC_MIN: Duration = Duration::from_millis(50);

/// How long the holder of a lock can keep it while the cluster has no leader.
#[derive(Clone, Copy, Debug)]
pub struct ElectionMargin {
    pub(super) ttl: Duration,
    /// The time from when a renewal is due until the holder gives up the lock.
    pub(super) outage_max: Duration,
}

impl ElectionMargin {
    /// The TTL that the lock needs to survive a leader election, if each disk sync takes `sync_time`. `None` if the
    /// present TTL is enough, or if the disk is not slow.
    #[must_use]
    pub(crate) fn ttl_needed(self, sync_time: Duration) -> Option<Duration> {
        let outage = DETECTION_TIME + ELECTION_SYNCS * sync_time;
        if sync_time < SLOW_SYNC_MIN || outage <= self.outage_max {
            return None;
        }
        let seconds = self.ttl.mul_f64(outage.div_duration_f64(self.outage_max)).as_secs();
        Some(Duration::from_secs(seconds + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_time_to_live_is_named_only_for_slow_disks() {
        let ms = Duration::from_millis;
        for (ttl, outage_max, sync_time, expected) in [
            (2_500, 1_666, 180, None),
            (2_500, 1_666, 300, Some(4_000)),
            (10_000, 5_000, 700, None),
            (10_000, 5_000, 900, Some(12_000)),
            (1_000, 500, 10, None),
            (1_000, 500, 50, Some(2_000)),
        ] {
            let margin = ElectionMargin { ttl: ms(ttl), outage_max: ms(outage_max) };
            assert_eq!(
                margin.ttl_needed(ms(sync_time)),
                expected.map(ms),
                "{ttl} ms, syncs of {sync_time} ms"
            );
        }
    }
}
