//! The back end for macOS. It uses POSIX, and a few extensions.

pub(crate) mod clock;
pub(crate) mod control_groups;
pub(crate) mod files;
pub(crate) mod kill_switch;
pub(crate) mod memory;
pub(crate) mod mounts;
pub(crate) mod network;
mod process_list;
pub(crate) mod processes;
pub(crate) mod resident;
pub(crate) mod signals;
pub(crate) mod sockets;
pub(crate) mod usage;

/// What a node must say about this system when it starts.
pub(crate) const NODE_WARNING: Option<&str> = Some(
    "on this system a node is only for trials: it cannot reserve disk space or measure its memory; keep data that \
     matters on Linux",
);
