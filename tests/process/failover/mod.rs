//! Locks, jobs, addresses, groups and their installation.

pub(crate) mod addresses;
#[cfg(not(posix_back_end))]
pub(crate) mod groups;
#[cfg(all(feature = "tls", not(posix_back_end)))]
pub(crate) mod install;
pub(crate) mod jobs;
pub(crate) mod lock;
pub(crate) mod once;
mod pauses;
pub(crate) mod queues;
pub(crate) mod services;
pub(crate) mod slow_disks;
pub(crate) mod stop_command;
pub(crate) mod time_limits;
