//! Recognizes a node's files by their names, for commands that must leave them alone.

use std::path::Path;

use crate::node::storage::data_dir::LOCK_NAME;
use crate::node::storage::identity::IDENTITY_NAME;
use crate::node::storage::open::is_known_name;

/// Whether the path is in a working directory, and has a name that the node uses. The file need not exist.
pub(crate) fn is_node_file(path: &Path) -> bool {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return false };
    let is_used = name == LOCK_NAME || is_known_name(name);
    is_used && path.with_file_name(IDENTITY_NAME).exists()
}
