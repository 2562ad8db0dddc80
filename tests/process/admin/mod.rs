//! The operator's commands for a cluster and its tokens.

#[cfg(feature = "tls")]
pub(crate) mod access;
#[cfg(feature = "tls")]
pub(crate) mod access_files;
#[cfg(feature = "tls")]
mod access_limits;
#[cfg(feature = "tls")]
pub(crate) mod access_nodes;
#[cfg(feature = "tls")]
mod access_usage;
pub(crate) mod init;
#[cfg(feature = "tls")]
mod replaced_cluster;
pub(crate) mod status_wait;
