//! The routes that describe the node and its cluster, and those that change the members.

pub mod cluster;
pub mod health;
pub(crate) mod help_search;
mod links;
pub mod metrics;
pub mod page;
pub(crate) mod problems;
pub(crate) mod routes;
pub(crate) mod services;
pub(crate) mod summary;
pub mod view;
mod waiting;
