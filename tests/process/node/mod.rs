//! Real nodes: their disks, memory, members, certificates and sockets.

pub(crate) mod alerts;
pub(crate) mod api_status;
pub(crate) mod browser;
pub(crate) mod dangers;
pub(crate) mod disks;
pub(crate) mod faults;
#[cfg(feature = "tls")]
pub(crate) mod file_systems;
#[cfg(feature = "tls")]
mod guarded_keys;
#[cfg(feature = "tls")]
pub(crate) mod input;
pub(crate) mod lost_disks;
pub(crate) mod lost_tails;
pub(crate) mod members;
pub(crate) mod memory;
pub(crate) mod metrics;
#[cfg(feature = "tls")]
pub(crate) mod own_certificate;
pub(crate) mod secrets;
pub(crate) mod settings;
pub(crate) mod strangers;
#[cfg(target_os = "linux")]
pub(crate) mod system;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod watch;
pub(crate) mod wire;
