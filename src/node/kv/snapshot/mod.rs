//! Snapshots of the state: `format` describes their bytes, and `capture` writes them in slices.
//! [`restore`](crate::node::kv::restore) reads them.

pub(super) mod capture;
pub(super) mod format;
pub(super) mod item_format;
pub(super) mod sections;
pub(super) mod state_hash;
