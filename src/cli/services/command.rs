//! `keva service`: the commands that change one service.

use clap::{Args, Subcommand};

use crate::cli::failure::Failure;

/// The arguments of `keva service`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(arg_required_else_help = false)]
pub(crate) struct Service {
    #[command(subcommand)]
    command: ServiceCommand,
}

#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
enum ServiceCommand {}

impl Service {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match self.command {}
    }
}
