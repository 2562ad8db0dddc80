//! The two entries with which a leader raises an old format level. `replica/level.rs` says when.

use crate::common::limits::levels::{HISTORY_LEVEL, LEVEL_MIN};
use crate::node::kv::command::Command;
use crate::node::kv::session::WriteId;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::replica::leader::Leader;
use crate::node::replica::leader::own_entries::OwnEntry;

impl<S: NodeStorage> Leader<'_, S> {
    /// Raises the level to [`LEVEL_MIN`], or pauses if the disk has no space for that. `id` is an unused ID of this
    /// process.
    ///
    /// The history is turned off first. In the other order, a leader that died between the two entries would leave it
    /// on. In this order, the next leader does what is left.
    pub(in crate::node::replica) fn raise_to_lowest_level(
        &mut self,
        id: WriteId,
    ) -> Result<(), StorageError> {
        let lacks_history = self.level() < HISTORY_LEVEL;
        let may_raise = !lacks_history || self.turn_history_off(id)?;
        if !may_raise || !self.raise_level(LEVEL_MIN, 0)? {
            self.pause();
            return Ok(());
        }

        if lacks_history {
            log::info!("the history is off; keva history --keep 8MiB turns it on");
        }
        Ok(())
    }

    /// Appends the write that turns the history off, unless the log has one. Returns whether it has one now.
    fn turn_history_off(&mut self, id: WriteId) -> Result<bool, StorageError> {
        if self.store.versions().keep_bytes() == 0 || self.is_pending(OwnEntry::TurnHistoryOff) {
            return Ok(true);
        }
        // The state machine would skip it.
        if !self.store.sessions().is_newer(id) {
            return Ok(false);
        }

        let proposal = self.append_command(id, Command::KeepVersions { bytes: 0 })?;
        Ok(self.record_own(OwnEntry::TurnHistoryOff, proposal))
    }
}
