//! The reasons for which the leader rejects a write. Their names are stored in the log.

use serde::{Deserialize, Serialize};

/// Why the leader has kept a write out of the log.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// An earlier attempt has taken effect, and its outcome is no longer stored.
    OutcomeDropped,
    /// The cluster cannot use the write's format level.
    Level {
        /// The members that are too old, if that is the reason.
        old_nodes: Vec<String>,
    },
    /// A voter has no memory for the write.
    OutOfMemory,
    /// The write would exceed the quota of its token.
    OverQuota,
    /// The client has used up its share of the memory for lock queues.
    QueueFull,
    /// The disk of the leader, or those of a majority, have no space for the write.
    DiskFull,
}
