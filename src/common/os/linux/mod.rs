//! The back end for Linux.

pub(crate) mod clock;
pub(crate) mod control_groups;
pub(crate) mod files;
pub(crate) mod kill_switch;
pub(crate) mod memory;
mod memory_limit;
mod mount_table;
pub(crate) mod mounts;
pub(crate) mod network;
pub(crate) mod processes;
pub(crate) mod resident;
pub(super) mod signal_masks;
pub(crate) mod signals;
pub(crate) mod sockets;
pub(crate) mod usage;

/// What a node must say about this system when it starts.
pub(crate) const NODE_WARNING: Option<&str> = None;
