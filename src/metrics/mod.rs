//! What a node counts about itself while it runs, for `GET /metrics`.
//!
//! Counting is one addition to a number in memory. Everything is as large at the end of a year as at the start: there
//! is no list in here that grows. Counters begin at 0 with the process. Nobody here reads a clock; the event loop does,
//! once more per turn than it would otherwise, and the storage twice around each sync.

pub(crate) mod process;

use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

use crate::http::status::Status;
pub use crate::replica::io::StorageUse;
pub use crate::util::histogram::Histogram;

/// The turns of one kind.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Turns {
    /// All of them.
    pub durations: Histogram,
    /// The longest.
    pub longest: Duration,
}

impl Turns {
    fn observe(&mut self, duration: Duration) {
        self.durations.observe(duration);
        self.longest = self.longest.max(duration);
    }
}

/// All turns, from the return of one poll to the call of the next. The turn that is under way is not among them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TurnTimes {
    /// Turns while no snapshot was in the making.
    pub plain: Turns,
    /// Turns at whose beginning or end a snapshot was in the making, the node's own or one from the leader: the turns
    /// that begin and end one are among them.
    pub making_snapshot: Turns,
    began: Option<Duration>,
    was_making_snapshot: bool,
}

impl TurnTimes {
    /// A turn begins, at this time since the start.
    pub fn begin(&mut self, at: Duration) {
        self.began = Some(at);
    }

    /// It ends. What comes before the first [`TurnTimes::begin`] is no turn.
    pub fn end(&mut self, at: Duration, is_making_snapshot: bool) {
        let was_making_snapshot = std::mem::replace(&mut self.was_making_snapshot, is_making_snapshot);
        let Some(began) = self.began.take() else { return };
        let kind = if is_making_snapshot || was_making_snapshot {
            &mut self.making_snapshot
        } else {
            &mut self.plain
        };
        kind.observe(at.saturating_sub(began));
    }
}

/// The names of the classes of status codes (RFC 9110, section 15), as they are counted.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// What a request does with keys, if it is answered as soon as that is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// It reads or lists.
    Read,
    /// It changes.
    Write,
}

/// Requests that were answered: by the class of the answer's status, and how long those with [`Work`] took.
#[derive(Debug, Default)]
pub struct Responses {
    counts: [Cell<u64>; CLASSES.len()],
    reads: RefCell<Histogram>,
    writes: RefCell<Histogram>,
    /// What the clock showed last. Nobody looks at it for each request: one that is answered before the next look took no
    /// time.
    pub time: Cell<Duration>,
}

impl Responses {
    /// Counts an answer.
    pub fn count(&self, status: Status) {
        let class = usize::from(status.code / 100 - 1);
        self.counts[class].update(|count| count + 1);
    }

    /// Counts what the answer was about, and how long it took since the request was there.
    pub fn add_work(&self, work: Work, since: Duration) {
        let durations = if work == Work::Read { &self.reads } else { &self.writes };
        durations.borrow_mut().observe(self.time.get().saturating_sub(since));
    }

    /// How long reads and writes took.
    pub fn by_work(&self) -> [(&'static str, Ref<'_, Histogram>); 2] {
        [("read", self.reads.borrow()), ("write", self.writes.borrow())]
    }

    /// Each class and how many answers there were of it.
    pub fn by_class(&self) -> impl Iterator<Item = (&'static str, u64)> {
        // Nothing is answered with an interim response alone.
        CLASSES.into_iter().zip(self.counts.iter().map(Cell::get)).skip(1)
    }
}

/// Bytes that sockets of one kind have carried, in both directions. Shared by all of them.
#[derive(Debug, Default)]
pub struct Traffic {
    /// All that were read.
    pub received: Cell<u64>,
    /// All that were written.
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
        assert_eq!((times.plain.durations.count(), times.plain.longest), (2, Duration::from_micros(5)));
        assert_eq!(times.making_snapshot.durations.count(), 3);
        assert_eq!(times.making_snapshot.longest, Duration::from_micros(40));
    }

    #[test]
    fn what_comes_before_the_first_poll_is_no_turn() {
        let mut times = TurnTimes::default();
        times.end(Duration::from_secs(3), false);
        assert_eq!(times, TurnTimes::default());
    }
}
