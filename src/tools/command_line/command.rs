//! The list of all commands. `dispatch` runs them.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::common::config::{NodeArguments, WORKING_DIRECTORY_DEFAULT};
use crate::tools::admin::access::Access;
use crate::tools::admin::bench::Bench;
use crate::tools::admin::init::Init;
use crate::tools::admin::remove::Remove;
use crate::tools::admin::status::Status;
#[cfg(feature = "tls")]
use crate::tools::admin::token::ClusterFiles;
use crate::tools::admin::token::TokenArguments;
use crate::tools::admin::upgrade::Upgrade;
use crate::tools::admin::whoami::Whoami;
use crate::tools::backup::Backup;
use crate::tools::backup::restore::Restore;
use crate::tools::command_line::shells::Shell;
use crate::tools::deliver::env::Env;
use crate::tools::deliver::pull::Pull;
use crate::tools::deliver::push::Push;
use crate::tools::deliver::rollout::AwaitRollout;
use crate::tools::failover::lock::Lock;
use crate::tools::failover::lock::hold::Hold;
use crate::tools::failover::lock::once::Once;
use crate::tools::failover::operate::Services;
use crate::tools::failover::operate::command::Service;
use crate::tools::failover::operate::placement::{Drain, Undrain};
use crate::tools::folders::copy::CopyKeys;
use crate::tools::folders::diff::Diff;
use crate::tools::folders::export::Export;
use crate::tools::folders::grep::Grep;
use crate::tools::folders::tree::Tree;
use crate::tools::history::list::History;
use crate::tools::history::undo::Undo;
use crate::tools::import::Import;
use crate::tools::keys::delete::Delete;
use crate::tools::keys::edit::Edit;
use crate::tools::keys::get::Get;
use crate::tools::keys::list::Keys;
use crate::tools::keys::put::Put;
use crate::tools::keys::rename::Rename;
use crate::tools::keys::renew::Renew;
use crate::tools::keys::txn::Txn;
use crate::tools::keys::watch::Watch;
use crate::tools::mistakes::force::Force;
use crate::tools::options::ClientOptions;

/// The subcommands.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Check all files of a stopped node for damage, without changing them
    Check {
        #[command(flatten)]
        node: StoppedNode,

        /// List every log entry
        #[arg(long)]
        verbose: bool,
    },

    /// Check the configuration and show which node would start, without starting it
    CheckConfig(NodeArguments),

    /// Create a new cluster from a stopped node's data, after a majority of nodes is permanently lost
    Recover {
        #[command(flatten)]
        node: StoppedNode,

        /// Really do it; without this option, only show what data the node has
        #[arg(long)]
        yes: bool,

        /// Go on even if the new cluster deletes files that the node has set aside
        #[arg(long, requires = "yes")]
        force: bool,
    },

    /// Show a page of the manual, or search it
    Help {
        /// A page, a command, or words to search for [default: list all pages]
        topic: Option<String>,
    },

    /// Print the man page of keva or of one of its commands
    #[command(after_help = "\
Example:
  keva manual put | man -l -")]
    Manual {
        /// The command [default: the page of keva itself]
        command: Option<String>,
    },

    /// Print the script with which Tab completes commands, keys, tokens and services
    #[command(after_help = "\
Names come from the cluster that the typed options or the variables name. Tab gives up after a second, or after the \
--timeout of the line. It offers no name with a space or with shell syntax.

Examples (they take effect in new shells):
  echo 'source <(keva completions bash)' >> ~/.bashrc
  echo 'keva completions fish | source' >> ~/.config/fish/config.fish
  echo 'source <(keva completions zsh)' >> ~/.zshrc    (after the line with compinit)")]
    Completions {
        /// The shell
        shell: Shell,

        /// The words up to the cursor; the script passes them to get their completions
        #[arg(last = true, value_name = "WORD")]
        words: Vec<OsString>,
    },

    /// Create the secret file that all nodes of a cluster share
    Secret {
        /// The file to create, or - for standard output; copy it to every node, and set secret_file in keva.toml
        #[arg(value_name = "FILE")]
        file: PathBuf,

        /// Add a new secret to the top of the file; nodes with the old and the new file still work together
        #[arg(long)]
        rotate: bool,

        #[command(flatten)]
        force: Force,
    },

    /// Create an access file without a running cluster: for root, or for a token in keva.toml
    ///
    /// For an application's token, use keva access add NAME --read PREFIX --write PREFIX instead. That needs
    /// no keva.toml and no restart. For a read-only token, give only --read.
    Token(TokenArguments),

    /// Print the cluster's CA certificate, for browsers and other clients that use https://
    #[cfg(feature = "tls")]
    Ca(ClusterFiles),

    /// Print the value of a key, or all keys with a prefix and their values
    Get(WithOptions<Get>),
    /// Set the value of a key
    #[command(visible_alias = "set")]
    Put(WithOptions<Put>),
    /// Delete a key, or all keys with a prefix
    #[command(visible_alias = "rm")]
    Delete(WithOptions<Delete>),
    /// Rename a key or a folder, in one step
    #[command(visible_alias = "mv")]
    Rename(WithOptions<Rename>),
    /// Copy a key or a folder, for example from staging to production
    #[command(visible_alias = "cp")]
    Copy(WithOptions<CopyKeys>),
    /// Compare a folder with another, or with a file, an earlier time or another cluster
    Diff(WithOptions<Diff>),
    /// Print a folder as a .env, JSON or YAML file
    Export(WithOptions<Export>),
    /// Show keys as a tree of folders
    Tree(WithOptions<Tree>),
    /// Search the names and values of keys for a text
    Grep(WithOptions<Grep>),
    /// Restart the time to live of a key, or of all keys with a prefix
    Renew(WithOptions<Renew>),
    /// List keys
    #[command(visible_alias = "ls")]
    Keys(WithOptions<Keys>),
    /// Edit a value or a whole folder, without overwriting other clients' changes
    Edit(WithOptions<Edit>),
    /// Print changes, or run a command for each change; continues when nodes fail
    ///
    /// For example, keva watch app/config -- ./reload.sh runs the script with each new value on standard input.
    Watch(WithOptions<Watch>),
    /// Run a command with the keys of a prefix as environment variables
    ///
    /// For example, keva env app/ -- ./server passes the key app/port as the variable PORT.
    Env(WithOptions<Env>),
    /// Write the files of a directory as keys
    Push(WithOptions<Push>),
    /// Write the keys of a prefix as files, and keep them current
    Pull(WithOptions<Pull>),
    /// Run a transaction: several reads and writes in one atomic step, with conditions
    Txn(WithOptions<Txn>),
    /// Show who changed keys, when, and what was there before
    History(WithOptions<History>),
    /// Take back the last write or deletion of a key, one revision, or all changes since a time
    Undo(WithOptions<Undo>),
    /// Show whether the cluster is healthy, which node leads, and the state of each node
    Status(WithOptions<Status>),
    /// Create a cluster on one host, once; other hosts can join it later
    Init(Init),
    /// Remove a node from the cluster
    Remove(WithOptions<Remove>),
    /// Turn the newest formats on, after all nodes were updated; this cannot be undone
    Upgrade(WithOptions<Upgrade>),
    /// Add, list, change and remove the tokens of clients
    Access(Access),
    /// Show the name of your token, its rights, its quota, when it expires, and its cluster
    Whoami(WithOptions<Whoami>),
    /// Save all keys and values of the cluster, or of a stopped node, to a file
    Backup(WithOptions<Backup>),
    /// Restore a backup into a running cluster, or create a new cluster from it
    ///
    /// After the loss of all hosts, follow the steps in keva help backup 'loss of all hosts'.
    Restore(WithOptions<Restore>),
    /// Write the keys of a file such as .env, JSON, YAML or TOML, or of an export from Consul or etcd
    Import(WithOptions<Import>),
    /// Run a command while holding a lock
    ///
    /// Other hosts wait, and then run it too. For a cron job that only one host should run, use
    /// keva once KEY --every 1d -- COMMAND on each host instead.
    Lock(WithOptions<Lock>),
    /// Run a command, and keep a key alive while it runs
    Hold(WithOptions<Hold>),
    /// Run a command only once, even if many hosts try
    Once(WithOptions<Once>),
    /// Measure the speed of the cluster from this host
    Bench(WithOptions<Bench>),
    /// Wait until all hosts have a change of configuration, or show why one has refused it
    Rollout(WithOptions<AwaitRollout>),
    /// Show what runs where, why it last moved, and whether it would survive the loss of its host
    Services(WithOptions<Services>),
    /// Install a service on this host, move it to another, or uninstall it
    Service(Service),
    /// Move all services away from a host, and keep them away
    Drain(WithOptions<Drain>),
    /// Let a drained host take services again
    Undrain(WithOptions<Undrain>),

    /// The internal command that runs or stops a group of units, with its arguments. The parser skips it, because
    /// completions and suggestions would offer even a hidden command.
    #[command(skip)]
    UnitGroup(Vec<OsString>),
}

/// The option that selects a stopped node.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct StoppedNode {
    /// The node's data directory
    #[arg(long, value_name = "DIRECTORY", default_value = WORKING_DIRECTORY_DEFAULT)]
    #[arg(env = "KEVA_WORKING_DIRECTORY", hide_env_values = true)]
    pub working_directory: PathBuf,
}

/// A command's own arguments, and the options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct WithOptions<C: Args> {
    #[command(flatten)]
    pub(super) command: C,
    #[command(flatten)]
    pub(super) access: ClientOptions,
}
