//! Public items that the program no longer uses. They stay, because a release has offered them.
//!
//! This folder may import any module. Other modules only re-export its items, at their released paths.

mod config;
pub(crate) mod help;
mod kv;
pub(crate) mod limits;
pub(crate) mod pack;
pub(crate) mod server;
