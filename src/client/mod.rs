//! The typed, blocking client. The `keva` commands use it, and the simulator runs it.
//!
//! ```text
//! let found = client.call().within(timeout).unless(&is_cancelled).get("key")?;
//! ```
//!
//! A [`Client`] knows the nodes. A [`Call`] adds how long to retry, and when to stop early. Its methods are the
//! typed calls. Their [`Error`] tells whether a write was applied.
//!
//! | file | what it holds |
//! |---|---|
//! | `host`, `system` | time, randomness and connections; only `system` calls the operating system |
//! | `observer` | reports of long waits, because the client prints nothing |
//! | `write_count` | whether any request so far may have changed the cluster |
//! | `transport` | requests, retries and failover |
//! | `keys` | the calls for single keys and prefixes |
//! | `listing`, `listing_stream` | the keys of a range, in pages or as a stream |
//! | `folder` | all keys of a prefix in memory, with their values and types |
//! | `scan`, `values` | chosen keys and their values, without the ranges between them |
//! | `transaction`, `batch` | writes of many keys |
//! | `history` | earlier changes and values |
//! | `cluster`, `access` | status, members and snapshots; tokens and rights |
//! | `lock` | locks and held keys |
//! | `services` | a node's verdicts on services |
//! | `watch` | streams of changes, and sets of keys that follow them |

pub(crate) mod access;
pub(crate) mod batch;
pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod error;
pub(crate) mod folder;
pub(crate) mod history;
pub mod host;
pub mod keys;
pub mod listing;
pub mod listing_stream;
pub mod lock;
pub(crate) mod observer;
pub(crate) mod scan;
mod services;
pub mod system;
pub(crate) mod transaction;
pub mod transport;
pub(crate) mod value_json;
pub(crate) mod values;
pub mod watch;
pub(crate) mod write_count;

pub use self::call::{Call, Client, ClientSetup};
pub use self::error::{Error, ErrorKind, Refusal};

#[cfg(test)]
pub(crate) mod fake_host;
#[cfg(test)]
mod silence_tests;
#[cfg(test)]
mod tests;
