//! Sockets, TLS and name look-ups, and the buffers and tables that connections of both clients and peers need.
//!
//! Nothing here knows HTTP or Raft. [`socket`] has the traits that the simulator replaces with a network in memory.

pub mod buffer;
pub mod listener;
pub mod resolver;
pub mod slab;
pub mod socket;
pub mod source;
pub mod throttle;
#[cfg(feature = "tls")]
pub mod tls_socket;
