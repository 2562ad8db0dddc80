//! What clients are told, byte by byte, without sockets: a connection, the requests and the answers.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod access;
mod api;
mod connection;
mod listing;
mod openapi;
mod order;
mod pages;
mod rights;
mod rules;
mod summary;
mod transactions;
mod writes;
