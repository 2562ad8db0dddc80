//! The leader fits the versions to the memory and the disks of the cluster, so that they never take the place
//! of keys.
//!
//! All nodes must drop the same versions, so they drop them only by the log. The leader logs the limit of
//! memory well before it matters. From then on, the state machine shrinks the versions as the keys grow, and a
//! deletion on a full cluster can still be undone.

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
            is_disk_full: self.is_disk_full_for_versions(now, logged.is_disk_full),
        };
        if limits == logged {
            return Ok(());
        }

        let proposed = self.propose_command(now, self.clock.read(now), Command::LimitVersions(limits))?;
        let Some(index) = proposed else { return Ok(()) };
        self.leadership.limiting = index;
        if limits.is_disk_full && !logged.is_disk_full {
            log::warn!("the disk is full, so most replaced values are dropped: free disk space");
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

    /// One full disk among several costs no versions, because another voter takes over.
    fn is_disk_full_for_versions(&self, now: Millis, logged: bool) -> bool {
        let storage = self.raft.storage();
        let versions = self.store.versions();
        if !logged {
            let is_stuck = storage.is_full() && !self.raft.may_transfer_for_space(now);
            return is_stuck && versions.bytes() > VERSIONS_BYTES_ON_FULL_DISK;
        }
        if storage.is_full() {
            return true;
        }

        // The versions must not fill the disk again. They are in the newest snapshot, and in the next one.
        let needed_bytes = self.store.snapshot_bytes() + 2 * versions.keep_bytes();
        storage.usage().space.is_some_and(|space| space.free_bytes < needed_bytes)
    }
}
