//! Runs a parsed command.

use std::path::Path;

use clap::Args;

use crate::client::Client;
use crate::common::config::NodeArguments;
use crate::tools::admin::bench::Bench;
use crate::tools::admin::remove::Remove;
use crate::tools::admin::status::Status;
use crate::tools::admin::token::write_secret;
use crate::tools::admin::upgrade::Upgrade;
use crate::tools::admin::whoami::Whoami;
use crate::tools::backup::Backup;
use crate::tools::backup::restore::Restore;
use crate::tools::backup::stopped_node::StoppedNodes;
use crate::tools::command_line::command::{Command, WithOptions};
use crate::tools::command_line::completion::print_completions;
use crate::tools::command_line::help::print_help;
use crate::tools::command_line::manual::print_manual;
use crate::tools::deliver::env::Env;
use crate::tools::deliver::pull::Pull;
use crate::tools::deliver::push::Push;
use crate::tools::deliver::rollout::AwaitRollout;
use crate::tools::failover::group;
use crate::tools::failover::lock::Lock;
use crate::tools::failover::lock::hold::Hold;
use crate::tools::failover::lock::once::Once;
use crate::tools::failover::operate::Services;
use crate::tools::failover::operate::placement::{Drain, Undrain};
use crate::tools::failure::Failure;
use crate::tools::folders::copy::CopyKeys;
use crate::tools::folders::diff::Diff;
use crate::tools::folders::edit::edit_folder;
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
use crate::tools::process::signals::Signals;

/// The commands that need the code of a node, which `tools` must not import.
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
            Command::Completions { shell, words } => print_completions(*shell, words),
            Command::Secret { file, rotate, force } => write_secret(file, *rotate, *force),
            Command::Token(arguments) => arguments.run(),
            #[cfg(feature = "tls")]
            Command::Ca(files) => files.print_authority(),
            Command::Get(arguments) => arguments.run(Get::run),
            Command::Put(arguments) => arguments.run(Put::run),
            Command::Delete(arguments) => arguments.run(Delete::run),
            Command::Rename(arguments) => arguments.run(Rename::run),
            Command::Copy(arguments) => arguments.run(CopyKeys::run),
            Command::Diff(arguments) => arguments.run(Diff::run).map_err(Failure::of_question),
            Command::Export(arguments) => arguments.run(Export::run),
            Command::Tree(arguments) => arguments.run(Tree::run),
            Command::Grep(arguments) => arguments.run(Grep::run).map_err(Failure::of_question),
            Command::Renew(arguments) => arguments.run(Renew::run),
            Command::Keys(arguments) => arguments.run(Keys::run),
            Command::Edit(arguments) => arguments.run(|edit: &Edit, client| match edit.folder() {
                Some(folder) => edit_folder(client, folder, edit.allow_empty, signals),
                None => edit.run(client, signals),
            }),
            Command::Watch(arguments) => arguments.run_with(signals, Watch::run),
            Command::Env(arguments) => arguments.run_with(signals, Env::run).map_err(Failure::of_wrapper),
            Command::Push(arguments) => arguments.run(Push::run),
            Command::Pull(arguments) => arguments.run_with(signals, Pull::run),
            Command::Txn(arguments) => arguments.run(Txn::run),
            Command::History(arguments) => arguments.run(History::run),
            Command::Undo(arguments) => arguments.run(Undo::run),
            Command::Status(arguments) => arguments.run_in_any_cluster(Status::run),
            Command::Init(arguments) => arguments.run(stopped),
            Command::Remove(arguments) => arguments.run(Remove::run),
            Command::Upgrade(arguments) => arguments.run(|_, client| Upgrade::run(client)),
            Command::Whoami(arguments) => arguments.run(Whoami::run),
            Command::Access(arguments) => arguments.options.run(|| arguments.run()),
            Command::Backup(arguments) => match &arguments.command.working_directory {
                Some(directory) => {
                    arguments.access.run(|| arguments.command.save_stopped(directory, stopped, signals))
                }
                None => arguments.run_with(signals, Backup::run),
            },
            Command::Restore(arguments) => match &arguments.command.working_directory {
                Some(directory) => arguments.access.run(|| arguments.command.bootstrap(directory, stopped)),
                None => arguments.run_in_any_cluster(Restore::run),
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

    /// Runs a command that examines or fills a cluster, and so may use an empty one in place of the known one.
    fn run_in_any_cluster(&self, run: impl FnOnce(&C, Client) -> Result<(), Failure>) -> Result<(), Failure> {
        self.run(|command, client| run(command, client.accepting_any_cluster()))
    }

    /// Runs a command that needs the signal handler as well as a client.
    fn run_with(&self, signals: &Signals, run: RunWithSignals<C>) -> Result<(), Failure> {
        self.run(|command, client| run(command, client, signals))
    }
}
