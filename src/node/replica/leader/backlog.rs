//! Backpressure: delays new writes while the leader has too many entries left to apply.
//!
//! Each node starts further writes when it has applied its earlier ones. So without a bound here, idle followers could
//! fill the log faster than a busy leader applies it, and all writes of the leader's own clients would time out.

use crate::common::limits::APPLY_BYTES_PER_TURN_MAX;
use crate::node::raft::in_flight::InFlight;
use crate::node::raft::types::Index;
use crate::node::replica::applying::APPLY_BYTES_PER_ENTRY_MIN;

/// How much work one turn of the poll loop can apply, as a weight: a small entry weighs 1. Work is not counted in
/// bytes, because their sum could overflow 32 bits.
const TURN_WEIGHT: usize = APPLY_BYTES_PER_TURN_MAX / APPLY_BYTES_PER_ENTRY_MIN;
/// The limit on the work in unapplied entries, where a small entry counts as 1. Above it, a leader that is behind with
/// applying appends no write.
const WEIGHT_MAX: usize = 8 * TURN_WEIGHT;
/// The cap on the weight (estimated work) of one entry, so that a single expensive entry cannot fill the backlog and
/// block other writes.
const ENTRY_WEIGHT_MAX: usize = WEIGHT_MAX / 4;

/// The work of the entries that the leader has appended but not yet applied.
#[derive(Default, Debug)]
pub(super) struct Backlog {
    /// The entries that are not applied yet. The size recorded for each is its weight (estimated work), not its bytes.
    entries: InFlight,
    /// Whether the last turn has left committed entries unapplied. If not, the backlog is waiting for disks and the
    /// network, not for the state machine, and delays no write.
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
