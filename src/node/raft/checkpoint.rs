//! Stores the commit index, which Raft itself may forget at a restart.

use crate::node::raft::raft::Raft;
use crate::node::raft::storage::{Result, Storage};
use crate::node::raft::types::Index;

impl<S: Storage> Raft<S> {
    /// Makes the commit index durable, so that after a restart the node knows it without asking its peers.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn checkpoint(&mut self) -> Result<()> {
        self.set_hard_state(self.term(), self.hard_state.vote)?;
        self.storage.sync()
    }

    /// Whether the next start is certain to know that the entry at `index` is committed.
    pub(crate) fn is_commit_durable(&self, index: Index) -> bool {
        index <= self.durability.hard_state().commit_index
    }

    /// Stores durably that the entry at `index` is committed, like [`checkpoint`](Raft::checkpoint) but
    /// without blocking. The record is written once that entry is durable here.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn keep_committed(&mut self, index: Index) -> Result<()> {
        let index = index.max(self.commit_index_to_keep);
        self.commit_index_to_keep = index;
        let is_kept = index <= self.hard_state.commit_index;
        let is_durable = index <= self.durability.index();
        if is_durable && !is_kept {
            self.set_hard_state(self.term(), self.hard_state.vote)?;
        }
        Ok(())
    }
}
