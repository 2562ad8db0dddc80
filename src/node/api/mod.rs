//! The HTTP API: routes turn requests into actions, and the replica's replies into responses. They do no I/O.
//!
//! ```text
//! head -> route -+-> Action -> rights -> server -> replica -> reply -> Responder -> response
//!                `-> needs a body -> Action -> ...
//! ```
//!
//! A route owns its parameters, its body, its response and its errors. Unknown paths and parameters are
//! refused, never ignored. The server knows only an [`Action`]: it answers once, streams, or waits.
//!
//! | folder | content |
//! |---|---|
//! | `keys/` | keys, listings, transactions, renewals, queues, history, watches, backups |
//! | `status/` | the state of the node and its cluster, the pages for people, changes of the members |
//! | `auth/` | tokens, their usage, and the rights that each request needs |
//! | `request/` | what routes share to parse a request |
//! | `tools/` | other programs' protocols, one file each; `tools/mod.rs` says how to add one |
//!
//! # How to add a route
//!
//! 1. Write a function that parses the request, in the folder of its subject. `version` in `api/status/routes.rs` is
//!    the shortest example, and `api/keys/transaction.rs` has a body: it returns [`Routed::needs_body`]. The function
//!    ends with one of these actions:
//!    - [`Action::once`], [`Action::stream`] or [`Action::wait`], with a
//!      [`Request`](crate::node::replica::io::Request). The rights follow from that request. A response that also
//!      shows the status or the tokens says so in its [`Subject`](action::Subject). Implement [`Responder`] next to
//!      the function, or use `WriteResponder` or `ValueResponder`.
//!    - [`Action::Describe`] for the status of the node. It needs any token. Give it a [`Page`](responder::Page).
//!    - [`Action::Answer`] for a constant response. It needs no right, and is served under any host name.
//! 2. Add the path to `find` in `api/route.rs`.
//! 3. Document it in `api/root.txt` and `api/openapi.json`. There, copy the entry of `/v1/version` with its `head`, or
//!    that of `/v1/cluster` if the route needs a token. Add it to `help/api.md` if most users need it.
//! 4. Add a test to `tests/http`, which runs a node without sockets. These lists must name each path and method:
//!    - `tests/http/rights.rs` and `tests/replica/availability/requests.rs`;
//!    - `probes` in `tests/http/access.rs`, if the route needs no right;
//!    - `tests/replica/neighbours/table.rs`, if it can be costly for the node.
//! 5. Run `cargo test --test http --test replica`, and then `scripts/check.sh --changed`.
//! 6. Add a case to `tests/compare/requests/routes.txt`, and record the new answers as `tests/compare/known/README.md`
//!    says. Only `scripts/check.sh compare` checks that.
//!
//! # How to add a command
//!
//! A write that a transaction can express needs no new command. For any other:
//!
//! 1. `kv/command/mod.rs`: add a variant to [`Command`](crate::node::kv::command::Command). Commands are stored, so the
//!    encoding of each existing variant must stay. Apply the new one in
//!    `kv/apply/execute.rs`, and say in `replica/needs_space.rs` whether it needs space. If it carries a setting of
//!    the node, as `Append` does, leave that out of `fingerprint` in `kv/idempotency.rs`.
//! 2. Nodes of an older release cannot apply the command. Unless the newest level is still unreleased, raise
//!    [`LEVEL`](crate::common::limits::levels::LEVEL). Name the feature in `limits/levels.rs`.
//!    Make its level the `VERSION` in `kv/payload.rs`, and return it for the new variant, as
//!    [`Command::level`](crate::node::kv::command::Command::level) does. `replica/level.rs` then refuses the command
//!    until the cluster is upgraded. New state is one more section of the snapshot: see `kv/snapshot/sections.rs`.
//! 3. `api/auth/rights.rs`: name the keys that it changes in `check_command`. If it has a new kind of result,
//!    build the response in `api/keys/write.rs`.
//! 4. Add samples of the new level as `tests/decoders/formats.rs` describes. `cargo check --all-targets`
//!    shows the models in the tests that must learn the command.
//!
//! [`Action`]: action::Action
//! [`Action::once`]: action::Action::once
//! [`Action::stream`]: action::Action::stream
//! [`Action::wait`]: action::Action::wait
//! [`Action::Describe`]: action::Action::Describe
//! [`Action::Answer`]: action::Action::Answer
//! [`Responder`]: responder::Responder
//! [`Routed::needs_body`]: action::Routed::needs_body

pub mod action;
pub mod auth;
pub(crate) mod failure;
pub(crate) mod integrations;
pub mod keys;
pub mod request;
pub mod responder;
pub(crate) mod route;
pub mod status;
