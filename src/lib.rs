#![doc = include_str!("README.md")]

pub mod client;
pub mod common;
pub mod node;
mod program;
mod start;
pub mod tools;

pub use self::program::run_program;
