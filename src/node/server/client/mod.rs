//! The HTTP connections of clients: their table, their sockets, and the sans-I/O state of each.

mod accepting;
pub mod clients;
pub mod connection;
mod context;
mod denied;
mod heartbeats;
pub(crate) mod inbox;
mod memory;
pub mod outbox;
pub(crate) mod pace;
pub(super) mod pending;
pub mod request_log;
mod response_form;
pub(crate) mod socket;
mod work_lists;

pub use connection::{Call, ClientConnection};
pub use context::ClientContext;
pub(crate) use outbox::CallId;
