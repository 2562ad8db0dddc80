//! The errors of the storage, with advice for the operator.

use std::io::{self, ErrorKind};

const MAKE_SPACE: &str = "; make space on that disk, then start the node again";
const MAKE_ADDRESSES: &str = "; this process has no addresses left to map its files into memory: raise its \
                              limit (ulimit -v), or run it on a 64-bit system";

/// Why storage failed. Every error stops the process. Its text tells the operator what happened and what to
/// do.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// A system call failed.
    #[error("{action}: {source}{}", advice(source))]
    Io {
        /// The operation, with the file's path.
        action: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is corrupt.
    #[error("{file} is damaged at byte {offset}: {detail}")]
    Damaged {
        /// The file's path.
        file: String,
        /// The position in the file, in bytes.
        offset: u64,
        /// What is wrong, and which entries are affected.
        detail: String,
    },
    /// The working directory does not belong to this node, or this version cannot use it.
    #[error("{0}")]
    Refused(String),
    /// The cluster has removed this node, or has continued without this copy of its files. The node does not
    /// start again while those files are there.
    #[error(
        "this node was removed from its cluster, or its working directory is an older copy that the cluster \
         no longer accepts. To join again, move that directory away and start the node. To make a new \
         cluster from its data, run `keva recover`. But if this host is a clone of a running one, leave this node \
         stopped, or let it join under another name: with the same name, it would replace the original"
    )]
    Removed,
    /// The node has lost data and must give up its ID. The next process on this working directory starts as a
    /// new node.
    #[error("{0}")]
    StartOver(String),
}

impl StorageError {
    /// Whether the error is a lack of disk space or address space, and not a fault of the disk.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, StorageError::Io { source, .. } if is_full(source))
    }
}

/// Whether the disk is full, the user's quota is exceeded, or there is no address space left to map a file.
/// The last is how a 32-bit process runs out of space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory)
}

fn advice(error: &io::Error) -> &'static str {
    if error.kind() == ErrorKind::OutOfMemory {
        MAKE_ADDRESSES
    } else if is_full(error) {
        MAKE_SPACE
    } else {
        ""
    }
}
