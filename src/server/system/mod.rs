//! What the poll loop needs from the operating system: clock, memory, signals and listening sockets.

pub mod clock;
pub mod listeners;
pub(crate) mod memory;
pub mod signals;
#[cfg(feature = "tls")]
pub mod tls_acceptor;
