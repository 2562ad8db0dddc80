//! Snapshot files: their format, the draft of the next one, and which one is the newest.

pub(crate) mod draft;
pub(crate) mod format;
pub mod snapshots;
