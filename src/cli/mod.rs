//! The command line, and the client commands such as `keva get` and `keva put`.
//!
//! Each command has a file with its `clap` arguments and a `run` method. That method talks to the cluster through `Client`
//! and prints to standard output. The [`Failure`] that it returns gives the error message and the exit code.
//!
//! Every write has an idempotency key, so it takes effect once even if it is sent many times. This lets commands retry on
//! all known nodes until their timeout.

mod access;
mod arguments;
mod attempt;
mod backup;
mod backup_directory;
mod backup_temp;
mod bench;
mod boot_time;
mod client;
mod command;
mod connection;
mod delete;
mod duration;
mod edit;
mod endpoint;
mod failure;
mod founding;
mod get;
mod hold;
mod input;
mod keys;
mod lock;
mod lock_key;
mod manual;
mod once;
mod output;
mod pending_file;
mod progress;
mod put;
mod remove;
mod renewer;
mod reply;
mod request;
mod restore;
mod restore_in_use;
mod restore_revisions;
mod restore_tokens;
mod restore_writer;
mod retry;
mod running_command;
mod signals;
mod snapshot_file;
mod status;
mod stopped_node;
mod system_signals;
mod token;
mod txn;
mod wait_notice;
mod watch;
mod watch_progress;

pub use self::arguments::{Arguments, Command};
pub use self::failure::Failure;
pub use self::manual::{print_completions, print_manual};
pub use self::reply::RetryClass;
pub use self::restore_tokens::warn_of_recovered_tokens;
pub use self::signals::Signals;
pub use self::stopped_node::{Founded, SavedKey, SavedToken, StoppedNodes, StoredKeys};
pub use self::token::{ClusterFiles, write_secret};
