//! The commands of `keva`, such as `keva get` and `keva lock`. They reach the cluster through the
//! [client](crate::client).
//!
//! | module | what it holds |
//! |---|---|
//! | `stopped` | the work on a stopped node's files: `check`, `recover`, and `backup` and `restore` with a directory |
//! | `command_line` | lists all commands, parses the arguments, and runs the chosen command |
//! | `failover` | `lock`, `hold`, `once`, `service`, `services` and `drain`: what runs on one host at a time |
//! | `admin` | `init`, `status`, `remove`, `upgrade`, `access`, `token`, `secret` and `bench` |
//! | `folders` | `diff`, `copy`, `export`, `tree`, `grep`, and `edit` for a folder |
//! | `import` | `import`, and the readers of the exports of Consul and etcd, and of settings files |
//! | `deliver` | `env`, `push`, `pull` and `rollout`, which turn keys into variables and files |
//! | `reporting` | the option `--service` of all wrappers |
//! | `backup` | `backup` and `restore`, and the reader of a backup file |
//! | `history` | `history` and `undo` |
//! | `keys` | `get`, `put`, `delete`, `renew`, `keys`, `edit`, `watch` and `txn` |
//! | `mistakes` | notices a mistyped name, an empty variable, and the wrong file or directory |
//! | `bulk` | what `restore`, `import`, `undo` and `push` share to write many keys |
//! | `options`, `founding`, `wait_notice` | the options that make a client, and its messages about long waits |
//! | `process` | child processes, signals, threads and time |
//! | `next_command`, `duration`, `time_zone` | commands that a message suggests; times as arguments; the local time |
//! | `terminal` | input, output, warnings and tables |
//! | `failure`, `effects` | the message and the exit code of a command that fails |
//!
//! A module imports only those below it. A folder named `rules` only decides: like the client, it has no clock and no
//! socket, and prints nothing, so the simulator can run it.
//!
//! Each command has a file with its `clap` arguments and a `run` method. That method prints to standard output. The
//! [`Failure`] that it returns gives the error message and the exit code.
//!
//! Every write has an idempotency key, so it takes effect once even if it is sent many times. This lets
//! commands retry on all known nodes until their timeout.

pub(crate) mod admin;
pub(crate) mod backup;
pub mod bulk;
mod command_line;
pub mod deliver;
pub mod duration;
mod effects;
pub mod failover;
mod failure;
mod folders;
mod founding;
mod history;
mod import;
pub(crate) mod keys;
mod mistakes;
mod next_command;
mod options;
pub mod process;
pub mod reporting;
pub mod stopped;
pub(crate) mod terminal;
mod time_zone;
mod wait_notice;

pub use self::backup::stopped_node::{EarlierCluster, SavedToken, StoppedNodes};
pub use self::command_line::arguments::{Invocation, command_line};
pub use self::command_line::command_groups::COMMAND_GROUPS;
pub(crate) use self::command_line::dispatch::NodeCommands;
pub use self::deliver::pull::undo::UndoList;
pub use self::failure::Failure;
pub use self::process::signals::Signals;
pub(crate) use self::terminal::log_file::flush_warnings;
