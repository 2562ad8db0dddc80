//! One client's HTTP connection, without its socket.

pub mod clients;
mod connection;
mod context;
mod inbox;
mod outbox;
mod pace;
pub(crate) mod socket;

pub use connection::{Call, ClientConnection};
pub use context::ClientContext;
pub use outbox::CallId;
