//! All that differs between operating systems. It makes no decisions, and depends on no other part of Keva.
//!
//! Both back ends have the same modules with the same items. `posix` serves macOS. The feature `posix` selects it on
//! Linux too, so that the tests can run it there.
//!
//! | module | `linux` | `posix` |
//! |---|---|---|
//! | `clock` | a timer that counts a suspend | short waits |
//! | `control_groups` | the processes that are left of a unit | none |
//! | `files` | allocation in advance, files without a name, control of the page cache | none of these |
//! | `kill_switch` | the kernel kills a command when `keva` dies | a shell does |
//! | `memory` | control groups, and glibc's allocator | the host's memory, and `ulimit` |
//! | `mounts` | the mounts of all namespaces, and their users | refuses |
//! | `network` | floating addresses | refuses |
//! | `processes` | adopts orphans, and reads `/proc` | runs `ps`, and remembers what it has seen |
//! | `resident` | locks the memory of this process | does nothing |
//! | `signals` | also real-time signals, and faults that a process has sent | the standard ones |
//! | `sockets` | link-local interfaces, a time limit for unacknowledged bytes | neither |
//! | `usage` | the metrics of the process | none |
//!
//! `launch` starts child processes, in the same way on all systems.

pub(crate) mod interfaces;
pub(crate) mod launch;
#[cfg(not(posix_back_end))]
mod linux;
/// POSIX has no call for the signals that another process ignores. So the feature `posix` reads them from `/proc` too.
#[cfg(all(posix_back_end, not(target_os = "macos")))]
mod linux {
    pub(super) mod signal_masks;
}
#[cfg(posix_back_end)]
mod posix;
pub(crate) mod records;

#[cfg(not(posix_back_end))]
use self::linux as back_end;
#[cfg(not(target_os = "macos"))]
use self::linux::signal_masks;
#[cfg(posix_back_end)]
use self::posix as back_end;

pub(crate) use self::back_end::{
    NODE_WARNING, clock, control_groups, files, kill_switch, memory, mounts, network, processes, resident,
    signals, sockets, usage,
};
