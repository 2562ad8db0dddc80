//! Backpressure on writes, by the work in the leader's log that it has yet to apply.
//!
//! Each node starts further writes when it has applied its earlier ones. So without a bound here, idle followers could
//! fill the log faster than a busy leader applies it, and all writes of the leader's own clients would time out.

use crate::limits::APPLY_BYTES_PER_TURN_MAX;
use crate::raft::in_flight::InFlight;
use crate::raft::types::Index;
use crate::replica::applying::APPLY_BYTES_PER_ENTRY_MIN;

/// The weight of the entries that one turn applies. A small entry weighs 1; a sum of bytes could overflow 32 bits.
const TURN_WEIGHT: usize = APPLY_BYTES_PER_TURN_MAX / APPLY_BYTES_PER_ENTRY_MIN;
/// Above this weight, a leader that is behind appends no write.
const WEIGHT_MAX: usize = 8 * TURN_WEIGHT;
/// The highest weight that one entry counts for. One long entry alone must not keep other writes out of the log.
const ENTRY_WEIGHT_MAX: usize = WEIGHT_MAX / 4;

/// The work of the entries that the leader has appended but not yet applied.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// The entries that are not applied yet, with their weights as their sizes.
    entries: InFlight,
    /// Whether the last turn has left committed entries unapplied. Otherwise the entries wait only for disks
    /// and links.
    is_behind: bool,
}

impl Backlog {
    pub(super) fn add(&mut self, index: Index, work_bytes: usize) {
        let weight = work_bytes / APPLY_BYTES_PER_ENTRY_MIN;
        self.entries.add(index, weight.clamp(1, ENTRY_WEIGHT_MAX));
    }

    pub(super) fn advance_to(&mut self, committed: Index, applied: Index) {
        self.entries.free_to(applied);
        self.is_behind = applied < committed;
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_behind && self.entries.bytes() > WEIGHT_MAX
    }
}
