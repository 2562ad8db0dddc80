//! Public items that the program does not use.
//!
//! This folder may import any module. Other modules only re-export its items.

pub(crate) mod help;
mod kv;
pub(crate) mod limits;
pub(crate) mod pack;
