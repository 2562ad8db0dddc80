//! What the poll loop needs from the operating system: clock, memory, signals, listening sockets and the processor.

pub mod clock;
pub mod listeners;
pub(crate) mod memory;
pub mod signals;
#[cfg(feature = "tls")]
pub(crate) mod tls_acceptor;
pub(super) mod yielding;
