//! Communication between nodes: frames, links, and a whole node in this process.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod addresses;
mod cluster;
mod contacts;
mod frame;
mod links;
mod patient_tcp;
mod puppet;
mod seals;
