//! The times of `keva undo --to`, `keva get --at` and `keva history --since`. Only revisions order writes, so an undo accepts a
//! time only if the clocks agree with each other and with the revisions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use crate::client::Client;
use crate::client::history::{HistoryChange, Previous, Query, Scope};
use crate::client::listing::Listing;
use crate::common::config::host_and_port;
use crate::common::util::time_text::time_text;
use crate::tools::duration::{duration, rough_text};
use crate::tools::failure::Failure;
use crate::tools::time_zone::local_zone;

/// How far two clocks may differ, in seconds.
const CLOCK_DIFFERENCE_S_MAX: u64 = 5;
/// How long to wait for the leader's time. The wait is short, because the leader may be unreachable from this host.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const USE_REVISION: &str = "find the revision with keva history, and give that instead (to undo: --to-rev)";

/// A point in time from the command line: relative to now, or absolute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Moment {
    Ago(Duration),
    At(Timestamp),
}

impl Moment {
    pub(super) fn parse(text: &str) -> Result<Moment, String> {
        Moment::parse_at(text, Timestamp::now(), &local_zone())
    }

    /// Parses a time. One without a zone is in `zone`.
    fn parse_at(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Moment, String> {
        // Read as a revision, 10 for 10m would take back nearly all that was ever written.
        if text.trim().parse::<f64>().is_ok() {
            return Err(format!(
                "it has no unit; write how long ago, as in 10m or 2h, or use --to-rev {text} for a revision"
            ));
        }
        if let Ok(time) = text.parse() {
            return Ok(Moment::At(time));
        }
        if let Ok(time) = duration(text) {
            return Ok(Moment::Ago(time));
        }
        local_time(text, zone.to_datetime(now).date(), zone).map(Moment::At)
    }

    /// Parses the time of `keva history --since`. A bare number gets its own error, because `--since` takes a revision
    /// in `keva watch`.
    pub(super) fn parse_start(text: &str) -> Result<Moment, String> {
        if text.trim().parse::<f64>().is_ok() {
            return Err(String::from(
                "it must be a time, not a revision; write how long ago, as in 10m or 2h",
            ));
        }
        Moment::parse(text)
    }

    /// Converts this moment to seconds since 1970, for `--since`. Uses the cluster's clock and not this host's, because
    /// the cluster has dated the changes.
    pub(super) fn start_s(self, client: &mut Client) -> Result<u64, Failure> {
        let now_s = cluster_time(client)?.as_secs();
        let time_s = self.seconds(now_s);
        // A script may pass the present time of its own clock.
        if time_s > now_s + CLOCK_DIFFERENCE_S_MAX {
            return Err(in_the_future(time_s, now_s));
        }
        Ok(time_s)
    }

    /// This moment in seconds since 1970, if the present time is `now_s`.
    fn seconds(self, now_s: u64) -> u64 {
        match self {
            Moment::Ago(time) => now_s.saturating_sub(time.as_secs()),
            Moment::At(time) => seconds_of(time),
        }
    }

    /// The last revision that is known to be no later than this moment. `changes` are those of the scope.
    pub(super) fn revision(
        self,
        client: &mut Client,
        scope: Scope<'_>,
        changes: &[HistoryChange],
    ) -> Result<u64, Failure> {
        let now_s = agreed_time_s(client)?;
        let time_s = self.seconds(now_s);
        if time_s > now_s {
            return Err(in_the_future(time_s, now_s));
        }

        let mut boundary = Boundary { time_s, last_before: 0, first_after: u64::MAX, within_second: None };
        boundary.add_own_changes(changes);
        boundary.add_other_writes(client, scope)?;
        boundary.add_replaced_values(client, changes)?;
        // A relative time names no certain second anyway.
        if let (Moment::At(_), Some(revisions)) = (self, &boundary.within_second) {
            return Err(Failure::no(format!(
                "these keys were written within the second {}, and writes are dated in whole seconds; give revision {} \
                 for the state before that second, or {} for the state after it (to undo: --to-rev)",
                time_text(time_s),
                revisions.start() - 1,
                revisions.end()
            )));
        }
        boundary.revision()
    }
}

/// Parses a day, which stands for its beginning, or a time without a zone. A time without a day is one of today.
fn local_time(text: &str, today: Date, zone: &TimeZone) -> Result<Timestamp, String> {
    let day = match text {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        _ => text.parse::<Date>().ok().filter(|_| text.len() == "2026-12-26".len()),
    };
    if let Some(day) = day {
        return zone.to_timestamp(day.into()).map_err(|error| error.to_string());
    }

    let time = text.parse::<DateTime>().or_else(|_| text.parse::<Time>().map(|time| today.to_datetime(time)));
    let Some(time) = time.ok().filter(|_| is_plain_time(text)) else {
        return Err(String::from(
            "write how long ago, as in 90s, 10m or 2h, a day, as in yesterday or 2026-12-26, or a time, as in 09:00, \
             2026-12-26T09:00 or 2026-12-26T08:00:00Z",
        ));
    };
    zone.to_ambiguous_timestamp(time).unambiguous().map_err(|_| {
        String::from("the clocks change at that time, so it occurs twice or never; add its offset, as in 2026-10-25T02:30+02:00")
    })
}

/// Whether the text has hours and minutes, and nothing but digits after them. The parsers would ignore a zone there.
fn is_plain_time(text: &str) -> bool {
    text.split_once(':')
        .is_some_and(|(_, rest)| rest.bytes().all(|byte| byte.is_ascii_digit() || b":.,".contains(&byte)))
}

fn in_the_future(time_s: u64, now_s: u64) -> Failure {
    Failure::usage(format!(
        "{} is in the future: it is {} now; check the time zone",
        time_text(time_s),
        time_text(now_s)
    ))
}

/// The time of a change, in seconds since 1970.
pub(super) fn parse_time_s(written: &str) -> Option<u64> {
    written.parse().ok().map(seconds_of)
}

fn seconds_of(time: Timestamp) -> u64 {
    u64::try_from(time.as_second()).unwrap_or(0)
}

/// The cluster's time in seconds since 1970, if this host's clock confirms it.
fn agreed_time_s(client: &mut Client) -> Result<u64, Failure> {
    let cluster_time = cluster_time(client)?;
    let difference_s = cluster_time.as_secs().abs_diff(seconds_of(Timestamp::now()));
    if difference_s > CLOCK_DIFFERENCE_S_MAX {
        return Err(Failure::no(format!(
            "the clocks of the cluster and of this host differ by {}, so a time may select the wrong writes; \
             {USE_REVISION}",
            rough_text(Duration::from_secs(difference_s))
        )));
    }
    Ok(cluster_time.as_secs())
}

fn cluster_time(client: &mut Client) -> Result<Duration, Failure> {
    match leader_time(client) {
        Some(time) => Ok(time),
        None => Ok(client.call().wall_clock()?),
    }
}

/// Reads the leader's wall clock, which gives writes their timestamps. Returns `None` if the client's own node leads,
/// or the leader does not answer.
fn leader_time(client: &mut Client) -> Option<Duration> {
    let view = client.call().cluster().ok()?;
    let leader = view.leader.filter(|leader| *leader != view.node)?;
    let member = view.members.iter().find(|member| member.identity == leader)?;
    let address = host_and_port(&member.address, member.user_port);
    let mut leader_client = client.for_node(&address, member.host_name.as_deref()).ok()?;
    leader_client.call().within(LEADER_TIMEOUT).single_round().wall_clock().ok()
}

/// The last known revision up to a point in time, and the first one after it.
struct Boundary {
    time_s: u64,
    /// The highest revision that is dated no later than `time_s`, or 0 if none is known.
    last_before: u64,
    first_after: u64,
    /// The first and the last revision at which a selected key was written in the second `time_s`.
    within_second: Option<RangeInclusive<u64>>,
}

impl Boundary {
    fn add(&mut self, revision: u64, written: Option<&str>) {
        let Some(time_s) = written.and_then(parse_time_s) else { return };
        if time_s <= self.time_s {
            self.last_before = self.last_before.max(revision);
        } else {
            self.first_after = self.first_after.min(revision);
        }
    }

    /// Like [`Boundary::add`], for a write to one of the selected keys.
    fn add_own(&mut self, revision: u64, written: Option<&str>) {
        self.add(revision, written);
        if written.and_then(parse_time_s) == Some(self.time_s) {
            let known = self.within_second.take().unwrap_or(revision..=revision);
            self.within_second = Some(revision.min(*known.start())..=revision.max(*known.end()));
        }
    }

    fn add_own_changes(&mut self, changes: &[HistoryChange]) {
        for change in changes {
            self.add_own(change.revision, change.written.as_deref());
        }
    }

    /// Narrows the boundary with the timestamps of further writes: the history of all keys, even outside `scope`, and
    /// for a prefix the last write of each permanent key, which the history may have dropped.
    fn add_other_writes(&mut self, client: &mut Client, scope: Scope<'_>) -> Result<(), Failure> {
        let query = Query { scope: Scope::All, revision: None, limit: None, with_values: false };
        client.call().each_history_page::<_, Failure>(&query, |_, page: Vec<HistoryChange>| {
            for change in page {
                self.add(change.revision, change.written.as_deref());
            }
            Ok(())
        })?;

        let Scope::Prefix(prefix) = scope else { return Ok(()) };
        client.call().each_key(Listing::of(prefix), |listed| {
            if listed.ttl.is_none() {
                self.add_own(listed.revision, listed.written.as_deref());
            }
            Ok(())
        })
    }

    /// Adds the times at which the values were written that `changes` have replaced. The history can keep a value
    /// longer than the record of its write, and then only a query for that one key returns its time.
    fn add_replaced_values(&mut self, client: &mut Client, changes: &[HistoryChange]) -> Result<(), Failure> {
        let mut keys_by_revision = BTreeMap::new();
        for change in changes {
            if let Previous::Kept(old) = &change.previous {
                keys_by_revision.insert(old.revision, &change.key);
            }
        }

        for (revision, key) in keys_by_revision.into_iter().rev() {
            if self.last_before < revision && revision < self.first_after {
                let query = Query { scope: Scope::Key(key), revision: None, limit: None, with_values: false };
                self.add_own_changes(&client.call().history(&query)?.changes);
            }
        }
        Ok(())
    }

    fn revision(&self) -> Result<u64, Failure> {
        let Boundary { time_s, last_before, first_after, .. } = *self;
        let time = time_text(time_s);
        if last_before == 0 {
            return Err(Failure::no(format!("the history knows of no write up to {time}; {USE_REVISION}")));
        }
        if first_after < last_before {
            return Err(Failure::no(format!(
                "a leader's clock was wrong: revision {first_after} is dated after {time}, and the later \
                 revision {last_before} is not; {USE_REVISION}"
            )));
        }
        Ok(last_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_zone_is_local() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("it is valid");
        let now = "2026-10-26T00:30+01:00".parse::<Timestamp>().expect("it is valid");
        for (text, expected) in [
            ("today", "2026-10-25T23:00:00Z"),
            ("yesterday", "2026-10-24T22:00:00Z"),
            ("2026-07-01", "2026-06-30T22:00:00Z"),
            ("2026-07-01 09:00", "2026-07-01T07:00:00Z"),
            ("2026-01-01T09:00:30", "2026-01-01T08:00:30Z"),
            ("00:10", "2026-10-25T23:10:00Z"),
            ("2026-01-01T09:00-05:00", "2026-01-01T14:00:00Z"),
        ] {
            assert_eq!(
                Moment::parse_at(text, now, &zone),
                Ok(Moment::At(expected.parse().expect("it is valid"))),
                "{text}"
            );
        }
        for (text, reason) in [
            ("2026-10-25T02:30", "twice or never"),
            ("2026-03-29T02:30", "twice or never"),
            ("2026-02-30", "a day"),
            ("2026-07-01T09", "a day"),
            ("09:00+05:00", "a day"),
            ("2026-07-01T09:00[Asia/Tokyo]", "a day"),
        ] {
            assert!(Moment::parse_at(text, now, &zone).is_err_and(|error| error.contains(reason)), "{text}");
        }
    }

    #[test]
    fn a_time_counts_only_if_it_divides_the_revisions() {
        let revision_at = |time_s| {
            let mut boundary =
                Boundary { time_s, last_before: 0, first_after: u64::MAX, within_second: None };
            for (revision, written_s) in [(1, 10), (2, 10), (3, 30), (4, 20), (5, 40)] {
                boundary.add(revision, Some(&time_text(written_s)));
            }
            boundary.revision().ok()
        };
        assert_eq!([9, 10, 19, 20, 29, 30].map(revision_at), [None, Some(2), Some(2), None, None, Some(4)]);
    }
}
