//! The list of client commands, and their dispatch.

use clap::{Args, Subcommand};

use crate::cli::admin::access::Access;
use crate::cli::admin::bench::Bench;
use crate::cli::admin::init::Init;
use crate::cli::admin::remove::Remove;
use crate::cli::admin::status::Status;
use crate::cli::admin::upgrade::Upgrade;
use crate::cli::backup::Backup;
use crate::cli::backup::restore::Restore;
use crate::cli::backup::stopped_node::StoppedNodes;
use crate::cli::deliver::env::Env;
use crate::cli::deliver::pull::Pull;
use crate::cli::deliver::push::Push;
use crate::cli::deliver::rollout::AwaitRollout;
use crate::cli::failure::Failure;
use crate::cli::history::list::History;
use crate::cli::history::undo::Undo;
use crate::cli::import::Import;
use crate::cli::keys::delete::Delete;
use crate::cli::keys::edit::Edit;
use crate::cli::keys::get::Get;
use crate::cli::keys::list::Keys;
use crate::cli::keys::put::Put;
use crate::cli::keys::renew::Renew;
use crate::cli::keys::txn::Txn;
use crate::cli::keys::watch::Watch;
use crate::cli::lock::Lock;
use crate::cli::lock::hold::Hold;
use crate::cli::lock::once::Once;
use crate::cli::options::ClientOptions;
use crate::cli::process::signals::Signals;
use crate::cli::services::Services;
use crate::cli::services::command::Service;
use crate::cli::services::placement::{Drain, Undrain};
use crate::client::Client;

/// The commands that talk to a cluster, or create one.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub enum ClientCommand {
    /// Print the value of a key, or all keys with a prefix and their values
    Get(WithOptions<Get>),
    /// Set the value of a key
    #[command(visible_alias = "set")]
    Put(WithOptions<Put>),
    /// Delete a key, or all keys with a prefix
    #[command(visible_alias = "rm")]
    Delete(WithOptions<Delete>),
    /// Restart the time to live of a key, or of all keys with a prefix
    Renew(WithOptions<Renew>),
    /// List keys
    #[command(visible_alias = "ls")]
    Keys(WithOptions<Keys>),
    /// Edit a value with an editor or a command, without overwriting other clients' changes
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
    /// Save all keys and values of the cluster, or of a stopped node, to a file
    Backup(WithOptions<Backup>),
    /// Restore a backup into a running cluster, or create a new cluster from it
    ///
    /// After the loss of all hosts, follow the steps in keva help backup 'loss of all hosts'.
    Restore(WithOptions<Restore>),
    /// Write the keys of a .env, .properties or JSON file, or of an export from Keva, Consul or etcd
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
}

/// The client commands of later releases. [`ClientCommand`] is public, so it cannot grow.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(crate) enum LaterCommand {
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
}

impl LaterCommand {
    pub(crate) fn run(&self, signals: &Signals) -> Result<(), Failure> {
        match self {
            LaterCommand::Drain(arguments) => arguments.run(Drain::run),
            LaterCommand::Undrain(arguments) => arguments.run(Undrain::run),
            LaterCommand::Rollout(arguments) => arguments.run_with(signals, AwaitRollout::run),
            LaterCommand::Services(arguments) => arguments.run(Services::run),
            LaterCommand::Service(arguments) => arguments.run(signals),
        }
    }
}

/// A command's own arguments, and the options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct WithOptions<C: Args> {
    #[command(flatten)]
    command: C,
    #[command(flatten)]
    access: ClientOptions,
}

/// The `run` method of a command that needs the signal handler.
type RunWithSignals<C> = fn(&C, Client, &Signals) -> Result<(), Failure>;

impl<C: Args> WithOptions<C> {
    fn run(&self, run: impl FnOnce(&C, Client) -> Result<(), Failure>) -> Result<(), Failure> {
        self.access.run(|| run(&self.command, self.access.client()?))
    }

    /// Runs a command that needs the signal handler as well as a client.
    fn run_with(&self, signals: &Signals, run: RunWithSignals<C>) -> Result<(), Failure> {
        self.run(|command, client| run(command, client, signals))
    }
}

impl ClientCommand {
    /// Runs the command. The signal handlers must be installed already.
    ///
    /// # Errors
    /// The command failed, or found nothing.
    pub fn run(&self, signals: &Signals, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        match self {
            ClientCommand::Get(arguments) => arguments.run(Get::run),
            ClientCommand::Put(arguments) => arguments.run(Put::run),
            ClientCommand::Delete(arguments) => arguments.run(Delete::run),
            ClientCommand::Renew(arguments) => arguments.run(Renew::run),
            ClientCommand::Keys(arguments) => arguments.run(Keys::run),
            ClientCommand::Edit(arguments) => arguments.run_with(signals, Edit::run),
            ClientCommand::Watch(arguments) => arguments.run_with(signals, Watch::run),
            ClientCommand::Env(arguments) => {
                arguments.run_with(signals, Env::run).map_err(Failure::of_wrapper)
            }
            ClientCommand::Push(arguments) => arguments.run(Push::run),
            ClientCommand::Pull(arguments) => arguments.run_with(signals, Pull::run),
            ClientCommand::Txn(arguments) => arguments.run(Txn::run),
            ClientCommand::History(arguments) => arguments.run(History::run),
            ClientCommand::Undo(arguments) => arguments.run(Undo::run),
            ClientCommand::Status(arguments) => arguments.run(Status::run),
            ClientCommand::Init(arguments) => arguments.run(stopped),
            ClientCommand::Remove(arguments) => arguments.run(Remove::run),
            ClientCommand::Upgrade(arguments) => arguments.run(|_, client| Upgrade::run(client)),
            ClientCommand::Access(arguments) => arguments.options.run(|| arguments.run()),
            ClientCommand::Backup(arguments) => match &arguments.command.working_directory {
                Some(directory) => {
                    arguments.access.run(|| arguments.command.save_stopped(directory, stopped, signals))
                }
                None => arguments.run_with(signals, Backup::run),
            },
            ClientCommand::Restore(arguments) => match &arguments.command.working_directory {
                Some(directory) => arguments.access.run(|| arguments.command.bootstrap(directory, stopped)),
                None => arguments.run(Restore::run),
            },
            ClientCommand::Import(arguments) => arguments.run(Import::run),
            ClientCommand::Lock(arguments) => {
                arguments.run_with(signals, Lock::run).map_err(Failure::of_wrapper)
            }
            ClientCommand::Hold(arguments) => {
                arguments.run_with(signals, Hold::run).map_err(Failure::of_wrapper)
            }
            ClientCommand::Once(arguments) => {
                arguments.run_with(signals, Once::run).map_err(Failure::of_wrapper)
            }
            ClientCommand::Bench(arguments) => arguments.run(Bench::run),
        }
    }
}
