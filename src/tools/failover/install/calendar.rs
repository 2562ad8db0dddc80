//! The times at which a timer starts, as systemd reads the value of `--at`.
//!
//! systemd is asked in UTC, which skips no time, and for the days, hours, minutes and seconds separately. So a few short
//! answers give all starts of a year, and also show the local times that a change of the clocks would skip.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};

use crate::tools::failure::Failure;
use crate::tools::process::capture::{TOOL_TIMEOUT, capture};
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;
use crate::tools::time_zone::read_zone;

pub(super) const ANALYZER: &str = "systemd-analyze";
/// How many days with a start are examined. Even for a daily job, they include both changes of the clocks.
const DAYS_MAX: usize = 400;
/// How many starts are examined. Even for a start in each second, they cover a week.
const STARTS_MAX: usize = 1_000_000;
/// The days of an event that has neither a weekday nor a date, in systemd's normalized form.
const EVERY_DAY: &str = "*-*-*";
/// A day that systemd can still reach. Its starts show the times of any day.
const FUTURE_DAY: &str = "2199-01-01";

/// A calendar event: see systemd.time(7). It starts at each of its times on each of its days.
pub(super) struct Calendar {
    days: Vec<Date>,
    times: Vec<Time>,
    /// Whether it starts in each hour of each day.
    pub(super) is_hourly: bool,
    /// The time zone that the event names itself.
    pub(super) zone: Option<TimeZone>,
}

impl Calendar {
    /// Asks systemd for the coming starts of `event`. `None`, with a warning, if systemd accepts the event but cannot list
    /// them. That is so before version 242, and for an abbreviated zone such as `CEST`.
    pub(super) fn read(event: &str, signals: &Signals) -> Result<Option<Calendar>, Failure> {
        if let Err(error) = capture(&[ANALYZER, "calendar", event], TOOL_TIMEOUT, signals) {
            return Err(Failure::usage(format!(
                "{ANALYZER} does not accept --at ({error}); write a time such as 04:30; see man systemd.time"
            )));
        }
        let calendar = Calendar::ask(event, signals).inspect_err(|reason| {
            warn(&format!(
                "cannot list the starts of --at ({reason}); check yourself that they fit --every and --late-after"
            ));
        });
        Ok(calendar.ok())
    }

    fn ask(event: &str, signals: &Signals) -> Result<Calendar, String> {
        let answer = analyze(event, 1, signals)?;
        let form = NormalizedEvent::find(&answer).ok_or("it has printed no normalized form")?;
        let starts = |event: String, count| analyze(&event, count, signals).map(|answer| times_in(&answer));
        let days = starts(format!("{} 00:00:00", form.days), DAYS_MAX)?;
        let hours = starts(format!("{FUTURE_DAY} {}:00:00", form.hours), 24)?;
        let minutes = starts(format!("{FUTURE_DAY} 00:{}:00", form.minutes), 60)?;
        let seconds = starts(format!("{FUTURE_DAY} 00:00:{}", form.seconds), 60)?;

        let mut times = Vec::new();
        for hour in &hours {
            for minute in &minutes {
                let time_of =
                    |second: &DateTime| Time::constant(hour.hour(), minute.minute(), second.second(), 0);
                times.extend(seconds.iter().map(time_of));
            }
        }
        let zone = match form.zone {
            Some("UTC") => Some(TimeZone::UTC),
            Some(name) => Some(read_zone(name).ok_or(format!("the time zone {name} is unknown"))?),
            None => None,
        };
        let is_hourly = hours.len() == 24 && form.days == EVERY_DAY;
        Ok(Calendar { days: days.iter().map(|day| day.date()).collect(), times, is_hourly, zone })
    }

    fn wall_clock_starts(&self) -> impl Iterator<Item = DateTime> {
        let starts = self.days.iter().flat_map(|day| self.times.iter().map(|time| day.to_datetime(*time)));
        starts.take(STARTS_MAX)
    }

    /// The starts in `zone`, in order. systemd drops a time that the clocks skip, and takes a repeated one only once.
    pub(super) fn starts(&self, zone: &TimeZone) -> impl Iterator<Item = Timestamp> {
        let existing = self.wall_clock_starts().filter(|start| !is_skipped(*start, zone));
        existing.filter_map(|start| zone.to_ambiguous_timestamp(start).earlier().ok())
    }

    /// The first start that the clocks skip in `zone`. It does not count if the other starts of its day are hourly.
    pub(super) fn first_skipped(&self, zone: &TimeZone) -> Option<DateTime> {
        let has_all_hours = (0..24).all(|hour| self.times.iter().any(|time| time.hour() == hour));
        if has_all_hours {
            return None;
        }
        self.wall_clock_starts().find(|start| is_skipped(*start, zone))
    }
}

fn is_skipped(time: DateTime, zone: &TimeZone) -> bool {
    matches!(zone.to_ambiguous_timestamp(time).offset(), AmbiguousOffset::Gap { .. })
}

/// The parts of an event in the form `[WEEKDAYS] DATE HOURS:MINUTES:SECONDS [ZONE]`.
struct NormalizedEvent<'a> {
    days: &'a str,
    hours: &'a str,
    minutes: &'a str,
    seconds: &'a str,
    zone: Option<&'a str>,
}

impl NormalizedEvent<'_> {
    fn find(answer: &str) -> Option<NormalizedEvent<'_>> {
        let form = answer.lines().find_map(|line| line.trim().strip_prefix("Normalized form: "))?;
        let (until_hours, rest) = form.split_once(':')?;
        let (days, hours) = until_hours.rsplit_once(' ')?;
        let (minutes, rest) = rest.split_once(':')?;
        let mut words = rest.split(' ');
        Some(NormalizedEvent { days, hours, minutes, seconds: words.next()?, zone: words.next() })
    }
}

/// Asks for the next `count` starts. systemd has no other interface for that.
fn analyze(event: &str, count: usize, signals: &Signals) -> Result<String, String> {
    let iterations = format!("--iterations={count}");
    let words = ["env", "TZ=UTC", "LC_ALL=C", "SYSTEMD_COLORS=0", ANALYZER, "calendar", &iterations, event];
    capture(&words, TOOL_TIMEOUT, signals).map_err(|error| error.to_string())
}

/// The times in the lines that end like `Sat 2027-01-09 04:30:00 UTC`.
fn times_in(answer: &str) -> Vec<DateTime> {
    let time_in = |line: &str| {
        let (_, start) = line.strip_suffix(" UTC")?.split_once(": ")?;
        let (_weekday, time) = start.split_once(' ')?;
        time.parse().ok()
    };
    answer.lines().filter_map(time_in).collect()
}
