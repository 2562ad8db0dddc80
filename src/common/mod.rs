//! What the node, the client and the tools share. Nothing here imports one of them.
//!
//! | module | what it holds |
//! |---|---|
//! | [`rollout`] | the names and formats of a rollout's keys |
//! | [`services`] | the formats of what wrappers report, and the verdict on a service that follows from them |
//! | [`help`] | shows and searches the manual, whose pages are in `src/help` |
//! | [`logging`] | log lines that never block the poll loop |
//! | [`config`] | the flags of a node, and `keva.toml` |
//! | [`secrets`] | the cluster's secret, tokens, access files and certificates |
//! | [`token_usage`] | the format in which a node reports how much each token is used |
//! | [`live_keys`] | which keys of Terraform and Patroni a restore must skip |
//! | [`mark`] | the key that says that a folder is in the middle of a large change |
//! | [`content_type`] | the content types of responses and values |
//! | [`util`] | helpers that know nothing of Keva: time as a number, seeded randomness, hashes, files |
//! | [`os`] | all that differs between Linux and macOS |
//! | [`limits`] | the limits that several files share, and the format levels |
//!
//! A module imports only those below it.

pub mod config;
pub mod content_type;
pub mod help;
pub mod limits;
pub(crate) mod live_keys;
pub mod logging;
pub mod mark;
pub(crate) mod os;
pub mod rollout;
pub mod secrets;
pub mod services;
pub mod token_usage;
pub mod util;
