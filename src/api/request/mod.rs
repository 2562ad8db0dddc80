//! The parts of a request: its path, query, headers, conditions and host name.

pub(crate) mod condition;
pub(crate) mod headers;
pub(crate) mod hosts;
pub mod query;
pub mod target;
