//! The leader fits the versions to the memory and the disks of the cluster, so that they never take the place
//! of keys.
//!
//! All nodes must drop the same versions, so they drop them only by the log. The leader logs the limit of
//! memory well before it matters. From then on, the state machine shrinks the versions as the keys grow, and a
//! deletion on a full cluster can still be undone.
//!
//! While any member's disk is full, the versions do not grow, so that deleting keys frees space there. They are
//! dropped only if the whole cluster refuses writes: one host's full disk must not cost the history.

use crate::kv::command::{Command, HISTORY_LEVEL};
use crate::kv::version::VersionLimits;
use crate::limits::VERSIONS_BYTES_ON_FULL_DISK;
use crate::raft::storage::{NodeStorage, StorageError};
use crate::replica::replica::Replica;
use crate::util::time::Millis;

impl<S: NodeStorage> Replica<S> {
    /// Logs the limits if they have changed. Called before the turn's client writes.
    pub(super) fn propose_version_limits(&mut self, now: Millis) -> Result<(), StorageError> {
        let is_pending = self.leadership.limiting > self.store.applied_index();
        let may_propose = self.may_propose_commands() && self.leadership.retry_at <= now;
        if is_pending || !may_propose || self.level() < HISTORY_LEVEL {
            return Ok(());
        }

        let logged = self.store.versions().limits();
        let limits = VersionLimits {
            memory_bytes: self.memory_limit_for_versions(now, logged.memory_bytes),
            disk_bytes: self.disk_limit_for_versions(now, logged.disk_bytes),
        };
        if limits == logged {
            return Ok(());
        }

        let proposed = self.propose_command(now, self.clock.read(now), Command::LimitVersions(limits))?;
        let Some(index) = proposed else { return Ok(()) };
        self.leadership.limiting = index;
        if limits.disk_bytes != logged.disk_bytes {
            match limits.disk_bytes {
                Some(bytes) => {
                    log::warn!("a disk is full, so the history is limited to {bytes} bytes: free disk space")
                }
                None => log::info!("the disks have space again, so the history can grow"),
            }
        }
        Ok(())
    }

    fn memory_limit_for_versions(&self, now: Millis, logged: Option<u64>) -> Option<u64> {
        let lowest = self.data_limits(now).map(|(_, limit)| limit).min().unwrap_or(u64::MAX);
        if let Some(limit) = logged
            && (lowest == limit || (lowest > limit && !self.knows_all_limits(now)))
        {
            return logged;
        }

        let needed_soon = self.store.memory_bytes() + 2 * self.store.versions().keep_bytes();
        if needed_soon > lowest { Some(lowest) } else { None }
    }

    /// Whether each live voter has reported its limit to this leader.
    fn knows_all_limits(&self, now: Millis) -> bool {
        let mut peers = self.raft.configuration().voters().filter(|id| *id != self.raft.id());
        peers.all(|id| self.leadership.state_bytes_max.contains_key(&id) || self.raft.is_silent(now, id))
    }

    fn disk_limit_for_versions(&self, now: Millis, logged: Option<u64>) -> Option<u64> {
        let storage = self.raft.storage();
        if storage.is_full() && !self.raft.may_transfer_for_space(now) {
            return Some(VERSIONS_BYTES_ON_FULL_DISK);
        }

        let live_peers = || self.raft.peers().filter(|(id, _)| !self.raft.is_silent(now, *id));
        if storage.is_full() || live_peers().any(|(_, progress)| progress.is_full() == Some(true)) {
            let present_bytes = self.store.versions().bytes().max(VERSIONS_BYTES_ON_FULL_DISK);
            return logged.or(Some(present_bytes));
        }

        let limit = logged?;
        let have_all_reported = live_peers().all(|(_, progress)| progress.is_full().is_some());
        if have_all_reported && self.has_space_for_versions() { None } else { Some(limit) }
    }

    /// Whether the versions can use their budget without filling this node's disk again. They are in the newest
    /// snapshot, and in the next one.
    fn has_space_for_versions(&self) -> bool {
        let needed_bytes = self.store.snapshot_bytes() + 2 * self.store.versions().keep_bytes();
        self.raft.storage().usage().space.is_none_or(|space| space.free_bytes >= needed_bytes)
    }
}
