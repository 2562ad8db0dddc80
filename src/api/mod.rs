//! The HTTP API: pure functions from requests to actions, and from the replica's replies to responses.
//!
//! [`route()`](route::route) parses the head of a request into an [`Action`] and checks the client's rights. Unknown
//! paths and parameters are refused, never ignored. [`render()`] turns a reply of the replica into a response, and
//! [`describe()`] reports the state of the node and its cluster.
//!
//! `terraform.rs` and `patroni.rs` serve those tools in their own protocols. They build ordinary requests, so the rest
//! of the node does not know them.
//!
//! # How to add an operation
//!
//! Start with the enum variant. The matches that decide on rights are exhaustive, so the compiler leads you to them.
//!
//! A read:
//!
//! 1. `api/route.rs`: add the path to `find`. For a new parameter of an existing path, extend the list that `key.rs` or
//!    `listing.rs` passes to `Query::parse`. A constant response ([`Action::Answer`]) needs no other code.
//! 2. `api/action.rs`: add a variant to [`Render`] for a read of keys, or to [`StatusPage`] for the state of the node.
//!    Submit it with an existing [`Request`](crate::replica::io::Request) if you can: `Read` and `List` are linearizable
//!    and have their rights checked already.
//! 3. `api/render.rs`: build the response in [`render()`] or [`describe()`].
//!
//! A write that a transaction can express needs only a route that builds that transaction. For a new command:
//!
//! 1. `kv/command.rs`: add a variant to [`Command`](crate::kv::command::Command). Apply it in `kv/execute.rs`, and say in
//!    `replica/needs_space.rs` whether it needs space. If it carries a setting of the node, as `Append` does, leave that out
//!    of `fingerprint` in `kv/idempotency.rs`.
//! 2. Nodes of an older release cannot apply the command. Raise [`LEVEL`](crate::raft::members::LEVEL) and the `VERSION` in
//!    `kv/payload.rs`, and return the new level from [`Command::level`](crate::kv::command::Command::level).
//!    `replica/level.rs` then refuses the command while a member is too old, and raises the cluster's level for the first
//!    one. Add to `level_refusal` there what makes the command fail, so that a failed request raises nothing. New state must
//!    leave snapshots as they are until it is used, as the tokens do in `kv/snapshot.rs`.
//! 3. `api/keys/key.rs` (one key) or `api/route.rs` (a new path): build the command. If it has a body, add it to
//!    [`Action::body_bytes_max`] and [`Action::set_body`].
//! 4. `api/auth/access.rs`: name the keys that it changes in `check_command`. If it has a new kind of result, build the
//!    response in `applied` in `api/render.rs`.
//!
//! For both:
//!
//! - Document the operation in `api/openapi.json`, `api/root.txt` and `help/api.md`.
//! - Add one test: to `tests/http/api.rs` for a read, to `tests/http/writes.rs` for a write. These tests use no sockets.
//!   A new path or method also needs a line in `ROWS` in `tests/http/rights.rs`, and one in
//!   `tests/replica/availability/requests.rs`. Both are compared with `openapi.json`.
//! - For a new command, add samples of the new level as `tests/decoders/formats.rs` describes. `cargo check --all-targets` shows
//!   the models in the tests that must learn the command.

pub mod action;
pub(crate) mod auth;
pub(crate) mod failure;
pub(crate) mod keys;
mod render;
pub(crate) mod request;
pub mod route;
pub(crate) mod status;
pub(crate) mod tools;

pub use action::{Action, ListingForm, Render, StatusPage, WaitTarget};
pub use auth::access::{Access, Grant, token_of};
pub use auth::tokens::{check_token_change, render_tokens};
pub use keys::backup;
pub use keys::follow;
pub use keys::transaction_json;
pub use render::{describe, render};
pub use request::hosts::HostNames;
pub use request::query;
pub use request::target;
pub use status::cluster::{no_such_node, render_remove, render_transfer};
pub use status::health::{health_text, render_ready};
pub use status::summary::given_up;
pub use status::view::{Member, NodeView};
