//! The state for a client that takes a copy of it away, piece by piece while later entries are applied.

use crate::kv::items::Item;
use crate::raft::storage::NodeStorage;
use crate::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Begins one of the present state, which is settled where a read was just answered. One that was begun before is
    /// forgotten.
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

    /// Nobody wants the rest.
    pub fn end_backup(&mut self) {
        self.store.end_backup();
    }
}
