//! Files that another program deletes while the node runs.
//!
//! That is not treated as damage. Damage ends the process, and this process may have the last copy of the keys. So the
//! node goes on with its open files, as on a full disk, until the operator has taken a backup and restarts it. It
//! creates no file, because the operator may have emptied the directory on purpose.

use std::cell::Cell;

/// Whether files were lost. Both queues of a directory share it.
#[derive(Default, Debug)]
pub(super) struct Loss {
    /// Whether startup has created all files, so that a missing file counts as lost.
    pub(super) is_possible: Cell<bool>,
    /// Whether a needed file was found missing. It stays set: a file that comes back may be a copy, while the
    /// node writes to the deleted one.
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
