//! HTTP/1.1 message framing and messages (RFC 9112, RFC 9110), without sockets and clocks.
//!
//! Parsing is strict, to prevent request smuggling: a request that two implementations could read differently
//! is refused, and its connection is closed.
//!
//! Not supported here: HTTP/2, minor versions above 1.1 (there are none), TLS, content codings, ranges,
//! trailers (checked and dropped), upgrades.

pub(crate) mod body;
pub(crate) mod framing;
pub(crate) mod head;
pub(crate) mod json;
pub(crate) mod problem;
pub mod response;
pub mod status;
