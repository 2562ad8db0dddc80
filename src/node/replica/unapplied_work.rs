//! The work of this node's large writes that are not applied yet.
//!
//! A write counts even after its client has gone or has timed out. Otherwise a client that does not wait could queue
//! unlimited work ahead of other clients' requests.

use std::collections::BTreeMap;

use crate::common::util::time::Millis;

/// The estimated work of this node's large writes that are not applied yet. `server/large_writes.rs` bounds them.
#[derive(Debug, Default)]
pub(super) struct UnappliedWork {
    /// For the sequence number of each write: its work in bytes, and when it counts as lost.
    writes: BTreeMap<u64, (usize, Millis)>,
    bytes: u64,
}

impl UnappliedWork {
    pub(super) fn bytes(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }

    pub(super) fn add(&mut self, seq: u64, bytes: usize, lost_at: Millis) {
        self.writes.insert(seq, (bytes, lost_at));
        self.bytes += bytes as u64;
    }

    pub(super) fn remove(&mut self, seq: u64) {
        if let Some((bytes, _)) = self.writes.remove(&seq) {
            self.bytes -= bytes as u64;
        }
    }

    /// Removes the oldest writes while `is_over` returns true. It gets each write's sequence number, and the time at
    /// which the write counts as lost.
    pub(super) fn remove_while(&mut self, is_over: impl Fn(u64, Millis) -> bool) {
        while let Some((&seq, &(_, lost_at))) = self.writes.first_key_value()
            && is_over(seq, lost_at)
        {
            self.remove(seq);
        }
    }
}
