//! The periods of `keva once --every`.
//!
//! Each period has its own key, so no run depends on an expiry. The host's own clock names the period, because cron
//! goes by the same clock: at a period's edge, a host that is a little early or late still means the same one.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::tools::duration::duration;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
/// Monday, 5 January 1970, in Unix time. Periods of whole weeks count from it.
const FIRST_MONDAY: i64 = 4 * DAY;
/// The shortest period. Clocks are compared in whole seconds, which is too coarse for a shorter period.
const SECONDS_MIN: i64 = 10;
const SECONDS_MAX: i64 = 366 * DAY;
/// The seconds by which the start of a run may be delayed, in addition to the length of one period.
const DELAY_MAX: i64 = 5 * 60;
/// The largest difference between two time zones.
const ZONE_SPREAD: i64 = 26 * HOUR;

/// The length of the period of `--every`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::tools) struct Period {
    seconds: i64,
}

impl Period {
    pub(super) fn parse(text: &str) -> Result<Period, String> {
        let length = duration(text)?;
        let seconds = length.as_secs().cast_signed();
        if length.subsec_nanos() != 0 || !(SECONDS_MIN..=SECONDS_MAX).contains(&seconds) {
            return Err(String::from("it must be a whole number of seconds, from 10s to 366d"));
        }
        Ok(Period { seconds })
    }

    pub(super) fn length(self) -> Duration {
        Duration::from_secs(self.seconds.unsigned_abs())
    }

    /// The length of a period in which the clocks go back.
    pub(in crate::tools) fn longest(self) -> Duration {
        if self.is_local() { self.length() + Duration::from_hours(1) } else { self.length() }
    }

    /// Whether the period follows local time instead of UTC. A daily job must move with daylight saving, as cron does.
    /// An hourly job uses UTC, because it must also run in the repeated hour.
    fn is_local(self) -> bool {
        self.seconds > HOUR
    }

    /// The beginning of the period that contains `time`, in seconds since 1970 on the clock that the period follows.
    pub(in crate::tools) fn beginning(self, time: Timestamp, zone: &TimeZone) -> i64 {
        let mut second = time.as_second();
        if self.is_local() {
            second += i64::from(zone.to_offset(time).seconds());
        }
        let origin = if self.seconds % WEEK == 0 { FIRST_MONDAY } else { 0 };
        second - (second - origin).rem_euclid(self.seconds)
    }

    /// The name of the period that contains `time`: the date or time of its beginning.
    pub(super) fn name(self, time: Timestamp, zone: &TimeZone) -> String {
        let second = self.beginning(time, zone);
        let start = Timestamp::from_second(second).expect("the clock of Linux ends in the year 2262");
        let shown = TimeZone::UTC.to_datetime(start);
        if self.seconds % DAY == 0 {
            shown.date().to_string()
        } else if self.is_local() {
            shown.to_string()
        } else {
            start.to_string()
        }
    }

    /// The time to live of the key that marks a period's job as taken. The key must last until the period has ended on
    /// every host, plus the longest delay with which a host may still start that job.
    pub(super) fn ttl(self) -> Duration {
        let spread = if self.is_local() { ZONE_SPREAD } else { 0 };
        Duration::from_secs((self.seconds + spread).unsigned_abs()) + 2 * self.skew_max() + self.delay_max()
    }

    /// The longest delay between reading the clock and starting the run. After it, a free key does not prove that the
    /// job has not run: another host's key may have expired.
    pub(super) fn delay_max(self) -> Duration {
        Duration::from_secs((self.seconds + DELAY_MAX).unsigned_abs())
    }

    /// The default of `--late-after`.
    pub(super) fn late_after(self) -> Duration {
        limit_for(self.length())
    }

    /// How far a host's clock may be from those of the nodes.
    pub(super) fn skew_max(self) -> Duration {
        Duration::from_secs(HOUR.min(self.seconds / 2).unsigned_abs())
    }
}

/// How long a job may go without a success, if its runs start at most `gap` apart.
pub(in crate::tools) fn limit_for(gap: Duration) -> Duration {
    gap + gap.min(Duration::from_hours(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_follow_cron_through_daylight_saving() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        for (period, time, name) in [
            ("1d", "2026-01-01T23:59:59.9+01", "2026-01-01"),
            ("1d", "2026-01-02T00:00:00+01", "2026-01-02"),
            // In UTC, these two are on the same day.
            ("1d", "2026-03-29T01:30:00+01", "2026-03-29"),
            ("1d", "2026-03-30T01:30:00+02", "2026-03-30"),
            ("1d", "2026-10-25T02:00:00+02", "2026-10-25"),
            ("1d", "2026-10-25T02:00:00+01", "2026-10-25"),
            ("1h", "2026-10-25T02:00:00+02", "2026-10-25T00:00:00Z"),
            ("1h", "2026-10-25T02:00:00+01", "2026-10-25T01:00:00Z"),
            ("6h", "2026-03-29T06:00:00+02", "2026-03-29T06:00:00"),
            ("7d", "2026-03-29T23:59:59+02", "2026-03-23"),
            ("7d", "1970-01-01T00:00:00Z", "1969-12-29"),
            ("10s", "2026-01-01T00:00:19Z", "2026-01-01T00:00:10Z"),
        ] {
            let period = Period::parse(period).expect("a period");
            assert_eq!(period.name(time.parse().expect("a time"), &berlin), name, "{time}");
        }
    }
}
