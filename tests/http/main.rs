//! The HTTP API, byte by byte and without sockets: connections, requests and responses.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod access;
mod api;
mod attribution;
mod callers;
mod connection;
mod event_source;
mod help_search;
mod history;
mod history_rights;
mod listing;
mod listing_stream;
mod month;
mod openapi;
mod order;
mod pages;
mod queues;
mod renewals;
mod request_log;
mod rights;
mod rights_model;
mod rules;
mod secrecy;
mod seen;
mod selection;
mod services;
mod summary;
mod takeover;
mod terraform_model;
mod tokens;
mod tools;
mod transactions;
mod upgrade;
mod usage;
mod whoami;
mod writes;
