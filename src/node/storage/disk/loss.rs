//! Files that another program deletes while the node runs.
//!
//! That is not treated as damage. Damage ends the process, and this process may have the last copy of the keys. So the
//! node goes on with its open files, as on a full disk, until the operator has taken a backup and restarts it. It
//! creates no file, because the operator may have emptied the directory on purpose.

use std::cell::Cell;

/// Records whether another program has deleted files that the running node needs. The directory's two write queues
/// share this record.
#[derive(Default, Debug)]
pub(super) struct Loss {
    /// Whether startup has created all files, so that a missing file counts as lost.
    pub(super) is_possible: Cell<bool>,
    /// Whether a needed file was found missing. It stays set even if the file reappears: that may be a copy, while the
    /// node still writes to the deleted original.
    pub(super) has_happened: Cell<bool>,
}

impl Loss {
    /// Records that the needed file at `path` is gone.
    pub(super) fn record(&self, path: &str) {
        if !self.is_possible.get() || self.has_happened.get() {
            return;
        }

        self.has_happened.set(true);
        log::error!(
            "{path} was deleted or replaced, so this node loses its data when it stops. Run keva backup now; keva status says \
             what to do next"
        );
    }
}
