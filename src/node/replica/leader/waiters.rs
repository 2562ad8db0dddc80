//! The leader removes a node's clients from the lock queues when that node has ended, is silent or lags, and so cannot
//! remove them itself.

use crate::common::util::time::Millis;
use crate::node::kv::command::Command;
use crate::node::kv::session::WriteId;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::NodeId;
use crate::node::replica::encoded_write::EncodedWrite;
use crate::node::replica::leader::Leader;
use crate::node::replica::leader::own_entries::OwnEntry;

impl<S: NodeStorage> Leader<'_, S> {
    /// Starts the timer after which the former leader's clients are dropped from the lock queues. It runs from when
    /// that node was last heard. But the clients could not move to another node while there was no leader, so they get
    /// at least a third of an election timeout from now.
    pub(super) fn suspect_former_leader(&mut self, former: NodeId, heard_at: Millis) {
        let earliest = Millis(self.now.0.saturating_sub(self.raft.election_timeout_ms() / 3 * 2));
        self.leadership.behind_since.insert(former, heard_at.max(earliest));
        let has_timed_out = self.now - heard_at >= self.raft.election_timeout_ms();
        if has_timed_out || self.raft.replaced_leader() == Some(former) {
            self.leadership.silent_predecessor = Some(former);
        }
    }

    /// Proposes to drop from the lock queues the clients of each node process that has ended, or has been silent or
    /// reported as lagging for an election timeout.
    pub(in crate::node::replica) fn propose_dropping_waiters(&mut self) -> Result<(), StorageError> {
        if self.store.queues().count() == 0 || self.is_pending(OwnEntry::DropWaiters) || self.is_paused() {
            return Ok(());
        }

        let processes = self.store.queues().processes();
        let gone: Vec<WriteId> = processes.filter(|owner| self.is_process_gone(*owner)).collect();
        for WriteId { origin, incarnation, .. } in gone {
            let command = Command::DropWaiters { origin, incarnation };
            let is_appended = self.append_or_pause(OwnEntry::DropWaiters, command)?;
            if !is_appended {
                break;
            }
        }
        Ok(())
    }

    /// Drops a silent former leader's clients from the lock queues if `write` would grant one of them a lock, so that
    /// a dead host blocks no lock for long.
    ///
    /// Those clients normally get some time to move to another node. That time is cut short only if the granted lock
    /// would last longer than an election timeout.
    pub(super) fn drop_waiters_before(&mut self, write: &EncodedWrite) -> Result<(), StorageError> {
        let Some(former) = self.leadership.silent_predecessor else { return Ok(()) };
        let queues = self.store.queues();
        if self.is_pending(OwnEntry::DropWaiters) || !queues.processes().any(|owner| owner.origin == former) {
            return Ok(());
        }

        let is_long =
            |ttl_ms: Option<u64>| ttl_ms.is_none_or(|ttl_ms| ttl_ms > self.raft.election_timeout_ms());
        let mut next = queues.next_after(&write.decode().command).into_iter();
        if let Some((owner, _)) = next.find(|(owner, ttl_ms)| owner.origin == former && is_long(*ttl_ms)) {
            let command = Command::DropWaiters { origin: former, incarnation: owner.incarnation };
            self.append_own(OwnEntry::DropWaiters, command)?;
        }
        Ok(())
    }

    pub(in crate::node::replica) fn track_peers_behind(&mut self) {
        let behind_since = &mut self.leadership.behind_since;
        if !behind_since.is_empty() {
            behind_since.retain(|id, _| self.raft.has_peer(*id));
        }
        for (id, progress) in self.raft.peers() {
            if progress.keeps_up() {
                behind_since.remove(&id);
                self.leadership.silent_predecessor.take_if(|former| *former == id);
            } else {
                behind_since.entry(id).or_insert(self.now);
            }
        }
    }

    fn is_process_gone(&self, owner: WriteId) -> bool {
        if owner.origin == self.raft.id() {
            return owner.incarnation != self.own_id.incarnation;
        }
        let Some(member) = self.raft.last_met(owner.origin) else { return true };
        if member.process_id.incarnation > owner.incarnation {
            return true;
        }

        let behind_ms = self.leadership.behind_since.get(&owner.origin).map_or(0, |since| self.now - *since);
        behind_ms >= self.raft.election_timeout_ms() || self.raft.is_silent(self.now, owner.origin)
    }
}
