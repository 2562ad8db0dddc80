//! Schedules *erasures*, which remove forgotten values from this node's files. The storage does the work.
//!
//! Each erasure writes one snapshot, and covers all earlier requests to forget values. A pause and a budget bound what
//! erasures write, whatever the clients do. Time is counted in rounds of maintenance, which are a second apart.

use crate::common::limits::MAINTENANCE_PAUSE_MS;
use crate::node::raft::storage::{ErasureStage, NodeStorage, StorageError};
use crate::node::raft::types::Index;
use crate::node::replica::replica::Replica;

/// Maintenance rounds between the beginning of an erasure and its snapshot. In that time, peers can receive
/// the entries that the erasure will drop.
const GRACE_ROUNDS: u32 = 5;
/// Maintenance rounds after an erasure's snapshot in which no further erasure begins.
const PAUSE_ROUNDS: u32 = 20;
/// A forgotten value that is still in the files after this many maintenance rounds causes a warning.
const LATE_ROUNDS: u32 = 60;
/// The burst size of the rate limit on disk writes for erasing forgotten values, in bytes.
const BURST_BYTES: u64 = 1 << 30;
/// Bytes that erasures may write per maintenance round in the long run: 4 GiB a day. With up to 400 KiB of data and
/// history, no erasure ever waits for this. A restart resets the count.
const BYTES_PER_ROUND: u64 = (4 << 30) / (24 * 3_600_000 / MAINTENANCE_PAUSE_MS);
/// What an erasure writes besides its snapshot, in bytes: headers, and the journal of the file system.
const OVERHEAD_BYTES: u64 = 256 << 10;

/// Schedules the erasures that remove forgotten values from this node's files.
#[derive(Debug, Default)]
pub(super) struct Erasures {
    /// The next erasure removes the entries up to this one.
    last: Index,
    /// How many maintenance rounds the oldest request to erase values has waited, among those whose erasure has not
    /// begun.
    waiting: Option<u32>,
    /// How many maintenance rounds the oldest request to erase values has waited, among those that the running erasure
    /// covers.
    running: Option<u32>,
    /// The applied index when a value was last forgotten, if results of earlier writes were still stored for retries.
    /// Those results may reveal the value: they have checksums of their writes, and below format level 4 the values
    /// that they read. So one more erasure is needed when they have all expired.
    outcomes_before: Option<Index>,
    /// The last index of the log in the previous maintenance round.
    log_end: Index,
    /// The disk had no space for the snapshot of the erasure in progress.
    lacks_space: bool,
    /// Maintenance rounds until the next erasure of forgotten values, or its snapshot, may begin.
    pause: u32,
    /// The used part of the write budget, in bytes. Erasures add to it, and each maintenance round lowers it.
    spent_bytes: u64,
}

impl Erasures {
    fn may_write(&self) -> bool {
        self.pause == 0 && self.spent_bytes < BURST_BYTES
    }

    fn schedule(&mut self, last: Index) {
        self.last = last;
        self.waiting.get_or_insert(0);
    }

    fn on_begun(&mut self) {
        self.running = self.waiting.take();
        self.lacks_space = false;
        self.pause = GRACE_ROUNDS;
        self.spent_bytes += OVERHEAD_BYTES;
    }

    fn on_snapshot(&mut self, bytes: u64) {
        self.pause = PAUSE_ROUNDS;
        self.lacks_space = false;
        // Zeros then replace the previous snapshot. Those for the log are no more than the log has written.
        self.spent_bytes += 2 * bytes;
    }

    /// Counts a maintenance round. Returns whether an erasure has just become overdue.
    fn count_round(&mut self) -> bool {
        self.pause = self.pause.saturating_sub(1);
        self.spent_bytes = self.spent_bytes.saturating_sub(BYTES_PER_ROUND);
        for rounds in self.waiting.iter_mut().chain(&mut self.running) {
            *rounds = rounds.saturating_add(1);
        }
        self.running.or(self.waiting) == Some(LATE_ROUNDS)
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Schedules an erasure of old data from this node's files, because the entry that was just applied has ordered
    /// values to be forgotten.
    pub(super) fn on_forgotten(&mut self) -> Result<(), StorageError> {
        self.raft.storage_mut().set_erasure_due(true)?;
        self.schedule_erasure_if_due();
        Ok(())
    }

    /// Schedules an erasure if the storage has recorded that one is due. Call it whenever the state was loaded from a
    /// snapshot, which may cover a request to forget values.
    pub(super) fn schedule_erasure_if_due(&mut self) {
        if !self.raft.storage().is_erasure_due() {
            return;
        }

        let applied = self.store.applied_index();
        self.erasures.schedule(applied);
        if self.store.has_outcome_before(applied) {
            self.erasures.outcomes_before = Some(applied);
        }
    }

    /// Begins an erasure if one is due, and notices its end. Call it in each round of maintenance.
    pub(super) fn maintain_erasures(&mut self) -> Result<(), StorageError> {
        if self.raft.storage().erasure_stage() == ErasureStage::Idle && self.erasures.running.take().is_some()
        {
            self.report_erasure();
        }
        let is_late = self.erasures.count_round();
        if is_late {
            log::warn!("deleted values are still in this node's files after a minute: {}", self.why_late());
        }
        self.wait_for_idle_log();

        // The leader's snapshot is about to replace the state, and has made an erasure due.
        let is_installing = self.raft.is_receiving_snapshot() || self.restoring.is_some();
        if is_installing || self.erasures.running.is_some() {
            return Ok(());
        }

        let erasures = &mut self.erasures;
        if erasures.outcomes_before.take_if(|index| !self.store.has_outcome_before(*index)).is_some() {
            erasures.schedule(self.store.applied_index());
        }
        if erasures.waiting.is_some() && erasures.may_write() {
            self.raft.storage_mut().begin_erasure(erasures.last);
            erasures.on_begun();
        }

        let is_due =
            erasures.waiting.is_some() || erasures.running.is_some() || erasures.outcomes_before.is_some();
        self.raft.storage_mut().set_erasure_due(is_due)
    }

    /// Postpones the erasure of forgotten values until the log stops growing, if the disk has no space for a new log
    /// segment. New entries then go into the segment that must be erased. That segment can be dropped only if a
    /// snapshot covers all of it, so one new entry would make the snapshot useless.
    fn wait_for_idle_log(&mut self) {
        let erasures = &mut self.erasures;
        let storage = self.raft.storage();
        let has_grown =
            std::mem::replace(&mut erasures.log_end, storage.last_index()) != storage.last_index();
        if has_grown && matches!(storage.erasure_stage(), ErasureStage::LacksFile(_)) {
            erasures.pause = erasures.pause.max(GRACE_ROUNDS);
        }
    }

    /// Whether a snapshot should begin now, so that the erasure in progress can drop old entries. None begins while a
    /// peer is receiving the current snapshot: that peer would have to start again, and might never catch up.
    pub(super) fn is_snapshot_due_for_erasure(&self) -> bool {
        let index = match self.raft.storage().erasure_stage() {
            ErasureStage::NeedsSnapshot(index) | ErasureStage::LacksFile(index) => index,
            ErasureStage::Idle | ErasureStage::Working => return false,
        };
        self.store.applied_index() >= index && self.erasures.may_write() && !self.raft.is_sending_snapshot()
    }

    /// Reserves disk space for a snapshot of `bytes` that only an erasure needs, and charges it to the write
    /// budget. Without space the erasure waits, but the node refuses no write because of that.
    pub(super) fn admit_erasure_snapshot(&mut self, bytes: u64) -> Result<bool, StorageError> {
        let has_space = self.raft.storage_mut().reserve_snapshot(bytes)?;
        if has_space {
            self.erasures.on_snapshot(bytes);
        } else {
            self.erasures.pause = GRACE_ROUNDS;
            self.erasures.lacks_space = true;
        }
        Ok(has_space)
    }

    fn report_erasure(&self) {
        log::info!("erased deleted values from the log, the snapshot and the spare files");
        let set_aside = self.raft.storage().set_aside_files();
        if !set_aside.is_empty() {
            log::warn!(
                "files that were set aside may still have deleted values: {}. The node removes them when it has \
                 caught up",
                set_aside.join(", ")
            );
        }
    }

    fn why_late(&self) -> String {
        let storage = self.raft.storage();
        let lacks_file = matches!(storage.erasure_stage(), ErasureStage::LacksFile(_));
        if let Some(excess_bytes) = self.erasures.spent_bytes.checked_sub(BURST_BYTES) {
            let seconds = excess_bytes.div_ceil(BYTES_PER_ROUND) * MAINTENANCE_PAUSE_MS / 1_000;
            format!(
                "to spare the disk, the next erasure waits {seconds} s. A restart of the node ends that wait"
            )
        } else if self.erasures.lacks_space || lacks_file || storage.is_full() {
            String::from("the disk has no space for a snapshot or a log file. Free disk space")
        } else if self.raft.is_sending_snapshot() || self.raft.is_receiving_snapshot() {
            String::from("the erasure waits until a snapshot has reached another node")
        } else if self.raft.leader().is_none() {
            String::from("the erasure waits until the cluster has a leader")
        } else {
            String::from("the disk is slow, and the erasure continues")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of erasures in a day in which one is always due.
    fn erasures_in_a_day(snapshot_bytes: u64) -> u64 {
        let mut erasures = Erasures::default();
        let mut count = 0;
        for _ in 0..86_400 {
            erasures.count_round();
            erasures.waiting.get_or_insert(0);
            if !erasures.may_write() {
                continue;
            }
            if erasures.running.take().is_some() {
                erasures.on_snapshot(snapshot_bytes);
                count += 1;
            } else {
                erasures.on_begun();
            }
        }
        count
    }

    #[test]
    fn the_first_day_of_erasures_writes_five_gibibytes() {
        for snapshot_bytes in [8 << 20, 150 << 20, 2 << 30] {
            let bytes = 2 * snapshot_bytes + OVERHEAD_BYTES;
            let written = erasures_in_a_day(snapshot_bytes) * bytes;
            assert!(written.abs_diff(5 << 30) <= bytes, "{written} bytes for snapshots of {snapshot_bytes}");
        }
    }

    #[test]
    fn little_data_never_waits_for_the_budget() {
        let mut erasures = Erasures::default();
        erasures.on_begun();
        erasures.on_snapshot(400 << 10);
        for _ in 0..GRACE_ROUNDS + PAUSE_ROUNDS {
            erasures.count_round();
        }
        assert_eq!(erasures.spent_bytes, 0);
    }
}
