//! A histogram of durations.

use std::time::Duration;

/// The inclusive upper bounds of the buckets. A last bucket without a bound holds all longer durations.
pub(crate) const BUCKETS: [Duration; 13] = [
    Duration::from_micros(100),
    Duration::from_micros(250),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2_500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_secs(1),
    Duration::from_secs(5),
];

/// Counts of durations by bucket, and their sum.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    counts: [u64; BUCKETS.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&mut self, duration: Duration) {
        let bucket = BUCKETS.iter().position(|end| duration <= *end).unwrap_or(BUCKETS.len());
        self.counts[bucket] += 1;
        self.sum += duration;
    }

    /// Each upper bound with the number of durations up to it. The last bound is `None`, and counts all
    /// durations.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let ends = BUCKETS.into_iter().map(Some).chain([None]);
        ends.zip(self.counts).scan(0, |total, (end, count)| {
            *total += count;
            Some((end, *total))
        })
    }

    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_every_bucket_that_ends_at_it_or_later() {
        let mut histogram = Histogram::default();
        let observed = [Duration::ZERO, BUCKETS[0], Duration::from_micros(101), Duration::from_secs(9)];
        for duration in observed {
            histogram.observe(duration);
        }

        let counts: Vec<u64> = histogram.cumulative().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4]);
        assert_eq!(histogram.cumulative().last(), Some((None, 4)));
        assert_eq!(histogram.count(), 4);
        assert_eq!(histogram.sum(), Duration::from_micros(9_000_201));
    }

    #[test]
    fn buckets_grow() {
        assert!(BUCKETS.is_sorted_by(|before, after| before < after));
    }
}
