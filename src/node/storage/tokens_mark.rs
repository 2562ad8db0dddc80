//! The file which says that the keys in a working directory may be served only to clients with a token.
//!
//! The state cannot say that: root's token comes from the secret, and the tokens of keva.toml are not stored. Without
//! the mark, a forgotten `--secret-file` or a restored backup would open all keys to every user of the host.

use std::path::Path;

use crate::node::raft::storage::StorageError;
use crate::node::storage::data_dir::DataDir;
use crate::node::storage::disk::directory::{Directory as _, io_error};
use crate::node::storage::open::TOKENS_MARK;

/// Whether the working directory has the mark.
pub(crate) fn needs_tokens(directory: &Path) -> bool {
    directory.join(TOKENS_MARK).exists()
}

/// Creates or removes the mark, durably.
pub(crate) fn set_needs_tokens(directory: &mut DataDir, is_needed: bool) -> Result<(), StorageError> {
    let has_mark = !directory.lacks(TOKENS_MARK);
    if has_mark == is_needed {
        return Ok(());
    }

    let changed =
        if is_needed { directory.create(TOKENS_MARK, 0).map(drop) } else { directory.remove(TOKENS_MARK) };
    changed.and_then(|()| directory.sync()).map_err(io_error("write", directory.path(TOKENS_MARK)))
}
