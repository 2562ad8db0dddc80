//! No key expires early. This is checked against true time, allowing for what the simulator does to the clocks.
//!
//! With correct clocks, a TTL may be short only by the rounding to milliseconds, once per leader. A clock that was ever
//! ahead of the leader's stays ahead during that leadership, and shortens TTLs if its node leads next. So where clocks
//! leap, stop or drift, the check allows the sum of all their differences.

use std::collections::BTreeMap;

use crate::runner::plan::{Class, Plan};

/// See the module documentation. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Ttls {
    pub(crate) now: u64,
    /// Time that has passed for all clocks at once, without any event. `now` includes it.
    skipped: u64,
    /// The sum of all clock leaps. A clock that stops counts as a leap of the others.
    pub(crate) leapt: u64,
    pub(super) drifts: bool,
    /// By tag: when each request was first sent.
    asked: BTreeMap<u64, u64>,
    /// How many keys have expired.
    pub(crate) count: u64,
}

impl Ttls {
    pub(crate) fn new(plan: &Plan) -> Ttls {
        Ttls { drifts: plan.classes.has(Class::ClockDrift), ..Ttls::default() }
    }

    /// The next event is at this virtual time.
    pub(crate) fn advance_to(&mut self, at: u64) {
        self.now = at + self.skipped;
    }

    /// True time passes, and all clocks leap by the same amount.
    pub(crate) fn skip(&mut self, micros: u64) {
        self.skipped += micros;
        self.now += micros;
    }

    /// An upper bound for all clocks, in milliseconds.
    pub(crate) fn most_ms(&self) -> u64 {
        (self.now * 6 / 5 + self.leapt) / 1000
    }

    /// A user sends a request for the first time.
    pub(crate) fn on_ask(&mut self, tag: u64) {
        self.asked.entry(tag).or_insert(self.now);
    }

    /// A key that got its TTL from this request has expired.
    pub(crate) fn check_expired(&mut self, tag: u64, ttl_ms: u64, terms: u64) {
        self.count += 1;
        self.check_spent(tag, ttl_ms, self.now, terms);
    }

    /// By `until`, a client was told that `spent_ms` of the TTL from this request have passed.
    pub(crate) fn check_spent(&self, tag: u64, spent_ms: u64, until: u64, terms: u64) {
        let asked = self.asked.get(&tag).expect("a user sent this request");
        let lived = until - asked;
        let granted = self.tolerance_us(until, terms);
        assert!(
            lived + granted >= spent_ms * 1000,
            "{spent_ms} ms of a TTL were used up after {lived} us; the tolerance is {granted} us"
        );
    }

    /// By how much logical time may have gained on true time by `until`.
    pub(crate) fn tolerance_us(&self, until: u64, terms: u64) -> u64 {
        // One clock may have been slow up to here, and another one fast.
        let fast = if self.drifts { until * 2 / 5 } else { 0 };
        fast + self.leapt + (terms + 1) * 1000
    }
}
