//! A write must not be applied after one that was sent later than its own timeout. Its client may have given up by
//! then, and other clients may have written newer values.
//!
//! A node cannot know how long a request was in transit, and does not notice a pause shorter than [`STANDSTILL_MS`].
//! The check allows that much. It is off in runs where requests are slow for other reasons.
//!
//! The timeout of a pipelined write begins when the requests before it are answered, or when its user gives up.

use std::collections::{BTreeMap, BTreeSet};

use keva::limits::STANDSTILL_MS;

use crate::plan::{Class, Plan};

/// See the module documentation. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct LateWrites {
    /// How long after its user has given up a write may still be applied. `None` disables the check.
    granted: Option<u64>,
    /// By tag: when each write was first sent, and until when its user waited for it.
    awaited: BTreeMap<u64, (u64, u64)>,
    /// The writes whose users still wait for an earlier answer on the same connection.
    queued: BTreeSet<u64>,
    /// The time and tag of the most recently sent write in the log.
    newest: (u64, u64),
}

impl LateWrites {
    pub(crate) fn new(plan: &Plan) -> LateWrites {
        let is_slow = [Class::Narrow, Class::Large, Class::Bulk].iter().any(|class| plan.classes.has(*class));
        let granted = (plan.timeout_ms + STANDSTILL_MS) * 1000 + 20 * plan.delay_mean + 100_000;
        // One clock may run at four fifths of true time.
        let granted = if plan.classes.has(Class::Drift) { granted * 5 / 4 } else { granted };
        LateWrites { granted: (!is_slow).then_some(granted), ..LateWrites::default() }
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

    /// The next log entry applies the write. `leapt`: the total error of the clocks.
    pub(crate) fn on_executed(&mut self, tag: u64, leapt: u64) {
        let (first, last) = self.awaited[&tag];
        if let Some(granted) = self.granted
            && !self.queued.contains(&tag)
        {
            let (asked, newer) = self.newest;
            assert!(
                asked <= last + granted + leapt,
                "write {tag} was given up at {last} us, and is applied after {newer}, which was sent at {asked} us"
            );
        }
        self.newest = self.newest.max((first, tag));
    }
}
