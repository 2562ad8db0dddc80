//! Backups: a client reads the state piece by piece while later entries are applied.

use crate::kv::items::Item;
use crate::raft::storage::NodeStorage;
use crate::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Begins a backup of the current state, and drops any earlier backup. Call it right after a read was answered: the
    /// state is settled then.
    ///
    /// # Panics
    /// When the state is not settled.
    pub fn begin_backup(&mut self) {
        self.store.begin_backup();
    }

    /// See [`Store::advance_backup`](crate::kv::store::Store::advance_backup).
    pub fn advance_backup(&mut self, budget: usize, give: impl FnMut(&str, &Item) -> usize) -> Option<bool> {
        self.store.advance_backup(budget, give)
    }

    /// Drops the rest of the backup.
    pub fn end_backup(&mut self) {
        self.store.end_backup();
    }
}
