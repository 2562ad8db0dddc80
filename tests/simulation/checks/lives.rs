//! No key loses its life early: checked against true time, with what the simulation itself does to the clocks.
//!
//! Where all clocks run as they should, a life may be short only by the rounding to milliseconds, once per leader. A
//! clock that was ahead of its leader's at any time stays ahead for as long as that leader is in office, and makes
//! lives short when its node leads next. So where clocks leap, stand still or run at different rates, all by which they
//! were apart at any time is granted.

use std::collections::BTreeMap;

use crate::plan::{Class, Plan};

/// See the module's text. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Ttls {
    pub(crate) now: u64,
    /// How far clocks leapt, or others did while one stood still, all together.
    pub(crate) leapt: u64,
    drifts: bool,
    /// When a request with a number was first sent.
    asked: BTreeMap<u64, u64>,
    /// How many lives ended.
    pub(crate) count: u64,
}

impl Ttls {
    pub(crate) fn new(plan: &Plan) -> Ttls {
        Ttls { drifts: plan.classes.has(Class::Drift), ..Ttls::default() }
    }

    /// How far any clock may have come, in milliseconds.
    pub(crate) fn most_ms(&self) -> u64 {
        (self.now * 6 / 5 + self.leapt) / 1000
    }

    /// A request leaves its user for the first time.
    pub(crate) fn on_ask(&mut self, tag: u64) {
        self.asked.entry(tag).or_insert(self.now);
    }

    /// It is known that a key that this request gave a life is gone.
    pub(crate) fn check_expired(&mut self, tag: u64, ttl_ms: u64, terms: u64) {
        self.count += 1;
        self.check_spent(tag, ttl_ms, self.now, terms);
    }

    /// Somebody was told by `until` that so much of the life is over that this request gave.
    pub(crate) fn check_spent(&self, tag: u64, spent_ms: u64, until: u64, terms: u64) {
        let asked = self.asked.get(&tag).expect("somebody asked for it");
        // One clock may have been slow up to here, and another one fast.
        let fast = if self.drifts { until * 2 / 5 } else { 0 };
        let lived = until - asked;
        let granted = fast + self.leapt + (terms + 1) * 1000;
        assert!(
            lived + granted >= spent_ms * 1000,
            "{spent_ms} ms of a life were over after {lived} us; {granted} us are granted"
        );
    }
}
