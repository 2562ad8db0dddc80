//! The command line, and the client commands such as `keva get` and `keva put`.
//!
//! | folder | what it holds |
//! |---|---|
//! | `keys` | `get`, `put`, `delete`, `renew`, `keys`, `edit`, `watch` and `txn` |
//! | `deliver` | `env`, `push`, `pull` and `rollout`, which turn keys into variables and files |
//! | `history` | `history` and `undo` |
//! | `lock` | `lock`, `hold` and `once`, which tie a key to a running command |
//! | `services` | `services`, `service`, `drain` and `undrain` |
//! | `reporting` | the option `--service` of the wrappers |
//! | `backup` | `backup` and `restore`, and the reader of a backup file |
//! | `import` | `import`, and the readers of the exports of Consul and etcd, and of settings files |
//! | `bulk` | what `restore`, `import`, `undo` and `push` share to write many keys |
//! | `admin` | `status`, `remove`, `upgrade`, `access`, `token`, `secret` and `bench` |
//! | `mistakes` | notices a mistyped name, an empty variable, and the wrong file or directory |
//! | `process` | child processes, signals, threads and time |
//! | `systemd` | runs `systemctl`, and reads the properties of units |
//! | `terminal` | input, output, warnings and tables |
//!
//! `command` lists the commands, `arguments` parses the command line, and `usage_errors` explains its mistakes.
//! `dispatch` runs the chosen command. No two folders import each other, not even through a third.
//!
//! Each command has a file with its `clap` arguments and a `run` method. That method talks to the cluster
//! through `client` and prints to standard output. The [`Failure`] that it returns gives the error message
//! and the exit code.
//!
//! Every write has an idempotency key, so it takes effect once even if it is sent many times. This lets
//! commands retry on all known nodes until their timeout.

pub(crate) mod admin;
mod arguments;
pub(crate) mod backup;
mod bulk;
mod command;
mod command_groups;
mod deliver;
mod diff;
mod dispatch;
pub mod duration;
mod effects;
mod failure;
mod founding;
mod help;
mod history;
mod import;
pub(crate) mod keys;
pub(crate) mod lock;
mod manual;
mod mistakes;
mod options;
pub(crate) mod process;
mod readable;
mod reporting;
mod services;
mod systemd;
pub(crate) mod terminal;
mod usage_errors;
mod wait_notice;

pub use self::arguments::{Invocation, command_line};
pub(crate) use self::backup::restore_tokens::warn_of_recovered_tokens;
pub use self::backup::stopped_node::{EarlierCluster, SavedToken, StoppedNodes};
pub(crate) use self::backup::stopped_node::{Founded, SavedKey, StoredKeys};
pub use self::command_groups::COMMAND_GROUPS;
pub use self::deliver::pull::undo::UndoList;
pub(crate) use self::dispatch::NodeCommands;
pub use self::failure::Failure;
pub use self::process::signals::Signals;
pub(crate) use self::terminal::log_file::flush_warnings;
