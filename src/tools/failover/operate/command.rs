//! `keva service`: the commands that change one service.

use clap::{Args, Subcommand};

use crate::tools::failover::install::Install;
use crate::tools::failover::install::uninstall::Uninstall;
use crate::tools::failover::operate::pause::{Pause, Resume};
use crate::tools::failover::operate::placement::Move;
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;

/// The arguments of `keva service`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(arg_required_else_help = false)]
pub struct Service {
    #[command(subcommand)]
    command: ServiceCommand,
}

#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
enum ServiceCommand {
    /// Run a service on this host, now and at every boot, as a systemd unit
    Install(Install),
    /// Stop a service on this host, and remove its unit
    Uninstall(Uninstall),
    /// Move a service to another host
    Move(Move),
    /// Silence the alerts of a service during planned work
    Pause(Pause),
    /// End the pause of a service
    Resume(Resume),
}

impl Service {
    pub(crate) fn run(&self, signals: &Signals) -> Result<(), Failure> {
        match &self.command {
            ServiceCommand::Install(install) => install.run(signals),
            ServiceCommand::Move(arguments) => arguments.run(),
            ServiceCommand::Pause(pause) => pause.run(),
            ServiceCommand::Resume(resume) => resume.run(),
            ServiceCommand::Uninstall(uninstall) => uninstall.run(signals),
        }
    }
}
