//! Checks that a job's `--every` and `--late-after` fit the starts of its timer. It does no I/O.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::tools::duration::exact_text;
use crate::tools::failover::install::calendar::Calendar;
use crate::tools::failover::lock::once::Once;
use crate::tools::failover::lock::once::period::{Period, limit_for};

/// What the coming starts of a timer mean for its job.
pub(super) struct Schedule {
    /// Whether the timer must use UTC. In local time, it would pause during the hour that autumn repeats.
    pub(super) needs_utc: bool,
    /// The `--late-after` that the job needs in place of its default.
    pub(super) late_after: Option<Duration>,
    /// The likely mistakes.
    pub(super) doubts: Vec<String>,
}

/// The runs that a timer starts if each of them succeeds: the first start of each period.
#[derive(Default)]
struct Runs {
    longest_gap: Duration,
    /// The first start that finds its period used, and the start that has used it.
    shared_period: Option<[Timestamp; 2]>,
}

impl Schedule {
    /// `local` is the time zone of the host.
    pub(super) fn new(calendar: &Calendar, job: &Once, period: Period, local: &TimeZone) -> Schedule {
        let needs_utc = calendar.is_hourly && calendar.zone.is_none();
        let zone = if needs_utc { TimeZone::UTC } else { calendar.zone.as_ref().unwrap_or(local).clone() };
        let runs = Runs::of(calendar.starts(&zone), period, local);

        let mut doubts = Vec::new();
        let has_retries = job.until_success && runs.shared_period.is_some();
        if !has_retries {
            doubts.extend(describe_skipped_start(calendar, &zone));
        }
        if let Some(starts) = runs.shared_period
            && !job.until_success
        {
            let [first, second] = starts.map(|start| local.to_datetime(start).strftime("%F %T"));
            doubts.push(format!(
                "the starts at {first} and {second} are in one period of --every, so the second would not run the \
                 job; shorten --every, or add --until-success if the second is only a retry"
            ));
        }

        let needed_limit = limit_for(runs.longest_gap);
        if job.late_after.is_some_and(|limit| limit <= runs.longest_gap) {
            doubts.push(format!(
                "two runs can be {} apart, so the job would be late before it is due; omit --late-after, or raise it \
                 to {}",
                exact_text(runs.longest_gap),
                exact_text(needed_limit)
            ));
        }
        let needs_limit = job.late_after.is_none() && runs.longest_gap > period.longest();
        Schedule { needs_utc, late_after: if needs_limit { Some(needed_limit) } else { None }, doubts }
    }
}

impl Runs {
    fn of(mut starts: impl Iterator<Item = Timestamp>, period: Period, local: &TimeZone) -> Runs {
        let mut runs = Runs::default();
        let Some(mut last_run) = starts.next() else { return runs };
        for start in starts {
            if period.beginning(start, local) == period.beginning(last_run, local) {
                runs.shared_period.get_or_insert([last_run, start]);
            } else {
                runs.longest_gap = runs.longest_gap.max(start.duration_since(last_run).unsigned_abs());
                last_run = start;
            }
        }
        runs
    }
}

/// Describes a start that the clocks skip in spring, such as 02:30 in Berlin. For a start every two hours,
/// `1/2:00` avoids that there.
fn describe_skipped_start(calendar: &Calendar, zone: &TimeZone) -> Option<String> {
    let skipped = calendar.first_skipped(zone)?;
    let later = zone.to_datetime(zone.to_ambiguous_timestamp(skipped).later().ok()?);
    Some(format!(
        "the clocks skip {} on {}, so the job would not start then; shift all starts of --at, so that this one is at a time such as {}",
        skipped.strftime("%R"),
        skipped.date(),
        later.strftime("%R")
    ))
}
