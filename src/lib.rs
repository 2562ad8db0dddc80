//! Keva is a replicated key-value store, and this library is public only for Keva's own tests. Each of its items
//! may change in any commit.
//!
#![doc = include_str!("README.md")]

pub mod client;
pub mod common;
pub mod node;
mod program;
mod start;
pub mod tools;

pub use self::program::run_program;
