//! A periodic look at the working directory: whether its files are still there, and how much space is free.
//!
//! These system calls change nothing, but they hang with a file server. So a helper makes them between two batches. An
//! inspection leaves out the names that a queued change affects, and later changes wait for it. The node's own renames
//! therefore never look like a loss.

use std::sync::mpsc::Sender;

use crate::node::raft::storage::DiskSpace;

/// A request to a helper thread to check that the node's files were not deleted or replaced. It may also ask for the
/// state of the directory. `W` is the writing side of a file.
pub struct Inspection<W> {
    pub(crate) needed: Vec<NeededFile<W>>,
    /// The names of spare files. The node replaces those that are missing.
    pub(crate) spares: Vec<String>,
    /// Whether to look at the directory itself too.
    pub(crate) includes_directory: bool,
    pub(crate) reply: Sender<Findings>,
}

/// A file that the next start needs.
pub(crate) struct NeededFile<W> {
    pub(crate) name: String,
    /// The file that must have this name, if the node still writes to it.
    pub(crate) writer: Option<W>,
}

impl<W> NeededFile<W> {
    /// A file that only has to exist.
    pub(crate) fn named(name: &str) -> NeededFile<W> {
        NeededFile { name: name.to_owned(), writer: None }
    }
}

/// The result of an [`Inspection`].
pub(crate) struct Findings {
    /// The name of a needed file that was deleted or replaced.
    pub(crate) lost: Option<String>,
    pub(crate) missing_spares: Vec<String>,
    pub(crate) directory: Option<DirectoryState>,
}

/// What an [`Inspection`] has seen of the directory itself.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct DirectoryState {
    pub(crate) space: Option<DiskSpace>,
    /// The node's path leads to another directory than the one that it writes to.
    pub(crate) is_replaced: bool,
}
