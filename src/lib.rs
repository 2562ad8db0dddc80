//! Keva is a replicated key-value store, and this library is public only for Keva's own tests. Each of its items
//! may change in any commit.
//!
#![doc = include_str!("README.md")]

pub mod api;
pub mod cli;
pub mod client;
pub mod config;
pub mod help;
pub mod http;
pub mod kv;
pub mod limits;
pub(crate) mod logging;
pub mod metrics;
pub mod net;
mod os;
pub mod peer;
mod program;
pub mod raft;
pub mod replica;
pub mod rollout;
pub mod secrets;
pub mod server;
pub mod services;
mod start;
pub mod stopped;
pub mod storage;
pub mod util;
pub mod watch;

pub use self::program::run_program;
