//! The counters and histograms that `GET /metrics` reports.
//!
//! Counting is one addition in memory, and memory use is constant. Counters start at 0 with the process. This
//! module reads no clock: the event loop reads it one extra time per turn, and the storage before and after
//! each sync.
//!
//! # How to add a metric
//!
//! 1. Find the value in [`NodeView`](crate::node::api::status::view::NodeView). If it is not there yet:
//!    - To count something about requests, add a `Cell<u64>` to [`Responses`] and increment it where the
//!      event happens.
//!    - For the state of the replica or the disk, add a field to
//!      [`ReplicaStatus`](crate::node::replica::io::ReplicaStatus) or [`StorageUse`](crate::node::replica::io::StorageUse).
//!      All three types are part of
//!      the view already. The tests build a `ReplicaStatus` too, as `cargo check --all-targets` shows.
//!    - To count something in the state machine, add a field to `kv::store::Store`, keep it in
//!      `Store::replace`, and report it in `ReplicaStatus`. It also counts the entries that are applied again
//!      after a restart.
//! 2. `api/status/metrics.rs`: add a line such as `page.counter(name, help, value)` or
//!    `page.gauge(name, help, value)` to one of the `describe_` functions. The naming rules are at the top of
//!    that file.
//! 3. Add one test that checks the sample in the output of `metrics::metrics(&view)`, as
//!    `tests/http/summary.rs` does for `keva_works`.

use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

use crate::common::util::histogram::Histogram;
use crate::node::http::status::Status;

/// The durations of one kind of turn.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Turns {
    /// The histogram of all durations.
    pub durations: Histogram,
    /// The longest duration.
    pub longest: Duration,
}

impl Turns {
    fn observe(&mut self, duration: Duration) {
        self.durations.observe(duration);
        self.longest = self.longest.max(duration);
    }
}

/// The durations of completed turns, each from the return of one poll to the call of the next.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TurnTimes {
    /// Turns without a snapshot in progress.
    pub plain: Turns,
    /// Turns at whose start or end a snapshot was being written or received. This includes the turns that
    /// start and finish a snapshot.
    pub making_snapshot: Turns,
    began: Option<Duration>,
    was_making_snapshot: bool,
}

impl TurnTimes {
    /// Starts a turn. `at` is the time since the process started.
    pub fn begin(&mut self, at: Duration) {
        self.began = Some(at);
    }

    /// Ends the turn. Does not record anything before the first [`TurnTimes::begin`].
    pub fn end(&mut self, at: Duration, is_making_snapshot: bool) {
        let has_snapshot = is_making_snapshot || self.was_making_snapshot;
        self.was_making_snapshot = is_making_snapshot;
        let Some(began) = self.began.take() else { return };

        let kind = if has_snapshot { &mut self.making_snapshot } else { &mut self.plain };
        kind.observe(at.saturating_sub(began));
    }
}

/// The labels of the status classes (RFC 9110, section 15).
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The kind of a timed request. Watches and long polls are not timed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// A read or a listing.
    Read,
    /// A write.
    Write,
}

/// Counts responses by status class, and records the durations of reads and writes.
#[derive(Debug, Default)]
pub struct Responses {
    counts: [Cell<u64>; CLASSES.len()],
    reads: RefCell<Histogram>,
    writes: RefCell<Histogram>,
    /// The rate limit for searches of the help: a second of `time`, and the number of searches in that second.
    help_searches: Cell<(u64, u32)>,
    /// The last clock reading. The clock is not read for each request, so a request that is answered before
    /// the next reading has the duration 0.
    pub time: Cell<Duration>,
}

impl Responses {
    /// Counts a response.
    pub fn count(&self, status: Status) {
        let class = usize::from(status.code / 100 - 1);
        self.counts[class].update(|count| count + 1);
    }

    /// Counts a search of the help, and returns how many there were in this second.
    pub(crate) fn count_help_search(&self) -> u32 {
        let second = self.time.get().as_secs();
        let (counted_second, earlier) = self.help_searches.get();
        let count = if counted_second == second { earlier.saturating_add(1) } else { 1 };
        self.help_searches.set((second, count));
        count
    }

    /// Records the duration of a read or write that arrived at `since`.
    pub(crate) fn add_work(&self, work: Work, since: Duration) {
        let durations = if work == Work::Read { &self.reads } else { &self.writes };
        let duration = self.time.get().saturating_sub(since);
        durations.borrow_mut().observe(duration);
    }

    /// How long reads and writes took.
    pub(crate) fn by_work(&self) -> [(&'static str, Ref<'_, Histogram>); 2] {
        [("read", self.reads.borrow()), ("write", self.writes.borrow())]
    }

    /// The number of responses in each status class.
    pub(crate) fn by_class(&self) -> impl Iterator<Item = (&'static str, u64)> {
        // 1xx is never a final response.
        CLASSES.into_iter().zip(self.counts.iter().map(Cell::get)).skip(1)
    }
}

/// Bytes transferred by all sockets of one kind. The sockets share one instance.
#[derive(Debug, Default)]
pub struct Traffic {
    /// Bytes read.
    pub received: Cell<u64>,
    /// Bytes written.
    pub sent: Cell<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_counts_from_its_first_turn_to_its_last() {
        let mut times = TurnTimes::default();
        let mut turn = |micros: u64, is_making_at_end| {
            times.begin(Duration::from_secs(1));
            times.end(Duration::from_secs(1) + Duration::from_micros(micros), is_making_at_end);
        };

        turn(1, false);
        turn(20, true);
        turn(30, true);
        turn(40, false);
        turn(5, false);

        assert_eq!(times.plain.durations.count(), 2);
        assert_eq!(times.plain.longest, Duration::from_micros(5));
        assert_eq!(times.making_snapshot.durations.count(), 3);
        assert_eq!(times.making_snapshot.longest, Duration::from_micros(40));
    }

    #[test]
    fn time_before_the_first_poll_is_not_counted() {
        let mut times = TurnTimes::default();
        times.end(Duration::from_secs(3), false);
        assert_eq!(times, TurnTimes::default());
    }
}
