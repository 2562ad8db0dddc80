//! The leader limits the old versions of keys, so that they never use memory or disk space that current keys need.
//!
//! All nodes must drop the same versions, so the limits go through the log. The leader logs the memory limit well
//! before it is reached. From then on, the state machine drops versions as the keys grow. The leader also logs the
//! limit if one node has far less memory than the others, which then delay their large writes: see
//! `write_window_bytes`.
//!
//! A full disk cannot be foreseen. When a disk is full, older versions are dropped: they may be the cause, and
//! otherwise deleting a key would free no space. The newest versions stay, because more often another program has
//! filled the disk.

use crate::common::limits::{VERSIONS_BYTES_ON_FULL_DISK, VERSIONS_BYTES_ON_ONE_FULL_DISK};
use crate::node::kv::command::Command;
use crate::node::kv::version::VersionLimits;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::replica::leader::Leader;
use crate::node::replica::leader::own_entries::OwnEntry;
use crate::node::replica::shares::{shares_of, write_window};

impl<S: NodeStorage> Leader<'_, S> {
    /// Proposes new memory and disk limits for the old versions of keys, if those limits have changed. Called before
    /// the turn's client writes.
    pub(in crate::node::replica) fn propose_version_limits(&mut self) -> Result<(), StorageError> {
        if self.is_pending(OwnEntry::LimitVersions) || self.is_paused() {
            return Ok(());
        }

        let logged = self.store.versions().limits();
        let limits = VersionLimits {
            memory_bytes: self.memory_limit_for_versions(logged.memory_bytes),
            disk_bytes: self.disk_limit_for_versions(logged.disk_bytes),
        };
        if limits == logged {
            return Ok(());
        }

        let is_appended = self.append_or_pause(OwnEntry::LimitVersions, Command::LimitVersions(limits))?;
        if is_appended && limits.disk_bytes != logged.disk_bytes {
            match limits.disk_bytes {
                Some(bytes) => {
                    log::warn!("disk space is short, so the history is limited to {bytes} bytes");
                }
                None => log::info!("the disks have space again, so the history can grow"),
            }
        }
        Ok(())
    }

    fn memory_limit_for_versions(&self, logged: Option<u64>) -> Option<u64> {
        // Most turns end here: even the limits that do not count are far away.
        let (lowest_known, highest) = self.range_of_limits();
        if logged.is_none() && !self.must_log_limit(lowest_known, highest) {
            return None;
        }

        let lowest = self.lowest_limit().unwrap_or(u64::MAX);
        if let Some(limit) = logged
            && (lowest == limit || (lowest > limit && !self.knows_all_limits()))
        {
            return logged;
        }

        if self.must_log_limit(lowest, highest) { Some(lowest) } else { None }
    }

    fn must_log_limit(&self, lowest: u64, highest: u64) -> bool {
        let needed_soon = self.store.memory_bytes() + 2 * self.store.versions().keep_bytes();
        needed_soon > lowest || self.could_overrun(lowest, highest)
    }

    /// Whether nodes with the `highest` memory limit could send at least twice as many bytes of large writes as a node
    /// with the `lowest` limit has memory for.
    fn could_overrun(&self, lowest: u64, highest: u64) -> bool {
        let window = |limit| write_window(shares_of(self.store, limit), self.raft.configuration());
        lowest < highest && 2 * window(lowest) <= window(highest)
    }

    /// The lowest and the highest memory limit of all nodes that this leader has heard of.
    fn range_of_limits(&self) -> (u64, u64) {
        let own = self.memory.map_or(u64::MAX, |memory| memory.data_bytes_max);
        let peers = self.leadership.peer_limits.values();
        peers.fold((own, own), |(lowest, highest), limit| (lowest.min(*limit), highest.max(*limit)))
    }

    /// Whether each live voter has reported its memory limit to this leader.
    fn knows_all_limits(&self) -> bool {
        let mut peers = self.raft.configuration().voters().filter(|id| *id != self.raft.id());
        peers.all(|id| self.leadership.peer_limits.contains_key(&id) || self.raft.is_silent(self.now, id))
    }

    fn disk_limit_for_versions(&self, logged: Option<u64>) -> Option<u64> {
        if self.raft.is_disk_full() && !self.raft.may_transfer_for_space(self.now) {
            return Some(VERSIONS_BYTES_ON_FULL_DISK);
        }

        let live_peer_reports = |is_full: Option<bool>| {
            let mut peers = self.raft.peers().filter(|(id, _)| !self.raft.has_lost_files(*id));
            peers.any(|(id, progress)| progress.is_full() == is_full && !self.raft.is_silent(self.now, id))
        };
        if self.raft.is_disk_full() || live_peer_reports(Some(true)) {
            let limit = logged.unwrap_or(u64::MAX);
            return Some(limit.min(VERSIONS_BYTES_ON_ONE_FULL_DISK));
        }

        let limit = logged?;
        if live_peer_reports(None) {
            return logged;
        }
        let free_bytes = self.raft.storage().usage().space.map_or(u64::MAX, |space| space.free_bytes);
        let spare_bytes = free_bytes.saturating_sub(self.store.snapshot_bytes());
        raised(limit, self.store.versions().keep_bytes(), spare_bytes)
    }
}

/// The new limit for the versions once a full disk has space again, or `None` for no limit. `spare_bytes` is the
/// leader's free space beyond that for a snapshot. So that the versions do not fill the disk again, the limit allows
/// for two copies of them: one in the newest snapshot, and one in the next.
fn raised(limit: u64, keep_bytes: u64, spare_bytes: u64) -> Option<u64> {
    if spare_bytes / 2 >= keep_bytes {
        return None;
    }

    // Half of the space is left for the keys. Each step costs an entry, so it doubles the limit at least.
    let affordable = spare_bytes / 4;
    Some(if affordable >= limit.saturating_mul(2) { affordable } else { limit })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_rises_in_large_steps_as_far_as_the_disk_allows() {
        let after = |spare_bytes| raised(10, 1_000, spare_bytes);
        assert_eq!([0, 79, 80, 1_999, 2_000].map(after), [Some(10), Some(10), Some(20), Some(499), None]);
    }
}
