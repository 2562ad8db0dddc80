//! Sockets, TLS and name lookups, and the buffers and tables that client connections and peer links share.
//!
//! This module does not depend on HTTP or Raft. [`socket`] has the traits that the simulator implements in
//! memory.

pub mod buffer;
pub mod listener;
pub(crate) mod resolver;
pub(crate) mod slab;
pub mod socket;
pub mod source;
pub(crate) mod throttle;
#[cfg(feature = "tls")]
pub(crate) mod tls_socket;
