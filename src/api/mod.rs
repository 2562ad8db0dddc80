//! The HTTP API: what a request asks of the node, and what the node's answer looks like.
//!
//! [`action`] has the types. [`route()`](route::route) reads a request's head strictly and without side effects.
//! Whatever is unknown is refused, never ignored. [`render()`] turns the replica's replies into responses,
//! [`describe()`] what a node knows of itself and its cluster.

mod access;
pub mod action;
pub mod backup;
mod cluster;
mod condition;
pub(crate) mod failure;
pub mod follow;
mod headers;
mod health;
mod hosts;
mod key;
mod listing;
mod metrics;
pub mod query;
mod render;
pub mod route;
mod status_page;
mod summary;
pub mod target;
mod transaction;
pub mod transaction_json;
mod view;

pub use access::{Access, Grant};
pub use action::{Action, ListingForm, Render, StatusPage, WaitTarget};
pub use cluster::{no_such_node, render_remove, render_transfer};
pub use health::{health_text, render_ready};
pub use hosts::HostNames;
pub use render::{describe, render};
pub use summary::given_up;
pub use view::{Member, NodeView};
