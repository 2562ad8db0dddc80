//! Runs a parsed command.

use std::path::Path;

use clap::Args;

use crate::cli::admin::bench::Bench;
use crate::cli::admin::remove::Remove;
use crate::cli::admin::status::Status;
use crate::cli::admin::token::write_secret;
use crate::cli::admin::upgrade::Upgrade;
use crate::cli::backup::Backup;
use crate::cli::backup::restore::Restore;
use crate::cli::backup::stopped_node::StoppedNodes;
use crate::cli::command::{Command, WithOptions};
use crate::cli::deliver::env::Env;
use crate::cli::deliver::pull::Pull;
use crate::cli::deliver::push::Push;
use crate::cli::deliver::rollout::AwaitRollout;
use crate::cli::failure::Failure;
use crate::cli::help::print_help;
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
use crate::cli::lock::hold::Hold;
use crate::cli::lock::once::Once;
use crate::cli::lock::{Lock, group};
use crate::cli::manual::{print_completions, print_manual};
use crate::cli::process::signals::Signals;
use crate::cli::services::Services;
use crate::cli::services::placement::{Drain, Undrain};
use crate::client::Client;
use crate::config::NodeArguments;

/// The commands that need the code of a node, which `cli` must not import.
pub(crate) trait NodeCommands {
    /// Runs `keva check`.
    fn check(&self, working_directory: &Path, verbose: bool) -> Result<(), Failure>;

    /// Runs `keva check-config`.
    fn check_config(&self, arguments: &NodeArguments) -> Result<(), Failure>;

    /// Runs `keva recover`.
    fn recover(&self, working_directory: &Path, yes: bool, force: bool) -> Result<(), Failure>;
}

impl Command {
    /// Runs the command. The signal handlers must be installed already.
    pub(crate) fn run(
        &self,
        signals: &Signals,
        stopped: &impl StoppedNodes,
        node_commands: &impl NodeCommands,
    ) -> Result<(), Failure> {
        match self {
            Command::Check { node, verbose } => node_commands.check(&node.working_directory, *verbose),
            Command::CheckConfig(arguments) => node_commands.check_config(arguments),
            Command::Recover { node, yes, force } => {
                node_commands.recover(&node.working_directory, *yes, *force)
            }
            Command::Help { topic } => print_help(topic.as_deref()),
            Command::Manual { command } => print_manual(command.as_deref()),
            Command::Completions { shell } => print_completions(*shell),
            Command::Secret { file, rotate, force } => write_secret(file, *rotate, *force),
            Command::Token(arguments) => arguments.run(),
            #[cfg(feature = "tls")]
            Command::Ca(files) => files.print_authority(),
            Command::Get(arguments) => arguments.run(Get::run),
            Command::Put(arguments) => arguments.run(Put::run),
            Command::Delete(arguments) => arguments.run(Delete::run),
            Command::Renew(arguments) => arguments.run(Renew::run),
            Command::Keys(arguments) => arguments.run(Keys::run),
            Command::Edit(arguments) => arguments.run_with(signals, Edit::run),
            Command::Watch(arguments) => arguments.run_with(signals, Watch::run),
            Command::Env(arguments) => arguments.run_with(signals, Env::run).map_err(Failure::of_wrapper),
            Command::Push(arguments) => arguments.run(Push::run),
            Command::Pull(arguments) => arguments.run_with(signals, Pull::run),
            Command::Txn(arguments) => arguments.run(Txn::run),
            Command::History(arguments) => arguments.run(History::run),
            Command::Undo(arguments) => arguments.run(Undo::run),
            Command::Status(arguments) => arguments.run(Status::run),
            Command::Init(arguments) => arguments.run(stopped),
            Command::Remove(arguments) => arguments.run(Remove::run),
            Command::Upgrade(arguments) => arguments.run(|_, client| Upgrade::run(client)),
            Command::Access(arguments) => arguments.options.run(|| arguments.run()),
            Command::Backup(arguments) => match &arguments.command.working_directory {
                Some(directory) => {
                    arguments.access.run(|| arguments.command.save_stopped(directory, stopped, signals))
                }
                None => arguments.run_with(signals, Backup::run),
            },
            Command::Restore(arguments) => match &arguments.command.working_directory {
                Some(directory) => arguments.access.run(|| arguments.command.bootstrap(directory, stopped)),
                None => arguments.run(Restore::run),
            },
            Command::Import(arguments) => arguments.run(Import::run),
            Command::Lock(arguments) => arguments.run_with(signals, Lock::run).map_err(Failure::of_wrapper),
            Command::Hold(arguments) => arguments.run_with(signals, Hold::run).map_err(Failure::of_wrapper),
            Command::Once(arguments) => arguments.run_with(signals, Once::run).map_err(Failure::of_wrapper),
            Command::Bench(arguments) => arguments.run(Bench::run),
            Command::Rollout(arguments) => arguments.run_with(signals, AwaitRollout::run),
            Command::Services(arguments) => arguments.run(Services::run),
            Command::Service(arguments) => arguments.run(signals),
            Command::Drain(arguments) => arguments.run(Drain::run),
            Command::Undrain(arguments) => arguments.run(Undrain::run),
            Command::UnitGroup(words) => group::command::run(words, signals),
        }
    }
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
