//! Tools that speak their own protocols.

pub(crate) mod patroni;
pub(crate) mod terraform;
