//! How nodes speak with one another: frames, links, and whole nodes in one process.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod cluster;
mod contacts;
mod frame;
mod links;
mod puppet;
mod seals;
