//! The readers that scan the keys incrementally while entries are applied: a snapshot, a backup and a count.

use crate::kv::capture::Capture;
use crate::kv::count::Count;
use crate::kv::frozen_view::FrozenView;
use crate::kv::item::Item;
use crate::kv::items::Items;
use crate::kv::versions::Versions;

/// Most bytes of keys and values that are kept for a backup because they changed before its client received
/// them. Above this, the backup is aborted: the client is too slow for the write rate.
pub const BACKUP_ASIDE_BYTES_MAX: u64 = 64 << 20;

/// The incremental readers in progress, at most one of each kind.
#[derive(Clone, Default, Debug)]
pub(super) struct Views {
    pub(super) capture: Option<Capture>,
    pub(super) backup: Option<FrozenView>,
    pub(super) count: Option<Count>,
    /// The items of ended backups and replaced states. They are freed in steps, because freeing millions of
    /// keys at once would take too long.
    pub(super) discarded: Vec<Items>,
    /// Likewise, the versions of replaced states.
    pub(super) discarded_versions: Vec<Versions>,
}

impl Views {
    /// Tells the readers that an entry wrote, renewed or deleted `key`. `old` is the previous item, which
    /// they may still need.
    pub(super) fn on_change(&mut self, key: &str, old: Option<&Item>, exists: bool) {
        if let Some(count) = &mut self.count {
            count.on_change(key, old.is_some(), exists);
        }

        let Some(old) = old else { return };
        if let Some(capture) = &mut self.capture {
            capture.view.save_old(key, old);
        }
        if let Some(backup) = &mut self.backup {
            backup.save_old(key, old);
            // A slow client must not make the node keep two copies of all data.
            if backup.saved.bytes() > BACKUP_ASIDE_BYTES_MAX {
                self.end_backup();
            }
        }
    }

    /// Ends the backup, and queues its saved items to be freed.
    pub(super) fn end_backup(&mut self) {
        if let Some(backup) = self.backup.take() {
            self.discarded.push(backup.saved);
        }
    }
}
