//! A write must not be applied after one that was sent later than its own timeout. Its client may have given up by
//! then, and other clients may have written newer values.
//!
//! A node cannot know how long a request was in transit, and the leader takes a forwarded write until [`STANDSTILL_MS`]
//! after its deadline. The check allows that much. A node also notices no pause shorter than that, so the check adds the
//! two longest such pauses of the node that got the write. The check is off in runs where requests are slow for other reasons.
//!
//! The timeout of a pipelined write begins when the requests before it are answered, or when its user gives up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use keva::common::limits::STANDSTILL_MS;

use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan};

/// A request can wait through this many pauses: one before its connection is accepted, and one before it is read.
const PAUSES_PER_REQUEST: usize = 2;

/// See the module documentation. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct LateWrites {
    /// How long after its user has given up a write may still be applied. `None` disables the check.
    granted: Option<u64>,
    /// The timeout of requests.
    timeout: u64,
    /// By tag: when each write was first sent, and until when its user waited for it.
    awaited: BTreeMap<u64, (u64, u64)>,
    /// The writes whose users still wait for an earlier answer on the same connection.
    queued: BTreeSet<u64>,
    /// The time and tag of the most recently sent write in the log.
    newest: (u64, u64),
    /// The longest pause that a node may not notice.
    short_pause_max: u64,
    /// By node: the pauses and the waits for the disk that were too short to be noticed.
    short_pauses: BTreeMap<usize, Vec<Range<u64>>>,
}

impl LateWrites {
    pub(crate) fn new(plan: &Plan) -> LateWrites {
        let is_slow = [Class::SmallBuffers, Class::LargeValues, Class::LargeSnapshot]
            .iter()
            .any(|class| plan.classes.has(*class));
        let granted = (plan.timeout_ms + STANDSTILL_MS) * 1000 + 20 * plan.delay_mean + 100_000;
        // One clock may run at four fifths of true time.
        let in_true_time =
            |micros: u64| if plan.classes.has(Class::ClockDrift) { micros * 5 / 4 } else { micros };
        LateWrites {
            granted: (!is_slow).then_some(in_true_time(granted)),
            timeout: plan.timeout_ms * 1000,
            short_pause_max: in_true_time(STANDSTILL_MS * 1000),
            ..LateWrites::default()
        }
    }

    /// A user sends a write, or has waited for it until now.
    pub(crate) fn on_awaited(&mut self, tag: u64, now: u64) {
        self.awaited.entry(tag).or_insert((now, now)).1 = now;
        self.queued.remove(&tag);
    }

    /// The write was sent behind a request that has no answer yet.
    pub(crate) fn on_queued(&mut self, tag: u64) {
        self.queued.insert(tag);
    }

    pub(crate) fn on_pause(&mut self, node: usize, pause: Range<u64>) {
        if pause.end - pause.start <= self.short_pause_max {
            self.short_pauses.entry(node).or_default().push(pause);
        }
    }

    /// How long a request may have waited for `node` during `span`, without the node noticing.
    fn unnoticed_during(&self, node: usize, span: &Range<u64>) -> u64 {
        let overlap =
            |pause: &Range<u64>| pause.end.min(span.end).saturating_sub(pause.start.max(span.start));
        let mut lengths: Vec<u64> = self.short_pauses.get(&node).into_iter().flatten().map(overlap).collect();
        lengths.sort_unstable();
        lengths.iter().rev().take(PAUSES_PER_REQUEST).sum()
    }

    /// Whether the log has a write that was sent after this one's timeout was over.
    pub(crate) fn is_overtaken(&self, tag: u64) -> bool {
        self.awaited.get(&tag).is_some_and(|(_, last)| last + self.timeout < self.newest.0)
    }

    /// The next log entry applies the write, which the node `origin` got from its user. `leapt`: the total error of
    /// the clocks.
    pub(crate) fn on_executed(&mut self, tag: u64, origin: usize, leapt: u64, marks: &mut Vec<Mark>) {
        if self.granted.is_some() && self.queued.contains(&tag) && self.is_overtaken(tag) {
            marks.push(Mark::QueuedWriteAppliedLate);
        }

        let (first, last) = self.awaited[&tag];
        if let Some(granted) = self.granted
            && !self.queued.contains(&tag)
        {
            let (asked, newer) = self.newest;
            let excess = asked.saturating_sub(last + granted + leapt);
            assert!(
                excess == 0 || excess <= self.unnoticed_during(origin, &(last..asked)),
                "write {tag} was given up at {last} us, and is applied after {newer}, which was sent at {asked} us"
            );
            if excess > 0 && self.unnoticed_during(origin, &(last..asked)) > self.short_pause_max {
                marks.push(Mark::WriteWaitedThroughTwoPauses);
            }
        }
        self.newest = self.newest.max((first, tag));
    }
}
