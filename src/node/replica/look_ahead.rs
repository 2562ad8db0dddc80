//! Lets reads and renewals go on while the state machine is stalled, for example by the deletion of a million keys.
//!
//! The node reads the committed entries that it has not applied yet, and notes the keys that they may change. Any
//! other key already has the value that it will have after these entries. So a request for such a key is answered at
//! once, with the revision of the last of them.
//!
//! Answers are checked against the applied tokens. So the node does not look beyond a change of the tokens.

use crate::common::limits::APPLY_BYTES_PER_TURN_MAX;
use crate::node::kv::command::Command;
use crate::node::kv::key_marks::{KeyMarks, Keys};
use crate::node::raft::entry::EntryKind;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::Index;
use crate::node::replica::applying::{APPLY_BYTES_PER_ENTRY_MIN, decode_committed};
use crate::node::replica::replica::Replica;

/// The maximum number of bytes of memory for the names of the keys that unapplied entries change. Above this, names are
/// shortened to prefixes.
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// What is known of the entries after the applied one. It is dropped when the next entry is applied.
#[derive(Debug)]
pub(super) struct LookAhead {
    /// The last entry that was looked at.
    pub(super) index: Index,
    changed: KeyMarks,
}

impl LookAhead {
    /// Whether the unapplied entries up to [`LookAhead::index`] leave these keys unchanged.
    pub(super) fn is_unchanged(&self, keys: Keys<'_>) -> bool {
        !self.changed.has_any_of(keys)
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Scans more of the committed but unapplied entries for the keys that they may change, within the budget of a
    /// turn. Call it while the state machine is stalled.
    pub(super) fn look_further_ahead(&mut self) -> Result<(), StorageError> {
        let applied = self.store.applied_index();
        let ahead = self.look_ahead.get_or_insert_with(|| {
            let mut changed = KeyMarks::default();
            self.store.name_grants(|keys| changed.mark(keys, applied));
            LookAhead { index: applied, changed }
        });

        let mut bytes = 0;
        while ahead.index < self.raft.commit_index() && bytes < APPLY_BYTES_PER_TURN_MAX {
            if ahead.changed.bytes() > CHANGED_BYTES_MAX {
                ahead.changed.coarsen(CHANGED_BYTES_MAX / 2, ahead.index);
            }
            let index = ahead.index.next();
            let entry = self.raft.storage().entry(index)?;
            if entry.kind() == EntryKind::Command {
                let payload = decode_committed(entry)?;
                if matches!(payload.write.command, Command::Token(_))
                    || self.store.tokens().has_ended_by(payload.time)
                {
                    break;
                }
                self.store
                    .name_changes(payload.id, &payload.write.command, |keys| ahead.changed.mark(keys, index));
            }
            bytes += entry.bytes().len().max(APPLY_BYTES_PER_ENTRY_MIN);
            ahead.index = index;
        }
        Ok(())
    }
}
